//! Memory accounting for requests and responses: per node, per client address and per connection.
//!
//! Memory is reserved before it is allocated, and released when the reservation is dropped. Bytes
//! that are announced but have not arrived are not counted.

use super::decompression::DecompressionLimiter;
use super::pool::MemoryPool;
use crate::error::{Error, ErrorKind};
use bytes::{Bytes, BytesMut};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use thread_safe::ThreadSafe;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The granularity of memory accounting.
const UNIT_BYTES: usize = 1024;
/// The size up to which a request may use the part of a pool that larger ones leave free.
const SMALL_REQUEST_BYTES: usize = 64 << 10;
/// Large requests leave 1/N of a pool free, for heartbeats and fetches.
const HEADROOM_DIVISOR: usize = 8;
/// A connection that holds 1/N of the node's pool gets no further response with records.
const CONNECTION_SHARE_DIVISOR: usize = 8;

/// A limit on the number of concurrent requests or streams.
#[derive(Debug, Clone)]
pub struct ConcurrencyLimit {
    permits: Arc<Semaphore>,
    limit: usize,
    /// A description of what is limited, for error messages.
    description: &'static str,
}

/// The limits on the streams of one address, or of a node.
#[derive(Debug)]
pub struct StreamLimits {
    /// Streams that read a log, and searches.
    pub logs: ConcurrencyLimit,
    /// Streams of a key or a prefix. They read nothing until a record matches, so many more fit.
    pub keys: ConcurrencyLimit,
}

/// One permit from each of several concurrency limits, released on drop.
#[derive(Debug)]
pub struct ConcurrencyPermit {
    _permits: Vec<OwnedSemaphorePermit>,
}

/// The limits that apply to one client. Every reservation is charged to all of the pools.
#[derive(Debug, Clone, ThreadSafe)]
pub struct Budget {
    pools: Arc<[MemoryPool]>,
    /// The one among `pools` that both protocols share.
    node_pool: Option<MemoryPool>,
    /// The one among `pools` that belongs to a single connection.
    connection_pool: Option<MemoryPool>,
    /// The limits on the client's streams.
    stream_limits: Vec<Arc<StreamLimits>>,
    /// The permits for large decompressions.
    pub decompressions: Arc<DecompressionLimiter>,
}

/// A memory reservation against a budget, released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: Budget,
    bytes: usize,
}

/// A response buffer together with its memory reservation.
#[derive(Debug)]
pub struct ResponseBuffer {
    bytes: BytesMut,
    reservation: MemoryReservation,
}

/// Bytes that keep their memory reservation until the last reference to them is dropped.
struct ReservedBytes {
    bytes: Bytes,
    _reservation: MemoryReservation,
}

impl ConcurrencyLimit {
    /// Creates a limit of `limit` concurrent permits.
    pub fn new(limit: usize, description: &'static str) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))),
            limit,
            description,
        }
    }
}

impl ConcurrencyPermit {
    /// Acquires one permit from each limit. Fails, holding no permit, if any limit is exhausted.
    pub fn try_acquire<'a>(
        limits: impl IntoIterator<Item = &'a ConcurrencyLimit>,
    ) -> Result<Self, Error> {
        let acquire = |ConcurrencyLimit { permits, limit, description }: &ConcurrencyLimit| {
            Arc::clone(permits).try_acquire_owned().map_err(|_full| {
                let message = format!("the limit of {limit} {description} has been reached");
                Error::new(ErrorKind::Busy, message)
            })
        };
        Ok(Self { _permits: limits.into_iter().map(acquire).collect::<Result<_, _>>()? })
    }
}

impl Budget {
    /// Creates a budget that charges all of `pools`.
    pub fn new(pools: Vec<MemoryPool>, decompressions: Arc<DecompressionLimiter>) -> Self {
        Self {
            pools: pools.into(),
            node_pool: None,
            connection_pool: None,
            stream_limits: Vec::new(),
            decompressions,
        }
    }

    /// Creates a budget of one pool, for bytes that are never decompressed as a whole.
    pub fn of(pool: MemoryPool) -> Self {
        Self::new(vec![pool], Arc::new(DecompressionLimiter::new(1, Duration::ZERO)))
    }

    /// Makes the budget a part of a pool that both protocols share.
    pub fn within(self, node_pool: &MemoryPool) -> Self {
        let pools = self.pools.iter().chain([node_pool]).cloned().collect();
        Self { pools, node_pool: Some(node_pool.clone()), ..self }
    }

    /// Returns the [share](MemoryPool::share) of the node's pool.
    pub fn share(&self) -> usize {
        self.node_pool.as_ref().map_or(usize::MAX, MemoryPool::share)
    }

