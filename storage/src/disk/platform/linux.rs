//! The file system calls of Linux.

use super::data_offset;
use rustix::fs::{
    FallocateFlags, OFlags, SeekFrom, fallocate, fcntl_getfl, fcntl_setfl, fdatasync, fsync, seek,
    statfs, syncfs,
};
use rustix::io::{ReadWriteFlags, preadv2};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::path::Path;

/// The `statfs` magic numbers of common file systems (`linux/magic.h`).
const FILE_SYSTEMS: &[(i64, &str)] = &[
    (0x9123_683E, "btrfs"),
    (0xFF53_4D42, "cifs"),
    (0xFE53_4D42, "cifs"),
    (0xEF53, "ext4"),
    (0x6573_5546, "fuse"),
    (0x6969, "nfs"),
    (0x794C_7630, "overlayfs"),
    (0x0102_1994, "tmpfs"),
    (0x5846_5342, "xfs"),
];

/// Flushes the file's contents and length to the device.
pub(crate) fn sync_data(file: &File) -> io::Result<()> {
    Ok(fdatasync(file)?)
}

/// Flushes the contents and all metadata of a file or directory to the device.
pub(crate) fn sync_all(file: &File) -> io::Result<()> {
    Ok(fsync(file)?)
}

/// Writes back everything on the directory's file system.
pub(crate) fn sync_filesystem(dir: &Path) -> io::Result<()> {
    Ok(syncfs(File::open(dir)?)?)
}

/// Allocates space for the first `len` bytes, and extends the file to that length if it is shorter.
pub(crate) fn allocate(file: &File, len: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::empty(), 0, len)?)
}

/// Allocates `bytes` after `end`, the end of the file, without changing its length.
pub(crate) fn allocate_beyond_end(file: &File, end: u64, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, end, bytes)?)
}

/// Returns the offset of the first possibly nonzero byte at or after `offset`.
pub(crate) fn next_data(file: &File, offset: u64) -> io::Result<Option<u64>> {
    data_offset(file, offset, seek(file, SeekFrom::Data(offset)))
}

/// Prepares a file for [`read_cached`], and returns whether it supports that call.
///
/// `RWF_NOWAIT` does not cover the update of the access time, which can wait for the file system's
/// journal. Only the file's owner may turn that update off.
pub(crate) fn enable_cached_reads(file: &File) -> bool {
    // A read at this offset tests the flag without starting any readahead.
    const BEYOND_END: u64 = 1 << 62;
    fcntl_getfl(file).and_then(|flags| fcntl_setfl(file, flags | OFlags::NOATIME)).is_ok()
        && read_cached(file, BEYOND_END, &mut [0]).is_ok()
}

/// Reads up to the first page that is not in the page cache, and returns the number of bytes read.
pub(crate) fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    Ok(preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT)?)
}

/// Returns the type of the directory's file system, such as `ext4`, if it is known.
pub(super) fn file_system_name(dir: &Path) -> io::Result<Option<String>> {
    let magic = statfs(dir)?.f_type;
    Ok(FILE_SYSTEMS.iter().find(|(known, _)| *known == magic).map(|(_, name)| (*name).to_owned()))
}
