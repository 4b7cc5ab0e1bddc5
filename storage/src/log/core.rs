//! The in-memory state of one log, and the updates that commit tasks make to it.
//!
//! There are two locks. `writer` serializes appends, truncations and purges, and is held even while
//! waiting for the queue. `inner` is held only briefly, never during disk I/O. Commit tasks
//! acquire only `inner`.

use super::catalogue::{Catalogue, SealedSegmentMeta, SegmentRow, TruncationEffect};
use super::known_damage::KnownDamage;
use super::op::LogKey;
use super::shared::SharedLogResources;
use super::tail_cache::TailCache;
use super::terms::Terms;
use super::watermarks::Watermarks;
use crate::fault::with_log_name;
use crate::hole::Hole;
use crate::pack::PackIndex;
use crate::state::group_key;
use crate::waiting::wait_for_disk;
use crate::{
    Fault, FlushPolicy, GroupId, Index, LogState, Marker, Offset, Position, Roll, State, Table,
    codec,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use thread_safe::ThreadSafe;

/// The index of packs that a log reads from, and the position of its entry.
#[derive(Clone)]
pub(super) struct ActivePacks {
    pub(super) position: Position,
    pub(super) index: Arc<PackIndex>,
}

/// The state of one log, shared by its readers and its writer.
#[derive(ThreadSafe)]
pub(crate) struct LogCore {
    group: GroupId,
    pub(super) key: LogKey,
    has_verified_batches: AtomicBool,
    /// The name of the log in log messages and errors.
    name: String,
    pub(super) shared: Arc<SharedLogResources<LogCore>>,
    pub(super) writer: Mutex<()>,
    /// Delays the removal of the log. A commit task cannot use `writer` for that, because an
    /// append holds it while it waits for the commit queue.
    removal: Mutex<()>,
    /// Never held during I/O, because runtime threads take it.
    inner: Mutex<Inner>,
    /// Held while damage is examined, so that concurrent readers share one survey.
    pub(super) surveying: Mutex<()>,
    failure: OnceLock<Failure>,
    /// The most recent failure to read entries that the log contains.
    unreadable: Mutex<Option<UnreadableEntries>>,
}

/// The reason why a log rejects all further operations.
struct Failure {
    reason: String,
    /// The category of the failure, or `None` if the log was removed.
    fault: Option<Fault>,
}

/// Entries that cannot be read.
struct UnreadableEntries {
    /// The first index of the segment that contains the entries.
    first: Index,
    reason: String,
    fault: Fault,
}

/// The mutable in-memory state of a log.
pub(super) struct Inner {
    pub(super) policy: FlushPolicy,
    pub(super) roll: Roll,
    pub(super) purged: Option<Marker>,
    /// The position of the last entry, or the purge point if the log is empty.
    pub(super) last: Option<Position>,
    pub(super) next_offset: Offset,
    /// Every batch from this offset on was appended since the log was opened, is unchanged, belongs
    /// to no transaction, and has a record at each of its offsets.
    pub(super) plain_from: Offset,
    pub(super) terms: Terms,
    pub(super) catalogue: Catalogue,
    pub(super) packs: Option<ActivePacks>,
    pub(super) tail: TailCache,
    pub(super) watermarks: Watermarks,
    pub(super) damage: KnownDamage,
    /// Incremented when entries are removed. A reader checks it after disk I/O to detect that it
    /// must start over.
    pub(super) generation: u64,
}

impl Inner {
    /// Returns the first index of the log.
    pub(super) fn first_index(&self) -> Index {
        self.purged.map_or(Index::ZERO, |marker| marker.first_kept())
    }

    /// Returns the index of the next entry to be appended.
    pub(super) fn next_index(&self) -> Index {
        self.last.map_or(Index::ZERO, |last| last.index.next())
    }

    /// Records that the batches below `end` may have gaps or belong to transactions.
    pub(super) fn end_plain_batches(&mut self, end: Offset) {
        self.plain_from = self.plain_from.max(end);
    }

    /// Returns the offset of the first record that is not in a pack.
    pub(super) fn first_offset(&self) -> Offset {
        self.purged.map_or(Offset::ZERO, |marker| marker.next_offset)
    }
}

impl LogCore {
    pub(super) fn new(
        group: GroupId,
        name: &str,
        shared: Arc<SharedLogResources<LogCore>>,
        inner: Inner,
    ) -> Self {
        Self {
            group,
            key: shared.next_log_key(),
            has_verified_batches: AtomicBool::new(false),
            name: name.to_owned(),
            shared,
            writer: Mutex::new(()),
            removal: Mutex::new(()),
            inner: Mutex::new(inner),
            surveying: Mutex::new(()),
            failure: OnceLock::new(),
            unreadable: Mutex::default(),
        }
    }

    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the name of the log in log messages and errors.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn assume_verified_batches(&self) {
        self.has_verified_batches.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_verified_batches(&self) -> bool {
        self.has_verified_batches.load(Ordering::Relaxed)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) fn lock_writer(&self) -> MutexGuard<'_, ()> {
        // Waiting for this lock counts as waiting for the disk, because a truncation or a purge
        // reads from the disk under it.
        self.writer.try_lock().unwrap_or_else(|| wait_for_disk(|| self.writer.lock()))
    }

    /// Excludes purges, truncations and the removal of the log, so that they delete a row only
    /// after the caller has written it. Readers continue.
    pub(super) fn lock_rows(&self) -> [MutexGuard<'_, ()>; 2] {
        [self.lock_writer(), self.removal.lock()]
    }

    pub(super) fn state(&self) -> LogState {
        let inner = self.lock();
        let flushed = inner.watermarks.flushed().previous();
        LogState {
            purged: inner.purged,
            last: inner.last,
            flushed: flushed.filter(|flushed| *flushed >= inner.first_index()),
            next_offset: inner.next_offset,
        }
    }

    /// Returns the reason why the log has failed, if it has.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(|failure| failure.reason.as_str())
    }

    /// Returns the category of the log's failure or, if it has not failed, of the last failed read.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let unreadable = || {
            let last = self.unreadable().as_ref().map(|unreadable| unreadable.fault);
            // A later error of another kind must not hide damage that is still to be healed.
            last.map(|last| if self.lock().damage.is_empty() { last } else { Fault::Damaged })
        };
        self.failure.get().map_or_else(unreadable, |failure| failure.fault)
    }

    /// Returns the last non-transient read error, if the log still contains the affected segment.
    pub(super) fn corruption(&self) -> Option<String> {
        let unreadable = self.unreadable();
        let inner = self.lock();
        let reason = unreadable
            .as_ref()
            .filter(|it| !it.fault.is_transient() && inner.catalogue.has_segment(it.first))
            .map(|entries| entries.reason.clone());
        let damage = inner.damage.damage();
        match reason {
            reason if damage.is_empty() => reason,
            Some(reason) => Some(format!("{damage} ({reason})")),
            None => Some(damage.to_string()),
        }
    }

    /// Records the holes that a survey has found in the segment that begins at `first`.
    pub(super) fn record_holes(&self, first: Index, holes: Vec<Hole>) {
        let mut unreadable = self.unreadable();
        if !holes.is_empty() && unreadable.is_none() {
            let reason = format!(
                "log of {}: the segment that begins at index {first} is incomplete",
                self.name
            );
            *unreadable = Some(UnreadableEntries { first, reason, fault: Fault::Damaged });
            self.shared.totals.record_fault(Fault::Damaged);
        }
        let mut inner = self.lock();
        // The holes may be filled with stand-ins or compacted batches, which are not plain.
        if let Some(last) = holes.last() {
            inner.end_plain_batches(last.offsets.end);
        }
        inner.damage.set_holes(first, holes);
    }

    /// Clears the log's fault once all its damage is repaired or purged.
    pub(super) fn forget_repaired_damage(&self) {
        self.unreadable().take_if(|it| it.fault == Fault::Damaged && self.lock().damage.is_empty());
    }

    /// Returns the error of a read that begins in a known hole.
    pub(super) fn hole_error(&self, hole: &Hole) -> io::Error {
        let cause = self
            .unreadable()
            .as_ref()
            .filter(|it| it.first == hole.segment)
            .map(|entries| entries.reason.clone());
        let cause = cause.unwrap_or_else(|| format!("log of {}", self.name));
        crate::fault::damaged(format!("{cause}: {hole}"), hole.offsets.clone())
    }

    /// Records a failed read, and returns the error to report to the reader.
    pub(super) fn record_read_failure(&self, first: Index, error: &io::Error) -> io::Error {
        // The files of a removed log disappear under its readers, which says nothing about the
        // disk.
        if let Some(Failure { reason, fault: None }) = self.failure.get() {
            return io::Error::other(reason.clone());
        }
        let error = with_log_name(&self.name, error);
        let fault = Fault::of(&error);
        let reason = error.to_string();
        self.shared.totals.record_fault(fault);
        if fault == Fault::Damaged {
            self.lock().damage.suspects.insert(first);
        }
        let previous = self.unreadable().replace(UnreadableEntries { first, reason, fault });
        if previous.is_none_or(|previous| previous.first != first || previous.fault != fault) {
            let group = self.group.get();
            let fault = fault.name();
            tracing::error!(group, fault, "cannot read the {error}");
        }
        error
    }

    fn unreadable(&self) -> MutexGuard<'_, Option<UnreadableEntries>> {
        self.unreadable.lock()
    }

    /// Marks the log as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, error: &io::Error) {
        let reason = format!("log of {} is broken: {error}", self.name);
        let fault = Fault::of(error);
        if self.failure.set(Failure { reason: reason.clone(), fault: Some(fault) }).is_ok() {
            self.shared.totals.record_fault(fault);
            let group = self.group.get();
            let fault = fault.name();
            if self.shared.failure().is_none() {
                tracing::error!(group, fault, "{reason}");
            } else {
                // The whole node is stopping, and it logs the reason once.
                tracing::debug!(group, fault, "{reason}");
            }
        }
    }

    /// Fails this log and the whole node, which cannot persist votes or purge points without the
    /// state store.
    pub(crate) fn fail_node(&self, error: &io::Error) {
        self.shared.fail(Fault::of(error), error.to_string());
        self.fail(&with_log_name(self.name(), error));
    }

    /// Closes a log that is being removed.
    pub(crate) fn mark_removed(&self) {
        let _removal = self.removal.lock();
        let reason = format!("log of {} was removed", self.name);
        drop(self.failure.set(Failure { reason, fault: None }));
        let mut inner = self.lock();
        let next = inner.next_index();
        inner.tail.reset(next);
        inner.generation += 1;
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            Some(Failure { reason, fault: Some(fault) }) => Err(fault.error(reason)),
            Some(Failure { reason, fault: None }) => Err(io::Error::other(reason.clone())),
            None => self.shared.check(),
        }
    }
}

