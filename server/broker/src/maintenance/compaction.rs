//! Log compaction. Periodically, this node decides how far each partition that it leads should be
//! compacted, and then compacts its own replicas up to the replicated goal.
//!
//! Each topic has a job of its own, and the jobs [take turns](super::turns), so a large topic
//! cannot delay the deletions of another. A topic has one job at a time, so no goal is proposed
//! while one of its partitions is repacked.

use super::repack::Repack;
use super::turns::{KeyMemory, Turn};
use crate::cluster::Cluster;
use crate::replicas::Replicas;
use crate::routing::Router;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use raft::{Group, GroupId, Offset, Outcome, Proposal, Role};
use server_core::compaction::{AppendTimes, CompactionLag, CompactionPolicy, Goal, Pass, Progress};
use server_core::config::{Config, LiveConfig};
use server_core::metadata::Image;
use server_core::partition::{Command, PartitionState};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage::{Index, SealedEnd, planted};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The maximum interval between checks, which need no disk I/O.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(15);
/// The maximum number of concurrent compaction proposals. Each is a log entry with its own flush,
/// which competes with producers.
const PROPOSALS_IN_FLIGHT_MAX: usize = 16;
/// The timeout of a proposal. A failed one is repeated at the next check.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of topics with an unfinished pass, each of which holds a key map.
const PASSES_MAX: usize = 64;
/// The maximum number of partitions that are repacked at the same time.
const REPACKS_MAX: usize = 2;

/// A replica of a compacted topic.
struct CompactedReplica {
    topic: Uuid,
    group: Group,
    state: Arc<PartitionState>,
    cleaning: CompactionPolicy,
    lag: CompactionLag,
    /// The offset up to which the maximum lag requires a compaction.
    overdue: Option<Offset>,
    /// Whether compaction is the topic's only cleanup policy.
    is_compact_only: bool,
}

/// The local replicas of one topic.
#[derive(Default)]
struct Job {
    compacted: Vec<CompactedReplica>,
    /// The replicas in which only repacking removes the updates of queues.
    with_queues: Vec<Group>,
}

/// The limits that all jobs share.
struct Permits {
    proposals: Semaphore,
    passes: Semaphore,
    disk: Semaphore,
    repacks: Semaphore,
}

/// Compacts the replicas on this node.
pub(crate) struct Compactor {
    pub(crate) router: Arc<Router>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) memory: KeyMemory,
    /// Cancelled when the broker shuts down.
    pub(crate) stopping: CancellationToken,
    /// The live settings, which can shorten the interval between checks.
    pub(crate) live: LiveConfig,
}

