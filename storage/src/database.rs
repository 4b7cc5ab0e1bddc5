//! A wrapper around sled whose flushes survive a power loss.
//!
//! The `flush()` of sled 0.34.7 ends in `sync_file_range`, which issues no device flush, so a power
//! loss can discard everything that it acknowledged. [`Database::durable_flush`] therefore follows
//! it with an `fdatasync` of sled's single data file, through a separate descriptor. This is
//! sufficient only as long as sled writes no blobs: values that make a page larger than 128 KiB go
//! to separate files, which are never synced. Rows are therefore limited to [`ROW_BYTES_MAX`].
//!
//! A failed flush is permanent. After `fsync` reports an error, the kernel may have dropped the
//! dirty pages, and a retry would falsely succeed. sled cannot retry a write either, so
//! [`PREALLOCATE_BYTES`] are always preallocated beyond the end of its file. As a result, sled does
//! not fail immediately when other files fill the disk. Only Linux supports this.

use crate::disk::platform::{allocate_beyond_end, sync_all, sync_data};
use crate::{MemoryPart, fault, planted, private};
use parking_lot::{Condvar, Mutex};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum size of a row's value. A full leaf of sixteen such rows stays far below sled's blob
/// threshold.
pub(crate) const ROW_BYTES_MAX: usize = 4096;
/// The space preallocated beyond the end of the data file: two of sled's segments.
const PREALLOCATE_BYTES: u64 = 1 << 20;
/// The name sled gives its data file.
pub(crate) const DATA_FILE: &str = "db";

/// A test hook that runs after every durable flush.
type AfterFlush = Box<dyn Fn() + Send + Sync>;

/// One sled database under one directory.
pub(crate) struct Database {
    dir: PathBuf,
    sled: sled::Db,
    /// The capacity of sled's page cache.
    cache_bytes: u64,
    file: DataFile,
    /// The length of the data file at the last preallocation.
    preallocated_at_len: AtomicU64,
    /// The length of the data file when it was last queried.
    known_len: AtomicU64,
    flushes: Mutex<SharedFlushState>,
    flushed: Condvar,
    device_flushes: AtomicU64,
    after_flush: Mutex<Option<AfterFlush>>,
}

/// A separate descriptor for sled's data file. sled locks the file, and its threads may hold the
/// lock briefly after the database is dropped. This value is dropped after the `sled` field and
/// waits for the lock, so that the database can be reopened immediately.
struct DataFile {
    file: File,
    /// Whether a sled handle was leaked, so that sled never releases the lock.
    is_leaked: bool,
}

impl Drop for DataFile {
    fn drop(&mut self) {
        if self.is_leaked {
            return;
        }
        if let Err(error) = flock(&self.file, FlockOperation::LockExclusive) {
            tracing::warn!(%error, "failed to wait for sled to release its data file");
        }
    }
}

/// sled syncs its file when its last handle is dropped, and panics if the sync fails. To avoid that
/// panic on a failing disk, one handle is leaked.
impl Drop for Database {
    fn drop(&mut self) {
        let flushes = self.flushes.get_mut();
        if flushes.failure.is_some() || sync_data(&self.file.file).is_err() {
            self.file.is_leaked = true;
            Box::leak(Box::new(self.sled.clone()));
        }
    }
}

/// The state that lets concurrent callers share flushes. Any flush that starts after a caller's
/// writes covers them.
#[derive(Default)]
struct SharedFlushState {
    started: u64,
    completed: u64,
    running: bool,
    failure: Option<io::Error>,
}

impl Database {
    /// Opens or creates the database; its files exist durably on return.
    ///
    /// # Errors
    /// Errors include the directory. A panic in sled caused by a corrupt file is also returned as
    /// an error.
    pub(crate) fn open(dir: &Path, cache_bytes: usize) -> io::Result<Self> {
        let cache_bytes = u64::try_from(cache_bytes).unwrap_or(u64::MAX);
        let with_path =
            |error: io::Error| fault::with_message(&error, format!("{}: {error}", dir.display()));
        private::create_dir_all(dir).map_err(with_path)?;
        // Opened before sled writes anything: a descriptor may miss a writeback error from before
        // it was opened.
        let file = private::file_options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(dir.join(DATA_FILE))
            .map_err(with_path)?;
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(cache_bytes)
            .flush_every_ms(None)
            .print_profile_on_drop(false);
        let sled = catching(|| config.open().map_err(from_sled)).map_err(with_path)?;
        sync_tree(dir).map_err(with_path)?;
        let file = DataFile { file, is_leaked: false };
        let database = Self {
            dir: dir.to_path_buf(),
            sled,
            cache_bytes,
            file,
            preallocated_at_len: AtomicU64::new(0),
            known_len: AtomicU64::new(0),
            flushes: Mutex::default(),
            flushed: Condvar::new(),
            device_flushes: AtomicU64::new(0),
            after_flush: Mutex::new(None),
        };
        database.preallocate();
        Ok(database)
    }

    /// Preallocates space beyond the end of the data file, if its length has changed since the last
    /// call.
    fn preallocate(&self) {
        let Ok(len) = self.file.file.metadata().map(|metadata| metadata.len()) else { return };
        self.known_len.store(len, Ordering::Relaxed);
        if self.preallocated_at_len.swap(len, Ordering::Relaxed) == len {
            return;
        }
        if let Err(error) = allocate_beyond_end(&self.file.file, len, PREALLOCATE_BYTES) {
            // The disk is full, or the file system does not support preallocation.
            tracing::debug!(dir = %self.dir.display(), %error, "cannot preallocate space for the state database");
        }
    }

