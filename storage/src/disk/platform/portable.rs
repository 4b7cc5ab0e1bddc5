//! The file system calls for systems other than Linux.

use super::data_offset;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek, statfs};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Flushes the file's contents and length to the device.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

/// Flushes the contents and all metadata of a file or directory to the device.
///
/// On macOS, `fsync` leaves the data in the drive's cache, where a power loss discards it. If a
/// file system rejects `F_FULLFSYNC`, the error is returned, because a fallback to `fsync` would
/// acknowledge writes that are not durable.
pub(crate) fn sync_all(file: &File) -> io::Result<()> {
    #[cfg(target_os = "macos")]
    let synced = rustix::fs::fcntl_fullfsync(file);
    #[cfg(not(target_os = "macos"))]
    let synced = rustix::fs::fsync(file);
    Ok(synced?)
}

/// Syncs the directory and everything under it. `sync(2)` is no substitute: it may return before
/// the writes complete.
pub(crate) fn sync_filesystem(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        match sync_entry(&entry?) {
            // Another thread removed the entry.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            synced => synced?,
        }
    }
    sync_all(&File::open(dir)?)
}

fn sync_entry(entry: &fs::DirEntry) -> io::Result<()> {
    match entry.file_type()? {
        kind if kind.is_dir() => sync_filesystem(&entry.path()),
        kind if kind.is_file() => sync_all(&File::open(entry.path())?),
        _ => Ok(()),
    }
}

/// Allocates space for the first `len` bytes, and extends the file to that length if it is shorter.
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<()> {
    // On macOS, rustix ends this call with `ftruncate`, which would cut off a longer file.
    let len = len.max(file.metadata()?.len());
    Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
}

/// Fails, because every portable way to allocate space also changes the length of the file.
pub(crate) fn allocate_beyond_end(_file: &File, _end: u64, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the offset of the first possibly nonzero byte at or after `offset`.
pub(crate) fn next_data(file: &File, offset: u64) -> io::Result<Option<u64>> {
    // On macOS, `SEEK_DATA` from inside data can skip to the data after the next hole, so it is
    // used only inside a hole.
    let found = match seek(file, SeekFrom::Hole(offset)) {
        Ok(hole) if hole > offset => Ok(offset),
        Ok(_) => seek(file, SeekFrom::Data(offset)),
        Err(error) => Err(error),
    };
    data_offset(file, offset, found)
}

/// Returns that the file does not support [`read_cached`].
pub(crate) fn enable_cached_reads(_file: &File) -> bool {
    false
}

/// Fails, because every portable read may wait for the disk.
pub(crate) fn read_cached(_file: &File, _offset: u64, _buffer: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the type of the directory's file system, such as `apfs`, if it is known.
pub(super) fn file_system_name(dir: &Path) -> io::Result<Option<String>> {
    #[cfg(target_os = "macos")]
    let name = {
        let name = statfs(dir)?.f_fstypename.map(i8::cast_unsigned);
        let name = std::ffi::CStr::from_bytes_until_nul(&name).ok();
        name.map(|name| name.to_string_lossy().into_owned())
    };
    #[cfg(not(target_os = "macos"))]
    let name = statfs(dir).map(|_| None)?;
    Ok(name)
}
