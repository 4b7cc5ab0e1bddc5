//! A reference model of a log, and helpers shared by the log tests.

use bytes::Bytes;
use protocol::batch::{Compression, HEADER_BYTES, Record, RecordBatch};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use storage::disk::{Disk, RealDisk};
use storage::{
    CompletionCallback, EngineKind, Entry, EntryKind, Header, Index, Log, Marker, Offset, Position,
    Store, StoreOptions, StoredEntry, Term,
};

/// A small segment size, so that a few entries fill several segments.
pub const SEGMENT_BYTES: u64 = 16 << 10;

pub fn options(dir: &Path, engine: EngineKind, disk: Arc<dyn Disk>) -> StoreOptions {
    StoreOptions {
        dir: dir.to_path_buf(),
        engine,
        disk,
        segment_bytes: SEGMENT_BYTES,
        tail_cache_bytes: 8 << 10,
    }
}

pub fn open(dir: &Path, engine: EngineKind) -> Store {
    Store::open(options(dir, engine, Arc::new(RealDisk))).unwrap()
}

/// Builds a batch of `records` records and about `bytes` bytes. `seed` makes its contents unique.
pub fn batch(records: u32, bytes: usize, seed: u64) -> Bytes {
    let value_bytes = bytes / records as usize + 1;
    let records: Vec<Record> = (0..records)
        .map(|record| Record {
            timestamp: 1_000 + (seed % 977) as i64 + i64::from(record),
            key: None,
            value: Some(Bytes::from(
                format!("{seed:016x}{record:08x}").repeat(value_bytes / 24 + 1),
            )),
            headers: Vec::new(),
        })
        .collect();
    RecordBatch::build(&records, Compression::None).into_bytes()
}

pub fn data(term: u64, index: u64, payload: Bytes) -> Entry {
    Entry { position: position(term, index), kind: EntryKind::Data, payload }
}

pub fn position(term: u64, index: u64) -> Position {
    Position::new(Term::new(term), Index::new(index))
}

/// Returns a completion callback and the receiver of its result.
pub fn done() -> (CompletionCallback, mpsc::Receiver<std::io::Result<()>>) {
    let (sender, receiver) = mpsc::sync_channel(1);
    (Box::new(move |result| sender.send(result).unwrap()), receiver)
}

/// Appends entries and waits until they are flushed.
pub fn append(log: &Log, entries: Vec<Entry>) -> Vec<Header> {
    let (done, completion) = done();
    let headers = log.append(entries, done).unwrap();
    completion.recv_timeout(Duration::from_mins(5)).unwrap().unwrap();
    headers
}

/// The expected contents of a log.
#[derive(Debug, Clone, Default)]
pub struct Model {
    pub purged: Option<Marker>,
    /// The entries above the purge point, with their payloads as they were appended.
    pub entries: Vec<(Header, Bytes)>,
}

impl Model {
    pub fn first_index(&self) -> u64 {
        self.purged.map_or(0, |marker| marker.first_kept().get())
    }

    pub fn next_index(&self) -> u64 {
        self.first_index() + self.entries.len() as u64
    }

    pub fn next_offset(&self) -> Offset {
        let last = self.entries.last().map(|(header, _)| header.next_offset());
        last.or(self.purged.map(|marker| marker.next_offset)).unwrap_or_default()
    }

    pub fn last(&self) -> Option<Position> {
        let last = self.entries.last().map(|(header, _)| header.position);
        last.or(self.purged.map(|marker| marker.position))
    }

    /// Appends entries to the model, and returns the headers that the log should assign.
    pub fn append(&mut self, entries: &[Entry]) -> Vec<Header> {
        let mut headers = Vec::new();
        for entry in entries {
            let summary = match entry.kind {
                EntryKind::Data => protocol::batch::summary(&entry.payload).unwrap(),
                _ => (0, -1),
            };
            let header = Header {
                position: entry.position,
                kind: entry.kind,
                base_offset: self.next_offset(),
                record_count: summary.0,
                max_timestamp: summary.1,
                payload_len: entry.payload.len() as u32,
            };
            self.entries.push((header, entry.payload.clone()));
            headers.push(header);
        }
        headers
    }

    pub fn truncate(&mut self, next: u64) {
        self.entries.truncate((next - self.first_index()) as usize);
    }

    pub fn purge(&mut self, marker: Marker) {
        let count = (marker.first_kept().get() - self.first_index()).min(self.entries.len() as u64);
        self.entries.drain(..count as usize);
        self.purged = Some(marker);
    }

    /// Applies `edit` to the data entries of the sealed segment that ends at `end`, in both the
    /// model and `log`.
    pub fn rewrite(&mut self, end: u64, log: &Log, edit: impl Fn(u64, &Bytes) -> Option<Bytes>) {
        let sealed = log.sealed_ends();
        let segment = sealed.iter().position(|sealed| sealed.marker.position.index.get() == end);
        let previous = segment.and_then(|segment| segment.checked_sub(1));
        let first = previous.map_or(0, |previous| sealed[previous].marker.position.index.get() + 1);
        // A segment may still contain purged entries, which the model no longer has.
        for (header, payload) in &mut self.entries {
            let index = header.position.index.get();
            let in_segment = segment.is_some() && (first..=end).contains(&index);
            if header.kind == EntryKind::Data
                && in_segment
                && let Some(edited) = edit(index, payload)
            {
                header.max_timestamp = protocol::batch::summary(&edited).unwrap().1;
                header.payload_len = edited.len() as u32;
                *payload = edited;
            }
        }
        log.rewrite(Index::new(end), &mut |entry| {
            Ok(edit(entry.header.position.index.get(), &entry.payload))
        })
        .unwrap();
    }

