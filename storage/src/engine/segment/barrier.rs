//! Makes written files durable by calling `fdatasync` on the descriptor that wrote each one.
//!
//! Linux guarantees to report a failed writeback only to the descriptors that were open on the file
//! when it failed. `syncfs` is not a substitute: it reports no such error before Linux 5.8, drops
//! the errors of the file system's own sync before 5.17, and does not reach the server of most FUSE
//! file systems.

use super::file::SegmentFile;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, scope};

/// A strategy for making a set of files durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Barrier {
    /// Nothing was written.
    Nothing,
    /// An `fdatasync` on the calling thread.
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
        1 => Barrier::OneByOne,
        _ => Barrier::Parallel,
    }
}

/// Calls `sync` for every file, on up to `threads` threads including this one, and returns the
/// first error.
///
/// The threads last only for the call. Large writes are synced by commit tasks, one file each, so
/// many files come here only around the end of a journal lap.
pub(super) fn sync_each(
    files: &[Arc<SegmentFile>],
    threads: usize,
    sync: impl Fn(&Arc<SegmentFile>) -> io::Result<()> + Sync,
) -> io::Result<()> {
    // Sort by the files' random checksum seeds, so that a single thread also syncs in any order, as
    // concurrent threads do. A simulation then covers all orders.
    let mut remaining: Vec<_> = files.iter().collect();
    remaining.sort_unstable_by_key(|file| file.seed.get());
    let remaining = Mutex::new(remaining);
    let outcome = Mutex::new(Ok(()));
    let work = || {
        loop {
            let Some(file) = remaining.lock().pop() else { return };
            let synced = sync(file);
            let mut outcome = outcome.lock();
            if outcome.is_ok() {
                *outcome = synced;
            }
        }
    };
    scope(|scope| {
        for _ in 1..threads.min(files.len()) {
            if let Err(error) = Builder::new().name("segment-sync".into()).spawn_scoped(scope, work)
            {
                tracing::debug!(%error, "cannot start a sync thread; the others take its share");
            }
        }
        work();
    });
    outcome.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_synced_in_parallel_from_two_upwards_on_any_file_system() {
        for is_mount in [false, true] {
            let plans = [0, 1, 2, 128].map(|dirty| plan_barrier(dirty, is_mount));
            let expected = [Barrier::Nothing, Barrier::OneByOne, Barrier::Parallel];
            assert_eq!((&plans[..3], plans[3]), (&expected[..], Barrier::Parallel));
        }
    }
}
