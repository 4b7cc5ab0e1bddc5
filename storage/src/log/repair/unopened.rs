//! Examines and repairs a log that cannot be opened. The caller excludes its opening and removal.
//!
//! Invariant: a repair never erases the evidence of damage that remains. Before a file is
//! rewritten, the durable mark takes over the claims of its frames, and a note lists its holes.

use super::filling::Filling;
use super::layout::Layout;
use super::note::DamageNote;
use super::survey::{Bounds, End, Survey};
use crate::engine::RecoverError;
use crate::hole::{Damage, Outline};
use crate::log::catalogue::SegmentRow;
use crate::log::core::{durable_mark, put_durable_mark, row_key};
use crate::log::notes::{Note, store_note};
use crate::log::packed::packs_key;
use crate::log::summaries::forget_contents;
use crate::log::{LogCore, SharedLogResources};
use crate::state::group_key;
use crate::{GroupId, Index, Marker, Position, StoredEntry, Table, codec};
use std::io;
use std::ops::Range;

/// The files and rows of a log that is not open.
#[derive(Clone, Copy)]
pub(crate) struct UnopenedLog<'a> {
    pub(crate) shared: &'a SharedLogResources<LogCore>,
    pub(crate) group: GroupId,
}

impl UnopenedLog<'_> {
    pub(crate) fn outline(self) -> io::Result<Outline> {
        Ok(self.layout()?.outline())
    }

    fn layout(self) -> io::Result<Layout> {
        Layout::load(&self.shared.engine, &self.shared.state, self.group)
    }

    /// Surveys the segments that opening the log reads or rejects, and those with known holes.
    pub(crate) fn examine(self) -> io::Result<Damage> {
        let SharedLogResources { engine, state, .. } = self.shared;
        let note = DamageNote::load(state, self.group)?;
        let packs = state.get(Table::Node, &packs_key(self.group))?;
        let packs: Option<Position> = packs.map(|row| codec::decode(&row)).transpose()?;
        let mut damage = Damage::default();
        let mut rewrites = Vec::new();
        for (bounds, survey) in self.layout()?.segments {
            let has_pack_index = packs
                .zip(bounds.limit())
                .is_some_and(|(packs, (end, _))| (bounds.id.first..end).contains(&packs.index));
            let is_rejected = match &survey {
                Some(survey) => survey.summary.end.is_none() && survey.tail.is_none(),
                None => true,
            } && self.is_rejected(&bounds)?;
            let is_suspect = is_rejected || has_pack_index || note.covers(bounds.id.first);
            let survey = match survey {
                Some(survey) => survey,
                None if is_suspect => bounds.survey(engine)?,
                None => continue,
            };
            damage.holes.extend_from_slice(&survey.holes);
            damage.tail = survey.tail;
            if is_rejected || survey.has_reconstructed {
                rewrites.push(survey);
            }
        }
        // The note comes first, because a rewritten segment is no longer rejected, and the next
        // examination would skip its holes if it is sealed.
        DamageNote::new(&damage.holes).store(state, self.group)?;
        for survey in rewrites {
            self.finish(self.refill(survey)?)?;
        }
        Ok(damage)
    }

    /// Returns whether a segment is missing or has no valid header.
    fn is_rejected(self, bounds: &Bounds) -> io::Result<bool> {
        match self.shared.engine.open_sealed(bounds.id, bounds.base_offset) {
            Ok(()) => Ok(false),
            Err(RecoverError::Corrupt { .. }) => Ok(true),
            Err(RecoverError::Io(error)) => Err(error),
        }
    }

    /// Marks a segment for the next [`Self::examine`]. The scrubber skips unopened logs, so the
    /// damage would otherwise never be repaired.
    fn suspect(self, segment: Index) -> io::Result<()> {
        let mut note = DamageNote::load(&self.shared.state, self.group)?;
        note.add(segment);
        note.store(&self.shared.state, self.group)
    }

    pub(crate) fn read_intact(
        self,
        range: &Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (bounds, survey) in self.layout()?.segments {
            let is_surveyed = survey.is_some();
            let end = survey.map(|it| it.next().0).or(bounds.limit().map(|(end, _)| end));
            let end = end.unwrap_or_default().min(range.end);
            let mut next = range.start.max(bounds.id.first);
            if end <= next {
                continue;
            }
            let check_gap = |gap: Range<Index>| {
                if !is_surveyed && !gap.is_empty() {
                    // The read must succeed on a full disk, because a peer may need these entries.
                    drop(self.suspect(bounds.id.first));
                }
            };
            for found in bounds.search(&self.shared.engine, range.start)? {
                let found = found?;
                if found.index() >= end {
                    break;
                }
                bytes += found.payload.len() + size_of::<StoredEntry>();
                if bytes > bytes_max && !entries.is_empty() {
                    return Ok(entries);
                }
                if let Some(entry) = found.into_entry() {
                    check_gap(next..entry.header.position.index);
                    next = entry.header.position.index.next();
                    entries.push(entry);
                }
            }
            check_gap(next..end);
        }
        Ok(entries)
    }

    pub(crate) fn begin(self, segment: Index) -> io::Result<Option<Filling>> {
        let mut segments = self.layout()?.segments.into_iter();
        let Some((bounds, survey)) = segments.find(|(it, _)| it.id.first == segment) else {
            return Ok(None);
        };
        self.refill(survey.map_or_else(|| bounds.survey(&self.shared.engine), Ok)?).map(Some)
    }

    fn refill(self, survey: Survey) -> io::Result<Filling> {
        // The new file may not show how far the log reached, so the durable mark must.
        if matches!(survey.bounds.end, End::Open(_)) {
            self.expect_entries(survey.tail.map_or(survey.next().0, |tail| tail.durable))?;
        }
        Filling::begin(&self.shared.engine, survey)
    }

    pub(crate) fn finish(self, mut filling: Filling) -> io::Result<()> {
        filling.complete()?;
        filling.install()?;
        let survey = filling.survey.bounds.clone().survey(&self.shared.engine)?;
        survey.updated_row().map_or(Ok(()), |row| self.put_row(row.first, &SegmentRow::Sealed(row)))
    }

    fn put_row(self, first: Index, row: &SegmentRow) -> io::Result<()> {
        self.shared.state.put(Table::Catalogue, &row_key(self.group, first), &codec::encode(row))
    }

    /// Durably records that the log may lack its last writes, which can include a compaction.
    pub(crate) fn distrust(self) -> io::Result<()> {
        forget_contents(&self.shared.state, self.group)?;
        store_note(&self.shared.state, self.group, Note::UnknownEnd, Some(&()))
    }

    /// Durably records that the log had the entries below `durable`.
    pub(crate) fn expect_entries(self, durable: Index) -> io::Result<()> {
        let state = &self.shared.state;
        if durable_mark(state, self.group)? >= Some(durable) {
            return Ok(());
        }
        put_durable_mark(state, self.group, durable)?;
        state.durable_flush()
    }

    /// Gives a log with a lost tail an end that is `offsets` after its last known offset.
    pub(crate) fn skip_lost_tail(self, offsets: u32) -> io::Result<()> {
        let Some((_, Some(survey))) = self.layout()?.segments.pop() else { return Ok(()) };
        let Some(tail) = survey.tail else { return Ok(()) };
        let last = tail.durable.previous().unwrap_or(tail.from);
        let position = Position::new(survey.last_term(), last);
        let end = Marker { position, next_offset: tail.offset.plus(offsets.into()) };
        let state = &self.shared.state;
        // The commit position may be among the lost entries, whose indexes are used again.
        state.delete(Table::Committed, &group_key(self.group))?;
        // The layout ignores a recorded end that does not match the durable mark.
        self.expect_entries(tail.durable)?;
        store_note(state, self.group, Note::SkippedTo, Some(&position))?;
        // This note comes last, because it turns the tail into a hole, and a repeated call then
        // returns early.
        store_note(state, self.group, Note::ClosedAt, Some(&end))
    }

    /// Removes the entries from `from` on. The durable mark is lowered last, so that the log is
    /// still damaged after a crash in between.
    pub(crate) fn cut(self, from: Index) -> io::Result<()> {
        let SharedLogResources { engine, state, .. } = self.shared;
        store_note::<Marker>(state, self.group, Note::ClosedAt, None)?;
        self.expect_entries(from.next())?;
        for (bounds, _) in self.layout()?.segments.into_iter().rev() {
            let Bounds { id, base_offset, .. } = bounds;
            if id.first > from {
                if engine.segments(self.group)?.contains(&id) {
                    engine.remove(id)?;
                }
                state.delete(Table::Catalogue, &row_key(self.group, id.first))?;
                continue;
            }
            // A sealed row would keep the old end, and make a hole of the removed entries.
            self.put_row(id.first, &SegmentRow::Created { base_offset })?;
            let mut filling = Filling::begin(engine, bounds.survey(engine)?)?;
            filling.end = from;
            filling.complete()?;
            filling.install()?;
            break;
        }
        put_durable_mark(state, self.group, from)?;
        state.durable_flush()
    }
}
