//! Decides whether a broker can be stopped: each of its groups must keep a majority that can
//! commit.
//!
//! The decision uses only evidence that was gathered after the request arrived, because a leader's
//! list of in-sync replicas can be a second old. A replica counts if all of the following hold:
//!
//! - its leader lists it as in sync;
//! - its broker responds, is not shutting down, and has disk space for records;
//! - its broker is not impaired, and has completed a flush during the request;
//! - it is neither stopped nor damaged, and has reached the end that the leader's log had during
//!   the request;
//! - its broker can reach the other replicas that count.
//!
//! A broker is also unsafe to stop while its TLS files would not let it return as it is.

use super::Health;
use crate::census::{ClusterStatusReports, ReplicaLogEnds, Survey};
use futures::future::join3;
use protocol::api::StopView;
use raft::{GroupId, NodeId};
use server_broker::routing::{ConfirmedImage, METADATA_TIMEOUT};
use server_broker::text::pluralize;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP, Placement};
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time followers have to reach the end of their leader's log.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of the followers' log ends.
pub(crate) const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);

/// A set of replicas of which a minimum number must remain.
struct Quorum {
    group: GroupId,
    replicas: Vec<NodeId>,
    needed: usize,
}

/// A group that would not accept writes without the stopped broker.
struct Obstacle {
    group: GroupId,
    description: String,
    /// Why the other replicas cannot form a quorum.
    causes: Vec<String>,
}

/// The brokers' reports, gathered during one request.
struct BrokerReports<'a> {
    image: &'a Image,
    stopped: NodeId,
    status: ClusterStatusReports,
    survey: Survey,
    full_disks: Vec<NodeId>,
    unreliable: BTreeMap<NodeId, &'static str>,
}

impl Health {
    /// Reports the groups that would lose their majority if `broker` stopped now. Also returns a
    /// summary of them, followed by the causes. Queries every broker.
    #[boxed]
    pub async fn safe_to_stop(&self, broker: NodeId) -> Result<(StopView, Vec<String>), Error> {
        let current = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await;
        let current = current.map(ConfirmedImage::into_image);
        let image = current.clone().unwrap_or_else(|_| self.router.image());
        if image.broker(broker).is_none() {
            let message = format!("there is no broker {broker}");
            return Err(Error::new(ErrorKind::UnknownBroker, message));
        }
        // Check the certificates first, so that the replicas' status is as recent as possible.
        let faulty_files = self.certificate_obstacles(broker).await;
        let others: Vec<NodeId> =
            image.brokers().map(|it| it.id).filter(|id| *id != broker).collect();
        let (status, survey, unreliable) = join3(
            self.census.gather_status(&image, None),
            self.census.survey(&image, &others),
            Box::pin(self.liveness.unreliable_brokers(&others)),
        )
        .await;
        let full_disks =
            others.into_iter().filter(|id| self.replicas.disks().is_disk_full(*id)).collect();
        let evidence = BrokerReports {
            image: &image,
            stopped: broker,
            status,
            survey,
            full_disks,
            unreliable,
        };

        let metadata = Placement::new(METADATA_GROUP, self.metadata.members().0);
        let partitions = image.hosted_by(broker).map(|(_, placement)| placement);
        let mut quorums = Vec::new();
        let mut unavailable = Vec::new();
        for placement in partitions.chain(image.coordinators_on(broker)).chain([&metadata]) {
            if placement.replicas == [broker] {
                unavailable.push(image.name_of(placement.group));
            } else {
                quorums.extend(evidence.quorums(placement));
            }
        }

        let mut obstacles = evidence.obstacles(&quorums, |_, _| true);
        if current.is_ok() && obstacles.is_empty() {
            obstacles = self.await_catch_up(&evidence, &quorums).await;
        }
        let mut reasons = summarize(&image, &obstacles);
        let mut in_the_way: Vec<String> = obstacles.into_iter().map(|it| it.description).collect();
        in_the_way.dedup();
        if let Err(error) = current {
            let reason = format!("the metadata could not be confirmed: {}", error.message);
            in_the_way.push(reason.clone());
            reasons.push(reason);
        }
        if !faulty_files.is_empty() {
            in_the_way.push(format!("the TLS files of broker {broker} are faulty"));
            reasons.extend(faulty_files);
        }
        let safe = in_the_way.is_empty();
        Ok((StopView { broker: broker.0, safe, in_the_way, unavailable }, reasons))
    }

