//! `ListOffsets`, `OffsetForLeaderEpoch` and `DeleteRecords`.

use super::fetch::check_epoch;
use super::topics::{distinct, find_duplicates};
use crate::errors;
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use protocol::TopicPartition;
use protocol::api::Isolation;
use protocol::kafka::{ErrorCode, delete_records, list_offsets, offset_for_leader_epoch};
use server_admin::GuardedChange;
use server_broker::{LocalPartition, NotServed};
use server_core::fan_out::join_all;
use server_core::memory::decompression;
use server_core::security::Operation;
use server_core::tasks::blocking;
use std::time::Duration;
use tokio::time::Instant;

/// The `ListOffsets` timestamp that selects the log end.
const LATEST: i64 = -1;
/// The `ListOffsets` timestamp that selects the log start offset.
const EARLIEST: i64 = -2;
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

const NO_OFFSET: ResolvedOffset = ResolvedOffset { offset: -1, timestamp: -1, epoch: -1 };

/// Handles a `ListOffsets` request.
pub(crate) async fn list_offsets(
    client: &Client,
    version: i16,
    request: list_offsets::Request,
) -> list_offsets::Response {
    use list_offsets::{PartitionResponse, Response, Topic, TopicResponse};
    let image = client.broker().cluster().metadata();
    let isolation = lookup::isolation(request.isolation_level);
    let duplicates = &find_duplicates(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|requested| (topic.name.as_str(), requested.partition_index))
    }));
    let topics = request.topics.iter().map(|Topic { name, partitions }| {
        let resolved = client.authorize_topic(&image, name, uuid::Uuid::nil(), Operation::Describe);
        async move {
            let partitions =
                distinct(partitions.iter().collect(), |requested| requested.partition_index);
            let partitions = partitions.iter().map(|requested| async {
                let result = if duplicates.contains(&(name.as_str(), requested.partition_index)) {
                    Err(ErrorCode::INVALID_REQUEST)
                } else {
                    resolve_offset(client, version, isolation, resolved.as_ref(), requested).await
                };
                let error_code = result.as_ref().err().map_or(0, |error| error.0);
                let ResolvedOffset { offset, timestamp, epoch } = result.unwrap_or(NO_OFFSET);
                PartitionResponse {
                    partition_index: requested.partition_index,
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

async fn resolve_offset(
    client: &Client,
    version: i16,
    isolation: Isolation,
    resolved: Result<&ResolvedTopic, &ErrorCode>,
    requested: &list_offsets::Partition,
) -> Result<ResolvedOffset, ErrorCode> {
    let handle = validate_partition(
        client,
        resolved,
        requested.partition_index,
        requested.current_leader_epoch,
    )?;
    let replicas = client.broker().replicas();
    let to_code = |error: NotServed| errors::of_not_served(&error);
    client.reads.restart(handle.placement().group);
    let since = match requested.timestamp {
        EARLIEST_LOCAL if version < 8 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        MAX_TIMESTAMP if version < 7 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        LATEST_TIERED if version < 9 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        LATEST | EARLIEST | EARLIEST_LOCAL | LATEST_TIERED => {
            let bounds = replicas.local_stable_ends(&handle).await.map_err(to_code)?;
            let log_start = bounds.ends.log_start;
            let tier = || client.broker().tiering().bounds(&handle);
            let offset = match requested.timestamp {
                LATEST => bounds.end(isolation),
                EARLIEST_LOCAL => tier().map_or(log_start, |tier| tier.local_start),
                LATEST_TIERED => match tier() {
                    Some(tier) if tier.remote_end > log_start => tier.remote_end - 1,
                    _ => return Ok(NO_OFFSET),
                },
                _ => log_start,
            };
            let epoch = lookup::epoch(bounds.ends.leader_epoch);
            return Ok(ResolvedOffset { offset: lookup::offset(offset), timestamp: -1, epoch });
        }
        MAX_TIMESTAMP => {
            let latest = replicas.local_max_timestamp(&handle).await.map_err(to_code)?;
            let Some(latest) = latest else { return Ok(NO_OFFSET) };
            latest
        }
        since if since >= 0 => since,
        _ => return Err(ErrorCode::UNSUPPORTED_VERSION),
    };
    let fetched =
        replicas.find_local_by_timestamp(&handle, since, isolation).await.map_err(to_code)?;
    let Some(batch) = fetched.batches.first() else { return Ok(NO_OFFSET) };
    let epoch = batch.leader_epoch();
    let offset = lookup::offset(fetched.from);
    let batch = batch.clone();
    let timestamp = blocking(move || {
        let records = decompression::decode(&batch).ok()?;
        let record = records.iter_from(offset).next()?.ok()?;
        Some(record.timestamp)
    });
    let timestamp = timestamp.await.ok().flatten().unwrap_or(since);
    Ok(ResolvedOffset { offset, timestamp, epoch })
}

fn validate_partition(
    client: &Client,
    resolved: Result<&ResolvedTopic, &ErrorCode>,
    partition: i32,
    epoch: i32,
) -> Result<LocalPartition, ErrorCode> {
    let resolved = resolved.map_err(|error| *error)?;
    let handle =
        client.broker().replicas().resolve_partition(&resolved.name, lookup::partition(partition));
    let handle = handle.map_err(|error| errors::of_partition(&error))?;
    check_epoch(client, &handle, epoch)?;
    Ok(handle)
}

/// Handles an `OffsetForLeaderEpoch` request.
pub(crate) async fn epoch_end_offsets(
    client: &Client,
    _: i16,
    request: offset_for_leader_epoch::Request,
) -> offset_for_leader_epoch::Response {
    use offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderTopic, OffsetForLeaderTopicResult, Response,
    };
    let image = client.broker().cluster().metadata();
    let topics = request.topics.into_iter().map(|OffsetForLeaderTopic { topic, partitions }| {
        let resolved =
            client.authorize_topic(&image, &topic, uuid::Uuid::nil(), Operation::Describe);
        async move {
            let partitions = partitions.iter().map(|requested| async {
                let mut result =
                    EpochEndOffset { partition: requested.partition, ..Default::default() };
                match validate_partition(
                    client,
                    resolved.as_ref(),
                    requested.partition,
                    requested.current_leader_epoch,
                ) {
                    Err(error) => result.error_code = error.0,
                    Ok(handle) => {
                        let Ok(epoch) = u64::try_from(requested.leader_epoch) else {
                            return result;
                        };
                        match client.broker().replicas().local_epoch_end(&handle, epoch).await {
                            Ok(Some(end)) => {
                                result.leader_epoch = lookup::epoch(end.epoch);
                                result.end_offset = lookup::offset(end.end);
                            }
                            Ok(None) => {}
                            Err(error) => result.error_code = errors::of_not_served(&error).0,
                        }
                    }
                }
                result
            });
            let partitions = join_all(partitions.collect::<Vec<_>>()).await;
            OffsetForLeaderTopicResult { topic, partitions }
        }
    });
    let topics = join_all(topics.collect::<Vec<_>>()).await;
    Response { topics, ..Response::default() }
}

/// Handles a `DeleteRecords` request, which advances the log start offset of partitions.
pub(crate) async fn delete_records(
    client: &Client,
    _: i16,
    request: delete_records::Request,
) -> delete_records::Response {
    use delete_records::{PartitionResult, Response, Topic, TopicResult};
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = Instant::now() + timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX);
    let image = client.broker().cluster().metadata();
    let topics = request.topics.into_iter().map(|Topic { name, partitions }| {
        let resolved = client.authorize_topic(&image, &name, uuid::Uuid::nil(), Operation::Delete);
        async move {
            let partitions = partitions.iter().map(|requested| async {
                let index = requested.partition_index;
                let result =
                    trim(client, resolved.as_ref(), index, requested.offset, deadline).await;
                PartitionResult {
                    partition_index: index,
                    low_watermark: result.unwrap_or(-1),
                    error_code: result.err().map_or(0, |error| error.0),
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
    resolved: Result<&ResolvedTopic, &ErrorCode>,
    partition: i32,
    offset: i64,
    deadline: Instant,
) -> Result<i64, ErrorCode> {
    let handle = validate_partition(client, resolved, partition, -1)?;
    let resolved = resolved.map_err(|error| *error)?;
    let replicas = client.broker().replicas();
    let to_code = |error: NotServed| errors::of_not_served(&error);
    let offset = match offset {
        LATEST => replicas.local_log_ends(&handle).await.map_err(to_code)?.high_watermark,
        offset => u64::try_from(offset).map_err(|_negative| ErrorCode::OFFSET_OUT_OF_RANGE)?,
    };
    let at = TopicPartition::new(resolved.name.clone(), lookup::partition(partition));
    let change = GuardedChange::Trim([(at.clone(), offset)].into());
    client.broker().guard().admit_as_in_kafka(change, &client.permissions()).await.map_err(
        |error| {
            let is_refused = error.kind == server_core::error::ErrorKind::PolicyViolation;
            if is_refused { ErrorCode::POLICY_VIOLATION } else { errors::of_partition(&error) }
        },
    )?;
    let TopicPartition { topic, partition } = at;
    let bounds = replicas.trim(&topic, partition, offset, deadline).await;
    bounds
        .map(|bounds| lookup::offset(bounds.log_start))
        .map_err(|error| errors::of_partition(&error))
}
