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
//!   full ────▶ closed: in the background, a sync of each file in the journal, then the next lap
//!   open ────▶ the journal is replayed into the segment files, then the next lap
//!   close ───▶ as when it is full, so that damage to the journal of a stopped node costs nothing
//! ```
//!
//! A closed lap takes no bytes, so barriers sync their files meanwhile and never wait for it.
//!
//! Code that modifies bytes that may be in the journal, as opposed to appending, must first settle
//! the segment. Settling syncs the file and ensures that its earlier journal records are never
//! replayed. Code that gives a segment's name to another file must first release the segment. If
//! that file were lost, a replay would otherwise bring back the earlier one, with valid checksums.

mod lap;
mod record;
mod size;

pub(super) use size::JournalSize;
pub(crate) use size::{JournalLimits, is_worth_journaling};

use super::barrier::sync_each;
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
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use record::{
    CONFIRMATION, JournalEntryKind, JournalHeader, JournalRecordBuilder, JournalSegmentEntry, Mark,
    RECORDS_POSITION, corrupt_journal, record_bytes,
};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of records after which the mark is updated, which costs one more page.
const RECORDS_PER_MARK: u64 = 16;

/// The journal of an engine. Its locks are acquired in the order of the fields.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    size: JournalSize,
    syncs_max: usize,
    /// Held while files are synced to end a lap, so that the lap cannot change meanwhile.
    ending: Mutex<()>,
    /// Shared while a segment is removed. Until that is durable, a power loss can bring the file
    /// back, so the lap that holds its writes must not end.
    removals: RwLock<()>,
    /// Held during I/O on the journal.
    state: Mutex<State>,
    /// Never held during I/O, because every sync of a segment takes it.
    contents: Mutex<Contents>,
}

#[derive(Default)]
struct State {
    /// The journal file, or `None` while it cannot be created, for example on a full disk.
    file: Option<Arc<dyn DiskFile>>,
    /// The length of the file when the lap began.
    file_bytes: u64,
    lap: u64,
    salt: u64,
    /// The file position of the next record.
    position: u64,
    /// The number of the next record.
    next_number: u64,
    /// The number of the last durable record, plus one.
    durable_end: u64,
}

/// What the current lap holds.
#[derive(Default)]
struct Contents {
    /// The segments that have bytes in this lap, including removed ones.
    segments: BTreeMap<SegmentId, Claim>,
    /// Whether the lap takes no more bytes. It stays closed if the header of the next lap fails,
    /// because that header may be on disk, and a replay would then ignore this lap.
    is_closed: bool,
    /// Whether the log has reported that this lap cannot end. Every barrier tries again.
    is_stuck_reported: bool,
}

/// The file of a segment that has bytes in the current lap.
#[derive(Clone)]
struct Claim {
    seed: ChecksumSeed,
    /// The file, until it has been synced or removed.
    unsynced: Option<Arc<SegmentFile>>,
}

