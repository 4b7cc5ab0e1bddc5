//! The commit thread's per-log state, kept within and across cycles.

use crate::FlushPolicy;
use crate::engine::{Engine, Frame, SegmentId};
use crate::log::LogCore;
use crate::{Index, planted};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// How soon a log's writes have to be made durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SyncUrgency {
    /// At the next segment roll or clean shutdown.
    Never,
    /// When the log's flush interval expires.
    Later,
    /// In this cycle.
    Now,
}

/// The writes of one log that are not yet written or not yet durable.
pub(super) struct PendingWrites {
    pub(super) log: Arc<LogCore>,
    /// The frames of this cycle that are not written yet. They all belong to one segment.
    buffered: Option<(SegmentId, Vec<Frame>)>,
    /// Segments with writes that no barrier covers.
    pub(super) dirty: BTreeSet<SegmentId>,
    /// The index after the last write.
    pub(super) written: Index,
    /// The number of records written since the last barrier.
    records: u64,
    /// The deadline of the next barrier under an interval flush policy.
    sync_deadline: Option<Instant>,
    /// The most urgent durability requirement among this cycle's operations.
    pub(super) urgency: SyncUrgency,
}

impl PendingWrites {
    pub(super) fn new(log: Arc<LogCore>) -> Self {
        let written = log.written();
        Self {
            log,
            buffered: None,
            dirty: BTreeSet::new(),
            written,
            records: 0,
            sync_deadline: None,
            urgency: SyncUrgency::Never,
        }
    }

    /// Buffers `frames`, so that consecutive frames of one segment are written in a single call.
    pub(super) fn buffer(
        &mut self,
        engine: &dyn Engine,
        segment: SegmentId,
        frames: Vec<Frame>,
    ) -> io::Result<()> {
        match &mut self.buffered {
            Some((current, buffered)) if *current == segment => buffered.extend(frames),
            _ => {
                self.write_buffered(engine)?;
                self.buffered = Some((segment, frames));
            }
        }
        Ok(())
    }

    /// Writes the buffered frames to the engine.
    pub(super) fn write_buffered(&mut self, engine: &dyn Engine) -> io::Result<()> {
        let Some((segment, frames)) = self.buffered.take() else { return Ok(()) };
        self.dirty.insert(segment);
        engine.write(segment, &frames)?;
        if let Some(last) = frames.last() {
            self.written = last.header.position.index.next();
        }
        self.log.mark_written(self.written);
        Ok(())
    }

    /// Records the durability requirement of an append of `records` records under `policy`.
    pub(super) fn request_sync(&mut self, policy: FlushPolicy, records: u64, now: Instant) {
        self.records += records;
        if planted!(AckBeforeFsync) && records > 0 {
            return;
        }
        let urgency = match policy {
            FlushPolicy::Always => SyncUrgency::Now,
            FlushPolicy::Os => SyncUrgency::Never,
            FlushPolicy::Interval { every, messages } => {
                self.sync_deadline.get_or_insert(now + every);
                if self.records >= messages { SyncUrgency::Now } else { SyncUrgency::Later }
            }
        };
        self.urgency = self.urgency.max(urgency);
    }

    /// Returns the deadline of the next barrier under an interval flush policy.
    pub(super) fn sync_deadline(&self) -> Option<Instant> {
        self.sync_deadline
    }

    /// Records that all written entries are now durable.
    pub(super) fn mark_synced(&mut self) {
        self.dirty.clear();
        self.records = 0;
        self.sync_deadline = None;
        self.log.mark_synced(self.written);
    }

    /// Records that the log was truncated on disk to end before `next`.
    pub(super) fn mark_truncated(&mut self, next: Index) {
        self.written = self.written.min(next);
    }

    /// Discards the buffered frames and the pending barrier after a failure.
    pub(super) fn abandon(&mut self) {
        self.buffered = None;
        self.dirty.clear();
        self.sync_deadline = None;
    }
}
