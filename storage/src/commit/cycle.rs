//! One cycle of the commit thread.

use super::pending_writes::{PendingWrites, SyncUrgency};
use crate::engine::SegmentId;
use crate::fault::with_log_name;
use crate::log::{
    AppendStep, Completion, LogCore, Op, OpKind, SealedSegmentMeta, SharedLogResources,
    TruncationEffect,
};
use crate::{Fault, FlushPolicy, GroupId, Index};
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The maximum number of ranges of written entries in the cache eviction queue.
const EVICTION_QUEUE_MAX: usize = 1 << 16;

/// The state that the commit thread keeps between cycles.
pub(super) struct Committer {
    shared: Arc<SharedLogResources<LogCore>>,
    pending: HashMap<GroupId, PendingWrites>,
    /// The eviction queue of written entries in the tail caches, oldest first. Each item is a log
    /// and the end index of a range.
    eviction_queue: VecDeque<(Weak<LogCore>, Index)>,
    /// The purges of this cycle whose purge point is not durable yet, each with the segments to
    /// remove.
    purges: Vec<(Arc<LogCore>, Vec<Index>)>,
}

/// An operation that has been executed and now waits only for the cycle's shared steps, such as the
/// barrier.
struct ExecutedOp {
    log: Arc<LogCore>,
    bytes: usize,
    completion: Completion,
    effect: PendingOpEffect,
}

/// The action that remains for an executed operation.
enum PendingOpEffect {
    /// The operation only needs to be completed.
    None,
    /// Completing the operation marks the entries below this index as flushed.
    Flushes(Index),
    /// The vote has to be stored.
    Vote(Vec<u8>),
    /// The result of removing the log.
    Removed(io::Result<()>),
}

impl Committer {
    pub(super) fn new(shared: Arc<SharedLogResources<LogCore>>) -> Self {
        Self {
            shared,
            pending: HashMap::new(),
            eviction_queue: VecDeque::new(),
            purges: Vec::new(),
        }
    }

