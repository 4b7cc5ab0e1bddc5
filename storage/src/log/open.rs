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
//! | a last segment that is blank, or ends within a frame | rejected |
//!
//! A rejected log opens once [its damage is repaired](super::repair).

use super::catalogue::{ActiveSegmentMeta, Catalogue, SegmentRow};
use super::checkpoint::{ALL_INDEXES, drop_checkpoints};
use super::core::{Inner, LogCore, durable_mark, load_purged, load_rows, row_key};
use super::known_damage::KnownDamage;
use super::notes::{Note, load_note, remove_notes, store_note};
use super::packed::packs_key;
use super::shared::SharedLogResources;
use super::summaries::{load_batch_bytes, remove_summaries};
use super::tail_cache::TailCache;
use super::terms::Terms;
use super::watermarks::Watermarks;
use crate::engine::{Engine, KnownSegmentState, LastSync, ListedSegment, RecoverError, SegmentId};
use crate::fault::with_log_name;
use crate::state::group_key;
use crate::{FlushPolicy, GroupId, Index, Marker, Offset, Roll, State, Table, codec};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

impl LogCore {
    /// Opens a group's log, or an empty log if none exists. All messages logged in the meantime,
    /// including the engine's, are tagged with `name`.
    pub(crate) fn open(
        shared: &Arc<SharedLogResources<LogCore>>,
        group: GroupId,
        name: &str,
    ) -> io::Result<Arc<Self>> {
        let _span = tracing::error_span!("opening", log = name).entered();
        let inner = LogOpener::load(shared, group).and_then(LogOpener::finish);
        let inner = inner.map_err(|error| with_log_name(name, &error))?;
        let core = Arc::new(Self::new(group, name, Arc::clone(shared), inner));
        core.restore_damage()?;
        core.drop_checkpoints_beyond_the_log()?;
        core.truncate_record_counts(core.state().next_offset)?;
        core.truncate_aborts(core.state().next_offset)?;
        core.restore_packs()?;
        store_note::<Marker>(&shared.state, group, Note::ClosedAt, None)?;
        Ok(core)
    }
}

/// A log that is being opened.
struct LogOpener<'a> {
    shared: &'a Arc<SharedLogResources<LogCore>>,
    group: GroupId,
    purged: Option<Marker>,
    rows: BTreeMap<Index, SegmentRow>,
    /// The index after the last entry that is known to have been durable.
    durable_mark: Option<Index>,
}

impl<'a> LogOpener<'a> {
    fn load(shared: &'a Arc<SharedLogResources<LogCore>>, group: GroupId) -> io::Result<Self> {
        let state = &shared.state;
        let purged = load_purged(state, group)?;
        let rows = load_rows(state, group)?;
        let durable_mark = durable_mark(state, group)?;
        Ok(Self { shared, group, purged, rows, durable_mark })
    }

    fn finish(mut self) -> io::Result<Inner> {
        let segments = self.retain_live_segments()?;
        let mut catalogue = Catalogue::default();
        for (position, first) in segments.iter().enumerate() {
            self.open_segment(&mut catalogue, *first, segments.get(position + 1).copied())?;
        }
        self.check_durable_end(&catalogue)?;
        load_batch_bytes(&self.shared.state, self.group, &mut catalogue)?;
        Ok(self.build_inner(catalogue))
    }

    fn first_index(&self) -> Index {
        self.purged.map_or(Index::ZERO, |purged| purged.first_kept())
    }

    /// Returns the segments that contain entries above the purge point, and removes the others.
    fn retain_live_segments(&mut self) -> io::Result<Vec<Index>> {
        let log_start = self.first_index();
        let segments = self.shared.engine.segments(self.group)?;
        let mut remaining = Vec::new();
        for (position, segment) in segments.iter().enumerate() {
            let end = match (segments.get(position + 1), self.rows.get(&segment.first)) {
                (Some(next), _) => Some(next.first),
                (None, Some(SegmentRow::Sealed(sealed))) => Some(sealed.end.position.index.next()),
                (None, _) => None,
            };
            if end.is_some_and(|end| end <= log_start) {
                self.remove(segment.first)?;
            } else {
                remaining.push(segment.first);
            }
        }
        let missing = self.rows.iter().find(|(first, row)| {
            remaining.binary_search(first).is_err()
                && match row {
                    SegmentRow::Sealed(sealed) => sealed.end.position.index >= log_start,
                    SegmentRow::Created { .. } => **first >= log_start,
                    SegmentRow::Leaving { .. } => false,
                }
        });
        if let Some((first, _)) = missing {
            return Err(corrupt(format!("the segment that begins at index {first} is gone")));
        }
        Ok(remaining)
    }

