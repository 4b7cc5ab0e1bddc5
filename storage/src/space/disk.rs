//! A disk wrapper that releases the reserve when an operation runs out of space, and then retries
//! it once.
//!
//! Syncs are never retried, because after a failed sync the kernel may have dropped the dirty
//! pages.

use super::DiskSpaceMonitor;
use crate::disk::{Disk, DiskFile, FileSystemSize};
use bytes::Bytes;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A disk that falls back on the reserve when it is full.
pub(crate) struct ReservedDisk {
    disk: Arc<dyn Disk>,
    space: Arc<DiskSpaceMonitor>,
}

struct ReservedFile {
    file: Arc<dyn DiskFile>,
    space: Arc<DiskSpaceMonitor>,
}

impl ReservedDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, space: Arc<DiskSpaceMonitor>) -> Self {
        Self { disk, space }
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(ReservedFile { file, space: Arc::clone(&self.space) })
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the wrapped disk")]
impl Disk for ReservedDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.space.with_reserve(|| self.disk.create(path)).map(|file| self.wrap(file))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path).map(|file| self.wrap(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.space.with_reserve(|| self.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.space.with_reserve(|| self.disk.create_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn sync_filesystem(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_filesystem(dir)
    }

    fn is_mount(&self, dir: &Path) -> io::Result<bool> {
        self.disk.is_mount(dir)
    }

    fn room(&self, dir: &Path) -> io::Result<FileSystemSize> {
        self.disk.room(dir)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the wrapped file")]
impl DiskFile for ReservedFile {
    fn write_all_at(&self, position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        // A write advances its slices, so each attempt needs its own copy.
        self.space.with_reserve(|| self.file.write_all_at(position, &mut slices.to_vec()))
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(position, buffer)
    }

    fn read_to_vec(&self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        self.file.read_to_vec(position, len)
    }

    fn read_cached(&self, position: u64, len: usize) -> Option<Bytes> {
        self.file.read_cached(position, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.space.with_reserve(|| self.file.set_len(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.file.is_empty()
    }

    fn next_data(&self, position: u64) -> io::Result<Option<u64>> {
        self.file.next_data(position)
    }

    fn allocated(&self) -> io::Result<u64> {
        self.file.allocated()
    }

    fn has_other_names(&self) -> io::Result<bool> {
        self.file.has_other_names()
    }

    fn written_ms(&self) -> io::Result<Option<i64>> {
        self.file.written_ms()
    }
}
