//! The open files of runs, which all indexes of a process share.
//!
//! An index has several runs, and a node has thousands of indexes. Their files must not use the
//! descriptors that replicas and connections need.

use crate::process::open_files_max;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use storage::disk::{Disk, DiskFile, RealDisk};

/// The maximum number of open runs.
const OPEN_MAX: usize = 4096;
/// Runs use at most 1/N of the process's limit on open files.
const FILE_LIMIT_DIVISOR: u64 = 16;

pub(super) static RUN_FILES: LazyLock<OpenFiles> = LazyLock::new(|| {
    let share = open_files_max().and_then(|it| usize::try_from(it / FILE_LIMIT_DIVISOR).ok());
    OpenFiles::new(share.map_or(OPEN_MAX, |share| share.clamp(1, OPEN_MAX)))
});

/// The most recently used files.
pub(super) struct OpenFiles {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each file with its last use.
    files: HashMap<PathBuf, (u64, Arc<dyn DiskFile>)>,
    by_use: BTreeMap<u64, PathBuf>,
    clock: u64,
}

impl OpenFiles {
    fn new(capacity: usize) -> Self {
        Self { capacity, state: Mutex::default() }
    }

    /// Returns a file if it is open.
    pub(super) fn cached(&self, path: &Path) -> Option<Arc<dyn DiskFile>> {
        let State { files, by_use, clock } = &mut *self.state.lock();
        let (last_use, file) = files.get_mut(path)?;
        let path = by_use.remove(last_use)?;
        *clock += 1;
        *last_use = *clock;
        by_use.insert(*clock, path);
        Some(Arc::clone(file))
    }

    /// Returns a file, and opens it if necessary. It blocks.
    pub(super) fn get(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.cached(path) {
            return Ok(file);
        }
        let file = RealDisk.open(path)?;
        let State { files, by_use, clock } = &mut *self.state.lock();
        *clock += 1;
        by_use.insert(*clock, path.to_owned());
        if let Some((raced, _)) = files.insert(path.to_owned(), (*clock, Arc::clone(&file))) {
            by_use.remove(&raced);
        }
        if files.len() > self.capacity
            && let Some((_, oldest)) = by_use.pop_first()
        {
            files.remove(&oldest);
        }
        Ok(file)
    }

    pub(super) fn close(&self, path: &Path) {
        let mut state = self.state.lock();
        let closed = state.files.remove(path);
        if let Some((last_use, _)) = &closed {
            state.by_use.remove(last_use);
        }
        // Closing the last descriptor of a deleted file frees its blocks, which can take a while.
        drop(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_file_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["a", "b", "c"].map(|name| dir.path().join(name));
        let files = OpenFiles::new(2);
        for number in [0, 1, 0, 2] {
            std::fs::write(&paths[number], "").unwrap();
            files.get(&paths[number]).unwrap();
        }
        let open = || paths.each_ref().map(|path| files.cached(path).is_some());
        assert_eq!(open(), [true, false, true]);
        files.close(&paths[0]);
        assert_eq!(open(), [false, false, true]);
        assert_eq!(files.state.lock().by_use.len(), 1);
    }
}
