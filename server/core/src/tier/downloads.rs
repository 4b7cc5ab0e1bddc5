//! A cache of downloads with a memory limit, which also covers those in progress.
//!
//! Concurrent readers share a download, and it outlives their requests. A result stays until it is
//! read or [`PIN_TIME`] has passed. Otherwise many readers would evict each other's results
//! forever, and none would advance.

use super::store::ObjectError;
use crate::tasks::Tasks;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};

/// The maximum number of downloads that run at a time.
const RUNNING_MAX: usize = 16;
/// The maximum number of downloads that are running or waiting, or whose failure is remembered.
const UNFINISHED_MAX: usize = 4096;
/// How long a result waits for its first reader.
const PIN_TIME: Duration = Duration::from_secs(10);
/// How long a result waits for a planned read. It is below [`WAIT_MAX`], so that a plan that is
/// abandoned fails no other download.
const PLANNED_PIN_TIME: Duration = Duration::from_secs(2);
/// How long readers wait for a download. Later ones fail at once, so that one object does not delay
/// other partitions.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(4);
/// The pause before a failed download is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The interval at which a download checks whether memory has become free.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The least that a result counts for, which covers its entry and limits the number of entries.
const ENTRY_BYTES_MIN: usize = 4 << 10;

/// The path of an object, and a position in it.
pub(super) type Key = (String, u64);
type Outcome<T> = Result<Arc<T>, ObjectError>;
type Download<T> = BoxFuture<'static, Result<T, ObjectError>>;

#[derive(Debug)]
pub(super) struct Downloads<T> {
    state: Mutex<State<T>>,
    permits: Semaphore,
    pub(super) bytes_max: usize,
    tasks: Tasks,
}

#[derive(Debug)]
struct State<T> {
    unfinished: BTreeMap<Key, Attempt<T>>,
    finished: BTreeMap<Key, Finished<T>>,
    /// The keys of `finished`, by the time from which they may be evicted and a number that tells
    /// them apart.
    by_expiry: BTreeMap<(Instant, u64), Key>,
    next_number: u64,
    /// The memory of the finished and the running downloads.
    bytes: usize,
    /// The size of the cached results that have not been read yet.
    unread_bytes: usize,
    /// The number of downloads that are running or waiting.
    active: usize,
}

#[derive(Debug)]
struct Attempt<T> {
    /// During a repetition, this is the earlier failure.
    outcome: watch::Sender<Option<Outcome<T>>>,
    started_at: Instant,
    failed_at: Option<Instant>,
}

#[derive(Debug)]
struct Finished<T> {
    value: Arc<T>,
    bytes: usize,
    expiry: (Instant, u64),
    is_read: bool,
}

