//! Makes earlier writes durable, and then stores the votes that followed them.

use crate::engine::SegmentId;
use crate::log::{Effect, LogCore, SharedLogResources, Task, TaskKind, Turn};
use std::time::Instant;

/// Runs one barrier for all logs of a task. A failure fails them all.
pub(super) fn barrier(shared: &SharedLogResources<LogCore>, task: &Task<LogCore>) {
    // Skip failed logs. A log can fail after these writes, in a later write that overlapped its
    // previous sync.
    let turns: Vec<_> = task.turns.iter().filter(|turn| turn.log.failure().is_none()).collect();
    let mut dirty: Vec<SegmentId> =
        turns.iter().flat_map(|turn| turn.pending.dirty.iter().copied()).collect();
    dirty.sort_unstable();
    let outcome = if dirty.is_empty() {
        Ok(())
    } else {
        let start = Instant::now();
        let outcome = if task.kind == TaskKind::OwnSync {
            shared.engine.direct_barrier(&dirty)
        } else {
            shared.engine.shared_barrier(&dirty)
        };
        shared.totals.record_barrier(start.elapsed());
        outcome
    };
    for Turn { log, pending, .. } in turns {
        match &outcome {
            Ok(()) => log.mark_synced(pending.end),
            Err(error) => {
                if !pending.needs_barrier {
                    tracing::debug!(
                        %error,
                        "a background sync failed"
                    );
                }
                log.fail(error);
            }
        }
    }
}

/// Persists the votes of all logs that have not failed, with a single flush.
pub(super) fn persist_votes(shared: &SharedLogResources<LogCore>, turns: &[Turn<LogCore>]) {
    let mut voted = Vec::new();
    let start = Instant::now();
    for Turn { log, pending, .. } in turns.iter().filter(|turn| turn.pending.has_vote) {
        for op in &pending.ops {
            let Effect::Vote(vote) = &op.effect else { continue };
            if log.failure().is_some() {
                continue;
            }
            match log.record_vote(vote) {
                Ok(()) => voted.push(log),
                Err(error) => log.fail(&error),
            }
        }
    }
    if voted.is_empty() {
        return;
    }
    if let Err(error) = shared.state.durable_flush() {
        for log in &voted {
            log.fail_node(&error);
        }
    }
    let count = u64::try_from(voted.len()).unwrap_or(u64::MAX);
    shared.totals.record_votes(count, start.elapsed());
}
