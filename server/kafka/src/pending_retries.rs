//! Keeps the batches of an idempotent producer in order after one of them failed with a retriable
//! error.
//!
//! A producer has up to five batches in flight. If the first one fails temporarily and the
//! condition ends before the second one is processed, the second one looks like a gap. librdkafka
//! reacts to that sequence error with a new epoch. Worse, a partition that has no state for the
//! producer would append the batch and then reject the retry of the first one permanently. The
//! later batches therefore fail with the error of the first one, and the client sends all of them
//! again.

use super::errors::is_temporary;
use parking_lot::Mutex;
use protocol::batch::Sequenced;
use raft::GroupId;
use server_broker::NotServed;
use server_core::producers::{ProducerSummary, RETAINED_BATCHES};
use std::collections::BTreeMap;

/// The maximum number of failed batches that one connection tracks, one for each partition and
/// producer.
const PENDING_RETRIES_MAX: usize = 4096;

/// The batches that failed temporarily on one connection, by partition and producer id.
#[derive(Default)]
pub(super) struct PendingRetries(Mutex<BTreeMap<(GroupId, i64), FailedBatch>>);

/// The earliest batch of a producer that the client has to send again.
struct FailedBatch {
    batch: Sequenced,
    failure: NotServed,
    /// How many more batches fail because of it. The limit ends the block if the client never
    /// retries.
    blocks_left: usize,
}

impl PendingRetries {
    /// Records that `batch` failed, if the failure is temporary.
    pub(super) fn record(&self, group: GroupId, batch: &Sequenced, failure: &NotServed) {
        let is_retriable = match failure {
            NotServed::NotLeader { .. } => true,
            NotServed::Failed(error) => is_temporary(error.kind),
            NotServed::Removed(_) => false,
        };
        if !is_retriable {
            return;
        }
        let mut failed = self.0.lock();
        let key = (group, batch.producer_id);
        if failed.get(&key).is_some_and(|earlier| earlier.precedes(batch)) {
            return;
        }
        if failed.len() >= PENDING_RETRIES_MAX && !failed.contains_key(&key) {
            failed.pop_first();
        }
        let failure = failure.clone();
        failed.insert(key, FailedBatch { batch: *batch, failure, blocks_left: RETAINED_BATCHES });
    }

    /// Returns the failure of an earlier batch that the client has to send again before `batch`.
    ///
    /// `committed` returns the producer's state in the partition. It shows whether the earlier
    /// batches have been committed after all, or have been sent to another leader in the meantime.
    pub(super) fn blocking_failure(
        &self,
        group: GroupId,
        batch: &Sequenced,
        committed: impl FnOnce() -> Option<ProducerSummary>,
    ) -> Option<NotServed> {
        let mut failed = self.0.lock();
        let key = (group, batch.producer_id);
        let earlier = failed.get_mut(&key)?;
        if earlier.precedes(batch)
            && earlier.blocks_left > 0
            && committed().is_none_or(|producer| leaves_gap(batch, &producer))
        {
            earlier.blocks_left -= 1;
            return Some(earlier.failure.clone());
        }
        failed.remove(&key);
        None
    }
}

impl FailedBatch {
    fn precedes(&self, batch: &Sequenced) -> bool {
        batch.epoch == self.batch.epoch && batch.is_ahead_of(self.batch.first)
    }
}

/// Returns whether any batch before this one is not committed. Those between the first failed batch
/// and this one have failed too.
fn leaves_gap(batch: &Sequenced, producer: &ProducerSummary) -> bool {
    let due = Sequenced { last: producer.last_sequence, ..*batch }.next();
    producer.epoch < batch.epoch || (producer.epoch == batch.epoch && batch.is_ahead_of(due))
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::error::{Error, ErrorKind};
    use server_core::producers::ProducerId;

    const GROUP: GroupId = GroupId::new(3);

    fn batch(sequence: i32) -> Sequenced {
        Sequenced { producer_id: 7, epoch: 0, first: sequence, last: sequence }
    }

    /// Returns the state of a connection on which batch 4 failed with `kind`.
    fn after_failure(kind: ErrorKind) -> PendingRetries {
        let retries = PendingRetries::default();
        retries.record(GROUP, &batch(4), &Error::new(kind, "failed").into());
        retries
    }

    fn is_blocked(retries: &PendingRetries, batch: Sequenced, last_committed: i32) -> bool {
        let id = ProducerId::new(7).unwrap();
        let producer = ProducerSummary { id, epoch: 0, last_sequence: last_committed };
        retries.blocking_failure(GROUP, &batch, || Some(producer)).is_some()
    }

    #[test]
    fn later_batches_fail_until_the_first_one_is_retried() {
        let retries = after_failure(ErrorKind::DiskFull);
        assert!(is_blocked(&retries, batch(5), 3) && is_blocked(&retries, batch(6), 3));
        assert!(!is_blocked(&retries, batch(4), 3));
        assert!(!is_blocked(&retries, batch(5), 3));
    }

    #[test]
    fn a_batch_does_not_overtake_a_blocked_one_when_the_first_one_commits() {
        let retries = after_failure(ErrorKind::OutcomeUnknown);
        assert!(is_blocked(&retries, batch(5), 3));
        assert!(is_blocked(&retries, batch(6), 4));
        assert!(!is_blocked(&retries, batch(5), 4));
    }

    #[test]
    fn a_permanent_error_blocks_nothing() {
        assert!(!is_blocked(&after_failure(ErrorKind::RecordTooLarge), batch(5), 3));
    }

    #[test]
    fn the_block_ends_with_a_commit_a_new_epoch_or_its_limit() {
        assert!(!is_blocked(&after_failure(ErrorKind::OutcomeUnknown), batch(5), 4));
        assert!(!is_blocked(
            &after_failure(ErrorKind::Busy),
            Sequenced { epoch: 1, ..batch(5) },
            3
        ));
        let retries = after_failure(ErrorKind::Busy);
        let blocked = (5..20).take_while(|sequence| is_blocked(&retries, batch(*sequence), 3));
        assert_eq!(blocked.count(), RETAINED_BATCHES);
    }

    #[test]
    fn other_producers_and_partitions_are_not_blocked() {
        let retries = after_failure(ErrorKind::Busy);
        assert!(!is_blocked(&retries, Sequenced { producer_id: 8, ..batch(5) }, 3));
        assert!(retries.blocking_failure(GroupId::new(4), &batch(5), || None).is_none());
    }
}
