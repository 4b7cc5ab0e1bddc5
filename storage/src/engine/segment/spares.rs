//! Creates spare files in advance, recycles files and deletes discarded ones, all off the commit
//! path.
//!
//! ```text
//!   segment removed ──rename──▶ spare/  ──header, fdatasync, rename──▶ segment created
//!          └───────rename─────▶ trash/  ──shortened step by step, and unlinked, by the helper thread
//! ```
//!
//! A file is renamed to its segment name only after its header is durable. A recycled file keeps
//! its blocks: overwriting them needs no metadata update and syncs in half the time. Spares are
//! deleted at startup, so a file is never used for two purposes. The trash directory serves as the
//! deletion queue. It uses no memory, and files that a crash leaves in it are removed at the next
//! start.

use crate::Fault;
use crate::disk::{Disk, DiskFile, FileSystemSize};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

/// The maximum number of spare files, new or recycled. Recycled files keep their disk space.
pub(super) const SPARE_SEGMENTS_MAX: usize = 4;
/// The number of spare files that the helper keeps ready. New spares are sparse and use no space
/// yet.
const SPARE_SEGMENTS_MIN: usize = 2;
/// A file is recycled only if the disk has free space for this many more segments.
const RECYCLE_FREE_SEGMENTS_MIN: u64 = 64;
/// The step by which a file in the trash is truncated. Freeing all its blocks at once stalls every
/// sync on the file system for tens of milliseconds, especially if freed blocks are discarded.
const TRUNCATE_STEP_BYTES: u64 = 1 << 20;
/// The pause after each truncation step: a multiple of the step's duration, and a minimum.
const TRUNCATE_PAUSE: (u32, Duration) = (3, Duration::from_millis(2));
/// Deletion is always gradual while at least 1/N of the disk is free.
const LOW_SPACE_DIVISOR: u64 = 5;
/// On a fuller disk, deletion is gradual while the free space is at least this multiple of the
/// trash.
const FREE_PER_TRASH_BYTE_MIN: u64 = 4;

/// Specifies which threads create spare files, empty the trash and run parallel syncs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HelperThreadMode {
    /// The engine's own threads do the work, with up to `syncs_max` syncs at a time.
    Threads { syncs_max: usize },
    /// The calling thread does the work synchronously, so nothing runs in the background.
    None,
}

impl HelperThreadMode {
    pub(super) fn syncs_max(self) -> usize {
        match self {
            Self::Threads { syncs_max } => syncs_max,
            Self::None => 1,
        }
    }
}

/// A segment-sized file that is not assigned to a segment.
pub(super) struct Spare {
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
}

/// The spare pool and the trash, with a helper thread that fills the pool and empties the trash.
/// Without the thread, this work runs synchronously.
pub(super) struct Spares {
    shared: Arc<SparesShared>,
    helper: Option<JoinHandle<()>>,
}

struct SparesShared {
    disk: Arc<dyn Disk>,
    spare_dir: PathBuf,
    trash_dir: PathBuf,
    segment_bytes: u64,
    serial: AtomicU64,
    /// The highest amount of free space, in bytes, at which the store has been short of space.
    low_space_bytes: AtomicU64,
    pool: Mutex<Pool>,
    wake: Condvar,
    helpers: HelperThreadMode,
}

#[derive(Default)]
struct Pool {
    ready: Vec<Spare>,
    jobs: BTreeSet<Job>,
}

/// A job for the helper thread. Duplicate requests are coalesced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    Stop,
    CreateSpares,
    EmptyTrash,
}