    /// Returns the marker for a purge up to `index`.
    pub fn marker(&self, index: u64) -> Marker {
        if let Some((header, _)) = self.entries.get((index - self.first_index()) as usize) {
            return Marker { position: header.position, next_offset: header.next_offset() };
        }
        let term = self.last().map_or(1, |last| last.term.get());
        Marker { position: position(term, index), next_offset: self.next_offset().plus(7) }
    }

    /// Compares `log` with the model, and panics at the first difference.
    pub fn check(&self, log: &Log) {
        let state = log.state();
        assert_eq!(state.purged, self.purged);
        assert_eq!(state.last, self.last());
        assert_eq!(state.next_offset, self.next_offset());
        self.check_terms(log);
        self.check_entries(log);
        self.check_records(log);
    }

    fn check_terms(&self, log: &Log) {
        let mut terms: Vec<(Term, Index)> = Vec::new();
        for (header, _) in &self.entries {
            terms.retain(|(term, _)| *term != header.position.term);
            terms.push((header.position.term, header.position.index));
        }
        assert_eq!(log.terms(), terms);
    }

    fn check_entries(&self, log: &Log) {
        let all = Index::ZERO..Index::new(u64::MAX);
        let stored = read_all(|from| log.entries(from..all.end, 4000).unwrap());
        assert_eq!(stored.len(), self.entries.len());
        for (stored, (header, payload)) in stored.iter().zip(&self.entries) {
            assert_eq!(stored.header, *header);
            assert_eq!(unstamped(&stored.payload, header), unstamped(payload, header));
        }
        let headers = read_all(|from| log.prefixes(from..all.end, 7).unwrap());
        assert_eq!(headers.len(), self.entries.len());
        let expected = self.entries.iter().map(|(header, _)| *header);
        assert!(log.headers(all.clone(), usize::MAX).unwrap().into_iter().eq(expected));
        for (stored, (header, payload)) in headers.iter().zip(&self.entries) {
            assert_eq!(stored.header, *header);
            match header.kind {
                EntryKind::Data => {
                    let actual = &stored.payload;
                    let expected = payload;
                    assert_eq!(actual.len(), HEADER_BYTES);
                    assert_eq!(actual[16..], expected[16..HEADER_BYTES], "the batch's own header");
                }
                _ => assert_eq!(stored.payload, *payload),
            }
            assert_eq!(log.header(header.position.index).unwrap(), Some(*header));
            let after = log.next_offset_after(header.position.index).unwrap();
            assert_eq!(after, header.next_offset());
        }
    }

    fn check_records(&self, log: &Log) {
        let batches: Vec<&(Header, Bytes)> =
            self.entries.iter().filter(|(header, _)| header.kind == EntryKind::Data).collect();
        for (header, payload) in
            batches.iter().filter(|(header, _)| header.next_offset() > log.plain_from())
        {
            assert_eq!(protocol::batch::record_count(payload), header.record_count);
        }
        let mut offset = self.purged.map_or(Offset::ZERO, |marker| marker.next_offset);
        let mut read = Vec::new();
        loop {
            let chunk = log.read(offset, self.next_offset(), 3000).unwrap();
            let Some(last) = chunk.last() else { break };
            let last = RecordBatch::stored(last.clone()).unwrap();
            offset = Offset::new(last.next_offset() as u64);
            read.extend(chunk.into_iter().filter(|batch| !protocol::batch::is_empty(batch)));
        }
        assert!(offset == self.next_offset() || batches.is_empty(), "read to {offset}");
        let batches: Vec<&&(Header, Bytes)> =
            batches.iter().filter(|(_, batch)| !protocol::batch::is_empty(batch)).collect();
        assert_eq!(read.len(), batches.len());
        for (read, (header, payload)) in read.iter().zip(&batches) {
            let batch = RecordBatch::stored(read.clone()).unwrap();
            assert_eq!(batch.base_offset() as u64, header.base_offset.get());
            assert_eq!(batch.leader_epoch() as u64, header.position.term.get());
            assert_eq!(unstamped(read, header), unstamped(payload, header));
            let timestamp = header.max_timestamp;
            let first = batches.iter().find(|(first, _)| first.max_timestamp >= timestamp).unwrap();
            assert_eq!(log.find_timestamp(timestamp, Offset::ZERO).unwrap(), Some(first.0));
        }
    }
}

/// Returns the parts of a payload other than the base offset and leader epoch, which the log sets.
fn unstamped(payload: &Bytes, header: &Header) -> (Bytes, Bytes) {
    if header.kind != EntryKind::Data {
        return (Bytes::new(), payload.clone());
    }
    (payload.slice(8..12), payload.slice(16..))
}

fn read_all(read: impl Fn(Index) -> Vec<StoredEntry>) -> Vec<StoredEntry> {
    let mut all: Vec<StoredEntry> = Vec::new();
    loop {
        let from = all.last().map_or(Index::ZERO, |last| last.header.position.index.next());
        let chunk = read(from);
        if chunk.is_empty() {
            return all;
        }
        all.extend(chunk);
    }
}

/// Replaces `to` with a recursive copy of `from`.
pub fn copy_dir(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap().path();
        let target = to.join(entry.file_name().unwrap());
        if entry.is_dir() {
            copy_dir(&entry, &target);
        } else {
            std::fs::copy(&entry, &target).unwrap();
        }
    }
}

/// Waits for something that another thread does.
pub(crate) fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(5);
    while !condition() {
        assert!(Instant::now() < deadline, "the condition does not come true");
        std::thread::yield_now();
    }
}
