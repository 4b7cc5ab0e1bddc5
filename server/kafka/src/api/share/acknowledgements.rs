//! The acknowledgements in a `ShareFetch` or `ShareAcknowledge` request. Those of one partition
//! take effect together or not at all.

use super::ShareError;
use super::partitions::{LeaderLookup, PartitionResults, message_of};
use crate::errors;
use crate::share_sessions::PartitionKey;
use crate::state::Client;
use protocol::kafka::ErrorCode;
use protocol::kafka::share_fetch::{AcknowledgementBatch, Topic};
use server_broker::PendingCommit;
use server_core::coordinator::GroupName;
use server_core::queue::{Disposition, Holder, names};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for replicating acknowledgements. It is below the request timeout of the clients.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The acknowledgement types, as numbered in the Kafka protocol.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// Whether a request may renew locks (KIP-1222).
#[derive(Clone, Copy)]
enum Renewal {
    Allowed,
    /// The request has not set `is_renew_ack`.
    Undeclared,
    /// The queue's settings forbid it.
    Disabled,
}

/// Acknowledgements that are applied and being replicated.
pub(super) struct Acknowledgements {
    partitions: Vec<(PartitionKey, Result<PendingCommit, ShareError>)>,
    deadline: Instant,
}

impl Acknowledgements {
    /// Applies the acknowledgements of a request. Their replication continues if the client
    /// disconnects.
    pub(super) fn apply(
        client: &Client,
        queue: &GroupName,
        holder: Holder,
        topics: Vec<Topic>,
        is_renewal: bool,
    ) -> Self {
        let queues = client.broker().queues();
        let renewal = if !is_renewal {
            Renewal::Undeclared
        } else if queues
            .get(queue.as_str())
            .is_ok_and(|it| !it.settings.get::<bool>(names::RENEWAL))
        {
            Renewal::Disabled
        } else {
            Renewal::Allowed
        };
        let mut batches: BTreeMap<PartitionKey, Vec<AcknowledgementBatch>> = BTreeMap::new();
        for Topic { topic_id, partitions } in topics {
            for partition in
                partitions.into_iter().filter(|it| !it.acknowledgement_batches.is_empty())
            {
                let key = (topic_id, partition.partition_index);
                batches.entry(key).or_default().extend(partition.acknowledgement_batches);
            }
        }
        let mut leaders = LeaderLookup::new(client, queue);
        let partitions = batches.into_iter().map(|(key, batches)| {
            let commit = leaders.get(key).and_then(|leader| {
                let ranges = parse(&batches, renewal)?;
                leader.and_then(|leader| leader.settle_ranges(holder, &ranges)).ok_or_else(|| {
                    let message = "the member does not hold all of the records";
                    (ErrorCode::INVALID_RECORD_STATE, message.to_owned())
                })
            });
            (key, commit)
        });
        Self { partitions: partitions.collect(), deadline: Instant::now() + COMMIT_TIMEOUT }
    }

    /// Waits for the replication, and reports the failures in `results`.
    pub(super) async fn finish(self, results: &mut PartitionResults) {
        for (key, commit) in self.partitions {
            let (code, message) = match commit {
                Ok(commit) => {
                    let Err(failure) = commit.wait(self.deadline).await else { continue };
                    // As for a produce, an unknown outcome must not look like a rejection.
                    (errors::of_produce(&failure), message_of(failure))
                }
                Err(error) => error,
            };
            let data = results.entry(key);
            (data.acknowledge_error_code, data.acknowledge_error_message) = (code.0, Some(message));
        }
    }
}

/// Converts batches into ascending ranges with one decision each.
fn parse(
    batches: &[AcknowledgementBatch],
    renewal: Renewal,
) -> Result<Vec<(Range<u64>, Disposition)>, ShareError> {
    let mut ranges = Vec::new();
    let mut previous = -1;
    for batch in batches {
        let first = batch.first_offset;
        let last = batch.last_offset;
        let types = &batch.acknowledge_types;
        if first <= previous || last < first {
            return Err(invalid(format!(
                "offsets {first} to {last} are negative or not ascending"
            )));
        }
        previous = last;
        let mut start = first.cast_unsigned();
        let end = last.cast_unsigned() + 1;
        if let [kind] = types[..] {
            ranges.push((start..end, disposition(kind, renewal)?));
            continue;
        }
        if u64::try_from(types.len()) != Ok(end - start) {
            let message =
                format!("offsets {first} to {last} need one acknowledgement type, or one each");
            return Err(invalid(message));
        }
        for (index, (offset, kind)) in (start..end).zip(types).enumerate() {
            if types.get(index + 1) != Some(kind) {
                let run_end = offset + 1;
                ranges.push((start..run_end, disposition(*kind, renewal)?));
                start = run_end;
            }
        }
    }
    Ok(ranges)
}

fn disposition(kind: i8, renewal: Renewal) -> Result<Disposition, ShareError> {
    match (kind, renewal) {
        (GAP | ACCEPT, _) => Ok(Disposition::Acknowledge),
        (RELEASE, _) => Ok(Disposition::Release { delay_ms: None }),
        (REJECT, _) => Ok(Disposition::Reject { reason: None }),
        (RENEW, Renewal::Allowed) => Ok(Disposition::Extend { lock_ms: None }),
        (RENEW, Renewal::Undeclared) => Err(invalid("a renewal needs IsRenewAck".to_owned())),
        (RENEW, Renewal::Disabled) => Err((
            ErrorCode::INVALID_RECORD_STATE,
            format!("the group has {}=false", names::RENEWAL),
        )),
        _ => Err(invalid(format!("unknown acknowledgement type {kind}"))),
    }
}

fn invalid(message: String) -> ShareError {
    (ErrorCode::INVALID_REQUEST, message)
}