impl Spares {
    pub(super) fn start(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        helpers: HelperThreadMode,
    ) -> io::Result<Self> {
        let spare_dir = dir.join("spare");
        let trash_dir = dir.join("trash");
        disk.create_dir(&spare_dir)?;
        disk.create_dir(&trash_dir)?;
        for leftover in disk.list(&spare_dir)? {
            disk.remove(&leftover)?;
        }
        let serial = disk.list(&trash_dir)?.iter().filter_map(|path| serial_of(path)).max();
        let shared = Arc::new(SparesShared {
            disk,
            spare_dir,
            trash_dir,
            segment_bytes,
            serial: AtomicU64::new(serial.map_or(0, |last| last + 1)),
            low_space_bytes: AtomicU64::new(0),
            pool: Mutex::default(),
            wake: Condvar::new(),
            helpers,
        });
        shared.schedule(Job::CreateSpares);
        shared.schedule(Job::EmptyTrash);
        let helper = match helpers {
            HelperThreadMode::Threads { .. } => {
                let helper_shared = Arc::clone(&shared);
                let builder = Builder::new().name("segment-spares".into());
                Some(builder.spawn(move || helper_shared.run_helper())?)
            }
            HelperThreadMode::None => None,
        };
        Ok(Self { shared, helper })
    }

    /// Returns a spare file, creating one if none is ready.
    pub(super) fn take(&self) -> io::Result<Spare> {
        let ready = self.shared.lock().ready.pop();
        self.shared.schedule(Job::CreateSpares);
        ready.map_or_else(|| self.shared.create_spare(), Ok)
    }

    /// Creates an empty file outside the pool of spares.
    pub(super) fn create_empty(&self) -> io::Result<Spare> {
        let path = self.shared.spare_dir.join(self.shared.next_name());
        let file = self.shared.disk.create(&path)?;
        Ok(Spare { path, file })
    }

    /// Turns the unused file at `path` into a spare for [`Spares::put`]. Moves it to the trash
    /// instead if the pool is full, the disk is low on space, or the file has hard links or the
    /// wrong size.
    pub(super) fn recycle(
        &self,
        path: &Path,
        file: Arc<dyn DiskFile>,
    ) -> io::Result<Option<Spare>> {
        let space = self.shared.disk.room(&self.shared.spare_dir)?;
        if self.shared.lock().ready.len() >= SPARE_SEGMENTS_MAX
            || file.has_other_names()?
            || file.len()? != self.shared.segment_bytes
            || space.free / RECYCLE_FREE_SEGMENTS_MIN < self.shared.segment_bytes
        {
            return self.discard(path).map(|()| None);
        }
        let spare_path = self.shared.spare_dir.join(self.shared.next_name());
        self.shared.disk.rename(path, &spare_path)?;
        Ok(Some(Spare { path: spare_path, file }))
    }

    /// Adds a recycled file to the pool. Its old name must be gone durably, because another log may
    /// overwrite it at once.
    pub(super) fn put(&self, spare: Spare) -> io::Result<()> {
        let mut pool = self.shared.lock();
        if pool.ready.len() < SPARE_SEGMENTS_MAX {
            pool.ready.push(spare);
            return Ok(());
        }
        drop(pool);
        self.discard(&spare.path)
    }

    /// Moves a file or a directory of files into the trash; the helper removes it.
    pub(super) fn discard(&self, path: &Path) -> io::Result<()> {
        let trash = self.shared.trash_dir.join(self.shared.next_name());
        match self.shared.disk.rename(path, &trash) {
            // The disk has no space even for a directory entry, so remove the file directly.
            Err(error) if Fault::of(&error) == Fault::NoSpace => {
                return remove(&*self.shared.disk, path);
            }
            renamed => renamed?,
        }
        self.shared.schedule(Job::EmptyTrash);
        Ok(())
    }

    /// Discards the spare files that occupy disk space. From now on, the trash is emptied without
    /// pauses whenever the disk is this full.
    pub(super) fn shrink(&self) {
        if let Ok(space) = self.shared.disk.room(&self.shared.trash_dir) {
            self.shared.low_space_bytes.fetch_max(space.free, Ordering::Relaxed);
        }
        let uses_space = |spare: &mut Spare| spare.file.allocated().is_ok_and(|bytes| bytes > 0);
        // Metrics take the pool's lock, so the files are queried outside it.
        let mut ready = std::mem::take(&mut self.shared.lock().ready);
        let allocated: Vec<Spare> = ready.extract_if(.., uses_space).collect();
        self.shared.lock().ready.append(&mut ready);
        for spare in allocated {
            if let Err(error) = self.discard(&spare.path) {
                tracing::warn!(%error, "cannot remove a spare segment file");
            }
        }
    }

