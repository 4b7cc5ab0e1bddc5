//! Tracks free disk space, and maintains the node's emergency reserve.
//!
//! | free space | state | effect |
//! |---|---|---|
//! | `low` or more | `Ample` | |
//! | less than `low` | `Low` | the node reports a warning, frees space, and rejects runaway topics and new replicas |
//! | less than `least` | `Full` | produce requests are rejected; trims, deletes, votes, metadata and commits continue |
//! | less than half of `least` | `Full` | records replicated from leaders on other nodes are rejected too |
//! | almost none, or `ENOSPC` | `Full` | the reserve is released to the file system |
//!
//! Free inodes have thresholds of their own, and the worse of the two states applies.
//!
//! The reserve is a preallocated file without content. When other files have filled the disk,
//! releasing it provides the space for trims, deletes and the next start. It is allocated again
//! once there is enough free space.
//!
//! Invariant: bytes written since the file system was last queried count as used, so a fast
//! producer cannot overshoot a limit between two queries.

mod disk;

pub(crate) use disk::ReservedDisk;

use crate::Fault;
use crate::disk::{Disk, FileSystemSize};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The default reserve is 1/`RESERVE_DIVISOR` of the disk, clamped between this minimum and
/// `RESERVE_MAX`.
const RESERVE_MIN: u64 = 4 << 20;
const RESERVE_MAX: u64 = 16 << 20;
const RESERVE_DIVISOR: u64 = 100;
/// On a small disk, the default reserve is at most 1/N of the disk.
const SMALL_DISK_DIVISOR: u64 = 10;
/// By default, the disk is full when less than 1/N of it is free. This threshold is capped at
/// `FULL_THRESHOLD_MAX`.
const FULL_DIVISOR: u64 = 50;
const FULL_THRESHOLD_MAX: u64 = 1 << 30;
/// By default, the disk is low when less than 1/N of it is free. This threshold is capped at
/// `LOW_THRESHOLD_MAX`.
const LOW_DIVISOR: u64 = 20;
const LOW_THRESHOLD_MAX: u64 = 10 << 30;
/// The thresholds for inodes are the same fractions as those for bytes, within these bounds.
const FULL_INODES_MIN: u64 = 32;
const FULL_INODES_MAX: u64 = 10_000;
const LOW_INODES_MAX: u64 = 100_000;
/// The last inodes, which are kept for operations that free space and for the next start.
const KEPT_INODES: u64 = FULL_INODES_MIN / 2;
/// The number of written bytes after which the file system is queried again.
const REFRESH_AFTER_BYTES: u64 = 1 << 20;
/// The name of the reserve file in the data directory.
const RESERVE_FILE: &str = "reserve";
/// The name of a file that exists only while the count of inodes is being tested.
const INODE_TEST_FILE: &str = "inode-test";

/// A node's free disk space thresholds, in bytes. `None` selects a default that depends on the size
/// of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpaceOptions {
    /// The free space below which the disk is low. Default: 5 % of the disk, at most 10 GiB, but at
    /// least twice `least`.
    pub low: Option<u64>,
    /// The free space below which the disk is full and accepts no records. Default: 2 % of the
    /// disk, at most 1 GiB, but at least twice the reserve.
    pub least: Option<u64>,
    /// The size of the reserve. Default: 1 % of the disk, between 4 and 16 MiB, but at most 10 % of
    /// the disk.
    pub reserve: Option<u64>,
}

/// The free space level of a disk.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum DiskState {
    /// The disk has enough free space.
    #[default]
    Ample,
    /// The disk is low on space and needs an operator's attention.
    Low,
    /// The disk is full and accepts no records.
    Full,
}

/// A snapshot of the disk's space usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// The capacity of the file system, in bytes.
    pub total: u64,
    /// The number of free bytes, not counting the reserve.
    pub free: u64,
    /// The number of bytes currently held in reserve.
    pub reserve: u64,
    /// The number of free bytes below which the node accepts no records.
    pub least: u64,
    /// The free space level, by bytes and by inodes.
    pub state: DiskState,
    /// The number of free inodes, unless the file system does not limit them.
    pub free_inodes: Option<u64>,
    /// The level of the free inodes alone.
    pub inode_state: DiskState,
}

impl DiskSpace {
    fn has_only_kept_inodes(self) -> bool {
        self.free_inodes.is_some_and(|free| free < KEPT_INODES)
    }
}

/// The effective thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    low: u64,
    least: u64,
    reserve: u64,
}

