//! The operating system's file system.

use super::{Disk, DiskFile, FileSystemSize, Inodes, buffers, platform};
use crate::waiting::wait_for_disk;
use crate::{fault, planted, private};
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::fs::statvfs;
use rustix::io::{Errno, pread, pwritev};
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// The maximum number of slices in one `pwritev` call (`IOV_MAX` on Linux and macOS).
const SLICES_MAX: usize = 1024;
/// The unit of the block count in `stat`, regardless of the file system's block size.
const STAT_BLOCK_BYTES: u64 = 512;
/// The number of cached reads that a file refuses after a miss. On some kernels a miss starts
/// readahead, which can wait for a full device queue, so a cold file belongs on a blocking thread.
const REFUSALS_AFTER_MISS: u32 = 64;

/// The real disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = wait_for_disk(|| {
            private::file_options().read(true).write(true).create_new(true).open(path)
        });
        Ok(Arc::new(RealFile::new(file.map_err(|error| with_path(path, &error))?)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = wait_for_disk(|| OpenOptions::new().read(true).write(true).open(path));
        Ok(Arc::new(RealFile::new(file.map_err(|error| with_path(path, &error))?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        wait_for_disk(|| fs::rename(from, to).map_err(|error| with_path(from, &error)))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        wait_for_disk(|| fs::remove_file(path).map_err(|error| with_path(path, &error)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        wait_for_disk(|| private::create_dir_all(path).map_err(|error| with_path(path, &error)))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        wait_for_disk(|| fs::remove_dir(path).map_err(|error| with_path(path, &error)))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        wait_for_disk(|| {
            let entries = fs::read_dir(dir).map_err(|error| with_path(dir, &error))?;
            let mut paths =
                entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            paths.sort_unstable();
            Ok(paths)
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        wait_for_disk(|| {
            platform::sync_all(&File::open(dir)?).map_err(|error| with_path(dir, &error))
        })
    }

    fn sync_filesystem(&self, dir: &Path) -> io::Result<()> {
        wait_for_disk(|| {
            let synced = platform::sync_filesystem(dir).map_err(|error| with_path(dir, &error));
            if planted!(IgnoreSyncError) {
                return Ok(());
            }
            synced
        })
    }

    fn is_mount(&self, dir: &Path) -> io::Result<bool> {
        wait_for_disk(|| {
            let own = fs::metadata(dir)?;
            let parent = fs::metadata(dir.join(".."))?;
            // The root directory is its own parent.
            Ok(own.dev() != parent.dev() || own.ino() == parent.ino())
        })
    }

    fn room(&self, dir: &Path) -> io::Result<FileSystemSize> {
        wait_for_disk(|| {
            let stats = statvfs(dir).map_err(|error| with_path(dir, &error.into()))?;
            let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
            // A file system without a fixed number of inodes, such as btrfs, reports a total of 0.
            let inodes = Inodes { total: stats.f_files, free: stats.f_favail };
            Ok(FileSystemSize {
                total: bytes(stats.f_blocks),
                free: bytes(stats.f_bavail),
                inodes: (inodes.total > 0).then_some(inodes),
            })
        })
    }
}

/// Prefixes an OS error with the path, which the OS message does not include.
fn with_path(path: &Path, error: &io::Error) -> io::Error {
    fault::with_message(error, format!("{}: {error}", path.display()))
}

struct RealFile {
    file: File,
    /// Whether the file supports [`DiskFile::read_cached`]. The first such read finds out.
    has_cached_reads: OnceLock<bool>,
    /// The remainder of [`REFUSALS_AFTER_MISS`]. A lost update only shifts the next attempt.
    refusals: AtomicU32,
}

impl RealFile {
    fn new(file: File) -> Self {
        Self { file, has_cached_reads: OnceLock::new(), refusals: AtomicU32::new(0) }
    }
}

impl DiskFile for RealFile {
    fn write_all_at(&self, mut offset: u64, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        wait_for_disk(|| {
            IoSlice::advance_slices(&mut slices, 0);
            while !slices.is_empty() {
                let batch = slices.get(..SLICES_MAX).unwrap_or(slices);
                match pwritev(&self.file, batch, offset) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(written) => {
                        offset = offset.saturating_add(u64::try_from(written).unwrap_or(u64::MAX));
                        IoSlice::advance_slices(&mut slices, written);
                    }
                    Err(Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        })
    }

    fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<usize> {
        let mut total = 0;
        while !buffer.is_empty() {
            match wait_for_disk(|| FileExt::read_at(&self.file, buffer, offset)) {
                Ok(0) => break,
                Ok(read) => {
                    total += read;
                    offset = offset.saturating_add(u64::try_from(read).unwrap_or(u64::MAX));
                    buffer = buffer.get_mut(read..).unwrap_or_default();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    /// Reads into uninitialized capacity, because zeroing the buffer first would cost about a tenth
    /// of a fetch.
    fn read_to_vec(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        wait_for_disk(|| {
            let mut buffer = Vec::with_capacity(len);
            while buffer.len() < len {
                let offset = offset.saturating_add(u64::try_from(buffer.len()).unwrap_or(u64::MAX));
                match pread(&self.file, spare_capacity(&mut buffer), offset) {
                    Ok(0) => break,
                    Ok(_) | Err(Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            buffer.truncate(len);
            Ok(buffer)
        })
    }

    fn read_cached(&self, offset: u64, len: usize) -> Option<Bytes> {
        if !*self.has_cached_reads.get_or_init(|| platform::enable_cached_reads(&self.file)) {
            return None;
        }
        if let Some(refusals) = self.refusals.load(Ordering::Relaxed).checked_sub(1) {
            self.refusals.store(refusals, Ordering::Relaxed);
            return None;
        }
        let bytes = buffers::filled(len, |buffer| {
            platform::read_cached(&self.file, offset, buffer).is_ok_and(|read| read == len)
        });
        if bytes.is_none() {
            self.refusals.store(REFUSALS_AFTER_MISS, Ordering::Relaxed);
        }
        bytes
    }

    fn sync_data(&self) -> io::Result<()> {
        wait_for_disk(|| {
            let synced = platform::sync_data(&self.file);
            if planted!(IgnoreSyncError) {
                return Ok(());
            }
            synced
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        wait_for_disk(|| self.file.set_len(len))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        wait_for_disk(|| platform::allocate(&self.file, len))
    }

    fn len(&self) -> io::Result<u64> {
        wait_for_disk(|| Ok(self.file.metadata()?.len()))
    }

    fn has_other_names(&self) -> io::Result<bool> {
        wait_for_disk(|| Ok(self.file.metadata()?.nlink() > 1))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        wait_for_disk(|| platform::next_data(&self.file, offset))
    }

    fn allocated(&self) -> io::Result<u64> {
        wait_for_disk(|| Ok(self.file.metadata()?.blocks().saturating_mul(STAT_BLOCK_BYTES)))
    }

    fn written_ms(&self) -> io::Result<Option<i64>> {
        wait_for_disk(|| {
            let metadata = self.file.metadata()?;
            Ok(Some(
                metadata
                    .mtime()
                    .saturating_mul(1000)
                    .saturating_add(metadata.mtime_nsec() / 1_000_000),
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vectored_write_beyond_the_iovec_limit_writes_all_slices() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.create(&dir.path().join("a")).unwrap();
        let bytes: Vec<[u8; 3]> = (0..3000_u16).map(|n| [n.to_le_bytes()[0], 7, 9]).collect();
        let mut slices: Vec<IoSlice<'_>> = bytes.iter().map(|b| IoSlice::new(b)).collect();
        file.write_all_at(5, &mut slices).unwrap();
        let mut read = vec![0; 9005];
        assert_eq!(file.read_at(0, &mut read).unwrap(), 9005);
        assert_eq!(read[..5], [0; 5]);
        assert_eq!(read[5..], bytes.concat());
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "other file systems may fill small holes")]
    fn a_hole_has_no_data_and_takes_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.create(&dir.path().join("a")).unwrap();
        file.set_len(1 << 20).unwrap();
        assert_eq!(file.next_data(0).unwrap(), None);
        assert_eq!(file.allocated().unwrap(), 0);
        file.write_all_at(512 << 10, &mut [IoSlice::new(b"x")]).unwrap();
        assert_eq!(file.next_data(0).unwrap(), Some(512 << 10));
        assert!(file.allocated().unwrap() > 0);
        assert_eq!(file.len().unwrap(), 1 << 20);
    }

    #[test]
    fn a_file_refuses_cached_reads_for_a_while_after_a_miss() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.create(&dir.path().join("a")).unwrap();
        file.write_all_at(0, &mut [IoSlice::new(b"cached")]).unwrap();
        // This is `None` on a file system without cached reads.
        let hit = file.read_cached(2, 4);
        assert!(hit.as_ref().is_none_or(|bytes| **bytes == *b"ched"));
        assert_eq!(file.read_cached(2, 5), None);
        for _ in 0..REFUSALS_AFTER_MISS {
            assert_eq!(file.read_cached(2, 4), None);
        }
        assert_eq!(file.read_cached(2, 4), hit);
    }

    #[test]
    fn creating_an_existing_file_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        RealDisk.create(&path).unwrap();
        let Err(error) = RealDisk.create(&path) else { panic!("created twice") };
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert!(error.to_string().contains("/a:"), "{error}");
    }

    #[test]
    fn the_root_is_a_mount_and_a_plain_directory_is_not() {
        let dir = tempfile::tempdir().unwrap();
        assert!(RealDisk.is_mount(Path::new("/")).unwrap());
        assert!(!RealDisk.is_mount(dir.path()).unwrap());
    }
}