    /// Waits for enough followers to reach the current end of their leader's log, and returns the
    /// obstacles that remain.
    async fn await_catch_up(
        &self,
        evidence: &BrokerReports<'_>,
        quorums: &[Quorum],
    ) -> Vec<Obstacle> {
        let groups: BTreeSet<GroupId> = quorums.iter().map(|quorum| quorum.group).collect();
        let groups: Vec<GroupId> = groups.into_iter().collect();
        let brokers: Vec<NodeId> = evidence.survey.0.keys().copied().collect();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let (initial_ends, _) = self.census.query_log_ends(&brokers, &groups).await;
        let mut ends = initial_ends.clone();
        loop {
            let obstacles = evidence.obstacles(quorums, |group, node| {
                let leader = evidence.status.leader(group).map(|(leader, _)| leader);
                let target = leader.and_then(|leader| last_entry(&initial_ends, group, leader));
                target.is_some() && last_entry(&ends, group, node) >= target
            });
            if obstacles.is_empty() || Instant::now() >= deadline {
                return obstacles;
            }
            sleep(CATCH_UP_INTERVAL).await;
            (ends, _) = self.census.query_log_ends(&brokers, &groups).await;
        }
    }
}

impl BrokerReports<'_> {
    /// Returns the quorums that a group needs in order to accept writes.
    fn quorums(&self, placement: &Placement) -> Vec<Quorum> {
        let group = placement.group;
        let topic = self.image.group(group).map(|(_, _, topic, _)| topic);
        let in_sync_min = topic.map_or(0, |topic| topic.settings.in_sync_min());
        let quorum = |replicas: &[NodeId]| Quorum {
            group,
            replicas: replicas.to_vec(),
            // Cap the in-sync minimum at all replicas but one. A topic that requires all of its
            // replicas would otherwise forbid every restart.
            needed: (replicas.len() / 2 + 1).max(in_sync_min.min(replicas.len().saturating_sub(1))),
        };
        // Once a majority of a move's target has caught up, the group may switch to it at any time.
        let target = self.image.move_of(group).map(|pending| &pending.target).filter(|target| {
            let in_sync = self.status.leader(group).map_or(&[][..], |(_, status)| &status.in_sync);
            let caught_up = target.iter().filter(|node| in_sync.contains(node)).count();
            **target != [self.stopped] && caught_up > target.len() / 2
        });
        [&placement.replicas].into_iter().chain(target).map(|replicas| quorum(replicas)).collect()
    }

    /// Describes each quorum that would be lost.
    fn obstacles(
        &self,
        quorums: &[Quorum],
        has_caught_up: impl Fn(GroupId, NodeId) -> bool,
    ) -> Vec<Obstacle> {
        let obstacle = |Quorum { group, replicas, needed }: &Quorum| {
            let name = self.image.name_of(*group);
            let mut remaining = Vec::new();
            let mut causes = Vec::new();
            for node in replicas.iter().copied().filter(|node| *node != self.stopped) {
                match self.problem(*group, node, has_caught_up(*group, node)) {
                    Some(problem) => causes.push(format!("broker {node} {problem}")),
                    None => remaining.push(node),
                }
            }
            let surviving = connected_count(&self.survey, &remaining);
            if surviving < remaining.len() {
                causes.push("some of the other brokers cannot reach each other".to_owned());
            }
            let mut others = replicas.iter().filter(|node| **node != self.stopped);
            let damage = others.find_map(|node| Some((node, self.status.damage(*node, *group)?)));
            let description = if self.status.leader(*group).is_none() {
                format!("{name} has no leader")
            } else if let Some((node, reason)) = damage.filter(|_| surviving < *needed) {
                format!("{name} would rely on its replica on broker {node}: {reason}")
            } else if surviving < *needed {
                format!("{name} would have {surviving} of {} replicas in sync", replicas.len())
            } else {
                return None;
            };
            Some(Obstacle { group: *group, description, causes })
        };
        quorums.iter().filter_map(obstacle).collect()
    }

    /// Returns why the replica of `group` on `node` does not count, as the end of a sentence about
    /// its broker.
    fn problem(&self, group: GroupId, node: NodeId, has_caught_up: bool) -> Option<&'static str> {
        let leader = self.status.leader(group);
        if !self.survey.0.contains_key(&node) {
            Some("is down")
        } else if !self.survey.stays_up(node) {
            Some("is shutting down")
        } else if self.image.group(group).is_some() && self.full_disks.contains(&node) {
            Some("has a full disk")
        } else if let Some(problem) = self.unreliable.get(&node) {
            Some(problem)
        } else if !self.status.is_replica_healthy(node, group) {
            Some("has replicas that are stopped, damaged or unresponsive")
        } else if leader.is_some_and(|(_, it)| !it.in_sync.contains(&node) || !has_caught_up) {
            Some(match self.status.loss(node, group) {
                Some(_) => "has replicas that lack records; `ottla cluster health` names them",
                None => "has replicas that are out of sync",
            })
        } else {
            None
        }
    }
}

