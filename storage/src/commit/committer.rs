//! Runs a task in two halves: its I/O, and then its callbacks.

use super::{sync, write};
use crate::Index;
use crate::log::{Effect, ExecutedOp, LogCore, SharedLogResources, Task, TaskKind, Turn};
use crate::progress::TaskSteps;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The maximum number of ranges of written entries in the cache eviction queue.
const EVICTION_QUEUE_MAX: usize = 1 << 16;

/// The state that all tasks of a store share.
#[derive(Default)]
pub(super) struct Committer {
    /// The written entries in the tail caches, oldest first. Each item is a log and the end index
    /// of a range.
    eviction_queue: Mutex<VecDeque<(Weak<LogCore>, Index)>>,
}

impl Committer {
    /// Performs the I/O of a task.
    pub(super) fn run(
        &self,
        shared: &SharedLogResources<LogCore>,
        task: &mut Task<LogCore>,
        steps: &TaskSteps,
        now: Instant,
    ) {
        match task.kind {
            TaskKind::SharedWrite
            | TaskKind::WriteAhead
            | TaskKind::OwnWrite
            | TaskKind::Exclusive => {
                shared.totals.record_cycle();
                for turn in &mut task.turns {
                    write::execute(shared, turn, steps, now);
                }
                self.evict(shared, &task.turns);
            }
            TaskKind::SharedSync | TaskKind::VoteSync | TaskKind::OwnSync => {
                sync::barrier(shared, task);
                steps.advance();
                sync::persist_votes(shared, &task.turns);
                task.needs_upkeep = shared.engine.needs_upkeep();
            }
            TaskKind::Upkeep => task.needs_upkeep = shared.engine.upkeep(),
        }
    }

    /// Evicts the node's oldest written entries until the tail caches fit their budget.
    fn evict(&self, shared: &SharedLogResources<LogCore>, written: &[Turn<LogCore>]) {
        let mut queue = self.eviction_queue.lock();
        queue.extend(written.iter().map(|turn| (Arc::downgrade(&turn.log), turn.pending.end)));
        while shared.budget.is_exceeded() || queue.len() > EVICTION_QUEUE_MAX {
            let Some((log, below)) = queue.pop_front() else { return };
            if let Some(log) = log.upgrade() {
                log.evict(below);
            }
        }
    }
}

/// Completes the operations of a task that has run. If any written operation of a log needs a
/// barrier, all of them wait for it, so that they complete in order.
pub(super) fn complete(shared: &SharedLogResources<LogCore>, task: &mut Task<LogCore>) {
    for Turn { log, pending, .. } in &mut task.turns {
        if pending.needs_barrier && !task.kind.is_sync() {
            continue;
        }
        for ExecutedOp { bytes, completion, effect } in pending.ops.drain(..) {
            let result = match (effect, log.failure()) {
                (Effect::Removed(result), _) => result,
                (_, Some(_)) => log.check(),
                (Effect::Flushes(next), None) => {
                    log.mark_flushed(next);
                    Ok(())
                }
                (Effect::None | Effect::Vote(_), None) => Ok(()),
            };
            shared.queue.release(bytes);
            completion.complete(result);
        }
    }
}
