//! Log compaction. Periodically, this node decides how far each partition that it leads should be
//! compacted, and then compacts its own replicas, one at a time, up to the replicated goal.
//!
//! A replica's progress is not persisted. After a restart, the node makes one pass over each
//! compacted log, at the normal throttled rate.

use super::repack::Repack;
use super::throttle::throttle;
use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::routing::Router;
use futures::future::join_all;
use raft::{Group, GroupId, Offset, Outcome, Proposal, Role};
use server_core::compaction::{AppendTimes, CompactionLag, CompactionPolicy, KEYS_BYTES_MAX, Pass};
use server_core::config::{Config, LiveConfig};
use server_core::metadata::Image;
use server_core::partition::{Command, PartitionState};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use storage::{MemoryPart, planted};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The maximum interval between checks, which need no disk I/O.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// The maximum number of concurrent compaction proposals. Each is a log entry with its own flush,
/// which competes with producers.
const PROPOSALS_IN_FLIGHT_MAX: usize = 16;
/// The timeout of a proposal. A failed one is repeated at the next check.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A replica of a compacted topic.
struct CompactedReplica {
    group: Group,
    state: Arc<PartitionState>,
    cleaning: CompactionPolicy,
    lag: CompactionLag,
    /// Whether compaction is the topic's only cleanup policy.
    is_compact_only: bool,
}

/// The memory used by the running compaction. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemoryGauge(Arc<AtomicUsize>);

impl MemoryGauge {
    /// Returns the current memory use.
    pub(crate) fn usage(&self) -> MemoryPart {
        MemoryPart::new("compaction", self.0.load(Ordering::Relaxed), KEYS_BYTES_MAX)
    }

    fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// Compacts the replicas on this node.
pub(crate) struct Compactor {
    pub(crate) router: Arc<Router>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) memory: MemoryGauge,
    /// Cancelled when the broker shuts down.
    pub(crate) stopping: CancellationToken,
    /// The live settings, which can shorten the interval between checks.
    pub(crate) live: LiveConfig,
}

impl Compactor {
    /// Runs until the broker shuts down, and finishes the current step first.
    pub(crate) async fn run(self) {
        let stopping = self.stopping.clone();
        let mut append_times = BTreeMap::new();
        loop {
            // Sleep first, so that the other brokers' clock readings have arrived before the first
            // check.
            let pause = self.live.pause(check_interval);
            if stopping.run_until_cancelled(pause).await.is_none() {
                return;
            }
            let replicas = self.compacted_replicas(&self.router.image());
            append_times = self.sample_append_times(&replicas, append_times).await;
            let now_ms = self.cluster.now_ms();
            for chunk in replicas.chunks(PROPOSALS_IN_FLIGHT_MAX) {
                let proposals = join_all(chunk.iter().map(|replica| {
                    self.decide_compaction(replica, append_times.get(&replica.group.id()), now_ms)
                }));
                if stopping.run_until_cancelled(proposals).await.is_none() {
                    return;
                }
            }
            for replica in &replicas {
                self.compact_replica(replica).await;
                stopping.run_until_cancelled(Box::pin(self.repack(&replica.group, true))).await;
            }
            for group in self.uncompacted_queue_partitions(&self.router.image()) {
                stopping.run_until_cancelled(Box::pin(self.repack(&group, false))).await;
            }
        }
    }

    fn compacted_replicas(&self, image: &Image) -> Vec<CompactedReplica> {
        let groups = self.router.node().groups().into_iter();
        groups
            .filter_map(|group| {
                let (_, _, topic, _) = image.group(group.id())?;
                let cleaning = topic.settings.cleaning()?;
                let state = self.replicas.replicated(group.id())?;
                // After tiering was disabled, the log lacks its start until the tier has ended.
                if state.tier.evicted().is_some() {
                    return None;
                }
                let lag = topic.settings.compaction_lag();
                let is_compact_only = topic.settings.is_compacted_only();
                Some(CompactedReplica { group, state, cleaning, lag, is_compact_only })
            })
            .collect()
    }

