//! Makes written files durable by calling `fdatasync` on the descriptor that wrote each one.
//!
//! | dirty files | barrier |
//! |---|---|
//! | 0 | nothing |
//! | 1–4 | `fdatasync` one after the other |
//! | more | `fdatasync`, eight at a time |
//!
//! Linux guarantees to report a failed writeback only to the descriptors that were open on the file
//! when it failed. `syncfs` is not a substitute: it reports no such error before Linux 5.8, drops
//! the errors of the file system's own sync before 5.17, and does not reach the server of most FUSE
//! file systems.

use super::file::SegmentFile;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::{Builder, JoinHandle};

/// The largest number of files for which sequential `fdatasync` calls are, by measurement, no
/// slower than one combined barrier.
const SEQUENTIAL_SYNCS_MAX: usize = 4;
/// The maximum number of concurrent syncs, including the commit thread's. The file system's journal
/// merges them into shared flushes.
const CONCURRENT_SYNCS_MAX: usize = 8;

/// A strategy for making a set of files durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Barrier {
    /// Nothing was written.
    Nothing,
    /// A sequential `fdatasync` of each file.
    OneByOne,
    /// One `syncfs` for all files. [`plan_barrier`] never returns it, because `syncfs` can miss a
    /// write error.
    Filesystem,
    /// An `fdatasync` of each file, with several running concurrently.
    Parallel,
}

/// Returns the barrier for `dirty` files. The result is the same on a dedicated file system and on
/// a shared one.
pub fn plan_barrier(dirty: usize, _is_mount: bool) -> Barrier {
    match dirty {
        0 => Barrier::Nothing,
        1..=SEQUENTIAL_SYNCS_MAX => Barrier::OneByOne,
        _ => Barrier::Parallel,
    }
}

/// The threads that run a [`Barrier::Parallel`]. Each has its own queue, so a thread is woken at
/// most once per barrier, and only if it has work.
pub(super) struct SyncPool {
    threads: Vec<SyncThread>,
}

struct SyncThread {
    /// The job queue, which is dropped to stop the thread. A barrier sends at most one job.
    jobs: Option<SyncSender<Job>>,
    handle: Option<JoinHandle<()>>,
}

struct Job {
    files: Vec<Arc<SegmentFile>>,
    reply: Sender<io::Result<()>>,
}

impl SyncPool {
    pub(super) fn start() -> io::Result<Self> {
        let threads = (1..CONCURRENT_SYNCS_MAX).map(|number| {
            let (jobs, receiver) = sync_channel(1);
            let name = format!("segment-sync-{number}");
            let handle = Builder::new().name(name).spawn(move || run_sync_thread(&receiver))?;
            Ok(SyncThread { jobs: Some(jobs), handle: Some(handle) })
        });
        Ok(Self { threads: threads.collect::<io::Result<_>>()? })
    }

    /// Syncs all files, using this thread for the first share. Waits for all syncs to finish, and
    /// returns the first error.
    pub(super) fn sync(&self, files: &[Arc<SegmentFile>]) -> io::Result<()> {
        let chunk_size = files.len().div_ceil(CONCURRENT_SYNCS_MAX).max(1);
        let mut chunks = files.chunks(chunk_size);
        let local = chunks.next().unwrap_or_default();
        let (reply, outcomes) = channel();
        for (thread, chunk) in self.threads.iter().zip(chunks) {
            let job = Job { files: chunk.to_vec(), reply: reply.clone() };
            let jobs = thread.jobs.as_ref().expect("the threads run until the pool is dropped");
            jobs.send(job).expect("a sync thread ends only when the pool is dropped");
        }
        drop(reply);
        let local = sync_files(local);
        let outcomes: Vec<_> = outcomes.iter().collect();
        if outcomes.len() + 1 < files.len().div_ceil(chunk_size) {
            return Err(io::Error::other("a sync thread exited during a sync"));
        }
        outcomes.into_iter().chain([local]).collect()
    }
}

fn run_sync_thread(jobs: &Receiver<Job>) {
    for Job { files, reply } in jobs {
        let outcome = sync_files(&files);
        // Release the files before reporting the result, so that the caller never finds them still
        // in use by this thread.
        drop(files);
        if reply.send(outcome).is_err() {
            tracing::debug!("the caller is no longer waiting for this sync");
        }
    }
}

/// Syncs every file, even if some syncs fail, and returns the first error.
fn sync_files(files: &[Arc<SegmentFile>]) -> io::Result<()> {
    let outcomes: Vec<_> = files.iter().map(|file| file.sync()).collect();
    outcomes.into_iter().collect()
}

impl Drop for SyncPool {
    fn drop(&mut self) {
        for SyncThread { jobs, handle } in &mut self.threads {
            drop(jobs.take());
            if handle.take().is_some_and(|handle| handle.join().is_err()) {
                tracing::error!("a sync thread had panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_barrier_is_needed_without_dirty_files() {
        assert_eq!([plan_barrier(0, false), plan_barrier(0, true)], [Barrier::Nothing; 2]);
    }

    #[test]
    fn a_few_files_are_synced_one_by_one() {
        for dirty in 1..=4 {
            assert_eq!(plan_barrier(dirty, false), Barrier::OneByOne);
            assert_eq!(plan_barrier(dirty, true), Barrier::OneByOne);
        }
    }

    #[test]
    fn many_files_are_synced_in_parallel_on_any_file_system() {
        for dirty in [5, 128] {
            assert_eq!(plan_barrier(dirty, false), Barrier::Parallel);
            assert_eq!(plan_barrier(dirty, true), Barrier::Parallel);
        }
    }
}