    /// Opens or creates the named tree.
    pub(crate) fn tree(&self, name: &str) -> io::Result<sled::Tree> {
        self.sled.open_tree(name).map_err(|error| self.with_path(&from_sled(error)))
    }

    /// Returns the default tree, which holds only rows about the database itself.
    pub(crate) fn root(&self) -> &sled::Tree {
        &self.sled
    }

    /// Makes every write that returned before this call durable.
    pub(crate) fn durable_flush(&self) -> io::Result<()> {
        self.share_flush(|| self.sync())
    }

    /// Runs `flush`, which calls [`Database::sync`], unless another caller's flush covers this
    /// caller's writes. Only one runs at a time.
    pub(crate) fn share_flush(&self, flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut flushes = self.flushes.lock();
        let needed = flushes.started + 1;
        loop {
            if let Some(error) = &flushes.failure {
                return Err(fault::clone_error(error));
            }
            if flushes.completed >= needed {
                return Ok(());
            }
            if !flushes.running {
                break;
            }
            self.flushed.wait(&mut flushes);
        }
        flushes.running = true;
        flushes.started += 1;
        let flush_id = flushes.started;
        drop(flushes);

        let outcome = flush();
        if let (Ok(()), Some(hook)) = (&outcome, self.after_flush.lock().as_ref()) {
            hook();
        }

        let mut flushes = self.flushes.lock();
        flushes.running = false;
        match &outcome {
            Ok(()) => flushes.completed = flush_id,
            Err(error) => flushes.failure = Some(fault::clone_error(error)),
        }
        self.flushed.notify_all();
        outcome
    }

    /// Flushes sled and syncs its file, as a step of [`Database::share_flush`].
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.sled.flush().map_err(|error| self.with_path(&from_sled(error)))?;
        self.preallocate();
        let mut synced = sync_data(&self.file.file);
        if planted!(IgnoreSyncError) {
            synced = Ok(());
        }
        synced.map_err(|error| self.with_path(&error))?;
        self.device_flushes.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the number of times that the data file was synced.
    pub(crate) fn device_flushes(&self) -> u64 {
        self.device_flushes.load(Ordering::Relaxed)
    }

    /// Returns the size of the data file, including the space that sled has freed.
    pub(crate) fn file_bytes(&self) -> u64 {
        let len = self.file.file.metadata().map_or(0, |metadata| metadata.len());
        self.known_len.store(len, Ordering::Relaxed);
        len
    }

    pub(crate) fn known_file_bytes(&self) -> u64 {
        self.known_len.load(Ordering::Relaxed)
    }

    /// Estimates the memory used by the page cache as the file size, capped at the cache capacity.
    /// sled does not report its actual usage.
    pub(crate) fn memory(&self, name: &'static str) -> MemoryPart {
        MemoryPart {
            name,
            bytes: self.known_file_bytes().min(self.cache_bytes),
            limit: Some(self.cache_bytes),
        }
    }

    /// Registers `hook` to run after every durable flush. Tests use it to snapshot the state that a
    /// power loss would leave.
    pub(crate) fn after_flush(&self, hook: AfterFlush) {
        *self.after_flush.lock() = Some(hook);
    }

    /// Prefixes `error` with the directory of the database.
    pub(crate) fn with_path(&self, error: &io::Error) -> io::Error {
        fault::with_message(error, format!("{}: {error}", self.dir.display()))
    }
}

/// Converts a sled error to an `io::Error` of the matching kind.
pub(crate) fn from_sled(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => recover_os_error(error),
        // The options never change, so sled rejects them only if its `conf` file is damaged.
        damage @ (sled::Error::Corruption { .. }
        | sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)) => {
            io::Error::new(io::ErrorKind::InvalidData, damage.to_string())
        }
    }
}

/// Recovers the OS error behind a sled I/O error. When sled clones an error, it keeps only the
/// debug text and loses the error code.
fn recover_os_error(error: io::Error) -> io::Error {
    let text = error.to_string();
    let code = text.strip_prefix("Os { code: ").and_then(|rest| rest.split(',').next());
    match code.and_then(|code| code.parse().ok()) {
        Some(code) => io::Error::from_raw_os_error(code),
        None => error,
    }
}

/// Runs `read`. sled panics at some kinds of damage, which this returns as an error.
pub(crate) fn catching<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(read)).map_err(|panic| panic_to_error(panic.as_ref()))?
}

pub(crate) fn remove_dir_if_present(dir: &Path) -> io::Result<()> {
    if dir.exists() { std::fs::remove_dir_all(dir) } else { Ok(()) }
}

fn panic_to_error(panic: &(dyn std::any::Any + Send)) -> io::Error {
    let reason = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no reason given");
    io::Error::new(io::ErrorKind::InvalidData, format!("sled cannot read its files: {reason}"))
}

/// Makes the files of a fresh database and their names durable.
fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        sync_all(&File::open(entry?.path())?)?;
    }
    sync_all(&File::open(dir)?)?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_all(&File::open(parent)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cloned_os_error_keeps_its_errno() {
        let original = io::Error::from_raw_os_error(5);
        let copy = io::Error::new(original.kind(), format!("{original:?}"));
        assert_eq!(from_sled(sled::Error::Io(copy)).raw_os_error(), Some(5));
        let other = from_sled(sled::Error::Io(io::Error::other("torn")));
        assert_eq!((other.raw_os_error(), other.to_string()), (None, "torn".to_owned()));
    }
}
