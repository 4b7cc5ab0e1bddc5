//! `OffsetCommit`, `OffsetFetch` and `OffsetDelete`. Committed offsets are shared with the HTTP
//! API.

use crate::errors;
use crate::lookup;
use crate::state::Client;
use protocol::api::CommittedOffset;
use protocol::kafka::{ErrorCode, offset_commit, offset_delete, offset_fetch};
use protocol::{PartitionId, TopicName, TopicPartition};
use server_broker::{ClassicSession, CurrentGroup, FIRST_EPOCH, NewOffset};
use server_core::coordinator::GroupName;
use server_core::coordinator::limits::METADATA_BYTES_MAX;
use server_core::error::ErrorKind;
use server_core::security::{Operation, ResourceKind};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The timeout for committing or deleting offsets.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);
/// The first version of `OffsetCommit` that carries a member epoch, and so the first that a KIP-848
/// member may use.
const MEMBER_EPOCH_VERSION_MIN: i16 = 9;

/// Handles an `OffsetCommit` request. The offsets that pass validation are stored atomically.
pub(crate) async fn commit(
    client: &Client,
    version: i16,
    request: offset_commit::Request,
) -> offset_commit::Response {
    use offset_commit::{ResponsePartition, ResponseTopic};
    let image = client.broker().cluster().metadata();
    let mut offsets = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let resolved = client.authorize_topic(&image, &topic.name, Uuid::nil(), Operation::Read);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for entry in topic.partitions {
            let partition_index = entry.partition_index;
            let validated = match &resolved {
                Ok(resolved) => validate_offset(client, &resolved.name, entry),
                Err(error) => Err(*error),
            };
            let error_code = validated.as_ref().err().map_or(0, |error| error.0);
            offsets.extend(validated);
            partitions.push(ResponsePartition { partition_index, error_code });
        }
        topics.push(ResponseTopic { name: topic.name, partitions });
    }
    let result = match client.authorize_group(&request.group_id, Operation::Read) {
        Ok(_) if offsets.is_empty() => Ok(Vec::new()),
        Ok(name)
            if version < MEMBER_EPOCH_VERSION_MIN
                && client
                    .broker()
                    .groups()
                    .local_subscription(&name, &request.member_id)
                    .is_some() =>
        {
            Err(ErrorCode::UNSUPPORTED_VERSION)
        }
        Ok(name) => {
            let member = ClassicSession {
                id: &request.member_id,
                instance: request.group_instance_id.as_deref(),
                generation: request.generation_id_or_member_epoch,
            };
            let deadline = Instant::now() + COORDINATOR_TIMEOUT;
            let groups = client.broker().groups();
            let result = groups.commit_classic(&name, member, offsets, deadline).await;
            result.map_err(|error| errors::of_group(&error))
        }
        Err(error) => Err(error),
    };
    let lost = result
        .iter()
        .flatten()
        .map(|topic_partition| (topic_partition.topic.as_str(), topic_partition.partition));
    let lost: BTreeSet<(&str, PartitionId)> = lost.collect();
    for ResponseTopic { name, partitions } in &mut topics {
        for partition in partitions.iter_mut().filter(|partition| partition.error_code == 0) {
            let number = lookup::partition(partition.partition_index);
            let error = match &result {
                Err(error) => *error,
                // With this code, a consumer reports to its application that the partition was
                // reassigned.
                Ok(_) if lost.contains(&(name.as_str(), number)) => ErrorCode::UNKNOWN_MEMBER_ID,
                Ok(_) => continue,
            };
            client.state.metrics.record_error("OffsetCommit", error);
            partition.error_code = error.0;
        }
    }
    offset_commit::Response { topics, ..Default::default() }
}

/// Checks one offset of a commit and converts it. As in Kafka, a negative one is stored as it is,
/// and leaves the choice of the position to the consumer.
pub(crate) fn validate_offset(
    client: &Client,
    topic: &TopicName,
    entry: offset_commit::RequestPartition,
) -> Result<NewOffset, ErrorCode> {
    let partition = lookup::partition(entry.partition_index);
    let handle = client.broker().replicas().resolve_partition(topic, partition);
    handle.map_err(|error| errors::of_partition(&error))?;
    let metadata = entry.committed_metadata.unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    Ok(NewOffset {
        at: TopicPartition::new(topic.clone(), partition),
        offset: entry.committed_offset.cast_unsigned(),
        metadata,
        leader_epoch: u64::try_from(entry.committed_leader_epoch).ok(),
    })
}