    /// Returns the size of the node's pool.
    pub fn node_limit(&self) -> usize {
        self.node_pool.as_ref().map_or(usize::MAX, MemoryPool::limit)
    }

    /// Returns the budget for bytes that the node's pool already counts.
    pub fn without_node_pool(&self) -> Self {
        let others = self.pools.iter().filter(|pool| self.node_pool.as_ref() != Some(pool));
        Self { pools: others.cloned().collect(), node_pool: None, ..self.clone() }
    }

    /// Returns the size of the largest reservation that would succeed now.
    pub fn free(&self) -> usize {
        self.pools.iter().map(MemoryPool::free).min().unwrap_or(usize::MAX)
    }

    /// Counts `bytes` whether or not they fit. Later reservations then fail or wait.
    pub fn charge(&self, bytes: usize) -> MemoryReservation {
        let mut reservation = self.reservation();
        reservation.settle(bytes);
        reservation
    }

    /// Returns the usage of the first pool, which is the one that all clients share.
    pub fn memory(&self, name: &'static str) -> MemoryPart {
        self.pools.first().map_or(MemoryPart::without_limit(name, 0), |pool| pool.usage(name))
    }

    /// Returns a copy of this budget that also charges the pools of an address and a connection.
    pub(crate) fn with_pools(&self, [address, connection]: [&MemoryPool; 2]) -> Self {
        let pools = self.pools.iter().chain([address, connection]).cloned().collect();
        Self { pools, connection_pool: Some(connection.clone()), ..self.clone() }
    }

    /// Fails if the connection must not begin another response. A multiplexed connection can leave
    /// some responses unread while it reads others, so it never counts as stalled.
    pub fn check_connection_share(&self) -> Result<(), Error> {
        let unread = self.connection_pool.as_ref().map_or(0, MemoryPool::used);
        if unread <= self.node_limit() / CONNECTION_SHARE_DIVISOR {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Busy,
            format!("this connection has {unread} bytes of unread responses"),
        ))
    }

    /// Adds further limits on streams.
    pub fn with_stream_limits(mut self, limits: Arc<StreamLimits>) -> Self {
        self.stream_limits.push(limits);
        self
    }

    /// Acquires a permit for one more stream that follows a log.
    pub fn try_acquire_stream(&self) -> Result<ConcurrencyPermit, Error> {
        ConcurrencyPermit::try_acquire(self.stream_limits.iter().map(|limits| &limits.logs))
    }

    /// Acquires a permit for one more stream of a key or a prefix.
    pub fn try_acquire_key_stream(&self) -> Result<ConcurrencyPermit, Error> {
        ConcurrencyPermit::try_acquire(self.stream_limits.iter().map(|limits| &limits.keys))
    }

    /// Returns an empty reservation against this budget.
    pub fn reservation(&self) -> MemoryReservation {
        MemoryReservation { budget: self.clone(), bytes: 0 }
    }
}

impl MemoryReservation {
    /// Grows the reservation to at least `bytes` in total.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.bytes {
            return Ok(());
        }
        let extra = (bytes - self.bytes).checked_next_multiple_of(UNIT_BYTES).unwrap_or(usize::MAX);
        for (index, pool) in self.budget.pools.iter().enumerate() {
            if !pool.try_take(extra) {
                self.budget.pools.iter().take(index).for_each(|taken| taken.release(extra));
                return Err(pool.refusal(bytes));
            }
        }
        self.bytes += extra;
        Ok(())
    }

    /// Sets the reservation to the size that is really in use, whether or not that fits.
    pub fn settle(&mut self, bytes: usize) {
        let previous = std::mem::replace(&mut self.bytes, bytes);
        for pool in self.budget.pools.iter().filter(|_| bytes != previous) {
            match bytes.checked_sub(previous) {
                Some(extra) => pool.charge(extra),
                None => pool.release(previous - bytes),
            }
        }
    }

    /// Returns whether a request of `total` bytes may receive more of them. That is so only if all
    /// of its remainder fits. The request that grew last can then always complete, whereas many
    /// partial requests could fill a pool and wait for each other.
    pub fn can_complete(&self, total: usize) -> bool {
        let fits = |pool: &MemoryPool| {
            let needed = total.saturating_add(pool.limit() / HEADROOM_DIVISOR);
            // A request that needs nearly the whole pool could never pass this check, so it
            // competes for memory as its bytes arrive.
            needed > pool.limit() || needed <= self.bytes + pool.free()
        };
        total <= SMALL_REQUEST_BYTES.max(self.bytes) || self.budget.pools.iter().all(fits)
    }

    /// Returns the reserved size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the budget that this reservation is charged to.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.settle(0);
    }
}

