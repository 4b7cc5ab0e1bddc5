//! Executes the operations of one log, in order.

use crate::engine::segment::frame_bytes;
use crate::engine::{Frame, SegmentId};
use crate::log::{
    AppendStep, Effect, ExecutedOp, LogCore, Op, OpKind, PendingWrites, SealedSegmentMeta,
    SharedLogResources, TruncationEffect, Turn, remove_group,
};
use crate::progress::TaskSteps;
use crate::{Index, Marker, planted};
use std::io;
use std::time::Instant;

/// Executes the operations of a turn, and adds them to its pending writes.
pub(super) fn execute(
    shared: &SharedLogResources<LogCore>,
    turn: &mut Turn<LogCore>,
    steps: &TaskSteps,
    now: Instant,
) {
    let Turn { log, ops, pending, is_behind_sync, .. } = turn;
    let mut writer = LogWriter { shared, log, pending, steps, buffered: None };
    for op in ops.drain(..) {
        writer.execute(op, now);
    }
    if let Err(error) = writer.write_buffered() {
        log.fail(&error);
    }
    if planted!(WriteCountsAsSynced) && *is_behind_sync {
        pending.clear_writes();
    }
    let has_failed = log.failure().is_some();
    if has_failed {
        pending.clear_writes();
    }
    // Leave these operations to a sync task, which completes them after every earlier sync. A
    // failed log's callback thus also shows that its files are no longer in use.
    pending.needs_barrier |= *is_behind_sync || has_failed;
}

struct LogWriter<'a> {
    shared: &'a SharedLogResources<LogCore>,
    log: &'a LogCore,
    pending: &'a mut PendingWrites,
    steps: &'a TaskSteps,
    /// Consecutive frames of one segment, which are written in a single call.
    buffered: Option<(SegmentId, Vec<Frame>)>,
}

impl LogWriter<'_> {
    fn execute(&mut self, Op { kind, bytes, completion }: Op, now: Instant) {
        self.steps.advance();
        let mut effect = Effect::None;
        let result = match kind {
            OpKind::Remove => {
                effect = Effect::Removed(self.remove());
                Ok(())
            }
            // A failed log rejects every operation except removal, which frees its disk space.
            _ if self.log.failure().is_some() => Ok(()),
            OpKind::Append { steps, policy, next, records } => {
                effect = Effect::Flushes(next);
                let appended = steps.into_iter().try_for_each(|step| self.append(step));
                appended.map(|()| self.pending.request_sync(policy, records, now))
            }
            OpKind::Vote(vote) => {
                effect = Effect::Vote(vote);
                self.pending.has_vote = true;
                self.pending.needs_barrier = true;
                Ok(())
            }
            OpKind::Sync => {
                self.pending.needs_barrier = true;
                Ok(())
            }
            OpKind::Seal(sealed) => self.roll(Some(sealed)),
            OpKind::Truncate { next, truncation } => self.truncate(next, truncation),
            OpKind::Purge { marker, remove } => self.purge(&marker, &remove),
        };
        if let Err(error) = result {
            self.log.fail(&error);
        }
        self.pending.ops.push(ExecutedOp { bytes, completion, effect });
    }

    fn append(&mut self, step: AppendStep) -> io::Result<()> {
        self.steps.advance();
        match step {
            AppendStep::Create { segment, base_offset, seals } => {
                self.roll(seals)?;
                self.shared.engine.create(segment, base_offset)?;
                self.log.record_created(segment.first, base_offset)
            }
            AppendStep::Write { segment, frames } => {
                let bytes = frames.iter().map(|frame| u64::from(frame.header.payload_len)).sum();
                let count = u64::try_from(frames.len()).unwrap_or(u64::MAX);
                match &mut self.buffered {
                    Some((current, buffered)) if *current == segment => buffered.extend(frames),
                    _ => {
                        self.write_buffered()?;
                        self.buffered = Some((segment, frames));
                    }
                }
                self.shared.totals.record_write(count, bytes);
                self.shared.space.record_write(bytes);
                Ok(())
            }
        }
    }

    fn write_buffered(&mut self) -> io::Result<()> {
        let Some((segment, frames)) = self.buffered.take() else { return Ok(()) };
        let Some(last) = frames.last().filter(|_| self.log.failure().is_none()) else {
            return Ok(());
        };
        self.pending.dirty.insert(segment);
        if self.log.has_verified_batches() {
            self.shared.engine.write_verified(segment, &frames)?;
        } else {
            self.shared.engine.write(segment, &frames)?;
        }
        self.pending.bytes +=
            frames.iter().map(|it| frame_bytes(it.header.payload_len)).sum::<u64>();
        self.pending.end = last.header.position.index.next();
        self.log.mark_written(self.pending.end);
        Ok(())
    }

    /// Syncs the log's dirty segments and then seals the active one, so that any segment with a
    /// successor is known to be complete.
    fn roll(&mut self, seals: Option<SealedSegmentMeta>) -> io::Result<()> {
        self.write_buffered()?;
        let dirty: Vec<SegmentId> = self.pending.dirty.iter().copied().collect();
        if !dirty.is_empty() {
            let start = Instant::now();
            self.shared.engine.direct_barrier(&dirty)?;
            self.pending.clear_writes();
            self.log.mark_synced(self.pending.end);
            self.shared.totals.record_barrier(start.elapsed());
        }
        seals.map_or(Ok(()), |sealed| self.log.record_sealed(&sealed))
    }

    fn truncate(&mut self, next: Index, cut: TruncationEffect) -> io::Result<()> {
        self.log.record_truncation(next, &cut)?;
        let removed: Vec<Index> = cut.remove.iter().map(|(first, _)| *first).collect();
        self.remove_segments(&removed)?;
        if let Some(first) = cut.shorten {
            self.shared.engine.cut(self.segment(first), next.previous())?;
        }
        if let Some(sealed) = cut.sealed {
            self.log.record_sealed(&sealed)?;
        }
        self.pending.end = self.pending.end.min(next);
        self.log.mark_truncated();
        Ok(())
    }

    /// Makes the purge point durable before it removes the segments below it, and before any later
    /// write reaches the disk. The log would otherwise have a gap. Concurrent purges share the
    /// flush.
    fn purge(&mut self, marker: &Marker, remove: &[Index]) -> io::Result<()> {
        self.log.record_purged(marker)?;
        self.shared.state.durable_flush().inspect_err(|error| self.log.fail_node(error))?;
        self.remove_segments(remove)
    }

    fn remove_segments(&mut self, firsts: &[Index]) -> io::Result<()> {
        for first in firsts {
            self.steps.advance();
            let segment = self.segment(*first);
            self.shared.engine.remove(segment)?;
            self.pending.dirty.remove(&segment);
        }
        self.log.record_removed(firsts)
    }

    /// Removes all data of a group. A marker row is written first, so that the next start finishes
    /// a removal that a crash interrupted.
    fn remove(&self) -> io::Result<()> {
        self.log.mark_removed();
        remove_group(self.shared.engine.as_ref(), &self.shared.state, self.log.group())
    }

    fn segment(&self, first: Index) -> SegmentId {
        SegmentId { group: self.log.group(), first }
    }
}