    fn remove(&mut self, first: Index) -> io::Result<()> {
        self.shared.engine.remove(SegmentId { group: self.group, first })?;
        self.rows.remove(&first);
        self.shared.state.delete(Table::Catalogue, &row_key(self.group, first))
    }

    fn open_segment(
        &mut self,
        catalogue: &mut Catalogue,
        first: Index,
        next_first: Option<Index>,
    ) -> io::Result<()> {
        self.check_contiguous(catalogue, first)?;
        let base_offset = self.base_offset(catalogue, first)?;
        let segment = SegmentId { group: self.group, first };
        let engine = self.shared.engine.as_ref();
        if let Some(SegmentRow::Sealed(sealed)) = self.rows.get(&first) {
            engine.open_sealed(segment, base_offset).map_err(recover_to_io_error)?;
            catalogue.sealed.push_back(sealed.clone());
            return Ok(());
        }
        let durable = match next_first {
            Some(next_first) => next_first.previous(),
            None => self.durable_end(segment)?.previous(),
        };
        let durable = durable.filter(|durable| *durable >= first);
        let known = KnownSegmentState { base_offset, durable };
        if next_first.is_none() && self.has_lost_end(segment)? {
            return Err(corrupt(format!(
                "the segment that begins at index {first} has lost its end"
            )));
        }
        // Read the modification time before recovery writes to the file.
        let written_ms = engine.written_ms(segment)?.unwrap_or_else(|| self.shared.clock.now_ms());
        let headers = engine.recover(segment, known).map_err(recover_to_io_error)?;
        let mut active = ActiveSegmentMeta::from_headers(first, base_offset, &headers);
        active.appended_ms = Some(written_ms);
        if next_first.is_some() {
            let sealed = active.seal().ok_or_else(|| {
                corrupt(format!("the segment that begins at index {first} is empty"))
            })?;
            self.update_row(first, &SegmentRow::Created { base_offset })?;
            self.update_row(first, &SegmentRow::Sealed(sealed.clone()))?;
            catalogue.sealed.push_back(sealed);
            return Ok(());
        }
        let is_purged = |end: Marker| end.position.index < self.first_index();
        let stale = active.end.map_or(first < self.first_index(), is_purged);
        if stale {
            return self.remove(first);
        }
        // After a process crash, the last writes may still be only in the page cache. Sync them
        // now, because the frames that follow will claim that they are durable.
        engine.direct_barrier(&[segment])?;
        self.update_row(first, &SegmentRow::Created { base_offset })?;
        catalogue.active = Some(active);
        Ok(())
    }

    /// Returns the index after the last segment's entries that are known to have been durable. A
    /// doubt about later ones is stored first, because the recovery truncates its evidence.
    fn durable_end(&self, segment: SegmentId) -> io::Result<Index> {
        let state = &self.shared.state;
        let LastSync { confirmed, doubted } = self.shared.engine.last_sync(segment)?;
        if doubted.is_some() && doubted > load_note(state, self.group, Note::DoubtedEnd)? {
            store_note(state, self.group, Note::DoubtedEnd, doubted.as_ref())?;
        }
        Ok(confirmed.max(self.durable_mark.unwrap_or_default()))
    }

    /// Returns whether the last segment is visibly cut short. After a clean shutdown, the durable
    /// mark decides that more exactly.
    fn has_lost_end(&self, segment: SegmentId) -> io::Result<bool> {
        let closed_at: Option<Marker> = load_note(&self.shared.state, self.group, Note::ClosedAt)?;
        Ok(closed_at.is_none() && self.shared.engine.has_lost_end(segment)?)
    }

