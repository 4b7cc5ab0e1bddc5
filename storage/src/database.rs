//! A sled database that is durable when it says so.
//!
//! sled 0.34.7's own `flush()` ends in `sync_file_range`, which issues no device flush: after a power
//! cut, everything it acknowledged can be gone. So [`Database::durable_flush`] follows it with
//! `fdatasync` of sled's one data file, through a descriptor of our own. That is enough only while
//! sled writes no blobs (values that make a page larger than 128 KiB go to files that nobody syncs):
//! hence rows of at most [`ROW_BYTES_MAX`].
//!
//! A failed flush is final: after `fsync` reports an error the kernel may have dropped the dirty
//! pages, and asking again would be told that all is well. sled cannot try a write again either, so its
//! file always has [`AHEAD_BYTES`] of space beyond its end: what others fill does not reach it at once.

use crate::{MemoryPart, fault, planted};
use parking_lot::{Condvar, Mutex};
use rustix::fs::{FallocateFlags, FlockOperation, fallocate, fdatasync, flock, fsync};
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// The largest value of a row: sixteen of them fill a leaf, far below sled's blob threshold.
pub(crate) const ROW_BYTES_MAX: usize = 4096;
/// What sled may keep in memory of its pages.
const CACHE_BYTES: u64 = 64 << 20;
/// Space that is taken beyond the end of the data file: two of sled's segments.
const AHEAD_BYTES: u64 = 1 << 20;
/// The name sled gives its data file.
const DATA_FILE: &str = "db";

/// What a test hangs behind every durable flush.
type AfterFlush = Box<dyn Fn() + Send + Sync>;

/// One sled database under one directory.
pub(crate) struct Database {
    dir: PathBuf,
    sled: sled::Db,
    file: DataFile,
    /// How long the data file was when space was taken beyond its end.
    ahead_of: AtomicU64,
    flushes: Mutex<Flushes>,
    flushed: Condvar,
    device_flushes: AtomicU64,
    after_flush: Mutex<Option<AfterFlush>>,
}

/// sled's data file, through a descriptor of our own. sled locks it, and threads of sled may hold on to
/// it for a moment after the database was dropped: whoever drops ours waits for them (dropped after
/// the field before it), so that the database can be opened again at once.
struct DataFile {
    file: File,
    /// Whether sled never lets go of it.
    is_kept: bool,
}

impl Drop for DataFile {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        if let Err(error) = flock(&self.file, FlockOperation::LockExclusive) {
            tracing::warn!(%error, "waiting for sled to let go of its file");
        }
    }
}

/// sled syncs its file when its last handle is dropped, and panics if that fails. On a disk that fails one
/// handle is kept for ever.
impl Drop for Database {
    fn drop(&mut self) {
        let flushes = self.flushes.get_mut();
        if flushes.failure.is_some() || fdatasync(&self.file.file).is_err() {
            self.file.is_kept = true;
            Box::leak(Box::new(self.sled.clone()));
        }
    }
}

/// Concurrent callers share flushes: one that began after a caller's writes covers them.
#[derive(Default)]
struct Flushes {
    begun: u64,
    ended: u64,
    running: bool,
    failure: Option<io::Error>,
}

