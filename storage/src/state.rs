//! The state store: a node's small durable state, kept in sled.
//!
//! There is one tree per [`Table`]. Rows are small ([`State::ROW_BYTES_MAX`]); callers split larger
//! values into several rows. A write is visible immediately and durable after the next
//! [`State::durable_flush`]. sled preserves the order of writes, so a power loss always leaves a
//! prefix of them. Rows of [`Table::Committed`] are buffered, and enter that order only when they
//! are passed to sled.
//!
//! Every flush also reaches a second copy outside sled, so that damage to either is repaired when
//! the store is opened.

mod open;
mod row_file;
mod second_copy;

use crate::database::ROW_BYTES_MAX;
use crate::finding::Finding;
use crate::tables::{Changes, Summary, Tables};
use crate::waiting::wait_for_disk;
use crate::{GroupId, MemoryPart, StoreMemory, seal};
use parking_lot::Mutex;
use second_copy::SecondCopy;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

/// The number of buffered writes after which the rows are passed to sled, even without a read or a
/// flush.
const BUFFERED_WRITES_MAX: usize = 8192;
/// The size of the unflushed changes at which a write flushes them.
const UNFLUSHED_BYTES_MAX: usize = 4 << 20;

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

    /// Returns the number that identifies the table on disk.
    const fn number(self) -> u8 {
        match self {
            Self::Votes => 0,
            Self::Committed => 1,
            Self::Purged => 2,
            Self::Checkpoints => 3,
            Self::Catalogue => 4,
            Self::Node => 5,
            Self::Aborts => 6,
        }
    }
}

/// A key with its new value, or with `None` to delete the row.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// The state store; clones are the same store.
#[derive(Clone)]
pub struct State {
    inner: Arc<Inner>,
}

struct Inner {
    tables: Tables,
    /// Held during a write, so that both copies get the writes in the same order.
    written: Mutex<Written>,
    copy: Mutex<SecondCopy>,
    seal: File,
    buffer: Mutex<BufferedRows>,
    /// Orders the writes of buffered rows, so that `buffer` is not locked while sled waits.
    draining: Mutex<()>,
}

struct Written {
    summary: Summary,
    /// The encoded changes that the second copy lacks.
    unflushed: Vec<u8>,
}

