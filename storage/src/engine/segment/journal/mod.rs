//! The journal: one file that makes small writes to many segments durable with one sync.
//!
//! Without the journal, a barrier over many segments would sync each of their files. Instead, their
//! unsynced bytes are copied sequentially into the journal, and only the journal is synced. The
//! segments hold the same bytes in the page cache. When the journal is full, they are synced and
//! the journal starts a new lap from its beginning. Bytes that the segments lose in a power loss
//! are replayed from the journal at the next start.
//!
//! ```text
//!   write ──▶ segment files, in the page cache
//!   barrier ─▶ few bytes: the journal, one sync        many bytes: a sync of each file
//!   full ────▶ a sync of each file that is in the journal, then the next lap
//!   open ────▶ the journal is replayed into the segment files, then the next lap
//!   close ───▶ as when it is full, so that damage to the journal of a stopped node costs nothing
//! ```
//!
//! Code that modifies bytes that may be in the journal, as opposed to appending, must first settle
//! the segment. Settling syncs the file and ensures that its earlier journal records are never
//! replayed.

mod lap;
mod record;

use super::file::SegmentFile;
use super::frame::{ChecksumSeed, to_u64, to_usize};
use super::header::{FileHeader, FileHeaderOutcome};
use super::replay_target::ReplayTarget;
use super::scan::scan;
use super::search::FileSearch;
use crate::disk::{Disk, DiskFile};
use crate::engine::{KnownSegmentState, SegmentId};
use crate::finding::{Finding, LastStop, Restart};
use crate::{Fault, fault, planted};
use lap::Lap;
use parking_lot::Mutex;
use record::{
    JournalEntryKind, JournalHeader, JournalRecordBuilder, JournalSegmentEntry, Mark, PAGE_BYTES,
    RECORDS_POSITION, corrupt_journal, record_bytes,
};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum size of the journal, which is otherwise as large as a segment.
const BYTES_MAX: u64 = 8 << 20;
/// The minimum size of the journal.
const BYTES_MIN: u64 = 64 << 10;
/// The most bytes that a barrier of a few files copies to the journal. Above this, writing them
/// twice costs more than syncing each file.
const JOURNALED_BYTES_MAX: u64 = 256 << 10;
/// The largest average number of bytes per file that one barrier copies to the journal.
const BYTES_PER_FILE_MAX: u64 = 64 << 10;
/// Up to this average number of bytes per file, a barrier uses the journal whatever its total size,
/// because it saves one sync per file.
const SMALL_BYTES_PER_FILE: u64 = 16 << 10;
/// The space that barriers leave free, so that segments can still be settled when the journal is
/// full.
const RESERVED_BYTES: u64 = 4 * PAGE_BYTES;
/// The number of records after which the mark is updated, which costs one more page.
const RECORDS_PER_MARK: u64 = 16;

/// Returns whether copying `bytes` to the journal is cheaper than syncing `files` files.
fn is_worth_journaling(files: u64, bytes: u64) -> bool {
    bytes <= files.saturating_mul(SMALL_BYTES_PER_FILE)
        || bytes <= JOURNALED_BYTES_MAX.min(files.saturating_mul(BYTES_PER_FILE_MAX))
}

/// The journal of an engine.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    capacity: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The journal file, or `None` while it cannot be created, for example on a full disk.
    file: Option<Arc<dyn DiskFile>>,
    /// The length of the file when the lap began.
    file_bytes: u64,
    lap: u64,
    salt: u64,
    /// Whether the header of the next lap may be on disk although its sync failed. A replay would
    /// then ignore this lap, so it takes no more bytes.
    is_lap_superseded: bool,
    /// Whether the log has reported that this lap cannot end. Every barrier tries again.
    is_stuck_reported: bool,
    /// The file position of the next record.
    position: u64,
    /// The number of the next record.
    next_number: u64,
    /// The number of the last durable record, plus one.
    durable_end: u64,
    /// The segments that have bytes in this lap. Each holds its file until the file itself has been
    /// synced.
    segments: BTreeMap<SegmentId, Option<Arc<SegmentFile>>>,
}