impl ResponseBuffer {
    /// Creates an empty response buffer.
    pub fn new(budget: &Budget) -> Self {
        Self { bytes: BytesMut::new(), reservation: budget.reservation() }
    }

    /// Returns the reservation, which the caller must grow before it appends a large amount of
    /// data.
    pub fn reservation(&mut self) -> &mut MemoryReservation {
        &mut self.reservation
    }

    /// Returns the response bytes, which hold the reservation until they have been written.
    pub fn finish(self) -> Bytes {
        let Self { bytes, reservation } = self;
        with_reservation(bytes.freeze(), reservation)
    }

    /// Applies `transform` to the response and transfers the reservation to the result.
    pub fn finish_with(self, transform: impl FnOnce(BytesMut) -> Bytes) -> Bytes {
        let Self { bytes, reservation } = self;
        with_reservation(transform(bytes), reservation)
    }
}

/// Wraps `bytes` so that they hold `reservation` until they have been written and dropped.
pub fn with_reservation(bytes: Bytes, reservation: MemoryReservation) -> Bytes {
    Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation })
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Deref for ResponseBuffer {
    type Target = BytesMut;
    fn deref(&self) -> &BytesMut {
        &self.bytes
    }
}

impl DerefMut for ResponseBuffer {
    fn deref_mut(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(sizes: &[usize]) -> Budget {
        let pools = sizes.iter().map(|limit| MemoryPool::new(*limit, "a purse")).collect();
        Budget::new(pools, Arc::new(DecompressionLimiter::new(1, Duration::ZERO)))
    }

    #[test]
    fn a_reservation_is_taken_from_all_memory_pools_or_none() {
        let budget = budget(&[10 * UNIT_BYTES, 4 * UNIT_BYTES]);
        let mut reservation = budget.reservation();
        reservation.grow_to(UNIT_BYTES + 1).unwrap();
        reservation.grow_to(2).unwrap();
        reservation.grow_to(2 * UNIT_BYTES).unwrap();
        let error = reservation.grow_to(5 * UNIT_BYTES).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Busy);
        assert!(error.message.contains("a purse: 4096"), "{error}");
        let available = |budget: &Budget| {
            budget.pools.iter().map(|pool| pool.free() / UNIT_BYTES).collect::<Vec<_>>()
        };
        assert_eq!(available(&budget), [8, 2]);
        let limit = 10 * UNIT_BYTES;
        assert_eq!(budget.memory("a"), MemoryPart::new("a", 2 * UNIT_BYTES, limit));
        reservation.grow_to(4 * UNIT_BYTES).unwrap();
        assert_eq!(available(&budget), [6, 0]);
        drop(reservation);
        assert_eq!(available(&budget), [10, 4]);
    }

    #[test]
    fn requests_that_arrive_together_all_complete_and_leave_room_for_small_ones() {
        const TOTAL: usize = 1 << 20;
        let budget = budget(&[4 * TOTAL]);
        let mut requests: Vec<_> = (0..200).map(|_| budget.reservation()).collect();
        while !requests.is_empty() {
            let free = budget.free();
            for request in requests.iter_mut().filter(|it| it.can_complete(TOTAL)) {
                request.grow_to(request.bytes() + TOTAL / 16).unwrap();
            }
            assert!(budget.free() < free, "{} requests wait for each other", requests.len());
            assert!(budget.free() >= TOTAL / 2);
            requests.retain(|request| request.bytes() < TOTAL);
        }
    }

    #[test]
    fn unread_responses_stop_only_their_own_connection() {
        let pool = || MemoryPool::new(80 * UNIT_BYTES, "bytes");
        let node = budget(&[]).within(&pool());
        let [stalled, other] = [(); 2].map(|()| node.with_pools([&pool(), &pool()]));
        let unread = stalled.charge(11 * UNIT_BYTES);
        assert_eq!(stalled.check_connection_share().unwrap_err().kind, ErrorKind::Busy);
        other.check_connection_share().unwrap();
        drop(unread);
        stalled.check_connection_share().unwrap();
    }

    #[test]
    fn a_response_holds_its_budget_until_its_last_bytes_are_dropped() {
        let budget = budget(&[4 * UNIT_BYTES]);
        let mut response = ResponseBuffer::new(&budget);
        response.reservation().grow_to(2 * UNIT_BYTES).unwrap();
        response.extend_from_slice(b"abc");
        let mut bytes = response.finish();
        let rest = bytes.split_off(1);
        drop(bytes);
        assert_eq!(budget.pools[0].free() / UNIT_BYTES, 2);
        assert_eq!(rest, "bc");
        drop(rest);
        assert_eq!(budget.pools[0].free() / UNIT_BYTES, 4);
    }
}
