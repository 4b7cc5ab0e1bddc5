//! The journal: one file that makes small writes to many segments durable with one sync.
//!
//! Without the journal, a barrier over many segments would sync each of their files. Instead, their unsynced bytes are
//! copied sequentially into the journal, and only the journal is synced. The segments hold the same bytes in the page
//! cache. When the journal is full, they are synced and the journal starts a new lap from its beginning. Bytes that the
//! segments lose in a power loss are replayed from the journal at the next start.
//!
//! ```text
//!   write ──▶ segment files, in the page cache
//!   barrier ─▶ few bytes: the journal, one sync        many bytes: a sync of each file
//!   full ────▶ a sync of each file that is in the journal, then the next lap
//!   open ────▶ the journal is replayed into the segment files, then the next lap
//! ```
//!
//! Code that modifies bytes that may be in the journal, as opposed to appending, must first settle the segment.
//! Settling syncs the file and ensures that its earlier journal records are never replayed.

mod record;

use super::file::SegmentFile;
use super::frame::ChecksumSeed;
use super::header::{FileHeader, FileHeaderOutcome};
use crate::disk::{Disk, DiskFile};
use crate::engine::SegmentId;
use crate::{Fault, fault, planted};
use parking_lot::Mutex;
use record::{
    JournalEntryKind, JournalHeader, JournalRecordBuilder, JournalSegmentEntry, PAGE_BYTES,
    RECORDS_AT, damaged, read_records, record_bytes,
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
/// The most bytes that one barrier copies to the journal. Above this, writing them twice costs more than syncing each
/// file.
const GATHERED_BYTES_MAX: u64 = 256 << 10;
/// The largest average number of bytes per file that one barrier copies to the journal.
const BYTES_PER_FILE_MAX: u64 = 64 << 10;
/// The space that barriers leave free, so that segments can still be settled when the journal is full.
const RESERVED_BYTES: u64 = 4 * PAGE_BYTES;

/// The journal of an engine.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The journal file, or `None` while it cannot be created, for example on a full disk.
    file: Option<Arc<dyn DiskFile>>,
    lap: u64,
    salt: u64,
    /// The file position of the next record.
    at: u64,
    /// The number of the next record.
    number: u64,
    /// The number of the last durable record, plus one.
    after: u64,
    /// The segments that have bytes in this lap. Each holds its file until the file itself has been synced.
    held: BTreeMap<SegmentId, Option<Arc<SegmentFile>>>,
}