    /// Adds a sample to the append times of each replica whose topic has a maximum lag, and drops
    /// all others.
    async fn sample_append_times(
        &self,
        replicas: &[CompactedReplica],
        mut previous: BTreeMap<GroupId, AppendTimes>,
    ) -> BTreeMap<GroupId, AppendTimes> {
        let mut sampled = BTreeMap::new();
        for CompactedReplica { group, state, lag, .. } in replicas {
            if lag.max_ms.is_none() {
                continue;
            }
            let watermark = group.watermark();
            let start = state.compactions.snapshot().goal().upto.max(watermark.log_start);
            let (sealed, active) = group.log().segment_ends();
            let now_ms = self.cluster.now_ms();
            let appended_ms = sealed.iter().chain(&active).rev().find_map(|end| end.appended_ms);
            let appended_ms = appended_ms.map_or(now_ms, |ms| ms.min(now_ms));
            let mut times = if let Some(times) = previous.remove(&group.id()) {
                times
            } else {
                let first_segment = sealed.iter().find(|end| end.marker.next_offset > start);
                let estimates = [
                    first_timestamp(group, start).await,
                    first_segment.and_then(|end| end.appended_ms),
                ];
                AppendTimes::new(start, estimates.into_iter().flatten().fold(now_ms, i64::min))
            };
            times.sample(watermark.high_watermark, appended_ms, *lag, now_ms);
            times.forget_below(start);
            sampled.insert(group.id(), times);
        }
        sampled
    }

    /// Proposes a new compaction goal for a partition, if this node leads it and compaction is due.
    async fn decide_compaction(
        &self,
        replica: &CompactedReplica,
        append_times: Option<&AppendTimes>,
        now_ms: i64,
    ) {
        let CompactedReplica { group, state, cleaning, lag, .. } = replica;
        if !matches!(group.role(), Role::Leading { .. }) {
            return;
        }
        let watermark = group.watermark();
        let (sealed, active) = group.log().segment_ends();
        // The records of an open transaction must not supersede anything, because it may still
        // abort.
        let mut stable = Offset::new(state.transactions.last_stable_offset(&watermark));
        if planted!(CompactPastLso) {
            stable = watermark.high_watermark;
        }
        let log = Extent {
            sealed: &sealed,
            active,
            log_start: watermark.log_start,
            high_watermark: stable,
        };
        // The leader's next check is one interval away, and a follower may start its pass one
        // interval later.
        let margin = 2 * check_interval(&self.live.current());
        let margin_ms = u64::try_from(margin.as_millis()).unwrap_or(u64::MAX);
        let overdue = append_times.and_then(|times| times.overdue(*lag, margin_ms, now_ms));
        let overdue = overdue.map(|overdue| overdue.min(stable));
        let due = cleaning.due_with_lag(log, &state.compactions.snapshot(), *lag, overdue, now_ms);
        let Some(compact) = due else { return };
        let proposal = Proposal::command(storage::codec::encode(&Command::Compact(compact)));
        let outcome = group.propose(proposal, Instant::now() + PROPOSAL_TIMEOUT).await;
        let partition = self.router.name_of(group.id());
        let goal = compact.goal;
        match outcome {
            Outcome::Appended(_) => tracing::debug!(partition, ?goal, "compaction decided"),
            // The current leader tries again at its next check.
            Outcome::NotAppended(_) | Outcome::Unknown(_) => {
                tracing::debug!(partition, ?goal, ?outcome, "compaction not decided");
            }
        }
    }

    /// Compacts a local replica up to its replicated goal.
    async fn compact_replica(&self, replica: &CompactedReplica) {
        let group = &replica.group;
        let goal = replica.state.compactions.snapshot().goal();
        let reached = replica.state.compactions.reached();
        if reached == goal {
            return;
        }
        let partition = self.router.name_of(group.id());
        let started_at = Instant::now();
        let aborts = replica.state.transactions.abort_lookup();
        let pass = Pass::new(group.log().clone(), reached, goal).with_aborts(aborts);
        let outcome = run_pass(pass, &self.memory, &self.stopping).await;
        self.memory.set(0);
        replica.state.counts.forget_compacted();
        match outcome {
            Ok(None) => {}
            Ok(Some(pass)) => {
                let swept = pass.swept();
                tracing::debug!(partition, ?goal, ?swept, took = ?started_at.elapsed(), "compacted");
                replica.state.compactions.set_reached(goal, pass.live_bytes());
                if replica.is_compact_only {
                    let trim = self.trim_compacted(group, swept.first_kept);
                    self.stopping.run_until_cancelled(trim).await;
                }
            }
            // The log is still intact, and the next check starts a new pass.
            Err(error) => tracing::warn!(partition, %error, "compaction failed"),
        }
    }

