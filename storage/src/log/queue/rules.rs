//! Decides what each log needs next, and which task may start. This module performs no I/O.
//!
//! ```text
//!   few bytes    SharedWrite ──▶ SharedSync      one task at a time, for all such logs
//!   many bytes   OwnWrite    ──▶ OwnSync         for one log; its next write overlaps the sync
//!   a vote       any write   ──▶ VoteSync        one task at a time, for all such logs
//!   a roll, truncation, purge or removal         Exclusive: nothing else runs for that log
//! ```
//!
//! Invariant: a log is in at most one write and one sync, and a sync begins only between writes. A
//! sync therefore covers exactly the writes that ended before it began.

use crate::log::op::OpClass;

/// The number of waiting logs from which they are written during the shared sync. For fewer, waking
/// another thread costs more than it saves.
const WRITE_AHEAD_LOGS_MIN: usize = 32;
/// The limit on concurrent own writes and syncs. They mostly wait for the disk, so even a small
/// machine needs enough of them to fill the queue of a network volume.
const TASKS_PER_CORE: usize = 4;
const TASKS_MIN: usize = 32;
const TASKS_MAX: usize = 256;

/// What a task does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TaskKind {
    /// Writes the small appends of many logs.
    SharedWrite,
    /// Does the same while the shared write or sync runs.
    WriteAhead,
    /// Runs one barrier for the small writes of many logs.
    SharedSync,
    /// Runs one barrier for many logs, and then stores their votes.
    VoteSync,
    OwnWrite,
    OwnSync,
    /// Executes an operation that changes a log's segments, and the appends that follow it.
    Exclusive,
    /// Runs a step of the engine's background work.
    Upkeep,
}

impl TaskKind {
    pub(crate) fn is_sync(self) -> bool {
        matches!(self, Self::SharedSync | Self::VoteSync | Self::OwnSync)
    }
}

/// The sync that a log is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syncing {
    Shared,
    /// Operations or the flush policy need this sync.
    Awaited,
    /// Nothing waits for this sync.
    Background,
}

/// The state of a log that is not being written.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogStatus {
    pub(super) next_op: Option<OpClass>,
    pub(super) has_large_write: bool,
    /// Whether its flush interval has passed.
    pub(super) is_overdue: bool,
    pub(super) syncing: Option<Syncing>,
    /// The sync that its earlier writes need now.
    pub(super) due_sync: Option<TaskKind>,
}

impl LogStatus {
    /// Returns the task that may execute the log's waiting operations.
    pub(super) fn write_need(self) -> Option<TaskKind> {
        if matches!(self.sync_need(), Some(TaskKind::OwnSync | TaskKind::VoteSync)) {
            // Start the due sync before any write, so that a stream of writes cannot postpone it.
            return None;
        }
        match (self.next_op?, self.syncing) {
            (OpClass::Exclusive, None) if self.due_sync.is_none() => Some(TaskKind::Exclusive),
            // An exclusive operation would delay earlier acknowledgements, or change files that are
            // being synced.
            (OpClass::Exclusive, _)
            // A failed write poisons its file, which would fail the barrier of all other logs.
            | (_, Some(Syncing::Shared))
            // A buffered operation would complete before the earlier ones that await the sync.
            | (OpClass::Buffered, Some(Syncing::Awaited)) => None,
            // A power cut must not lose more than one interval of acknowledged records.
            (OpClass::Buffered, _) if self.is_overdue => None,
            _ if self.has_large_write => Some(TaskKind::OwnWrite),
            _ => Some(TaskKind::SharedWrite),
        }
    }

    /// Returns the task that may sync the log. The kernel reports an error to only one of two
    /// concurrent syncs of a file.
    pub(super) fn sync_need(self) -> Option<TaskKind> {
        self.due_sync.filter(|_| self.syncing.is_none())
    }
}

/// The progress of the shared write and sync, which alternate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum SharedPhase {
    #[default]
    Idle,
    Running,
    /// The sync is next, so that new writes cannot postpone it.
    Written,
}

/// The running tasks and their limits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Running {
    shared: SharedPhase,
    is_voting: bool,
    is_in_upkeep: bool,
    /// The own writes and syncs, and the writes ahead.
    own: usize,
    ahead: usize,
    exclusive: usize,
    tasks_max: usize,
}

/// Returns the number of writes and syncs that a machine with `cores` cores runs at a time.
pub(crate) fn concurrent_tasks_max(cores: usize) -> usize {
    cores.saturating_mul(TASKS_PER_CORE).clamp(TASKS_MIN, TASKS_MAX)
}