impl Journal {
    /// Opens the journal in an engine's directory, and replays its records into the segments.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        path_of: impl Fn(SegmentId) -> PathBuf,
        prepare: impl Fn(ReplayTarget) -> io::Result<()>,
        restart: Restart,
    ) -> io::Result<(Self, Option<Finding>)> {
        let bytes = segment_bytes.clamp(BYTES_MIN, BYTES_MAX);
        let journal = Self { disk, dir: dir.to_owned(), capacity: bytes, state: Mutex::default() };
        let finding =
            journal.replay(path_of, prepare, restart).map_err(|error| journal.with_path(&error))?;
        journal.ensure_file(&mut journal.state.lock());
        Ok((journal, finding))
    }

    fn path(&self) -> PathBuf {
        self.dir.join("journal")
    }

    fn with_path(&self, error: &io::Error) -> io::Error {
        fault::with_message(error, format!("{}: {error}", self.path().display()))
    }

    fn replay(
        &self,
        path_of: impl Fn(SegmentId) -> PathBuf,
        prepare: impl Fn(ReplayTarget) -> io::Result<()>,
        restart: Restart,
    ) -> io::Result<Option<Finding>> {
        let file = self.open_if_present(&self.path())?;
        let mut content = file.as_deref().map(read_all).transpose()?.unwrap_or_default();
        let header = JournalHeader::read(&content)?;
        let read_segment = |segment, position, buffer: &mut [u8]| {
            // The record's checksum reveals a failure.
            drop(self.disk.open(&path_of(segment)).and_then(|file| file.read_at(position, buffer)));
        };
        let is_unused = restart.last_stop == LastStop::Unknown
            && content.iter().skip(to_usize(RECORDS_POSITION)).all(|byte| *byte == 0);
        let mut lap = match header {
            Some(header) => Lap::read(&mut content, header, &read_segment),
            None if is_unused => Lap::default(),
            None if file.is_none() => Lap::lost("the file is missing"),
            None => Lap::lost("neither of its two headers is intact"),
        };
        let has_gaps = lap.loss.is_some();
        let finding =
            match lap.loss.as_ref().or(lap.repaired.as_ref()).map(|it| corrupt_journal(it)) {
                Some(damage) if has_gaps && restart.last_stop != LastStop::Clean => {
                    Some(restart.accept(&damage.to_string())?)
                }
                Some(damage) => Some(Finding::repaired(format!("{damage}; no write is lost"))),
                None => None,
            };
        if planted!(JournalIgnored) {
            lap.records.clear();
        }
        for (segment, mut writes) in unsettled_writes(lap) {
            if let Some((seed, position, data)) = writes.last() {
                let end = position + to_u64(data.len());
                prepare(ReplayTarget { id: segment, path: path_of(segment), seed: *seed, end })?;
            }
            // The segment may have been removed after the record was written.
            if let Some(file) = self.open_if_present(&path_of(segment))?
                && let Some(seed) = seed_of(&file, segment)?
            {
                if has_gaps {
                    spare_intact_frames(&*file, &mut writes)?;
                }
                restore(&*file, seed, &writes)?;
            }
        }
        let Some(file) = file else { return Ok(finding) };
        if has_gaps {
            self.disk.rename(&self.path(), &self.path().with_extension("damaged"))?;
            return Ok(finding);
        }
        let mut state = self.state.lock();
        state.lap = header.map_or(0, |header| header.lap);
        state.file = Some(file);
        state.next_lap(self.capacity)?;
        Ok(finding)
    }

    fn open_if_present(&self, path: &Path) -> io::Result<Option<Arc<dyn DiskFile>>> {
        match self.disk.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Syncs the segments that have bytes in this lap, and starts an empty one.
    pub(super) fn end_lap(
        &self,
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.next_number == 0 {
            return Ok(());
        }
        sync(&state.segments.values().flatten().cloned().collect::<Vec<_>>())?;
        state.next_lap(self.capacity).map_err(|error| self.with_path(&error))
    }

    /// Makes the unsynced bytes of `files` durable through the journal, if they are small enough,
    /// and returns whether it did. `sync` is used to sync the segment files if the journal fills
    /// up.
    pub(super) fn try_commit(
        &self,
        files: &[Arc<SegmentFile>],
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let ranges: Vec<_> = files.iter().map(|file| (file, file.unsynced())).collect();
        let total: u64 = ranges.iter().map(|(_, range)| range.end - range.start).sum();
        let count = u64::try_from(files.len()).unwrap_or(u64::MAX);
        let needed = record_bytes(files.len(), total);
        if !is_worth_journaling(count, total) {
            return Ok(false);
        }
        files.iter().try_for_each(|file| file.check_health())?;
        let mut state = self.state.lock();
        if !self.ensure_file(&mut state)
            || state.is_lap_superseded
            || state.position + needed + RESERVED_BYTES > self.capacity
        {
            return Ok(false);
        }
        for file in files {
            // Register the file before writing, because a record may survive a crash even if its
            // sync fails.
            state.segments.insert(file.id, Some(Arc::clone(file)));
        }
        match state.write_ranges(&ranges) {
            Ok(()) => {}
            // The journal is sparse until it has been filled once, so it can run out of space. The
            // segment files already have space for these bytes, so sync them instead.
            Err(error) if Fault::of(&error) == Fault::NoSpace => return Ok(false),
            Err(error) => {
                for file in files {
                    file.poison();
                }
                return Err(self.with_path(&error));
            }
        }
        for (file, range) in &ranges {
            file.mark_synced(range.end);
        }
        self.restart_if_full(&mut state, sync);
        Ok(true)
    }

    /// Creates the journal file if it does not exist, and returns whether it exists afterwards.
    /// Without a journal, files are synced individually.
    fn ensure_file(&self, state: &mut State) -> bool {
        if state.file.is_some() {
            return true;
        }
        let created = self.disk.create(&self.path()).and_then(|file| {
            state.file = Some(file);
            state.next_lap(self.capacity)?;
            self.disk.sync_dir(&self.dir)
        });
        if let Err(error) = &created {
            tracing::warn!(%error, "cannot create the journal; files are synced individually for now");
            state.file = None;
            // Remove the incomplete file, which would otherwise be mistaken for a corrupt journal.
            drop(self.disk.remove(&self.path()));
        }
        created.is_ok()
    }

    /// Starts a new lap if the next barrier might not fit. This fails while any journaled file
    /// cannot be synced, because the journal holds the only durable copy of that file's bytes.
    fn restart_if_full(
        &self,
        state: &mut State,
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) {
        if state.file.is_none()
            || state.position + self.capacity / 4 + RESERVED_BYTES <= self.capacity
        {
            return;
        }
        let mut files: Vec<_> = state.segments.values().flatten().cloned().collect();
        if planted!(JournalReusedEarly) {
            files.clear();
        }
        if let Err(error) = sync(&files).and_then(|()| state.next_lap(self.capacity))
            && !std::mem::replace(&mut state.is_stuck_reported, true)
        {
            tracing::warn!(%error, "cannot restart the journal; files are synced individually");
        }
    }

    /// Records that `files` were fully synced.
    pub(super) fn mark_synced(
        &self,
        files: &[Arc<SegmentFile>],
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) {
        let mut state = self.state.lock();
        for file in files {
            // Keep the segment's entry, because its journal records would still be replayed.
            if let Some(entry) = state.segments.get_mut(&file.id) {
                entry.take_if(|entry| Arc::ptr_eq(entry, file));
            }
        }
        self.restart_if_full(&mut state, sync);
    }

    /// Syncs the file and marks its journal records as obsolete, so that they are never replayed.
    /// Call it before modifying existing bytes of the file.
    pub(super) fn settle(&self, file: &SegmentFile) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.segments.contains_key(&file.id) {
            return Ok(());
        }
        file.sync()?;
        self.write_settled(&mut state, file.id, file.seed)
    }

    fn write_settled(
        &self,
        state: &mut State,
        segment: SegmentId,
        seed: ChecksumSeed,
    ) -> io::Result<()> {
        if state.position + PAGE_BYTES > self.capacity {
            return Err(
                self.with_path(&corrupt_journal("it is full, and a file in it cannot be synced"))
            );
        }
        let entry = JournalSegmentEntry { segment, seed, kind: JournalEntryKind::Settled };
        let record =
            JournalRecordBuilder::new(state.lap, state.next_number, state.durable_end, &[entry]);
        state.write(record).map_err(|error| self.with_path(&error))?;
        state.segments.remove(&segment);
        Ok(())
    }

    /// Replays a segment's journal records into its file before the segment is recovered. After a
    /// failed sync, the journal may hold the only copy.
    pub(super) fn recover(&self, segment: SegmentId, file: &dyn DiskFile) -> io::Result<()> {
        let mut state = self.state.lock();
        let (true, Some(journal)) = (state.segments.contains_key(&segment), state.file.clone())
        else {
            return Ok(());
        };
        let journal_header = JournalHeader { lap: state.lap, salt: state.salt };
        let lap = Lap::read(&mut read_all(&*journal)?, journal_header, &|_, _, _| ());
        if let Some(reason) = &lap.loss {
            return Err(corrupt_journal(reason));
        }
        let writes = unsettled_writes(lap).remove(&segment).unwrap_or_default();
        let FileHeaderOutcome::Header(header) = FileHeader::read(file)? else { return Ok(()) };
        let seed = ChecksumSeed::from_salt(header.salt);
        restore(file, seed, &writes)?;
        self.write_settled(&mut state, segment, seed)
    }

    pub(super) fn exists(&self) -> bool {
        self.state.lock().file.is_some()
    }

    /// Returns the number of files that the journal has open, which is 0 or 1.
    pub(super) fn open_files(&self) -> usize {
        // The lock is held during syncs, and its holder has the file open or is creating it.
        usize::from(self.state.try_lock().is_none_or(|state| state.file.is_some()))
    }

    /// Releases the files of the segments for which `removed` returns true.
    pub(super) fn forget(&self, removed: impl Fn(SegmentId) -> bool) {
        self.state.lock().segments.retain(|segment, _| !removed(*segment));
    }
}