/// The condition in which a state store was found.
pub(crate) struct Condition {
    /// Whether no earlier release can have used the directory since this one did.
    pub(crate) was_sealed: bool,
    pub(crate) finding: Option<Finding>,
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
        let (state, _) = Self::open_within(dir, StoreMemory::MAX)?;
        state.complete_copy()?;
        Ok(state)
    }

    /// Opens the state. Its second copy may lack the rows until [`State::complete_copy`].
    pub(crate) fn open_within(dir: &Path, memory: StoreMemory) -> io::Result<(Self, Condition)> {
        let open::Opened { tables, summary, copy, was_sealed, finding } =
            open::open(dir, memory.database_cache)?;
        let inner = Inner {
            tables,
            written: Mutex::new(Written { summary, unflushed: Vec::new() }),
            copy: Mutex::new(copy),
            seal: seal::open(dir)?,
            buffer: Mutex::default(),
            draining: Mutex::default(),
        };
        Ok((Self { inner: Arc::new(inner) }, Condition { was_sealed, finding }))
    }

    /// Flushes until the second copy has all rows, if the disk has space for them.
    pub(crate) fn complete_copy(&self) -> io::Result<()> {
        self.durable_flush()?;
        while self.inner.copy.lock().is_rewriting() {
            self.durable_flush()?;
        }
        if !self.inner.copy.lock().has_rows() {
            tracing::warn!("the state store has no second copy until the disk has space for it");
        }
        Ok(())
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
        self.write(table, &[(key, Some(value))].into())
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
        self.write(table, &[(key, None)].into())
    }

    /// Atomically writes and removes rows of one table.
    ///
    /// # Panics
    /// Panics if the key and value of a row together exceed [`State::ROW_BYTES_MAX`].
    #[expect(clippy::needless_pass_by_value, reason = "callers build the list for this call")]
    pub fn change(&self, table: Table, changes: Vec<Change>) -> io::Result<()> {
        self.write(
            table,
            &changes.iter().map(|(key, value)| (&key[..], value.as_deref())).collect(),
        )
    }

    fn write(&self, table: Table, changes: &Changes<'_>) -> io::Result<()> {
        for (key, value) in changes {
            assert_row_size(key, value.unwrap_or_default());
        }
        wait_for_disk(|| {
            if table == Table::Committed {
                self.write_buffered_rows()?;
            }
            self.inner.write(table, changes)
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

    /// Makes all earlier writes durable in sled and then in the second copy, with one sync each.
    /// Concurrent callers share one flush. After an error, all later calls fail too.
    pub fn durable_flush(&self) -> io::Result<()> {
        wait_for_disk(|| {
            self.write_buffered_rows()?;
            self.inner.flush()
        })
    }

    /// Returns the number of durable flushes so far.
    pub fn flushes(&self) -> u64 {
        self.inner.tables.database.device_flushes()
    }

    /// Returns the size of the database file, including the space that sled has freed.
    pub fn file_bytes(&self) -> u64 {
        wait_for_disk(|| self.inner.tables.database.file_bytes())
    }

    /// Returns the last known size of the database file, without querying the file system.
    pub fn known_file_bytes(&self) -> u64 {
        self.inner.tables.database.known_file_bytes()
    }

    /// Returns the memory used by sled's page cache.
    pub(crate) fn memory(&self) -> MemoryPart {
        self.inner.tables.database.memory("state_cache")
    }

    /// Registers `hook` to run after every durable flush, before the flush returns. Tests use it to
    /// snapshot the directory as a power loss would leave it.
    pub fn after_flush(&self, hook: impl Fn() + Send + Sync + 'static) {
        self.inner.tables.database.after_flush(Box::new(hook));
    }

    fn write_buffered_rows(&self) -> io::Result<()> {
        wait_for_disk(|| {
            let _draining = self.inner.draining.lock();
            let buffer = std::mem::take(&mut *self.inner.buffer.lock());
            for (key, value) in buffer.rows {
                self.inner.write(Table::Committed, &[(&key[..], Some(&value[..]))].into())?;
            }
            Ok(())
        })
    }

    /// Returns the tree of a table, after writing the table's buffered rows to it.
    fn tree(&self, table: Table) -> io::Result<&sled::Tree> {
        if table == Table::Committed {
            self.write_buffered_rows()?;
        }
        Ok(self.inner.tables.tree(table.number()))
    }

    fn with_context(&self, error: sled::Error) -> io::Error {
        self.inner.tables.error(error)
    }
}

impl Inner {
    fn write(&self, table: Table, changes: &Changes<'_>) -> io::Result<()> {
        let mut written = self.written.lock();
        if self.tables.write(&mut written.summary, table.number(), changes)? {
            for (key, value) in changes {
                row_file::encode_change(&mut written.unflushed, table.number(), key, *value);
            }
        }
        let is_due = written.unflushed.len() >= UNFLUSHED_BYTES_MAX;
        drop(written);
        if is_due { self.flush() } else { Ok(()) }
    }

    fn flush(&self) -> io::Result<()> {
        let database = &self.tables.database;
        database.share_flush(|| {
            let mut copy = self.copy.lock();
            let mut written = self.written.lock();
            let summary = written.summary;
            let changes = std::mem::take(&mut written.unflushed);
            copy.prepare(&self.tables, summary, changes.len());
            drop(written);
            database.sync()?;
            copy.commit(&changes, summary).map_err(|error| database.with_path(&error))?;
            seal::advance(&self.seal, summary.writes);
            Ok(())
        })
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
