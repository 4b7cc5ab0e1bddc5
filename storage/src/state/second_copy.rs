//! Keeps the second copy of the state store current and bounded.
//!
//! Each flush appends its changes. Once most of the file is obsolete, each flush also writes its
//! changes and a slice of the rows to a successor, which replaces the file after the last slice.
//! No flush therefore takes time in proportion to the whole state.
//!
//! On a disk without space for it, the copy gives up its rows and only counts the writes.

use super::row_file::{RowFile, encode_change};
use crate::Fault;
use crate::database::catching;
use crate::disk::platform::sync_all;
use crate::disk::{Disk, RealDisk};
use crate::tables::{Cursor, Summary, Tables};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "rows";
const SUCCESSOR_FILE: &str = "rows.new";
/// The file is rewritten when it exceeds twice the size of the rows by this much.
const SLACK_BYTES: u64 = 256 << 10;
/// The bytes of rows that one flush copies, in addition to twice the size of its changes.
const SLICE_BYTES: usize = 1 << 20;
/// The free space that a rewrite leaves to the database.
const FREE_BYTES_MIN: u64 = 1 << 20;

pub(super) struct SecondCopy {
    dir: PathBuf,
    file: RowFile,
    successor: Option<Successor>,
}

struct Successor {
    file: RowFile,
    /// Opened in advance, because the rename must be synced even if descriptors have run out.
    dir: File,
    /// The first row that has not been read, or `None` after the last slice.
    next: Option<Cursor>,
    slice: Vec<u8>,
}

impl SecondCopy {
    pub(super) fn new(dir: &Path, file: RowFile) -> Self {
        // An interrupted rewrite cannot resume, because its cursor was only in memory.
        drop(fs::remove_file(dir.join(SUCCESSOR_FILE)));
        Self { dir: dir.to_owned(), file, successor: None }
    }

    pub(super) fn is_rewriting(&self) -> bool {
        self.successor.is_some()
    }

    pub(super) fn has_rows(&self) -> bool {
        self.file.header.has_rows
    }

    fn is_oversized(&self, summary: Summary) -> bool {
        self.file.header.body_bytes > 2 * summary.bytes + SLACK_BYTES
    }

    fn has_room(&self, summary: Summary) -> bool {
        RealDisk.room(&self.dir).is_ok_and(|room| room.free >= 2 * summary.bytes + FREE_BYTES_MIN)
    }

    /// Returns whether the directory is still this store's. The simulation gives its path to a new
    /// process while the killed one still flushes.
    fn is_in_place(&self) -> bool {
        !self.file.is_replaced_at(&self.dir.join(FILE))
    }

    /// Reads the next slice, if a rewrite is due. The caller keeps writers out.
    pub(super) fn prepare(&mut self, tables: &Tables, summary: Summary, changed_bytes: usize) {
        let bytes = SLICE_BYTES + 2 * changed_bytes;
        if let Err(error) = catching(|| self.read_slice(tables, summary, bytes)) {
            self.abandon_rewrite(&error);
        }
    }

    fn read_slice(&mut self, tables: &Tables, summary: Summary, bytes: usize) -> io::Result<()> {
        let is_due = !self.has_rows() || self.is_oversized(summary);
        if is_due && !self.is_rewriting() && self.has_room(summary) && self.is_in_place() {
            let mut file = RowFile::create(&self.dir.join(SUCCESSOR_FILE))?;
            file.inherit_owner(&self.file);
            file.header.has_rows = true;
            let dir = File::open(&self.dir)?;
            let next = Some(Cursor::default());
            self.successor = Some(Successor { file, dir, next, slice: Vec::new() });
        }
        if let Some(Successor { next, slice, .. }) = &mut self.successor
            && let Some(from) = next
        {
            *next = tables.visit_from(from, |table, key, value| {
                let fits = slice.len() < bytes;
                if fits {
                    encode_change(slice, table, key, Some(value));
                }
                fits
            })?;
        }
        Ok(())
    }

    /// Makes `changes` durable, which have led to `summary` and are durable in the database.
    pub(super) fn commit(&mut self, changes: &[u8], summary: Summary) -> io::Result<()> {
        if self.is_rewriting() && !self.is_in_place() {
            self.successor = None;
        }
        // A failed rewrite does not fail the flush, because the current file is still valid.
        if let Err(error) = self.write_slice(changes, summary) {
            self.abandon_rewrite(&error);
        }
        if let Some(successor) = self.successor.take_if(|successor| successor.next.is_none()) {
            // The successor already has these changes and the file's name.
            self.file = successor.file;
            return sync_all(&successor.dir);
        }
        if changes.is_empty() {
            return Ok(());
        }
        if self.has_rows() && !self.append(changes, summary)? {
            tracing::warn!("the state store has no second copy until the disk has space for it");
            return self.file.clear(summary);
        }
        self.file.commit(summary)
    }

    /// Returns whether there was space for `changes`.
    fn append(&mut self, changes: &[u8], summary: Summary) -> io::Result<bool> {
        // Stop appending if there is no space for a rewrite, because the file would grow into the
        // space that the database needs.
        if self.is_oversized(summary) && !self.is_rewriting() && !self.has_room(summary) {
            return Ok(false);
        }
        match self.file.append(changes) {
            Err(error) if Fault::of(&error) == Fault::NoSpace => Ok(false),
            appended => appended.map(|()| true),
        }
    }

    fn write_slice(&mut self, changes: &[u8], summary: Summary) -> io::Result<()> {
        let Some(Successor { file, next, slice, .. }) = &mut self.successor else { return Ok(()) };
        // The first slice already reflects these changes, and so will the later ones.
        if file.header.body_bytes > 0 {
            file.append(changes)?;
        }
        file.append(&std::mem::take(slice))?;
        // Each slice is synced, so that the last flush does not have to sync the whole file.
        file.commit(summary)?;
        if next.is_none() {
            fs::rename(self.dir.join(SUCCESSOR_FILE), self.dir.join(FILE))?;
        }
        Ok(())
    }

    /// The next flush starts over.
    fn abandon_rewrite(&mut self, error: &io::Error) {
        tracing::warn!(%error, "cannot rewrite the second copy of the state store");
        self.successor = None;
        drop(fs::remove_file(self.dir.join(SUCCESSOR_FILE)));
    }
}
