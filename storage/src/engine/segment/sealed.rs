//! Sealed segments, which accept no more writes, and a bounded cache of their open files.
//!
//! A sealed segment is represented only by its path until it is first read. The read opens the file
//! and loads its stored index, or else scans its frame headers and stores one. Both stay cached
//! until they are the least recently used. Replacing a segment's contents increments its
//! generation, and files of earlier generations are never returned.

use super::file::{SegmentFile, scan_headers};
use super::frame::ChecksumSeed;
use super::header::{FileHeader, FileHeaderOutcome};
use super::search::FileSearch;
use super::stored_index::StoredIndexes;
use crate::Index;
use crate::disk::Disk;
use crate::engine::SegmentId;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum number of open sealed segments.
const SEALED_OPEN_MAX: usize = 4096;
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

    /// Opens the file with its index; `next` is the first index of the segment that follows.
    pub(super) fn open(
        &self,
        disk: &dyn Disk,
        indexes: &StoredIndexes,
        next: Option<Index>,
    ) -> io::Result<SegmentFile> {
        let file = match disk.open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let message = format!("{}: the file is gone", self.path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            opened => opened?,
        };
        let header = expect_header(&FileHeader::read(&*file)?, self.id, &self.path)?;
        let seed = ChecksumSeed::from_salt(header.salt);
        if let Some(extent) = next.and_then(|next| indexes.load(self.id, &*file, seed, next)) {
            return Ok(SegmentFile::new(self.id, self.path.clone(), file, seed, extent));
        }
        let mut extent = scan_headers(&*file, seed, self.id.first)?;
        let is_complete = next.is_some_and(|next| next <= extent.end.index);
        if !is_complete {
            FileSearch::with_seed(Arc::clone(&file), seed, self.id.first)?.extend(&mut extent)?;
            extent.pad_to(next.unwrap_or(self.id.first));
        }
        let segment = SegmentFile::new(self.id, self.path.clone(), file, seed, extent);
        if is_complete {
            indexes.save(&segment);
        }
        Ok(segment)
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
    /// The keys of `files`, by their last use.
    by_use: BTreeMap<u64, SegmentId>,
    clock: u64,
    index_bytes: usize,
    index_bytes_max: usize,
    /// The maximum number of open files.
    capacity: usize,
}

struct CachedSegmentFile {
    file: Arc<SegmentFile>,
    generation: u64,
    last_used: u64,
    index_bytes: usize,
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
    pub(super) fn new(index_bytes_max: usize) -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let share = usize::try_from(descriptors / FD_LIMIT_DIVISOR).unwrap_or(usize::MAX);
        let capacity = SEALED_OPEN_MAX.min(share.max(1));
        Self {
            state: Mutex::new(SealedFileCacheState {
                files: HashMap::new(),
                by_use: BTreeMap::new(),
                index_bytes: 0,
                index_bytes_max,
                clock: 0,
                capacity,
            }),
        }
    }

    /// Returns the number of open files.
    pub(super) fn count(&self) -> usize {
        self.lock().files.len()
    }

    /// Returns the memory used by the indexes of the open files.
    pub(super) fn index_bytes(&self) -> usize {
        self.lock().index_bytes
    }

    /// Closes all idle files, and returns whether there were any.
    pub(super) fn close_idle(&self) -> bool {
        let mut state = self.lock();
        let before = state.files.len();
        while state.close_oldest() {}
        state.files.len() < before
    }

    /// Returns the open file of a sealed segment, and calls `open` if it is not cached.
    pub(super) fn get(
        &self,
        sealed: &SealedSegmentHandle,
        open: impl FnOnce() -> io::Result<SegmentFile>,
    ) -> io::Result<Arc<SegmentFile>> {
        if let Some(file) = self.cached(sealed) {
            return Ok(file);
        }
        // Open the file without holding the lock. If two readers race, the first result is kept.
        let opened = Arc::new(open()?);
        let mut state = self.lock();
        Ok(state.touch(sealed).unwrap_or_else(|| {
            state.insert(Arc::clone(&opened), sealed.generation);
            opened
        }))
    }

    /// Returns the file of a sealed segment if it is open.
    pub(super) fn cached(&self, sealed: &SealedSegmentHandle) -> Option<Arc<SegmentFile>> {
        self.lock().touch(sealed)
    }

    /// Adds the file of a segment that was just sealed.
    pub(super) fn insert(&self, file: Arc<SegmentFile>) {
        self.lock().insert(file, 0);
    }

    pub(super) fn forget(&self, id: SegmentId) -> Option<Arc<SegmentFile>> {
        self.lock().remove(id)
    }

    fn lock(&self) -> MutexGuard<'_, SealedFileCacheState> {
        self.state.lock()
    }
}

impl SealedFileCacheState {
    /// Returns the cached file unless it is of an earlier generation, and marks it as used.
    fn touch(&mut self, sealed: &SealedSegmentHandle) -> Option<Arc<SegmentFile>> {
        let cached =
            self.files.get_mut(&sealed.id).filter(|it| it.generation >= sealed.generation)?;
        self.clock += 1;
        self.by_use.remove(&cached.last_used);
        self.by_use.insert(self.clock, sealed.id);
        cached.last_used = self.clock;
        Some(Arc::clone(&cached.file))
    }

    fn insert(&mut self, file: Arc<SegmentFile>, generation: u64) {
        self.remove(file.id);
        file.publish(|extent| extent.rows.shrink_to_fit());
        let index_bytes = file.index_bytes();
        self.clock += 1;
        self.index_bytes += index_bytes;
        self.by_use.insert(self.clock, file.id);
        self.files.insert(
            file.id,
            CachedSegmentFile { file, generation, last_used: self.clock, index_bytes },
        );
        while self.is_over_limit() && self.close_oldest() {}
    }

    fn remove(&mut self, id: SegmentId) -> Option<Arc<SegmentFile>> {
        let cached = self.files.remove(&id)?;
        self.by_use.remove(&cached.last_used);
        self.index_bytes -= cached.index_bytes;
        Some(cached.file)
    }

    fn is_over_limit(&self) -> bool {
        self.files.len() > self.capacity || self.index_bytes > self.index_bytes_max
    }

    /// Closes the least recently used idle file, and returns whether there was one. A file in use
    /// stays cached, because a truncation must lock the same file object as its readers.
    fn close_oldest(&mut self) -> bool {
        let is_idle = |id: &SegmentId| self.files.get(id).is_some_and(CachedSegmentFile::is_idle);
        let oldest = self.by_use.values().copied().find(is_idle);
        oldest.and_then(|id| self.remove(id)).is_some()
    }
}
