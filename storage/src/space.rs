//! Tracks free disk space, and maintains the node's emergency reserve.
//!
//! | free space | state | effect |
//! |---|---|---|
//! | `low` or more | `Ample` | |
//! | less than `low` | `Low` | the node reports a warning |
//! | less than `least` | `Full` | produce requests are rejected; trims, deletes, votes, metadata and commits continue |
//! | less than half of `least` | `Full` | records replicated from leaders on other nodes are rejected too |
//! | almost none, or `ENOSPC` | `Full` | the reserve is released to the file system |
//!
//! The reserve is a preallocated file without content. When other files have filled the disk, releasing it provides the
//! space for trims, deletes and the next start. It is allocated again once there is enough free space.
//!
//! Invariant: bytes written since the file system was last queried count as used, so a fast producer cannot overshoot a
//! limit between two queries.

mod disk;

pub(crate) use disk::ReservedDisk;

use crate::disk::{Disk, FileSystemSize};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The default reserve is 1/`RESERVE_PART` of the disk, clamped between this minimum and `RESERVE_MAX`.
const RESERVE_MIN: u64 = 4 << 20;
const RESERVE_MAX: u64 = 16 << 20;
const RESERVE_PART: u64 = 100;
/// On a small disk, the default reserve is at most 1/N of the disk.
const RESERVE_PART_MAX: u64 = 10;
/// By default, the disk is full when less than 1/N of it is free. This threshold is capped at `LEAST_MAX`.
const LEAST_PART: u64 = 50;
const LEAST_MAX: u64 = 1 << 30;
/// By default, the disk is low when less than 1/N of it is free. This threshold is capped at `LOW_MAX`.
const LOW_PART: u64 = 20;
const LOW_MAX: u64 = 10 << 30;
/// The number of written bytes after which the file system is queried again.
const ASK_AFTER_BYTES: u64 = 1 << 20;
/// The name of the reserve file in the data directory.
const RESERVE_FILE: &str = "reserve";

/// A node's free disk space thresholds, in bytes. `None` selects a default that depends on the size of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpaceOptions {
    /// The free space below which the disk is low. Default: 5 % of the disk, at most 10 GiB, but at least twice
    /// `least`.
    pub low: Option<u64>,
    /// The free space below which the disk is full and accepts no records. Default: 2 % of the disk, at most 1 GiB, but
    /// at least twice the reserve.
    pub least: Option<u64>,
    /// The size of the reserve. Default: 1 % of the disk, between 4 and 16 MiB, but at most 10 % of the disk.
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
    /// The free space level.
    pub state: DiskState,
}

/// The effective thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Limits {
    low: u64,
    least: u64,
    reserve: u64,
}

impl Limits {
    fn of(options: SpaceOptions, total: u64) -> Self {
        let reserve = options.reserve.unwrap_or_else(|| {
            let part = (total / RESERVE_PART).clamp(RESERVE_MIN, RESERVE_MAX);
            part.min(total / RESERVE_PART_MAX)
        });
        let part = (total / LEAST_PART).min(LEAST_MAX);
        let least = options.least.unwrap_or_else(|| part.max(reserve.saturating_mul(2)));
        let part = (total / LOW_PART).min(LOW_MAX);
        let low = options.low.unwrap_or_else(|| part.max(least.saturating_mul(2)));
        Self { low, least, reserve }
    }

