//! The trees of a sled database, with a stamp that shows whether all of their rows are there.
//!
//! sled takes damage for the torn end of its log, and can also skip a damaged part in the middle.
//! Each write is therefore preceded by a stamp: its number, and a digest of all rows before and
//! after it. A crash leaves a prefix of the writes, so the rows match one of the two digests.

use crate::database::{Database, catching, from_sled};
use crate::numbers::{self, len_of};
use std::collections::BTreeMap;
use std::io;

const STAMP_KEY: &[u8] = b"stamp";
/// The space that a row takes in the state store's second copy besides its key and value.
const ROW_OVERHEAD_BYTES: u64 = 5;

/// The new values of some rows of one table. `None` deletes a row.
pub(crate) type Changes<'a> = BTreeMap<&'a [u8], Option<&'a [u8]>>;
/// A table number and a key.
pub(crate) type Cursor = (u8, Vec<u8>);

/// A summary of all rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The number of the last write.
    pub(crate) writes: u64,
    /// The sum of the rows' checksums.
    pub(crate) digest: u64,
    pub(crate) bytes: u64,
}

impl Summary {
    fn add(&mut self, table: u8, key: &[u8], value: &[u8]) {
        self.digest = self.digest.wrapping_add(checksum(table, key, value));
        self.bytes += len_of(key) + len_of(value) + ROW_OVERHEAD_BYTES;
    }

    fn remove(&mut self, table: u8, key: &[u8], value: &[u8]) {
        self.digest = self.digest.wrapping_sub(checksum(table, key, value));
        self.bytes -= len_of(key) + len_of(value) + ROW_OVERHEAD_BYTES;
    }
}

fn checksum(table: u8, key: &[u8], value: &[u8]) -> u64 {
    crc32c::crc32c_append(crc32c::crc32c_append(table.into(), key), value).into()
}

pub(crate) struct Tables {
    trees: Vec<sled::Tree>,
    pub(crate) database: Database,
}

impl Tables {
    /// Opens the trees, which are numbered in the order of `names`.
    pub(crate) fn new(database: Database, names: &[&str]) -> io::Result<Self> {
        let trees = catching(|| names.iter().map(|name| database.tree(name)).collect())?;
        Ok(Self { trees, database })
    }

    pub(crate) fn tree(&self, table: u8) -> &sled::Tree {
        self.trees.get(usize::from(table)).expect("every table has a tree")
    }

    /// Reads every row. Returns their summary, and whether they match the stamp.
    pub(crate) fn verify(&self) -> io::Result<(Summary, bool)> {
        catching(|| {
            let mut summary = Summary::default();
            self.visit_from(&Cursor::default(), |table, key, value| {
                summary.add(table, key, value);
                true
            })?;
            let stamp = self.database.root().get(STAMP_KEY).map_err(|error| self.error(error))?;
            let Some([writes, before, after]) = stamp.and_then(|row| numbers::decode(&row)) else {
                return Ok((summary, false));
            };
            let is_interrupted = summary.digest == before && before != after;
            summary.writes = writes - u64::from(is_interrupted);
            Ok((summary, is_interrupted || summary.digest == after))
        })
    }

    /// Offers the rows from `from` on to `take`. Returns the first one that it declines.
    pub(crate) fn visit_from(
        &self,
        from: &Cursor,
        mut take: impl FnMut(u8, &[u8], &[u8]) -> bool,
    ) -> io::Result<Option<Cursor>> {
        for (table, tree) in (0..).zip(&self.trees).skip(from.0.into()) {
            let start = if table == from.0 { from.1.as_slice() } else { &[] };
            for row in tree.range(start..) {
                let (key, value) = row.map_err(|error| self.error(error))?;
                if !take(table, &key, &value) {
                    return Ok(Some((table, key.to_vec())));
                }
            }
        }
        Ok(None)
    }

    /// Applies `changes` atomically, and returns whether any row has changed.
    pub(crate) fn write(
        &self,
        summary: &mut Summary,
        table: u8,
        changes: &Changes<'_>,
    ) -> io::Result<bool> {
        let mut after = *summary;
        for (key, value) in changes {
            let old = self.tree(table).get(key).map_err(|error| self.error(error))?;
            if old.as_deref() == *value {
                continue;
            }
            after.writes = summary.writes + 1;
            if let Some(old) = old {
                after.remove(table, key, &old);
            }
            if let Some(value) = value {
                after.add(table, key, value);
            }
        }
        if after == *summary {
            return Ok(false);
        }
        self.stamp(*summary, after)?;
        if let (1, Some((key, value))) = (changes.len(), changes.first_key_value()) {
            self.set(table, key, *value)?;
        } else {
            let mut batch = sled::Batch::default();
            for (key, value) in changes {
                match value {
                    Some(value) => batch.insert(*key, *value),
                    None => batch.remove(*key),
                }
            }
            self.tree(table).apply_batch(batch).map_err(|error| self.error(error))?;
        }
        *summary = after;
        Ok(true)
    }

    /// Writes or deletes a row without a stamp.
    pub(crate) fn set(&self, table: u8, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let outcome = match value {
            Some(value) => self.tree(table).insert(key, value),
            None => self.tree(table).remove(key),
        };
        outcome.map(drop).map_err(|error| self.error(error))
    }

    pub(crate) fn stamp(&self, before: Summary, after: Summary) -> io::Result<()> {
        let stamp = numbers::encode([after.writes, before.digest, after.digest]);
        self.database.root().insert(STAMP_KEY, stamp).map(drop).map_err(|error| self.error(error))
    }

    pub(crate) fn error(&self, error: sled::Error) -> io::Error {
        self.database.with_path(&from_sled(error))
    }
}
