//! Reads every intact batch of a damaged log, and names what is missing.
//!
//! The segments alone suffice. If the store has the node's state, that adds where the log began and
//! ended. Records can be both in a [pack] and in their original entries, and each
//! offset is taken from the best source that is left.

use crate::engine::repair::Condition;
use crate::log::{AnyLog, checkpoint_sizes, read_checkpoint};
use crate::pack::{self, PackIndex, end_of};
use crate::state::group_key;
use crate::{
    EntryKind, GroupId, Index, Log, Marker, Offset, Position, Store, StoredEntry, Table, Term,
    codec,
};
use protocol::batch::RecordBatch;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The index and the offset after an entry.
type End = (Index, Offset);

/// The remains of a log.
pub struct Salvage {
    store: Store,
    group: GroupId,
    pieces: Vec<Source>,
    /// The offsets that the log is known to have had.
    pub offsets: Range<Offset>,
    /// The offset after the last intact entry that is known to be committed.
    pub committed: Offset,
    /// The last intact entry.
    pub last: Option<Position>,
    /// The first intact offset of each term.
    pub terms: Vec<(Term, Offset)>,
    /// The disk space of the log.
    pub bytes: u64,
    /// A description of each missing part.
    pub gaps: Vec<String>,
}

/// Consecutive data entries, or one pack, with the offsets that they supply.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Source {
    entries: Range<Index>,
    offsets: Range<Offset>,
    is_pack: bool,
}

/// The sources that one pass over a log finds.
#[derive(Default)]
struct Sources {
    runs: Vec<Source>,
    /// The packs that an intact index lists, which also cover the offsets that they omit.
    listed: Vec<Source>,
    unlisted: BTreeMap<Index, Source>,
    newest_index: Option<PackIndex>,
}

impl Sources {
    fn add(&mut self, StoredEntry { header, payload }: &StoredEntry) -> io::Result<()> {
        let index = header.position.index;
        let entries = index..index.next();
        if pack::is_pack(header.kind, payload) {
            let batches = pack::decode(payload)?;
            if let (Some(first), Some(last)) = (batches.first(), batches.last()) {
                let offsets = Offset::new(first.base_offset().cast_unsigned())..end_of(last);
                self.unlisted
                    .insert(index, Source { entries: entries.clone(), offsets, is_pack: true });
            }
        } else if pack::is_index(header.kind, payload) {
            let packs = PackIndex::decode(payload)?;
            let mut start = packs.start();
            for pack in packs.packs() {
                let found = self.unlisted.remove(&pack.index);
                self.listed.extend(found.map(|it| Source { offsets: start..pack.end, ..it }));
                start = pack.end;
            }
            self.newest_index = Some(packs);
        }
        let offsets = header.base_offset..header.next_offset();
        match self.runs.last_mut() {
            Some(run) if run.entries.end == index => {
                run.entries.end = entries.end;
                run.offsets.end = offsets.end;
            }
            Some(_) | None => self.runs.push(Source { entries, offsets, is_pack: false }),
        }
        Ok(())
    }

    /// Returns the first offset of the packs, unless retention has removed some of them.
    fn packed_start(&self, purged: Option<Marker>) -> Option<Offset> {
        let is_kept =
            |it: &&PackIndex| purged.is_none_or(|at| at.position.index < it.first_index());
        let listed = self.newest_index.as_ref().filter(is_kept).map(PackIndex::start);
        listed.or_else(|| self.unlisted.values().map(|pack| pack.offsets.start).min())
    }

    fn best_first(self) -> Vec<Source> {
        let listed = self.listed.into_iter().rev();
        listed.chain(self.runs).chain(self.unlisted.into_values().rev()).collect()
    }
}

/// Covers `offsets` with the first sources that have them. Returns the pieces and the gaps.
fn cover(sources: &[Source], offsets: &Range<Offset>) -> (Vec<Source>, Vec<Range<Offset>>) {
    let (mut pieces, mut gaps) = (Vec::new(), Vec::new());
    let mut next = offsets.start;
    while next < offsets.end {
        let better =
            sources.iter().map(|it| &it.offsets).take_while(|range| !range.contains(&next));
        let later = better.filter(|it| it.start > next && !it.is_empty());
        let mut end = later.map(|it| it.start).fold(offsets.end, Offset::min);
        if let Some(source) = sources.iter().find(|it| it.offsets.contains(&next)) {
            end = end.min(source.offsets.end);
            pieces.push(Source { offsets: next..end, ..source.clone() });
        } else {
            gaps.push(next..end);
        }
        next = end;
    }
    (pieces, gaps)
}