impl Journal {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        size: JournalSize,
        syncs_max: usize,
    ) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            size,
            syncs_max,
            ending: Mutex::default(),
            removals: RwLock::default(),
            state: Mutex::default(),
            contents: Mutex::default(),
        }
    }

    /// Replays the journal's records into the segments, and starts a lap.
    pub(super) fn open(
        &self,
        path_of: impl Fn(SegmentId) -> PathBuf,
        prepare: impl Fn(ReplayTarget) -> io::Result<()>,
        restart: Restart,
    ) -> io::Result<Option<Finding>> {
        let finding =
            self.replay(path_of, prepare, restart).map_err(|error| self.with_path(&error))?;
        self.ensure_file(&mut self.state.lock());
        Ok(finding)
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
            // Ignore a failed read, because the record's checksum then fails.
            drop(self.disk.open(&path_of(segment)).and_then(|file| file.read_at(position, buffer)));
        };
        // A new store has no journal, and a crash during its creation leaves one without a header.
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
            match lap.loss.as_ref().or(lap.repaired.as_ref()).map(|reason| corrupt_journal(reason))
            {
                // A clean stop has synced every segment, so only another stop can lose writes here.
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
        // A new lap invalidates the records, so it begins only after the segments are synced.
        state.next_lap(self.size.file_bytes)?;
        Ok(finding)
    }

    fn open_if_present(&self, path: &Path) -> io::Result<Option<Arc<dyn DiskFile>>> {
        match self.disk.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Makes the unsynced bytes of `files` durable through the journal, if they are small enough
    /// and the lap is open, and returns whether it did.
    pub(super) fn try_commit(&self, files: &[Arc<SegmentFile>]) -> io::Result<bool> {
        let ranges: Vec<_> = files.iter().map(|file| (file, file.unsynced())).collect();
        let total: u64 = ranges.iter().map(|(_, range)| range.end - range.start).sum();
        // Check for a closed lap before locking, because the thread that ends it may hold the lock.
        if !is_worth_journaling(files.len(), total) || self.is_lap_closed() {
            return Ok(false);
        }
        files.iter().try_for_each(|file| file.check_health())?;
        let mut state = self.state.lock();
        if !self.ensure_file(&mut state)
            || !self.size.has_room(state.position, record_bytes(files.len(), total), files.len())
            || !self.register(files)
        {
            return Ok(false);
        }
        let written = state.write_ranges(&ranges);
        self.close_if_full(&state);
        match written {
            Ok(()) => {}
            // The journal is sparse until it has been filled once, so it can run out of space. The
            // segment files already have space for these bytes, so sync them instead.
            Err(error) if Fault::of(&error) == Fault::NoSpace => return Ok(false),
            Err(error) => {
                for file in files {
                    file.poison(&error);
                }
                return Err(self.with_path(&error));
            }
        }
        for (file, range) in &ranges {
            file.mark_synced(range.end);
        }
        Ok(true)
    }

    /// Adds files to the lap, unless it is closed. This precedes their record, which may survive a
    /// crash even if its sync fails.
    fn register(&self, files: &[Arc<SegmentFile>]) -> bool {
        let mut contents = self.contents.lock();
        if !contents.is_closed {
            let claim = |file: &Arc<SegmentFile>| Claim {
                seed: file.seed,
                unsynced: Some(Arc::clone(file)),
            };
            contents.segments.extend(files.iter().map(|file| (file.id, claim(file))));
        }
        !contents.is_closed
    }

    fn close_if_full(&self, state: &State) {
        let mut contents = self.contents.lock();
        contents.is_closed |= self.size.is_lap_full(state.position, contents.segments.len());
    }

    /// Creates the journal file if it does not exist, and returns whether it exists afterwards.
    /// Without a journal, files are synced individually.
    fn ensure_file(&self, state: &mut State) -> bool {
        if state.file.is_some() {
            return true;
        }
        let created = self.disk.create(&self.path()).and_then(|file| {
            state.file = Some(file);
            state.next_lap(self.size.file_bytes)?;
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

    pub(super) fn is_lap_closed(&self) -> bool {
        self.contents.lock().is_closed
    }

    /// Takes one step towards the end of a closed lap, and returns whether another can follow.
    pub(super) fn advance_closed_lap(&self) -> bool {
        self.end_lap_step().unwrap_or_else(|error| {
            if !std::mem::replace(&mut self.contents.lock().is_stuck_reported, true) {
                tracing::warn!(%error, "cannot restart the journal; files are synced individually");
            }
            false
        })
    }

    /// Syncs the segments that have bytes in this lap, and starts an empty one.
    pub(super) fn end_lap(&self) -> io::Result<()> {
        {
            // Close the lap under this lock, because a barrier holds it from registering its files
            // until it has written its record.
            let state = self.state.lock();
            self.contents.lock().is_closed |= state.next_number > 0;
        }
        while self.end_lap_step()? {}
        Ok(())
    }

    /// Syncs the files of a closed lap and returns true, or starts the next lap if none is left.
    /// This fails while any file cannot be synced, because the journal holds the only durable copy
    /// of that file's bytes.
    fn end_lap_step(&self) -> io::Result<bool> {
        let _only_step = self.ending.lock();
        if !self.is_lap_closed() {
            return Ok(false);
        }
        let mut files: Vec<_> = {
            let _no_removal = self.removals.write();
            self.contents
                .lock()
                .segments
                .values()
                .filter_map(|claim| claim.unsynced.clone())
                .collect()
        };
        if planted!(JournalReusedEarly) {
            files.clear();
        }
        if !files.is_empty() {
            let sync = |file: &Arc<SegmentFile>| file.write_back().map(|()| self.mark_synced(file));
            return sync_each(&files, self.syncs_max, sync).map(|()| true);
        }
        let mut state = self.state.lock();
        state.next_lap(self.size.file_bytes).map_err(|error| self.with_path(&error))?;
        *self.contents.lock() = Contents::default();
        Ok(false)
    }

    /// Records that a sync of `file` has covered all its journaled bytes.
    pub(super) fn mark_synced(&self, file: &Arc<SegmentFile>) {
        // Keep the segment's entry, because its journal records would still be replayed.
        if let Some(claim) = self.contents.lock().segments.get_mut(&file.id) {
            claim.unsynced.take_if(|unsynced| Arc::ptr_eq(unsynced, file));
        }
    }

    fn has_records_of(&self, segment: SegmentId) -> bool {
        self.contents.lock().segments.contains_key(&segment)
    }

    /// Syncs the file and marks its journal records as obsolete, so that they are never replayed.
    /// Call it before modifying existing bytes of the file.
    pub(super) fn settle(&self, file: &SegmentFile) -> io::Result<()> {
        if !self.has_records_of(file.id) {
            return Ok(());
        }
        file.sync()?;
        self.write_settled(file.id, file.seed)
    }

    /// Marks the records of a segment's present or removed file as obsolete. Call it before another
    /// file takes the segment's name.
    pub(super) fn release(&self, segment: SegmentId) -> io::Result<()> {
        if planted!(CompactionUndone) {
            return Ok(());
        }
        let claim = self.contents.lock().segments.get(&segment).cloned();
        let Some(Claim { seed, unsynced }) = claim else { return Ok(()) };
        // Sync the present file before its records become obsolete, because a crash may leave it in
        // place.
        unsynced.map_or(Ok(()), |file| file.write_back())?;
        self.write_settled(segment, seed)
    }

    /// Marks the records of a segment whose file has all of them durably.
    fn write_settled(&self, segment: SegmentId, seed: ChecksumSeed) -> io::Result<()> {
        let mut state = self.state.lock();
        match self.contents.lock().segments.get_mut(&segment) {
            Some(claim) => claim.unsynced = None,
            // The lap has ended in the meantime.
            None => return Ok(()),
        }
        if !self.size.has_reserved_room(state.position) {
            drop(state);
            // There is no space for the record, so end the lap, which makes all its records
            // obsolete.
            return self.end_lap().map_err(|error| {
                let reason = format!("it is full, and a file in it cannot be synced: {error}");
                self.with_path(&corrupt_journal(&reason))
            });
        }
        let entry = JournalSegmentEntry { segment, seed, kind: JournalEntryKind::Settled };
        let record =
            JournalRecordBuilder::new(state.lap, state.next_number, state.durable_end, &[entry]);
        let written = state.write(record);
        self.close_if_full(&state);
        written.map_err(|error| self.with_path(&error))?;
        self.contents.lock().segments.remove(&segment);
        Ok(())
    }

    /// Replays a segment's journal records into its file before the segment is recovered. After a
    /// failed sync, the journal may hold the only copy.
    pub(super) fn recover(&self, segment: SegmentId, file: &dyn DiskFile) -> io::Result<()> {
        if !self.has_records_of(segment) {
            return Ok(());
        }
        let lap = {
            let state = self.state.lock();
            let Some(journal) = &state.file else { return Ok(()) };
            let journal_header = JournalHeader { lap: state.lap, salt: state.salt };
            Lap::read(&mut read_all(&**journal)?, journal_header, &|_, _, _| ())
        };
        if let Some(reason) = &lap.loss {
            return Err(corrupt_journal(reason));
        }
        let writes = unsettled_writes(lap).remove(&segment).unwrap_or_default();
        let FileHeaderOutcome::Header(header) = FileHeader::read(file)? else { return Ok(()) };
        let seed = ChecksumSeed::from_salt(header.salt);
        restore(file, seed, &writes)?;
        self.write_settled(segment, seed)
    }

    pub(super) fn exists(&self) -> bool {
        self.state.lock().file.is_some()
    }

    /// Returns the number of files that the journal has open, which is 0 or 1.
    pub(super) fn open_files(&self) -> usize {
        // Do not wait for the lock, which is held during syncs. Its holder has the file open or is
        // creating it.
        usize::from(self.state.try_lock().is_none_or(|state| state.file.is_some()))
    }

    /// Closes the files of the segments for which `removed` returns true. Hold the result until
    /// their removal is durable.
    pub(super) fn forget(&self, removed: impl Fn(SegmentId) -> bool) -> RwLockReadGuard<'_, ()> {
        let removal = self.removals.read();
        for (segment, claim) in &mut self.contents.lock().segments {
            claim.unsynced.take_if(|_| removed(*segment));
        }
        removal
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
        let write =
            |position, bytes: &[u8]| file.write_all_at(position, &mut [IoSlice::new(bytes)]);
        write(JournalHeader::position(header.lap), &header.encode())?;
        // The headers are synced one at a time, so that a power cut cannot tear both.
        file.sync_data()?;
        write(JournalHeader::position(self.lap), &header.encode())?;
        write(Mark::POSITION, &Mark { file_bytes: self.file_bytes, durable_end: 0 }.encode(salt))?;
        file.sync_data()?;
        self.lap = header.lap;
        self.salt = header.salt;
        self.position = RECORDS_POSITION;
        self.next_number = 0;
        self.durable_end = 0;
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
        // The next record overwrites this page, so it adds nothing to any sync. The record is
        // durable whether or not this write succeeds.
        let confirmation = JournalRecordBuilder::new(self.lap, CONFIRMATION, self.durable_end, &[]);
        drop(
            file.write_all_at(self.position, &mut [IoSlice::new(&confirmation.finish(self.salt))]),
        );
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
