//! Transaction markers: the control batches that end a producer's transaction in a partition
//! (KIP-98).
//!
//! A marker takes one offset. Its record has the key `version i16, type i16` and the value
//! `version i16, coordinator epoch i32`. The type is 0 for an abort and 1 for a commit.

use super::header::{CONTROL, Header, TRANSACTIONAL};
use super::{BatchBuilder, BatchError, Compression, RecordBatch};
use serde::{Deserialize, Serialize};

const ABORT_KEY: [u8; 4] = [0, 0, 0, 0];
const COMMIT_KEY: [u8; 4] = [0, 0, 0, 1];
/// The value of every marker. The coordinator epoch is always 0, because Ottla fences markers by
/// transaction.
const VALUE: [u8; 6] = [0; 6];

/// The decision that ends a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// The transaction's records and offsets are discarded.
    Abort,
    /// The transaction's records and offsets become visible.
    Commit,
}

impl RecordBatch {
    /// Creates the marker that ends the open transaction of a producer.
    pub fn marker(producer_id: i64, epoch: i16, decision: Decision, timestamp: i64) -> Self {
        let key = match decision {
            Decision::Abort => ABORT_KEY,
            Decision::Commit => COMMIT_KEY,
        };
        let mut builder = BatchBuilder::new().producer(producer_id, epoch, -1);
        builder.push(timestamp, Some(&key), Some(&VALUE), []);
        builder.finish(Compression::None).with_attribute(TRANSACTIONAL | CONTROL)
    }

    /// Returns the decision of a marker, or `None` if this is not a control batch.
    ///
    /// A marker without a record is a commit, because compaction empties only commit markers.
    pub fn decision(&self) -> Result<Option<Decision>, BatchError> {
        if !self.is_control() {
            return Ok(None);
        }
        let records = self.decode(0)?;
        let key = records.iter().next().transpose()?.map(|record| record.key);
        match key {
            None => Ok(Some(Decision::Commit)),
            Some(Some(key)) if key == COMMIT_KEY => Ok(Some(Decision::Commit)),
            Some(Some(key)) if key == ABORT_KEY => Ok(Some(Decision::Abort)),
            Some(key) => Err(BatchError::Invalid(format!("control record with key {key:?}"))),
        }
    }
}

/// Returns whether a batch is a control batch. Reads only the 61-byte header.
pub fn is_control(batch: &[u8]) -> bool {
    Header::read(batch).is_ok_and(|header| header.attributes & CONTROL != 0)
}

/// Returns whether a batch belongs to a transaction, as records or as a marker. Reads only the
/// 61-byte header.
pub fn is_transactional(batch: &[u8]) -> bool {
    Header::read(batch).is_ok_and(|header| header.attributes & TRANSACTIONAL != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{HEADER_BYTES, Record};

    fn records() -> RecordBatch {
        RecordBatch::build(&[Record::default(), Record::default()], Compression::None)
    }

    #[test]
    fn a_marker_has_the_layout_that_kafka_clients_expect() {
        let marker = RecordBatch::marker(7, 3, Decision::Commit, 1000);
        let bytes = marker.bytes();
        assert_eq!(bytes[21..23], [0, 0x30]);
        assert_eq!(
            bytes[HEADER_BYTES..],
            [0x20, 0, 0, 0, 8, 0, 0, 0, 1, 0x0c, 0, 0, 0, 0, 0, 0, 0]
        );
        assert_eq!((marker.producer_id(), marker.producer_epoch()), (7, 3));
        assert_eq!((marker.base_sequence(), marker.span()), (-1, 1));
        assert!(is_control(bytes) && is_transactional(bytes));
        assert_eq!(RecordBatch::split_stored(bytes.clone()).unwrap(), [marker]);
    }

    #[test]
    fn the_decision_is_read_back_and_an_emptied_marker_is_a_commit() {
        for decision in [Decision::Abort, Decision::Commit] {
            assert_eq!(RecordBatch::marker(7, 0, decision, 0).decision().unwrap(), Some(decision));
        }
        let emptied = RecordBatch::marker(7, 0, Decision::Commit, 0).retain(0, |_| false);
        assert_eq!(emptied.unwrap().unwrap().decision().unwrap(), Some(Decision::Commit));
        assert_eq!(records().decision().unwrap(), None);
    }

    #[test]
    fn only_the_transactional_check_accepts_the_transactional_bit() {
        let idempotent = records().with_producer(7, 0, 0);
        let transactional = idempotent.clone().into_transactional().into_bytes();
        assert!(RecordBatch::check(transactional.clone()).is_err());
        assert!(RecordBatch::check_transactional(transactional).is_ok());
        assert!(RecordBatch::check_transactional(idempotent.into_bytes()).is_err());
        let anonymous = records().into_transactional().into_bytes();
        assert!(RecordBatch::check_transactional(anonymous).is_err());
        let forged = RecordBatch::marker(7, 0, Decision::Commit, 0).with_producer(7, 0, 0);
        assert!(RecordBatch::check_transactional(forged.into_bytes()).is_err());
    }

    #[test]
    fn a_copy_of_a_transactional_batch_is_a_plain_batch() {
        let transactional = records().with_producer(7, 0, 0).into_transactional();
        assert_eq!(transactional.check_copied(0).unwrap(), records());
        assert!(RecordBatch::marker(7, 0, Decision::Abort, 0).check_copied(0).is_err());
    }

    #[test]
    fn a_hole_keeps_the_offsets_of_the_batch_that_it_replaces() {
        let batch = records().with_producer(7, 0, 0).into_transactional().with_base_offset(40);
        assert_eq!(batch.to_hole(), RecordBatch::hole(40, 2));
    }
}
