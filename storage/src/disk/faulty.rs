//! An in-memory disk with fault injection, for tests. It is deterministic: the same seed and the
//! same calls cause the same data loss.
//!
//! ```text
//!   write, set_len ──▶ volatile bytes ──sync_data──▶ durable bytes        per file
//!   create, rename ──▶ volatile names ──sync_dir───▶ durable names        all names in one order
//! ```
//!
//! The effects of a power loss:
//! - Each unsynced 512-byte sector write is independently kept, lost or torn.
//! - A prefix of the unsynced changes to each file's length survives.
//! - A prefix of the unsynced directory changes survives, as on a journaling file system. Syncing a
//!   directory persists all changes up to the last one in that directory.
//! - A file whose directory entry is lost is gone, even if its data was synced.
//!
//! As on Linux, a failed sync marks the written pages as clean although they are not durable, so a
//! later sync neither writes them nor reports an error.

mod chance;
mod file_state;
mod machine;
mod names;

use super::{Disk, DiskFile, FileSystemSize, Inodes};
use crate::planted;
use file_state::{FileState, SECTOR_BYTES};
use machine::{Power, SimulatedMachine, SyncBehavior};
use names::{DirEntryChange, DirEntryKind, FileId};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of sync calls of each kind that the disk has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SyncCounts {
    /// Calls of [`DiskFile::sync_data`].
    pub data: u64,
    /// Calls of [`Disk::sync_dir`].
    pub dir: u64,
    /// Calls of [`Disk::sync_filesystem`].
    pub filesystem: u64,
}

/// The capacity that the disk reports, unless it was given a size.
const TOTAL_BYTES: u64 = 1 << 40;

/// An in-memory disk with fault injection. Clones share the same disk.
#[derive(Clone)]
pub struct FaultyDisk {
    machine: Arc<Mutex<SimulatedMachine>>,
}

impl FaultyDisk {
    /// Creates an empty disk whose random choices derive from `seed`.
    pub fn new(seed: u64) -> Self {
        Self::from_machine(SimulatedMachine::new(seed))
    }

    /// Simulates a power loss, in which a random part of the unsynced data survives. Returns the
    /// disk after the reboot. All later calls on this disk and its open files fail.
    #[must_use]
    pub fn power_cut(&self) -> Self {
        let mut machine = self.lock();
        let rebooted = machine.after_power_cut();
        machine.power = Power::Off;
        Self::from_machine(rebooted)
    }

    /// Makes the disk fail every call after `count` more calls. [`FaultyDisk::power_cut`] and
    /// [`FaultyDisk::process_killed`] then expose the partially completed operation.
    pub fn stop_after(&self, count: u32) {
        self.lock().calls_remaining = Some(count);
    }

    /// Returns whether the disk still serves calls.
    pub fn is_on(&self) -> bool {
        self.lock().power == Power::On
    }

    /// Simulates killing the process while the machine keeps running, so that no writes are lost,
    /// even unsynced ones. Returns the disk as the next process sees it. All later calls on this
    /// disk and its open files fail.
    #[must_use]
    pub fn process_killed(&self) -> Self {
        let mut machine = self.lock();
        let next = machine.after_kill();
        machine.power = Power::Off;
        Self::from_machine(next)
    }

    /// Sets the result of [`Disk::is_mount`], which is initially false.
    pub fn set_mount(&self, mount: bool) {
        self.lock().is_mount = mount;
    }

    /// Makes the next `count` syncs of any kind fail with `EIO`.
    pub fn fail_syncs(&self, count: u32) {
        self.lock().failing_syncs = count;
    }

    /// Fails the background writeback of every unsynced write: the pages become clean without
    /// reaching the medium.
    ///
    /// Each handle that is open on an affected file reports `EIO` at its next sync. Handles that
    /// are opened later and [`Disk::sync_filesystem`] report nothing, as on Linux once another
    /// process has collected the error.
    pub fn fail_writeback(&self) {
        self.lock().files.values_mut().for_each(FileState::fail_writeback);
    }

    /// Evicts the clean pages from the page cache, so that reads return the contents of the medium.
    pub fn evict_clean_pages(&self) {
        self.lock().files.values_mut().for_each(FileState::evict_clean_pages);
    }

    /// Makes syncs succeed without effect until the next process starts, like a disk that ignores
    /// cache flushes.
    pub fn ignore_syncs(&self) {
        self.lock().syncs = SyncBehavior::Ignored;
    }

