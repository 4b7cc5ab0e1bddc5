//! Decodes the record batches that both protocols carry.

use crate::history::{Name, Operation, SentRecord, hash};
use bytes::Bytes;
use protocol::batch::RecordBatch;

/// The maximum size of a message, also after decompression. A node accepts nothing larger.
pub(super) const MESSAGE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Returns the records of a write, or `None` if the batches are invalid.
pub(super) fn sent_records(topic: &Name, partition: u32, bytes: Bytes) -> Option<Vec<SentRecord>> {
    let mut sent = Vec::new();
    for batch in RecordBatch::split_stored(bytes).ok()? {
        let producer = (batch.producer_id(), batch.producer_epoch());
        let records = batch.decode(MESSAGE_BYTES_MAX).ok()?;
        for (sequence, record) in (i64::from(batch.base_sequence())..).zip(&records) {
            let record = record.ok()?;
            sent.push(SentRecord {
                retry_token: batch.sequenced().map(|_| hash((producer, partition, sequence))),
                transaction: batch.is_transactional().then_some(producer),
                ..SentRecord::new(topic, record.key, record.value)
            });
        }
    }
    Some(sent)
}

/// Adds the offsets of fetched batches to `read`. Returns `None` if the batches are invalid.
pub(super) fn deliver(
    read: &mut Operation,
    topic: &str,
    partition: u32,
    bytes: Bytes,
) -> Option<()> {
    if bytes.is_empty() {
        return Some(());
    }
    for batch in RecordBatch::split_stored(bytes).ok()? {
        let offsets = batch.base_offset().cast_unsigned()..batch.next_offset().cast_unsigned();
        read.deliver(topic, partition, offsets);
    }
    Some(())
}