    /// Returns the state for `free` bytes of free space, given the previous state `was`. To avoid flapping, the state
    /// improves only when the free space exceeds the threshold by a quarter.
    fn state(self, was: DiskState, free: u64) -> DiskState {
        let with_margin = |limit: u64, is_below: bool| {
            if is_below { limit.saturating_add(limit / 4) } else { limit }
        };
        if free < with_margin(self.least, was == DiskState::Full) {
            DiskState::Full
        } else if free < with_margin(self.low, was >= DiskState::Low) {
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
    now: Mutex<DiskSpaceEstimate>,
}

#[derive(Default)]
struct DiskSpaceEstimate {
    space: DiskSpace,
    /// The number of bytes written since the file system was last queried.
    written: u64,
}

impl DiskSpaceMonitor {
    /// Starts monitoring the disk of a data directory. If almost no space is free, releases the reserve, because the
    /// rest of the startup needs some space.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, options: SpaceOptions) -> io::Result<Self> {
        disk.create_dir(dir)?;
        let limits = Limits::of(options, disk.room(dir)?.total);
        let space = Self { disk, dir: dir.to_path_buf(), limits, now: Mutex::default() };
        if let Ok(file) = space.disk.open(&space.file()) {
            space.lock().space.reserve = file.allocated()?;
        }
        let found = space.look()?;
        if found.reserve > 0 && found.free < limits.reserve {
            space.give_back();
        }
        Ok(space)
    }

    /// Returns the last measurement, minus the bytes written since.
    pub(crate) fn now(&self) -> DiskSpace {
        self.lock().space
    }

    /// Returns whether records from leaders on other nodes are accepted. Below this threshold, the remaining space is
    /// kept for operations that free space.
    pub(crate) fn takes_records(&self) -> bool {
        self.now().free >= self.limits.least / 2
    }

    /// Accounts for written bytes, and queries the file system again once enough have accumulated.
    pub(crate) fn wrote(&self, bytes: u64) {
        let is_due = {
            let mut now = self.lock();
            now.written = now.written.saturating_add(bytes);
            let free = now.space.free.saturating_sub(bytes);
            now.space.free = free;
            now.space.state = self.limits.state(now.space.state, free);
            now.written >= ASK_AFTER_BYTES
        };
        if is_due && let Err(error) = self.look() {
            tracing::debug!(%error, "cannot query the free space of the file system");
        }
    }

    /// Queries the file system. Reallocates the reserve if there is enough space, or releases it if there is almost
    /// none.
    pub(crate) fn survey(&self) -> io::Result<DiskSpace> {
        let found = self.look()?;
        if found.reserve == 0 && found.free >= self.limits.least.saturating_add(self.limits.reserve)
        {
            self.take_reserve();
            return self.look();
        }
        // The state store cannot retry a failed write, so release the reserve before it runs out of space.
        if found.reserve > 0 && found.free < self.limits.reserve / 4 && self.give_back() {
            return self.look();
        }
        Ok(found)
    }

    /// Releases the reserve to the file system, and returns whether any space was freed.
    pub(crate) fn give_back(&self) -> bool {
        if std::mem::take(&mut self.lock().space.reserve) == 0 {
            return false;
        }
        let removed = self.disk.remove(&self.file()).and_then(|()| self.disk.sync_dir(&self.dir));
        match removed {
            Ok(()) => {
                tracing::warn!(dir = %self.dir.display(), "the disk is full: its reserve has been released");
                true
            }
            Err(error) => {
                tracing::warn!(%error, "the disk is full, and its reserve cannot be released");
                false
            }
        }
    }

    fn take_reserve(&self) {
        let bytes = self.limits.reserve;
        if bytes == 0 {
            return;
        }
        let path = self.file();
        let taken = self.disk.create(&path).and_then(|file| file.allocate(bytes));
        match taken {
            Ok(()) => self.lock().space.reserve = bytes,
            Err(error) => {
                // The file system does not support preallocation, or another writer took the space first. Continue
                // without a reserve.
                tracing::debug!(%error, "cannot allocate the disk reserve");
                if let Err(error) = self.disk.remove(&path) {
                    tracing::debug!(%error, "cannot remove the reserve file");
                }
            }
        }
    }

    fn look(&self) -> io::Result<DiskSpace> {
        let FileSystemSize { total, free } = self.disk.room(&self.dir)?;
        let mut now = self.lock();
        now.written = 0;
        let state = self.limits.state(now.space.state, free);
        now.space = DiskSpace { total, free, least: self.limits.least, state, ..now.space };
        Ok(now.space)
    }

    fn file(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    fn lock(&self) -> MutexGuard<'_, DiskSpaceEstimate> {
        self.now.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    const MIB: u64 = 1 << 20;

    #[test]
    fn space_limits_are_clamped_fractions_of_the_disk_size() {
        let limits = |total| {
            let Limits { low, least, reserve } = Limits::of(SpaceOptions::default(), total);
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

    fn space(disk: &FaultyDisk) -> DiskSpaceMonitor {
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
        let space = space(&disk);
        assert_eq!(space.now().state, DiskState::Low);
        space.wrote(11);
        assert_eq!(space.now().state, DiskState::Full);
        assert!(space.takes_records());
        disk.limit_space(Some(10 * MIB - 1));
        space.wrote(ASK_AFTER_BYTES);
        assert!(!space.takes_records());
    }

    #[test]
    fn the_reserve_is_allocated_when_space_allows_and_released_when_low() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        let space = space(&disk);
        assert_eq!(space.now().reserve, 0);
        assert_eq!(space.survey().unwrap().reserve, 8 * MIB);
        assert_eq!(space.now().free, 92 * MIB);
        disk.limit_space(Some(MIB));
        let found = space.survey().unwrap();
        assert_eq!((found.reserve, found.free), (0, 9 * MIB), "before anything fails");
        assert_eq!(space.survey().unwrap().reserve, 0, "there is not enough space for the reserve");
        disk.limit_space(Some(28 * MIB));
        assert_eq!(space.survey().unwrap().reserve, 8 * MIB);
    }

    #[test]
    fn starting_on_a_full_disk_releases_the_reserve() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        space(&disk).survey().unwrap();
        disk.limit_space(Some(0));
        assert_eq!(space(&disk).survey().unwrap().free, 8 * MIB);
    }
}
