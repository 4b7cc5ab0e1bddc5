//! Locks the data directory, so that only one process uses it at a time.

use crate::disk::Disk;
use crate::{fault, private};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// The name of the lock file, which is empty and is never removed.
const LOCK_FILE: &str = "lock";

/// A locked data directory; unlocked when dropped, or by the kernel when the process dies.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Creates the directory if it is not there, and locks it.
    pub(crate) fn lock(path: &Path) -> io::Result<Self> {
        let with_path = |error: io::Error| {
            fault::with_message(&error, format!("data directory {}: {error}", path.display()))
        };
        private::create_root(path).map_err(with_path)?;
        let lock = private::file_options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(LOCK_FILE))
            .map_err(with_path)?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { path: path.to_path_buf(), _lock: lock }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("data directory {} is in use by another process", path.display()),
            )),
            Err(error) => Err(with_path(error.into())),
        }
    }

    /// Returns the directory of the state store.
    pub(crate) fn state_path(&self) -> PathBuf {
        self.path.join("state")
    }

    /// Returns whether either engine has stored anything.
    pub(crate) fn has_logs(&self, disk: &dyn Disk) -> io::Result<bool> {
        let groups = match disk.list(&self.path.join("segments")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let has_segments = groups.iter().any(|path| !path.ends_with("lost+found"));
        Ok(has_segments || self.entries_path().join(crate::database::DATA_FILE).exists())
    }

    /// Returns the directory in which the engine stores log entries.
    pub(crate) fn entries_path(&self) -> PathBuf {
        self.path.join("entries")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_directory_in_use_names_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = Directory::lock(dir.path()).unwrap();
        let message = Directory::lock(dir.path()).unwrap_err().to_string();
        assert!(message.contains(&dir.path().display().to_string()), "{message}");
        assert!(message.contains("in use"), "{message}");
        drop(first);
        Directory::lock(dir.path()).unwrap();
    }
}
