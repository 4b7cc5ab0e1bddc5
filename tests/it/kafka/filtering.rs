//! The rules by which Kafka's clients drop the aborted batches of a fetch response. They see only
//! where an aborted transaction begins, and rely on its marker to end it.

use protocol::batch::{Decision, RecordBatch};
use protocol::kafka::fetch::{AbortedTransaction, PartitionData};
use std::collections::BTreeSet;

pub fn batches(data: &PartitionData) -> Vec<RecordBatch> {
    RecordBatch::split_stored(data.records.chunks.concat().into()).unwrap()
}

/// Returns the batches whose records a consumer delivers. Panics if that depends on the client.
pub fn delivered_batches(data: &PartitionData) -> Vec<RecordBatch> {
    let listed = data.aborted_transactions.as_deref().unwrap_or_default();
    assert!(listed.is_sorted_by_key(|it| it.first_offset), "{listed:?}");
    let delivered = filter_like_java(batches(data), listed);
    let is_same = delivered == filter_like_librdkafka(batches(data), listed);
    assert!(is_same, "a consumer skips other records in Java than in librdkafka: {listed:?}");
    delivered
}

/// In the Java client and sarama, a marker ends all of its producer's aborts that have begun.
fn filter_like_java(
    mut batches: Vec<RecordBatch>,
    listed: &[AbortedTransaction],
) -> Vec<RecordBatch> {
    let mut listed = listed.iter().peekable();
    let mut aborting = BTreeSet::new();
    batches.retain(|batch| {
        while let Some(aborted) = listed.next_if(|it| it.first_offset < batch.next_offset()) {
            aborting.insert(aborted.producer_id);
        }
        if batch.decision().unwrap() == Some(Decision::Abort) {
            aborting.remove(&batch.producer_id());
        }
        let is_aborted = batch.is_transactional() && aborting.contains(&batch.producer_id());
        !batch.is_control() && !is_aborted
    });
    batches
}

/// In librdkafka and franz-go, a marker ends only the oldest of them.
fn filter_like_librdkafka(
    mut batches: Vec<RecordBatch>,
    listed: &[AbortedTransaction],
) -> Vec<RecordBatch> {
    let mut pending = listed.to_vec();
    batches.retain(|batch| {
        let oldest = pending.iter().position(|aborted| {
            batch.is_transactional()
                && aborted.producer_id == batch.producer_id()
                && aborted.first_offset <= batch.base_offset()
        });
        if let (Some(oldest), Some(Decision::Abort)) = (oldest, batch.decision().unwrap()) {
            pending.remove(oldest);
        }
        !batch.is_control() && oldest.is_none()
    });
    batches
}