    fn check_contiguous(&self, catalogue: &Catalogue, first: Index) -> io::Result<()> {
        let log_start = self.first_index();
        let (is_next, expected) = match catalogue.sealed.back() {
            Some(sealed) => {
                let next = sealed.end.position.index.next();
                (first == next, next)
            }
            None => (first <= log_start, log_start),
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
        // Prefer the purge point to the row, because the row may predate a truncation and later
        // appends.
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

    /// Rewrites a segment's row if it is missing or outdated. Once a purge point falls inside the
    /// segment, the row is the only record of its base offset.
    fn update_row(&self, first: Index, row: &SegmentRow) -> io::Result<()> {
        let value = codec::encode(row);
        let key = row_key(self.group, first);
        if key.len() + value.len() > State::ROW_BYTES_MAX || self.rows.get(&first) == Some(row) {
            return Ok(());
        }
        self.shared.state.put(Table::Catalogue, &key, &value)
    }

    /// Checks that no entry known to have been durable is missing from the end of the log.
    fn check_durable_end(&self, catalogue: &Catalogue) -> io::Result<()> {
        let next = catalogue.last().map_or(self.first_index(), |last| last.index.next());
        match self.durable_mark.filter(|mark| *mark > next && *mark > self.first_index()) {
            Some(mark) => Err(corrupt(format!("entries from index {next} to {mark} are gone"))),
            None => Ok(()),
        }
    }

    fn build_inner(&self, catalogue: Catalogue) -> Inner {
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
        terms.purge(self.first_index());
        let next_offset = end.map_or(Offset::ZERO, |end| end.next_offset);
        Inner {
            policy: FlushPolicy::default(),
            roll: Roll::default(),
            purged: self.purged,
            last: end.map(|end| end.position),
            next_offset,
            plain_from: next_offset,
            terms,
            tail: TailCache::new(next, Arc::clone(&self.shared.budget)),
            watermarks: Watermarks::new(next),
            catalogue,
            packs: None,
            damage: KnownDamage::default(),
            generation: 0,
        }
    }
}

/// Removes all data of a group. A marker row exists until the removal is complete, so that it can
/// resume after a crash.
pub(crate) fn remove_group(engine: &dyn Engine, state: &State, group: GroupId) -> io::Result<()> {
    state.put(Table::Node, &removal_key(group), &[])?;
    state.durable_flush()?;
    engine.remove_group(group)?;
    let key = group_key(group);
    drop_checkpoints(state, group, ALL_INDEXES)?;
    let rows = state.scan(Table::Catalogue, &key)?;
    state.change(Table::Catalogue, rows.into_iter().map(|(key, _)| (key, None)).collect())?;
    let next_group = group.get().saturating_add(1).to_be_bytes();
    state.delete_range(Table::Aborts, key.as_slice()..next_group.as_slice())?;
    for table in [Table::Votes, Table::Committed, Table::Purged] {
        state.delete(table, &key)?;
    }
    state.delete(Table::Node, &super::core::durable_key(group))?;
    state.delete(Table::Node, &packs_key(group))?;
    remove_summaries(state, group)?;
    remove_notes(state, group)?;
    // Delete the marker row last. sled preserves the order of writes.
    state.delete(Table::Node, &removal_key(group))?;
    state.durable_flush()
}

/// Returns the row of a segment, unless a purge, a truncation or a removal may have deleted it.
pub(crate) fn listed_segment(
    state: &State,
    SegmentId { group, first }: SegmentId,
) -> io::Result<Option<ListedSegment>> {
    if load_purged(state, group)?.is_some_and(|purged| first <= purged.position.index)
        || state.get(Table::Node, &removal_key(group))?.is_some()
    {
        return Ok(None);
    }
    let row = state.get(Table::Catalogue, &row_key(group, first))?;
    Ok(match row.map(|row| codec::decode(&row)).transpose()? {
        Some(SegmentRow::Created { base_offset }) => {
            Some(ListedSegment { base_offset, is_sealed: false })
        }
        Some(SegmentRow::Sealed(sealed)) => {
            Some(ListedSegment { base_offset: sealed.base_offset, is_sealed: true })
        }
        Some(SegmentRow::Leaving { .. }) | None => None,
    })
}

/// Returns the groups whose removal a crash interrupted.
pub(crate) fn interrupted_removals(state: &State) -> io::Result<Vec<GroupId>> {
    let rows = state.scan(Table::Node, REMOVAL_PREFIX)?;
    let group =
        |key: &[u8]| key.get(REMOVAL_PREFIX.len()..).and_then(|group| group.try_into().ok());
    Ok(rows
        .iter()
        .filter_map(|(key, _)| group(key))
        .map(u64::from_be_bytes)
        .map(GroupId::new)
        .collect())
}

const REMOVAL_PREFIX: &[u8] = b"removing/";

fn removal_key(group: GroupId) -> Vec<u8> {
    [REMOVAL_PREFIX, &group_key(group)].concat()
}

fn recover_to_io_error(error: RecoverError) -> io::Error {
    match error {
        RecoverError::Io(error) => error,
        corrupt @ RecoverError::Corrupt { .. } => {
            io::Error::new(io::ErrorKind::InvalidData, corrupt.to_string())
        }
    }
}

fn corrupt(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