impl State {
    /// Starts a new lap, which invalidates all records of the previous one.
    fn next_lap(&mut self, capacity: u64) -> io::Result<()> {
        let (mut salt, _) = uuid::Uuid::new_v4().as_u64_pair();
        if planted!(JournalOldLap) {
            salt = 0;
        }
        let header = JournalHeader { lap: self.lap + 1, salt };
        let file = self.file.as_ref().expect("the journal file exists");
        self.file_bytes = file.len()?;
        if self.file_bytes < capacity {
            file.set_len(capacity)?;
            self.file_bytes = capacity;
        }
        self.is_lap_superseded = true;
        let write =
            |position, bytes: &[u8]| file.write_all_at(position, &mut [IoSlice::new(bytes)]);
        write(JournalHeader::position(header.lap), &header.encode())?;
        file.sync_data()?;
        write(JournalHeader::position(self.lap), &header.encode())?;
        write(Mark::POSITION, &Mark { file_bytes: self.file_bytes, durable_end: 0 }.encode(salt))?;
        file.sync_data()?;
        self.lap = header.lap;
        self.salt = header.salt;
        self.is_lap_superseded = false;
        self.is_stuck_reported = false;
        self.position = RECORDS_POSITION;
        self.next_number = 0;
        self.durable_end = 0;
        self.segments.clear();
        Ok(())
    }