    /// Adds `delay` to every file sync, to simulate an overloaded disk.
    pub fn delay_syncs(&self, delay: Duration) {
        self.lock().sync_delay = delay;
    }

    /// Makes writes fail with `ENOSPC` after `bytes` more bytes. `None` removes the limit.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.lock().free_bytes = bytes;
    }

    /// Makes [`Disk::room`] report these inodes. No operation fails for lack of them.
    pub fn set_inodes(&self, inodes: Inodes) {
        self.lock().inodes = Some(inodes);
    }

    /// Makes [`Disk::room`] report a capacity of `bytes`, of which each file takes its full length.
    /// Only [`FaultyDisk::limit_space`] makes writes fail.
    pub fn set_size(&self, bytes: u64) {
        self.lock().size = Some(bytes);
    }

    /// Makes opening a file fail with `EMFILE` while `count` files are open. `None` removes the
    /// limit.
    pub fn limit_open_files(&self, count: Option<u64>) {
        self.lock().open_files_max = count;
    }

    /// Returns the number of open files.
    pub fn open_files(&self) -> u64 {
        self.lock().open_files
    }

    /// Makes the next `count` reads fail with `EIO`.
    pub fn fail_reads(&self, count: u32) {
        self.lock().failing_reads = count;
    }

    /// Makes the next write store only its first `bytes` bytes and then fail with `EIO`.
    pub fn shorten_next_write(&self, bytes: usize) {
        self.lock().short_write = Some(bytes);
    }

    /// Flips bits of one byte, both in the page cache and on the medium.
    ///
    /// # Panics
    /// Panics if the file does not exist.
    pub fn flip(&self, path: &Path, offset: u64, mask: u8) {
        let mut machine = self.lock();
        let id = machine.file_at(path).expect("the test names a file that exists");
        let file = machine.files.get_mut(&id).expect("every directory entry has a file");
        let offset = usize::try_from(offset).expect("a file in memory has 64-bit positions");
        for bytes in [&mut file.volatile, &mut file.durable] {
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= mask;
            }
        }
    }

    /// Returns the number of sync calls so far.
    pub fn counts(&self) -> SyncCounts {
        self.lock().counts
    }

    /// Returns the number of read calls so far.
    pub fn reads(&self) -> u64 {
        self.lock().reads
    }

    fn from_machine(machine: SimulatedMachine) -> Self {
        Self { machine: Arc::new(Mutex::new(machine)) }
    }

    fn lock(&self) -> MutexGuard<'_, SimulatedMachine> {
        self.machine.lock()
    }

    fn begin_call(&self) -> io::Result<MutexGuard<'_, SimulatedMachine>> {
        let mut machine = self.lock();
        machine.count_call()?;
        Ok(machine)
    }

    fn handle(&self, id: FileId, errors_seen: u64) -> Arc<dyn DiskFile> {
        Arc::new(FaultyFile { disk: self.clone(), id, errors_seen: AtomicU64::new(errors_seen) })
    }
}

