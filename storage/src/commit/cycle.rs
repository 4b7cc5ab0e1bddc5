//! One cycle of the commit thread.

use super::op::{AppendStep, Completion, Op, OpKind};
use super::pending_writes::{PendingWrites, SyncUrgency};
use crate::backing::{SharedLogResources, about};
use crate::engine::SegmentId;
use crate::log::{LogCore, SealedSegmentMeta, TruncationEffect};
use crate::{Fault, FlushPolicy, GroupId, Index};
use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The maximum number of ranges of written entries in the cache eviction queue.
const CACHED_MAX: usize = 1 << 16;

/// The state that the commit thread keeps between cycles.
pub(super) struct Committer {
    backing: Arc<SharedLogResources>,
    stages: HashMap<GroupId, PendingWrites>,
    /// The eviction queue of written entries in the tail caches, oldest first. Each item is a log and the end index of
    /// a range.
    cached: VecDeque<(Weak<LogCore>, Index)>,
    /// The purges of this cycle whose purge point is not durable yet, each with the segments to remove.
    purges: Vec<(Arc<LogCore>, Vec<Index>)>,
}

/// An operation that has been executed and now waits only for the cycle's shared steps, such as the barrier.
struct ExecutedOp {
    log: Arc<LogCore>,
    bytes: usize,
    done: Completion,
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
    pub(super) fn new(backing: Arc<SharedLogResources>) -> Self {
        Self { backing, stages: HashMap::new(), cached: VecDeque::new(), purges: Vec::new() }
    }

    /// Returns the earliest time at which a flush policy requires a barrier, even if no operation arrives.
    pub(super) fn due(&self) -> Option<Instant> {
        self.stages.values().filter_map(PendingWrites::due).min()
    }

    /// Runs one commit cycle over `ops`.
    pub(super) fn run(&mut self, ops: Vec<Op>, now: Instant) {
        if !ops.is_empty() {
            self.backing.totals.cycle();
        }
        let touched: HashSet<GroupId> = ops.iter().map(|op| op.log.group()).collect();
        let worked: Vec<ExecutedOp> = ops.into_iter().map(|op| self.work(op, now)).collect();
        self.finish_purges();
        for group in &touched {
            self.settle(*group);
        }
        let rest = self.complete_unforced(worked);
        self.barrier(now);
        self.votes(&rest);
        for worked in rest {
            self.complete(worked);
        }
        for stage in self.stages.values_mut() {
            stage.need = SyncUrgency::Never;
        }
        self.stages.retain(|_, stage| !stage.dirty.is_empty());
        self.evict();
    }

    /// Makes the cycle's purge points durable with a single flush, then removes the segments below them.
    fn finish_purges(&mut self) {
        if self.purges.is_empty() {
            return;
        }
        let purges = std::mem::take(&mut self.purges);
        let flushed = self.backing.state.durable_flush();
        if let Err(error) = &flushed {
            self.state_failed(error, purges.iter().map(|(log, _)| log));
            return;
        }
        for (log, remove) in purges {
            if let Err(error) = self.purge(&log, &remove) {
                self.log_failed(&log, &error);
            }
        }
    }