/// Progress updates from commit tasks.
impl LogCore {
    pub(crate) fn mark_written(&self, next: Index) {
        let mut inner = self.lock();
        inner.watermarks.write(next);
        let written = inner.watermarks.written();
        inner.tail.evict_excess(written);
    }

    pub(crate) fn mark_synced(&self, next: Index) {
        self.lock().watermarks.sync(next);
    }

    pub(crate) fn mark_flushed(&self, next: Index) {
        self.lock().watermarks.flush(next);
    }

    pub(crate) fn mark_truncated(&self) {
        self.lock().watermarks.complete_truncation();
    }

    /// Evicts the cached entries below `below` that have already been written.
    pub(crate) fn evict(&self, below: Index) {
        let mut inner = self.lock();
        let below = below.min(inner.watermarks.written());
        inner.tail.evict(below);
    }
}

/// The state rows that commit tasks write for a log. Only the rows of a truncation are
/// flushed here.
impl LogCore {
    pub(crate) fn record_created(&self, first: Index, base_offset: Offset) -> io::Result<()> {
        self.put_row(first, &SegmentRow::Created { base_offset })
    }

    /// Records that a segment is durable and sealed. If it has too many terms to fit in a row, the
    /// row stays `Created` and the segment is scanned at the next start.
    pub(crate) fn record_sealed(&self, sealed: &SealedSegmentMeta) -> io::Result<()> {
        self.put_batch_bytes(sealed)?;
        self.put_row(sealed.first, &SegmentRow::Sealed(sealed.clone()))
    }

