//! The commit queue: the operations of all logs, bounded by payload bytes, and the commit threads
//! that wait for them.
//!
//! Operations of one log are executed and completed in the order in which they were pushed. Those
//! of different logs are not ordered. Once the queue has closed or failed, an operation can fail
//! before an earlier one completes.

mod pending;
mod rules;
mod schedule;

pub(crate) use pending::{Effect, ExecutedOp, PendingWrites};
pub(crate) use rules::{TaskKind, concurrent_tasks_max};
pub(crate) use schedule::{Task, Turn};

use super::op::{LogKey, Op};
use crate::MemoryPart;
use crate::engine::segment::JournalLimits;
use parking_lot::{Condvar, Mutex, MutexGuard};
use schedule::Schedule;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The commit queue. Closing it is permanent.
pub(crate) struct Queue<L> {
    state: Mutex<CommitQueueState<L>>,
    not_full: Condvar,
    /// The callback that announces new work when no commit thread waits on the queue.
    notifier: OnceLock<WorkNotifier>,
}

/// A callback that notifies the driver of the tasks that there is work.
type WorkNotifier = Box<dyn Fn() + Send + Sync>;

struct CommitQueueState<L> {
    schedule: Schedule<L>,
    /// Payload bytes of the operations that were accepted and are not complete.
    bytes: usize,
    bytes_max: usize,
    phase: Phase,
    /// The threads that wait. The last one is woken first, because its caches are warm. The first
    /// one has the earliest deadline.
    idle: VecDeque<IdleThread>,
    /// The threads that were woken or are being started, and will look for a task.
    waking: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The accepted operations are still executed.
    Closed,
    /// No task starts any more.
    Ended,
}

struct IdleThread {
    wake: Arc<Condvar>,
    deadline: Option<Instant>,
}

/// A task for a commit thread.
pub(crate) struct Assignment<L> {
    pub(crate) task: Task<L>,
    /// Whether no thread is left for the next task. The caller starts one, which calls
    /// [`Queue::thread_started`].
    pub(crate) needs_thread: bool,
}

impl<L> Queue<L> {
    /// Creates a queue whose caller starts the first thread, if it uses any.
    pub(crate) fn new(bytes_max: usize, tasks_max: usize, limits: JournalLimits) -> Self {
        Self {
            state: Mutex::new(CommitQueueState {
                schedule: Schedule::new(tasks_max, limits),
                bytes: 0,
                bytes_max,
                phase: Phase::Open,
                idle: VecDeque::new(),
                waking: 1,
            }),
            not_full: Condvar::new(),
            notifier: OnceLock::new(),
        }
    }