impl Journal {
    /// Opens the journal in an engine's directory, and replays its records into the segments.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        path_of: impl Fn(SegmentId) -> PathBuf,
    ) -> io::Result<Self> {
        let bytes = segment_bytes.clamp(BYTES_MIN, BYTES_MAX);
        let journal = Self { disk, dir: dir.to_owned(), bytes, state: Mutex::default() };
        match journal.disk.open(&journal.path()) {
            Ok(file) => journal.replay(file, path_of).map_err(|error| journal.named(&error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                journal.make(&mut journal.state.lock());
            }
            Err(error) => return Err(error),
        }
        Ok(journal)
    }

    fn path(&self) -> PathBuf {
        self.dir.join("journal")
    }

    fn named(&self, error: &io::Error) -> io::Error {
        fault::named(error, format!("{}: {error}", self.path().display()))
    }

    fn replay(
        &self,
        file: Arc<dyn DiskFile>,
        path_of: impl Fn(SegmentId) -> PathBuf,
    ) -> io::Result<()> {
        let content = content(&*file)?;
        let mut state = self.state.lock();
        if let Some(head) = JournalHeader::read(&content)? {
            state.lap = head.lap;
            let segments =
                if planted!(JournalIgnored) { BTreeMap::new() } else { left(&content, head)? };
            for (segment, pieces) in &segments {
                match self.disk.open(&path_of(*segment)) {
                    Ok(file) => restore(&*file, *segment, pieces)?,
                    // The segment was removed after the record was written.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            if !segments.is_empty() {
                let count = segments.len();
                tracing::debug!(count, "replayed the journal into its segments");
            }
        }
        state.file = Some(file);
        state.next_lap()
    }

    /// Makes the unsynced bytes of `files` durable through the journal, if they are small enough, and returns whether
    /// it did. `sync` is used to sync the segment files if the journal fills up.
    pub(super) fn gather(
        &self,
        files: &[Arc<SegmentFile>],
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let spans: Vec<_> = files.iter().map(|file| (file, file.unsynced())).collect();
        let total: u64 = spans.iter().map(|(_, span)| span.end - span.start).sum();
        let count = u64::try_from(files.len()).unwrap_or(u64::MAX);
        let needed = record_bytes(files.len(), total);
        if total > GATHERED_BYTES_MAX.min(count.saturating_mul(BYTES_PER_FILE_MAX)) {
            return Ok(false);
        }
        files.iter().try_for_each(|file| file.check_health())?;
        let mut state = self.state.lock();
        if !self.make(&mut state) || state.at + needed + RESERVED_BYTES > self.bytes {
            return Ok(false);
        }
        for file in files {
            // Register the file before writing, because a record may survive a crash even if its sync fails.
            state.held.insert(file.id, Some(Arc::clone(file)));
        }
        match state.write_spans(&spans) {
            Ok(()) => {}
            // The journal is sparse until it has been filled once, so it can run out of space. The segment files
            // already have space for these bytes, so sync them instead.
            Err(error) if Fault::of(&error) == Fault::NoSpace => return Ok(false),
            Err(error) => {
                for file in files {
                    file.poison();
                }
                return Err(self.named(&error));
            }
        }
        for (file, span) in &spans {
            file.synced_to(span.end);
        }
        self.renew(&mut state, sync);
        Ok(true)
    }

    /// Creates the journal file if it does not exist, and returns whether it exists afterwards. Without a journal,
    /// files are synced individually.
    fn make(&self, state: &mut State) -> bool {
        if state.file.is_some() {
            return true;
        }
        let made = self.disk.create(&self.path()).and_then(|file| {
            file.set_len(self.bytes)?;
            state.file = Some(file);
            state.next_lap()?;
            self.disk.sync_dir(&self.dir)
        });
        if let Err(error) = &made {
            tracing::warn!(%error, "cannot create the journal; files are synced individually for now");
            state.file = None;
            // Remove the incomplete file, which would otherwise be mistaken for a corrupt journal.
            drop(self.disk.remove(&self.path()));
        }
        made.is_ok()
    }

    /// Starts a new lap if the next barrier might not fit. This fails while any journaled file cannot be synced,
    /// because the journal holds the only durable copy of that file's bytes.
    fn renew(&self, state: &mut State, sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>) {
        if state.file.is_none() || state.at + self.bytes / 4 + RESERVED_BYTES <= self.bytes {
            return;
        }
        let held: Vec<_> = state
            .held
            .values()
            .flatten()
            .filter(|_| !planted!(JournalReusedEarly))
            .cloned()
            .collect();
        if let Err(error) = sync(&held).and_then(|()| state.next_lap()) {
            tracing::warn!(%error, "cannot restart the journal; files are synced individually");
        }
    }

    /// Records that `files` were fully synced.
    pub(super) fn synced(
        &self,
        files: &[Arc<SegmentFile>],
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) {
        let mut state = self.state.lock();
        for file in files {
            // Keep the segment's entry, because its journal records would still be replayed.
            if let Some(held) = state.held.get_mut(&file.id) {
                held.take_if(|held| Arc::ptr_eq(held, file));
            }
        }
        self.renew(&mut state, sync);
    }

    /// Syncs the file and marks its journal records as obsolete, so that they are never replayed. Call it before
    /// modifying existing bytes of the file.
    pub(super) fn settle(&self, file: &SegmentFile) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.held.contains_key(&file.id) {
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
        if state.at + PAGE_BYTES > self.bytes {
            return Err(self.named(&damaged("it is full, and a file in it cannot be synced")));
        }
        let piece = JournalSegmentEntry { segment, seed, what: JournalEntryKind::Settled };
        let draft = JournalRecordBuilder::new(state.lap, state.number, state.after, &[piece]);
        state.write(draft).map_err(|error| self.named(&error))?;
        state.held.remove(&segment);
        Ok(())
    }

    /// Replays a segment's journal records into its file before the segment is recovered. After a failed sync, the
    /// journal may hold the only copy.
    pub(super) fn recover(&self, segment: SegmentId, file: &dyn DiskFile) -> io::Result<()> {
        let mut state = self.state.lock();
        let (true, Some(journal)) = (state.held.contains_key(&segment), state.file.clone()) else {
            return Ok(());
        };
        let head = JournalHeader { lap: state.lap, salt: state.salt };
        let pieces = left(&content(&*journal)?, head)?.remove(&segment).unwrap_or_default();
        restore(file, segment, &pieces)?;
        match FileHeader::read(file)? {
            FileHeaderOutcome::Header(header) => {
                self.write_settled(&mut state, segment, ChecksumSeed::of(header.salt))
            }
            FileHeaderOutcome::Nothing | FileHeaderOutcome::Damaged(_) => Ok(()),
        }
    }

    /// Returns the number of files that the journal has open, which is 0 or 1.
    pub(super) fn open_files(&self) -> usize {
        usize::from(self.state.lock().file.is_some())
    }

    /// Releases the files of the segments for which `removed` returns true.
    pub(super) fn forget(&self, removed: impl Fn(SegmentId) -> bool) {
        self.state.lock().held.retain(|segment, _| !removed(*segment));
    }
}

impl State {
    /// Starts a new lap, which invalidates all records of the previous one.
    fn next_lap(&mut self) -> io::Result<()> {
        let (salt, _) = uuid::Uuid::new_v4().as_u64_pair();
        let salt = if planted!(JournalOldLap) { 0 } else { salt };
        let head = JournalHeader { lap: self.lap + 1, salt };
        let file = self.file.as_ref().expect("the journal file exists");
        file.write_all_at(JournalHeader::place(head.lap), &mut [IoSlice::new(&head.encode())])?;
        file.sync_data()?;
        (self.lap, self.salt) = (head.lap, head.salt);
        (self.at, self.number, self.after) = (RECORDS_AT, 0, 0);
        self.held.clear();
        Ok(())
    }

    /// Copies the given byte range of each file into one journal record.
    fn write_spans(&mut self, spans: &[(&Arc<SegmentFile>, Range<u64>)]) -> io::Result<()> {
        let piece = |(file, span): &(&Arc<SegmentFile>, Range<u64>)| {
            let what = JournalEntryKind::Bytes { at: span.start, len: span.end - span.start };
            JournalSegmentEntry { segment: file.id, seed: file.seed, what }
        };
        let pieces: Vec<JournalSegmentEntry> = spans.iter().map(piece).collect();
        let mut draft = JournalRecordBuilder::new(self.lap, self.number, self.after, &pieces);
        for (file, span) in spans {
            draft.add(span.end - span.start, |to| file.read_back(span.start, to))?;
        }
        self.write(draft)
    }

    fn write(&mut self, draft: JournalRecordBuilder) -> io::Result<()> {
        let record = draft.finish(self.salt);
        let file = self.file.as_ref().expect("the journal file exists");
        let (at, number) = (self.at, self.number);
        // A record's position and number are never reused, even if the write fails.
        self.at += u64::try_from(record.len()).unwrap_or(u64::MAX);
        self.number += 1;
        file.write_all_at(at, &mut [IoSlice::new(&record)])?;
        file.sync_data()?;
        self.after = number + 1;
        Ok(())
    }
}

/// The journaled writes of one segment, each as the file's seed, a file position and the bytes.
type JournaledWrites = Vec<(ChecksumSeed, u64, Vec<u8>)>;

/// Returns the journaled writes that have not been settled, grouped by segment.
fn left(content: &[u8], head: JournalHeader) -> io::Result<BTreeMap<SegmentId, JournaledWrites>> {
    let mut segments: BTreeMap<SegmentId, JournaledWrites> = BTreeMap::new();
    let records = read_records(content, head)?;
    for (JournalSegmentEntry { segment, seed, what }, data) in
        records.into_iter().flat_map(|record| record.pieces)
    {
        match what {
            JournalEntryKind::Bytes { at, .. } => {
                segments.entry(segment).or_default().push((seed, at, data));
            }
            JournalEntryKind::Settled => {
                segments.entry(segment).or_default().retain(|(of, ..)| *of != seed);
            }
        }
    }
    segments.retain(|_, pieces| !pieces.is_empty());
    Ok(segments)
}

/// Writes `pieces` to `file` and syncs it. Skips pieces that belong to a different segment or to a previous use of the
/// file.
fn restore(file: &dyn DiskFile, segment: SegmentId, pieces: &JournaledWrites) -> io::Result<()> {
    let FileHeaderOutcome::Header(header) = FileHeader::read(file)? else { return Ok(()) };
    let seed = ChecksumSeed::of(header.salt);
    let own = pieces.iter().filter(|(of, ..)| header.id == segment && *of == seed);
    let mut is_changed = false;
    for (_, at, data) in own {
        file.write_all_at(*at, &mut [IoSlice::new(data)])?;
        is_changed = true;
    }
    if is_changed { file.sync_data() } else { Ok(()) }
}

fn content(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    file.read_to_vec(0, super::frame::in_memory(file.len()?))
}