impl Database {
    /// Opens or creates the database; its files exist durably on return.
    ///
    /// # Errors
    /// Names the directory, also where sled itself panics over a damaged file.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let named = |error: io::Error| fault::named(&error, format!("{}: {error}", dir.display()));
        std::fs::create_dir_all(dir).map_err(named)?;
        // Opened before sled writes anything: a descriptor may miss a writeback error from before it was opened.
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(dir.join(DATA_FILE))
            .map_err(named)?;
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .print_profile_on_drop(false);
        let sled = catch_unwind(AssertUnwindSafe(|| config.open()))
            .map_err(|panic| named(damaged(panic.as_ref())))?
            .map_err(|error| named(from_sled(error)))?;
        sync_tree(dir).map_err(named)?;
        let file = DataFile { file, is_kept: false };
        let database = Self {
            dir: dir.to_path_buf(),
            sled,
            file,
            ahead_of: AtomicU64::new(0),
            flushes: Mutex::default(),
            flushed: Condvar::new(),
            device_flushes: AtomicU64::new(0),
            after_flush: Mutex::new(None),
        };
        database.take_ahead();
        Ok(database)
    }

    /// Takes space beyond the end of the data file, once for each length that it has.
    fn take_ahead(&self) {
        let Ok(len) = self.file.file.metadata().map(|found| found.len()) else { return };
        if self.ahead_of.swap(len, Ordering::Relaxed) == len {
            return;
        }
        let taken = fallocate(&self.file.file, FallocateFlags::KEEP_SIZE, len, AHEAD_BYTES);
        if let Err(error) = taken {
            // Full, or a file system that cannot do it.
            tracing::debug!(dir = %self.dir.display(), %error, "no space ahead of the small state");
        }
    }

    /// A tree of it.
    pub(crate) fn tree(&self, name: &str) -> io::Result<sled::Tree> {
        self.sled.open_tree(name).map_err(|error| self.named(&from_sled(error)))
    }

    /// Makes every write that returned before this call durable.
    pub(crate) fn durable_flush(&self) -> io::Result<()> {
        let mut flushes = self.flushes.lock();
        let needed = flushes.begun + 1;
        loop {
            if let Some(error) = &flushes.failure {
                return Err(fault::copied(error));
            }
            if flushes.ended >= needed {
                return Ok(());
            }
            if !flushes.running {
                break;
            }
            self.flushed.wait(&mut flushes);
        }
        flushes.running = true;
        flushes.begun += 1;
        let mine = flushes.begun;
        drop(flushes);

        let outcome = self.flush_now();

        let mut flushes = self.flushes.lock();
        flushes.running = false;
        match &outcome {
            Ok(()) => flushes.ended = mine,
            Err(error) => flushes.failure = Some(fault::copied(error)),
        }
        self.flushed.notify_all();
        outcome
    }

    fn flush_now(&self) -> io::Result<()> {
        self.sled.flush().map_err(|error| self.named(&from_sled(error)))?;
        self.take_ahead();
        let synced = fdatasync(&self.file.file).map_err(|error| self.named(&error.into()));
        if !planted!(IgnoreSyncError) {
            synced?;
        }
        self.device_flushes.fetch_add(1, Ordering::Relaxed);
        let hook = self.after_flush.lock();
        if let Some(hook) = hook.as_ref() {
            hook();
        }
        Ok(())
    }

    /// How often the data file was synced.
    pub(crate) fn device_flushes(&self) -> u64 {
        self.device_flushes.load(Ordering::Relaxed)
    }

    /// The memory that its pages take: all of the file while the cache has room for it. sled does not say how
    /// much it has read.
    pub(crate) fn memory(&self, name: &'static str) -> MemoryPart {
        let file_bytes = self.file.file.metadata().map_or(0, |found| found.len());
        MemoryPart { name, bytes: file_bytes.min(CACHE_BYTES), limit: Some(CACHE_BYTES) }
    }

    /// Runs `hook` after every durable flush: where a test takes the picture that a power cut leaves.
    pub(crate) fn after_flush(&self, hook: AfterFlush) {
        *self.after_flush.lock() = Some(hook);
    }

    /// An error that says which database it came from.
    pub(crate) fn named(&self, error: &io::Error) -> io::Error {
        fault::named(error, format!("{}: {error}", self.dir.display()))
    }
}

/// sled's errors as what they are.
pub(crate) fn from_sled(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => system_error(error),
        damaged @ sled::Error::Corruption { .. } => {
            io::Error::new(io::ErrorKind::InvalidData, damaged.to_string())
        }
        other @ (sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)) => io::Error::other(other.to_string()),
    }
}

/// The error of the system that an error of sled stands for: sled copies one as its debug text, without its number.
fn system_error(error: io::Error) -> io::Error {
    let text = error.to_string();
    let code = text.strip_prefix("Os { code: ").and_then(|rest| rest.split(',').next());
    match code.and_then(|code| code.parse().ok()) {
        Some(code) => io::Error::from_raw_os_error(code),
        None => error,
    }
}

fn damaged(panic: &(dyn std::any::Any + Send)) -> io::Error {
    let why = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no reason given");
    io::Error::new(io::ErrorKind::InvalidData, format!("sled cannot open its files: {why}"))
}

/// Makes the files of a fresh database and their names durable.
fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        fsync(File::open(entry?.path())?)?;
    }
    fsync(File::open(dir)?)?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        fsync(File::open(parent)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_error_of_the_system_keeps_its_number() {
        let original = io::Error::from_raw_os_error(5);
        let copy = io::Error::new(original.kind(), format!("{original:?}"));
        assert_eq!(from_sled(sled::Error::Io(copy)).raw_os_error(), Some(5));
        let other = from_sled(sled::Error::Io(io::Error::other("torn")));
        assert_eq!((other.raw_os_error(), other.to_string()), (None, "torn".to_owned()));
    }
}
