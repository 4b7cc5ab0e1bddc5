//! The state store: a node's small durable state, kept in sled.
//!
//! There is one tree per [`Table`]. Rows are small ([`State::ROW_BYTES_MAX`]); callers split larger
//! values into several rows. A write is visible immediately and durable after the next
//! [`State::durable_flush`]. sled preserves the order of writes, so a power loss always leaves a
//! prefix of them. Rows of [`Table::Committed`] are buffered, and enter that order only when they
//! are passed to sled.

use crate::database::{Database, ROW_BYTES_MAX, from_sled};
use crate::waiting::wait_for_disk;
use crate::{GroupId, MemoryPart, StoreMemory};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

/// The number of buffered writes after which the rows are passed to sled, even without a read or a
/// flush.
const BUFFERED_WRITES_MAX: usize = 8192;

/// The tables of a node's state; one sled tree each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Table {
    /// Group → the encoded vote.
    Votes,
    /// Group → the last saved committed position.
    Committed,
    /// Group → the purge marker.
    Purged,
    /// Group, index, chunk → a piece of a checkpoint.
    Checkpoints,
    /// Group, first index → a segment's summary.
    Catalogue,
    /// The node's own rows: identity, cluster id, durable marks, configuration.
    Node,
    /// Group, offset of the marker → an aborted transaction.
    Aborts,
}

impl Table {
    pub(crate) const ALL: [Self; 7] = [
        Self::Votes,
        Self::Committed,
        Self::Purged,
        Self::Checkpoints,
        Self::Catalogue,
        Self::Node,
        Self::Aborts,
    ];
}

/// A key with its new value, or with `None` to delete the row.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// The state store; clones are the same store.
#[derive(Clone)]
pub struct State {
    inner: Arc<Inner>,
}

struct Inner {
    votes: sled::Tree,
    committed: sled::Tree,
    purged: sled::Tree,
    checkpoints: sled::Tree,
    catalogue: sled::Tree,
    node: sled::Tree,
    aborts: sled::Tree,
    database: Database,
    buffer: Mutex<BufferedRows>,
    /// Orders the writes of buffered rows, so that `buffer` is not locked while sled waits.
    draining: Mutex<()>,
}

/// The buffered rows of [`Table::Committed`] that have not been passed to sled yet.
#[derive(Default)]
struct BufferedRows {
    rows: HashMap<Vec<u8>, Vec<u8>>,
    writes: usize,
}

impl State {
    /// The maximum size of a row's key and value together, in bytes.
    pub const ROW_BYTES_MAX: usize = ROW_BYTES_MAX;

