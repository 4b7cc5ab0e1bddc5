//! Memory accounting for requests and responses: per node, per client address and per connection.
//!
//! A share is reserved before the memory is allocated, and released when it is dropped. Bytes that are announced but
//! have not arrived are not counted.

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
pub(crate) struct ConcurrencyLimit {
    left: Arc<Semaphore>,
    most: usize,
    /// A description of what is limited, for error messages.
    what: &'static str,
}

/// One permit from each of several concurrency limits, released on drop.
#[derive(Debug)]
pub(crate) struct ConcurrencyPermit {
    _permits: Vec<OwnedSemaphorePermit>,
}

/// A memory pool: a limit on the number of bytes in use at the same time.
#[derive(Debug, Clone)]
pub(crate) struct MemoryPool {
    left: Arc<Semaphore>,
    most: usize,
    /// A description of the pool, for error messages.
    what: &'static str,
}

/// The limits that apply to one client. Every reservation is charged to all of the pools.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    purses: Vec<MemoryPool>,
    /// The limits on the client's streams that follow a log.
    follows: Vec<ConcurrencyLimit>,
    /// The permits for large decompressions.
    pub(crate) inflations: Arc<DecompressionLimiter>,
}

/// A memory reservation against a budget, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    budget: Budget,
    units: u32,
    permits: Vec<OwnedSemaphorePermit>,
}

/// A response buffer together with its memory reservation.
#[derive(Debug)]
pub(crate) struct ResponseBuffer {
    bytes: BytesMut,
    share: MemoryReservation,
}

/// Bytes that keep their memory reservation until the last reference to them is dropped.
struct ReservedBytes {
    bytes: Bytes,
    _share: MemoryReservation,
}

impl ConcurrencyLimit {
    /// Creates a limit of `most` concurrent permits.
    pub(crate) fn new(most: usize, what: &'static str) -> Self {
        Self { left: Arc::new(Semaphore::new(most.min(Semaphore::MAX_PERMITS))), most, what }
    }
}

impl ConcurrencyPermit {
    /// Acquires one permit from each limit. Fails, holding no permit, if any limit is exhausted.
    pub(crate) fn take<'a>(
        of: impl IntoIterator<Item = &'a ConcurrencyLimit>,
    ) -> Result<Self, Error> {
        let take = |ConcurrencyLimit { left, most, what }: &ConcurrencyLimit| {
            Arc::clone(left).try_acquire_owned().map_err(|_full| {
                let message = format!("the limit of {most} {what} has been reached");
                Error::new(ErrorKind::Busy, message)
            })
        };
        Ok(Self { _permits: of.into_iter().map(take).collect::<Result<_, _>>()? })
    }
}

impl MemoryPool {
    /// Creates a pool of `most` bytes.
    pub(crate) fn new(most: usize, what: &'static str) -> Self {
        let units = (most / UNIT_BYTES).min(Semaphore::MAX_PERMITS);
        Self { left: Arc::new(Semaphore::new(units)), most, what }
    }
}

impl Budget {
    /// Creates a budget that charges all of `purses`.
    pub(crate) fn new(purses: Vec<MemoryPool>, inflations: Arc<DecompressionLimiter>) -> Self {
        Self { purses, follows: Vec::new(), inflations }
    }

    /// Returns the usage of the first pool, which is the one that all clients share.
    pub(crate) fn memory(&self, name: &'static str) -> MemoryPart {
        let Some(MemoryPool { left, most, .. }) = self.purses.first() else {
            return MemoryPart::without_limit(name, 0);
        };
        let left = left.available_permits() * UNIT_BYTES;
        MemoryPart::new(name, most.saturating_sub(left), *most)
    }

    /// Returns a copy of this budget that also charges the pools in `more`.
    pub(crate) fn with(&self, more: [&MemoryPool; 2]) -> Self {
        let purses = self.purses.iter().chain(more).cloned().collect();
        Self { purses, ..self.clone() }
    }

    /// Adds another limit on the streams that follow a log.
    pub(crate) fn with_follows(mut self, follows: &ConcurrencyLimit) -> Self {
        self.follows.push(follows.clone());
        self
    }

    /// Acquires a permit for one more stream that follows a log.
    pub(crate) fn follow(&self) -> Result<ConcurrencyPermit, Error> {
        ConcurrencyPermit::take(&self.follows)
    }

