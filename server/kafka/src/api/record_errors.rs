//! The records that made a partition reject a produced batch (KIP-467).

use crate::state::Client;
use bytes::Bytes;
use protocol::batch::{BatchError, RecordBatch};
use protocol::kafka::produce::BatchIndexAndErrorMessage;
use server_broker::{LocalPartition, NotServed};
use server_core::error::ErrorKind;
use server_core::tasks::blocking;

/// Returns the invalid records of `batch`, which failed with `failure`. It is empty if no
/// particular record was at fault.
pub(crate) async fn record_errors(
    client: &Client,
    handle: &LocalPartition,
    batch: Bytes,
    failure: &NotServed,
) -> Vec<BatchIndexAndErrorMessage> {
    let NotServed::Failed(error) = failure else {
        return Vec::new();
    };
    let group = handle.placement().group;
    let settings = &handle.topic().settings;
    let invalid = client.broker().replicas().invalid_records(group, settings, batch, error).await;
    invalid
        .into_iter()
        .map(|(index, error)| BatchIndexAndErrorMessage {
            batch_index: i32::try_from(index).unwrap_or(i32::MAX),
            batch_index_error_message: Some(error.message),
        })
        .collect()
}

/// Returns whether `batch` was rejected as unreadable for another reason than its checksum. Kafka
/// reports that as `INVALID_RECORD`, whereas Ottla has one kind of error for both.
pub(crate) async fn is_malformed(batch: Bytes, failure: &NotServed) -> bool {
    if !matches!(failure, NotServed::Failed(error) if error.kind == ErrorKind::CorruptBatch) {
        return false;
    }
    // `check` verifies the checksum before the attributes, so it also works for a transactional
    // batch.
    let checked = blocking(move || RecordBatch::check(batch)).await;
    !matches!(checked, Ok(Err(BatchError::Crc { .. })))
}
