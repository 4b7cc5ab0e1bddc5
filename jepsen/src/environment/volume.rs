//! A node's disk: a separate ext4 file system in an image on a loop device.
//!
//! A simulated power cut really discards unflushed data, with ext4's actual journaling and rename
//! semantics.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open, statvfs};
use rustix::io::Errno;

use super::janitor::{Janitor, Resource, poll_until, unmount};
use super::tool;

/// The block size for comparing file contents.
const BLOCK_BYTES: usize = 4096;
/// The name of the file that fills the disk.
const FILLER: &str = "filler";
/// The name of a file that is written but never flushed, so it must not survive a power cut.
const CANARY: &str = "canary";
const CANARY_BYTES: usize = 8192;

/// A mounted volume; the janitor unmounts it.
#[derive(Debug)]
pub struct Volume {
    mount: PathBuf,
    device: PathBuf,
}

/// A snapshot of a set of files, as a checksum for each block.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents(BTreeMap<PathBuf, Vec<(u32, usize)>>);

impl Volume {
    /// Creates `NAME.img` in `dir`, formats it, and mounts it at `NAME`.
    pub fn create(dir: &Path, name: &str, bytes: u64, janitor: &Janitor) -> io::Result<Self> {
        let image = dir.join(format!("{name}.img"));
        let mount = dir.join(name);
        File::create(&image)?.set_len(bytes)?;
        tool::run("mkfs.ext4", &["-q", "-F", "-m", "0", tool::argument(&image)?])?;
        let device = tool::run("losetup", &["--find", "--show", tool::argument(&image)?])?;
        let volume = Self { mount, device: PathBuf::from(device) };
        janitor.register(Resource::Loop(volume.device.clone()))?;
        janitor.register(Resource::Mount(volume.mount.clone()))?;
        fs::create_dir_all(&volume.mount)?;
        volume.mount()?;
        Ok(volume)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    fn mount(&self) -> io::Result<()> {
        let device = tool::argument(&self.device)?;
        let mount = tool::argument(&self.mount)?;
        tool::run("mount", &["-t", "ext4", device, mount]).map(drop)
    }

    /// Simulates a power cut, after which all I/O on the volume fails. Kill the processes that have
    /// files open on it before calling [`Volume::recover`].
    pub fn cut_power(&self) -> io::Result<()> {
        let mut canary = File::create(self.mount.join(CANARY))?;
        canary.write_all(&[b'c'; CANARY_BYTES])?;
        ioctl::cut_power(&self.mount)
    }

    /// Remounts the volume after a power cut, and returns the number of bytes lost from the canary
    /// file.
    pub fn recover(&self) -> io::Result<u64> {
        unmount(&self.mount)?;
        self.wait_until_released()?;
        self.mount()?;
        let canary = self.mount.join(CANARY);
        let surviving = fs::metadata(&canary).map_or(0, |metadata| metadata.len());
        if canary.exists() {
            fs::remove_file(&canary)?;
        }
        Ok(u64::try_from(CANARY_BYTES).unwrap_or(0).saturating_sub(surviving))
    }

    /// Waits until no file system uses the device. Every new mount namespace on the machine copies
    /// the mount, and `ip -n` creates one. While a copy exists, mounting the device would return
    /// the file system that was shut down.
    fn wait_until_released(&self) -> io::Result<()> {
        let message = format!("{} is mounted in another mount namespace", self.device.display());
        poll_until(&message, || {
            let exclusive = open(&self.device, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty());
            !matches!(exclusive, Err(Errno::BUSY))
        })
    }

    /// Returns a snapshot of all files on the volume, including unflushed data.
    pub fn contents(&self) -> io::Result<Contents> {
        Contents::of(&self.mount)
    }

    /// Returns the free space available to unprivileged users, in bytes.
    pub fn free_bytes(&self) -> io::Result<u64> {
        let stats = statvfs(&self.mount)?;
        Ok(stats.f_bavail * stats.f_frsize)
    }

    /// Returns the share of the file system that is not available, in percent.
    pub(crate) fn used_percent(&self) -> io::Result<u64> {
        let stats = statvfs(&self.mount)?;
        Ok((stats.f_blocks - stats.f_bavail) * 100 / stats.f_blocks)
    }

    /// Creates or grows the filler file until only `left` bytes are free. Returns the number of
    /// bytes added.
    pub fn fill(&self, left: u64) -> io::Result<u64> {
        let bytes = self.free_bytes()?.saturating_sub(left);
        let filler = OpenOptions::new().create(true).append(true).open(self.mount.join(FILLER))?;
        let current_len = filler.metadata()?.len();
        if bytes > 0 {
            fallocate(&filler, FallocateFlags::empty(), current_len, bytes)?;
        }
        Ok(bytes)
    }

    /// Releases the space held by the filler file.
    pub fn drain(&self) -> io::Result<()> {
        let path = self.mount.join(FILLER);
        // Unlinking is not enough. A program that another thread spawned during `fill` may still
        // have the file open, and ext4 reuses freed blocks only after its journal is committed.
        let filler = OpenOptions::new().write(true).open(&path)?;
        filler.set_len(0)?;
        filler.sync_all()?;
        fs::remove_file(path)
    }
}

impl Contents {
    /// Takes a snapshot of all files under `dir`.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let mut contents = Self::default();
        let mut pending = vec![dir.to_owned()];
        while let Some(current) = pending.pop() {
            for entry in fs::read_dir(&current)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    pending.push(entry.path());
                } else {
                    contents.0.insert(entry.path(), blocks(&entry.path())?);
                }
            }
        }
        Ok(contents)
    }

    /// Returns the number of bytes in this snapshot whose blocks are missing or different in
    /// `later`.
    pub fn lost_in(&self, later: &Self) -> u64 {
        let mut lost = 0;
        for (path, blocks) in &self.0 {
            let others = later.0.get(path).map_or(&[][..], Vec::as_slice);
            for (index, block) in blocks.iter().enumerate() {
                if others.get(index) != Some(block) {
                    lost += block.1;
                }
            }
        }
        u64::try_from(lost).unwrap_or(u64::MAX)
    }
}

fn blocks(path: &Path) -> io::Result<Vec<(u32, usize)>> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; 256 * BLOCK_BYTES];
    let mut blocks = Vec::new();
    loop {
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match file.read(rest)? {
                0 => break,
                count => filled += count,
            }
        }
        if filled == 0 {
            return Ok(blocks);
        }
        let chunks = buffer.get(..filled).unwrap_or_default().chunks(BLOCK_BYTES);
        blocks.extend(chunks.map(|chunk| (crc32c::crc32c(chunk), chunk.len())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_truncated_or_deleted_data_counts_as_lost_but_appends_do_not() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
        write("same", &[1; 5000]);
        write("changed", &[1; 5000]);
        write("shrunk", &[1; 5000]);
        write("gone", &[1; 10]);
        fs::create_dir(dir.path().join("inner")).unwrap();
        write("inner/grown", &[1; 4096]);
        let before = Contents::of(dir.path()).unwrap();
        assert_eq!(before.lost_in(&before), 0);
        write("changed", &[[1; 4096].as_slice(), &[2; 904]].concat());
        write("shrunk", &[1; 4096]);
        fs::remove_file(dir.path().join("gone")).unwrap();
        write("inner/grown", &[1; 9000]);
        assert_eq!(before.lost_in(&Contents::of(dir.path()).unwrap()), 904 + 904 + 10);
    }
}