    /// Returns an empty reservation against this budget.
    pub(crate) fn share(&self) -> MemoryReservation {
        MemoryReservation { budget: self.clone(), units: 0, permits: Vec::new() }
    }
}

impl MemoryReservation {
    /// Grows the reservation to `bytes` in total. A reservation never shrinks.
    pub(crate) fn cover(&mut self, bytes: usize) -> Result<(), Error> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        let Some(more) = units.checked_sub(self.units).filter(|more| *more > 0) else {
            return Ok(());
        };
        let mut taken = Vec::with_capacity(self.budget.purses.len());
        for MemoryPool { left, most, what } in &self.budget.purses {
            let permit = Arc::clone(left).try_acquire_many_owned(more).map_err(|_full| {
                let message =
                    format!("cannot reserve {bytes} bytes within the limit on {what}: {most}");
                Error::new(ErrorKind::Busy, message)
            })?;
            taken.push(permit);
        }
        self.units = units;
        for (at, permit) in taken.into_iter().enumerate() {
            match self.permits.get_mut(at) {
                Some(held) => held.merge(permit),
                None => self.permits.push(permit),
            }
        }
        Ok(())
    }

    /// Returns the budget that this reservation is charged to.
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }
}

impl ResponseBuffer {
    /// Creates an empty response buffer.
    pub(crate) fn new(budget: &Budget) -> Self {
        Self { bytes: BytesMut::new(), share: budget.share() }
    }

    /// Returns the reservation, which the caller must grow before it appends a large amount of data.
    pub(crate) fn share(&mut self) -> &mut MemoryReservation {
        &mut self.share
    }

    /// Returns the response bytes, which hold the reservation until they have been written.
    pub(crate) fn finish(self) -> Bytes {
        let Self { bytes, share } = self;
        counted(bytes.freeze(), share)
    }

    /// Transforms the response with `by` and transfers the reservation to the result.
    pub(crate) fn replaced(self, by: impl FnOnce(BytesMut) -> Bytes) -> Bytes {
        let Self { bytes, share } = self;
        counted(by(bytes), share)
    }
}

/// Wraps `bytes` so that they hold `share` until they have been written and dropped.
pub(crate) fn counted(bytes: Bytes, share: MemoryReservation) -> Bytes {
    Bytes::from_owner(ReservedBytes { bytes, _share: share })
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
        let purses = sizes.iter().map(|most| MemoryPool::new(*most, "a purse")).collect();
        Budget::new(purses, Arc::new(DecompressionLimiter::new(1, Duration::ZERO)))
    }

    #[test]
    fn a_reservation_is_taken_from_all_memory_pools_or_none() {
        let budget = budget(&[10 * UNIT_BYTES, 4 * UNIT_BYTES]);
        let mut share = budget.share();
        share.cover(UNIT_BYTES + 1).unwrap();
        share.cover(2).unwrap();
        share.cover(2 * UNIT_BYTES).unwrap();
        let error = share.cover(5 * UNIT_BYTES).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Busy);
        assert!(error.message.contains("a purse: 4096"), "{error}");
        let left = |budget: &Budget| {
            budget.purses.iter().map(|purse| purse.left.available_permits()).collect::<Vec<_>>()
        };
        assert_eq!(left(&budget), [8, 2]);
        let limit = 10 * UNIT_BYTES;
        assert_eq!(budget.memory("a"), MemoryPart::new("a", 2 * UNIT_BYTES, limit));
        share.cover(4 * UNIT_BYTES).unwrap();
        assert_eq!(left(&budget), [6, 0]);
        drop(share);
        assert_eq!(left(&budget), [10, 4]);
    }

    #[test]
    fn a_response_holds_its_budget_until_its_last_bytes_are_dropped() {
        let budget = budget(&[4 * UNIT_BYTES]);
        let mut answer = ResponseBuffer::new(&budget);
        answer.share().cover(2 * UNIT_BYTES).unwrap();
        answer.extend_from_slice(b"abc");
        let mut bytes = answer.finish();
        let rest = bytes.split_off(1);
        drop(bytes);
        assert_eq!(budget.purses[0].left.available_permits(), 2);
        assert_eq!(rest, "bc");
        drop(rest);
        assert_eq!(budget.purses[0].left.available_permits(), 4);
    }
}
