//! The journal: one file that makes small writes to many segments durable with one sync.
//!
//! A barrier over many segments would sync each of their files. Instead, what of them is not synced yet is written once more, one
//! after the other, into the journal, and that is synced. The segments have the same bytes in the page cache; they are synced once
//! the journal is full, and it begins anew. What a power cut takes from them is written again at the next start.
//!
//! ```text
//!   write ──▶ segment files, in the page cache
//!   barrier ─▶ few bytes: the journal, one sync        many bytes: a sync of each file
//!   full ────▶ a sync of each file that is in the journal, then the next lap
//!   open ────▶ what the journal has is written to its files, then the next lap
//! ```
//!
//! Whoever changes bytes that may be in the journal, instead of adding some, settles the segment first: from then on nothing of it
//! is written again.

mod record;

use super::file::SegmentFile;
use super::frame::Seed;
use super::header::{FileHeader, Found};
use crate::disk::{Disk, DiskFile};
use crate::engine::SegmentId;
use crate::{Fault, fault, planted};
use parking_lot::Mutex;
use record::{
    Draft, Head, PAGE_BYTES, Piece, RECORDS_AT, What, damaged, read_records, record_bytes,
};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Its length, where segments are as long.
const BYTES_MAX: u64 = 8 << 20;
/// Its least length.
const BYTES_MIN: u64 = 64 << 10;
/// More than this in one barrier is synced where it is: writing it twice would cost more than the syncs.
const GATHERED_BYTES_MAX: u64 = 256 << 10;
/// The same for the mean of its files.
const BYTES_PER_FILE_MAX: u64 = 64 << 10;
/// Room that barriers leave, so that segments can be settled in a full journal.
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
    /// None while there is no room for it.
    file: Option<Arc<dyn DiskFile>>,
    lap: u64,
    salt: u64,
    /// Where the next record goes.
    at: u64,
    /// The number of the next record.
    number: u64,
    /// That of the last durable one, plus one.
    after: u64,
    /// Segments with bytes in this lap, each with its file as long as that may not have them itself.
    held: BTreeMap<SegmentId, Option<Arc<SegmentFile>>>,
}

impl Journal {
    /// Opens the journal of an engine's directory, after what it has was written to its segments.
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
        if let Some(head) = Head::read(&content)? {
            state.lap = head.lap;
            let segments =
                if planted!(JournalIgnored) { BTreeMap::new() } else { left(&content, head)? };
            for (segment, pieces) in &segments {
                match self.disk.open(&path_of(*segment)) {
                    Ok(file) => restore(&*file, *segment, pieces)?,
                    // Removed since.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            if !segments.is_empty() {
                let count = segments.len();
                tracing::debug!(count, "what the journal had was written to its segments");
            }
        }
        state.file = Some(file);
        state.next_lap()
    }

    /// Makes what was written to these files durable, if that is little enough; whether it was. `sync` syncs files.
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
            // Also of what could not be synced something may be there after a crash.
            state.held.insert(file.id, Some(Arc::clone(file)));
        }
        match state.write_spans(&spans) {
            Ok(()) => {}
            // Until it has all of its space; the files have theirs.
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

    /// Makes the file if there is none yet; whether there is one then. Without it files are synced one by one.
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
            tracing::warn!(%error, "there is no journal for now");
            state.file = None;
            // An unfinished one would be taken for a damaged one.
            drop(self.disk.remove(&self.path()));
        }
        made.is_ok()
    }

    /// Begins anew once there is no room for what the next barrier may bring. That fails as long as a file cannot be synced: what
    /// it should have is in here alone.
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
            tracing::warn!(%error, "the journal cannot begin anew: files are synced one by one");
        }
    }

    /// Notes that files were synced whole.
    pub(super) fn synced(
        &self,
        files: &[Arc<SegmentFile>],
        sync: impl Fn(&[Arc<SegmentFile>]) -> io::Result<()>,
    ) {
        let mut state = self.state.lock();
        for file in files {
            // What stands in the journal would still be written again.
            if let Some(held) = state.held.get_mut(&file.id) {
                held.take_if(|held| Arc::ptr_eq(held, file));
            }
        }
        self.renew(&mut state, sync);
    }

    /// Has a file's own bytes count from now on, whatever the journal has of it: it is about to be changed.
    pub(super) fn settle(&self, file: &SegmentFile) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.held.contains_key(&file.id) {
            return Ok(());
        }
        file.sync()?;
        self.write_settled(&mut state, file.id, file.seed)
    }

    fn write_settled(&self, state: &mut State, segment: SegmentId, seed: Seed) -> io::Result<()> {
        if state.at + PAGE_BYTES > self.bytes {
            return Err(self.named(&damaged("it is full, and a file in it cannot be synced")));
        }
        let piece = Piece { segment, seed, what: What::Settled };
        let draft = Draft::new(state.lap, state.number, state.after, &[piece]);
        state.write(draft).map_err(|error| self.named(&error))?;
        state.held.remove(&segment);
        Ok(())
    }

    /// Writes to a segment's file what the journal has of it, before it is recovered: after a failed sync it may be nowhere else.
    pub(super) fn recover(&self, segment: SegmentId, file: &dyn DiskFile) -> io::Result<()> {
        let mut state = self.state.lock();
        let (true, Some(journal)) = (state.held.contains_key(&segment), state.file.clone()) else {
            return Ok(());
        };
        let head = Head { lap: state.lap, salt: state.salt };
        let pieces = left(&content(&*journal)?, head)?.remove(&segment).unwrap_or_default();
        restore(file, segment, &pieces)?;
        match FileHeader::read(file)? {
            Found::Header(header) => self.write_settled(&mut state, segment, Seed::of(header.salt)),
            Found::Nothing | Found::Damaged(_) => Ok(()),
        }
    }

    /// Its open file, if there is one.
    pub(super) fn open_files(&self) -> usize {
        usize::from(self.state.lock().file.is_some())
    }

    /// Lets the file of a segment go that is removed.
    pub(super) fn forget(&self, removed: impl Fn(SegmentId) -> bool) {
        self.state.lock().held.retain(|segment, _| !removed(*segment));
    }
}

