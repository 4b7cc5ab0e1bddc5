//! Recovery of groups that lost their quorum permanently. The most complete replica of each group
//! continues alone, and new replicas join it.
//!
//! Acknowledged records that only the lost brokers had are lost. Recovery is therefore never
//! automatic: an operator names the lost brokers, reviews what would be kept, and confirms.

use super::Cluster;
use super::calls::{Change, GetReplicaEnds, ReplicaEnd};
use super::snapshots::MEASURE_TIMEOUT;
use crate::planner::{Projection, Purpose, Snapshot, placements};
use crate::routing::{NotServed, Serve, Target};
use futures::future::join_all;
use jiff::Timestamp;
use protocol::api::{RecoveryView, SurvivorView};
use raft::{Group, GroupId, NodeId};
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP, NewPlacement, Placement};
use server_core::tasks::blocking;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for a broker to report the log ends of its replicas.
const LOG_ENDS_TIMEOUT: Duration = Duration::from_secs(5);

/// The log ends of each group's reachable replicas.
pub(super) type ReplicaLogEnds = BTreeMap<GroupId, Vec<(NodeId, ReplicaEnd)>>;

/// The log start offset and the high watermark of each group.
pub(crate) type GroupOffsetRanges = BTreeMap<GroupId, (u64, u64)>;

/// The plan of a recovery.
pub struct Recovery {
    survivors: Vec<NewPlacement>,
    /// The description of the plan for the operator.
    pub view: RecoveryView,
}

/// The audit file of recoveries, in the data directory.
const RECOVERIES_FILE: &str = "recovered.jsonl";

/// Appends a pending recovery to the audit file: the lost brokers, and the state of the surviving
/// replicas.
pub fn record_recovery(dir: &Path, lost: &[u64], state: &Value) -> io::Result<()> {
    let line = json!({ "at": Timestamp::now().to_string(), "lost": lost, "had": state });
    let mut file = OpenOptions::new().create(true).append(true).open(dir.join(RECOVERIES_FILE))?;
    writeln!(file, "{line}")?;
    file.sync_all()
}

