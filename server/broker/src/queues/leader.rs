//! A queue in one partition that this node leads, for one term.

use super::job_index::JobIndex;
use super::reader::Reader;
use crate::routing::{NotServed, Target, outcome_unknown};
use futures::future::select_all;
use parking_lot::Mutex;
use protocol::TopicPartition;
use raft::{Group, GroupId, NodeId, Offset, Term};
use server_core::metadata::{Image, Queue, Topic};
use server_core::partition::{
    CompactionDecisions, Partition, PartitionReadError, PartitionState, PartitionTransactions,
    ReadView,
};
use server_core::queue::{Dispatcher, Disposition, Holder, PartitionQueues, Source};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use storage::planted;
use thread_safe::ThreadSafe;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// The leader of a queue in one partition.
#[derive(ThreadSafe)]
pub struct QueueLeader {
    pub(super) queue_name: String,
    pub(super) queue_id: u64,
    pub cursor: u64,
    pub partition: TopicPartition,
    pub target: Target,
    pub replica: Group,
    pub term: Term,
    transactions: Arc<PartitionTransactions>,
    queues: Arc<PartitionQueues>,
    pub log: Partition,
    pub compactions: CompactionDecisions,
    /// The clock of the locks. It is never set again, so a step of the wall clock ends no lock.
    lock_clock: SteadyClock,
    pub state: Mutex<State>,
    /// Held while records are read and locked, so that concurrent receivers do not read the same
    /// ones.
    pub reader: tokio::sync::Mutex<Reader>,
    pub(super) job_index: tokio::sync::Mutex<JobIndex>,
    /// Whether the last receiver did not wait for its locks here. The next one that starts here
    /// asks no other partition.
    pub(super) was_too_slow: AtomicBool,
    /// Wakes the driver when there is something to replicate.
    pub changed: Notify,
    /// Wakes the writer of dead letters.
    pub(super) has_dying: Notify,
    /// Wakes the task that reads scheduled records.
    pub(super) should_scan: Notify,
    /// Wakes the task that counts expired records.
    pub(super) has_uncounted: Notify,
    /// The number of updates that are committed.
    pub committed: watch::Sender<u64>,
    /// Cancelled when the term or the cursor ends.
    pub(super) closed: CancellationToken,
}

pub struct State {
    pub(super) dispatcher: Dispatcher,
    /// The number of updates that the driver has taken.
    pub(super) taken: u64,
    /// The number of the last update that a request waits for.
    pub awaited: u64,
    pub(super) dead_letter_error: Option<String>,
    /// The end of the unread offsets that are known to have no scheduled record.
    pub(super) unscheduled_below: u64,
    /// The first ready records at the last count, by the offset at which they were looked for.
    pub(super) first_ready: BTreeMap<u64, RecordTimes>,
    /// A number that increases with every change of the progress.
    pub changes: u64,
    /// Whether the log start passes only superseded records, whose removal is no loss.
    is_compacted_only: bool,
    /// A recent moment, and the time of the cluster at that moment.
    wall_clock: SteadyClock,
    /// The size that the partition has recorded for the working copy.
    recorded_bytes: usize,
}

/// The timestamp and the delivery time of a record.
#[derive(Clone, Copy)]
pub(super) struct RecordTimes {
    pub timestamp: i64,
    pub(super) due_ms: Option<i64>,
}

/// Changes that are being replicated. They continue if this is dropped.
#[must_use]
pub struct PendingCommit {
    leader: Arc<QueueLeader>,
    update: u64,
}

impl PendingCommit {
    /// Waits until the changes are committed. After an error, their outcome is unknown.
    #[boxed]
    pub async fn wait(&self, deadline: Instant) -> Result<(), NotServed> {
        let QueueLeader { committed, closed, target, .. } = &*self.leader;
        let mut committed = committed.subscribe();
        let reason = tokio::select! {
            biased;
            result = timeout_at(deadline, committed.wait_for(|count| *count >= self.update)) => match result {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) | Err(_) => "the deadline passed",
            },
            () = closed.cancelled() => "the leader changed, or the queue was reset",
        };
        Err(outcome_unknown(target, reason).into())
    }
}

