//! Tracks which input lines are in which unacknowledged batch, so that outcomes can be counted and
//! failures can name their lines.
//!
//! There is one entry per batch. The producer's buffer bounds their number, because entries of
//! completed batches are removed before more input is read.

use super::read::Unit;
use cli::exit::Exit;
use cli::failure::Failure;
use client::producer::{Delivery, SendError, Sent};
use client::{PartitionId, WriteOutcome};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use std::collections::{BTreeMap, VecDeque};

/// The outcome of sending a batch.
#[derive(Debug)]
pub(super) enum BatchSendOutcome {
    /// The batch was appended.
    Appended {
        /// The number of records in the batch.
        records: u64,
        /// The total size of the keys and values, in bytes.
        bytes: u64,
    },
    /// The batch was not appended, or its outcome is unknown. No further batches are sent to its
    /// partition.
    Failed(Failure),
    /// The batch was not sent, because another batch failed.
    Unsent {
        /// The number of records in the batch.
        records: u64,
    },
}

/// The input lines of one batch.
struct PendingBatch {
    delivery: Delivery,
    first_line: u64,
    last_line: u64,
    records: u64,
    bytes: u64,
}

/// The batches whose outcome has not been reported yet.
pub(super) struct PendingBatches {
    /// The batches of each partition, oldest first.
    partitions: BTreeMap<PartitionId, VecDeque<PendingBatch>>,
    /// The result of the oldest batch of each partition.
    oldest: FuturesUnordered<BoxFuture<'static, BatchResult>>,
    is_idempotent: bool,
    unit: Unit,
}

type BatchResult = (PartitionId, Result<Sent, SendError>);

impl PendingBatches {
    /// Creates an empty set. `is_idempotent` selects the hint for an unknown outcome.
    pub(super) fn new(is_idempotent: bool) -> Self {
        let partitions = BTreeMap::new();
        let oldest = FuturesUnordered::new();
        Self { partitions, oldest, is_idempotent, unit: Unit::Line }
    }

    /// Sets what the numbers passed to [`Self::add`] count.
    pub(super) fn set_unit(&mut self, unit: Unit) {
        self.unit = unit;
    }

    /// Adds a line that the producer has accepted. `bytes` is the size of its key and value.
    pub(super) fn add(&mut self, delivery: Delivery, line: u64, bytes: u64) {
        let batches = self.partitions.entry(delivery.partition()).or_default();
        if let Some(batch) = batches.back_mut()
            && !delivery.starts_batch()
        {
            batch.last_line = line;
            batch.records += 1;
            batch.bytes += bytes;
            return;
        }
        if batches.is_empty() {
            self.oldest.push(result_of(&delivery));
        }
        batches.push_back(PendingBatch {
            delivery,
            first_line: line,
            last_line: line,
            records: 1,
            bytes,
        });
    }

    /// Returns the next outcome of any partition, or `None` if no batch is pending. This method is
    /// cancel safe.
    pub(super) async fn next(&mut self) -> Option<BatchSendOutcome> {
        let (partition, result) = self.oldest.next().await?;
        let batches = self.partitions.entry(partition).or_default();
        let batch = batches.pop_front().expect("a result belongs to its partition's oldest batch");
        self.oldest.extend(batches.front().map(|next| result_of(&next.delivery)));
        let PendingBatch { records, bytes, .. } = batch;
        Some(match result {
            Ok(_) => BatchSendOutcome::Appended { records, bytes },
            Err(error) if error.is_cancelled() => BatchSendOutcome::Unsent { records },
            Err(error) => BatchSendOutcome::Failed(self.failure(&batch, error)),
        })
    }

    fn failure(&self, batch: &PendingBatch, error: SendError) -> Failure {
        let PendingBatch { delivery, first_line, last_line, records, .. } = batch;
        let partition = delivery.partition();
        let unit = self.unit.noun();
        let lines = format!(
            "{records} records of {unit}s {first_line} to {last_line} for partition {partition}"
        );
        let mut failure = Failure::from(error.error);
        failure.outcome = Some(error.outcome);
        match error.outcome {
            WriteOutcome::NotAppended => {
                failure.message = format!("{lines} were not appended: {}", failure.message);
                failure
            }
            WriteOutcome::Unknown => {
                failure.exit = Exit::Unavailable;
                failure.message =
                    format!("{lines} may or may not have been appended: {}", failure.message);
                failure.hint(if self.is_idempotent {
                    "check for them with `ottla consume`"
                } else {
                    "check for them with `ottla consume`; --retry-unknown resends such lines, but may store them twice"
                })
            }
        }
    }
}

fn result_of(delivery: &Delivery) -> BoxFuture<'static, BatchResult> {
    let partition = delivery.partition();
    delivery.clone().map(move |result| (partition, result)).boxed()
}
