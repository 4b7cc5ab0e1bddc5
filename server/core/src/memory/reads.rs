//! The memory of reads. A read reserves it after its plan and before its first byte.
//!
//! Reads share a pool with the responses that are made from them, so slow clients slow reads down.
//!
//! ```text
//!   0 ───────────── 1/3 ───────────── 2/3 ──────────── 3/4 ─────────── limit
//!     shrinking shares │ the least that   │ only small     │ only responses
//!                      │ advances a read  │ reads          │
//! ```
//!
//! Invariants:
//! - Reads that wait are served in order, whatever their size. Only small reads overtake them, so
//!   live consumers do not wait behind those that catch up.
//! - A request that has records stops gathering more once the memory is
//!   [contended](ReadMemory::contended). Requests could otherwise wait for each other.

use crate::client_limits::{Budget, MemoryPool, MemoryReservation};
use crate::error::{Error, ErrorKind};
use crate::stages::{self, Stage};
use crate::tasks::blocking;
use bytes::Bytes;
use protocol::batch::RecordBatch;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::{BATCH_OVERHEAD_BYTES, MemoryPart};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// The size below which a shorter read costs more than the memory that it saves.
const SHARE_BYTES_MIN: usize = 256 << 10;
/// The part of the pool that allows one more thread to read. The allocator keeps a few MiB for
/// each.
const BYTES_PER_THREAD: usize = 8 << 20;
const THREADS_MAX: usize = 128;
/// The retry delay for a read whose turn has not come.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The memory for the reads of one node.
#[derive(Debug)]
pub struct ReadMemory {
    reads: MemoryPool,
    outgoing: MemoryPool,
    /// Charges both pools.
    budget: Budget,
    /// Makes a decision and its reservation one step.
    deciding: parking_lot::Mutex<()>,
    /// Held by the read that has waited longest. The lock is fair.
    turn: tokio::sync::Mutex<()>,
    waiting: watch::Sender<usize>,
    waits: AtomicU64,
    threads: Arc<Semaphore>,
}

/// Counts a waiting read until it is dropped.
struct Waiter<'a>(&'a watch::Sender<usize>);

impl ReadMemory {
    /// How long a read waits for its turn. It is the same for all reads, because the patient ones
    /// would otherwise starve the others, and it is within the timeout of a forwarded read.
    pub const WAIT_MAX: Duration = Duration::from_millis(1800);
    /// How long a client may leave its response unread while reads wait for memory.
    pub const STALL_MAX: Duration = Duration::from_secs(5);
    /// The size up to which a read overtakes those that wait.
    pub const SMALL_BYTES_MAX: usize = 128 << 10;

    pub(super) fn new(outgoing: &MemoryPool, bytes_max: usize) -> Self {
        let reads = MemoryPool::new(bytes_max.max(1), "read bytes");
        Self {
            budget: Budget::of(reads.clone()).within(outgoing),
            reads,
            outgoing: outgoing.clone(),
            deciding: parking_lot::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            waiting: watch::Sender::new(0),
            waits: AtomicU64::new(0),
            threads: Arc::new(Semaphore::new(
                (outgoing.limit() / BYTES_PER_THREAD).clamp(1, THREADS_MAX),
            )),
        }
    }

    /// Reserves between `least` and `wanted` bytes, unless that would mean waiting.
    pub fn try_reserve(&self, least: usize, wanted: usize) -> Option<MemoryReservation> {
        if wanted > Self::SMALL_BYTES_MAX && self.is_contended() {
            return None;
        }
        self.grant(least, wanted)
    }

    /// Reserves between `least` and `wanted` bytes. Returns `None` if the wait times out.
    pub async fn reserve(&self, least: usize, wanted: usize) -> Option<MemoryReservation> {
        match self.try_reserve(least, wanted) {
            None => Box::pin(self.await_turn(least, wanted)).await,
            reserved => reserved,
        }
    }

    async fn await_turn(&self, least: usize, wanted: usize) -> Option<MemoryReservation> {
        let _stage = stages::begin(Stage::Turn, None);
        self.waits.fetch_add(1, Ordering::Relaxed);
        self.waiting.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        let _waiter = Waiter(&self.waiting);
        let _turn = timeout(Self::WAIT_MAX, self.turn.lock()).await.ok()?;
        // A large batch may reach the front late, and then needs time for the pool to drain.
        let deadline = Instant::now() + Self::WAIT_MAX;
        loop {
            if let Some(reservation) = self.grant(least, wanted) {
                return Some(reservation);
            }
            timeout_at(deadline, self.outgoing.released()).await.ok()?;
        }
    }

    fn grant(&self, least: usize, wanted: usize) -> Option<MemoryReservation> {
        let _deciding = self.deciding.lock();
        let bytes = grant(&self.outgoing, least, wanted)?;
        let free = self.reads.free();
        (free > 0).then(|| self.charge(bytes.min(free).max(least)))
    }

    /// Counts batches that another broker has sent, unless that leaves too little for responses.
    pub fn admit(&self, bytes: usize) -> Option<MemoryReservation> {
        let _deciding = self.deciding.lock();
        let pool = &self.outgoing;
        let fits = pool.used() + bytes <= pool.limit() / 8 * 7 || is_nearly_idle(pool);
        fits.then(|| self.charge(bytes))
    }

    /// Counts bytes that are derived from a read, whether or not they fit.
    pub fn charge(&self, bytes: usize) -> MemoryReservation {
        self.budget.charge(bytes)
    }