impl QueueLeader {
    /// Takes over the applied progress. Returns `None` if `image` is older than that progress, or
    /// if a discard is not settled yet.
    pub fn new(
        image: &Image,
        queue: &Queue,
        node: NodeId,
        replica: Group,
        term: Term,
        replicated: &Arc<PartitionState>,
        now_ms: i64,
    ) -> Option<Self> {
        let (name, partition, topic, placement) = image.group(replica.id())?;
        let cursor = queue.cursor(topic.id, partition.0)?;
        if replicated.awaits_adoption() {
            return None;
        }
        let progress = replicated.queues.load(cursor.id, cursor.start, image.revision())?;
        let mut dispatcher = Dispatcher::new(progress, Arc::clone(&queue.settings), now_ms);
        if !replicated.queues.cursors().contains(&cursor.id) {
            dispatcher.announce();
        }
        let transactions = Arc::clone(&replicated.transactions);
        let state = State {
            dispatcher,
            taken: 0,
            awaited: 0,
            dead_letter_error: None,
            unscheduled_below: 0,
            first_ready: BTreeMap::new(),
            changes: 0,
            is_compacted_only: topic.settings.is_compacted_only(),
            wall_clock: SteadyClock::starting_at(now_ms),
            recorded_bytes: 0,
        };
        Some(Self {
            queue_name: queue.name.clone(),
            queue_id: queue.id,
            cursor: cursor.id,
            partition: TopicPartition::new(name.clone(), partition),
            target: Target::from_placement(replica.name().to_owned(), placement),
            log: Partition::new(replica.clone(), node, Arc::clone(replicated)),
            compactions: replicated.compactions.clone(),
            replica,
            term,
            transactions,
            queues: Arc::clone(&replicated.queues),
            lock_clock: SteadyClock::starting_at(now_ms),
            state: Mutex::new(state),
            reader: tokio::sync::Mutex::default(),
            job_index: tokio::sync::Mutex::default(),
            was_too_slow: AtomicBool::new(false),
            changed: Notify::new(),
            has_dying: Notify::new(),
            should_scan: Notify::new(),
            has_uncounted: Notify::new(),
            committed: watch::Sender::new(0),
            closed: CancellationToken::new(),
        })
    }

    /// Returns the Raft group of the partition.
    pub fn group(&self) -> GroupId {
        self.replica.id()
    }

    /// Applies a Kafka client's decisions, all or none. Returns `None` unless `holder` has the lock
    /// of every record in the ranges that is not acknowledged yet.
    pub fn settle_ranges(
        self: &Arc<Self>,
        holder: Holder,
        ranges: &[(Range<u64>, Disposition)],
    ) -> Option<PendingCommit> {
        self.update(|dispatcher, _| {
            let held = |(offsets, _): &(Range<u64>, Disposition)| {
                let unfinished = dispatcher.unfinished_in(offsets.clone())?;
                let is_held = unfinished.iter().all(|it| dispatcher.holder_of(*it) == Some(holder));
                (is_held && !dispatcher.has_dead(offsets)).then_some(unfinished)
            };
            let held: Vec<Vec<u64>> = ranges.iter().map(held).collect::<Option<_>>()?;
            for (offsets, (_, disposition)) in held.into_iter().zip(ranges) {
                for offset in offsets {
                    dispatcher.settle(offset, holder, disposition);
                }
            }
            Some(())
        })?;
        Some(self.commit_decisions())
    }

    /// Releases all records of a share session that has ended. Their deliveries count as failed.
    pub fn release_all(&self, holder: Holder) {
        self.update(|dispatcher, _| dispatcher.release_all(holder));
    }

    /// Waits until one of `leaders` may have a record to deliver, or has stopped. It locks nothing.
    #[boxed]
    pub async fn await_any(leaders: &[Arc<Self>]) {
        if leaders.is_empty() {
            return std::future::pending().await;
        }
        select_all(leaders.iter().map(|leader| Box::pin(leader.await_records()))).await;
    }

    async fn await_records(&self) {
        // Every change that frees a record is replicated, and therefore publishes a watermark too.
        // Only the passing of a delivery time is not.
        let mut watermarks = self.replica.watch_watermark();
        loop {
            // Both answers must come from one reading of the clock. A record that fell due between
            // two readings would be neither available nor waited for.
            let (has_records, due_in) = self.update(|dispatcher, end| {
                (has_records(dispatcher, end), dispatcher.ms_until_due())
            });
            if has_records {
                return;
            }
            tokio::select! {
                biased;
                () = self.closed.cancelled() => return,
                changed = watermarks.changed() => if changed.is_err() { return },
                () = sleep(Duration::from_millis(due_in.unwrap_or(0))), if due_in.is_some() => {}
            }
        }
    }