/// Returns a sentence that counts the groups that are in the way by their kind, and then each
/// distinct cause.
fn summarize(image: &Image, obstacles: &[Obstacle]) -> Vec<String> {
    let groups: BTreeSet<GroupId> = obstacles.iter().map(|it| it.group).collect();
    let partitions = groups.iter().filter(|group| image.group(**group).is_some()).count();
    let coordinators = groups.iter().filter(|group| image.is_coordinator(**group)).count();
    let kinds = [
        (partitions > 0).then(|| pluralize(partitions, "partition", "partitions")),
        (coordinators > 0)
            .then(|| pluralize(coordinators, "group coordinator", "group coordinators")),
        groups.contains(&METADATA_GROUP).then(|| image.name_of(METADATA_GROUP)),
    ];
    let kinds: Vec<String> = kinds.into_iter().flatten().collect();
    let subject = match kinds.as_slice() {
        [] => return Vec::new(),
        [only] => only.clone(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    };
    let causes: BTreeSet<&String> = obstacles.iter().flat_map(|it| &it.causes).collect();
    let summary = format!("{subject} would not accept writes");
    std::iter::once(summary).chain(causes.into_iter().cloned()).collect()
}

/// Returns the largest number of `nodes` that one of them could lead, itself included.
fn connected_count(survey: &Survey, nodes: &[NodeId]) -> usize {
    let followers = |leader: &NodeId| {
        let is_linked = |node: &&NodeId| {
            *node == leader
                || !(survey.is_partitioned(*leader, **node)
                    || survey.is_partitioned(**node, *leader))
        };
        nodes.iter().filter(is_linked).count()
    };
    nodes.iter().map(followers).max().unwrap_or(0)
}

/// Returns the term and index of the last entry of a replica, if the replica is open.
pub(crate) fn last_entry(
    ends: &ReplicaLogEnds,
    group: GroupId,
    node: NodeId,
) -> Option<(u64, u64)> {
    ends.get(&group)?.iter().find(|(host, _)| *host == node).map(|(_, end)| end.last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::census::probe::Report;

    fn survey(reached: &[(u64, &[u64])]) -> Survey {
        let report = |(node, peers): &(u64, &[u64])| {
            let reached = peers.iter().copied().map(NodeId).collect();
            (NodeId(*node), Report { is_stopping: false, reached })
        };
        Survey(reached.iter().map(report).collect())
    }

    #[test]
    fn replicas_that_cannot_reach_each_other_form_no_majority() {
        let both = [NodeId(1), NodeId(2)];
        assert_eq!(connected_count(&survey(&[(1, &[1, 2]), (2, &[1, 2])]), &both), 2);
        assert_eq!(connected_count(&survey(&[(1, &[1]), (2, &[2])]), &both), 1);
        assert_eq!(connected_count(&survey(&[(1, &[1, 2]), (2, &[2])]), &both), 1);
        assert_eq!(connected_count(&survey(&[]), &[]), 0);
    }
}
