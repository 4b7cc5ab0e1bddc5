//! Counts the flushes of a sled database both inside it and in a file beside it.
//!
//! sled takes damage for the torn end of its log, and silently returns to an earlier state. The
//! file is written after each flush, so only damage leaves the database behind it.

use crate::disk::platform::{sync_all, sync_data};
use crate::numbers;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const FILE: &str = "flushes";
/// The key of the count in the database's default tree.
pub(crate) const COUNT_KEY: &[u8] = b"flushes";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FlushCounts {
    pub(crate) last: u64,
    /// The last flush that retracted or replaced entries, which an earlier state would revive.
    pub(crate) last_rewrite: u64,
}

impl FlushCounts {
    /// Reads the file in `dir`, unless it is missing or damaged.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        Ok(numbers::decode(&bytes).map(|[last, last_rewrite]| Self { last, last_rewrite }))
    }
}

pub(crate) struct FlushCounter {
    file: File,
    counts: FlushCounts,
}

impl FlushCounter {
    pub(crate) fn open(dir: &Path, counts: FlushCounts) -> io::Result<Self> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(FILE))?;
        sync_all(&File::open(dir)?)?;
        Ok(Self { file, counts })
    }

    /// Counts a flush that is about to begin, and returns the row for the database.
    pub(crate) fn begin(&mut self, is_rewrite: bool) -> Vec<u8> {
        self.counts.last += 1;
        if is_rewrite {
            self.counts.last_rewrite = self.counts.last;
        }
        numbers::encode([self.counts.last])
    }

    /// Durably records that the flush has completed.
    pub(crate) fn complete(&self) -> io::Result<()> {
        self.file
            .write_all_at(&numbers::encode([self.counts.last, self.counts.last_rewrite]), 0)?;
        sync_data(&self.file)
    }
}
