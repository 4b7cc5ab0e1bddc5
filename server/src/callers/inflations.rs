//! Permits for large decompressions: only a few run at once, so that other requests have the threads.

use crate::error::{Error, ErrorKind};
use crate::stages::{self, Stage};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Up to here nothing waits for a turn.
pub(crate) const AT_ONCE_BYTES: usize = 1024 * 1024;
/// Requests that wait for a turn; each holds a thread.
const WAITING_MAX: usize = 32;

/// The turns of large inflations.
#[derive(Debug)]
pub(crate) struct Inflations {
    queue: Mutex<Queue>,
    freed: Condvar,
    wait_max: Duration,
}

#[derive(Debug)]
struct Queue {
    free: usize,
    waiting: usize,
}

/// A turn, given back when it is dropped.
struct Turn<'a>(&'a Inflations);

impl Inflations {
    /// So many turns at a time, each waited for at most so long.
    pub(crate) fn new(most: usize, wait_max: Duration) -> Self {
        let queue = Mutex::new(Queue { free: most, waiting: 0 });
        Self { queue, freed: Condvar::new(), wait_max }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn turn(&self) -> Result<Turn<'_>, Error> {
        let _in_turn = stages::begin(Stage::Turn, None);
        let mut queue = self.queue();
        if queue.free == 0 && queue.waiting < WAITING_MAX {
            queue.waiting += 1;
            self.freed.wait_while_for(&mut queue, |queue| queue.free == 0, self.wait_max);
            queue.waiting -= 1;
        }
        if let Some(left) = queue.free.checked_sub(1) {
            queue.free = left;
            return Ok(Turn(self));
        }
        let message = "too many large bodies or batches are being inflated already";
        Err(Error::new(ErrorKind::Busy, message))
    }

    /// Does something long in a turn of its own; other requests go on meanwhile.
    pub(crate) fn aside<T>(&self, work: impl FnOnce() -> T) -> Result<T, Error> {
        let in_turn = || {
            let _turn = self.turn()?;
            Ok(work())
        };
        beside(usize::MAX, in_turn)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.queue().free += 1;
        self.0.freed.notify_one();
    }
}

/// Works on so many bytes; on many, other requests go on meanwhile.
pub(crate) fn beside<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) if bytes > AT_ONCE_BYTES => {
            tokio::task::block_in_place(work)
        }
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_are_inflated_at_the_same_time_and_the_others_wait() {
        let inflations = Inflations::new(1, Duration::from_millis(10));
        let turn = inflations.turn().unwrap();
        assert_eq!(inflations.turn().map(drop).unwrap_err().kind, ErrorKind::Busy);
        drop(turn);
        inflations.turn().map(drop).unwrap();
    }
}
