//! Sealed segments, which accept no more writes, and a bounded cache of their open files.
//!
//! A sealed segment is represented only by its path until it is first read. The read opens the file
//! and scans its frame headers once to build the sparse index. Both stay cached until they are the
//! least recently used. Replacing a segment's contents increments its generation, and files of
//! earlier generations are never returned.

use super::file::{SegmentFile, scan_headers};
use super::frame::ChecksumSeed;
use super::header::{FileHeader, FileHeaderOutcome};
use crate::Index;
use crate::disk::Disk;
use crate::engine::SegmentId;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum number of open sealed segments. Each uses a file descriptor and, for a 64 MiB file,
/// up to about 32 KiB of index.
const SEALED_OPEN_MAX: usize = 256;
/// Sealed segments use at most 1/N of the process's file descriptor limit.
const FD_LIMIT_DIVISOR: u64 = 8;

/// A sealed segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SealedSegmentHandle {
    pub(super) id: SegmentId,
    pub(super) path: PathBuf,
    /// The generation: the number of times that the contents were replaced since the engine was
    /// opened.
    pub(super) generation: u64,
}

impl SealedSegmentHandle {
    pub(super) fn new(id: SegmentId, path: PathBuf) -> Self {
        Self { id, path, generation: 0 }
    }

    /// Returns the next generation of this segment, after its contents were replaced.
    pub(super) fn next_generation(&self) -> Self {
        Self { generation: self.generation + 1, ..self.clone() }
    }

    /// Opens the file and builds its index; `next` is the first index of the segment that follows.
    fn open(&self, disk: &dyn Disk, next: Option<Index>) -> io::Result<SegmentFile> {
        let file = disk.open(&self.path)?;
        let header = expect_header(&FileHeader::read(&*file)?, self.id, &self.path)?;
        let seed = ChecksumSeed::from_salt(header.salt);
        let extent = scan_headers(&*file, seed, self.id.first)?;
        let end = extent.end;
        let actual_next = extent.next;
        let segment = SegmentFile::new(self.id, self.path.clone(), file, seed, extent);
        match next {
            Some(next) if actual_next < next => Err(segment.corrupt_frame(end, "crc")),
            Some(_) | None => Ok(segment),
        }
    }
}

/// Returns the file header if it is valid and belongs to segment `id`. Otherwise fails with
/// `InvalidData`.
pub(super) fn expect_header(
    outcome: &FileHeaderOutcome,
    id: SegmentId,
    path: &Path,
) -> io::Result<FileHeader> {
    let reason = match outcome {
        FileHeaderOutcome::Header(header) if header.id == id => return Ok(*header),
        FileHeaderOutcome::Header(header) => {
            format!("header at byte 16: group {} entry {}", header.id.group, header.id.first)
        }
        FileHeaderOutcome::Blank => "header at byte 0: zeros".into(),
        FileHeaderOutcome::Corrupt(reason) => reason.clone(),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display())))
}

/// An LRU cache of the open files of sealed segments.
pub(super) struct SealedFileCache {
    state: Mutex<SealedFileCacheState>,
}

struct SealedFileCacheState {
    files: HashMap<SegmentId, CachedSegmentFile>,
    clock: u64,
    /// The maximum number of open files.
    capacity: usize,
}

struct CachedSegmentFile {
    file: Arc<SegmentFile>,
    generation: u64,
    last_used: u64,
}

impl CachedSegmentFile {
    /// Returns whether the file can be closed. A file with unsynced writes cannot: a descriptor
    /// that is opened later might not see their writeback error. Logs sync a segment before they
    /// seal it, so such files do not accumulate.
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.file) == 1 && self.file.unsynced().is_empty()
    }
}

impl SealedFileCache {
    /// Creates an empty cache whose capacity depends on the process's file descriptor limit.
    pub(super) fn new() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let share = usize::try_from(descriptors / FD_LIMIT_DIVISOR).unwrap_or(usize::MAX);
        let capacity = SEALED_OPEN_MAX.min(share.max(1));
        Self {
            state: Mutex::new(SealedFileCacheState { files: HashMap::new(), clock: 0, capacity }),
        }
    }

    /// Returns the number of open files.
    pub(super) fn count(&self) -> usize {
        self.lock().files.len()
    }

    /// Returns the memory used by the indexes of the open files.
    pub(super) fn index_bytes(&self) -> usize {
        self.lock().files.values().map(|cached| cached.file.index_bytes()).sum()
    }

    /// Closes all idle files, and returns whether there were any.
    pub(super) fn close_idle(&self) -> bool {
        let mut state = self.lock();
        let before = state.files.len();
        state.files.retain(|_, cached| !cached.is_idle());
        state.files.len() < before
    }

    /// Returns the open file of a sealed segment, opening it if necessary.
    pub(super) fn get(
        &self,
        sealed: &SealedSegmentHandle,
        disk: &dyn Disk,
        next: Option<Index>,
    ) -> io::Result<Arc<SegmentFile>> {
        if let Some(file) = self.touch(sealed) {
            return Ok(file);
        }
        // Open the file without holding the lock. If two readers race, the first result is kept.
        let opened = Arc::new(sealed.open(disk, next)?);
        Ok(self.insert_if_newer(opened, sealed.generation))
    }

    /// Adds the file of a segment that was just sealed.
    pub(super) fn insert(&self, file: Arc<SegmentFile>) {
        let mut state = self.lock();
        let last_used = state.tick();
        state.files.insert(file.id, CachedSegmentFile { file, generation: 0, last_used });
        state.close_oldest();
    }

    /// Caches `file` unless a file of the same or a later generation is already cached. Returns the
    /// cached file.
    fn insert_if_newer(&self, file: Arc<SegmentFile>, generation: u64) -> Arc<SegmentFile> {
        let mut state = self.lock();
        let last_used = state.tick();
        let cached = state.files.get(&file.id).filter(|cached| cached.generation >= generation);
        let newest = cached.map_or(file, |cached| Arc::clone(&cached.file));
        let generation = cached.map_or(generation, |cached| cached.generation);
        state.files.insert(
            newest.id,
            CachedSegmentFile { file: Arc::clone(&newest), generation, last_used },
        );
        state.close_oldest();
        newest
    }

    pub(super) fn forget(&self, id: SegmentId) -> Option<Arc<SegmentFile>> {
        self.lock().files.remove(&id).map(|cached| cached.file)
    }

    fn touch(&self, sealed: &SealedSegmentHandle) -> Option<Arc<SegmentFile>> {
        let mut state = self.lock();
        let last_used = state.tick();
        let cached = state
            .files
            .get_mut(&sealed.id)
            .filter(|cached| cached.generation >= sealed.generation)?;
        cached.last_used = last_used;
        Some(Arc::clone(&cached.file))
    }

    fn lock(&self) -> MutexGuard<'_, SealedFileCacheState> {
        self.state.lock()
    }
}

impl SealedFileCacheState {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Closes the least recently used idle files until the cache fits. A file in use stays cached,
    /// because a truncation must lock the same file object as its readers.
    fn close_oldest(&mut self) {
        while self.files.len() > self.capacity {
            let idle = self.files.iter().filter(|(_, cached)| cached.is_idle());
            let Some(oldest) = idle.min_by_key(|(_, cached)| cached.last_used).map(|(id, _)| *id)
            else {
                return;
            };
            self.files.remove(&oldest);
        }
    }
}
