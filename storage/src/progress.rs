//! Evidence that the disk still completes its work. It has no clock: the caller compares samples.

use crate::disk::Disk;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The file that [`probe`] overwrites. Its contents are never read.
const PROBE_FILE: &str = "probe";

/// A sample of the commit thread's progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommitProgress {
    steps: u64,
    has_work: bool,
}

impl CommitProgress {
    /// Returns whether the work that was pending at `earlier` has not advanced.
    pub fn is_stuck_since(self, earlier: Self) -> bool {
        self.has_work && self == earlier
    }
}

/// Counts the steps of commit cycles. A whole cycle is too coarse, because one that creates
/// thousands of segments takes seconds on a working disk.
#[derive(Default)]
pub(crate) struct CommitSteps {
    steps: AtomicU64,
    is_in_cycle: AtomicBool,
}

impl CommitSteps {
    pub(crate) fn begin_cycle(&self) {
        self.is_in_cycle.store(true, Ordering::Relaxed);
    }

    pub(crate) fn advance(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end_cycle(&self) {
        self.advance();
        self.is_in_cycle.store(false, Ordering::Relaxed);
    }

    pub(crate) fn sample(&self, has_queued: bool) -> CommitProgress {
        let has_work = has_queued || self.is_in_cycle.load(Ordering::Relaxed);
        CommitProgress { steps: self.steps.load(Ordering::Relaxed), has_work }
    }
}

/// Writes and syncs one byte. A sync without a write might not reach the device.
pub(crate) fn probe(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let path = dir.join(PROBE_FILE);
    let file = match disk.open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(&path),
        opened => opened,
    }?;
    file.write_all_at(0, &mut [IoSlice::new(b"\n")])?;
    file.sync_data()
}