impl Store {
    /// Reads a whole log, without opening it.
    pub fn salvage(&self, group: GroupId) -> io::Result<Salvage> {
        let row = |table| self.state().get(table, &group_key(group));
        let purged: Option<Marker> =
            row(Table::Purged)?.map(|bytes| codec::decode(&bytes)).transpose()?;
        let committed: Option<Position> =
            row(Table::Committed)?.map(|bytes| codec::decode(&bytes)).transpose()?;
        let first = match self.engine().segments(group)?.first() {
            Some(segment) if !self.has_state() => segment.first,
            Some(_) | None => purged.map_or(Index::ZERO, |purged| purged.first_kept()),
        };
        let known_start =
            purged.map(|it| it.next_offset).or((first == Index::ZERO).then_some(Offset::ZERO));
        let (known_end, lost_end) = self
            .known_end(group)
            .unwrap_or_else(|error| (None, Some(format!("its end is unknown: {error}"))));
        let mut salvage = Salvage {
            store: self.clone(),
            group,
            pieces: Vec::new(),
            offsets: Range::default(),
            committed: Offset::ZERO,
            last: None,
            terms: Vec::new(),
            bytes: self.engine().disk_bytes(group)?,
            gaps: Vec::new(),
        };
        let mut sources = Sources::default();
        self.visit_intact(group, first..Index::new(u64::MAX), |entry| {
            let position = entry.header.position;
            if salvage.last.replace(position).is_none_or(|last| last.term != position.term) {
                salvage.terms.push((position.term, entry.header.base_offset));
            }
            if committed.is_some_and(|committed| position.index <= committed.index) {
                salvage.committed = entry.header.next_offset();
            }
            sources.add(&entry)
        })?;

        let start =
            known_start.or(sources.runs.first().map(|it| it.offsets.start)).unwrap_or_default();
        let end = known_end.map(|(index, offset)| (index..index, offset..offset));
        let runs = sources.runs.iter().map(|run| (run.entries.clone(), run.offsets.clone()));
        let (mut index, mut offset) = (first, start);
        for (entries, offsets) in runs.chain(end) {
            // Entries with records are reported by their offsets.
            if index < entries.start && offset == offsets.start {
                let last = entries.start.get() - 1;
                salvage.gaps.push(format!("entries {index} to {last} are missing"));
            }
            (index, offset) = (entries.end, offset.max(offsets.end));
        }
        salvage.offsets =
            sources.packed_start(purged).map_or(start, |packed| packed.min(start))..offset;
        let (pieces, gaps) = cover(&sources.best_first(), &salvage.offsets);
        let describe = |gap: &Range<Offset>| {
            format!("offsets {} to {} are missing", gap.start, gap.end.get() - 1)
        };
        salvage.gaps.extend(gaps.iter().map(describe).chain(lost_end));
        Ok(Salvage { pieces, ..salvage })
    }

    /// Returns the index and the offset up to which a log had entries, and any doubt beyond that.
    fn known_end(&self, group: GroupId) -> io::Result<(Option<End>, Option<String>)> {
        if !self.has_state() {
            return Ok((None, None));
        }
        self.pin(group).with(|log| {
            let damage = match log {
                AnyLog::Unopened(log) => log.examine()?,
                AnyLog::Open(core) => {
                    let state = Log { core }.state();
                    return Ok((
                        state.last.map(|last| (last.index.next(), state.next_offset)),
                        None,
                    ));
                }
            };
            let tail = damage.tail.map(|it| format!("offsets from {} on are missing", it.offset));
            Ok((damage.holes.last().map(|hole| (hole.entries.end, hole.offsets.end)), tail))
        })
    }

    /// Returns the newest checkpoint of a log, without opening the log.
    pub fn salvage_checkpoint(&self, group: GroupId) -> io::Result<Option<(Position, Vec<u8>)>> {
        let newest = checkpoint_sizes(self.state(), group)?.pop();
        newest.map_or(Ok(None), |(at, _)| read_checkpoint(self.state(), group, at.index))
    }

    /// Passes the intact ones of `entries` to `visit` in ascending order, without opening the log.
    pub fn visit_intact(
        &self,
        group: GroupId,
        entries: Range<Index>,
        mut visit: impl FnMut(StoredEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        let engine = self.engine();
        let segments = engine.segments(group)?;
        let ends = segments.iter().skip(1).map(|next| next.first).chain([entries.end]);
        for (segment, end) in segments.iter().zip(ends) {
            let wanted = entries.start.max(segment.first)..entries.end.min(end);
            if wanted.is_empty() {
                continue;
            }
            let mut is_proven = !self.has_state();
            for found in Arc::clone(engine).search(*segment, wanted.start)? {
                let found = found?;
                let index = found.index();
                if found.condition == Condition::Unproven && !is_proven {
                    // The catalogue shows whether the frames are left from the file's previous use.
                    is_proven = !self.read_intact(group, index..index.next(), 1)?.is_empty();
                    if !is_proven {
                        break;
                    }
                }
                if index >= wanted.end {
                    break;
                }
                found.into_entry().map(&mut visit).transpose()?;
            }
        }
        Ok(())
    }
}

impl Salvage {
    /// Passes each intact batch that has records to `visit` once, in the order of their offsets.
    pub fn for_each_batch(
        &self,
        mut visit: impl FnMut(RecordBatch) -> io::Result<()>,
    ) -> io::Result<()> {
        for Source { entries, offsets, is_pack } in &self.pieces {
            self.store.visit_intact(self.group, entries.clone(), |entry| {
                let mut batches = if *is_pack {
                    pack::decode(&entry.payload)?
                } else if entry.header.kind == EntryKind::Data {
                    vec![RecordBatch::stored(entry.payload).map_err(io::Error::other)?]
                } else {
                    Vec::new()
                };
                batches.retain(|it| offsets.start < end_of(it) && end_of(it) <= offsets.end);
                batches.into_iter().filter(|it| it.record_count() > 0).try_for_each(&mut visit)
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_offset_comes_from_the_best_source_that_has_it() {
        let offsets = |start, end| Offset::new(start)..Offset::new(end);
        let source = |is_pack, start, end| Source {
            entries: Range::default(),
            offsets: offsets(start, end),
            is_pack,
        };
        let sources = [source(true, 20, 30), source(false, 5, 5), source(false, 10, 40)];
        let (pieces, gaps) = cover(&sources, &offsets(0, 50));
        assert_eq!(pieces, [source(false, 10, 20), source(true, 20, 30), source(false, 30, 40)]);
        assert_eq!(gaps, [offsets(0, 10), offsets(40, 50)]);
    }
}
