//! Validates the batches and markers of the transactions that are copied into a partition.

use protocol::api::TransactionSpans;
use protocol::batch::{BatchError, Decision, RecordBatch};
use server_core::error::{Error, ErrorKind};
use server_core::partition::{COPIED_ABORT_SEQUENCE, COPIED_SEQUENCE, OPEN_TRANSACTIONS_MAX};

/// Validates a batch or a marker of another log, and returns it as a copy stores it.
pub(super) fn check_with_transaction(
    batch: RecordBatch,
    decompressed_bytes_max: usize,
) -> Result<RecordBatch, BatchError> {
    if !batch.is_transactional() {
        return batch.check_copied(decompressed_bytes_max);
    }
    let producer_id = batch.producer_id();
    let epoch = batch.producer_epoch();
    if producer_id < 0 || epoch < 0 {
        return Err(BatchError::Invalid("a batch of a transaction needs a producer".to_owned()));
    }
    match batch.decision()? {
        None => {
            let plain = batch.check_copied(decompressed_bytes_max)?;
            Ok(plain.with_producer(producer_id, epoch, COPIED_SEQUENCE).into_transactional())
        }
        Some(decision) if batch.span() == 1 && batch.base_offset() >= 0 => {
            let mut marker =
                RecordBatch::marker(producer_id, epoch, decision, batch.max_timestamp());
            if decision == Decision::Abort {
                marker = marker.with_producer(producer_id, epoch, COPIED_ABORT_SEQUENCE);
            }
            Ok(marker.with_base_offset(batch.base_offset()))
        }
        Some(_) => Err(BatchError::Invalid("a copy takes only markers of one offset".to_owned())),
    }
}

/// Prepares batches that continue a copy with the unfinished transactions `spans`. A marker that
/// ends none of them becomes a hole, so that it cannot end the transaction of a producer.
pub(super) fn match_markers(
    name: &str,
    mut spans: TransactionSpans,
    batches: &mut [RecordBatch],
) -> Result<(), Error> {
    for batch in batches {
        if batch.is_control() && !spans.open().contains_key(&batch.producer_id()) {
            *batch = batch.to_hole();
        }
        spans.follow(batch);
        if spans.open().len() > OPEN_TRANSACTIONS_MAX {
            let message = format!(
                "{name}: the copy exceeds the limit of {OPEN_TRANSACTIONS_MAX} open transactions"
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    fn write(producer_id: i64) -> RecordBatch {
        let batch = RecordBatch::build(&[Record::default()], Compression::None);
        batch.with_producer(producer_id, 3, 7).into_transactional()
    }

    #[test]
    fn a_copied_batch_keeps_its_transaction_but_not_its_sequence() {
        let copied = check_with_transaction(write(5), 0).unwrap();
        assert_eq!(copied, write(5).with_producer(5, 3, COPIED_SEQUENCE));
        assert!(check_with_transaction(write(-1), 0).is_err());
        let abort = check_with_transaction(RecordBatch::marker(5, 3, Decision::Abort, 0), 0);
        assert_eq!(abort.unwrap().base_sequence(), COPIED_ABORT_SEQUENCE);
    }

    #[test]
    fn a_marker_ends_only_a_copied_transaction() {
        let commit = |producer_id| RecordBatch::marker(producer_id, 3, Decision::Commit, 0);
        let mut batches = [write(5), commit(6), commit(5), commit(5)];
        match_markers("t-0", TransactionSpans::default(), &mut batches).unwrap();
        assert_eq!(batches.map(|it| it.is_control()), [false, false, true, false]);
    }

    #[test]
    fn the_unfinished_transactions_of_a_copy_are_limited() {
        let mut batches: Vec<_> = (0..).take(OPEN_TRANSACTIONS_MAX + 1).map(write).collect();
        let error = match_markers("t-0", TransactionSpans::default(), &mut batches).unwrap_err();
        assert!(error.message.contains("limit of 1024"), "{error}");
    }
}
