//! Permits for large decompressions. Only a few run at once, so that threads remain available for
//! other requests.

use super::unfinished_batches::UnfinishedBatches;
use crate::error::{Error, ErrorKind};
use crate::stages::{self, Stage};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The largest size that is processed inline, without a permit.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of requests that wait for a permit. Each one blocks a thread.
const WAITING_MAX: usize = 32;

/// A blocking semaphore that limits concurrent large decompressions.
#[derive(Debug)]
pub struct DecompressionLimiter {
    queue: Mutex<PermitState>,
    freed: Condvar,
    wait_max: Duration,
    /// The batches whose decompression can be skipped.
    pub unfinished: UnfinishedBatches,
}

#[derive(Debug)]
struct PermitState {
    free: usize,
    waiting: usize,
}

/// A decompression permit, released on drop.
struct DecompressionPermit<'a>(&'a DecompressionLimiter);

impl DecompressionLimiter {
    /// Creates a semaphore with `permits` permits. A request waits at most `wait_max` for a permit.
    pub fn new(permits: usize, wait_max: Duration) -> Self {
        let queue = Mutex::new(PermitState { free: permits, waiting: 0 });
        Self { queue, freed: Condvar::new(), wait_max, unfinished: UnfinishedBatches::new(0) }
    }

    fn queue(&self) -> MutexGuard<'_, PermitState> {
        self.queue.lock()
    }

    fn acquire(&self) -> Result<DecompressionPermit<'_>, Error> {
        let _stage = stages::begin(Stage::Turn, None);
        let mut queue = self.queue();
        if queue.free == 0 && queue.waiting < WAITING_MAX {
            queue.waiting += 1;
            self.freed.wait_while_for(&mut queue, |queue| queue.free == 0, self.wait_max);
            queue.waiting -= 1;
        }
        if let Some(remaining) = queue.free.checked_sub(1) {
            queue.free = remaining;
            return Ok(DecompressionPermit(self));
        }
        let message = "too many large request bodies or batches are already being decompressed";
        Err(Error::new(ErrorKind::Busy, message))
    }

    /// Acquires a permit and runs the long, blocking `work` without stalling other requests.
    pub fn run_with_permit<T>(&self, work: impl FnOnce() -> T) -> Result<T, Error> {
        let guarded = || {
            let _permit = self.acquire()?;
            Ok(work())
        };
        block_if_large(usize::MAX, guarded)
    }
}

impl Drop for DecompressionPermit<'_> {
    fn drop(&mut self) {
        self.0.queue().free += 1;
        self.0.freed.notify_one();
    }
}

/// Runs `work`, which processes `bytes` bytes. Large inputs use `block_in_place`, so that other
/// requests continue.
pub fn block_if_large<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) if bytes > INLINE_BYTES_MAX => {
            tokio::task::block_in_place(work)
        }
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_decompressions_are_limited_and_the_rest_wait() {
        let limiter = DecompressionLimiter::new(1, Duration::from_millis(10));
        let permit = limiter.acquire().unwrap();
        assert_eq!(limiter.acquire().map(drop).unwrap_err().kind, ErrorKind::Busy);
        drop(permit);
        limiter.acquire().map(drop).unwrap();
    }
}