    /// Durably retracts the durability claims and catalogue rows for entries from `next` onwards. A
    /// stale claim would make recovery reject the log, and a stale row would describe entries that
    /// no longer exist.
    pub(crate) fn record_truncation(
        &self,
        next: Index,
        truncation: &TruncationEffect,
    ) -> io::Result<()> {
        let state = &self.shared.state;
        let lowers_mark = durable_mark(state, self.group)?.is_some_and(|mark| mark > next);
        if lowers_mark {
            put_durable_mark(state, self.group, next)?;
        }
        let leaving = |(first, base_offset): &(Index, Offset)| {
            let row = SegmentRow::Leaving { base_offset: *base_offset };
            (row_key(self.group, *first), Some(codec::encode(&row)))
        };
        let mut changes: Vec<_> = truncation.remove.iter().map(leaving).collect();
        if let Some(sealed) = &truncation.sealed {
            let row = codec::encode(&SegmentRow::Created { base_offset: sealed.base_offset });
            changes.push((row_key(self.group, sealed.first), Some(row)));
        }
        if changes.is_empty() && !lowers_mark {
            return Ok(());
        }
        state.change(Table::Catalogue, changes)?;
        state.durable_flush()
    }

    /// Records the purge point. No segment below it may be removed until this row is durable.
    pub(crate) fn record_purged(&self, marker: &Marker) -> io::Result<()> {
        let key = group_key(self.group);
        self.shared.state.put(Table::Purged, &key, &codec::encode(marker))?;
        self.purge_summaries(marker)
    }

