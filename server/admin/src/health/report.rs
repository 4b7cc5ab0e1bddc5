//! The health report of the cluster, built from the status of every broker.

use super::blocked::Blocker;
use super::certificates::add_to_health;
use super::{Health, redundancy};
use crate::census::{ClusterStatusReports, in_sync};
use crate::planner::voters::desired_voter_count;
use futures::future::join3;
use protocol::api::{HealthProblemKind as Kind, HealthReport, RaftGroupName};
use protocol::{PartitionId, TopicPartition};
use raft::{GroupId, NodeId};
use server_broker::cluster::NOT_CAUGHT_UP;
use server_broker::disks::describe_disk;
use server_broker::text::pluralize;
use server_core::metadata::{BrokerState, Image};
use server_core::tasks::boxed;
use storage::DiskState;

/// The maximum number of blocked partitions that a warning names.
const BLOCKED_NAMED_MAX: usize = 8;

impl Health {
    /// Returns the health of the cluster, with a warning about transactions that are at least
    /// `blocking_age_ms` old. Queries every broker.
    #[boxed]
    pub async fn health_report(&self, blocking_age_ms: u64) -> HealthReport {
        let (mut health, blockers, certificates) =
            join3(self.replication_health(), self.blockers(blocking_age_ms), self.certificates())
                .await;
        add_to_health(&mut health, certificates);
        self.add_listener_mismatches(&mut health);
        health.warnings.extend(blocked_warning(&blockers));
        health.warnings.extend(drained_warnings(&self.router.image()));
        health
    }

    /// Returns the health of the brokers and their replicas.
    #[boxed]
    pub async fn replication_health(&self) -> HealthReport {
        // Check before reading the image, so that the image is at least as recent as the check.
        let has_caught_up = self.cluster.check_caught_up().is_ok();
        let image = self.router.image();
        let (status, differing, obstacles) = join3(
            self.census.gather_status(&image, None),
            self.census.gather_differences(&image),
            self.known_obstacles(),
        )
        .await;
        let describe_replica = |(node, group, detail): &(NodeId, GroupId, String)| {
            format!("{} on node {node}: {detail}", image.name_of(*group))
        };
        let mut health = HealthReport::new(status.controller());
        health.nodes_down = status.unresponsive.iter().map(|node| node.0).collect();
        health.broken = status.broken.iter().map(describe_replica).collect();
        health.lost = status.lost.iter().map(describe_replica).collect();
        health.differing = differing.values().map(|report| report.view(&image)).collect();
        list_unhealthy_groups(&mut health, &status, &image);

        if health.controller.is_none() {
            health.add_problem(Kind::NoController, self.liveness.describe_quorum_loss(&image));
        } else if !has_caught_up {
            // Report this as a problem, because the report may lack topics and brokers, and this
            // node still refuses some requests.
            health.add_problem(Kind::Membership, NOT_CAUGHT_UP.to_owned());
        }
        for (kind, message) in summarize_lists(&health) {
            health.add_problem(kind, message);
        }
        for message in self.membership_problems(&image) {
            health.add_problem(Kind::Membership, message);
        }
        if let Some((_, detail)) = self.replicas.store().failure() {
            health.add_problem(Kind::Disk, format!("the disk of this node: {detail}"));
        }
        self.liveness.add_impairments(&mut health);
        health.warnings.extend(self.liveness.skewed_clocks().into_values());
        let (voters, _) = self.metadata.members();
        health.warnings.extend(redundancy::warnings(&image, voters.len()));
        health.warnings.extend(redundancy::spread_warning(&image, &voters));
        for broker in image.brokers() {
            let Some(disk) = self.replicas.disks().low_disk_usage(broker.id) else { continue };
            if disk.state == DiskState::Full {
                health.add_problem(Kind::Disk, describe_disk(broker.id, disk));
            } else {
                health.warnings.push(describe_disk(broker.id, disk));
            }
        }
        health.warnings.extend(obstacles.unwrap_or_default());
        health
    }

