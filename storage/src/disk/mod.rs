//! The file system abstraction.
//!
//! ```text
//!   Disk ──── names: create, open, rename, remove, list; sync_dir and sync_filesystem
//!     └── DiskFile ── bytes: pwritev, pread, fdatasync, ftruncate
//!   RealDisk      the operating system; `platform` has the calls that differ between Linux and
//!                 macOS
//!   FaultyDisk    in memory, seeded: power cuts, torn writes, EIO, ENOSPC, EMFILE (for tests)
//! ```
//!
//! In both implementations, file contents are durable only after [`DiskFile::sync_data`], and
//! directory entries only after [`Disk::sync_dir`]. Only a handle that was open during a write is
//! guaranteed to report that the write failed.

mod buffers;
mod faulty;
pub(crate) mod platform;
mod real;

pub use faulty::{FaultyDisk, SyncCounts};
pub use platform::{file_system_name, next_data_range};
pub use real::RealDisk;

use bytes::Bytes;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The capacity and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSystemSize {
    /// The total capacity of the file system.
    pub total: u64,
    /// The free space available to this process.
    pub free: u64,
    /// The inodes, unless the file system does not limit their number.
    pub inodes: Option<Inodes>,
}

/// The inodes of a file system. Each file and directory needs one, so they can run out while bytes
/// are free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inodes {
    /// The number of all inodes.
    pub total: u64,
    /// The number of inodes available to this process.
    pub free: u64,
}

/// A file system: the real one, or a faulty one for tests.
pub trait Disk: Send + Sync + 'static {
    /// Creates a file that must not exist.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reads and writes.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file or a directory; durable after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the entries of a directory, sorted.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    /// Makes creations, renames and removals in the directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Writes back everything under the directory. On Linux, this covers its whole file system
    /// (`syncfs`).
    ///
    /// Success does not prove that earlier writes are durable, because the call can miss their
    /// errors. Use [`DiskFile::sync_data`] before acknowledging a write.
    fn sync_filesystem(&self, dir: &Path) -> io::Result<()>;
    /// Returns whether the directory is a mount point.
    fn is_mount(&self, dir: &Path) -> io::Result<bool>;
    /// Returns the capacity and free space of the directory's file system.
    fn room(&self, dir: &Path) -> io::Result<FileSystemSize>;
}

/// An open file with positional I/O. Offsets are in bytes, and there is no cursor.
pub trait DiskFile: Send + Sync {
    /// Writes all slices contiguously, starting at offset `offset`.
    fn write_all_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// Reads at offset `offset` until `buffer` is full or the file ends, and returns the number of
    /// bytes read.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Reads `len` bytes at offset `offset`, or fewer if the file ends first.
    fn read_to_vec(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; len];
        let read = self.read_at(offset, &mut buffer)?;
        buffer.truncate(read);
        Ok(buffer)
    }
    /// Reads exactly `len` bytes at offset `offset` from the page cache. Returns `None` if that
    /// fails for any reason, or if the file cannot be read without waiting for the disk.
    fn read_cached(&self, _offset: u64, _len: usize) -> Option<Bytes> {
        None
    }
    /// Flushes the data to the device, with `fdatasync` on Linux and `F_FULLFSYNC` on macOS.
    fn sync_data(&self) -> io::Result<()>;
    /// Sets the length; new bytes are zero.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Preallocates disk space for the first `len` bytes. Unwritten bytes read as zero.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Returns the length of the file in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Returns the offset of the first possibly nonzero byte at or after `offset`, or `None` if
    /// only a hole follows.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>>;
    /// Returns the number of bytes allocated on disk.
    fn allocated(&self) -> io::Result<u64>;
    /// Returns whether the file has other hard links, for example from a backup. If so, its
    /// contents must stay intact after it is removed here.
    fn has_other_names(&self) -> io::Result<bool> {
        Ok(false)
    }
    /// Returns the modification time in milliseconds since the Unix epoch, if the file system
    /// records it.
    fn written_ms(&self) -> io::Result<Option<i64>> {
        Ok(None)
    }
}
