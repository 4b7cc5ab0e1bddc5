//! Log compaction. Periodically, this node decides how far each partition that it leads should be
//! compacted, and then compacts its own replicas up to the replicated goal.
//!
//! Each topic has a job of its own, and the jobs [take turns](super::turns), so a large topic
//! cannot delay the deletions of another. A topic has one job at a time, so no goal is proposed
//! while one of its partitions is repacked. A repack waits for the passes of other nodes, whose
//! jobs may in turn be waiting for this node, so the passes that a comparison needs run outside the
//! jobs.

use super::held::HeldTopic;
use super::holds::{Hold, Holds};
use super::repack::Repack;
use super::turns::{KeyMemory, Turn};
use crate::repair::Repairs;
use futures::StreamExt;
use futures::future::join;
use futures::stream::FuturesUnordered;
use raft::{Group, GroupId, Offset, Outcome, Proposal, Role};
use server_broker::cluster::Cluster;
use server_broker::replicas::Replicas;
use server_broker::routing::{ConfirmedImage, Router};
use server_core::compaction::{
    AppendTimes, Compact, CompactionLag, CompactionPolicy, Goal, Pass, Progress,
};
use server_core::config::{Config, LiveConfig};
use server_core::fan_out::join_all;
use server_core::metadata::{Image, Topic};
use server_core::partition::{Command, PartitionState};
use server_core::removal::{Compactable, Needed, Rules, WaitsFor};
use server_core::retention::Extent;
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage::{SealedEnd, planted};
use tokio::sync::{Mutex, Semaphore};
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
    topic: Arc<Topic>,
    group: Group,
    state: Arc<PartitionState>,
    /// `None` if compaction was turned off before this replica reached the last goal. It must still
    /// do so, or it would keep records that the others have removed.
    cleaning: Option<CompactionPolicy>,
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
    /// The replicas in which only repacking removes commands.
    with_queues: Vec<Group>,
}

/// The limits that all jobs share.
struct Permits {
    proposals: Semaphore,
    passes: Semaphore,
    disk: Semaphore,
    repacks: Semaphore,
    /// The lock of each topic that is being compacted, so that no log has two passes at a time.
    topics: parking_lot::Mutex<BTreeMap<Uuid, Weak<Mutex<()>>>>,
}

impl Permits {
    fn topic_lock(&self, topic: Uuid) -> Arc<Mutex<()>> {
        let mut topics = self.topics.lock();
        topics.retain(|_, lock| lock.strong_count() > 0);
        let lock = topics.get(&topic).and_then(Weak::upgrade).unwrap_or_default();
        topics.insert(topic, Arc::downgrade(&lock));
        lock
    }
}

impl CompactedReplica {
    /// Returns the goal if a pass towards it is due.
    fn due_goal(&self) -> Option<Goal> {
        let goal = self.state.compactions.snapshot().goal();
        self.state.compactions.progress().is_behind(goal).then_some(goal)
    }
}

