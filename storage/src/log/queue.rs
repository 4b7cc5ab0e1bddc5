//! The commit thread's FIFO queue of operations, bounded by payload bytes.

use super::op::Op;
use crate::MemoryPart;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::sync::OnceLock;
use std::time::Instant;

/// The payload limit of one cycle, so that the first operation in a long queue does not wait for
/// the last one to be written.
const CYCLE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of operations in one cycle, sized for one vote per group in the worst-case
/// election.
const CYCLE_OPS_MAX: usize = 8192;

/// The commit queue. Closing it is permanent.
pub(crate) struct Queue<L> {
    state: Mutex<CommitQueueState<L>>,
    not_empty: Condvar,
    not_full: Condvar,
    /// The callback that announces new work when no commit thread waits on the queue.
    notifier: OnceLock<WorkNotifier>,
}

/// A callback that notifies the driver of the commit cycles that there is work.
type WorkNotifier = Box<dyn Fn() + Send + Sync>;

struct CommitQueueState<L> {
    ops: VecDeque<Op<L>>,
    /// Payload bytes accepted and not yet written, those of the running cycle included.
    bytes: usize,
    bytes_max: usize,
    closed: bool,
}

/// The result of draining the queue.
pub(crate) enum DrainResult<L> {
    /// The operations for one cycle. Empty if the deadline passed first.
    Ops(Vec<Op<L>>),
    /// The queue is closed and empty.
    Closed,
}

impl<L> Queue<L> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            state: Mutex::new(CommitQueueState {
                ops: VecDeque::new(),
                bytes: 0,
                bytes_max,
                closed: false,
            }),
            not_empty: Condvar::new(),
            not_full: Condvar::new(),
            notifier: OnceLock::new(),
        }
    }

    /// Waits until the queue has capacity for `bytes` more bytes, and reserves them. Call it before
    /// acquiring any lock that the commit thread acquires.
    pub(crate) fn reserve(&self, bytes: usize) -> io::Result<()> {
        let mut state = self.lock();
        while state.is_full_for(bytes) && !state.closed {
            self.not_full.wait(&mut state);
        }
        if state.closed {
            return Err(closed_error());
        }
        state.bytes += bytes;
        Ok(())
    }

    /// Reserves `bytes` if that is possible at once.
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        let mut state = self.lock();
        let has_room = !state.closed && !state.is_full_for(bytes);
        if has_room {
            state.bytes += bytes;
        }
        has_room
    }

    /// Adds an operation whose bytes were reserved. On a closed queue it completes with an error.
    pub(crate) fn push(&self, op: Op<L>) {
        let mut state = self.lock();
        if state.closed {
            drop(state);
            op.completion.complete(Err(closed_error()));
            return;
        }
        state.ops.push_back(op);
        drop(state);
        self.notify();
    }

    /// Wakes the driver of the commit cycles.
    pub(crate) fn notify(&self) {
        self.not_empty.notify_one();
        if let Some(notify) = self.notifier.get() {
            notify();
        }
    }

    /// Registers `notifier` to be called for each operation that is pushed from now on.
    pub(crate) fn set_notifier(&self, notifier: WorkNotifier) {
        assert!(self.notifier.set(notifier).is_ok(), "only one caller runs the cycles");
    }

    /// Returns whether reserving `bytes` would block.
    pub(crate) fn is_full_for(&self, bytes: usize) -> bool {
        self.lock().is_full_for(bytes)
    }

    /// Releases reserved bytes.
    pub(crate) fn release(&self, bytes: usize) {
        let mut state = self.lock();
        state.bytes -= bytes;
        drop(state);
        self.not_full.notify_all();
    }

    /// Dequeues the operations for one cycle. If the queue is empty, waits for an operation until
    /// `deadline`.
    pub(crate) fn drain(&self, deadline: Option<Instant>) -> DrainResult<L> {
        let mut state = self.lock();
        while state.ops.is_empty() && !state.closed {
            match deadline.map(|due| due.saturating_duration_since(Instant::now())) {
                None => self.not_empty.wait(&mut state),
                Some(remaining) if remaining.is_zero() => return DrainResult::Ops(Vec::new()),
                Some(remaining) => {
                    self.not_empty.wait_for(&mut state, remaining);
                }
            }
        }
        if state.ops.is_empty() {
            DrainResult::Closed
        } else {
            DrainResult::Ops(state.take_cycle())
        }
    }

    /// Dequeues the operations for one cycle without waiting. The result may be empty.
    pub(crate) fn try_drain(&self) -> Vec<Op<L>> {
        self.lock().take_cycle()
    }

    /// Returns whether the queue is closed and empty.
    pub(crate) fn is_finished(&self) -> bool {
        let state = self.lock();
        state.closed && state.ops.is_empty()
    }

    /// Rejects further operations. Those already queued are still executed.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.not_empty.notify_all();
        self.not_full.notify_all();
    }

    /// Rejects further operations and fails those already queued.
    pub(crate) fn abandon(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.bytes = 0;
        let abandoned = std::mem::take(&mut state.ops);
        drop(state);
        self.not_full.notify_all();
        drop(abandoned);
    }

    /// Returns the number of queued operations and the reserved payload bytes.
    pub(crate) fn depth_and_bytes(&self) -> (u64, u64) {
        let state = self.lock();
        let to_u64 = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        (to_u64(state.ops.len()), to_u64(state.bytes))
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

    /// Dequeues operations up to the limits of one cycle.
    fn take_cycle(&mut self) -> Vec<Op<L>> {
        let mut ops = Vec::new();
        let mut bytes = 0;
        while ops.len() < CYCLE_OPS_MAX && bytes < CYCLE_BYTES_MAX {
            let Some(op) = self.ops.pop_front() else { break };
            bytes += op.bytes;
            ops.push(op);
        }
        ops
    }
}

fn closed_error() -> io::Error {
    io::Error::other("the store is closed")
}