    /// Copies the given byte range of each file into one journal record.
    fn write_ranges(&mut self, ranges: &[(&Arc<SegmentFile>, Range<u64>)]) -> io::Result<()> {
        let to_entry = |(file, range): &(&Arc<SegmentFile>, Range<u64>)| {
            let kind =
                JournalEntryKind::Bytes { position: range.start, len: range.end - range.start };
            JournalSegmentEntry { segment: file.id, seed: file.seed, kind }
        };
        let entries: Vec<JournalSegmentEntry> = ranges.iter().map(to_entry).collect();
        let mut record =
            JournalRecordBuilder::new(self.lap, self.next_number, self.durable_end, &entries);
        for (file, range) in ranges {
            record.add(range.end - range.start, |buffer| file.read_back(range.start, buffer))?;
        }
        self.write(record)
    }

    fn write(&mut self, builder: JournalRecordBuilder) -> io::Result<()> {
        let record = builder.finish(self.salt);
        let file = self.file.as_ref().expect("the journal file exists");
        let position = self.position;
        let number = self.next_number;
        // A record's position and number are never reused, even if the write fails.
        self.position += u64::try_from(record.len()).unwrap_or(u64::MAX);
        self.next_number += 1;
        file.write_all_at(position, &mut [IoSlice::new(&record)])?;
        if number % RECORDS_PER_MARK == 1 {
            let mark = Mark { file_bytes: self.file_bytes, durable_end: self.durable_end };
            file.write_all_at(Mark::POSITION, &mut [IoSlice::new(&mark.encode(self.salt))])?;
        }
        file.sync_data()?;
        self.durable_end = number + 1;
        Ok(())
    }
}

