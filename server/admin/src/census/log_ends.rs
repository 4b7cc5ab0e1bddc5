//! The log positions of replicas, whether or not their groups have a leader.

use super::Census;
use raft::{Group, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::METADATA_GROUP;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for a broker to report the log ends of its replicas.
const LOG_ENDS_TIMEOUT: Duration = Duration::from_secs(5);

/// The log ends of each group's reachable replicas.
pub(crate) type ReplicaLogEnds = BTreeMap<GroupId, Vec<(NodeId, ReplicaEnd)>>;

/// The log start offset and the high watermark of each group.
pub(crate) type GroupOffsetRanges = BTreeMap<GroupId, (u64, u64)>;

/// Requests the log positions of a broker's open replicas of `groups`, whether or not they have a
/// leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetReplicaEnds {
    pub(crate) groups: Vec<GroupId>,
}

declare_call!(GetReplicaEnds => Vec<ReplicaEnd>, 22, Safe);

/// The log position of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaEnd {
    pub(crate) group: GroupId,
    /// The term and the index of its last entry.
    pub(crate) last: (u64, u64),
    pub(crate) log_start: u64,
    pub(crate) high_watermark: u64,
    /// The offset after its last record.
    pub(crate) end: u64,
}

plain_messages!(GetReplicaEnds);

impl Census {
    /// Returns the log ends of the replicas of `groups` that are open on `brokers`, and the brokers
    /// that did not respond.
    pub(crate) async fn query_log_ends(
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
        let mut ranges: GroupOffsetRanges = groups.iter().filter_map(local_range).collect_map();
        let others: Vec<GroupId> =
            groups.iter().copied().filter(|group| !ranges.contains_key(group)).collect();
        if !others.is_empty() {
            let brokers: Vec<NodeId> =
                self.router.image().brokers().map(|broker| broker.id).collect();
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

    pub(crate) fn log_end(&self, group: &Group) -> ReplicaEnd {
        let state = group.log().state();
        let watermark = group.watermark();
        // Report a log start after the missing records, because a recovery keeps only the records
        // in this replica's log or in the tier.
        let missing = group.missing_records().filter(|_| {
            self.replicas
                .local_replica(group.id())
                .is_none_or(|replica| replica.tier().evicted().is_none())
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

impl Serve<GetReplicaEnds> for Census {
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
