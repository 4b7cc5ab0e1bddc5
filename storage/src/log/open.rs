//! Opens a log by checking its rows in the state store against the segments in the engine.
//!
//! | finding | handling |
//! |---|---|
//! | a segment entirely below the purge point | a crash interrupted its removal, which is now finished |
//! | a sealed row and its segment | opened without scanning it |
//! | a segment without a sealed row, followed by another | must be intact, because it was durable before the next one was created |
//! | the last segment without a sealed row | may have a torn tail above the index known to be durable |
//! | a row without its segment | rejected, because the segment was durable, unless a truncation was removing it |
//! | a gap between segments, or before the first | rejected |
//! | a durable mark beyond the last entry | rejected |

use super::catalogue::{ActiveSegmentMeta, Catalogue, SegmentRow};
use super::core::{Inner, LogCore, durable_mark, row_key};
use super::tail_cache::TailCache;
use super::terms::Terms;
use super::watermarks::Watermarks;
use crate::backing::{SharedLogResources, about, group_key};
use crate::engine::{Engine, Known, RecoverError, SegmentId};
use crate::{FlushPolicy, GroupId, Index, Marker, Offset, Roll, State, Table, codec};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

impl LogCore {
    /// Opens a group's log, or an empty log if none exists. All messages logged in the meantime, including the
    /// engine's, are tagged with `name`.
    pub(crate) fn open(
        backing: &Arc<SharedLogResources>,
        group: GroupId,
        name: &str,
    ) -> io::Result<Arc<Self>> {
        let _marked = tracing::error_span!("opening", log = name).entered();
        let opening = LogOpener::begin(backing, group).map_err(|error| about(name, &error))?;
        let inner = opening.finish().map_err(|error| about(name, &error))?;
        let core = Arc::new(Self::new(group, name, Arc::clone(backing), inner));
        core.drop_checkpoints_beyond_the_log()?;
        Ok(core)
    }
}

/// A log that is being opened.
struct LogOpener<'a> {
    backing: &'a Arc<SharedLogResources>,
    group: GroupId,
    purged: Option<Marker>,
    rows: BTreeMap<Index, SegmentRow>,
    /// The index after the last entry that is known to have been durable.
    mark: Option<Index>,
}

impl<'a> LogOpener<'a> {
    fn begin(backing: &'a Arc<SharedLogResources>, group: GroupId) -> io::Result<Self> {
        let state = &backing.state;
        let purged = state
            .get(Table::Purged, &group_key(group))?
            .map(|row| codec::decode(&row))
            .transpose()?;
        let mut rows = BTreeMap::new();
        for (key, row) in state.scan(Table::Catalogue, &group_key(group))? {
            let first = key.get(8..).and_then(|first| first.try_into().ok());
            let first = first.ok_or_else(|| corrupt("a catalogue key has the wrong length"))?;
            rows.insert(Index::new(u64::from_be_bytes(first)), codec::decode(&row)?);
        }
        Ok(Self { backing, group, purged, rows, mark: durable_mark(state, group)? })
    }

    fn finish(mut self) -> io::Result<Inner> {
        let segments = self.remaining()?;
        let mut catalogue = Catalogue::default();
        for (place, first) in segments.iter().enumerate() {
            self.open_segment(&mut catalogue, *first, segments.get(place + 1).copied())?;
        }
        self.check(&catalogue)?;
        Ok(self.inner(catalogue))
    }

    fn begin_index(&self) -> Index {
        self.purged.map_or(Index::ZERO, |purged| purged.first_kept())
    }