    /// Waits until the queue has capacity for `bytes` more bytes, and reserves them. Call it before
    /// acquiring any lock that a commit thread acquires.
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        let mut state = self.lock();
        while state.is_full_for(bytes) && state.phase == Phase::Open {
            self.not_full.wait(&mut state);
        }
        if state.phase != Phase::Open {
            return Err(closed_error());
        }
        state.bytes += bytes;
        Ok(())
    }

    /// Reserves `bytes` if that is possible at once.
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        let mut state = self.lock();
        let has_room = state.phase == Phase::Open && !state.is_full_for(bytes);
        if has_room {
            state.bytes += bytes;
        }
        has_room
    }

    /// Adds an operation whose bytes were reserved. On a closed queue it completes with an error.
    pub(crate) fn push(&self, key: LogKey, log: &Arc<L>, op: Op) {
        let mut state = self.lock();
        if state.phase != Phase::Open {
            drop(state);
            op.completion.complete(Err(closed_error()));
            return;
        }
        state.schedule.push(key, log, op);
        let woken = state.thread_to_wake();
        drop(state);
        wake(woken);
        self.notify();
    }

    /// Wakes the driver of a store without commit threads.
    pub(crate) fn notify(&self) {
        if let Some(notify) = self.notifier.get() {
            notify();
        }
    }

    /// Registers `notifier` to be called for each operation that is pushed from now on.
    pub(crate) fn set_notifier(&self, notifier: WorkNotifier) {
        assert!(self.notifier.set(notifier).is_ok(), "only one caller runs the tasks");
    }

    /// Returns whether reserving `bytes` would block.
    pub(crate) fn is_full_for(&self, bytes: usize) -> bool {
        self.lock().is_full_for(bytes)
    }

    /// Releases reserved bytes.
    pub(crate) fn release(&self, bytes: usize) {
        let mut state = self.lock();
        // Ending the queue releases everything, including the bytes of running tasks.
        state.bytes = state.bytes.saturating_sub(bytes);
        drop(state);
        self.not_full.notify_all();
    }

    /// Records that a requested thread is about to look for a task, or could not be started.
    pub(crate) fn thread_started(&self) {
        self.lock().waking -= 1;
    }

    /// Ends the thread's previous task, and waits for its next one. Returns `None` once the queue
    /// is closed and all its operations are complete.
    pub(crate) fn next_task(
        &self,
        mut previous: Option<Task<L>>,
        condvar: &Arc<Condvar>,
    ) -> Option<Assignment<L>> {
        let mut state = self.lock();
        while state.phase != Phase::Ended {
            if let Some(previous) = previous.take() {
                state.schedule.finish(previous);
            }
            if let Some(task) = state.schedule.start(Instant::now()) {
                let woken = state.thread_to_wake();
                let needs_thread = state.idle.is_empty() && state.waking == 0;
                state.waking += usize::from(needs_thread);
                drop(state);
                wake(woken);
                return Some(Assignment { task, needs_thread });
            }
            if state.is_finished() {
                break;
            }
            CommitQueueState::wait(&mut state, condvar);
        }
        // The callbacks of an unfinished task must not run under the lock.
        drop(state);
        self.end();
        None
    }

    /// Starts a task without waiting for one.
    pub(crate) fn try_start(&self, now: Instant) -> Option<Task<L>> {
        let mut state = self.lock();
        if state.phase == Phase::Ended { None } else { state.schedule.start(now) }
    }

    /// Ends a task of [`Queue::try_start`].
    pub(crate) fn finish(&self, task: Task<L>) {
        let mut state = self.lock();
        if state.phase != Phase::Ended {
            state.schedule.finish(task);
        }
    }

    /// Returns when a task may become due without a further operation or the end of another task.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.lock().schedule.next_deadline()
    }

    /// Returns whether the queue is closed and all its operations are complete.
    pub(crate) fn is_finished(&self) -> bool {
        self.lock().is_finished()
    }

    /// Rejects further operations. Those already queued are still executed.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Closed;
        }
        state.wake_all();
        drop(state);
        self.not_full.notify_all();
    }

    /// Rejects further operations and fails those that are in no task. This also releases the logs,
    /// which refer to the queue.
    pub(crate) fn end(&self) {
        let mut state = self.lock();
        state.phase = Phase::Ended;
        state.bytes = 0;
        let abandoned = state.schedule.clear();
        state.wake_all();
        drop(state);
        self.not_full.notify_all();
        drop(abandoned);
    }

    /// Returns the number of operations that wait for a task, and the reserved payload bytes.
    pub(crate) fn depth_and_bytes(&self) -> (u64, u64) {
        let state = self.lock();
        let to_u64 = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        (to_u64(state.schedule.waiting_ops()), to_u64(state.bytes))
    }

    /// Returns the memory used by queued payloads.
    pub(crate) fn memory(&self) -> MemoryPart {
        let state = self.lock();
        MemoryPart::new("write_queue", state.bytes, state.bytes_max)
    }

    fn lock(&self) -> MutexGuard<'_, CommitQueueState<L>> {
        self.state.lock()
    }
}

impl<L> CommitQueueState<L> {
    fn is_full_for(&self, bytes: usize) -> bool {
        self.bytes > 0 && self.bytes + bytes > self.bytes_max
    }

    fn is_finished(&self) -> bool {
        self.phase == Phase::Ended || (self.phase == Phase::Closed && self.schedule.is_idle())
    }

    /// Returns the next deadline of the schedule, unless an idle thread already waits for it.
    fn unwatched_deadline(&self) -> Option<Instant> {
        let watched = self.idle.front().and_then(|thread| thread.deadline);
        self.schedule.next_deadline().filter(|due| watched.is_none_or(|watched| *due < watched))
    }

    /// Takes an idle thread if there is work for it. One is woken at a time, and wakes the next.
    fn thread_to_wake(&mut self) -> Option<Arc<Condvar>> {
        if self.waking > 0 || !(self.schedule.has_task() || self.unwatched_deadline().is_some()) {
            return None;
        }
        let thread = self.idle.pop_back()?;
        self.waking += 1;
        Some(thread.wake)
    }

    fn wake_all(&mut self) {
        self.waking += self.idle.len();
        for thread in self.idle.drain(..) {
            thread.wake.notify_one();
        }
    }

    fn wait(state: &mut MutexGuard<'_, Self>, condvar: &Arc<Condvar>) {
        let deadline = state.unwatched_deadline();
        let thread = IdleThread { wake: Arc::clone(condvar), deadline };
        if let Some(deadline) = deadline {
            state.idle.push_front(thread);
            condvar.wait_until(state, deadline);
        } else {
            state.idle.push_back(thread);
            condvar.wait(state);
        }
        // A thread that is still listed has timed out, or got a notification that was meant for its
        // previous wait.
        match state.idle.iter().position(|thread| Arc::ptr_eq(&thread.wake, condvar)) {
            Some(position) => drop(state.idle.remove(position)),
            None => state.waking -= 1,
        }
    }
}

fn wake(thread: Option<Arc<Condvar>>) {
    if let Some(thread) = thread {
        thread.notify_one();
    }
}

fn closed_error() -> io::Error {
    io::Error::other("the store is closed")
}