/// Compacts the replicas on this node.
pub(crate) struct Compactor {
    pub(crate) router: Arc<Router>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) repairs: Arc<Repairs>,
    pub(crate) holds: Arc<Holds>,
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
            topics: parking_lot::Mutex::default(),
        };
        join(self.run_checks(&permits), self.run_wanted_passes(&permits)).await;
    }

    /// Starts the due passes at once whenever a comparison waits for one.
    async fn run_wanted_passes(&self, permits: &Permits) {
        let mut running = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            tokio::select! {
                biased;
                Some(topic) = running.next() => {
                    busy.remove(&topic);
                    continue;
                }
                () = self.stopping.cancelled() => break,
                () = self.repairs.comparisons.pass_wanted.notified() => {}
            }
            let mut due: BTreeMap<Uuid, Vec<CompactedReplica>> = BTreeMap::new();
            for replica in self.compacted_replicas(&self.router.image()) {
                if replica.due_goal().is_some() && !busy.contains(&replica.topic.id) {
                    due.entry(replica.topic.id).or_default().push(replica);
                }
            }
            for (topic, replicas) in due {
                busy.insert(topic);
                running.push(Box::pin(async move {
                    self.compact_replicas(topic, &replicas, permits).await;
                    topic
                }));
            }
        }
        while running.next().await.is_some() {}
    }

    /// Starts a job for each topic at every check.
    async fn run_checks(&self, permits: &Permits) {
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
            if !self.cluster.liveness().has_compared_clocks() {
                continue;
            }
            let image = self.router.image();
            self.holds.retain_uncompacted(&image);
            let mut replicas = self.compacted_replicas(&image);
            append_times = self.sample_append_times(&mut replicas, append_times).await;
            let mut jobs: BTreeMap<Uuid, Job> = BTreeMap::new();
            for replica in replicas {
                jobs.entry(replica.topic.id).or_default().compacted.push(replica);
            }
            for (topic, group) in self.uncompacted_with_commands(&image) {
                jobs.entry(topic).or_default().with_queues.push(group);
            }
            for (topic, job) in jobs {
                if busy.insert(topic) {
                    running.push(Box::pin(self.run_job(topic, job, permits)));
                }
            }
        }
    }

    /// Decides, compacts and repacks the replicas of a topic, and returns its id.
    async fn run_job(&self, topic: Uuid, job: Job, permits: &Permits) -> Uuid {
        let decisions =
            job.compacted.iter().map(|replica| self.decide_compaction(replica, permits));
        self.stopping.run_until_cancelled(join_all(decisions)).await;
        self.compact_replicas(topic, &job.compacted, permits).await;
        // Trims and repacks wait for other nodes, so they run without holding the disk permit.
        let proposals = async {
            for replica in job.compacted.iter().filter(|replica| replica.cleaning.is_some()) {
                if replica.is_compact_only {
                    self.trim_compacted(replica).await;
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
                let cleaning = topic.settings.cleaning();
                let state = self.replicas.replicated(group.id())?;
                // Skip an incomplete log, because a pass must see all records. After tiering was
                // disabled, the log lacks its start until the tier has ended.
                if !group.has_log_start() || state.tier.evicted().is_some() {
                    return None;
                }
                let lag = topic.settings.compaction_lag();
                let is_compact_only = topic.settings.is_compacted_only();
                let replica = CompactedReplica {
                    topic: Arc::clone(topic),
                    group,
                    state,
                    cleaning,
                    lag,
                    overdue: None,
                    is_compact_only,
                };
                (cleaning.is_some() || replica.due_goal().is_some()).then_some(replica)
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
        // Allow two intervals: the leader's next check is one interval away, and a follower may
        // start its pass one interval later.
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
            let now_ms = self.cluster.liveness().now_ms();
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
        let CompactedReplica { topic, group, state, cleaning, overdue, .. } = replica;
        let Some(cleaning) = cleaning else { return };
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
        let now_ms = self.cluster.liveness().now_ms();
        let overdue = overdue.map(|overdue| overdue.min(stable));
        let decided = state.compactions.snapshot();
        let rules = Rules::of(&topic.settings);
        let mut facts = Compactable { log, decided: &decided, overdue, expirable_below: stable };
        let Some(unheld) = rules.compaction(facts, Needed::default(), now_ms) else {
            self.holds.set_uncompacted(group.id(), None);
            return;
        };
        self.holds.queues.park(group.id(), unheld.goal.upto, now_ms).await;
        // Try the local metadata first, so that a partition that a queue holds costs no calls.
        let image = self.router.image();
        let hold = self.holds.queue_hold(&image, group.id());
        let by_queues = hold.as_ref().map(|hold| hold.offset);
        let due = rules.compaction(facts, Needed { by_queues, by_anybody: by_queues }, now_ms);
        let reached = due.map_or(decided.goal(), |due| due.goal).upto;
        let report = hold
            .and_then(|hold| uncompacted(&image, group, hold, &sealed, reached..unheld.goal.upto));
        self.holds.set_uncompacted(group.id(), report);
        let Some(due) = due else { return };

        let _permit = permits.proposals.acquire().await;
        let Ok(image) = self.router.confirm_image(Instant::now() + PROPOSAL_TIMEOUT).await else {
            return;
        };
        // A queue may have been created or reset since the local metadata.
        let by_queues = self.holds.queue_hold(&image, group.id()).map(|hold| hold.offset);
        let mut needed = Needed { by_queues, by_anybody: by_queues };
        // Expiring more tombstones requires the expiry limit of the replicas and the holds.
        facts.expirable_below = decided.goal().tombstones_below;
        if due.goal.tombstones_below > facts.expirable_below {
            facts.expirable_below =
                self.repairs.expiry_limit(group, cleaning.tombstones_kept).await;
            if rules.tombstones_wait_for() == WaitsFor::Everybody {
                let holds = self.holds.find(&image, &[group.id()]).await;
                needed.by_anybody = holds.get(&group.id()).map(|hold| hold.offset);
            }
        }
        let Some(compact) = rules.compaction(facts, needed, now_ms) else { return };
        self.propose_goal(&image, replica, compact).await;
    }

    async fn propose_goal(
        &self,
        image: &ConfirmedImage,
        replica: &CompactedReplica,
        compact: Compact,
    ) {
        let CompactedReplica { topic, group, state, .. } = replica;
        let _no_comparison = state.goal_lock.write().await;
        // The settings have changed, so the next check decides by the new ones.
        if !image.confirms(group.id(), &topic.settings) {
            return;
        }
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

    /// Compacts the local replicas of a topic up to their goals.
    async fn compact_replicas(
        &self,
        topic: Uuid,
        replicas: &[CompactedReplica],
        permits: &Permits,
    ) {
        if replicas.iter().all(|replica| replica.due_goal().is_none()) {
            return;
        }
        let _only_pass = permits.topic_lock(topic).lock_owned().await;
        let _permit = self.stopping.run_until_cancelled(permits.passes.acquire()).await;
        let mut turn = Turn::new(&permits.disk);
        for replica in replicas {
            let Some(goal) = replica.due_goal() else { continue };
            let CompactedReplica { group, state, .. } = replica;
            let purged = group.log().state().purged;
            // The log is still intact after a failure, and the next check starts a new pass.
            let Err(error) = self.run_pass(replica, goal, &mut turn).await else { continue };
            state.counts.forget_compacted();
            // Warn only about a real failure. A pass also fails if a move removes the log, or if a
            // snapshot or a repack purges it.
            let is_open = self
                .router
                .node()
                .group(group.id())
                .is_some_and(|current| current.member() == group.member());
            if is_open && group.has_log_start() && group.log().state().purged == purged {
                tracing::warn!(partition = group.name(), %error, "compaction failed");
            } else {
                tracing::debug!(partition = group.name(), %error, "compaction was interrupted");
            }
        }
        self.stopping.run_until_cancelled(turn.end()).await;
    }

    /// Runs a pass on blocking threads until it ends or the broker stops, and stores its progress
    /// after each round.
    async fn run_pass(
        &self,
        replica: &CompactedReplica,
        goal: Goal,
        turn: &mut Turn<'_>,
    ) -> io::Result<()> {
        let CompactedReplica { group, state, .. } = replica;
        let started_at = Instant::now();
        let repairs = *state.repairs.lock().await;
        let mut progress = state.compactions.progress();
        let start = Goal { upto: progress.clean, ..progress.reached };
        let aborts = state.transactions.abort_lookup();
        let mut pass = Pass::new(group.log().clone(), start, goal).with_aborts(aborts);
        let mut memory = self.memory.share();
        loop {
            if self.stopping.run_until_cancelled(turn.wait()).await.is_none() {
                return Ok(());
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
                save_progress(replica, repairs, progress).await?;
            }
        }
        save_progress(replica, repairs, progress.after_pass(goal, pass.live_bytes())).await?;
        let swept = pass.swept();
        let took = started_at.elapsed();
        tracing::debug!(partition = group.name(), ?goal, ?swept, ?took, "compacted");
        *state.first_kept.lock() = swept.first_kept;
        if let Some(cleaning) =
            replica.cleaning.filter(|_| self.cluster.liveness().has_compared_clocks())
        {
            self.repairs.update_pass_times(group, state, cleaning.tombstones_kept).await?;
        }
        Ok(())
    }

    /// Returns the local replicas in which only repacking removes the updates of queues and the
    /// claims of keys, each with the id of its topic.
    fn uncompacted_with_commands(&self, image: &Image) -> Vec<(Uuid, Group)> {
        let queued: BTreeSet<_> = image.queues().flat_map(|queue| queue.topics.keys()).collect();
        let has_claims = |group| {
            self.replicas.replicated(group).is_some_and(|state| state.producers.has_recent_claims())
        };
        let mut replicas = Vec::new();
        for (topic, placement) in image.hosted_by(self.router.id()) {
            if topic.settings.cleaning().is_none()
                && (queued.contains(&topic.id) || has_claims(placement.group))
            {
                replicas.extend(
                    self.router.node().group(placement.group).map(|group| (topic.id, group)),
                );
            }
        }
        replicas
    }

    async fn repack(&self, group: &Group, is_compacted: bool, permits: &Permits) {
        let Some(state) = &self.replicas.replicated(group.id()) else { return };
        let image = self.router.image();
        let partition = group.name();
        let repack = Repack {
            replicas: &self.replicas,
            repairs: &self.repairs,
            image: &image,
            group,
            state,
            is_compacted,
        };
        match repack.run(&permits.repacks).await {
            Ok(None) => {}
            Ok(Some(offsets)) => tracing::debug!(partition, ?offsets, "repacked"),
            // The log is unchanged for its readers, and the next check starts again.
            Err(error) => tracing::info!(partition, %error, "repacking was interrupted"),
        }
    }

    /// Trims the prefix of a log that no longer has any records, which frees it without copying
    /// anything.
    async fn trim_compacted(&self, replica: &CompactedReplica) {
        let CompactedReplica { group, state, .. } = replica;
        let first_kept = *state.first_kept.lock();
        let log_start = group.watermark().log_start;
        let frees_segments = group.log().sealed_ends().iter().any(|end| {
            let next = end.marker.next_offset;
            log_start < next && next <= first_kept
        });
        let Some(replica) = self.replicas.local_replica(group.id()) else { return };
        // Do not trim if tiering began during the pass, because the pass has not seen the evicted
        // records.
        if replica.tier().evicted().is_some() || !frees_segments || !replica.is_leader() {
            return;
        }
        if !group.differences().is_empty() {
            return;
        }
        // Have the replicas confirm that the prefix is empty before all of them delete it, because
        // a pass misses records that a snapshot or a repack relocates while it runs.
        match self.repairs.agreed_digest(group, log_start..first_kept).await {
            Ok(digest) if digest.records == 0 && replica.tier().evicted().is_none() => {}
            Ok(_) => {
                *state.first_kept.lock() = Offset::ZERO;
                return;
            }
            Err(error) => {
                tracing::debug!(partition = group.name(), %error, "cannot trim the empty prefix yet");
                return;
            }
        }
        let outcome = group.trim(first_kept, Instant::now() + PROPOSAL_TIMEOUT).await;
        let partition = self.router.name_of(group.id());
        tracing::debug!(partition, %first_kept, ?outcome, "proposed trimming the empty prefix of the log");
    }
}

/// Describes the sealed segments in `offsets`, which would be compacted without `hold`.
fn uncompacted(
    image: &Image,
    group: &Group,
    hold: Hold,
    sealed: &[SealedEnd],
    offsets: Range<Offset>,
) -> Option<HeldTopic> {
    let (name, ..) = image.group(group.id())?;
    let is_held = |end: &&SealedEnd| {
        offsets.start < end.marker.next_offset && end.marker.next_offset <= offsets.end
    };
    // The dirty ratio can delay the segments below the hold too, but the queue does not need those.
    let needed = sealed.iter().filter(is_held).filter(|end| end.marker.next_offset > hold.offset);
    let bytes: u64 = needed.map(|end| end.bytes).sum();
    (bytes > 0).then(|| HeldTopic::new(name.clone(), hold.holder, bytes))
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

/// Stores a replica's progress, and then makes it visible. `repairs` is the log's repair count at
/// the start of the pass; this fails if the count has changed.
async fn save_progress(
    replica: &CompactedReplica,
    repairs: u64,
    progress: Progress,
) -> io::Result<()> {
    let current = replica.state.repairs.lock().await;
    if *current != repairs {
        return Err(io::Error::other("the log was repaired during the pass"));
    }
    let log = replica.group.log().clone();
    blocking(move || progress.store(&log)).await??;
    replica.state.counts.forget_compacted();
    replica.state.set_compaction_progress(progress);
    Ok(())
}