    /// Returns the segments that contain entries above the purge point, and removes the others.
    fn remaining(&mut self) -> io::Result<Vec<Index>> {
        let begin = self.begin_index();
        let segments = self.backing.engine.segments(self.group)?;
        let mut remaining = Vec::new();
        for (place, segment) in segments.iter().enumerate() {
            let end = match (segments.get(place + 1), self.rows.get(&segment.first)) {
                (Some(later), _) => Some(later.first),
                (None, Some(SegmentRow::Sealed(sealed))) => Some(sealed.end.position.index.next()),
                (None, _) => None,
            };
            if end.is_some_and(|end| end <= begin) {
                self.remove(segment.first)?;
            } else {
                remaining.push(segment.first);
            }
        }
        let lost = self.rows.iter().find(|(first, row)| {
            !remaining.contains(*first)
                && match row {
                    SegmentRow::Sealed(sealed) => sealed.end.position.index >= begin,
                    SegmentRow::Created { .. } => **first >= begin,
                    SegmentRow::Leaving { .. } => false,
                }
        });
        if let Some((first, _)) = lost {
            return Err(corrupt(format!("the segment that begins at index {first} is gone")));
        }
        Ok(remaining)
    }

    fn remove(&mut self, first: Index) -> io::Result<()> {
        self.backing.engine.remove(SegmentId { group: self.group, first })?;
        self.rows.remove(&first);
        self.backing.state.delete(Table::Catalogue, &row_key(self.group, first))
    }

    fn open_segment(
        &mut self,
        catalogue: &mut Catalogue,
        first: Index,
        later: Option<Index>,
    ) -> io::Result<()> {
        self.check_follows(catalogue, first)?;
        let base_offset = self.base_offset(catalogue, first)?;
        let segment = SegmentId { group: self.group, first };
        let engine = self.backing.engine.as_ref();
        if let Some(SegmentRow::Sealed(sealed)) = self.rows.get(&first) {
            engine.open_sealed(segment, base_offset).map_err(refused)?;
            catalogue.sealed.push_back(sealed.clone());
            return Ok(());
        }
        let durable = match later {
            Some(later) => later.previous(),
            None => self.mark.and_then(Index::previous),
        };
        let durable = durable.filter(|durable| *durable >= first);
        let known = Known { base_offset, durable };
        // Read the modification time before recovery writes to the file.
        let written_ms = engine.written_ms(segment)?.unwrap_or_else(|| self.backing.clock.now_ms());
        let headers = engine.recover(segment, known).map_err(refused)?;
        let mut active = ActiveSegmentMeta::with(first, base_offset, &headers);
        active.appended_ms = Some(written_ms);
        if later.is_some() {
            let sealed = active.seal().ok_or_else(|| {
                corrupt(format!("the segment that begins at index {first} is empty"))
            })?;
            self.note(first, &SegmentRow::Created { base_offset })?;
            self.note(first, &SegmentRow::Sealed(sealed.clone()))?;
            catalogue.sealed.push_back(sealed);
            return Ok(());
        }
        let is_below = |end: Marker| end.position.index < self.begin_index();
        let stale = active.end.map_or(first < self.begin_index(), is_below);
        if stale {
            return self.remove(first);
        }
        // After a process crash, the last writes may still be only in the page cache. Sync them now, because the frames
        // that follow will claim that they are durable.
        engine.barrier(&[segment])?;
        self.note(first, &SegmentRow::Created { base_offset })?;
        catalogue.active = Some(active);
        Ok(())
    }

    fn check_follows(&self, catalogue: &Catalogue, first: Index) -> io::Result<()> {
        let begin = self.begin_index();
        let (is_next, expected) = match catalogue.sealed.back() {
            Some(sealed) => {
                let next = sealed.end.position.index.next();
                (first == next, next)
            }
            None => (first <= begin, begin),
        };
        if is_next {
            return Ok(());
        }
        Err(corrupt(format!("entries from index {expected} to {first} are gone")))
    }

    fn base_offset(&self, catalogue: &Catalogue, first: Index) -> io::Result<Offset> {
        if let Some(sealed) = catalogue.sealed.back() {
            return Ok(sealed.end.next_offset);
        }
        // Prefer the purge point to the row, because the row may predate a truncation and later appends.
        match (self.rows.get(&first), self.purged) {
            (_, Some(purged)) if purged.first_kept() == first => Ok(purged.next_offset),
            (_, None) if first == Index::ZERO => Ok(Offset::ZERO),
            (
                Some(SegmentRow::Created { base_offset } | SegmentRow::Leaving { base_offset }),
                _,
            ) => Ok(*base_offset),
            (Some(SegmentRow::Sealed(sealed)), _) => Ok(sealed.base_offset),
            (None, _) => Err(corrupt(format!(
                "the base offset of the segment that begins at index {first} is unknown"
            ))),
        }
    }