    fn work(&mut self, op: Op, now: Instant) -> ExecutedOp {
        let Op { log, work, bytes, done } = op;
        let mut worked = ExecutedOp { log, bytes, done, effect: PendingOpEffect::None };
        // An operation that follows a purge must not reach the disk before the purge does, or the log would have a gap.
        if self.purges.iter().any(|(log, _)| log.group() == worked.log.group()) {
            self.finish_purges();
        }
        // A failed log rejects every operation except removal, which frees its disk space.
        if worked.log.failure().is_some() && !matches!(work, OpKind::Remove) {
            return worked;
        }
        let log = Arc::clone(&worked.log);
        let broken = match work {
            OpKind::Append { steps, policy, next, records } => {
                worked.effect = PendingOpEffect::Flushes(next);
                self.append(&log, steps, policy, records, now)
            }
            OpKind::Vote(vote) => {
                worked.effect = PendingOpEffect::Vote(vote);
                self.stage(&log).need = SyncUrgency::Now;
                Ok(())
            }
            OpKind::Sync => {
                self.stage(&log).need = SyncUrgency::Now;
                Ok(())
            }
            OpKind::Seal(sealed) => self.roll(&log, Some(sealed)),
            OpKind::Cut { next, cut } => self.cut(&log, next, cut),
            OpKind::Purge { marker, remove } => {
                let noted = log.note_purged(&marker);
                noted.map(|()| self.purges.push((Arc::clone(&log), remove)))
            }
            OpKind::Remove => {
                self.stages.remove(&log.group());
                worked.effect = PendingOpEffect::Removed(self.remove(&log));
                Ok(())
            }
        };
        if let Err(error) = broken {
            self.log_failed(&log, &error);
        }
        worked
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
            match step {
                AppendStep::Create { segment, base_offset, seals } => {
                    self.roll(log, seals)?;
                    self.backing.engine.create(segment, base_offset)?;
                    log.note_created(segment.first, base_offset)?;
                }
                AppendStep::Write { segment, frames } => {
                    let bytes =
                        frames.iter().map(|frame| u64::from(frame.header.payload_len)).sum();
                    let count = u64::try_from(frames.len()).unwrap_or(u64::MAX);
                    let engine = Arc::clone(&self.backing.engine);
                    self.stage(log).gather(engine.as_ref(), segment, frames)?;
                    self.backing.totals.wrote(count, bytes);
                    self.backing.space.wrote(bytes);
                }
            }
        }
        self.stage(log).ask(policy, records, now);
        Ok(())
    }

    /// Syncs the log's dirty segments and then seals the active one, so that any segment with a successor is known to
    /// be complete.
    fn roll(&mut self, log: &Arc<LogCore>, seals: Option<SealedSegmentMeta>) -> io::Result<()> {
        let engine = Arc::clone(&self.backing.engine);
        let stage = self.stage(log);
        stage.settle(engine.as_ref())?;
        let dirty: Vec<SegmentId> = stage.dirty.iter().copied().collect();
        if !dirty.is_empty() {
            let began = Instant::now();
            engine.barrier(&dirty)?;
            self.stage(log).synced();
            self.backing.totals.barrier(began.elapsed());
        }
        if let Some(sealed) = seals {
            log.note_sealed(&sealed)?;
        }
        Ok(())
    }

    fn cut(&mut self, log: &Arc<LogCore>, next: Index, cut: TruncationEffect) -> io::Result<()> {
        let engine = Arc::clone(&self.backing.engine);
        let stage = self.stage(log);
        stage.settle(engine.as_ref())?;
        log.note_cut(next, &cut)?;
        let group = log.group();
        let mut removed = Vec::with_capacity(cut.remove.len());
        for (first, _) in cut.remove {
            let segment = SegmentId { group, first };
            engine.remove(segment)?;
            self.stage(log).dirty.remove(&segment);
            removed.push(first);
        }
        log.note_removed(&removed)?;
        if let Some(first) = cut.shorten {
            engine.cut(SegmentId { group, first }, next.previous())?;
        }
        if let Some(sealed) = cut.sealed {
            log.note_sealed(&sealed)?;
        }
        self.stage(log).cut(next);
        log.was_cut();
        Ok(())
    }

    fn purge(&mut self, log: &Arc<LogCore>, remove: &[Index]) -> io::Result<()> {
        let engine = Arc::clone(&self.backing.engine);
        let stage = self.stage(log);
        stage.settle(engine.as_ref())?;
        for first in remove {
            let segment = SegmentId { group: stage.group(), first: *first };
            engine.remove(segment)?;
            stage.dirty.remove(&segment);
        }
        log.note_removed(remove)
    }

    /// Removes all data of a group. A marker row is written first, so that the next start finishes a removal that a
    /// crash interrupted.
    fn remove(&self, log: &Arc<LogCore>) -> io::Result<()> {
        let group = log.group();
        log.end();
        crate::log::remove_group(self.backing.engine.as_ref(), &self.backing.state, group)
    }

    fn settle(&mut self, group: GroupId) {
        let Some(stage) = self.stages.get_mut(&group) else { return };
        if let Err(error) = stage.settle(self.backing.engine.as_ref()) {
            let log = Arc::clone(&stage.log);
            self.log_failed(&log, &error);
            return;
        }
        self.cached.push_back((Arc::downgrade(&stage.log), stage.written));
    }

    /// Completes the operations that need no barrier, and returns the rest. If any operation of a log needs the
    /// barrier, all of that log's operations wait, so that they complete in order.
    fn complete_unforced(&self, worked: Vec<ExecutedOp>) -> Vec<ExecutedOp> {
        let mut rest = Vec::new();
        for worked in worked {
            let waits =
                self.stages.get(&worked.log.group()).is_some_and(|s| s.need == SyncUrgency::Now);
            if waits {
                rest.push(worked);
            } else {
                self.complete(worked);
            }
        }
        rest
    }

    /// Runs a single barrier for all logs that need one now.
    fn barrier(&mut self, now: Instant) {
        let needs = |stage: &PendingWrites| {
            stage.need == SyncUrgency::Now || stage.due().is_some_and(|due| due <= now)
        };
        let stages: Vec<&mut PendingWrites> =
            self.stages.values_mut().filter(|stage| needs(stage)).collect();
        let mut dirty: Vec<SegmentId> =
            stages.iter().flat_map(|stage| stage.dirty.iter().copied()).collect();
        let outcome = if dirty.is_empty() {
            Ok(())
        } else {
            dirty.sort_unstable();
            let began = Instant::now();
            let outcome = self.backing.engine.barrier(&dirty);
            self.backing.totals.barrier(began.elapsed());
            outcome
        };
        for stage in stages {
            match &outcome {
                Ok(()) => stage.synced(),
                Err(error) => {
                    stage.log.fail(error);
                    stage.abandon();
                }
            }
        }
    }

    /// Persists the votes of all logs that have not failed, with a single flush.
    fn votes(&self, worked: &[ExecutedOp]) {
        let mut voted = Vec::new();
        let began = Instant::now();
        for ExecutedOp { log, effect, .. } in worked {
            let PendingOpEffect::Vote(vote) = effect else { continue };
            if log.failure().is_some() {
                continue;
            }
            match log.note_vote(vote) {
                Ok(()) => voted.push(log),
                Err(error) => log.fail(&error),
            }
        }
        if voted.is_empty() {
            return;
        }
        if let Err(error) = self.backing.state.durable_flush() {
            self.state_failed(&error, voted.iter().copied());
        }
        let count = u64::try_from(voted.len()).unwrap_or(u64::MAX);
        self.backing.totals.voted(count, began.elapsed());
    }

    fn complete(&self, worked: ExecutedOp) {
        let ExecutedOp { log, bytes, done, effect } = worked;
        let result = match (effect, log.failure()) {
            (PendingOpEffect::Removed(result), _) => result,
            (_, Some(_)) => log.check(),
            (PendingOpEffect::Flushes(next), None) => {
                log.flushed(next);
                Ok(())
            }
            (PendingOpEffect::None | PendingOpEffect::Vote(_), None) => Ok(()),
        };
        self.backing.queue.release(bytes);
        done.complete(result);
    }

    /// Evicts the node's oldest written entries until the tail caches fit their budget.
    fn evict(&mut self) {
        while self.backing.budget.is_over() || self.cached.len() > CACHED_MAX {
            let Some((log, below)) = self.cached.pop_front() else { return };
            if let Some(log) = log.upgrade() {
                log.evict(below);
            }
        }
    }

    fn log_failed(&mut self, log: &Arc<LogCore>, error: &io::Error) {
        log.fail(error);
        if let Some(stage) = self.stages.get_mut(&log.group()) {
            stage.abandon();
        }
    }

    /// Fails the whole node, because it cannot persist votes or purge points without the state store.
    fn state_failed<'a>(&self, error: &io::Error, logs: impl Iterator<Item = &'a Arc<LogCore>>) {
        self.backing.fail(Fault::of(error), error.to_string());
        for log in logs {
            log.fail(&about(log.name(), error));
        }
    }

    fn stage(&mut self, log: &Arc<LogCore>) -> &mut PendingWrites {
        self.stages.entry(log.group()).or_insert_with(|| PendingWrites::new(Arc::clone(log)))
    }
}
