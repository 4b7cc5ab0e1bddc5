//! Searches and repairs the rows of a damaged segment. Each entry is repaired in place.

use super::{DecodedFrame, FrameReadMode, SledEngine, key, parse_row_key};
use crate::engine::repair::{Condition, Found, Rebuild, Search};
use crate::engine::{Engine, Frame, SegmentId};
use crate::{Fault, GroupId, Index, Offset, StoredEntry};
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub(super) fn search(engine: Arc<SledEngine>, segment: SegmentId, from: Index) -> Search {
    let end = match engine.segment_end(segment) {
        Ok(end) => end.unwrap_or(Index::new(u64::MAX)),
        Err(_missing) => Index::ZERO,
    };
    let mut rest = from.max(segment.first)..end;
    Box::new(std::iter::from_fn(move || next_intact(&engine, segment.group, &mut rest).transpose()))
}

/// Returns the first intact frame of `rest`, and advances `rest` beyond it. One checksum covers a
/// header and its payload, so nothing is known of a damaged frame.
fn next_intact(
    engine: &SledEngine,
    group: GroupId,
    rest: &mut Range<Index>,
) -> io::Result<Option<Found>> {
    while !rest.is_empty() {
        let row = engine.entries.range(key(group, rest.start, 0)..key(group, rest.end, 0)).next();
        let row = row.transpose().map_err(|error| engine.to_io_error(error))?;
        let Some((index, _)) = row.and_then(|(key, _)| parse_row_key(&key)) else { break };
        // The range advances before the read, so that the loop passes over a damaged frame.
        rest.start = index.next();
        match engine.read_frame(group, index, FrameReadMode::Payload) {
            Ok(Some(DecodedFrame { header, payload, durable: claim })) => {
                return Ok(Some(Found { header, payload, condition: Condition::Intact, claim }));
            }
            Err(error) if Fault::of(&error) != Fault::Damaged => return Err(error),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(None)
}

pub(super) struct RowRebuild {
    pub(super) engine: Arc<SledEngine>,
    pub(super) segment: SegmentId,
    pub(super) base_offset: Offset,
}

impl RowRebuild {
    /// Lists a missing segment, because an unlisted one must have no rows.
    fn ensure_listed(&self) -> io::Result<()> {
        match self.engine.segment_end(self.segment) {
            Ok(_) => Ok(()),
            Err(_missing) => self.engine.create(self.segment, self.base_offset),
        }
    }
}

impl Rebuild for RowRebuild {
    fn keep(&mut self, _found: Found) -> io::Result<()> {
        Ok(())
    }

    fn add(&mut self, StoredEntry { header, payload }: StoredEntry) -> io::Result<()> {
        self.ensure_listed()?;
        let frame = Frame { header, payload, durable: header.position.index.previous() };
        let _guard = self.engine.lock_replacing();
        self.engine.overwrite(self.segment.group, &frame)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn install(&mut self, end: Index) -> io::Result<()> {
        self.ensure_listed()?;
        self.engine.cut(self.segment, end.previous())
    }
}