    /// Returns the local replicas in which only repacking removes the updates of queues.
    fn uncompacted_queue_partitions(&self, image: &Image) -> Vec<Group> {
        let topics: BTreeSet<_> = image.queues().flat_map(|queue| queue.topics.keys()).collect();
        let topics = topics.into_iter().filter_map(|id| image.topic_of(*id));
        let uncompacted = topics.filter(|(_, topic)| topic.settings.cleaning().is_none());
        let placements = uncompacted.flat_map(|(_, topic)| &topic.partitions);
        placements.filter_map(|placement| self.router.node().group(placement.group)).collect()
    }

    async fn repack(&self, group: &Group, is_compacted: bool) {
        let Some(state) = &self.replicas.replicated(group.id()) else { return };
        let image = self.router.image();
        let partition = group.name();
        match (Repack { replicas: &self.replicas, image: &image, group, state, is_compacted })
            .run()
            .await
        {
            Ok(None) => {}
            Ok(Some(offsets)) => tracing::debug!(partition, ?offsets, "repacked"),
            // The log is unchanged for its readers, and the next check starts again.
            Err(error) => tracing::info!(partition, %error, "repacking was interrupted"),
        }
    }

    /// Trims the prefix of a log that no longer has any records, which frees it without copying
    /// anything.
    async fn trim_compacted(&self, group: &Group, first_kept: Offset) {
        let log_start = group.watermark().log_start;
        let frees_segments = group.log().sealed_ends().iter().any(|end| {
            let next = end.marker.next_offset;
            log_start < next && next <= first_kept
        });
        // Tiering may have begun during the pass, which then has not seen the evicted records.
        let is_tiered =
            self.replicas.local_replica(group.id()).is_none_or(|it| it.tier().evicted().is_some());
        if is_tiered || !frees_segments || !matches!(group.role(), Role::Leading { .. }) {
            return;
        }
        let outcome = group.trim(first_kept, Instant::now() + PROPOSAL_TIMEOUT).await;
        let partition = self.router.name_of(group.id());
        tracing::debug!(partition, %first_kept, ?outcome, "proposed trimming the empty prefix of the log");
    }
}

/// Returns the interval between checks of all compacted partitions.
fn check_interval(config: &Config) -> Duration {
    config.retention_check.min(CHECK_INTERVAL_MAX)
}

/// Returns the timestamp of the batch at `offset`, which stands in for an append time that was not
/// sampled, such as one before a restart.
async fn first_timestamp(group: &Group, offset: Offset) -> Option<i64> {
    let batches = group.read(offset, 1).await.ok()?;
    Some(batches.first()?.max_timestamp()).filter(|timestamp| *timestamp >= 0)
}

/// Runs a throttled pass on blocking threads, and keeps `memory` at the pass's memory use. Returns
/// the complete pass, or `None` if it is cancelled.
async fn run_pass(
    mut pass: Pass,
    memory: &MemoryGauge,
    stopping: &CancellationToken,
) -> std::io::Result<Option<Pass>> {
    loop {
        // A running step is never cancelled, because it holds the log.
        let step = blocking(move || {
            let step = pass.step();
            (pass, step)
        });
        let (returned, step) = step.await.map_err(std::io::Error::other)?;
        pass = returned;
        memory.set(pass.memory_bytes());
        let Some(bytes) = step? else { return Ok(Some(pass)) };
        if stopping.run_until_cancelled(throttle(bytes)).await.is_none() {
            return Ok(None);
        }
    }
}