    /// Returns the earliest time at which a flush policy requires a barrier, even if no operation
    /// arrives.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.pending.values().filter_map(PendingWrites::sync_deadline).min()
    }

    /// Runs one commit cycle over `ops`.
    pub(super) fn run(&mut self, ops: Vec<Op<LogCore>>, now: Instant) {
        self.shared.steps.begin_cycle();
        if !ops.is_empty() {
            self.shared.totals.record_cycle();
        }
        let touched: HashSet<GroupId> = ops.iter().map(|op| op.log.group()).collect();
        let executed: Vec<ExecutedOp> = ops.into_iter().map(|op| self.execute(op, now)).collect();
        self.finish_purges();
        for group in &touched {
            self.write_buffered(*group);
            self.shared.steps.advance();
        }
        let remaining = self.complete_without_barrier(executed);
        self.barrier(now);
        self.shared.steps.advance();
        self.persist_votes(&remaining);
        for executed in remaining {
            self.complete(executed);
        }
        for pending in self.pending.values_mut() {
            pending.urgency = SyncUrgency::Never;
        }
        self.pending.retain(|_, pending| !pending.dirty.is_empty());
        self.evict();
        self.shared.steps.end_cycle();
    }

    /// Makes the cycle's purge points durable with a single flush, then removes the segments below
    /// them.
    fn finish_purges(&mut self) {
        if self.purges.is_empty() {
            return;
        }
        let purges = std::mem::take(&mut self.purges);
        let flushed = self.shared.state.durable_flush();
        if let Err(error) = &flushed {
            self.fail_node(error, purges.iter().map(|(log, _)| log));
            return;
        }
        for (log, remove) in purges {
            if let Err(error) = self.purge(&log, &remove) {
                self.fail_log(&log, &error);
            }
        }
    }

    fn execute(&mut self, op: Op<LogCore>, now: Instant) -> ExecutedOp {
        let Op { log, kind, bytes, completion } = op;
        self.shared.steps.advance();
        let mut executed = ExecutedOp { log, bytes, completion, effect: PendingOpEffect::None };
        // An operation that follows a purge must not reach the disk before the purge does, or the
        // log would have a gap.
        if self.purges.iter().any(|(log, _)| log.group() == executed.log.group()) {
            self.finish_purges();
        }
        // A failed log rejects every operation except removal, which frees its disk space.
        if executed.log.failure().is_some() && !matches!(kind, OpKind::Remove) {
            return executed;
        }
        let log = Arc::clone(&executed.log);
        let result = match kind {
            OpKind::Append { steps, policy, next, records } => {
                executed.effect = PendingOpEffect::Flushes(next);
                self.append(&log, steps, policy, records, now)
            }
            OpKind::Vote(vote) => {
                executed.effect = PendingOpEffect::Vote(vote);
                self.pending_writes(&log).urgency = SyncUrgency::Now;
                Ok(())
            }
            OpKind::Sync => {
                self.pending_writes(&log).urgency = SyncUrgency::Now;
                Ok(())
            }
            OpKind::Seal(sealed) => self.roll(&log, Some(sealed)),
            OpKind::Truncate { next, truncation } => self.truncate(&log, next, truncation),
            OpKind::Purge { marker, remove } => {
                let recorded = log.record_purged(&marker);
                recorded.map(|()| self.purges.push((Arc::clone(&log), remove)))
            }
            OpKind::Remove => {
                self.pending.remove(&log.group());
                executed.effect = PendingOpEffect::Removed(self.remove(&log));
                Ok(())
            }
        };
        if let Err(error) = result {
            self.fail_log(&log, &error);
        }
        executed
    }

    fn append(
        &mut self,
        log: &Arc<LogCore>,
        steps: Vec<AppendStep>,
        policy: FlushPolicy,
        records: u64,
        now: Instant,
    ) -> io::Result<()> {
        for step in steps {
            self.shared.steps.advance();
            match step {
                AppendStep::Create { segment, base_offset, seals } => {
                    self.roll(log, seals)?;
                    self.shared.engine.create(segment, base_offset)?;
                    log.record_created(segment.first, base_offset)?;
                }
                AppendStep::Write { segment, frames } => {
                    let bytes =
                        frames.iter().map(|frame| u64::from(frame.header.payload_len)).sum();
                    let count = u64::try_from(frames.len()).unwrap_or(u64::MAX);
                    let engine = Arc::clone(&self.shared.engine);
                    self.pending_writes(log).buffer(engine.as_ref(), segment, frames)?;
                    self.shared.totals.record_write(count, bytes);
                    self.shared.space.record_write(bytes);
                }
            }
        }
        self.pending_writes(log).request_sync(policy, records, now);
        Ok(())
    }

    /// Syncs the log's dirty segments and then seals the active one, so that any segment with a
    /// successor is known to be complete.
    fn roll(&mut self, log: &Arc<LogCore>, seals: Option<SealedSegmentMeta>) -> io::Result<()> {
        let engine = Arc::clone(&self.shared.engine);
        let pending = self.pending_writes(log);
        pending.write_buffered(engine.as_ref())?;
        let dirty: Vec<SegmentId> = pending.dirty.iter().copied().collect();
        if !dirty.is_empty() {
            let start = Instant::now();
            engine.barrier(&dirty)?;
            self.pending_writes(log).mark_synced();
            self.shared.totals.record_barrier(start.elapsed());
        }
        if let Some(sealed) = seals {
            log.record_sealed(&sealed)?;
        }
        Ok(())
    }

    fn truncate(
        &mut self,
        log: &Arc<LogCore>,
        next: Index,
        cut: TruncationEffect,
    ) -> io::Result<()> {
        let engine = Arc::clone(&self.shared.engine);
        let pending = self.pending_writes(log);
        pending.write_buffered(engine.as_ref())?;
        log.record_truncation(next, &cut)?;
        let group = log.group();
        let mut removed = Vec::with_capacity(cut.remove.len());
        for (first, _) in cut.remove {
            self.shared.steps.advance();
            let segment = SegmentId { group, first };
            engine.remove(segment)?;
            self.pending_writes(log).dirty.remove(&segment);
            removed.push(first);
        }
        log.record_removed(&removed)?;
        if let Some(first) = cut.shorten {
            engine.cut(SegmentId { group, first }, next.previous())?;
        }
        if let Some(sealed) = cut.sealed {
            log.record_sealed(&sealed)?;
        }
        self.pending_writes(log).mark_truncated(next);
        log.mark_truncated();
        Ok(())
    }

    fn purge(&mut self, log: &Arc<LogCore>, remove: &[Index]) -> io::Result<()> {
        let engine = Arc::clone(&self.shared.engine);
        let pending = self.pending_writes(log);
        pending.write_buffered(engine.as_ref())?;
        for first in remove {
            let segment = SegmentId { group: log.group(), first: *first };
            engine.remove(segment)?;
            self.pending_writes(log).dirty.remove(&segment);
            self.shared.steps.advance();
        }
        log.record_removed(remove)
    }

    /// Removes all data of a group. A marker row is written first, so that the next start finishes
    /// a removal that a crash interrupted.
    fn remove(&self, log: &Arc<LogCore>) -> io::Result<()> {
        let group = log.group();
        log.mark_removed();
        crate::log::remove_group(self.shared.engine.as_ref(), &self.shared.state, group)
    }

    fn write_buffered(&mut self, group: GroupId) {
        let Some(pending) = self.pending.get_mut(&group) else { return };
        if let Err(error) = pending.write_buffered(self.shared.engine.as_ref()) {
            let log = Arc::clone(&pending.log);
            self.fail_log(&log, &error);
            return;
        }
        self.eviction_queue.push_back((Arc::downgrade(&pending.log), pending.written));
    }

    /// Completes the operations that need no barrier, and returns the rest. If any operation of a
    /// log needs the barrier, all of that log's operations wait, so that they complete in order.
    fn complete_without_barrier(&self, executed: Vec<ExecutedOp>) -> Vec<ExecutedOp> {
        let mut remaining = Vec::new();
        for executed in executed {
            let needs_barrier = self
                .pending
                .get(&executed.log.group())
                .is_some_and(|s| s.urgency == SyncUrgency::Now);
            if needs_barrier {
                remaining.push(executed);
            } else {
                self.complete(executed);
            }
        }
        remaining
    }

    /// Runs a single barrier for all logs that need one now.
    fn barrier(&mut self, now: Instant) {
        let needs_barrier = |pending: &PendingWrites| {
            pending.urgency == SyncUrgency::Now
                || pending.sync_deadline().is_some_and(|due| due <= now)
        };
        let due_logs: Vec<&mut PendingWrites> =
            self.pending.values_mut().filter(|pending| needs_barrier(pending)).collect();
        let mut dirty: Vec<SegmentId> =
            due_logs.iter().flat_map(|pending| pending.dirty.iter().copied()).collect();
        let outcome = if dirty.is_empty() {
            Ok(())
        } else {
            dirty.sort_unstable();
            let start = Instant::now();
            let outcome = self.shared.engine.barrier(&dirty);
            self.shared.totals.record_barrier(start.elapsed());
            outcome
        };
        for pending in due_logs {
            match &outcome {
                Ok(()) => pending.mark_synced(),
                Err(error) => {
                    pending.log.fail(error);
                    pending.abandon();
                }
            }
        }
    }

    /// Persists the votes of all logs that have not failed, with a single flush.
    fn persist_votes(&self, executed: &[ExecutedOp]) {
        let mut voted = Vec::new();
        let start = Instant::now();
        for ExecutedOp { log, effect, .. } in executed {
            let PendingOpEffect::Vote(vote) = effect else { continue };
            if log.failure().is_some() {
                continue;
            }
            match log.record_vote(vote) {
                Ok(()) => voted.push(log),
                Err(error) => log.fail(&error),
            }
        }
        if voted.is_empty() {
            return;
        }
        if let Err(error) = self.shared.state.durable_flush() {
            self.fail_node(&error, voted.iter().copied());
        }
        let count = u64::try_from(voted.len()).unwrap_or(u64::MAX);
        self.shared.totals.record_votes(count, start.elapsed());
    }

    fn complete(&self, executed: ExecutedOp) {
        let ExecutedOp { log, bytes, completion, effect } = executed;
        let result = match (effect, log.failure()) {
            (PendingOpEffect::Removed(result), _) => result,
            (_, Some(_)) => log.check(),
            (PendingOpEffect::Flushes(next), None) => {
                log.mark_flushed(next);
                Ok(())
            }
            (PendingOpEffect::None | PendingOpEffect::Vote(_), None) => Ok(()),
        };
        self.shared.queue.release(bytes);
        completion.complete(result);
    }

    /// Evicts the node's oldest written entries until the tail caches fit their budget.
    fn evict(&mut self) {
        while self.shared.budget.is_exceeded() || self.eviction_queue.len() > EVICTION_QUEUE_MAX {
            let Some((log, below)) = self.eviction_queue.pop_front() else { return };
            if let Some(log) = log.upgrade() {
                log.evict(below);
            }
        }
    }

    fn fail_log(&mut self, log: &Arc<LogCore>, error: &io::Error) {
        log.fail(error);
        if let Some(pending) = self.pending.get_mut(&log.group()) {
            pending.abandon();
        }
    }

    /// Fails the whole node, because it cannot persist votes or purge points without the state
    /// store.
    fn fail_node<'a>(&self, error: &io::Error, logs: impl Iterator<Item = &'a Arc<LogCore>>) {
        self.shared.fail(Fault::of(error), error.to_string());
        for log in logs {
            log.fail(&with_log_name(log.name(), error));
        }
    }

    fn pending_writes(&mut self, log: &Arc<LogCore>) -> &mut PendingWrites {
        self.pending.entry(log.group()).or_insert_with(|| PendingWrites::new(Arc::clone(log)))
    }
}
