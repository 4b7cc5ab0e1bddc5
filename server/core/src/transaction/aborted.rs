//! The aborted transactions of a partition, which its log and the objects of its tier both list.

use crate::maps::CollectMap;
use protocol::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An aborted transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTransaction {
    /// The id of the transaction's producer.
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: u64,
    /// The offset of the abort marker.
    pub marker_offset: u64,
}

/// A set of aborted transactions that can be searched by batch.
#[derive(Default)]
pub(crate) struct AbortedSet(BTreeMap<(i64, u64), u64>);

impl AbortedSet {
    pub(crate) fn new(aborted: &[AbortedTransaction]) -> Self {
        Self(
            aborted
                .iter()
                .map(|transaction| {
                    ((transaction.producer_id, transaction.marker_offset), transaction.first_offset)
                })
                .collect_map(),
        )
    }

    /// Returns whether a batch belongs to one of the transactions.
    pub(crate) fn has_batch(&self, batch: &RecordBatch) -> bool {
        batch.is_transactional()
            && self.contains(batch.producer_id(), batch.base_offset().cast_unsigned())
    }

    /// Returns whether the producer's transactional batch at `offset` is aborted.
    pub(crate) fn contains(&self, producer_id: i64, offset: u64) -> bool {
        let mut later_markers = self.0.range((producer_id, offset)..=(producer_id, u64::MAX));
        later_markers.next().is_some_and(|(_, first_offset)| *first_offset <= offset)
    }
}
