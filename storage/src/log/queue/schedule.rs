//! The waiting work of all logs, from which [the rules](super::rules) form tasks.

use super::pending::PendingWrites;
use super::rules::{LogStatus, Running, Syncing, TaskKind};
use crate::engine::segment::{JournalLimits, is_worth_journaling};
use crate::log::op::{LogKey, Op, OpClass};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

/// The payload limit of one write, so that the first operation in a long queue does not wait for
/// the last one to be written.
const TASK_BYTES_MAX: usize = 16 << 20;
/// The maximum number of operations in one write, sized for one vote per group in the worst-case
/// election.
const TASK_OPS_MAX: usize = 8192;

/// Work that one thread performs, and then returns with [`Schedule::finish`].
pub(crate) struct Task<L> {
    pub(crate) kind: TaskKind,
    pub(crate) turns: Vec<Turn<L>>,
    /// Set by the task if the engine has background work.
    pub(crate) needs_upkeep: bool,
    /// Set by the task to delay the next shared write.
    pub(crate) pause_until: Option<Instant>,
}

/// The part of a task that concerns one log.
pub(crate) struct Turn<L> {
    key: LogKey,
    pub(crate) log: Arc<L>,
    /// A write adds to these, and a sync makes them durable.
    pub(crate) pending: PendingWrites,
    /// The operations to execute. A sync has none.
    pub(crate) ops: Vec<Op>,
    /// Whether earlier operations of the log waited for a running sync when the task began.
    pub(crate) is_behind_sync: bool,
}

/// The logs that have work, in the order in which they began to wait.
pub(super) struct Schedule<L> {
    logs: BTreeMap<LogKey, LogWork<L>>,
    lists: Lists,
    running: Running,
    limits: JournalLimits,
    /// The operations that are in no task.
    waiting_ops: usize,
    needs_upkeep: bool,
    paused_until: Option<Instant>,
}

/// The work of one log. Dropping it fails its operations, in the order of the fields.
struct LogWork<L> {
    log: Arc<L>,
    /// `None` while a write has them.
    pending: Option<PendingWrites>,
    waiting: VecDeque<Op>,
    waiting_bytes: usize,
    syncing: Option<Syncing>,
    /// Whether the journal has no room for the pending writes beside those of the other logs.
    bypasses_journal: bool,
    listed: Listed,
}

/// The entries that a log has in the [`Lists`].
#[derive(Default)]
struct Listed {
    write: Option<(TaskKind, u64)>,
    sync: Option<(TaskKind, u64)>,
    deadline: Option<Instant>,
}

/// The logs that wait for a task or a deadline.
#[derive(Default)]
struct Lists {
    /// For each kind, the logs by the order of their arrival.
    ready: BTreeMap<TaskKind, BTreeMap<u64, LogKey>>,
    arrivals: u64,
    deadlines: BTreeSet<(Instant, LogKey)>,
}

impl<L> Schedule<L> {
    pub(super) fn new(tasks_max: usize, limits: JournalLimits) -> Self {
        Self {
            logs: BTreeMap::new(),
            lists: Lists::default(),
            running: Running::new(tasks_max),
            limits,
            waiting_ops: 0,
            needs_upkeep: false,
            paused_until: None,
        }
    }

    pub(super) fn push(&mut self, key: LogKey, log: &Arc<L>, op: Op) {
        let work = self.logs.entry(key).or_insert_with(|| LogWork::new(Arc::clone(log)));
        work.waiting_bytes += op.bytes;
        work.waiting.push_back(op);
        self.waiting_ops += 1;
        self.relist(key);
    }

    /// Returns whether a task could start, apart from those that a deadline would make due.
    pub(super) fn has_task(&self) -> bool {
        self.choose().is_some()
    }

