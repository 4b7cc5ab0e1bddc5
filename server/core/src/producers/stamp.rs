//! The stamp: the fingerprint and partition count that are stored with an `Idempotency-Key`.
//!
//! A one-shot producer has no use for an epoch or for sequence numbers, so those fields of its
//! batch header carry the stamp. Both are 0 in an *unstamped* batch, the format that is written
//! below feature level 7.

use super::ProducerId;
use protocol::batch::Sequenced;
use serde::{Deserialize, Serialize};

/// The identity of a request, apart from its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stamp {
    /// The partition count by which the records were partitioned, or [`Self::FIXED_PARTITION`].
    pub layout: i16,
    /// A hash of the content, which is not negative.
    pub fingerprint: i32,
}

impl Stamp {
    /// The layout of a request to one partition.
    pub const FIXED_PARTITION: i16 = i16::MAX;

    /// Returns the stamp of a one-shot batch, unless it is unstamped.
    pub fn of(batch: &Sequenced) -> Option<Self> {
        let is_one_shot = ProducerId::new(batch.producer_id).is_some_and(ProducerId::is_one_shot);
        (is_one_shot && batch.epoch != 0)
            .then_some(Self { layout: batch.epoch, fingerprint: batch.first })
    }
}

/// The reservation of a key for a request, before any of its records is appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyClaim {
    /// The one-shot producer of the key.
    pub producer_id: i64,
    pub stamp: Stamp,
}

impl IdempotencyClaim {
    /// Returns the claim as a batch without records, so that it is ordered like the key's batch.
    pub fn as_batch(self) -> Sequenced {
        let Stamp { layout, fingerprint } = self.stamp;
        let last = fingerprint.wrapping_sub(1) & i32::MAX;
        Sequenced { producer_id: self.producer_id, epoch: layout, first: fingerprint, last }
    }
}

/// Returns the number of records in a one-shot batch, which is 0 for a claim.
pub(super) fn records_of(batch: &Sequenced) -> u32 {
    if batch.next() == batch.first { 0 } else { batch.records() }
}
