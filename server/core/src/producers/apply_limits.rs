//! The constants that decide what the producer table keeps when it applies a batch.
//!
//! They are part of the replication protocol. A new leader with lower values would append a retry
//! that the previous one recognizes, and a replica rejects a checkpoint with more batches per
//! producer than it retains. **A change needs a new feature level.** The same holds for the bits
//! that tell the kinds of [producer ids](super::ProducerId) apart.

use std::time::Duration;

/// The number of batches retained per producer, which equals the maximum that a Kafka producer has
/// in flight.
pub const RETAINED_BATCHES: usize = 5;
/// The number of most recent producers that never expire.
pub(super) const PRODUCERS_RETAINED: usize = 2048;
/// The maximum number of producers in the table. Each takes up to about 100 bytes in a checkpoint.
pub(super) const PRODUCERS_MAX: usize = 16_384;
/// The idle time after which a producer expires: the default of Kafka's
/// `producer.id.expiration.ms`.
pub(super) const PRODUCER_EXPIRATION: Duration = Duration::from_hours(24);
/// The maximum number of `Idempotency-Key` values in the table. Each takes about 35 bytes in a
/// checkpoint.
pub(super) const KEYS_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    //! Pins the limits with the literal values of released versions.

    use crate::producers::table::{SequenceVerdict, Table};
    use protocol::batch::Sequenced;
    use std::time::Duration;
    use storage::Offset;

    fn batch(producer_id: i64, sequence: i32) -> Sequenced {
        Sequenced { producer_id, epoch: 0, first: sequence, last: sequence }
    }

    fn remembers(table: &Table, batch: Sequenced) -> bool {
        matches!(table.classify(&batch, None), SequenceVerdict::Duplicate(_))
    }

    /// Asserts that the table remembers exactly the last `limit` of the numbered batches.
    fn assert_capacity(limit: i32, numbered: impl Fn(i32) -> Sequenced) {
        let mut table = Table::default();
        for number in 0..limit {
            table.apply(&numbered(number), Offset::ZERO);
        }
        assert!(remembers(&table, numbered(0)));
        table.apply(&numbered(limit), Offset::ZERO);
        assert!(!remembers(&table, numbered(0)));
        assert!(remembers(&table, numbered(1)));
    }

    #[test]
    fn a_producer_keeps_5_batches() {
        assert_capacity(5, |sequence| batch(1, sequence));
    }

    #[test]
    fn the_table_keeps_16_384_producers() {
        assert_capacity(16_384, |number| batch(number.into(), 0));
    }

    #[test]
    fn the_table_keeps_8192_keys() {
        assert_capacity(8192, |number| batch(0x6000_0000_0000_0000 + i64::from(number), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn all_but_2048_producers_expire_after_a_day() {
        let mut table = Table::default();
        for id in 0..2050 {
            table.apply(&batch(id, 0), Offset::ZERO);
        }
        for (elapsed_ms, kept) in [(86_399_999, 2050), (1, 2048)] {
            tokio::time::advance(Duration::from_millis(elapsed_ms)).await;
            table.apply(&batch(0, 0), Offset::ZERO);
            assert_eq!(table.summaries().len(), kept);
        }
    }
}