    /// Returns when a task may become due without a further operation or the end of another task.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let flush = self.lists.deadlines.first().map(|(deadline, _)| *deadline);
        let pause = self.paused_until.filter(|_| !self.running.is_shared_running());
        flush.into_iter().chain(pause).min()
    }

    pub(super) fn waiting_ops(&self) -> usize {
        self.waiting_ops
    }

    /// Returns whether all operations are complete.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting_ops == 0 && self.running.is_empty()
    }

    pub(super) fn start(&mut self, now: Instant) -> Option<Task<L>> {
        self.expire(now);
        if self.choose()? == TaskKind::SharedSync {
            self.divert_from_journal();
        }
        let kind = self.choose()?;
        self.running.start(kind);
        let turns = match kind {
            TaskKind::SharedWrite | TaskKind::WriteAhead => {
                self.take_writes(TaskKind::SharedWrite, usize::MAX)
            }
            TaskKind::OwnWrite | TaskKind::Exclusive => self.take_writes(kind, 1),
            TaskKind::SharedSync | TaskKind::VoteSync => self.take_syncs(kind, usize::MAX),
            TaskKind::OwnSync => self.take_syncs(kind, 1),
            TaskKind::Upkeep => {
                self.needs_upkeep = false;
                Vec::new()
            }
        };
        Some(Task { kind, turns, needs_upkeep: false, pause_until: None })
    }

    pub(super) fn finish(&mut self, task: Task<L>) {
        for Turn { key, pending, .. } in task.turns {
            let work = self.logs.get_mut(&key).expect("a log with a task has work");
            if task.kind.is_sync() {
                work.syncing = None;
            } else {
                self.waiting_ops += pending.ops.len();
                work.pending = Some(pending);
            }
            self.relist(key);
        }
        self.running.finish(task.kind, self.lists.count(TaskKind::SharedSync) > 0);
        self.needs_upkeep |= task.needs_upkeep;
        self.paused_until = task.pause_until.or(self.paused_until);
    }

    /// Takes all work out of the schedule. No running task may be finished afterwards.
    pub(super) fn clear(&mut self) -> impl Sized + use<L> {
        self.lists = Lists::default();
        self.waiting_ops = 0;
        std::mem::take(&mut self.logs)
    }

    fn choose(&self) -> Option<TaskKind> {
        let ready = |kind| {
            if kind == TaskKind::Upkeep { self.needs_upkeep.into() } else { self.lists.count(kind) }
        };
        let kind = self.running.choose(ready, self.paused_until.is_some())?;
        if kind == TaskKind::OwnSync {
            // Own syncs and own writes share their slots, so serve the one that has waited longest.
            // Shared writes add own syncs without using a slot, and could starve own writes.
            return self.lists.longest_waiting([TaskKind::OwnSync, TaskKind::OwnWrite]);
        }
        Some(kind)
    }

    fn expire(&mut self, now: Instant) {
        self.paused_until.take_if(|until| *until <= now);
        while let Some(&(_, key)) = self.lists.deadlines.first().filter(|(due, _)| *due <= now) {
            let pending = self.logs.get_mut(&key).and_then(|work| work.pending.as_mut());
            let pending = pending.expect("only a log that is not being written has a deadline");
            pending.deadline = None;
            pending.is_overdue = true;
            self.relist(key);
        }
    }

    /// Gives the larger writes syncs of their own if the journal would not take them all.
    fn divert_from_journal(&mut self) {
        let bytes_of = |key| self.logs.get(&key).map_or(0, LogWork::pending_bytes);
        let sizes: Vec<_> =
            self.lists.of(TaskKind::SharedSync).map(|key| (key, bytes_of(key))).collect();
        if is_worth_journaling(sizes.len(), sizes.iter().map(|(_, bytes)| bytes).sum()) {
            return;
        }
        for (key, bytes) in sizes {
            if let Some(work) = self.logs.get_mut(&key) {
                work.bypasses_journal = bytes > self.limits.small_bytes;
            }
            self.relist(key);
        }
    }

    fn take_writes(&mut self, kind: TaskKind, logs_max: usize) -> Vec<Turn<L>> {
        let mut turns = Vec::new();
        let (mut count, mut bytes) = (0, 0);
        let has_room = |count, bytes| count < TASK_OPS_MAX && bytes < TASK_BYTES_MAX;
        while turns.len() < logs_max && has_room(count, bytes) {
            let Some(key) = self.lists.of(kind).next() else { break };
            let work = self.logs.get_mut(&key).expect("a listed log has work");
            let mut ops: Vec<Op> = Vec::new();
            // An exclusive operation is always the first of its task.
            while let Some(op) = work.waiting.pop_front_if(|op| {
                ops.is_empty() || (op.kind.class() != OpClass::Exclusive && has_room(count, bytes))
            }) {
                count += 1;
                bytes += op.bytes;
                work.waiting_bytes -= op.bytes;
                ops.push(op);
            }
            let pending = work.pending.take().expect("a log has one write at a time");
            self.waiting_ops -= ops.len() + pending.ops.len();
            let is_behind_sync = work.syncing == Some(Syncing::Awaited);
            turns.push(Turn { key, log: Arc::clone(&work.log), ops, pending, is_behind_sync });
            self.relist(key);
        }
        turns
    }

    fn take_syncs(&mut self, kind: TaskKind, logs_max: usize) -> Vec<Turn<L>> {
        let keys: Vec<LogKey> = self.lists.of(kind).take(logs_max).collect();
        let mut turns = Vec::with_capacity(keys.len());
        for key in keys {
            let work = self.logs.get_mut(&key).expect("a listed log has work");
            let pending = work.pending.as_mut().expect("a sync begins between writes").take();
            work.bypasses_journal = false;
            work.syncing = Some(match (kind, pending.is_writeback()) {
                (TaskKind::OwnSync, true) => Syncing::Background,
                (TaskKind::OwnSync, false) => Syncing::Awaited,
                _ => Syncing::Shared,
            });
            self.waiting_ops -= pending.ops.len();
            let log = Arc::clone(&work.log);
            turns.push(Turn { key, log, ops: Vec::new(), pending, is_behind_sync: false });
            self.relist(key);
        }
        turns
    }

    /// Updates a log's entries in the lists after any change, and forgets a log without work.
    fn relist(&mut self, key: LogKey) {
        let Some(work) = self.logs.get_mut(&key) else { return };
        let status = work.status(self.limits);
        let pending = work.pending.as_ref();
        let is_done = work.waiting.is_empty()
            && work.syncing.is_none()
            && pending.is_some_and(PendingWrites::is_empty);
        let deadline = pending.and_then(|pending| pending.deadline).filter(|_| !is_done);
        self.lists.set_need(key, &mut work.listed.write, status.write_need());
        self.lists.set_need(key, &mut work.listed.sync, status.sync_need());
        self.lists.set_deadline(key, &mut work.listed.deadline, deadline);
        if is_done {
            self.logs.remove(&key);
        }
    }
}