impl Running {
    pub(super) fn new(tasks_max: usize) -> Self {
        Self {
            shared: SharedPhase::Idle,
            is_voting: false,
            is_in_upkeep: false,
            own: 0,
            ahead: 0,
            exclusive: 0,
            tasks_max,
        }
    }

    /// Returns the task to start, given how many logs need each kind. The shared tasks, the votes
    /// and the exclusive tasks have limits of their own, so that none can keep the others waiting.
    pub(super) fn choose(
        &self,
        ready: impl Fn(TaskKind) -> usize,
        is_paused: bool,
    ) -> Option<TaskKind> {
        let has_own_room = self.own < self.tasks_max;
        let is_shared_running = self.is_shared_running();
        let may_write_ahead = is_shared_running
            && has_own_room
            && ready(TaskKind::SharedWrite) >= WRITE_AHEAD_LOGS_MIN;
        let is_sync_next = self.shared == SharedPhase::Written && ready(TaskKind::SharedSync) > 0;
        // A shared sync waits for the writes that ran ahead, which would otherwise need another
        // sync. No further write runs ahead meanwhile.
        let is_written = self.ahead == 0;
        let candidates = [
            (TaskKind::SharedSync, is_sync_next && is_written),
            (TaskKind::SharedWrite, !is_shared_running && !is_sync_next && !is_paused),
            (TaskKind::SharedSync, !is_shared_running && is_written && !is_paused),
            (TaskKind::VoteSync, !self.is_voting),
            (TaskKind::OwnSync, has_own_room),
            (TaskKind::OwnWrite, has_own_room),
            (TaskKind::Exclusive, self.exclusive < self.tasks_max / 2),
            (TaskKind::Upkeep, !self.is_in_upkeep),
        ];
        let chosen = candidates.into_iter().find(|(kind, may)| *may && ready(*kind) > 0);
        chosen.map(|(kind, _)| kind).or(may_write_ahead.then_some(TaskKind::WriteAhead))
    }

    pub(super) fn start(&mut self, kind: TaskKind) {
        match kind {
            TaskKind::SharedWrite | TaskKind::SharedSync => self.shared = SharedPhase::Running,
            TaskKind::VoteSync => self.is_voting = true,
            TaskKind::WriteAhead => (self.own, self.ahead) = (self.own + 1, self.ahead + 1),
            TaskKind::OwnWrite | TaskKind::OwnSync => self.own += 1,
            TaskKind::Exclusive => self.exclusive += 1,
            TaskKind::Upkeep => self.is_in_upkeep = true,
        }
    }

    /// `has_shared_sync` is whether any log needs the shared sync after this task.
    pub(super) fn finish(&mut self, kind: TaskKind, has_shared_sync: bool) {
        match kind {
            TaskKind::SharedWrite if has_shared_sync => self.shared = SharedPhase::Written,
            TaskKind::SharedWrite | TaskKind::SharedSync => self.shared = SharedPhase::Idle,
            TaskKind::VoteSync => self.is_voting = false,
            TaskKind::WriteAhead => (self.own, self.ahead) = (self.own - 1, self.ahead - 1),
            TaskKind::OwnWrite | TaskKind::OwnSync => self.own -= 1,
            TaskKind::Exclusive => self.exclusive -= 1,
            TaskKind::Upkeep => self.is_in_upkeep = false,
        }
    }

    pub(super) fn is_shared_running(&self) -> bool {
        self.shared == SharedPhase::Running
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_shared_running()
            && !self.is_voting
            && !self.is_in_upkeep
            && self.own + self.exclusive == 0
    }
}

#[cfg(test)]
mod tests {
    use super::TaskKind::{
        Exclusive, OwnSync, OwnWrite, SharedSync, SharedWrite, Upkeep, VoteSync, WriteAhead,
    };
    use super::*;

