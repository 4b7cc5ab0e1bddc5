//! How full the disk is, and the room that a node keeps for itself on it.
//!
//! | free | state | |
//! |---|---|---|
//! | `low` or more | `Ample` | |
//! | less | `Low` | it is told |
//! | less than `least` | `Full` | producers are refused; trims, deletes, votes, metadata and commits go on |
//! | less than half of `least` | `Full` | records are not taken from leaders of other nodes either |
//! | next to nothing, or `ENOSPC` | `Full` | the reserve is given back to the file system |
//!
//! The reserve is a file with blocks and without content. It is what trims, deletes and the next start live
//! on when others have filled the disk; it is taken again once there is room.
//!
//! Invariant: the bytes that were written since the file system was last asked count as gone, so a fast
//! producer does not run past a limit between two looks.

mod disk;

pub(crate) use disk::ReservedDisk;

use crate::disk::{Disk, FileSystemSize};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The least and the most bytes of the reserve, and the part of the disk that it is between them.
const RESERVE_MIN: u64 = 4 << 20;
const RESERVE_MAX: u64 = 16 << 20;
const RESERVE_PART: u64 = 100;
/// The part of a small disk that the reserve never exceeds.
const RESERVE_PART_MAX: u64 = 10;
/// The part of the disk below which it is full, and the most bytes that this means.
const LEAST_PART: u64 = 50;
const LEAST_MAX: u64 = 1 << 30;
/// The part of the disk below which it is low, and the most bytes that this means.
const LOW_PART: u64 = 20;
const LOW_MAX: u64 = 10 << 30;
/// After so many written bytes the file system is asked again.
const ASK_AFTER_BYTES: u64 = 1 << 20;
/// The file of the reserve, in the data directory.
const RESERVE_FILE: &str = "reserve";

/// What a node keeps free of its disk, in bytes; `None` is a part of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SpaceOptions {
    /// With less than this free the disk is low. Default: 5 % of the disk, at most 10 GiB.
    pub low: Option<u64>,
    /// With less than this free the disk is full: it takes no records. Default: 2 % of the disk, at most
    /// 1 GiB, and twice the reserve at least.
    pub least: Option<u64>,
    /// What is kept in reserve. Default: 1 % of the disk, 4 to 16 MiB.
    pub reserve: Option<u64>,
}

/// How full a disk is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum DiskState {
    /// There is room.
    #[default]
    Ample,
    /// Somebody should look.
    Low,
    /// It takes no records.
    Full,
}

/// A reading of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// Bytes of the file system.
    pub total: u64,
    /// Bytes that are free, without the reserve.
    pub free: u64,
    /// Bytes held in reserve now.
    pub reserve: u64,
    /// Below so many free bytes it takes no records.
    pub least: u64,
    /// How full it is.
    pub state: DiskState,
}

/// The limits in force.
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

    /// The state with so many bytes free. One that was worse is left only with a quarter more than the
    /// limit, so that it does not change back and forth.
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

/// Watches the disk of a data directory and keeps the reserve.
pub(crate) struct Space {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limits: Limits,
    now: Mutex<Now>,
}

#[derive(Default)]
struct Now {
    space: DiskSpace,
    /// Bytes written since the file system was asked.
    written: u64,
}

impl Space {
    /// Looks at the disk of a data directory. Where next to nothing is free, the reserve is given
    /// back: what follows of the start needs some space.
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

    /// The last reading, less what was written since.
    pub(crate) fn now(&self) -> DiskSpace {
        self.lock().space
    }

    /// Whether records from other nodes' leaders are taken: below this what is left is for what frees space.
    pub(crate) fn takes_records(&self) -> bool {
        self.now().free >= self.limits.least / 2
    }

    /// Counts written bytes; asks the file system again after some.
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
            tracing::debug!(%error, "the file system does not say how full it is");
        }
    }

    /// Asks the file system, and takes the reserve again if there is room for it.
    pub(crate) fn survey(&self) -> io::Result<DiskSpace> {
        let found = self.look()?;
        if found.reserve == 0 && found.free >= self.limits.least.saturating_add(self.limits.reserve)
        {
            self.take_reserve();
            return self.look();
        }
        // The small state cannot try a second time: it is given room before it needs it.
        if found.reserve > 0 && found.free < self.limits.reserve / 4 && self.give_back() {
            return self.look();
        }
        Ok(found)
    }

    /// Gives the reserve back to the file system; whether there was any.
    pub(crate) fn give_back(&self) -> bool {
        if std::mem::take(&mut self.lock().space.reserve) == 0 {
            return false;
        }
        let removed = self.disk.remove(&self.file()).and_then(|()| self.disk.sync_dir(&self.dir));
        match removed {
            Ok(()) => {
                tracing::warn!(dir = %self.dir.display(), "the disk is full: its reserve is used now");
                true
            }
            Err(error) => {
                tracing::warn!(%error, "the disk is full, and its reserve cannot be given back");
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
                // A file system that cannot do it, or somebody else was faster: it goes without.
                tracing::debug!(%error, "no reserve on this disk");
                if let Err(error) = self.disk.remove(&path) {
                    tracing::debug!(%error, "the file of the reserve stays");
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

    fn lock(&self) -> MutexGuard<'_, Now> {
        self.now.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_limits_are_parts_of_the_disk_within_bounds() {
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
    fn a_state_is_left_with_a_margin() {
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

    fn space(disk: &FaultyDisk) -> Space {
        let dir = Path::new("/data");
        disk.create_dir(dir).unwrap();
        let options =
            SpaceOptions { low: Some(40 * MIB), least: Some(20 * MIB), reserve: Some(8 * MIB) };
        Space::open(Arc::new(disk.clone()), dir, options).unwrap()
    }

    #[test]
    fn what_was_written_counts_before_the_file_system_is_asked_again() {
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
    fn the_reserve_is_taken_with_room_and_given_back_without() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        let space = space(&disk);
        assert_eq!(space.now().reserve, 0);
        assert_eq!(space.survey().unwrap().reserve, 8 * MIB);
        assert_eq!(space.now().free, 92 * MIB);
        disk.limit_space(Some(MIB));
        let found = space.survey().unwrap();
        assert_eq!((found.reserve, found.free), (0, 9 * MIB), "before anything fails");
        assert_eq!(space.survey().unwrap().reserve, 0, "there is no room for it");
        disk.limit_space(Some(28 * MIB));
        assert_eq!(space.survey().unwrap().reserve, 8 * MIB);
    }

    #[test]
    fn a_start_on_a_full_disk_gets_the_reserve() {
        let disk = FaultyDisk::new(1);
        disk.limit_space(Some(100 * MIB));
        space(&disk).survey().unwrap();
        disk.limit_space(Some(0));
        assert_eq!(space(&disk).survey().unwrap().free, 8 * MIB);
    }
}
