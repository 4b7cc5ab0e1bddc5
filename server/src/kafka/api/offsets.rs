//! `ListOffsets`, `OffsetForLeaderEpoch` and `DeleteRecords`.

use super::fetch::check_epoch;
use super::topics::{distinct, repeated};
use crate::broker::{NotServed, PartitionHere};
use crate::config::INFLATED_BATCH_BYTES_MAX;
use crate::kafka::errors;
use crate::kafka::lookup::{self, ResolvedTopic};
use crate::kafka::state::Client;
use crate::security::Operation;
use crate::tasks::blocking;
use futures::future::join_all;
use protocol::TopicPartition;
use protocol::kafka::{ErrorCode, delete_records, list_offsets, offset_for_leader_epoch};
use std::time::Duration;
use tokio::time::Instant;

/// The `ListOffsets` timestamp that selects the log end.
pub(in crate::kafka) const LATEST: i64 = -1;
/// The `ListOffsets` timestamp that selects the log start offset.
pub(in crate::kafka) const EARLIEST: i64 = -2;
/// The `ListOffsets` timestamp that selects the record with the largest timestamp (KIP-734).
const MAX_TIMESTAMP: i64 = -3;
/// The `ListOffsets` timestamp that selects the first offset on local disk (KIP-405).
const EARLIEST_LOCAL: i64 = -4;
/// The `ListOffsets` timestamp that selects the last offset in remote storage (KIP-1005).
const LATEST_TIERED: i64 = -5;
/// The upper bound on a request's timeout.
const TIMEOUT_MAX: Duration = Duration::from_mins(2);

/// A resolved offset, with the timestamp and leader epoch of its record.
struct ResolvedOffset {
    offset: i64,
    timestamp: i64,
    epoch: i32,
}

const NOTHING: ResolvedOffset = ResolvedOffset { offset: -1, timestamp: -1, epoch: -1 };

/// Handles a `ListOffsets` request.
pub(in crate::kafka) async fn list_offsets(
    client: &Client,
    version: i16,
    request: list_offsets::Request,
) -> list_offsets::Response {
    use list_offsets::{PartitionResponse, Response, Topic, TopicResponse};
    let image = client.broker().cluster().metadata();
    let twice = &repeated(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|asked| (topic.name.as_str(), asked.partition_index))
    }));
    let topics = request.topics.iter().map(|Topic { name, partitions }| {
        let named = client.topic(&image, name, uuid::Uuid::nil(), Operation::Describe);
        async move {
            let partitions = distinct(partitions.iter().collect(), |asked| asked.partition_index);
            let partitions = partitions.iter().map(|asked| async {
                let found = if twice.contains(&(name.as_str(), asked.partition_index)) {
                    Err(ErrorCode::INVALID_REQUEST)
                } else {
                    find(client, version, named.as_ref(), asked).await
                };
                let error_code = found.as_ref().err().map_or(0, |error| error.0);
                let ResolvedOffset { offset, timestamp, epoch } = found.unwrap_or(NOTHING);
                PartitionResponse {
                    partition_index: asked.partition_index,
                    error_code,
                    timestamp,
                    offset,
                    leader_epoch: epoch,
                }
            });
            let partitions = join_all(partitions.collect::<Vec<_>>()).await;
            TopicResponse { name: name.clone(), partitions }
        }
    });
    let topics = join_all(topics.collect::<Vec<_>>()).await;
    Response { topics, ..Response::default() }
}