    /// Waits until no open transaction hides a record that is committed now and is below `end`.
    /// Returns whether that is so by the deadline.
    pub(super) async fn await_stable(&self, end: u64, deadline: Instant) -> bool {
        let mut watermarks = self.replica.watch_watermark();
        let end = end.min(self.replica.watermark().high_watermark.get());
        while self.update(|_, stable_end| stable_end) < end {
            if !matches!(timeout_at(deadline, watermarks.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }

    /// Returns whether a receiver may find a record.
    pub(super) fn has_records(&self) -> bool {
        self.update(|dispatcher, end| has_records(dispatcher, end))
    }

    /// Returns the source of the records from an offset on.
    pub(super) fn source(&self, from: u64) -> Source {
        // Read the log start first. The jobs below it were parked before it moved.
        let log_start = self.replica.watermark().log_start.get();
        self.state.lock().dispatcher.source(from, log_start)
    }

    /// Adopts the current settings.
    pub(super) fn refresh(&self, queue: &Queue, topic: &Topic) {
        let mut state = self.state.lock();
        state.dispatcher.settings = Arc::clone(&queue.settings);
        state.is_compacted_only = topic.settings.is_compacted_only();
    }

    /// Adopts the time that the brokers agree on, so that a corrected clock applies to delivery
    /// times.
    pub(super) fn set_wall_clock(&self, now_ms: i64) {
        self.state.lock().wall_clock = SteadyClock::starting_at(now_ms);
    }

    /// Brings the dispatcher up to the current time and log start, and runs `change` with it and
    /// the last stable offset. Any changes are replicated in the background.
    pub fn update<T>(&self, change: impl FnOnce(&mut Dispatcher, u64) -> T) -> T {
        let watermark = self.replica.watermark();
        let end = self.transactions.last_stable_offset(&watermark);
        let State { dispatcher, is_compacted_only, wall_clock, recorded_bytes, changes, .. } =
            &mut *self.state.lock();
        dispatcher.advance_to(self.lock_clock.now_ms(), wall_clock.now_ms());
        dispatcher.trim(watermark.log_start.get(), !*is_compacted_only);
        let result = change(dispatcher, end);
        let old_bytes = std::mem::replace(recorded_bytes, dispatcher.state_bytes());
        dispatcher.other_bytes = self.queues.resize(old_bytes, *recorded_bytes);
        if dispatcher.has_changes() {
            *changes += 1;
            self.changed.notify_one();
        }
        if dispatcher.uncounted().is_some() {
            self.has_uncounted.notify_one();
        }
        if dispatcher.waits_for_scan() {
            self.should_scan.notify_one();
        }
        result
    }

    /// Counts the unread records, so that the dispatcher's backlog is exact. After a failure, the
    /// previous count remains. `scheduled` of them are known to wait for their delivery time.
    pub(super) async fn count_backlog(&self, scheduled: u64) {
        let mut unread = self.update(|dispatcher, end| dispatcher.unread(end));
        let Ok(records) = self.count_records(&unread.offsets).await else { return };
        unread.records = records;
        unread.too_recent = self.count_too_recent(&unread.offsets).await.max(scheduled);
        let log_start = self.replica.watermark().log_start.get();
        // Discard the count if the log was trimmed meanwhile, because it includes expired records.
        if log_start <= unread.offsets.start {
            self.state.lock().dispatcher.set_unread(unread);
        }
    }

    /// Returns the number of unread records from the first one that the queue's delay still holds
    /// back.
    async fn count_too_recent(&self, unread: &Range<u64>) -> u64 {
        let delay_ms = self.state.lock().dispatcher.settings.delay_ms;
        if delay_ms == 0 || unread.is_empty() {
            return 0;
        }
        let since = self.wall_ms().saturating_sub_unsigned(delay_ms) + 1;
        let first = self.log.first_since(since, Offset::new(unread.start), ReadView::COMMITTED);
        match Box::pin(first).await {
            Ok(Some(first)) => {
                let recent = first.get().min(unread.end)..unread.end;
                self.count_records(&recent).await.unwrap_or(recent.end - recent.start)
            }
            Ok(None) | Err(_) => 0,
        }
    }

    pub async fn count_records(&self, offsets: &Range<u64>) -> Result<u64, PartitionReadError> {
        let counts = Box::pin(self.log.count_records(vec![offsets.clone()])).await?;
        Ok(counts.iter().sum())
    }

    /// Requests an update that covers all changes so far. Even without changes, its commit confirms
    /// the leadership.
    pub(super) fn commit(self: &Arc<Self>) -> PendingCommit {
        let mut state = self.state.lock();
        state.awaited = state.taken + 1;
        self.changed.notify_one();
        PendingCommit { leader: Arc::clone(self), update: state.awaited }
    }

    /// Requests the update that the response to a worker's decisions waits for.
    pub(super) fn commit_decisions(self: &Arc<Self>) -> PendingCommit {
        let commit = self.commit();
        if planted!(SettleBeforeCommit) {
            return PendingCommit { update: 0, ..commit };
        }
        commit
    }

    pub(super) fn wall_ms(&self) -> i64 {
        self.state.lock().wall_clock.now_ms()
    }

    /// Returns the time that remains until `at_ms`.
    pub(super) fn time_until(&self, at_ms: i64) -> Duration {
        Duration::from_millis(
            at_ms.saturating_sub(self.lock_clock.now_ms()).try_into().unwrap_or(0),
        )
    }
}

impl Drop for QueueLeader {
    fn drop(&mut self) {
        self.queues.resize(self.state.get_mut().recorded_bytes, 0);
    }
}

/// Returns whether a receiver may find a record below `end`, if necessary after counting the
/// expired ones before it.
fn has_records(dispatcher: &Dispatcher, end: u64) -> bool {
    dispatcher.next(end).is_some() || dispatcher.uncounted().is_some_and(|it| it.end < end)
}

/// A clock that is set once, and then advances with the monotonic clock.
#[derive(Clone, Copy)]
struct SteadyClock {
    set_at: Instant,
    set_to_ms: i64,
}

impl SteadyClock {
    fn starting_at(now_ms: i64) -> Self {
        Self { set_at: Instant::now(), set_to_ms: now_ms }
    }

    fn now_ms(self) -> i64 {
        let elapsed_ms = i64::try_from(self.set_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        self.set_to_ms.saturating_add(elapsed_ms)
    }
}