impl Disk for FaultyDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut machine = self.begin_call()?;
        machine.check_parent(path)?;
        if machine.entries.contains_key(path) {
            return Err(path_error(io::ErrorKind::AlreadyExists, path));
        }
        machine.count_open_file()?;
        let id = machine.next_id;
        machine.next_id += 1;
        machine.files.insert(id, FileState::default());
        machine.change(DirEntryChange::Add(path.to_owned(), DirEntryKind::File(id)));
        Ok(self.handle(id, 0))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut machine = self.begin_call()?;
        let id = machine.file_at(path)?;
        machine.count_open_file()?;
        let errors = machine.files.get(&id).map_or(0, |file| file.writeback_errors);
        drop(machine);
        Ok(self.handle(id, errors))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut machine = self.begin_call()?;
        machine.check_parent(to)?;
        if !machine.entries.contains_key(from) {
            return Err(path_error(io::ErrorKind::NotFound, from));
        }
        machine.change(DirEntryChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut machine = self.begin_call()?;
        let id = machine.file_at(path)?;
        let reserved =
            machine.files.get_mut(&id).map_or(0, |file| std::mem::take(&mut file.reserved));
        machine.free_bytes = machine.free_bytes.map(|space| space + reserved);
        machine.change(DirEntryChange::Remove(path.to_owned()));
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut machine = self.begin_call()?;
        let mut missing: Vec<&Path> =
            path.ancestors().take_while(|dir| !machine.entries.contains_key(*dir)).collect();
        missing.reverse();
        for dir in missing.into_iter().filter(|dir| dir.parent().is_some()) {
            machine.change(DirEntryChange::Add(dir.to_owned(), DirEntryKind::Dir));
        }
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        if !self.list(path)?.is_empty() {
            return Err(path_error(io::ErrorKind::DirectoryNotEmpty, path));
        }
        self.begin_call()?.change(DirEntryChange::Remove(path.to_owned()));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let machine = self.begin_call()?;
        machine.check_dir(dir)?;
        let children = machine.entries.keys().filter(|path| path.parent() == Some(dir));
        Ok(children.cloned().collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut machine = self.begin_call()?;
        machine.check_dir(dir)?;
        machine.counts.dir += 1;
        if machine.syncs == SyncBehavior::Ignored {
            return Ok(());
        }
        machine.inject_sync_fault()?;
        let last = machine.pending.iter().rposition(|change| change.touches(dir));
        let count = last.map_or(0, |last| last + 1);
        machine.persist_entries(count);
        Ok(())
    }

    fn sync_filesystem(&self, _dir: &Path) -> io::Result<()> {
        let mut machine = self.begin_call()?;
        machine.counts.filesystem += 1;
        if machine.syncs == SyncBehavior::Ignored {
            return Ok(());
        }
        let result = machine.inject_sync_fault();
        for file in machine.files.values_mut() {
            file.sync(result.is_ok());
        }
        result?;
        let count = machine.pending.len();
        machine.persist_entries(count);
        Ok(())
    }

    fn is_mount(&self, _dir: &Path) -> io::Result<bool> {
        Ok(self.begin_call()?.is_mount)
    }

    fn room(&self, _dir: &Path) -> io::Result<FileSystemSize> {
        let machine = self.begin_call()?;
        let unused = machine.size.map(|size| size.saturating_sub(machine.used_bytes()));
        Ok(FileSystemSize {
            total: machine.size.unwrap_or(TOTAL_BYTES),
            free: machine.free_bytes.or(unused).unwrap_or(TOTAL_BYTES),
            inodes: machine.inodes,
        })
    }
}

struct FaultyFile {
    disk: FaultyDisk,
    id: FileId,
    /// The file's count of writeback errors when this handle was opened or last synced.
    errors_seen: AtomicU64,
}

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.disk.machine.lock().open_files -= 1;
    }
}

impl FaultyFile {
    fn with_state<T>(&self, action: impl FnOnce(&mut FileState) -> T) -> io::Result<T> {
        let mut machine = self.disk.begin_call()?;
        Ok(action(machine.files.get_mut(&self.id).expect("an open file outlives its name")))
    }
}

impl DiskFile for FaultyFile {
    fn write_all_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let bytes: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        let (allowed, outcome) = self.disk.begin_call()?.admit_write(bytes.len());
        let written = bytes.get(..allowed).unwrap_or(&bytes);
        self.with_state(|file| file.write(to_usize(offset), written))?;
        outcome
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.disk.begin_call()?.inject_read_fault()?;
        self.disk.lock().reads += 1;
        self.with_state(|file| {
            let rest = file.volatile.get(to_usize(offset)..).unwrap_or_default();
            let count = rest.len().min(buffer.len());
            for (to, from) in buffer.iter_mut().zip(rest) {
                *to = *from;
            }
            count
        })
    }

    #[expect(clippy::disallowed_methods, reason = "the test requested this delay")]
    fn sync_data(&self) -> io::Result<()> {
        let delay = self.disk.lock().sync_delay;
        if !delay.is_zero() {
            std::thread::sleep(delay);
        }
        let result = {
            let mut machine = self.disk.begin_call()?;
            machine.counts.data += 1;
            if machine.syncs == SyncBehavior::Ignored {
                return Ok(());
            }
            machine.inject_sync_fault()
        };
        let errors = self.with_state(|file| {
            file.sync(result.is_ok());
            file.writeback_errors
        })?;
        let has_new_error = self.errors_seen.swap(errors, Ordering::Relaxed) != errors;
        if planted!(IgnoreSyncError) {
            return Ok(());
        }
        if has_new_error { Err(Errno::IO.into()) } else { result }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.with_state(|file| file.set_len(to_usize(len)))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.disk.begin_call()?.reserve(len)?;
        self.with_state(|file| file.reserved = len)
    }

    fn len(&self) -> io::Result<u64> {
        self.with_state(|file| to_u64(file.volatile.len()))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.with_state(|file| {
            let rest = file.volatile.get(to_usize(offset)..).unwrap_or_default();
            let hole_bytes = rest.iter().position(|byte| *byte != 0)?;
            Some(offset + to_u64(hole_bytes))
        })
    }

    /// Counts each sector that contains a nonzero byte as allocated.
    fn allocated(&self) -> io::Result<u64> {
        self.with_state(|file| {
            let sectors = file.volatile.chunks(SECTOR_BYTES);
            let used = sectors.filter(|sector| sector.iter().any(|byte| *byte != 0)).count();
            file.reserved.max(to_u64(used * SECTOR_BYTES))
        })
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a file in memory has 64-bit positions")
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).expect("a length in memory fits 64 bits")
}

