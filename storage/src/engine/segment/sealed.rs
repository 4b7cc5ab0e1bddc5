//! Sealed segments, which accept no more writes, and a bounded cache of their open files.
//!
//! A sealed segment is represented only by its path until it is first read. The read opens the file and scans its frame
//! headers once to build the sparse index. Both stay cached until they are the least recently used. Replacing a
//! segment's contents increments its generation (`life`), and files of earlier generations are never returned.

use super::file::{SegmentFile, hop};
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

/// The maximum number of open sealed segments. Each uses a file descriptor and, for a 64 MiB file, up to about 32 KiB
/// of index.
const SEALED_OPEN_MAX: usize = 256;
/// Sealed segments use at most 1/N of the process's file descriptor limit.
const DESCRIPTORS_PART: u64 = 8;

/// A sealed segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SealedSegmentHandle {
    pub(super) id: SegmentId,
    pub(super) path: PathBuf,
    /// The generation: the number of times that the contents were replaced since the engine was opened.
    pub(super) life: u64,
}

impl SealedSegmentHandle {
    pub(super) fn new(id: SegmentId, path: PathBuf) -> Self {
        Self { id, path, life: 0 }
    }

    /// Returns the next generation of this segment, after its contents were replaced.
    pub(super) fn reborn(&self) -> Self {
        Self { life: self.life + 1, ..self.clone() }
    }

    /// Opens the file and builds its index; `next` is the first index of the segment that follows.
    fn open(&self, disk: &dyn Disk, next: Option<Index>) -> io::Result<SegmentFile> {
        let file = disk.open(&self.path)?;
        let header = expect_header(&FileHeader::read(&*file)?, self.id, &self.path)?;
        let seed = ChecksumSeed::of(header.salt);
        let extent = hop(&*file, seed, self.id.first)?;
        let (end, has) = (extent.end, extent.next);
        let segment = SegmentFile::new(self.id, self.path.clone(), file, seed, extent);
        match next {
            Some(next) if has < next => Err(segment.bad(end, "crc")),
            Some(_) | None => Ok(segment),
        }
    }
}

/// Returns the file header if it is valid and belongs to segment `id`. Otherwise fails with `InvalidData`.
pub(super) fn expect_header(
    found: &FileHeaderOutcome,
    id: SegmentId,
    path: &Path,
) -> io::Result<FileHeader> {
    let why = match found {
        FileHeaderOutcome::Header(header) if header.id == id => return Ok(*header),
        FileHeaderOutcome::Header(header) => {
            format!("header at byte 16: group {} entry {}", header.id.group, header.id.first)
        }
        FileHeaderOutcome::Nothing => "header at byte 0: zeros".into(),
        FileHeaderOutcome::Damaged(why) => why.clone(),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display())))
}

/// An LRU cache of the open files of sealed segments.
pub(super) struct SealedFileCache {
    open: Mutex<SealedFileCacheState>,
}

struct SealedFileCacheState {
    files: HashMap<SegmentId, CachedSegmentFile>,
    clock: u64,
    /// The maximum number of open files.
    most: usize,
}

struct CachedSegmentFile {
    file: Arc<SegmentFile>,
    life: u64,
    used: u64,
}

impl CachedSegmentFile {
    /// Returns whether the file can be closed. A file with unsynced writes cannot: a descriptor that is opened later might
    /// not see their writeback error. Logs sync a segment before they seal it, so such files do not accumulate.
    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.file) == 1 && self.file.unsynced().is_empty()
    }
}

impl SealedFileCache {
    /// Creates an empty cache whose capacity depends on the process's file descriptor limit.
    pub(super) fn new() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let part = usize::try_from(descriptors / DESCRIPTORS_PART).unwrap_or(usize::MAX);
        let most = SEALED_OPEN_MAX.min(part.max(1));
        Self { open: Mutex::new(SealedFileCacheState { files: HashMap::new(), clock: 0, most }) }
    }

    /// Returns the number of open files.
    pub(super) fn count(&self) -> usize {
        self.lock().files.len()
    }

    /// Returns the memory used by the indexes of the open files.
    pub(super) fn index_bytes(&self) -> usize {
        self.lock().files.values().map(|open| open.file.index_bytes()).sum()
    }

    /// Closes all idle files, and returns whether there were any.
    pub(super) fn close_idle(&self) -> bool {
        let mut recent = self.lock();
        let before = recent.files.len();
        recent.files.retain(|_, open| !open.is_idle());
        recent.files.len() < before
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
        let built = Arc::new(sealed.open(disk, next)?);
        Ok(self.keep(built, sealed.life))
    }

    /// Adds the file of a segment that was just sealed.
    pub(super) fn insert(&self, file: Arc<SegmentFile>) {
        let mut recent = self.lock();
        let used = recent.tick();
        recent.files.insert(file.id, CachedSegmentFile { file, life: 0, used });
        recent.close_oldest();
    }

    /// Caches `file` unless a file of the same or a later generation is already cached. Returns the cached file.
    fn keep(&self, file: Arc<SegmentFile>, life: u64) -> Arc<SegmentFile> {
        let mut recent = self.lock();
        let used = recent.tick();
        let open = recent.files.get(&file.id).filter(|open| open.life >= life);
        let kept = open.map_or(file, |open| Arc::clone(&open.file));
        let life = open.map_or(life, |open| open.life);
        recent.files.insert(kept.id, CachedSegmentFile { file: Arc::clone(&kept), life, used });
        recent.close_oldest();
        kept
    }

    pub(super) fn forget(&self, id: SegmentId) -> Option<Arc<SegmentFile>> {
        self.lock().files.remove(&id).map(|open| open.file)
    }

    fn touch(&self, sealed: &SealedSegmentHandle) -> Option<Arc<SegmentFile>> {
        let mut recent = self.lock();
        let used = recent.tick();
        let open = recent.files.get_mut(&sealed.id).filter(|open| open.life >= sealed.life)?;
        open.used = used;
        Some(Arc::clone(&open.file))
    }

    fn lock(&self) -> MutexGuard<'_, SealedFileCacheState> {
        self.open.lock()
    }
}

impl SealedFileCacheState {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Closes the least recently used idle files until the cache fits. A file in use stays cached, because a truncation
    /// must lock the same file object as its readers.
    fn close_oldest(&mut self) {
        while self.files.len() > self.most {
            let idle = self.files.iter().filter(|(_, open)| open.is_idle());
            let Some(oldest) = idle.min_by_key(|(_, open)| open.used).map(|(id, _)| *id) else {
                return;
            };
            self.files.remove(&oldest);
        }
    }
}