    /// Describes what the cluster still lacks: its id, nodes that have not registered, and metadata
    /// voters.
    fn membership_problems(&self, image: &Image) -> Vec<String> {
        let (voters, _) = self.metadata.members();
        let absent = self.census.unregistered_nodes(image);
        let mut problems: Vec<String> =
            absent.iter().map(|node| format!("node {node} has not registered yet")).collect();
        // Until it has its id, a new cluster may be below its feature level, and refuse requests.
        if image.cluster().is_nil() {
            problems.push("the cluster is still being created".to_owned());
        } else if let Err(error) = image.check_floor() {
            problems.push(error.message);
        }
        let desired = desired_voter_count(image.brokers().count());
        if voters.len() < desired {
            let actual = voters.len();
            problems.push(format!("the metadata has {actual} voters, but should have {desired}"));
        }
        problems
    }
}

/// Names the drained brokers. A pod drains its broker if it is scaled away but cannot leave.
fn drained_warnings(image: &Image) -> impl Iterator<Item = String> {
    let brokers = image.brokers().map(|broker| broker.id);
    brokers.filter(|id| image.state_of(*id) == BrokerState::Draining).map(|id| {
        let replicas = pluralize(image.replica_count(id), "replica", "replicas");
        format!("broker {id} is drained, and has {replicas}; undrain or decommission it")
    })
}

/// Lists each unhealthy partition and coordinator under its most severe problem.
fn list_unhealthy_groups(health: &mut HealthReport, status: &ClusterStatusReports, image: &Image) {
    let partitions = image.topics().flat_map(|(name, topic)| {
        let partitions = (0..).map(|number| TopicPartition::new(name.clone(), PartitionId(number)));
        partitions.map(RaftGroupName::Partition).zip(&topic.partitions)
    });
    let coordinators = image.coordinators().map(|(_, placement)| placement);
    let coordinators = (0..).map(RaftGroupName::Coordinator).zip(coordinators);
    for (name, placement) in partitions.chain(coordinators) {
        match status.leader(placement.group) {
            None => health.leaderless.push(name),
            Some((_, group)) if !group.has_quorum => health.without_quorum.push(name),
            Some((_, group))
                if in_sync(placement, group).len() < placement.replication_factor() =>
            {
                health.under_replicated.push(name);
            }
            Some(_) => {}
        }
    }
}

/// Returns a problem for each list of the report that is not empty.
fn summarize_lists(health: &HealthReport) -> Vec<(Kind, String)> {
    let mut problems = Vec::new();
    let mut add = |kind: Kind, count: usize, singular: &str, plural: &str| {
        if count > 0 {
            problems.push((kind, pluralize(count, singular, plural)));
        }
    };
    add(Kind::NodeDown, health.nodes_down.len(), "node down", "nodes down");
    for (kind, names, problem) in [
        (Kind::Leaderless, &health.leaderless, "without a leader"),
        (Kind::WithoutQuorum, &health.without_quorum, "without a quorum"),
        (Kind::UnderReplicated, &health.under_replicated, "with replicas out of sync"),
    ] {
        // Coordinators are counted separately, so that the partitions add up to those of the
        // topics.
        let partitions = names.iter().filter_map(RaftGroupName::partition).count();
        let coordinators = names.iter().filter_map(RaftGroupName::coordinator).count();
        for (count, noun) in [(partitions, "partition"), (coordinators, "group coordinator")] {
            add(kind, count, &format!("{noun} {problem}"), &format!("{noun}s {problem}"));
        }
    }
    add(
        Kind::BrokenReplica,
        health.broken.len(),
        "replica stopped or damaged",
        "replicas stopped or damaged",
    );
    add(
        Kind::LostEntries,
        health.lost.len(),
        "replica whose log has or may have lost committed entries",
        "replicas whose logs have or may have lost committed entries",
    );
    add(
        Kind::ReplicasDiffer,
        health.differing.len(),
        "log whose replicas differ; run `ottla cluster compare`",
        "logs whose replicas differ; run `ottla cluster compare`",
    );
    problems
}

/// Returns the health warning for blocked partitions. It names no transactional id, which needs its
/// own permission, and no age, so that it changes only when the partitions do.
fn blocked_warning(blockers: &[Blocker]) -> Option<String> {
    if blockers.is_empty() {
        return None;
    }
    let names: Vec<_> =
        blockers.iter().take(BLOCKED_NAMED_MAX).map(|it| it.at.to_string()).collect();
    let more = if blockers.len() > BLOCKED_NAMED_MAX { ", …" } else { "" };
    Some(format!(
        "{} blocked by an old open transaction ({}{more}): consumers of committed records wait until it ends; \
         `ottla transaction list` shows it",
        pluralize(blockers.len(), "partition", "partitions"),
        names.join(", ")
    ))
}
