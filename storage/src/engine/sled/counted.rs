//! The engine's database, with the number of its last durable write in a file beside it.
//!
//! sled takes damage for the torn end of its log, and silently returns to an earlier state. The
//! file is written after each flush, so only damage leaves the database behind it.

use crate::disk::platform::{sync_all, sync_data};
use crate::numbers;
use crate::tables::{Summary, Tables};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The engine's trees. Each key begins with a group and an index.
pub(super) const TREES: [&str; 2] = ["entries", "segments"];
pub(super) const ENTRIES: u8 = 0;
pub(super) const SEGMENTS: u8 = 1;
const FILE: &str = "flushes";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) durable: u64,
    /// The last write that retracted or replaced entries, which an earlier state would revive.
    pub(super) last_rewrite: u64,
}

impl Counts {
    /// Reads the file in `dir`, unless it is missing or damaged.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        Ok(numbers::decode(&bytes).map(|[durable, last_rewrite]| Self { durable, last_rewrite }))
    }
}

/// Changes to one tree that are applied atomically.
#[derive(Default)]
pub(super) struct Batch(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Batch {
    pub(super) fn insert(&mut self, key: &[u8], value: Vec<u8>) {
        self.0.push((key.to_vec(), Some(value)));
    }

    pub(super) fn remove(&mut self, key: impl AsRef<[u8]>) {
        self.0.push((key.as_ref().to_vec(), None));
    }
}

pub(super) struct CountedDatabase {
    pub(super) tables: Tables,
    summary: Mutex<Summary>,
    last_rewrite: AtomicU64,
    file: File,
    /// The contents of the file.
    stored: Mutex<Counts>,
}

impl CountedDatabase {
    /// Durably stamps and counts the rows that `summary` describes.
    pub(super) fn new(
        dir: &Path,
        tables: Tables,
        mut summary: Summary,
        last_rewrite: u64,
    ) -> io::Result<Self> {
        let file = File::options().write(true).create(true).truncate(false).open(dir.join(FILE))?;
        sync_all(&File::open(dir)?)?;
        summary.writes += 1;
        tables.stamp(summary, summary)?;
        let (summary, last_rewrite) = (summary.into(), last_rewrite.into());
        let database = Self { tables, summary, last_rewrite, file, stored: Mutex::default() };
        database.durable_flush()?;
        Ok(database)
    }

    pub(super) fn set(&self, tree: u8, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.tables.write(&mut self.summary.lock(), tree, &[(key, value)].into()).map(drop)
    }

    pub(super) fn apply(&self, tree: u8, Batch(rows): Batch) -> io::Result<()> {
        let changes = rows.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
        self.tables.write(&mut self.summary.lock(), tree, &changes).map(drop)
    }

    /// Makes every write that returned before this call durable.
    pub(super) fn durable_flush(&self) -> io::Result<()> {
        let database = &self.tables.database;
        database.share_flush(|| {
            let last_rewrite = self.last_rewrite.load(Ordering::SeqCst);
            let counts = Counts { durable: self.summary.lock().writes, last_rewrite };
            database.sync()?;
            if std::mem::replace(&mut *self.stored.lock(), counts) == counts {
                return Ok(());
            }
            let written =
                self.file.write_all_at(&numbers::encode([counts.durable, last_rewrite]), 0);
            written.and_then(|()| sync_data(&self.file)).map_err(|error| database.with_path(&error))
        })
    }

    /// Flushes writes that have retracted or replaced entries.
    pub(super) fn flush_rewrite(&self) -> io::Result<()> {
        self.last_rewrite.fetch_max(self.summary.lock().writes, Ordering::SeqCst);
        self.durable_flush()
    }
}