impl Limits {
    fn resolve(options: SpaceOptions, total: u64) -> Self {
        let reserve = options.reserve.unwrap_or_else(|| {
            let share = (total / RESERVE_DIVISOR).clamp(RESERVE_MIN, RESERVE_MAX);
            share.min(total / SMALL_DISK_DIVISOR)
        });
        let share = (total / FULL_DIVISOR).min(FULL_THRESHOLD_MAX);
        let least = options.least.unwrap_or_else(|| share.max(reserve.saturating_mul(2)));
        let share = (total / LOW_DIVISOR).min(LOW_THRESHOLD_MAX);
        let low = options.low.unwrap_or_else(|| share.max(least.saturating_mul(2)));
        Self { low, least, reserve }
    }

    /// Returns the thresholds for a file system with `total` inodes.
    fn of_inodes(total: u64) -> Self {
        let least = (total / FULL_DIVISOR).clamp(FULL_INODES_MIN, FULL_INODES_MAX);
        let low = (total / LOW_DIVISOR).clamp(2 * least, LOW_INODES_MAX);
        Self { low, least, reserve: 0 }
    }

    /// Returns the state for `free` bytes or inodes, given the previous state `previous`. To avoid
    /// flapping, the state improves only when the free space exceeds the threshold by a quarter.
    fn state(self, previous: DiskState, free: u64) -> DiskState {
        let with_margin = |limit: u64, is_below: bool| {
            if is_below { limit.saturating_add(limit / 4) } else { limit }
        };
        if free < with_margin(self.least, previous == DiskState::Full) {
            DiskState::Full
        } else if free < with_margin(self.low, previous >= DiskState::Low) {
            DiskState::Low
        } else {
            DiskState::Ample
        }
    }
}

/// Monitors the disk of a data directory and manages the reserve.
pub(crate) struct DiskSpaceMonitor {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limits: Limits,
    /// Whether the file system's count of free inodes means anything.
    counts_inodes: bool,
    estimate: Mutex<DiskSpaceEstimate>,
    /// Held until the space of a released reserve is free.
    releasing: Mutex<()>,
    releases: AtomicU64,
}

#[derive(Default)]
struct DiskSpaceEstimate {
    space: DiskSpace,
    /// The number of bytes written since the file system was last queried.
    written: u64,
    /// The level of the free bytes alone.
    byte_state: DiskState,
}

impl DiskSpaceEstimate {
    fn set_free(&mut self, free: u64, limits: Limits) {
        self.byte_state = limits.state(self.byte_state, free);
        self.space.free = free;
        self.space.state = self.byte_state.max(self.space.inode_state);
    }
}

/// Returns false for a file system that reports no free inodes whatever it holds, as a network or
/// FUSE file system may. Its disk would be full forever.
fn counts_inodes(disk: &dyn Disk, dir: &Path, size: FileSystemSize) -> bool {
    let has_none = |size: FileSystemSize| size.inodes.is_some_and(|inodes| inodes.free == 0);
    if !has_none(size) {
        return true;
    }
    let path = dir.join(INODE_TEST_FILE);
    // Ignore a failure, because the removal then fails too, unless a crash has left the file
    // behind.
    drop(disk.create(&path));
    disk.remove(&path).is_err() || !disk.room(dir).is_ok_and(has_none)
}

