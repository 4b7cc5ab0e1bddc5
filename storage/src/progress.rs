//! Evidence that the disk still completes its work. It has no clock: the caller compares samples.

use crate::disk::Disk;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The file that [`probe`] overwrites. Its contents are never read.
const PROBE_FILE: &str = "probe";

/// A sample of the progress of the oldest commit task. The progress of any task would not do,
/// because writes to the page cache continue while a sync hangs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommitProgress {
    /// The number of the task, or of the next one if none is running.
    task: u64,
    steps: u64,
    has_work: bool,
}

impl CommitProgress {
    /// Returns whether the work that was pending at `earlier` has not advanced.
    pub fn is_stuck_since(self, earlier: Self) -> bool {
        self.has_work && self == earlier
    }
}

/// The running tasks of a store.
#[derive(Default)]
pub(crate) struct CommitSteps(Arc<Mutex<RunningTasks>>);

#[derive(Default)]
struct RunningTasks {
    steps: BTreeMap<u64, Arc<AtomicU64>>,
    next_number: u64,
}

/// Counts the steps of one task until it is dropped. A whole task is too coarse, because one that
/// removes thousands of segments takes seconds on a working disk.
pub(crate) struct TaskSteps {
    tasks: Arc<Mutex<RunningTasks>>,
    number: u64,
    steps: Arc<AtomicU64>,
}

impl CommitSteps {
    /// Begins a task. It shows in the samples only if operations may wait for it.
    pub(crate) fn begin(&self, is_awaited: bool) -> TaskSteps {
        let steps = Arc::default();
        let mut tasks = self.0.lock();
        let number = tasks.next_number;
        tasks.next_number += 1;
        if is_awaited {
            tasks.steps.insert(number, Arc::clone(&steps));
        }
        TaskSteps { tasks: Arc::clone(&self.0), number, steps }
    }

    pub(crate) fn sample(&self, has_queued: bool) -> CommitProgress {
        let tasks = self.0.lock();
        match tasks.steps.first_key_value() {
            Some((&task, steps)) => {
                CommitProgress { task, steps: steps.load(Ordering::Relaxed), has_work: true }
            }
            None => CommitProgress { task: tasks.next_number, steps: 0, has_work: has_queued },
        }
    }
}

impl TaskSteps {
    pub(crate) fn advance(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for TaskSteps {
    fn drop(&mut self) {
        self.tasks.lock().steps.remove(&self.number);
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