impl State {
    /// Begins anew: nothing of the lap before counts any more.
    fn next_lap(&mut self) -> io::Result<()> {
        let (salt, _) = uuid::Uuid::new_v4().as_u64_pair();
        let salt = if planted!(JournalOldLap) { 0 } else { salt };
        let head = Head { lap: self.lap + 1, salt };
        let file = self.file.as_ref().expect("a lap begins in a file");
        file.write_all_at(Head::place(head.lap), &mut [IoSlice::new(&head.encode())])?;
        file.sync_data()?;
        (self.lap, self.salt) = (head.lap, head.salt);
        (self.at, self.number, self.after) = (RECORDS_AT, 0, 0);
        self.held.clear();
        Ok(())
    }

    /// Writes what files have between two places.
    fn write_spans(&mut self, spans: &[(&Arc<SegmentFile>, Range<u64>)]) -> io::Result<()> {
        let piece = |(file, span): &(&Arc<SegmentFile>, Range<u64>)| {
            let what = What::Bytes { at: span.start, len: span.end - span.start };
            Piece { segment: file.id, seed: file.seed, what }
        };
        let pieces: Vec<Piece> = spans.iter().map(piece).collect();
        let mut draft = Draft::new(self.lap, self.number, self.after, &pieces);
        for (file, span) in spans {
            draft.add(span.end - span.start, |to| file.read_back(span.start, to))?;
        }
        self.write(draft)
    }

    fn write(&mut self, draft: Draft) -> io::Result<()> {
        let record = draft.finish(self.salt);
        let file = self.file.as_ref().expect("a record goes into a file");
        let (at, number) = (self.at, self.number);
        // Neither its place nor its number is used again, whatever becomes of it.
        self.at += u64::try_from(record.len()).unwrap_or(u64::MAX);
        self.number += 1;
        file.write_all_at(at, &mut [IoSlice::new(&record)])?;
        file.sync_data()?;
        self.after = number + 1;
        Ok(())
    }
}

/// What a segment has in the journal: the seed of its file, places and bytes.
type Pieces = Vec<(Seed, u64, Vec<u8>)>;

/// All that was not settled, by segment.
fn left(content: &[u8], head: Head) -> io::Result<BTreeMap<SegmentId, Pieces>> {
    let mut segments: BTreeMap<SegmentId, Pieces> = BTreeMap::new();
    let records = read_records(content, head)?;
    for (Piece { segment, seed, what }, data) in
        records.into_iter().flat_map(|record| record.pieces)
    {
        match what {
            What::Bytes { at, .. } => segments.entry(segment).or_default().push((seed, at, data)),
            What::Settled => {
                segments.entry(segment).or_default().retain(|(of, ..)| *of != seed);
            }
        }
    }
    segments.retain(|_, pieces| !pieces.is_empty());
    Ok(segments)
}

/// Writes pieces to their file and syncs it, unless it is another one by now.
fn restore(file: &dyn DiskFile, segment: SegmentId, pieces: &Pieces) -> io::Result<()> {
    let Found::Header(header) = FileHeader::read(file)? else { return Ok(()) };
    let seed = Seed::of(header.salt);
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
