//! The transactions of a log that is being copied, and the offsets at which the copy shows only
//! whole ones.

use crate::batch::RecordBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of overlapping transactions that a copy shows together, when the last of them is
/// complete.
///
/// Busy producers can overlap forever, so a longer chain does not wait for its end. The result of
/// applying a log depends on this number: changing it needs a feature level.
pub const CHAINED_TRANSACTIONS_MAX: u32 = 16;

/// The transactions of which a copy has some records, but not the commit marker.
///
/// A *chain* is a run of transactions that overlap, so that no offset within it separates whole
/// transactions. This type is stored in checkpoints and backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionSpans {
    /// The unfinished transactions, by producer id.
    open: BTreeMap<i64, TransactionSpan>,
    /// The first offset of their chain.
    chain_start: u64,
    /// The number of transactions in their chain.
    chain_length: u32,
}

/// The beginning of a transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TransactionSpan {
    /// The epoch of the producer.
    pub epoch: i16,
    /// The offset of the first record.
    pub first_offset: u64,
}

impl TransactionSpans {
    /// Follows the next batch of the log.
    pub fn follow(&mut self, batch: &RecordBatch) {
        if batch.is_control() {
            self.end(batch.producer_id());
        } else if batch.is_transactional() {
            let offset = u64::try_from(batch.base_offset()).unwrap_or(0);
            self.write(batch.producer_id(), batch.producer_epoch(), offset);
        }
    }

    /// Records a batch of a transaction, which begins one unless its producer has one open.
    pub fn write(&mut self, producer_id: i64, epoch: i16, offset: u64) {
        if self.open.contains_key(&producer_id) {
            return;
        }
        if self.open.is_empty() {
            self.chain_start = offset;
        }
        self.chain_length = self.chain_length.saturating_add(1);
        self.open.insert(producer_id, TransactionSpan { epoch, first_offset: offset });
    }

    /// Ends the transaction of a producer, and returns it if one was open.
    pub fn end(&mut self, producer_id: i64) -> Option<TransactionSpan> {
        let ended = self.open.remove(&producer_id);
        if self.open.is_empty() {
            *self = Self::default();
        }
        ended
    }

    /// Returns the unfinished transactions, by producer id.
    pub fn open(&self) -> &BTreeMap<i64, TransactionSpan> {
        &self.open
    }

    /// Returns whether all transactions are complete.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns the last offset that separates whole transactions, unless that is the end of the
    /// log.
    pub fn chain_start(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.chain_start)
    }

    /// Returns whether the chain has more than [`CHAINED_TRANSACTIONS_MAX`] transactions.
    pub fn is_long_chain(&self) -> bool {
        self.chain_length > CHAINED_TRANSACTIONS_MAX
    }

    /// Returns the offset at which readers of the copy stop, unless that is the end of the log. The
    /// copy has the whole transaction of each record before it.
    pub fn stable_offset(&self) -> Option<u64> {
        if self.is_long_chain() {
            return self.open.values().map(|span| span.first_offset).min();
        }
        self.chain_start()
    }
}

/// What a copy needs to know about the transactions of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TransactionHistory {
    /// No committed transaction has a record at or after this offset. It can be higher than
    /// necessary.
    pub commits_end: u64,
    /// Below this offset, markers may be missing, for example because of compaction.
    pub unmarked_below: u64,
    /// The transactions that a mirror or a restore has copied into this partition only in part.
    pub copied: TransactionSpans,
    /// The last time that such transactions were aborted.
    pub cut: Option<CopyCut>,
}

/// The abort markers that ended a copy in the middle of transactions. This type is stored in
/// checkpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct CopyCut {
    /// The offset of the first marker, at which the copied records end.
    pub start: u64,
    /// The offset after the last marker.
    pub end: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_is_shown_when_its_last_transaction_ends() {
        let mut spans = TransactionSpans::default();
        spans.write(1, 0, 10);
        spans.write(2, 0, 11);
        spans.write(1, 0, 12);
        assert_eq!(spans.end(1).unwrap().first_offset, 10);
        assert_eq!(spans.stable_offset(), Some(10));
        spans.end(2);
        assert_eq!(spans, TransactionSpans::default());
        assert_eq!(spans.stable_offset(), None);
    }

    #[test]
    fn an_endless_chain_is_shown_up_to_its_first_unfinished_transaction() {
        let mut spans = TransactionSpans::default();
        spans.write(0, 0, 0);
        for number in 1..=2 * CHAINED_TRANSACTIONS_MAX {
            spans.write(number.into(), 0, number.into());
            spans.end(i64::from(number) - 1);
            let expected = if number < CHAINED_TRANSACTIONS_MAX { 0 } else { number };
            assert_eq!(spans.stable_offset(), Some(expected.into()));
            assert_eq!(spans.chain_start(), Some(0));
        }
    }
}