impl Cluster {
    /// Plans the recovery of the groups that have no quorum without the `lost` brokers. Queries the
    /// remaining brokers and changes nothing.
    pub async fn plan_recovery(&self, lost: &[NodeId]) -> Result<Recovery, Error> {
        self.check_caught_up()?;
        let image = self.image();
        let is_known = |broker: &&NodeId| {
            image.broker(**broker).is_some() || image.removed().any(|removed| removed == **broker)
        };
        if let Some(broker) = lost.iter().find(|broker| !is_known(broker)) {
            let message = format!("there is no broker {broker}");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        if let Some(broker) = self.first_running(lost).await {
            let message = format!("broker {broker} is running, so it is not lost");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        let is_lost = |node: &NodeId| lost.contains(node) || image.broker(*node).is_none();
        let without_quorum: Vec<&Placement> = placements(&image)
            .filter(|placement| {
                let remaining = placement.replicas.iter().filter(|node| !is_lost(node)).count();
                remaining <= placement.replicas.len() / 2
            })
            .collect();
        let groups: Vec<GroupId> = without_quorum.iter().map(|placement| placement.group).collect();
        let hosts = without_quorum
            .iter()
            .flat_map(|placement| &placement.replicas)
            .filter(|node| !is_lost(node));
        let hosts: Vec<NodeId> = hosts.copied().collect::<BTreeSet<_>>().into_iter().collect();
        let (mut ends, unresponsive) = self.query_log_ends(&hosts, &groups).await;
        let distrusted = self.gather_distrusted(&hosts, Instant::now() + LOG_ENDS_TIMEOUT).await;
        if let Some(broker) = unresponsive.first().or(distrusted.as_ref().err()) {
            // Its log may be the most complete one, and a recovery without it would discard that
            // log.
            let message = format!(
                "broker {broker} has replicas to recover but does not respond; start it, or add it to the lost brokers"
            );
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        let distrusted = distrusted.unwrap_or_default();
        for placement in &without_quorum {
            let Some(replicas) = ends.get_mut(&placement.group) else { continue };
            replicas.retain(|(node, _)| placement.replicas.contains(node));
            let is_distrusted = |node| distrusted.contains(&(placement.group, node));
            exclude_distrusted(&image.name_of(placement.group), replicas, is_distrusted)?;
        }
        let snapshot = self.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        Ok(plan(&image, &snapshot, lost, &without_quorum, &ends))
    }

    /// Removes the `lost` brokers and restarts the affected groups from their surviving replicas,
    /// using a fresh plan.
    pub async fn recover(&self, lost: &[NodeId], deadline: Instant) -> Result<RecoveryView, Error> {
        let Recovery { survivors, view } = self.plan_recovery(lost).await?;
        tracing::warn!(plan = ?view, "recovering replicas without their quorum, as requested");
        let dir = self.planning.live.current().data.clone();
        let plan = json!(view);
        let ids: Vec<u64> = lost.iter().map(|node| node.0).collect();
        // A full disk must not block a recovery. The plan was also logged above.
        if let Ok(Err(error)) = blocking(move || record_recovery(&dir, &ids, &plan)).await {
            tracing::error!("{RECOVERIES_FILE} cannot be written: {error}");
        }
        let change = Change::Recover { lost: lost.to_vec(), survivors };
        self.change_and_propagate(change, deadline).await?;
        Ok(view)
    }

    /// Returns the log ends of the replicas of `groups` that are open on `brokers`, and the brokers
    /// that did not respond.
    pub(super) async fn query_log_ends(
        &self,
        brokers: &[NodeId],
        groups: &[GroupId],
    ) -> (ReplicaLogEnds, Vec<NodeId>) {
        let deadline = Instant::now() + LOG_ENDS_TIMEOUT;
        let queries = brokers.iter().copied().map(|broker| async move {
            if broker == self.router.id() {
                return (broker, Some(self.local_log_ends(groups)));
            }
            let request = GetReplicaEnds { groups: groups.to_vec() };
            let response = self.router.call_broker(broker, METADATA_GROUP, request, deadline).await;
            (broker, response.ok().and_then(Result::ok))
        });
        let mut ends = ReplicaLogEnds::new();
        let mut unresponsive = Vec::new();
        for (broker, broker_ends) in join_all(queries).await {
            if broker_ends.is_none() {
                unresponsive.push(broker);
            }
            for end in broker_ends.into_iter().flatten() {
                ends.entry(end.group).or_default().push((broker, end));
            }
        }
        (ends, unresponsive)
    }

    /// Returns the log start offset and the high watermark of each group, from the local replica if
    /// there is one and otherwise from other brokers.
    pub(crate) async fn offset_ranges(&self, groups: &BTreeSet<GroupId>) -> GroupOffsetRanges {
        let local_range = |id: &GroupId| {
            let watermark = self.router.node().group(*id)?.watermark();
            Some((*id, (watermark.log_start.get(), watermark.high_watermark.get())))
        };
        let mut ranges: GroupOffsetRanges = groups.iter().filter_map(local_range).collect();
        let others: Vec<GroupId> =
            groups.iter().copied().filter(|group| !ranges.contains_key(group)).collect();
        if !others.is_empty() {
            let brokers: Vec<NodeId> = self.image().brokers().map(|broker| broker.id).collect();
            for (group, ends) in self.query_log_ends(&brokers, &others).await.0 {
                let start = most_complete(&ends).map_or(0, |(_, end)| end.log_start);
                let high_watermark = ends.iter().map(|(_, end)| end.high_watermark).max();
                ranges.insert(group, (start, high_watermark.unwrap_or(0)));
            }
        }
        ranges
    }

    fn local_log_ends(&self, groups: &[GroupId]) -> Vec<ReplicaEnd> {
        let open = groups.iter().filter_map(|group| self.router.node().group(*group));
        open.map(|group| self.log_end(&group)).collect()
    }

    fn log_end(&self, group: &Group) -> ReplicaEnd {
        let state = group.log().state();
        let watermark = group.watermark();
        // A recovery keeps only the records in this replica's log or in the tier.
        let missing = group.missing_records().filter(|_| {
            self.replicas.local_replica(group.id()).is_none_or(|it| it.tier().evicted().is_none())
        });
        ReplicaEnd {
            group: group.id(),
            last: state.last.map_or((0, 0), |last| (last.term.get(), last.index.get())),
            log_start: missing.map_or(watermark.log_start, |missing| missing.offsets.end).get(),
            high_watermark: watermark.high_watermark.get(),
            end: state.next_offset.get(),
        }
    }
}

impl Serve<GetReplicaEnds> for Cluster {
    async fn serve(
        &self,
        _: &Target,
        call: GetReplicaEnds,
        _: Instant,
    ) -> Result<Vec<ReplicaEnd>, NotServed> {
        Ok(self.local_log_ends(&call.groups))
    }
}

/// Returns the first of the replicas that have the most records. The log with the later last entry
/// has every committed entry that either log has (Raft, section 5.4.1).
fn most_complete<'a>(
    replicas: impl IntoIterator<Item = &'a (NodeId, ReplicaEnd)>,
) -> Option<&'a (NodeId, ReplicaEnd)> {
    replicas.into_iter().min_by_key(|(_, end)| (Reverse(end.last), end.log_start))
}

/// Removes the replicas that a comparison has distrusted, unless no other survives. Fails if one of
/// them has the newest entries, because either choice would then discard records.
fn exclude_distrusted(
    name: &str,
    replicas: &mut Vec<(NodeId, ReplicaEnd)>,
    is_distrusted: impl Fn(NodeId) -> bool,
) -> Result<(), Error> {
    let Some((newest, newest_end)) = most_complete(replicas.iter()) else { return Ok(()) };
    let trusted = most_complete(replicas.iter().filter(|(node, _)| !is_distrusted(*node)));
    let Some((trusted, trusted_end)) = trusted else {
        tracing::warn!("{name} survives only on broker {newest}, whose replica is known to differ");
        return Ok(());
    };
    if trusted_end.last < newest_end.last {
        let message = format!(
            "{name}: broker {newest} has newer entries than broker {trusted}, but its replica is \
             known to differ; stop one of them, keep its disk, and add it to the lost brokers"
        );
        return Err(Error::new(ErrorKind::PolicyViolation, message));
    }
    replicas.retain(|(node, _)| !is_distrusted(*node));
    Ok(())
}

fn plan(
    image: &Image,
    snapshot: &Snapshot,
    lost: &[NodeId],
    without_quorum: &[&Placement],
    ends: &ReplicaLogEnds,
) -> Recovery {
    let mut projection = Projection::new(image, snapshot);
    let mut survivors = Vec::new();
    let mut views = Vec::new();
    let mut nothing_left = Vec::new();
    for placement in without_quorum {
        let name = image.name_of(placement.group);
        let candidates = ends.get(&placement.group).into_iter().flatten();
        let candidates = candidates.filter(|(node, _)| placement.replicas.contains(node));
        let Some((survivor, end)) = most_complete(candidates) else {
            nothing_left.push(name);
            continue;
        };
        let group = placement.group;
        let remains = |node| !lost.contains(&node) && snapshot.is_live(image, node);
        // The other brokers of the group come first, because a new replica reuses their space.
        let others = placement.candidates().into_iter().filter(|it| it != survivor && remains(*it));
        let kept = [*survivor].into_iter().chain(others).take(placement.replicas.len());
        projection.set_target(group, kept.collect());
        while projection.target(group).len() < placement.replicas.len()
            && let Ok(next) = projection.choose(group, None, Purpose::Explicit, remains)
        {
            projection.assign(group, None, next);
        }
        let mut replicas = projection.target(group).to_vec();
        if replicas.len().is_multiple_of(2) {
            // Two replicas tolerate no more failures than one.
            replicas.pop();
        }
        views.push(SurvivorView {
            name,
            had: placement.replicas.iter().map(|node| node.0).collect(),
            survivor: survivor.0,
            replicas: replicas.iter().map(|node| node.0).collect(),
            log_start_offset: end.log_start,
            high_watermark: end.high_watermark,
            end_offset: end.end,
        });
        survivors.push(NewPlacement { group: placement.group, replicas });
    }
    let lost = lost.iter().map(|node| node.0).collect();
    Recovery { survivors, view: RecoveryView { lost, survivors: views, nothing_left } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::TopicName;
    use server_core::metadata::Command;
    use uuid::Uuid;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn end(group: u64, term: u64, index: u64) -> ReplicaEnd {
        let group = GroupId::new(group);
        ReplicaEnd { group, last: (term, index), log_start: 0, high_watermark: 5, end: index }
    }

    #[test]
    fn among_equally_long_logs_the_one_with_the_earliest_records_survives() {
        let incomplete = ReplicaEnd { log_start: 4, ..end(1, 7, 10) };
        let ends =
            [(NodeId(1), incomplete), (NodeId(2), end(1, 7, 10)), (NodeId(3), end(1, 7, 10))];
        assert_eq!(most_complete(&ends).unwrap().0, NodeId(2));
    }

    #[test]
    fn recovery_keeps_the_most_up_to_date_replica_and_adds_others() {
        let mut image = Image::with_brokers(5);
        let command = Command::CreateTopic {
            name: TopicName::new("t").unwrap(),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: vec![nodes(&[1, 2, 3, 4, 5]), nodes(&[1, 2, 3])],
            settings: BTreeMap::new(),
        };
        image.apply(command).unwrap();
        let topic = image.topics().next().unwrap().1;
        let without_quorum: Vec<&Placement> = topic.partitions.iter().collect();
        let first_ends = vec![(NodeId(4), end(1, 7, 10)), (NodeId(5), end(1, 8, 9))];
        let ends = ReplicaLogEnds::from([(GroupId::new(1), first_ends)]);
        let snapshot = Snapshot::with_live(&[4, 5]);
        let Recovery { survivors, view } =
            plan(&image, &snapshot, &nodes(&[1, 2, 3]), &without_quorum, &ends);
        assert_eq!(survivors, [NewPlacement { group: GroupId::new(1), replicas: nodes(&[5]) }]);
        assert_eq!((view.survivors[0].survivor, view.survivors[0].end_offset), (5, 9));
        assert_eq!(view.nothing_left, ["t-1"]);

        image.apply(Command::Recover { lost: nodes(&[1, 2, 3]), survivors }).unwrap();
        let placement = image.placement(GroupId::new(1)).unwrap();
        assert_eq!(placement.replicas, nodes(&[5]));
        assert!(image.takes_over(GroupId::new(1), NodeId(5)));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
        assert!(image.check_not_removed(NodeId(1)).is_err());
    }

    #[test]
    fn a_replica_that_differs_survives_only_if_no_other_does() {
        // The numbers are the last entries of brokers 1 and 2. Broker 1 is distrusted.
        for (indices, survivor) in
            [(&[7, 7][..], Some(2)), (&[6, 7], Some(2)), (&[7], Some(1)), (&[8, 7], None)]
        {
            let end = |index: &u64| ReplicaEnd {
                group: GroupId::new(1),
                last: (1, *index),
                log_start: 0,
                high_watermark: 0,
                end: 0,
            };
            let mut replicas: Vec<_> = (1..).map(NodeId).zip(indices.iter().map(end)).collect();
            let result = exclude_distrusted("t-0", &mut replicas, |node| node == NodeId(1));
            let chosen = result.ok().and(most_complete(&replicas)).map(|(node, _)| node.0);
            assert_eq!(chosen, survivor, "{indices:?}");
        }
    }
}