/// The journaled writes of one segment, each as the file's seed, a file position and the bytes.
type JournaledWrites = Vec<(ChecksumSeed, u64, Vec<u8>)>;

/// Returns the journaled writes that have not been settled, grouped by segment.
fn unsettled_writes(lap: Lap) -> BTreeMap<SegmentId, JournaledWrites> {
    let mut segments: BTreeMap<SegmentId, JournaledWrites> = BTreeMap::new();
    for (JournalSegmentEntry { segment, seed, kind }, data) in
        lap.records.into_iter().flat_map(|record| record.entries)
    {
        match kind {
            JournalEntryKind::Bytes { position, .. } => {
                segments.entry(segment).or_default().push((seed, position, data));
            }
            JournalEntryKind::Settled => {
                segments.entry(segment).or_default().retain(|(write_seed, ..)| *write_seed != seed);
            }
        }
    }
    segments.retain(|_, writes| !writes.is_empty());
    segments
}

/// Drops the parts of `writes` that the file's intact frames cover. A lost record may have settled
/// the file, and these frames may be newer.
fn spare_intact_frames(file: &dyn DiskFile, writes: &mut JournaledWrites) -> io::Result<()> {
    let FileHeaderOutcome::Header(header) = FileHeader::read(file)? else { return Ok(()) };
    let known = KnownSegmentState { base_offset: header.base_offset, durable: None };
    let intact = scan(file, ChecksumSeed::from_salt(header.salt), header.id.first, known)?;
    for (_, position, data) in writes {
        let covered = intact.extent.end.position.saturating_sub(*position);
        data.drain(..data.len().min(to_usize(covered)));
        *position += covered;
    }
    Ok(())
}

/// Returns the seed of a segment's file. A damaged file header must not cost the journaled writes.
fn seed_of(file: &Arc<dyn DiskFile>, segment: SegmentId) -> io::Result<Option<ChecksumSeed>> {
    if let Some(header) = FileHeader::read_corrected(&**file)? {
        return Ok((header.id == segment).then(|| ChecksumSeed::from_salt(header.salt)));
    }
    let search = FileSearch::open(Arc::clone(file), segment)?;
    Ok(search.as_ref().map(FileSearch::seed))
}

/// Writes `writes` to `file` and syncs it. Skips pieces that belong to a previous use of the file.
fn restore(file: &dyn DiskFile, seed: ChecksumSeed, writes: &JournaledWrites) -> io::Result<()> {
    let matching = writes.iter().filter(|(write_seed, ..)| *write_seed == seed);
    let mut is_changed = false;
    for (_, position, data) in matching {
        file.write_all_at(*position, &mut [IoSlice::new(data)])?;
        is_changed = true;
    }
    if is_changed { file.sync_data() } else { Ok(()) }
}

fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    file.read_to_vec(0, to_usize(file.len()?))
}