    #[test]
    fn a_write_overlaps_only_an_own_sync_whose_order_it_keeps() {
        use OpClass::{Buffered, Durable};
        use Syncing::{Awaited, Background, Shared};
        for (op, is_large, syncing, due_sync, expected) in [
            (Durable, false, None, None, Some(SharedWrite)),
            (Durable, false, None, Some(SharedSync), Some(SharedWrite)),
            (Durable, true, None, Some(OwnSync), None),
            (Durable, true, Some(Awaited), Some(OwnSync), Some(OwnWrite)),
            (Durable, true, Some(Awaited), None, Some(OwnWrite)),
            (Durable, true, Some(Shared), None, None),
            (Buffered, true, Some(Background), None, Some(OwnWrite)),
            (Buffered, false, Some(Awaited), None, None),
            (OpClass::Exclusive, true, None, None, Some(Exclusive)),
            (OpClass::Exclusive, false, Some(Background), None, None),
            (OpClass::Exclusive, false, None, Some(SharedSync), None),
        ] {
            let mut status = LogStatus {
                next_op: Some(op),
                has_large_write: is_large,
                is_overdue: false,
                syncing,
                due_sync,
            };
            assert_eq!(status.write_need(), expected, "{status:?}");
            status.is_overdue = true;
            assert_eq!(status.write_need(), expected.filter(|_| op != Buffered), "{status:?}");
        }
        assert_eq!(LogStatus::default().write_need(), None);
    }

    #[test]
    fn a_log_has_one_sync_at_a_time() {
        let due = LogStatus { due_sync: Some(OwnSync), ..LogStatus::default() };
        assert_eq!(due.sync_need(), Some(OwnSync));
        assert_eq!(LogStatus { syncing: Some(Syncing::Background), ..due }.sync_need(), None);
    }

    /// Returns the task that is chosen beside `running`, with a limit of two own tasks.
    fn choice(running: &[TaskKind], ready: &[TaskKind], is_paused: bool) -> Option<TaskKind> {
        let mut tasks = Running::new(2);
        for kind in running {
            tasks.start(*kind);
        }
        tasks.choose(|kind| ready.iter().filter(|it| **it == kind).count(), is_paused)
    }

    #[test]
    fn no_kind_of_task_keeps_another_waiting() {
        let many = [SharedWrite; WRITE_AHEAD_LOGS_MIN];
        let cases: [(&[TaskKind], &[TaskKind], _); 10] = [
            (&[], &[SharedSync, SharedWrite], Some(SharedWrite)),
            (&[SharedSync], &[SharedWrite, SharedSync], None),
            (&[SharedSync], &many, Some(WriteAhead)),
            (&[SharedSync, VoteSync, Exclusive, Upkeep], &[OwnWrite, OwnSync], Some(OwnSync)),
            (&[OwnSync, OwnWrite], &[OwnSync, OwnWrite], None),
            (&[OwnSync, OwnSync, VoteSync, Exclusive, Upkeep], &[SharedWrite], Some(SharedWrite)),
            (&[OwnSync, OwnSync, SharedSync], &[VoteSync], Some(VoteSync)),
            (&[OwnSync, OwnSync], &[Exclusive], Some(Exclusive)),
            (&[VoteSync, Exclusive, Upkeep], &[VoteSync, Exclusive, Upkeep], None),
            (&[Exclusive], &[Exclusive, Upkeep], Some(Upkeep)),
        ];
        for (running, ready, expected) in cases {
            assert_eq!(choice(running, ready, false), expected, "{running:?} {ready:?}");
        }
    }

    #[test]
    fn the_shared_sync_waits_for_the_writes_ahead_and_for_no_later_write() {
        assert_eq!(choice(&[WriteAhead], &[SharedSync], false), None);
        let mut tasks = Running::new(2);
        tasks.start(SharedWrite);
        tasks.start(WriteAhead);
        tasks.finish(SharedWrite, true);
        let ready = |kind| if [SharedWrite, SharedSync].contains(&kind) { 100 } else { 0 };
        assert_eq!(tasks.choose(ready, false), None);
        tasks.finish(WriteAhead, true);
        assert_eq!(tasks.choose(ready, false), Some(SharedSync));
    }

    #[test]
    fn the_commit_delay_holds_back_only_the_next_shared_write() {
        assert_eq!(choice(&[], &[SharedWrite; WRITE_AHEAD_LOGS_MIN], true), None);
        assert_eq!(choice(&[], &[SharedWrite, OwnWrite], true), Some(OwnWrite));
        let mut tasks = Running::new(2);
        tasks.start(SharedWrite);
        tasks.finish(SharedWrite, true);
        for is_paused in [false, true] {
            assert_eq!(tasks.choose(|_| 1, is_paused), Some(SharedSync));
        }
    }

    #[test]
    fn concurrency_follows_the_machine() {
        assert_eq!([1, 8, 32, 1000].map(concurrent_tasks_max), [32, 32, 128, 256]);
    }
}