impl Compactor {
    /// Runs until the broker shuts down, and finishes the current step first.
    pub(crate) async fn run(self) {
        let permits = Permits {
            proposals: Semaphore::new(PROPOSALS_IN_FLIGHT_MAX),
            passes: Semaphore::new(PASSES_MAX),
            disk: Semaphore::new(1),
            repacks: Semaphore::new(REPACKS_MAX),
        };
        let mut append_times = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            // Sleep first, so that the other brokers' clock readings have arrived before the first
            // check.
            let mut pause = pin!(self.live.pause(check_interval));
            loop {
                tokio::select! {
                    biased;
                    Some(topic) = running.next() => {
                        busy.remove(&topic);
                    }
                    () = self.stopping.cancelled() => {
                        while running.next().await.is_some() {}
                        return;
                    }
                    () = &mut pause => break,
                }
            }
            if !self.cluster.has_compared_clocks() {
                continue;
            }
            let image = self.router.image();
            let mut replicas = self.compacted_replicas(&image);
            append_times = self.sample_append_times(&mut replicas, append_times).await;
            let mut jobs: BTreeMap<Uuid, Job> = BTreeMap::new();
            for replica in replicas {
                jobs.entry(replica.topic).or_default().compacted.push(replica);
            }
            for (topic, group) in self.uncompacted_queue_partitions(&image) {
                jobs.entry(topic).or_default().with_queues.push(group);
            }
            for (topic, job) in jobs {
                if busy.insert(topic) {
                    running.push(Box::pin(self.run_job(topic, job, &permits)));
                }
            }
        }
    }

    /// Decides, compacts and repacks the replicas of a topic, and returns its id.
    async fn run_job(&self, topic: Uuid, job: Job, permits: &Permits) -> Uuid {
        let decisions =
            job.compacted.iter().map(|replica| self.decide_compaction(replica, permits));
        self.stopping.run_until_cancelled(join_all(decisions)).await;
        let first_kept = self.compact_replicas(&job.compacted, permits).await;
        // These wait for other nodes, so they do not hold a turn.
        let proposals = async {
            for (replica, first_kept) in job.compacted.iter().zip(first_kept) {
                if let Some(first_kept) = first_kept.filter(|_| replica.is_compact_only) {
                    self.trim_compacted(&replica.group, first_kept).await;
                }
                self.repack(&replica.group, true, permits).await;
            }
            for group in &job.with_queues {
                self.repack(group, false, permits).await;
            }
        };
        self.stopping.run_until_cancelled(Box::pin(proposals)).await;
        topic
    }

    fn compacted_replicas(&self, image: &Image) -> Vec<CompactedReplica> {
        let groups = self.router.node().groups().into_iter();
        groups
            .filter_map(|group| {
                let (_, _, topic, _) = image.group(group.id())?;
                let cleaning = topic.settings.cleaning()?;
                let state = self.replicas.replicated(group.id())?;
                // A pass must see the whole log. After tiering was disabled, the log lacks its
                // start until the tier has ended.
                if !group.has_log_start() || state.tier.evicted().is_some() {
                    return None;
                }
                let lag = topic.settings.compaction_lag();
                let is_compact_only = topic.settings.is_compacted_only();
                Some(CompactedReplica {
                    topic: topic.id,
                    group,
                    state,
                    cleaning,
                    lag,
                    overdue: None,
                    is_compact_only,
                })
            })
            .collect()
    }

    /// Adds a sample to the append times of each replica whose topic has a maximum lag, and drops
    /// all others. Sets how far each replica is overdue.
    async fn sample_append_times(
        &self,
        replicas: &mut [CompactedReplica],
        mut previous: BTreeMap<GroupId, AppendTimes>,
    ) -> BTreeMap<GroupId, AppendTimes> {
        // The leader's next check is one interval away, and a follower may start its pass one
        // interval later.
        let margin = 2 * check_interval(&self.live.current());
        let margin_ms = u64::try_from(margin.as_millis()).unwrap_or(u64::MAX);
        let mut sampled = BTreeMap::new();
        for CompactedReplica { group, state, lag, overdue, .. } in replicas {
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
            *overdue = times.overdue(*lag, margin_ms, now_ms);
            sampled.insert(group.id(), times);
        }
        sampled
    }

    /// Proposes a new compaction goal for a partition, if this node leads it and compaction is due.
    async fn decide_compaction(&self, replica: &CompactedReplica, permits: &Permits) {
        let CompactedReplica { group, state, cleaning, lag, overdue, .. } = replica;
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
        let now_ms = self.cluster.now_ms();
        let overdue = overdue.map(|overdue| overdue.min(stable));
        let decided = state.compactions.snapshot().expiring_below(received_by_all(group, &sealed));
        let due = cleaning.due_with_lag(log, &decided, *lag, overdue, now_ms);
        let Some(compact) = due else { return };
        let _permit = permits.proposals.acquire().await;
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

    /// Compacts local replicas up to their goals. Returns, for each that has completed a pass, the
    /// first offset that still has a record.
    async fn compact_replicas(
        &self,
        replicas: &[CompactedReplica],
        permits: &Permits,
    ) -> Vec<Option<Offset>> {
        let mut permit = None;
        let mut turn = Turn::new(&permits.disk);
        let mut first_kept = Vec::new();
        for replica in replicas {
            let goal = replica.state.compactions.snapshot().goal();
            if !replica.state.compactions.progress().is_behind(goal) {
                first_kept.push(None);
                continue;
            }
            if permit.is_none() {
                permit = self.stopping.run_until_cancelled(permits.passes.acquire()).await;
            }
            // The log is still intact after a failure, and the next check starts a new pass.
            let outcome = self.run_pass(replica, goal, &mut turn).await;
            first_kept.push(outcome.unwrap_or_else(|error| {
                replica.state.counts.forget_compacted();
                tracing::warn!(partition = replica.group.name(), %error, "compaction failed");
                None
            }));
        }
        self.stopping.run_until_cancelled(turn.end()).await;
        first_kept
    }

    /// Runs a pass on blocking threads, and stores its progress after each round. Returns the first
    /// offset that still has a record, or `None` if the broker stops.
    async fn run_pass(
        &self,
        replica: &CompactedReplica,
        goal: Goal,
        turn: &mut Turn<'_>,
    ) -> io::Result<Option<Offset>> {
        let CompactedReplica { group, state, .. } = replica;
        let started_at = Instant::now();
        let mut progress = state.compactions.progress();
        let start = Goal { upto: progress.clean, ..progress.reached };
        let aborts = state.transactions.abort_lookup();
        let mut pass = Pass::new(group.log().clone(), start, goal).with_aborts(aborts);
        let mut memory = self.memory.share();
        loop {
            if self.stopping.run_until_cancelled(turn.wait()).await.is_none() {
                return Ok(None);
            }
            pass.set_keys_max(memory.keys_max());
            // A running step is never cancelled, because it holds the log.
            let step;
            (step, pass) = blocking(move || (pass.step(), pass)).await?;
            memory.set(pass.memory_bytes());
            let Some(bytes) = step? else { break };
            turn.record_step(bytes);
            if pass.clean() > progress.clean {
                progress = progress.after_round(pass.clean());
                save_progress(replica, progress).await?;
            }
        }
        save_progress(replica, progress.after_pass(goal, pass.live_bytes())).await?;
        let swept = pass.swept();
        let took = started_at.elapsed();
        tracing::debug!(partition = group.name(), ?goal, ?swept, ?took, "compacted");
        Ok(Some(swept.first_kept))
    }

    /// Returns the local replicas in which only repacking removes the updates of queues, each with
    /// the id of its topic.
    fn uncompacted_queue_partitions(&self, image: &Image) -> Vec<(Uuid, Group)> {
        let topics: BTreeSet<_> = image.queues().flat_map(|queue| queue.topics.keys()).collect();
        let topics = topics.into_iter().filter_map(|id| image.topic_of(*id));
        let mut replicas = Vec::new();
        for (_, topic) in topics.filter(|(_, topic)| topic.settings.cleaning().is_none()) {
            let local = topic.partitions.iter().filter_map(|it| self.router.node().group(it.group));
            replicas.extend(local.map(|group| (topic.id, group)));
        }
        replicas
    }

    async fn repack(&self, group: &Group, is_compacted: bool, permits: &Permits) {
        let Some(state) = &self.replicas.replicated(group.id()) else { return };
        let image = self.router.image();
        let partition = group.name();
        let repack = Repack { replicas: &self.replicas, image: &image, group, state, is_compacted };
        match repack.run(&permits.repacks).await {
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
        let Some(replica) = self.replicas.local_replica(group.id()) else { return };
        // Tiering may have begun during the pass, which then has not seen the evicted records.
        if replica.tier().evicted().is_some() || !frees_segments || !replica.is_leader() {
            return;
        }
        // A pass also misses the records that a snapshot or a repack has relocated meanwhile, so
        // the prefix is read again before every replica deletes it.
        if replica.has_records(log_start.get()..first_kept.get()).await != Ok(false) {
            return;
        }
        let outcome = group.trim(first_kept, Instant::now() + PROPOSAL_TIMEOUT).await;
        let partition = self.router.name_of(group.id());
        tracing::debug!(partition, %first_kept, ?outcome, "proposed trimming the empty prefix of the log");
    }
}

/// Returns an offset below which every replica of a group that this node leads has all records.
fn received_by_all(group: &Group, sealed: &[SealedEnd]) -> Offset {
    let watermark = group.watermark();
    let Some(followers) = group.replicas() else { return Offset::ZERO };
    let slowest = followers.iter().map(|follower| follower.matching).min();
    let has_entry = |index: Index| slowest.is_none_or(|matching| matching >= Some(index));
    if watermark.applied.is_some_and(has_entry) {
        return watermark.high_watermark;
    }
    let ends = group.log().state().purged.into_iter().chain(sealed.iter().map(|end| end.marker));
    ends.rev().find(|end| has_entry(end.position.index)).map_or(Offset::ZERO, |end| end.next_offset)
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

/// Stores a replica's progress, and then makes it visible.
async fn save_progress(replica: &CompactedReplica, progress: Progress) -> io::Result<()> {
    let log = replica.group.log().clone();
    blocking(move || progress.store(&log)).await??;
    replica.state.counts.forget_compacted();
    replica.state.set_compaction_progress(progress);
    Ok(())
}