    /// Rewrites a segment's row if it is missing or outdated. Once a purge point falls inside the segment, the row is
    /// the only record of its base offset.
    fn note(&self, first: Index, row: &SegmentRow) -> io::Result<()> {
        let value = codec::encode(row);
        let key = row_key(self.group, first);
        if key.len() + value.len() > State::ROW_BYTES_MAX || self.rows.get(&first) == Some(row) {
            return Ok(());
        }
        self.backing.state.put(Table::Catalogue, &key, &value)
    }

    /// Checks that no entry known to have been durable is missing from the end of the log.
    fn check(&self, catalogue: &Catalogue) -> io::Result<()> {
        let next = catalogue.last().map_or(self.begin_index(), |last| last.index.next());
        match self.mark.filter(|mark| *mark > next && *mark > self.begin_index()) {
            Some(mark) => Err(corrupt(format!("entries from index {next} to {mark} are gone"))),
            None => Ok(()),
        }
    }

    fn inner(&self, catalogue: Catalogue) -> Inner {
        let end = catalogue.active.as_ref().and_then(|active| active.end);
        let end = end.or_else(|| catalogue.sealed.back().map(|sealed| sealed.end)).or(self.purged);
        let next = end.map_or(Index::ZERO, |end| end.position.index.next());
        let mut terms = Terms::default();
        for sealed in &catalogue.sealed {
            terms.extend(&sealed.terms);
        }
        if let Some(active) = &catalogue.active {
            terms.extend(&active.terms);
        }
        terms.purge(self.begin_index());
        Inner {
            policy: FlushPolicy::default(),
            roll: Roll::default(),
            purged: self.purged,
            last: end.map(|end| end.position),
            next_offset: end.map_or(Offset::ZERO, |end| end.next_offset),
            terms,
            tail: TailCache::new(next, Arc::clone(&self.backing.budget)),
            marks: Watermarks::at(next),
            catalogue,
            generation: 0,
            cursors: VecDeque::new(),
        }
    }
}

/// Removes all data of a group. A marker row exists until the removal is complete, so that it can resume after a crash.
pub(crate) fn remove_group(engine: &dyn Engine, state: &State, group: GroupId) -> io::Result<()> {
    state.put(Table::Node, &removal_key(group), &[])?;
    state.durable_flush()?;
    engine.remove_group(group)?;
    let key = group_key(group);
    for table in [Table::Checkpoints, Table::Catalogue] {
        let rows = state.scan(table, &key)?;
        state.change(table, rows.into_iter().map(|(key, _)| (key, None)).collect())?;
    }
    for table in [Table::Votes, Table::Committed, Table::Purged] {
        state.delete(table, &key)?;
    }
    state.delete(Table::Node, &super::core::durable_key(group))?;
    // Delete the marker row last. sled preserves the order of writes.
    state.delete(Table::Node, &removal_key(group))?;
    state.durable_flush()
}

/// Returns the groups whose removal a crash interrupted.
pub(crate) fn half_removed(state: &State) -> io::Result<Vec<GroupId>> {
    let rows = state.scan(Table::Node, REMOVING)?;
    let group = |key: &[u8]| key.get(REMOVING.len()..).and_then(|group| group.try_into().ok());
    Ok(rows
        .iter()
        .filter_map(|(key, _)| group(key))
        .map(u64::from_be_bytes)
        .map(GroupId::new)
        .collect())
}

const REMOVING: &[u8] = b"removing/";

fn removal_key(group: GroupId) -> Vec<u8> {
    [REMOVING, &group_key(group)].concat()
}

fn refused(error: RecoverError) -> io::Error {
    match error {
        RecoverError::Io(error) => error,
        corrupt @ RecoverError::Corrupt { .. } => {
            io::Error::new(io::ErrorKind::InvalidData, corrupt.to_string())
        }
    }
}

fn corrupt(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}