    /// Returns the number of spare files that are ready.
    pub(super) fn ready_count(&self) -> usize {
        self.shared.lock().ready.len()
    }
}

/// Removes the spare and trash files that an earlier process left in a data directory. Used only
/// when starting on a full disk, where the space is needed before the engine can be opened.
pub(crate) fn discard_leftovers(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for dir in [dir.join("spare"), dir.join("trash")] {
        match disk.list(&dir) {
            Ok(leftovers) => leftovers.iter().try_for_each(|path| remove(disk, path))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Removes a group's directory, or one file.
fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.list(path) {
        Ok(files) => {
            files.iter().try_for_each(|file| disk.remove(file))?;
            disk.remove_dir(path)
        }
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => disk.remove(path),
        Err(error) => Err(error),
    }
}

impl Drop for Spares {
    fn drop(&mut self) {
        let Some(helper) = self.helper.take() else { return };
        self.shared.schedule(Job::Stop);
        if helper.join().is_err() {
            tracing::error!("the segment file helper thread panicked");
        }
    }
}

impl SparesShared {
    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock()
    }

    fn schedule(&self, job: Job) {
        match self.helpers {
            HelperThreadMode::Threads { .. } => {
                self.lock().jobs.insert(job);
                self.wake.notify_one();
            }
            HelperThreadMode::None => self.perform(job),
        }
    }

    fn next_name(&self) -> String {
        format!("{:020}.log", self.serial.fetch_add(1, Ordering::Relaxed))
    }

    fn create_spare(&self) -> io::Result<Spare> {
        let path = self.spare_dir.join(self.next_name());
        let file = self.disk.create(&path)?;
        file.set_len(self.segment_bytes)?;
        Ok(Spare { path, file })
    }

    fn run_helper(&self) {
        loop {
            match self.next_job() {
                Job::Stop => return,
                job @ (Job::CreateSpares | Job::EmptyTrash) => self.perform(job),
            }
        }
    }

    fn perform(&self, job: Job) {
        let outcome = match job {
            Job::Stop => Ok(()),
            Job::CreateSpares => self.fill_pool(),
            Job::EmptyTrash => self.empty_trash(),
        };
        if let Err(error) = outcome {
            // The job is not retried until it is requested again. A caller that needs a file
            // creates one itself.
            tracing::warn!(%error, ?job, "segment file maintenance failed");
        }
    }

    fn next_job(&self) -> Job {
        let mut pool = self.lock();
        loop {
            match pool.jobs.pop_first() {
                Some(job) => return job,
                None => self.wake.wait(&mut pool),
            }
        }
    }

    fn fill_pool(&self) -> io::Result<()> {
        while self.lock().ready.len() < SPARE_SEGMENTS_MIN {
            let spare = self.create_spare()?;
            self.lock().ready.push(spare);
        }
        Ok(())
    }

    fn empty_trash(&self) -> io::Result<()> {
        let paths = self.disk.list(&self.trash_dir)?;
        let files = paths.iter().flat_map(|path| self.files_to_truncate(path));
        let trash_bytes =
            files.filter_map(|file| self.disk.open(&file).ok()?.allocated().ok()).sum();
        for path in paths {
            for file in self.files_to_truncate(&path) {
                // Ignore errors: the removal below frees whatever remains in one step.
                drop(self.truncate_gradually(&file, trash_bytes));
            }
            if self.lock().jobs.contains(&Job::Stop) {
                return Ok(());
            }
            remove(&*self.disk, &path)?;
        }
        Ok(())
    }

    /// Returns the files of a trash entry, or none if there is no helper thread that could pause
    /// between the steps.
    fn files_to_truncate(&self, path: &Path) -> Vec<PathBuf> {
        match self.helpers {
            HelperThreadMode::Threads { .. } => {
                self.disk.list(path).unwrap_or_else(|_| vec![path.to_path_buf()])
            }
            HelperThreadMode::None => Vec::new(),
        }
    }

    /// Frees the blocks of a file in the trash gradually. Stops early if the space is needed or the
    /// engine is closing.
    fn truncate_gradually(&self, path: &Path, trash_bytes: u64) -> io::Result<()> {
        let file = self.disk.open(path)?;
        let mut len = file.allocated()?.min(file.len()?);
        if len <= TRUNCATE_STEP_BYTES || file.has_other_names()? {
            return Ok(());
        }
        // Make the rename durable first, so that a power loss cannot restore the truncated file
        // under its old name.
        self.disk.sync_dir(&self.trash_dir)?;
        while len > 0 {
            let space = self.disk.room(&self.trash_dir)?;
            let low_space_bytes = self.low_space_bytes.load(Ordering::Relaxed);
            if is_space_needed(space, low_space_bytes, trash_bytes)
                || self.lock().jobs.contains(&Job::Stop)
            {
                break;
            }
            let start = Instant::now();
            let (factor, pause_min) = TRUNCATE_PAUSE;
            len = len.saturating_sub(TRUNCATE_STEP_BYTES);
            file.set_len(len)?;
            self.wake.wait_for(&mut self.lock(), pause_min.max(start.elapsed() * factor));
        }
        Ok(())
    }
}

/// Returns whether the space in the trash matters more than latency. Retention by size keeps many
/// disks mostly full, so the fill level alone is no reason to stall the syncs.
fn is_space_needed(space: FileSystemSize, low_space_bytes: u64, trash_bytes: u64) -> bool {
    let headroom = space.free.saturating_sub(low_space_bytes);
    headroom < space.total / LOW_SPACE_DIVISOR && headroom / FREE_PER_TRASH_BYTE_MIN < trash_bytes
}

fn serial_of(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use std::fs;

    #[test]
    fn deletion_is_gradual_unless_the_space_is_needed() {
        let disk = |free| FileSystemSize { total: 1000, free, inodes: None };
        assert!(!is_space_needed(disk(80), 0, 2), "steady retention on a mostly full disk");
        assert!(!is_space_needed(disk(300), 0, 600), "a large topic on a disk with ample space");
        assert!(is_space_needed(disk(80), 0, 30), "the trash grows faster than it is emptied");
        assert!(is_space_needed(disk(300), 300, 1), "the store is short of space");
    }

    #[test]
    fn emptying_the_trash_leaves_hard_linked_files_intact() {
        let dir = tempfile::tempdir().unwrap();
        let content = vec![7; 3 << 20];
        let path = |name| dir.path().join(name);
        let helpers = HelperThreadMode::Threads { syncs_max: 1 };
        let spares = Spares::start(Arc::new(RealDisk), dir.path(), 3 << 20, helpers).unwrap();
        fs::write(path("alone"), &content).unwrap();
        fs::write(path("linked"), &content).unwrap();
        fs::hard_link(path("linked"), path("backup")).unwrap();

        spares.discard(&path("alone")).unwrap();
        spares.recycle(&path("linked"), RealDisk.open(&path("linked")).unwrap()).unwrap();
        let deadline = Instant::now() + Duration::from_mins(2);
        while !RealDisk.list(&path("trash")).unwrap().is_empty() {
            assert!(Instant::now() < deadline, "the trash is not emptied");
            std::thread::yield_now();
        }
        assert!(!RealDisk.open(&path("backup")).unwrap().has_other_names().unwrap());
        assert!(fs::read(path("backup")).unwrap() == content);
    }
}
