//! The batches that a partition remembers in its [archive](crate::idempotency_archive).

use super::ProducerId;
use super::stamp::records_of;
use protocol::batch::Sequenced;
use serde::{Deserialize, Serialize};
use storage::Offset;

/// A committed batch, or the claim of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedBatch {
    pub(super) producer_id: i64,
    pub(super) epoch: i16,
    pub(super) first: i32,
    /// 0 for a claim.
    pub(super) records: u32,
    pub(super) base_offset: Offset,
}

impl ArchivedBatch {
    pub(super) fn new(batch: &Sequenced, base_offset: Offset) -> Self {
        let Sequenced { producer_id, epoch, first, .. } = *batch;
        Self { producer_id, epoch, first, records: records_of(batch), base_offset }
    }

    /// Returns the id under which the archive has the earlier attempts of a batch. That of a key
    /// does not depend on the content, so a key that is used for another request is found too.
    pub fn id_of(batch: &Sequenced) -> u64 {
        Self::new(batch, Offset::ZERO).lookup_id()
    }

    pub(crate) fn lookup_id(&self) -> u64 {
        let id = self.producer_id.cast_unsigned();
        if ProducerId::new(self.producer_id).is_some_and(ProducerId::is_one_shot) {
            return id;
        }
        let epoch = u64::from(self.epoch.cast_unsigned());
        id.rotate_left(32) ^ epoch.rotate_right(16) ^ u64::from(self.first.cast_unsigned())
    }
}