/// The part of an `OffsetFetch` request that concerns one group.
struct OffsetFetchGroupQuery {
    group: String,
    /// The requesting member and its epoch, for a group with server-side assignment.
    member: Option<(String, u32)>,
    /// The requested topics and partitions, or `None` for all committed offsets.
    topics: Option<Vec<(String, Vec<i32>)>>,
    /// Whether a partition fails while an open transaction has an offset for it (KIP-447).
    require_stable: bool,
}

/// The offsets of a group by topic and partition, each with whether it is reported as unstable.
type GroupOffsets = BTreeMap<(String, u32), (CommittedOffset, bool)>;

/// One topic of an `OffsetFetch` response.
struct OffsetFetchTopicResult {
    name: String,
    partitions: Vec<offset_fetch::ResponsePartitions>,
}

/// Handles an `OffsetFetch` request.
pub(crate) async fn fetch(
    client: &Client,
    version: i16,
    request: offset_fetch::Request,
) -> offset_fetch::Response {
    use offset_fetch::{Response, ResponseGroup, ResponsePartition, ResponseTopic, ResponseTopics};
    let require_stable = request.require_stable;
    if version >= 8 {
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in request.groups {
            let topics = group.topics.map(|topics| {
                topics.into_iter().map(|it| (it.name, it.partition_indexes)).collect()
            });
            let epoch = u32::try_from(group.member_epoch).ok();
            let member = group.member_id.zip(epoch);
            let query =
                OffsetFetchGroupQuery { group: group.group_id, member, topics, require_stable };
            let (topics, error) = fetch_group_offsets(client, &query).await;
            let topics = topics
                .into_iter()
                .map(|topic| ResponseTopics { name: topic.name, partitions: topic.partitions });
            groups.push(ResponseGroup {
                group_id: query.group,
                // A group-level error applies to all topics, so none are listed.
                topics: topics.filter(|_| error == ErrorCode::NONE).collect(),
                error_code: error.0,
            });
        }
        return Response { groups, ..Response::default() };
    }
    let topics = request
        .topics
        .map(|topics| topics.into_iter().map(|it| (it.name, it.partition_indexes)).collect());
    let query =
        OffsetFetchGroupQuery { group: request.group_id, member: None, topics, require_stable };
    let (topics, error) = fetch_group_offsets(client, &query).await;
    let partition = |row: offset_fetch::ResponsePartitions| ResponsePartition {
        partition_index: row.partition_index,
        committed_offset: row.committed_offset,
        committed_leader_epoch: row.committed_leader_epoch,
        metadata: row.metadata,
        // Before version 2 the response has no top-level error code.
        error_code: if version < 2 && error != ErrorCode::NONE { error.0 } else { row.error_code },
    };
    let topics = topics.into_iter().map(|topic| ResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    Response { topics: topics.collect(), error_code: error.0, ..Response::default() }
}

async fn fetch_group_offsets(
    client: &Client,
    query: &OffsetFetchGroupQuery,
) -> (Vec<OffsetFetchTopicResult>, ErrorCode) {
    let result = async {
        let name = client.authorize_group(&query.group, Operation::Describe)?;
        if let Some((id, epoch)) = &query.member {
            check_member(client, &name, id, *epoch).await?;
        }
        let offsets = client.broker().groups().offsets_with_stability(&name, None).await;
        offsets.map_err(|error| errors::of_coordinator(&error))
    };
    let result = result.await;
    let error = result.as_ref().err().copied().unwrap_or(ErrorCode::NONE);
    let mut committed: GroupOffsets = result
        .unwrap_or_default()
        .into_iter()
        .filter(|(row, _)| client.may_describe(ResourceKind::Topic, &row.topic))
        .map(|(row, is_pending)| {
            ((row.topic.clone(), row.partition), (row, is_pending && query.require_stable))
        })
        .collect();
    let topic_results = match &query.topics {
        Some(topics) => {
            let results = topics.iter().map(|(name, numbers)| {
                let is_authorized = client.may_topic(name, Operation::Describe);
                let partitions = numbers.iter().map(|number| {
                    let key = (name.clone(), u32::try_from(*number).unwrap_or(u32::MAX));
                    let row = partition_result(*number, committed.remove(&key));
                    if is_authorized && error == ErrorCode::NONE && row.committed_offset < 0 {
                        let starts = client.broker().groups().read_starts();
                        let reader = (client.client_id(), client.host.as_str());
                        starts.record_lookup(
                            reader,
                            &query.group,
                            name,
                            lookup::partition(*number),
                        );
                    }
                    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
                    let error_code = if is_authorized { row.error_code } else { denied };
                    offset_fetch::ResponsePartitions { error_code, ..row }
                });
                OffsetFetchTopicResult { name: name.clone(), partitions: partitions.collect() }
            });
            results.collect()
        }
        None => all_topic_results(committed),
    };
    (topic_results, error)
}

/// Rejects an unknown member or a stale member epoch (KIP-848).
async fn check_member(
    client: &Client,
    name: &GroupName,
    id: &str,
    epoch: u32,
) -> Result<(), ErrorCode> {
    let group = client.broker().groups().current_group(name).await;
    let group = match group.map_err(|error| errors::of_group(&error))? {
        CurrentGroup::Native(group) if group.was_joined() => group,
        CurrentGroup::Native(_) | CurrentGroup::Classic { .. } => return Ok(()),
    };
    let member = group.members().find(|(member, _)| member.as_str() == id);
    let (_, member) = member.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if (member.epoch()..=group.generation().max(FIRST_EPOCH)).contains(&epoch) {
        Ok(())
    } else {
        Err(ErrorCode::STALE_MEMBER_EPOCH)
    }
}

fn all_topic_results(mut committed: GroupOffsets) -> Vec<OffsetFetchTopicResult> {
    let mut topics: Vec<OffsetFetchTopicResult> = Vec::new();
    committed.retain(|_, (row, is_unstable)| row.offset.is_some() || *is_unstable);
    for ((name, number), row) in committed {
        let row = partition_result(i32::try_from(number).unwrap_or(i32::MAX), Some(row));
        match topics.last_mut().filter(|topic| topic.name == name) {
            Some(topic) => topic.partitions.push(row),
            None => topics.push(OffsetFetchTopicResult { name, partitions: vec![row] }),
        }
    }
    topics
}

fn partition_result(
    number: i32,
    row: Option<(CommittedOffset, bool)>,
) -> offset_fetch::ResponsePartitions {
    let is_unstable = row.as_ref().is_some_and(|(_, is_unstable)| *is_unstable);
    let committed = row.filter(|_| !is_unstable).map(|(committed, _)| committed);
    let offset = committed.as_ref().and_then(|committed| committed.offset);
    offset_fetch::ResponsePartitions {
        partition_index: number,
        committed_offset: offset.map_or(-1, u64::cast_signed),
        committed_leader_epoch: committed
            .as_ref()
            .and_then(|committed| committed.leader_epoch)
            .map_or(-1, lookup::epoch),
        metadata: Some(committed.map_or_else(String::new, |committed| committed.metadata)),
        error_code: if is_unstable { ErrorCode::UNSTABLE_OFFSET_COMMIT.0 } else { 0 },
    }
}

/// Handles an `OffsetDelete` request.
pub(crate) async fn delete(
    client: &Client,
    _: i16,
    request: offset_delete::Request,
) -> offset_delete::Response {
    use offset_delete::{Response, ResponsePartition, ResponseTopic};
    let name = match client.authorize_group(&request.group_id, Operation::Delete) {
        Ok(name) => name,
        Err(error) => return Response { error_code: error.0, ..Response::default() },
    };
    let image = client.broker().cluster().metadata();
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for entry in topic.partitions {
            let partition = lookup::partition(entry.partition_index);
            let resolved =
                client.authorize_topic(&image, &topic.name, Uuid::nil(), Operation::Read);
            let resolved =
                resolved.and_then(|resolved| match resolved.topic.partition(partition) {
                    Some(_) => Ok(resolved.name),
                    None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                });
            let result = match resolved {
                Ok(topic) => {
                    let topic_partition = TopicPartition::new(topic, partition);
                    let deadline = Instant::now() + COORDINATOR_TIMEOUT;
                    client
                        .broker()
                        .groups()
                        .delete_offsets(&name, vec![topic_partition], deadline)
                        .await
                        .map_err(|error| {
                            if error.kind == ErrorKind::GroupNotEmpty {
                                return ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
                            }
                            errors::of_coordinator(&error)
                        })
                }
                Err(error) => Err(error),
            };
            if result == Err(ErrorCode::GROUP_ID_NOT_FOUND) {
                let error_code = ErrorCode::GROUP_ID_NOT_FOUND.0;
                return Response { error_code, ..Response::default() };
            }
            let error_code = result.err().map_or(0, |error| error.0);
            partitions
                .push(ResponsePartition { partition_index: entry.partition_index, error_code });
        }
        topics.push(ResponseTopic { name: topic.name, partitions });
    }
    Response { topics, ..Response::default() }
}