impl<L> LogWork<L> {
    fn new(log: Arc<L>) -> Self {
        Self {
            log,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            pending: Some(PendingWrites::default()),
            syncing: None,
            bypasses_journal: false,
            listed: Listed::default(),
        }
    }

    fn pending_bytes(&self) -> u64 {
        self.pending.as_ref().map_or(0, |pending| pending.bytes)
    }

    fn status(&self, limits: JournalLimits) -> LogStatus {
        // `pending` is `None` while a write runs, and the log needs no other task until it ends.
        let Some(pending) = &self.pending else { return LogStatus::default() };
        let sync = if pending.has_vote {
            TaskKind::VoteSync
        } else if self.bypasses_journal || pending.bytes > limits.file_bytes_max {
            TaskKind::OwnSync
        } else {
            TaskKind::SharedSync
        };
        let waiting_bytes = u64::try_from(self.waiting_bytes).unwrap_or(u64::MAX);
        LogStatus {
            next_op: self.waiting.front().map(|op| op.kind.class()),
            has_large_write: waiting_bytes > limits.file_bytes_max,
            is_overdue: pending.is_overdue,
            syncing: self.syncing,
            due_sync: pending.is_sync_due().then_some(sync),
        }
    }
}

impl Lists {
    fn of(&self, kind: TaskKind) -> impl Iterator<Item = LogKey> {
        self.ready.get(&kind).into_iter().flat_map(BTreeMap::values).copied()
    }

    fn count(&self, kind: TaskKind) -> usize {
        self.ready.get(&kind).map_or(0, BTreeMap::len)
    }

    fn longest_waiting(&self, kinds: [TaskKind; 2]) -> Option<TaskKind> {
        let first = |kind| Some((*self.ready.get(&kind)?.first_key_value()?.0, kind));
        kinds.into_iter().filter_map(first).min().map(|(_, kind)| kind)
    }