impl DiskSpaceMonitor {
    /// Starts monitoring the disk of a data directory. If almost no space is free, releases the
    /// reserve, because the rest of the startup needs some space.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, options: SpaceOptions) -> io::Result<Self> {
        disk.create_dir(dir)?;
        let size = disk.room(dir)?;
        let limits = Limits::resolve(options, size.total);
        let monitor = Self {
            counts_inodes: counts_inodes(&*disk, dir, size),
            disk,
            dir: dir.to_path_buf(),
            limits,
            estimate: Mutex::default(),
            releasing: Mutex::default(),
            releases: AtomicU64::new(0),
        };
        if let Ok(file) = monitor.disk.open(&monitor.reserve_path()) {
            monitor.lock().space.reserve = file.allocated()?;
        }
        let measured = monitor.measure()?;
        if measured.reserve > 0
            && (measured.free < limits.reserve || measured.has_only_kept_inodes())
        {
            monitor.release_reserve();
        }
        Ok(monitor)
    }

    pub(crate) fn low_threshold(&self) -> u64 {
        self.limits.low
    }

    /// Returns the last measurement, minus the bytes written since.
    pub(crate) fn current(&self) -> DiskSpace {
        self.lock().space
    }

    /// Returns whether records from leaders on other nodes are accepted. Below this threshold, the
    /// remaining space is kept for operations that free space.
    pub(crate) fn accepts_records(&self) -> bool {
        let space = self.current();
        space.free >= self.limits.least / 2 && !space.has_only_kept_inodes()
    }

    /// Accounts for written bytes, and queries the file system again once enough have accumulated.
    pub(crate) fn record_write(&self, bytes: u64) {
        let is_due = {
            let mut estimate = self.lock();
            estimate.written = estimate.written.saturating_add(bytes);
            let free = estimate.space.free.saturating_sub(bytes);
            estimate.set_free(free, self.limits);
            estimate.written >= REFRESH_AFTER_BYTES
        };
        if is_due && let Err(error) = self.measure() {
            tracing::debug!(%error, "cannot query the free space of the file system");
        }
    }

    /// Queries the file system. Reallocates the reserve if there is enough space, or releases it if
    /// there is almost none.
    pub(crate) fn refresh(&self) -> io::Result<DiskSpace> {
        let measured = self.measure()?;
        if measured.reserve == 0
            && measured.inode_state != DiskState::Full
            && measured.free >= self.limits.least.saturating_add(self.limits.reserve)
        {
            self.allocate_reserve();
            return self.measure();
        }
        // The state store cannot retry a failed write, so release the reserve before it runs out of
        // space.
        let is_needed = measured.free < self.limits.reserve / 4 || measured.has_only_kept_inodes();
        if measured.reserve > 0 && is_needed && self.release_reserve() {
            return self.measure();
        }
        Ok(measured)
    }

    /// Runs `operation`. If it fails for lack of space, retries it once after the reserve has been
    /// released, by this thread or by another one whose operation failed at the same time.
    fn with_reserve<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let releases = self.releases.load(Ordering::Acquire);
        let outcome = operation();
        let may_retry = outcome.as_ref().is_err_and(|error| Fault::of(error) == Fault::NoSpace)
            && (self.release_reserve() || self.releases.load(Ordering::Acquire) != releases);
        if may_retry { operation() } else { outcome }
    }

    /// Releases the reserve to the file system, and returns whether any space was freed.
    fn release_reserve(&self) -> bool {
        let _releasing = self.releasing.lock();
        if std::mem::take(&mut self.lock().space.reserve) == 0 {
            return false;
        }
        let removed =
            self.disk.remove(&self.reserve_path()).and_then(|()| self.disk.sync_dir(&self.dir));
        match removed {
            Ok(()) => {
                self.releases.fetch_add(1, Ordering::Release);
                tracing::warn!(dir = %self.dir.display(), "the disk is full: its reserve has been released");
                true
            }
            Err(error) => {
                tracing::warn!(%error, "the disk is full, and its reserve cannot be released");
                false
            }
        }
    }

    fn allocate_reserve(&self) {
        let bytes = self.limits.reserve;
        if bytes == 0 {
            return;
        }
        let path = self.reserve_path();
        let result = self.disk.create(&path).and_then(|file| file.allocate(bytes));
        match result {
            Ok(()) => self.lock().space.reserve = bytes,
            Err(error) => {
                // The file system does not support preallocation, or another writer took the space
                // first. Continue without a reserve.
                tracing::debug!(%error, "cannot allocate the disk reserve");
                if let Err(error) = self.disk.remove(&path) {
                    tracing::debug!(%error, "cannot remove the reserve file");
                }
            }
        }
    }

    fn measure(&self) -> io::Result<DiskSpace> {
        let FileSystemSize { total, free, inodes } = self.disk.room(&self.dir)?;
        let inodes = inodes.filter(|_| self.counts_inodes);
        let mut estimate = self.lock();
        estimate.written = 0;
        let previous = estimate.space;
        let inode_state = inodes.map_or(DiskState::Ample, |inodes| {
            Limits::of_inodes(inodes.total).state(previous.inode_state, inodes.free)
        });
        let free_inodes = inodes.map(|inodes| inodes.free);
        estimate.space =
            DiskSpace { total, least: self.limits.least, free_inodes, inode_state, ..previous };
        estimate.set_free(free, self.limits);
        Ok(estimate.space)
    }

    fn reserve_path(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    fn lock(&self) -> MutexGuard<'_, DiskSpaceEstimate> {
        self.estimate.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{FaultyDisk, Inodes};

    const MIB: u64 = 1 << 20;

    #[test]
    fn space_limits_are_clamped_fractions_of_the_disk_size() {
        let limits = |total| {
            let Limits { low, least, reserve } = Limits::resolve(SpaceOptions::default(), total);
            [low / MIB, least / MIB, reserve / MIB]
        };
        assert_eq!(limits(20 * MIB), [8, 4, 2]);
        assert_eq!(limits(48 * MIB), [16, 8, 4]);
        assert_eq!(limits(10_000 * MIB), [500, 200, 16]);
        assert_eq!(limits(1 << 44), [10 << 10, 1 << 10, 16]);
    }

    #[test]
    fn disk_state_transitions_have_hysteresis() {
        let limits = Limits { low: 100, least: 40, reserve: 10 };
        let mut state = DiskState::Ample;
        for (free, expected) in [
            (100, DiskState::Ample),
            (99, DiskState::Low),
            (110, DiskState::Low),
            (39, DiskState::Full),
            (49, DiskState::Full),
            (50, DiskState::Low),
            (124, DiskState::Low),
            (125, DiskState::Ample),
        ] {
            state = limits.state(state, free);
            assert_eq!(state, expected, "{free} free");
        }
    }

    fn open_monitor(disk: &FaultyDisk) -> DiskSpaceMonitor {
        let dir = Path::new("/data");
        disk.create_dir(dir).unwrap();
        let options =
            SpaceOptions { low: Some(40 * MIB), least: Some(20 * MIB), reserve: Some(8 * MIB) };
        DiskSpaceMonitor::open(Arc::new(disk.clone()), dir, options).unwrap()
    }

    #[test]
    fn writes_reduce_estimated_free_space_between_file_system_queries() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(20 * MIB + 10));
        let monitor = open_monitor(&disk);
        assert_eq!(monitor.current().state, DiskState::Low);
        monitor.record_write(11);
        assert_eq!(monitor.current().state, DiskState::Full);
        assert!(monitor.accepts_records());
        disk.limit_space(Some(10 * MIB - 1));
        monitor.record_write(REFRESH_AFTER_BYTES);
        assert!(!monitor.accepts_records());
    }

    #[test]
    fn the_reserve_is_allocated_when_space_allows_and_released_when_low() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        let monitor = open_monitor(&disk);
        assert_eq!(monitor.current().reserve, 0);
        assert_eq!(monitor.refresh().unwrap().reserve, 8 * MIB);
        assert_eq!(monitor.current().free, 92 * MIB);
        disk.limit_space(Some(MIB));
        let measured = monitor.refresh().unwrap();
        assert_eq!((measured.reserve, measured.free), (0, 9 * MIB), "before anything fails");
        assert_eq!(
            monitor.refresh().unwrap().reserve,
            0,
            "there is not enough space for the reserve"
        );
        disk.limit_space(Some(28 * MIB));
        assert_eq!(monitor.refresh().unwrap().reserve, 8 * MIB);
    }

    #[test]
    fn a_lack_of_inodes_has_the_effects_of_a_lack_of_bytes() {
        let disk = FaultyDisk::new(1);
        let monitor = open_monitor(&disk);
        for (free, state, accepts_records, has_reserve) in [
            (500, DiskState::Ample, true, true),
            (499, DiskState::Low, true, true),
            (199, DiskState::Full, true, true),
            (15, DiskState::Full, false, false),
            (249, DiskState::Full, true, false),
            (250, DiskState::Low, true, true),
            (625, DiskState::Ample, true, true),
        ] {
            disk.set_inodes(Inodes { total: 10_000, free });
            let reserve = monitor.refresh().unwrap().reserve;
            monitor.record_write(1);
            let found = (monitor.current().state, monitor.accepts_records(), reserve > 0);
            assert_eq!(found, (state, accepts_records, has_reserve), "{free} free");
        }
    }

    #[test]
    fn a_count_of_inodes_that_is_always_zero_is_ignored() {
        let disk = FaultyDisk::new(1);
        disk.set_inodes(Inodes { total: 10_000, free: 0 });
        let space = open_monitor(&disk).refresh().unwrap();
        assert_eq!((space.state, space.free_inodes), (DiskState::Ample, None));
    }

    #[test]
    fn one_release_of_the_reserve_saves_all_operations_that_failed_together() {
        let monitor = open_monitor(&FaultyDisk::new(1));
        assert_eq!(monitor.refresh().unwrap().reserve, 8 * MIB);
        let full = || io::Result::<()>::Err(io::ErrorKind::StorageFull.into());
        let mut attempts = 0;
        let outcome = monitor.with_reserve(|| {
            attempts += 1;
            // Another operation fails during the first attempt, and releases the reserve.
            if attempts == 1 { monitor.with_reserve(full) } else { Ok(()) }
        });
        assert_eq!((outcome.is_ok(), attempts), (true, 2));
        let outcome = monitor.with_reserve(|| {
            attempts += 1;
            full()
        });
        assert_eq!((outcome.is_ok(), attempts), (false, 3));
    }

    #[test]
    fn starting_on_a_full_disk_releases_the_reserve() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        open_monitor(&disk).refresh().unwrap();
        disk.limit_space(Some(0));
        assert_eq!(open_monitor(&disk).refresh().unwrap().free, 8 * MIB);
    }
}