async fn find(
    client: &Client,
    version: i16,
    named: Result<&ResolvedTopic, &ErrorCode>,
    asked: &list_offsets::Partition,
) -> Result<ResolvedOffset, ErrorCode> {
    let at = place(client, named, asked.partition_index, asked.current_leader_epoch)?;
    let replicas = client.broker().replicas();
    let refused = |why: NotServed| errors::not_served(&why);
    let since = match asked.timestamp {
        EARLIEST_LOCAL if version < 8 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        MAX_TIMESTAMP if version < 7 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        LATEST | EARLIEST | EARLIEST_LOCAL => {
            let ends = replicas.ends_here(&at).await.map_err(refused)?;
            let is_end = asked.timestamp == LATEST;
            let offset = if is_end { ends.high_watermark } else { ends.log_start };
            let epoch = lookup::epoch(ends.leader_epoch);
            return Ok(ResolvedOffset { offset: lookup::offset(offset), timestamp: -1, epoch });
        }
        LATEST_TIERED if version >= 9 => return Ok(NOTHING),
        MAX_TIMESTAMP => {
            let latest = replicas.latest_time_here(&at).await.map_err(refused)?;
            let Some(latest) = latest else { return Ok(NOTHING) };
            latest
        }
        since if since >= 0 => since,
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let found = replicas.find_here(&at, since).await.map_err(refused)?;
    let Some(batch) = found.batches.first() else { return Ok(NOTHING) };
    let (epoch, offset) = (batch.leader_epoch(), lookup::offset(found.from));
    let batch = batch.clone();
    let timestamp = blocking(move || {
        let records = batch.decode(INFLATED_BATCH_BYTES_MAX).ok()?;
        let record = records.iter_from(offset).next()?.ok()?;
        Some(record.timestamp)
    });
    let timestamp = timestamp.await.ok().flatten().unwrap_or(since);
    Ok(ResolvedOffset { offset, timestamp, epoch })
}

fn place(
    client: &Client,
    named: Result<&ResolvedTopic, &ErrorCode>,
    partition: i32,
    epoch: i32,
) -> Result<PartitionHere, ErrorCode> {
    let named = named.map_err(|error| *error)?;
    let at = client.broker().replicas().partition_here(&named.name, lookup::partition(partition));
    let at = at.map_err(|error| errors::of_partition(&error))?;
    check_epoch(client, &at, epoch)?;
    Ok(at)
}

/// Handles an `OffsetForLeaderEpoch` request.
pub(in crate::kafka) async fn epoch_ends(
    client: &Client,
    _: i16,
    request: offset_for_leader_epoch::Request,
) -> offset_for_leader_epoch::Response {
    use offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderTopic, OffsetForLeaderTopicResult, Response,
    };
    let image = client.broker().cluster().metadata();
    let topics = request.topics.into_iter().map(|OffsetForLeaderTopic { topic, partitions }| {
        let named = client.topic(&image, &topic, uuid::Uuid::nil(), Operation::Describe);
        async move {
            let partitions = partitions.iter().map(|asked| async {
                let mut row = EpochEndOffset { partition: asked.partition, ..Default::default() };
                match place(client, named.as_ref(), asked.partition, asked.current_leader_epoch) {
                    Err(error) => row.error_code = error.0,
                    Ok(at) => {
                        let Ok(epoch) = u64::try_from(asked.leader_epoch) else { return row };
                        match client.broker().replicas().epoch_end_here(&at, epoch).await {
                            Ok(Some(end)) => {
                                row.leader_epoch = lookup::epoch(end.epoch);
                                row.end_offset = lookup::offset(end.end);
                            }
                            Ok(None) => {}
                            Err(why) => row.error_code = errors::not_served(&why).0,
                        }
                    }
                }
                row
            });
            let partitions = join_all(partitions.collect::<Vec<_>>()).await;
            OffsetForLeaderTopicResult { topic, partitions }
        }
    });
    let topics = join_all(topics.collect::<Vec<_>>()).await;
    Response { topics, ..Response::default() }
}

/// Handles a `DeleteRecords` request, which advances the log start offset of partitions.
pub(in crate::kafka) async fn delete_records(
    client: &Client,
    _: i16,
    request: delete_records::Request,
) -> delete_records::Response {
    use delete_records::{PartitionResult, Response, Topic, TopicResult};
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX);
    let image = client.broker().cluster().metadata();
    let topics = request.topics.into_iter().map(|Topic { name, partitions }| {
        let named = client.topic(&image, &name, uuid::Uuid::nil(), Operation::Delete);
        async move {
            let partitions = partitions.iter().map(|asked| async {
                let index = asked.partition_index;
                let trimmed = trim(client, named.as_ref(), index, asked.offset, deadline).await;
                PartitionResult {
                    partition_index: index,
                    low_watermark: trimmed.unwrap_or(-1),
                    error_code: trimmed.err().map_or(0, |error| error.0),
                }
            });
            let partitions = join_all(partitions.collect::<Vec<_>>()).await;
            TopicResult { name, partitions }
        }
    });
    let topics = join_all(topics.collect::<Vec<_>>()).await;
    Response { topics, ..Response::default() }
}

async fn trim(
    client: &Client,
    named: Result<&ResolvedTopic, &ErrorCode>,
    partition: i32,
    offset: i64,
    deadline: Instant,
) -> Result<i64, ErrorCode> {
    let at = place(client, named, partition, -1)?;
    let named = named.map_err(|error| *error)?;
    let replicas = client.broker().replicas();
    let refused = |why: NotServed| errors::not_served(&why);
    let offset = match offset {
        LATEST => replicas.ends_here(&at).await.map_err(refused)?.high_watermark,
        offset => u64::try_from(offset).map_err(|_negative| ErrorCode::OFFSET_OUT_OF_RANGE)?,
    };
    let TopicPartition { topic, partition } =
        TopicPartition::new(named.name.clone(), lookup::partition(partition));
    let ends = replicas.trim(&topic, partition, offset, deadline).await;
    ends.map(|ends| lookup::offset(ends.log_start)).map_err(|error| errors::of_partition(&error))
}