impl<T: Send + Sync + 'static> Downloads<T> {
    pub(super) fn new(bytes_max: usize, tasks: Tasks) -> Arc<Self> {
        let state = State {
            unfinished: BTreeMap::new(),
            finished: BTreeMap::new(),
            by_expiry: BTreeMap::new(),
            next_number: 0,
            bytes: 0,
            unread_bytes: 0,
            active: 0,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            permits: Semaphore::new(RUNNING_MAX),
            bytes_max,
            tasks,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Returns a result that takes `bytes` of memory, and downloads it unless it is cached.
    pub(super) async fn get(
        self: &Arc<Self>,
        key: Key,
        bytes: usize,
        download: impl FnOnce() -> Download<T>,
    ) -> Outcome<T> {
        let (mut outcome, deadline) = {
            let mut state = self.state.lock();
            if let Some(value) = state.read(&key) {
                return Ok(value);
            }
            self.start(&mut state, &key, bytes, download);
            let Some(attempt) = state.unfinished.get(&key) else {
                return Err(ObjectError::Unavailable("too many downloads are waiting".to_owned()));
            };
            (attempt.outcome.subscribe(), attempt.started_at + WAIT_MAX)
        };
        let finished = timeout_at(deadline, outcome.wait_for(Option::is_some)).await;
        let result = finished.ok().and_then(Result::ok).and_then(|outcome| outcome.clone());
        self.state.lock().read(&key);
        result.unwrap_or_else(|| Err(ObjectError::slow()))
    }

    /// Keeps a cached result for a read that is planned, and may still have to wait for memory.
    pub(super) fn pin(&self, key: &Key) {
        let State { finished, by_expiry, .. } = &mut *self.state.lock();
        if let Some(finished) = finished.get_mut(key)
            && let Some(key) = by_expiry.remove(&finished.expiry)
        {
            finished.expiry.0 = Instant::now() + PLANNED_PIN_TIME;
            by_expiry.insert(finished.expiry, key);
        }
    }

    /// Starts a download that will probably be needed, unless it would compete with those that are.
    /// Returns the result if it is cached.
    pub(super) fn prefetch(
        self: &Arc<Self>,
        key: &Key,
        bytes: usize,
        download: impl FnOnce() -> Download<T>,
    ) -> Option<Arc<T>> {
        let mut state = self.state.lock();
        if let Some(finished) = state.finished.get(key) {
            return Some(Arc::clone(&finished.value));
        }
        let has_room = state.unread_bytes + bytes <= self.bytes_max / 4;
        if !has_room {
            // Unused results must not prevent prefetching forever.
            state.release_abandoned(Instant::now());
        } else if state.active < RUNNING_MAX {
            self.start(&mut state, key, bytes, download);
        }
        None
    }

    fn start(
        self: &Arc<Self>,
        state: &mut State<T>,
        key: &Key,
        bytes: usize,
        download: impl FnOnce() -> Download<T>,
    ) {
        let now = Instant::now();
        // Forget an old failure, so that readers wait for the next attempt instead of getting its
        // error.
        let is_stale = |it: &Attempt<T>| it.failed_at.is_some_and(|at| at + PIN_TIME < now);
        if state.unfinished.len() >= UNFINISHED_MAX
            || state.unfinished.get(key).is_some_and(is_stale)
        {
            state.unfinished.retain(|_, attempt| !is_stale(attempt));
        }
        if let Some(attempt) = state.unfinished.get_mut(key) {
            if attempt.failed_at.take_if(|at| *at + RETRY_DELAY <= now).is_none() {
                return;
            }
        } else if state.unfinished.len() < UNFINISHED_MAX {
            let attempt =
                Attempt { outcome: watch::Sender::new(None), started_at: now, failed_at: None };
            state.unfinished.insert(key.clone(), attempt);
        } else {
            return;
        }
        state.active += 1;
        let bytes = bytes.max(ENTRY_BYTES_MIN).min(self.bytes_max);
        self.tasks.spawn("tier download", Arc::clone(self).run(key.clone(), bytes, download()));
    }

    async fn run(self: Arc<Self>, key: Key, bytes: usize, download: Download<T>) {
        // The semaphore is fair, so every reader gets its turn.
        let _permit = self.permits.acquire().await;
        while !self.state.lock().reserve(bytes, self.bytes_max) {
            sleep(MEMORY_POLL_INTERVAL).await;
        }
        let outcome = download.await.map(Arc::new);
        self.state.lock().finish(key, bytes, outcome);
    }
}

impl<T> State<T> {
    /// Returns a cached result. It is evicted after those that were read earlier.
    fn read(&mut self, key: &Key) -> Option<Arc<T>> {
        let finished = self.finished.get_mut(key)?;
        if !std::mem::replace(&mut finished.is_read, true) {
            self.unread_bytes -= finished.bytes;
        }
        let key = self.by_expiry.remove(&finished.expiry)?;
        finished.expiry.0 = Instant::now();
        self.by_expiry.insert(finished.expiry, key);
        Some(Arc::clone(&finished.value))
    }

    fn release_abandoned(&mut self, now: Instant) {
        for finished in self.finished.values_mut().filter(|it| !it.is_read && it.expiry.0 <= now) {
            finished.is_read = true;
            self.unread_bytes -= finished.bytes;
        }
    }

    /// Takes memory for a download, and evicts results if necessary. Returns whether that was
    /// possible.
    fn reserve(&mut self, bytes: usize, bytes_max: usize) -> bool {
        while self.bytes + bytes > bytes_max {
            let oldest = self.by_expiry.first_entry().filter(|it| it.key().0 <= Instant::now());
            let Some(evicted) = oldest.and_then(|it| self.finished.remove(&it.remove())) else {
                return false;
            };
            self.bytes -= evicted.bytes;
            if !evicted.is_read {
                self.unread_bytes -= evicted.bytes;
            }
        }
        self.bytes += bytes;
        self.unread_bytes += bytes;
        true
    }

    fn finish(&mut self, key: Key, bytes: usize, outcome: Outcome<T>) {
        self.active -= 1;
        if let Some(attempt) = self.unfinished.get_mut(&key) {
            attempt.failed_at = outcome.is_err().then(Instant::now);
            attempt.outcome.send_replace(Some(outcome.clone()));
        }
        let Ok(value) = outcome else {
            self.bytes -= bytes;
            self.unread_bytes -= bytes;
            return;
        };
        self.unfinished.remove(&key);
        self.next_number += 1;
        let expiry = (Instant::now() + PIN_TIME, self.next_number);
        self.by_expiry.insert(expiry, key.clone());
        self.finished.insert(key, Finished { value, bytes, expiry, is_read: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn after(delay: Duration, result: Result<u64, ObjectError>) -> Download<u64> {
        sleep(delay).map(|()| result).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn many_readers_that_never_wait_all_advance_within_the_limit() {
        let limit = 3 * ENTRY_BYTES_MIN;
        let downloads = Downloads::new(limit, Tasks::new());
        let started = AtomicU64::new(0);
        let mut readers: Vec<u64> = (0..200).collect();
        for _ in 0..200 {
            readers.retain(|&reader| {
                let download = || {
                    started.fetch_add(1, Ordering::Relaxed);
                    after(Duration::from_millis(50), Ok(reader))
                };
                downloads.get((String::new(), reader), 1, download).now_or_never()
                    != Some(Ok(reader.into()))
            });
            sleep(Duration::from_millis(500)).await;
            assert!(downloads.bytes() <= limit);
        }
        assert_eq!((readers.len(), started.into_inner()), (0, 200));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_returned_at_once_until_a_repetition_succeeds() {
        let downloads = Downloads::new(1 << 20, Tasks::new());
        let get =
            |delay, result| downloads.get((String::new(), 0), 1, move || after(delay, result));
        assert_eq!(get(2 * WAIT_MAX, Err(ObjectError::Missing)).await, Err(ObjectError::slow()));
        sleep(WAIT_MAX + 2 * RETRY_DELAY).await;
        assert_eq!(downloads.bytes(), 0);
        assert_eq!(get(RETRY_DELAY, Ok(7)).now_or_never(), Some(Err(ObjectError::Missing)));
        sleep(2 * RETRY_DELAY).await;
        assert_eq!(get(RETRY_DELAY, Ok(8)).await, Ok(7.into()));
    }
}
