//! Memory accounting for requests and responses: per node, per client address and per connection.
//!
//! Memory is reserved before it is allocated, and released when the reservation is dropped. Bytes
//! that are announced but have not arrived are not counted.

use super::decompression::DecompressionLimiter;
use crate::error::{Error, ErrorKind};
use bytes::{Bytes, BytesMut};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use storage::MemoryPart;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The granularity of memory accounting: one semaphore permit stands for this many bytes.
const UNIT_BYTES: usize = 1024;

/// A limit on the number of concurrent requests or streams.
#[derive(Debug, Clone)]
pub struct ConcurrencyLimit {
    permits: Arc<Semaphore>,
    limit: usize,
    /// A description of what is limited, for error messages.
    description: &'static str,
}

/// One permit from each of several concurrency limits, released on drop.
#[derive(Debug)]
pub struct ConcurrencyPermit {
    _permits: Vec<OwnedSemaphorePermit>,
}

/// A memory pool: a limit on the number of bytes in use at the same time.
#[derive(Debug, Clone)]
pub struct MemoryPool {
    permits: Arc<Semaphore>,
    limit: usize,
    /// A description of the pool, for error messages.
    description: &'static str,
}

/// The limits that apply to one client. Every reservation is charged to all of the pools.
#[derive(Debug, Clone)]
pub struct Budget {
    pools: Vec<MemoryPool>,
    /// The limits on the client's streams that follow a log.
    stream_limits: Vec<ConcurrencyLimit>,
    /// The permits for large decompressions.
    pub decompressions: Arc<DecompressionLimiter>,
}

/// A memory reservation against a budget, released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: Budget,
    units: u32,
    permits: Vec<OwnedSemaphorePermit>,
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

impl MemoryPool {
    /// Creates a pool of `limit` bytes.
    pub fn new(limit: usize, description: &'static str) -> Self {
        let units = (limit / UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        Self { permits: Arc::new(Semaphore::new(units)), limit, description }
    }
}

impl Budget {
    /// Creates a budget that charges all of `pools`.
    pub fn new(pools: Vec<MemoryPool>, decompressions: Arc<DecompressionLimiter>) -> Self {
        Self { pools, stream_limits: Vec::new(), decompressions }
    }

    /// Returns the usage of the first pool, which is the one that all clients share.
    pub fn memory(&self, name: &'static str) -> MemoryPart {
        let Some(MemoryPool { permits: available, limit, .. }) = self.pools.first() else {
            return MemoryPart::without_limit(name, 0);
        };
        let available = available.available_permits() * UNIT_BYTES;
        MemoryPart::new(name, limit.saturating_sub(available), *limit)
    }

    /// Returns a copy of this budget that also charges the pools in `extra`.
    pub(crate) fn with_pools(&self, extra: [&MemoryPool; 2]) -> Self {
        let pools = self.pools.iter().chain(extra).cloned().collect();
        Self { pools, ..self.clone() }
    }

    /// Adds another limit on the streams that follow a log.
    pub fn with_stream_limit(mut self, limit: &ConcurrencyLimit) -> Self {
        self.stream_limits.push(limit.clone());
        self
    }

    /// Acquires a permit for one more stream that follows a log.
    pub fn try_acquire_stream(&self) -> Result<ConcurrencyPermit, Error> {
        ConcurrencyPermit::try_acquire(&self.stream_limits)
    }

    /// Returns an empty reservation against this budget.
    pub fn reservation(&self) -> MemoryReservation {
        MemoryReservation { budget: self.clone(), units: 0, permits: Vec::new() }
    }
}

impl MemoryReservation {
    /// Grows the reservation to `bytes` in total. A reservation never shrinks.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        let Some(extra) = units.checked_sub(self.units).filter(|extra| *extra > 0) else {
            return Ok(());
        };
        let mut acquired = Vec::with_capacity(self.budget.pools.len());
        for MemoryPool { permits, limit, description } in &self.budget.pools {
            let permit = Arc::clone(permits).try_acquire_many_owned(extra).map_err(|_full| {
                let message = format!(
                    "cannot reserve {bytes} bytes within the limit on {description}: {limit}"
                );
                Error::new(ErrorKind::Busy, message)
            })?;
            acquired.push(permit);
        }
        self.units = units;
        for (index, permit) in acquired.into_iter().enumerate() {
            match self.permits.get_mut(index) {
                Some(held) => held.merge(permit),
                None => self.permits.push(permit),
            }
        }
        Ok(())
    }

    /// Returns the budget that this reservation is charged to.
    pub fn budget(&self) -> &Budget {
        &self.budget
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
    use std::time::Duration;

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
            budget.pools.iter().map(|pool| pool.permits.available_permits()).collect::<Vec<_>>()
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
    fn a_response_holds_its_budget_until_its_last_bytes_are_dropped() {
        let budget = budget(&[4 * UNIT_BYTES]);
        let mut response = ResponseBuffer::new(&budget);
        response.reservation().grow_to(2 * UNIT_BYTES).unwrap();
        response.extend_from_slice(b"abc");
        let mut bytes = response.finish();
        let rest = bytes.split_off(1);
        drop(bytes);
        assert_eq!(budget.pools[0].permits.available_permits(), 2);
        assert_eq!(rest, "bc");
        drop(rest);
        assert_eq!(budget.pools[0].permits.available_permits(), 4);
    }
}
