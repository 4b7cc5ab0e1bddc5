//! `DescribeShareGroupOffsets`, `AlterShareGroupOffsets` and `DeleteShareGroupOffsets`.

use super::groups::check_empty;
use super::{EDIT_TIMEOUT, ShareError, authorize, coordinator_error, error_fields};
use crate::api::topics::distinct;
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use protocol::TopicPartition;
use protocol::kafka::{
    ErrorCode, alter_share_group_offsets as alter, delete_share_group_offsets as delete,
    describe_share_group_offsets as describe,
};
use server_admin::GuardedChange;
use server_broker::{FetchFrom, QueueEdit};
use server_core::coordinator::GroupName;
use server_core::error::ErrorKind;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, Queue};
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeMap;
use tokio::time::Instant;
use uuid::Uuid;

/// Handles a `DescribeShareGroupOffsets` request. A partition that the group does not read has the
/// offset -1.
pub(crate) async fn describe_offsets(
    client: &Client,
    _: i16,
    request: describe::Request,
) -> describe::Response {
    let mut groups = Vec::new();
    for describe::RequestGroup { group_id, topics } in
        distinct(request.groups, |group| group.group_id.clone())
    {
        let mut group = describe::ResponseGroup { group_id, ..Default::default() };
        match describe_group(client, &group.group_id, topics).await {
            Ok(topics) => group.topics = topics,
            Err(error) => {
                (group.error_code, group.error_message) =
                    error_fields(client, "DescribeShareGroupOffsets", error);
            }
        }
        groups.push(group);
    }
    describe::Response { groups, ..Default::default() }
}

async fn describe_group(
    client: &Client,
    name: &str,
    requested: Option<Vec<describe::RequestTopic>>,
) -> Result<Vec<describe::ResponseTopic>, ShareError> {
    authorize(client, name, Operation::Describe)?;
    let queues = client.broker().queues();
    let image = client.broker().cluster().metadata();
    let (views, queue) = match queues.get(name) {
        Ok(queue) => (Box::pin(queues.describe(&queue)).await.partitions, Some(queue)),
        Err(error) if error.kind == ErrorKind::UnknownQueue => (Vec::new(), None),
        Err(error) => return Err(coordinator_error(error)),
    };
    let views: BTreeMap<_, _> =
        views.iter().map(|view| ((view.topic.as_str(), view.partition), view)).collect_map();
    let requested = requested.or_else(|| Some(visible_topics(client, &image, queue.as_ref()?)));
    let mut topics = Vec::new();
    for describe::RequestTopic { topic_name, partitions: indexes } in requested.unwrap_or_default()
    {
        let topic = client.authorize_topic(&image, &topic_name, Uuid::nil(), Operation::Describe);
        let topic_id = id_of(&topic);
        let mut partitions = Vec::new();
        let is_read = queue.as_ref().is_some_and(|queue| queue.topics.contains_key(&topic_id));
        for partition_index in indexes {
            let mut row = describe::ResponsePartition { partition_index, ..Default::default() };
            match partition_of(&topic, partition_index) {
                Ok(at) if is_read => {
                    // The Java client skips a partition with an error, so a partial result would
                    // look complete.
                    let view =
                        views.get(&(topic_name.as_str(), at.partition.0)).ok_or_else(|| {
                            (ErrorCode::COORDINATOR_NOT_AVAILABLE, format!("{at} has no leader"))
                        })?;
                    row.start_offset = lookup::offset(view.start_offset);
                    row.leader_epoch = lookup::epoch(view.leader_epoch);
                    row.lag = lookup::offset(view.counts.backlog());
                }
                Err(code @ ErrorCode::TOPIC_AUTHORIZATION_FAILED) => row.error_code = code.0,
                Ok(_) | Err(_) => {}
            }
            partitions.push(row);
        }
        topics.push(describe::ResponseTopic { topic_name, topic_id, partitions });
    }
    Ok(topics)
}

/// Returns all partitions of those topics of a queue that the client may describe.
fn visible_topics(client: &Client, image: &Image, queue: &Queue) -> Vec<describe::RequestTopic> {
    let topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
    topics
        .filter(|(name, _)| client.may_describe(ResourceKind::Topic, name.as_str()))
        .map(|(name, topic)| describe::RequestTopic {
            topic_name: name.to_string(),
            partitions: (0..).take(topic.partitions.len()).collect(),
        })
        .collect()
}

/// Handles an `AlterShareGroupOffsets` request. It creates the group and adds the topics if
/// necessary.
pub(crate) async fn alter_offsets(
    client: &Client,
    _: i16,
    request: alter::Request,
) -> alter::Response {
    try_alter(client, request).await.unwrap_or_else(|error| {
        let (error_code, error_message) = error_fields(client, "AlterShareGroupOffsets", error);
        alter::Response { error_code, error_message, ..Default::default() }
    })
}