    /// Runs disk I/O on one of the threads for reads.
    pub(crate) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let work = move || {
            let _permit = permit;
            work()
        };
        Ok(blocking(work).await?)
    }

    /// Returns whether a read would get only the least that advances it.
    pub fn is_short(&self) -> bool {
        self.outgoing.share().min(self.reads.free()) < SHARE_BYTES_MIN
    }

    /// Returns whether a read is waiting.
    pub fn is_contended(&self) -> bool {
        *self.waiting.borrow() > 0
    }

    /// Completes once a read is waiting.
    pub async fn contended(&self) {
        drop(self.waiting.subscribe().wait_for(|count| *count > 0).await);
    }

    /// Completes once a client that has not read its response `since` must give up that memory.
    pub async fn needed_after_stall(&self, since: Instant) {
        sleep_until(since + Self::STALL_MAX).await;
        self.contended().await;
    }

    /// Returns the number of reads that have had to wait.
    pub fn waits(&self) -> u64 {
        self.waits.load(Ordering::Relaxed)
    }

    pub(super) fn usage(&self) -> MemoryPart {
        self.reads.usage("reads")
    }

    /// Returns the error for a read of partition `name` whose turn has not come.
    pub fn timed_out(name: &str) -> Error {
        let message = format!("{name}: other readers are using this broker's memory for responses");
        Error::new(ErrorKind::Busy, message).with_retry_after(RETRY_AFTER)
    }
}

/// The memory of a partition that belongs to no broker, which has no limit.
impl Default for ReadMemory {
    fn default() -> Self {
        Self::new(&MemoryPool::new(usize::MAX, "response bytes"), usize::MAX)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        // Decrement without notifying, because no task waits for the number of waiters to fall.
        self.0.send_if_modified(|count| {
            *count -= 1;
            false
        });
    }
}

/// Returns how much of a pool a read gets, or `None` if it has to wait.
fn grant(pool: &MemoryPool, least: usize, wanted: usize) -> Option<usize> {
    let bytes = wanted.min(pool.share().max(SHARE_BYTES_MIN)).max(least);
    let used_max = if wanted <= ReadMemory::SMALL_BYTES_MAX {
        pool.limit() / 4 * 3
    } else {
        pool.limit() / 3 * 2
    };
    (pool.used() + bytes <= used_max || is_nearly_idle(pool)).then_some(bytes)
}

/// Returns whether a pool admits a batch of any size. A node with more memory may have stored it.
fn is_nearly_idle(pool: &MemoryPool) -> bool {
    pool.used() <= pool.limit() / 8
}

/// Returns the memory that batches occupy.
pub fn memory_of(batches: &[RecordBatch]) -> usize {
    batches.iter().map(|batch| batch.bytes().len() + BATCH_OVERHEAD_BYTES).sum()
}

/// Makes batches hold their reservations until the last of their bytes is dropped. Holes hold none,
/// because a long poll keeps them while it waits.
pub fn attach(batches: &mut [RecordBatch], reservations: Vec<MemoryReservation>) {
    struct Reserved {
        bytes: Bytes,
        _reservations: Arc<Vec<MemoryReservation>>,
    }

    impl AsRef<[u8]> for Reserved {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    if reservations.is_empty() {
        return;
    }
    let reservations = Arc::new(reservations);
    for batch in batches.iter_mut().filter(|batch| batch.record_count() > 0) {
        let owner =
            Reserved { bytes: batch.bytes().clone(), _reservations: Arc::clone(&reservations) };
        if let Ok(reserved) = RecordBatch::stored(Bytes::from_owner(owner)) {
            *batch = reserved;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;

    const MIB: usize = 1 << 20;

    fn memory() -> ReadMemory {
        ReadMemory::new(&MemoryPool::new(96 * MIB, "bytes"), usize::MAX)
    }

    #[test]
    fn a_read_gets_less_as_the_pool_fills_and_then_waits() {
        for (case, used, least, wanted, expected) in [
            ("all that it wants", 0, 1, MIB, Some(MIB)),
            ("a share", 0, 1, 50 * MIB, Some(8 * MIB)),
            ("a smaller share", 24, 1, 50 * MIB, Some(2 * MIB)),
            ("the smallest share", 40, 1, 50 * MIB, Some(SHARE_BYTES_MIN)),
            ("its first batch", 40, 5 * MIB, 50 * MIB, Some(5 * MIB)),
            ("not even that", 60, 5 * MIB, 50 * MIB, None),
            ("a small read", 70, 1, 1000, Some(1000)),
            ("the rest is for responses", 72, 1, 1000, None),
            ("a huge batch, alone", 1, 99 * MIB, 99 * MIB, Some(99 * MIB)),
            ("a huge batch beside others", 20, 99 * MIB, 99 * MIB, None),
        ] {
            let memory = memory();
            let _others = memory.charge(used * MIB);
            assert_eq!(grant(&memory.outgoing, least, wanted), expected, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_small_reads_overtake_one_that_waits() {
        let memory = memory();
        let others = memory.charge(50 * MIB);
        let mut large = pin!(memory.reserve(30 * MIB, 30 * MIB));
        assert!((&mut large).now_or_never().is_none());
        memory.contended().await;
        let mut later = pin!(memory.reserve(1, MIB));
        assert!((&mut later).now_or_never().is_none());
        assert!(memory.try_reserve(1, 1000).is_some());
        drop(others);
        assert_eq!(large.await.unwrap().bytes(), 30 * MIB);
        assert_eq!(later.await.unwrap().bytes(), MIB);
        assert_eq!((memory.is_contended(), memory.outgoing.used(), memory.waits()), (false, 0, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_gives_up_leaves_the_queue() {
        let memory = memory();
        let _others = memory.charge(50 * MIB);
        assert!(memory.reserve(30 * MIB, 30 * MIB).await.is_none());
        assert!(memory.try_reserve(1, MIB).is_some());
    }
}
