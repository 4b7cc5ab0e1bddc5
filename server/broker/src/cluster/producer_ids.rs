//! Cluster-wide unique IDs for idempotent producers, allocated from blocks that each broker
//! reserves.
//!
//! A block is numbered by the metadata revision of its reservation, which is unique. IDs that are
//! unused when a broker stops are never allocated.
//!
//! Revisions repeat after a start from disk snapshots, and in the cluster that a restore or a
//! failover puts in the place of another, while producers keep their IDs. A cluster cannot always
//! detect that, so the high bits of a block's number are random.

use super::{Change, Cluster};
use parking_lot::MutexGuard;
use server_core::error::{Error, ErrorKind};
use server_core::producers::ProducerId;
use server_core::tasks::boxed;
use std::ops::Range;
use tokio::time::Instant;

/// The number of IDs in a block. Each block costs one request to the controller.
const BLOCK_SIZE: i64 = 1000;
/// Blocks that are fewer revisions apart than this never overlap.
const SALT_STEP: u64 = 1 << 20;
/// Other blocks overlap at most once in this many cases. More would exceed JavaScript's integers.
const SALTS: u64 = 1 << 22;

impl Cluster {
    /// Allocates an ID that no other idempotent producer has ever had.
    #[boxed]
    pub async fn new_producer(&self, deadline: Instant) -> Result<ProducerId, Error> {
        let reserved = self.producer_ids().next();
        let id = if reserved.is_some() {
            reserved
        } else {
            let result = self.change(Change::ReserveProducerIds, deadline).await?;
            let salt = rand::random_range(0..SALTS) * SALT_STEP;
            let mut block = block(result.revision.saturating_add(salt))?;
            let first = block.next();
            // A concurrent caller may have reserved a block too. The rest of one block is then
            // discarded.
            *self.producer_ids() = block;
            first
        };
        id.and_then(ProducerId::new).ok_or_else(exhausted)
    }

    fn producer_ids(&self) -> MutexGuard<'_, Range<i64>> {
        self.producer_ids.lock()
    }
}

/// Returns the ID block that belongs to a metadata revision.
fn block(revision: u64) -> Result<Range<i64>, Error> {
    let first = i64::try_from(revision).ok().and_then(|revision| revision.checked_mul(BLOCK_SIZE));
    let block = first.and_then(|first| Some(first..first.checked_add(BLOCK_SIZE)?));
    let is_allocated =
        |block: &Range<i64>| ProducerId::new(block.end).is_some_and(ProducerId::is_allocated);
    block.filter(is_allocated).ok_or_else(exhausted)
}

fn exhausted() -> Error {
    Error::new(ErrorKind::Internal, "the producer IDs are exhausted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producer_id_blocks_of_different_revisions_do_not_overlap() {
        assert_eq!(block(7).unwrap(), 7000..8000);
        assert_eq!(block(8).unwrap().start, block(7).unwrap().end);
        assert!(block(1 << 51).is_ok());
        assert!(block(1 << 52).is_err() && block(u64::MAX).is_err());
    }
}