    pub(crate) fn record_removed(&self, removed: &[Index]) -> io::Result<()> {
        let rows = removed.iter().map(|first| (row_key(self.group, *first), None)).collect();
        self.shared.state.change(Table::Catalogue, rows)
    }

    /// Records the vote. Also records the log's durable index, because the state store is about to
    /// be flushed anyway.
    pub(crate) fn record_vote(&self, vote: &[u8]) -> io::Result<()> {
        self.shared.state.put(Table::Votes, &group_key(self.group), vote)?;
        self.record_durable()
    }

    /// Records the index up to which the log is durable.
    pub(crate) fn record_durable(&self) -> io::Result<()> {
        let durable = self.lock().watermarks.durable();
        put_durable_mark(&self.shared.state, self.group, durable)
    }

    pub(super) fn put_row(&self, first: Index, row: &SegmentRow) -> io::Result<()> {
        let key = row_key(self.group, first);
        let value = codec::encode(row);
        if key.len() + value.len() > State::ROW_BYTES_MAX {
            return Ok(());
        }
        self.shared.state.put(Table::Catalogue, &key, &value)
    }
}

/// Returns the purge point of a log.
pub(super) fn load_purged(state: &State, group: GroupId) -> io::Result<Option<Marker>> {
    state.get(Table::Purged, &group_key(group))?.map(|row| codec::decode(&row)).transpose()
}

/// Returns the catalogue rows of a log, by the first index of their segment.
pub(super) fn load_rows(state: &State, group: GroupId) -> io::Result<BTreeMap<Index, SegmentRow>> {
    let mut rows = BTreeMap::new();
    for (key, row) in state.scan(Table::Catalogue, &group_key(group))? {
        let first = key.get(8..).and_then(|first| first.try_into().ok()).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "a catalogue key has the wrong length")
        })?;
        rows.insert(Index::new(u64::from_be_bytes(first)), codec::decode(&row)?);
    }
    Ok(rows)
}

/// Returns the key of a segment's catalogue row.
pub(super) fn row_key(group: GroupId, first: Index) -> Vec<u8> {
    [group_key(group), first.get().to_be_bytes()].concat()
}

/// Returns the key of the row that records the index up to which a log is known to be durable.
pub(super) fn durable_key(group: GroupId) -> Vec<u8> {
    [b"durable/".as_slice(), &group_key(group)].concat()
}

/// Returns the index after the last entry that is known to have been durable.
pub(super) fn durable_mark(state: &State, group: GroupId) -> io::Result<Option<Index>> {
    let row = state.get(Table::Node, &durable_key(group))?;
    row.map(|row| codec::decode(&row)).transpose()
}

pub(super) fn put_durable_mark(state: &State, group: GroupId, next: Index) -> io::Result<()> {
    state.put(Table::Node, &durable_key(group), &codec::encode(&next))
}