async fn try_alter(
    client: &Client,
    request: alter::Request,
) -> Result<alter::Response, ShareError> {
    let name = authorize(client, &request.group_id, Operation::Read)?;
    check_empty(client, &name).await?;
    let image = client.broker().cluster().metadata();
    let mut edit = QueueEdit { creates: true, ..Default::default() };
    let mut responses = Vec::new();
    for alter::RequestTopic { topic_name, partitions: requested } in request.topics {
        let topic = client.authorize_topic(&image, &topic_name, Uuid::nil(), Operation::Read);
        let mut partitions = Vec::new();
        for alter::RequestPartition { partition_index, start_offset } in requested {
            let mut row = alter::ResponsePartition { partition_index, ..Default::default() };
            match (partition_of(&topic, partition_index), u64::try_from(start_offset).ok()) {
                (Ok(at), Some(offset)) => {
                    edit.subscribe.insert(at.topic.clone());
                    edit.reset.insert(at, FetchFrom::Offset(offset));
                }
                (Ok(_), None) => {
                    row.error_code = ErrorCode::INVALID_REQUEST.0;
                    row.error_message = Some(format!("start offset {start_offset} is negative"));
                }
                (Err(code), _) => row.error_code = code.0,
            }
            partitions.push(row);
        }
        responses.push(alter::ResponseTopic { topic_name, topic_id: id_of(&topic), partitions });
    }
    if !edit.reset.is_empty() {
        apply(client, &name, edit).await?;
    }
    Ok(alter::Response { responses, ..Default::default() })
}

/// Handles a `DeleteShareGroupOffsets` request, which removes topics from the queue.
pub(crate) async fn delete_offsets(
    client: &Client,
    _: i16,
    request: delete::Request,
) -> delete::Response {
    try_delete(client, request).await.unwrap_or_else(|error| {
        let (error_code, error_message) = error_fields(client, "DeleteShareGroupOffsets", error);
        delete::Response { error_code, error_message, ..Default::default() }
    })
}

async fn try_delete(
    client: &Client,
    request: delete::Request,
) -> Result<delete::Response, ShareError> {
    let name = authorize(client, &request.group_id, Operation::Delete)?;
    check_empty(client, &name).await?;
    let image = client.broker().cluster().metadata();
    let mut edit = QueueEdit::default();
    let mut responses = Vec::new();
    for delete::RequestTopic { topic_name } in request.topics {
        let topic = client.authorize_topic(&image, &topic_name, Uuid::nil(), Operation::Read);
        let topic_id = id_of(&topic);
        let error_code = topic.as_ref().err().map_or(0, |code| code.0);
        edit.unsubscribe.extend(topic.map(|topic| topic.name));
        responses.push(delete::ResponseTopic {
            topic_name,
            topic_id,
            error_code,
            error_message: None,
        });
    }
    if !edit.unsubscribe.is_empty() {
        apply(client, &name, edit).await?;
    }
    Ok(delete::Response { responses, ..Default::default() })
}

async fn apply(client: &Client, name: &GroupName, mut edit: QueueEdit) -> Result<(), ShareError> {
    let queues = client.broker().queues();
    client.broker().guard().confirm_metadata().await.map_err(coordinator_error)?;
    if client.broker().cluster().metadata().has_queue(name.as_str()) {
        let starts = queues.fix_resets(&mut edit).await.map_err(coordinator_error)?;
        let changes = [
            GuardedChange::ResetQueue(name.clone(), starts),
            GuardedChange::Unsubscribe(name.clone(), edit.unsubscribe.clone()),
        ];
        for change in changes {
            client
                .broker()
                .guard()
                .admit_as_in_kafka(change, &client.permissions())
                .await
                .map_err(coordinator_error)?;
        }
    }
    let edit = queues.edit_share_group(name, edit, Instant::now() + EDIT_TIMEOUT);
    Box::pin(edit).await.map(drop).map_err(coordinator_error)
}

fn id_of(topic: &Result<ResolvedTopic, ErrorCode>) -> Uuid {
    topic.as_ref().map_or(Uuid::nil(), |resolved| resolved.topic.id)
}

fn partition_of(
    topic: &Result<ResolvedTopic, ErrorCode>,
    index: i32,
) -> Result<TopicPartition, ErrorCode> {
    let ResolvedTopic { name, topic } = topic.as_ref().map_err(|code| *code)?;
    let partition = lookup::partition(index);
    if partition.0 >= topic.partition_count() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    Ok(TopicPartition::new(name.clone(), partition))
}
