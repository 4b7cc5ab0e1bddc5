//! The file system calls that differ between operating systems.
//!
//! | operation | `linux` | `portable`, which macOS uses |
//! |---|---|---|
//! | [`sync_data`] | `fdatasync` | `F_FULLFSYNC` |
//! | [`sync_all`] | `fsync` | `F_FULLFSYNC` |
//! | [`sync_filesystem`] | `syncfs` | [`sync_all`] on everything under the directory |
//! | [`allocate`] | `fallocate` | `F_PREALLOCATE` and `ftruncate` |
//! | [`allocate_beyond_end`] | `fallocate` with `FALLOC_FL_KEEP_SIZE` | unsupported |
//! | [`next_data`] | `SEEK_DATA` | `SEEK_HOLE`, then `SEEK_DATA` |
//! | [`read_cached`] | `preadv2` with `RWF_NOWAIT` | unsupported |
//! | [`file_system_name`] | the magic number from `statfs` | the name from `statfs` |
//!
//! The tests run both implementations on Linux. There, `portable` syncs with `fsync` and allocates
//! with `fallocate`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
mod portable;

#[cfg(target_os = "linux")]
use linux as native;
#[cfg(not(target_os = "linux"))]
use portable as native;

pub(crate) use native::{
    allocate, allocate_beyond_end, enable_cached_reads, next_data, read_cached, sync_all,
    sync_data, sync_filesystem,
};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

/// The errors with which `lseek` says that the file system does not report holes. `NOTSUP` and
/// `OPNOTSUPP` differ on macOS.
const HOLES_UNSUPPORTED: [Errno; 4] = [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY];

/// Returns the type of the directory's file system, such as `ext4` or `apfs`, if it is known.
pub fn file_system_name(dir: &Path) -> io::Result<Option<String>> {
    native::file_system_name(dir)
}

/// Returns the first range of possibly nonzero bytes at or after `offset`, or `None` if only a hole
/// follows. Moves the file's cursor.
pub fn next_data_range(file: &File, offset: u64) -> io::Result<Option<Range<u64>>> {
    let Some(start) = next_data(file, offset)? else { return Ok(None) };
    let end = match seek(file, SeekFrom::Hole(start)) {
        Ok(hole) if hole > start => hole,
        Err(error) if !HOLES_UNSUPPORTED.contains(&error) => return Err(error.into()),
        Ok(_) | Err(_) => file.metadata()?.len(),
    };
    Ok(Some(start..end))
}

/// Interprets the result of a search for data from `offset`.
fn data_offset(file: &File, offset: u64, found: Result<u64, Errno>) -> io::Result<Option<u64>> {
    match found {
        Ok(data) => Ok(Some(data)),
        Err(Errno::NXIO) => Ok(None),
        // The file system cannot report holes, so treat the whole file as data.
        Err(error) if HOLES_UNSUPPORTED.contains(&error) => {
            Ok((offset < file.metadata()?.len()).then_some(offset))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