    /// A log whose need has not changed keeps its place.
    fn set_need(
        &mut self,
        key: LogKey,
        listed: &mut Option<(TaskKind, u64)>,
        need: Option<TaskKind>,
    ) {
        if let Some((kind, arrival)) = listed.take_if(|(kind, _)| Some(*kind) != need) {
            self.ready.entry(kind).or_default().remove(&arrival);
        }
        if let (None, Some(kind)) = (&listed, need) {
            self.arrivals += 1;
            self.ready.entry(kind).or_default().insert(self.arrivals, key);
            *listed = Some((kind, self.arrivals));
        }
    }

    fn set_deadline(&mut self, key: LogKey, listed: &mut Option<Instant>, due: Option<Instant>) {
        if *listed != due {
            if let Some(previous) = std::mem::replace(listed, due) {
                self.deadlines.remove(&(previous, key));
            }
            self.deadlines.extend(due.map(|due| (due, key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::SegmentId;
    use crate::log::op::{Completion, OpKind};
    use crate::{FlushPolicy, GroupId, Index};
    use std::time::Duration;

    const LARGE: usize = 1 << 20;
    const INTERVAL: Duration = Duration::from_secs(1);

    fn schedule(tasks_max: usize) -> Schedule<()> {
        Schedule::new(tasks_max, JournalLimits::new(64 << 20))
    }

    fn push(schedule: &mut Schedule<()>, key: LogKey, bytes: usize, policy: FlushPolicy) {
        let kind = OpKind::Append { steps: Vec::new(), policy, next: Index::ZERO, records: 1 };
        schedule.push(key, &Arc::new(()), Op { kind, bytes, completion: Completion::noop() });
    }

    /// Runs the next task, a write of `kind`, and leaves `bytes` unsynced.
    fn write(schedule: &mut Schedule<()>, kind: TaskKind, bytes: u64, now: Instant) {
        let mut task = schedule.start(now).unwrap();
        assert_eq!(task.kind, kind);
        let Turn { ops, pending, .. } = &mut task.turns[0];
        let OpKind::Append { policy, .. } = ops.remove(0).kind else { unreachable!() };
        pending.request_sync(policy, 1, now);
        pending.bytes += bytes;
        pending.dirty.insert(SegmentId { group: GroupId::new(0), first: Index::ZERO });
        schedule.finish(task);
    }

    #[test]
    fn own_writes_and_syncs_take_a_free_slot_in_the_order_of_their_arrival() {
        let (mut schedule, now) = (schedule(1), Instant::now());
        push(&mut schedule, 0, LARGE, FlushPolicy::Always);
        write(&mut schedule, TaskKind::OwnWrite, 1 << 20, now);
        push(&mut schedule, 1, LARGE, FlushPolicy::Always);
        let sync = schedule.start(now).unwrap();
        assert_eq!(sync.kind, TaskKind::OwnSync);
        push(&mut schedule, 2, 1, FlushPolicy::Always);
        write(&mut schedule, TaskKind::SharedWrite, 1 << 20, now);
        schedule.finish(sync);
        assert_eq!(schedule.start(now).unwrap().kind, TaskKind::OwnWrite);
    }

    #[test]
    fn a_sync_that_hangs_stops_acknowledgments_when_the_flush_interval_has_passed() {
        let policy = FlushPolicy::Interval { every: INTERVAL, messages: 100 };
        // The sync is a writeback, or begins when the interval has passed.
        for (bytes, begins) in [(8 << 20, Duration::ZERO), (1 << 20, INTERVAL)] {
            let (mut schedule, now) = (schedule(2), Instant::now());
            push(&mut schedule, 0, LARGE, policy);
            write(&mut schedule, TaskKind::OwnWrite, bytes, now);
            let sync = schedule.start(now + begins).unwrap();
            assert_eq!(sync.kind, TaskKind::OwnSync);
            if begins.is_zero() {
                push(&mut schedule, 0, 1, policy);
                write(&mut schedule, TaskKind::SharedWrite, 1, now + INTERVAL / 2);
            }
            push(&mut schedule, 0, 1, policy);
            assert!(schedule.start(now + INTERVAL).is_none());
            schedule.finish(sync);
            assert!(schedule.start(now + INTERVAL).is_some());
        }
    }
}