    /// Opens or creates the state under `dir`.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Self::open_within(dir, StoreMemory::MAX)
    }

    pub(crate) fn open_within(dir: &Path, memory: StoreMemory) -> io::Result<Self> {
        let database = Database::open(dir, memory.database_cache)?;
        let inner = Inner {
            votes: database.tree("votes")?,
            committed: database.tree("committed")?,
            purged: database.tree("purged")?,
            checkpoints: database.tree("checkpoints")?,
            catalogue: database.tree("catalogue")?,
            node: database.tree("node")?,
            aborts: database.tree("aborts")?,
            database,
            buffer: Mutex::default(),
            draining: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the value of a row.
    pub fn get(&self, table: Table, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        wait_for_disk(|| {
            let row = self.tree(table)?.get(key).map_err(|error| self.with_context(error))?;
            Ok(row.map(|value| value.to_vec()))
        })
    }

    /// Writes a row. It is visible immediately and durable after the next flush.
    ///
    /// # Panics
    /// Panics if the key and value together exceed [`State::ROW_BYTES_MAX`].
    pub fn put(&self, table: Table, key: &[u8], value: &[u8]) -> io::Result<()> {
        wait_for_disk(|| {
            assert_row_size(key, value);
            self.tree(table)?.insert(key, value).map_err(|error| self.with_context(error))?;
            Ok(())
        })
    }

    /// Writes a row of [`Table::Committed`], with the same guarantees as [`State::put`]. These rows
    /// change with every record, so they are buffered and sled receives only the latest value.
    pub(crate) fn put_committed(&self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        let mut buffer = self.inner.buffer.lock();
        buffer.rows.insert(key.to_vec(), value);
        buffer.writes += 1;
        let is_due = buffer.writes == BUFFERED_WRITES_MAX;
        drop(buffer);
        if is_due { self.write_buffered_rows() } else { Ok(()) }
    }

    /// Removes a row.
    pub fn delete(&self, table: Table, key: &[u8]) -> io::Result<()> {
        wait_for_disk(|| {
            self.tree(table)?.remove(key).map_err(|error| self.with_context(error))?;
            Ok(())
        })
    }

    /// Atomically writes and removes rows of one table.
    ///
    /// # Panics
    /// Panics if the key and value of a row together exceed [`State::ROW_BYTES_MAX`].
    pub fn change(&self, table: Table, changes: Vec<Change>) -> io::Result<()> {
        wait_for_disk(|| {
            let mut batch = sled::Batch::default();
            for (key, value) in changes {
                match value {
                    Some(value) => {
                        assert_row_size(&key, &value);
                        batch.insert(key, value);
                    }
                    None => batch.remove(key),
                }
            }
            self.tree(table)?.apply_batch(batch).map_err(|error| self.with_context(error))
        })
    }

    /// Returns all rows whose key starts with `prefix`, in ascending key order.
    pub fn scan(&self, table: Table, prefix: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        wait_for_disk(|| {
            self.tree(table)?
                .scan_prefix(prefix)
                .map(|row| match row {
                    Ok((key, value)) => Ok((key.to_vec(), value.to_vec())),
                    Err(error) => Err(self.with_context(error)),
                })
                .collect()
        })
    }

    /// Passes the rows with keys in `keys` to `visit` in ascending order, until it breaks or fails.
    pub fn visit(
        &self,
        table: Table,
        keys: Range<&[u8]>,
        mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        wait_for_disk(|| {
            if keys.is_empty() {
                return Ok(());
            }
            for row in self.tree(table)?.range(keys) {
                let (key, value) = row.map_err(|error| self.with_context(error))?;
                if visit(&key, &value)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Removes the rows with keys in `keys`, one at a time, so that their number is not limited by
    /// memory.
    pub fn delete_range(&self, table: Table, keys: Range<&[u8]>) -> io::Result<()> {
        self.visit(table, keys, |key, _| self.delete(table, key).map(ControlFlow::Continue))
    }

    /// Makes all earlier writes durable by flushing sled and then calling `fdatasync` on its file.
    /// Concurrent callers share one flush. After an error, all later calls fail too.
    pub fn durable_flush(&self) -> io::Result<()> {
        wait_for_disk(|| {
            self.write_buffered_rows()?;
            self.inner.database.durable_flush()
        })
    }

    /// Returns the number of durable flushes so far.
    pub fn flushes(&self) -> u64 {
        self.inner.database.device_flushes()
    }

    /// Returns the size of the database file, including the space that sled has freed.
    pub fn file_bytes(&self) -> u64 {
        wait_for_disk(|| self.inner.database.file_bytes())
    }

    /// Returns the last known size of the database file, without querying the file system.
    #[doc(hidden)]
    pub fn known_file_bytes(&self) -> u64 {
        self.inner.database.known_file_bytes()
    }

    /// Returns the memory used by sled's page cache.
    pub(crate) fn memory(&self) -> MemoryPart {
        self.inner.database.memory("state_cache")
    }

    /// Registers `hook` to run after every durable flush, before the flush returns. Tests use it to
    /// snapshot the directory as a power loss would leave it.
    #[doc(hidden)]
    pub fn after_flush(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.inner.database.after_flush(Box::new(hook));
    }

    fn write_buffered_rows(&self) -> io::Result<()> {
        wait_for_disk(|| {
            let _draining = self.inner.draining.lock();
            let buffer = std::mem::take(&mut *self.inner.buffer.lock());
            for (key, value) in buffer.rows {
                self.inner
                    .committed
                    .insert(key, value)
                    .map_err(|error| self.with_context(error))?;
            }
            Ok(())
        })
    }

    /// Returns the tree of a table, after writing the table's buffered rows to it.
    fn tree(&self, table: Table) -> io::Result<&sled::Tree> {
        if table == Table::Committed {
            self.write_buffered_rows()?;
        }
        Ok(match table {
            Table::Votes => &self.inner.votes,
            Table::Committed => &self.inner.committed,
            Table::Purged => &self.inner.purged,
            Table::Checkpoints => &self.inner.checkpoints,
            Table::Catalogue => &self.inner.catalogue,
            Table::Node => &self.inner.node,
            Table::Aborts => &self.inner.aborts,
        })
    }

    fn with_context(&self, error: sled::Error) -> io::Error {
        self.inner.database.with_path(&from_sled(error))
    }
}

fn assert_row_size(key: &[u8], value: &[u8]) {
    assert!(
        key.len() + value.len() <= ROW_BYTES_MAX,
        "a row of {} bytes; at most {ROW_BYTES_MAX} are kept durable",
        key.len() + value.len()
    );
}

/// Returns the key of a group's row in a table, or the key prefix in tables with several rows per
/// group.
pub(crate) fn group_key(group: GroupId) -> [u8; 8] {
    group.get().to_be_bytes()
}
