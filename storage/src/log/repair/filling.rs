//! Merges the frames that a damaged segment still has with entries for its holes.

use super::survey::Survey;
use crate::engine::Engine;
use crate::engine::repair::{Found, Rebuild, Search};
use crate::hole::Hole;
use crate::{Index, Offset, StoredEntry};
use std::io;
use std::iter::Peekable;
use std::sync::Arc;

/// The new contents of a segment while they are written.
pub(crate) struct Filling {
    pub(super) survey: Survey,
    /// The adjacent holes, joined. A replica that knows fewer of their headers may have distributed
    /// the offsets differently among its stand-ins.
    runs: Vec<Hole>,
    present: Peekable<Search>,
    rebuild: Box<dyn Rebuild>,
    /// The index and the offset after the last entry of the new contents.
    next: (Index, Offset),
    /// The index from which the present entries are dropped.
    pub(super) end: Index,
}

impl Filling {
    pub(super) fn begin(engine: &Arc<dyn Engine>, survey: Survey) -> io::Result<Self> {
        let bounds = &survey.bounds;
        Ok(Self {
            present: bounds.search(engine, bounds.id.first)?.peekable(),
            rebuild: Arc::clone(engine).rebuild(bounds.id, bounds.base_offset)?,
            next: (bounds.id.first, bounds.base_offset),
            end: survey.next().0,
            runs: Hole::join(&survey.holes),
            survey,
        })
    }

    fn hole_at(&self, index: Index) -> Option<&Hole> {
        let holes = &self.survey.holes;
        let hole = holes.get(holes.partition_point(|hole| hole.entries.end <= index));
        hole.filter(|hole| hole.entries.start <= index)
    }

    /// Copies the present frames below `index`.
    pub(super) fn keep_below(&mut self, index: Index) -> io::Result<()> {
        // An error counts as due, so that the loop returns it.
        let is_due =
            |found: &io::Result<Found>| found.as_ref().map_or(true, |it| it.index() < index);
        while let Some(found) = self.present.next_if(is_due).transpose()? {
            // A frame inside a hole without a header contradicts the offsets before it.
            let is_rejected = self.hole_at(found.index()).is_some_and(|hole| hole.header.is_none());
            if found.index() >= self.next.0 && !is_rejected {
                self.next = (found.index().next(), found.header.next_offset());
                self.rebuild.keep(found)?;
            }
        }
        Ok(())
    }

    /// Adds an entry, unless the segment has it intact. Fails unless its offsets fit the hole.
    pub(crate) fn add(&mut self, entry: StoredEntry) -> io::Result<()> {
        let header = entry.header;
        let index = header.position.index;
        self.keep_below(index)?;
        let run = self.runs.get(self.runs.partition_point(|run| run.entries.end <= index));
        let Some(hole) = run.filter(|run| run.entries.start <= index) else { return Ok(()) };
        let (next, offset) = self.next;
        // The neighbors keep their offsets, so an entry must meet each adjacent one exactly.
        let fits = next <= index
            && offset <= header.base_offset
            && (next < index || offset == header.base_offset)
            && header.next_offset() <= hole.offsets.end
            && (index.next() < hole.entries.end || header.next_offset() == hole.offsets.end);
        if !fits {
            let message =
                format!("entry {index} at offset {} does not fit where {hole}", header.base_offset);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.next = (index.next(), header.next_offset());
        self.rebuild.add(entry)
    }

    /// Copies the remaining frames, and makes the new contents durable.
    pub(super) fn complete(&mut self) -> io::Result<()> {
        self.keep_below(self.end)?;
        self.rebuild.sync()
    }

    pub(super) fn install(&mut self) -> io::Result<()> {
        self.rebuild.install(self.end)
    }
}