fn path_error(kind: io::ErrorKind, path: &Path) -> io::Error {
    io::Error::new(kind, format!("{}: {kind}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE_A: &str = "/data/a";

    fn disk_with_file(seed: u64) -> (FaultyDisk, Arc<dyn DiskFile>) {
        let disk = FaultyDisk::new(seed);
        disk.create_dir(Path::new("/data")).unwrap();
        let file = disk.create(Path::new(FILE_A)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        disk.sync_dir(Path::new("/data")).unwrap();
        (disk, file)
    }

    fn content(disk: &FaultyDisk) -> Vec<u8> {
        let file = disk.open(Path::new(FILE_A)).unwrap();
        let mut bytes = vec![0; to_usize(file.len().unwrap())];
        file.read_at(0, &mut bytes).unwrap();
        bytes
    }

    fn write(file: &dyn DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(offset, &mut [IoSlice::new(bytes)])
    }

    #[test]
    fn synced_bytes_survive_every_power_cut() {
        for seed in 0..50 {
            let (disk, file) = disk_with_file(seed);
            write(&*file, 0, &[7; 2000]).unwrap();
            file.sync_data().unwrap();
            assert_eq!(content(&disk.power_cut()), [7; 2000]);
        }
    }

    #[test]
    fn unsynced_sectors_are_independently_kept_lost_or_torn() {
        let mut shapes = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let (disk, file) = disk_with_file(seed);
            file.set_len(1024).unwrap();
            file.sync_data().unwrap();
            write(&*file, 0, &[7; 1024]).unwrap();
            let after = content(&disk.power_cut());
            let shape = after.chunks(SECTOR_BYTES).map(|sector| {
                match sector.split(|byte| *byte != 7).map(<[u8]>::len).sum() {
                    0 => 'l',
                    SECTOR_BYTES => 'k',
                    _ => 't',
                }
            });
            shapes.insert(shape.collect::<String>());
        }
        let all = ["kk", "kl", "kt", "lk", "ll", "lt", "tk", "tl", "tt"];
        assert_eq!(shapes.iter().map(String::as_str).collect::<Vec<_>>(), all);
    }

    #[test]
    fn a_power_cut_keeps_a_prefix_of_unsynced_length_changes() {
        let mut lengths = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let (disk, file) = disk_with_file(seed);
            for len in [100, 50, 800] {
                file.set_len(len).unwrap();
            }
            lengths.insert(content(&disk.power_cut()).len());
        }
        assert_eq!(lengths.into_iter().collect::<Vec<_>>(), [0, 50, 100, 800]);
    }

    #[test]
    fn a_power_cut_keeps_a_prefix_of_directory_changes_and_all_synced_ones() {
        let b = Path::new("/data/b");
        let mut only_rename = 0;
        let mut both_changes = 0;
        for seed in 0..100 {
            let (disk, _file) = disk_with_file(seed);
            disk.rename(Path::new(FILE_A), b).unwrap();
            disk.create(Path::new(FILE_A)).unwrap();
            let after = disk.power_cut();
            let names = after.list(Path::new("/data")).unwrap();
            match names.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>()[..] {
                ["/data/a"] => {}
                ["/data/b"] => only_rename += 1,
                ["/data/a", "/data/b"] => both_changes += 1,
                _ => panic!("no prefix of the changes: {names:?}"),
            }
            assert_synced_rename_survives(seed, b);
        }
        assert!(only_rename > 0 && both_changes > 0, "{only_rename} {both_changes}");
    }

    fn assert_synced_rename_survives(seed: u64, new_path: &Path) {
        let (disk, _file) = disk_with_file(seed);
        disk.rename(Path::new(FILE_A), new_path).unwrap();
        disk.sync_dir(Path::new("/data")).unwrap();
        assert_eq!(disk.power_cut().list(Path::new("/data")).unwrap(), [new_path]);
    }

    #[test]
    fn failed_sync_leaves_pages_clean_but_not_durable() {
        let (disk, file) = disk_with_file(1);
        file.set_len(4).unwrap();
        file.sync_data().unwrap();
        write(&*file, 0, b"lost").unwrap();
        disk.fail_syncs(1);
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(5));
        file.sync_data().unwrap();
        assert_eq!(content(&disk), b"lost", "the page cache still has them");
        assert_eq!(content(&disk.power_cut()), [0; 4]);
        assert_eq!(disk.counts().data, 3);
    }

    #[test]
    fn a_disk_that_ignores_syncs_loses_what_was_synced() {
        let survives = |seed| {
            let (disk, file) = disk_with_file(seed);
            disk.ignore_syncs();
            write(&*file, 0, b"here").unwrap();
            file.sync_data().unwrap();
            disk.sync_filesystem(Path::new("/data")).unwrap();
            content(&disk.power_cut()) == b"here"
        };
        assert!(!(0..50).all(survives));
    }

    #[test]
    fn a_full_disk_or_a_short_write_leaves_partial_data() {
        let (disk, file) = disk_with_file(1);
        disk.limit_space(Some(3));
        assert_eq!(write(&*file, 0, b"12345").unwrap_err().raw_os_error(), Some(28));
        assert_eq!(content(&disk), b"123");
        disk.limit_space(None);
        disk.shorten_next_write(1);
        assert_eq!(write(&*file, 0, b"xyz").unwrap_err().raw_os_error(), Some(5));
        assert_eq!(content(&disk), b"x23");
    }

    #[test]
    fn unsynced_writes_survive_a_kill_but_may_be_lost_in_a_later_power_cut() {
        let mut kept = 0;
        for seed in 0..50 {
            let (disk, file) = disk_with_file(seed);
            file.set_len(4).unwrap();
            file.sync_data().unwrap();
            write(&*file, 0, b"here").unwrap();
            let after = disk.process_killed();
            assert!(write(&*file, 0, b"gone").is_err(), "the process was killed");
            drop(file);
            assert_eq!(content(&after), b"here");
            kept += usize::from(content(&after.power_cut()) == b"here");
        }
        assert!((1..50).contains(&kept), "{kept} of 50");
    }

    #[test]
    fn a_disk_with_a_size_counts_its_files_across_restarts() {
        let (disk, file) = disk_with_file(1);
        disk.set_size(100);
        write(&*file, 0, b"here").unwrap();
        file.sync_data().unwrap();
        let disk = disk.process_killed().power_cut();
        let room = || disk.room(Path::new("/")).map(|size| (size.total, size.free)).unwrap();
        assert_eq!(room(), (100, 96));
        disk.remove(Path::new(FILE_A)).unwrap();
        assert_eq!(room(), (100, 100));
    }

    #[test]
    fn a_stopped_disk_keeps_earlier_writes() {
        let (disk, file) = disk_with_file(1);
        file.set_len(2).unwrap();
        write(&*file, 0, b"a").unwrap();
        // A write counts as two calls: one reserves the space, and one stores the bytes.
        disk.stop_after(2);
        write(&*file, 1, b"b").unwrap();
        assert!(disk.is_on());
        assert!(file.sync_data().is_err());
        assert!(!disk.is_on());
        assert_eq!(content(&disk.process_killed()), b"ab");
    }

    #[test]
    fn disk_operations_fail_after_a_power_cut() {
        let (disk, file) = disk_with_file(1);
        let after = disk.power_cut();
        assert!(file.sync_data().is_err() && disk.list(Path::new("/")).is_err());
        assert!(after.list(Path::new("/data")).is_ok());
    }

    #[test]
    fn renaming_a_directory_moves_its_files() {
        let (disk, file) = disk_with_file(1);
        write(&*file, 0, b"here").unwrap();
        disk.rename(Path::new("/data"), Path::new("/gone")).unwrap();
        assert_eq!(disk.list(Path::new("/gone")).unwrap(), [Path::new("/gone/a")]);
        assert!(disk.list(Path::new("/data")).is_err());
    }
}
