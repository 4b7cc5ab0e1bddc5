//! `ShareGroupHeartbeat`: membership in a share group. A heartbeat also creates the queue and adds
//! the member's topics to it, so the start offsets are fixed before the member gets its assignment.

use super::{EDIT_TIMEOUT, ShareError, authorize, coordinator_error, error_fields, on_coordinator};
use crate::state::Client;
use protocol::TopicName;
use protocol::kafka::consumer_group_heartbeat::{Assignment, TopicPartitions};
use protocol::kafka::share_group_heartbeat::{Request, Response};
use protocol::kafka::{ErrorCode, Nullable};
use server_broker::{QUEUE_TOPICS_MAX, QueueEdit};
use server_core::coordinator::name::NAME_BYTES_MAX;
use server_core::coordinator::share::{ShareGroup, ShareMember};
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Queue};
use server_core::queue::names;
use server_core::security::Operation;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// Handles a `ShareGroupHeartbeat` request.
pub(crate) async fn heartbeat(client: &Client, _: i16, request: Request) -> Response {
    match try_heartbeat(client, &request).await {
        Ok(response) => Response { member_id: Some(request.member_id), ..response },
        Err(error) => {
            let (error_code, error_message) = error_fields(client, "ShareGroupHeartbeat", error);
            Response { error_code, error_message, ..Response::default() }
        }
    }
}

async fn try_heartbeat(client: &Client, request: &Request) -> Result<Response, ShareError> {
    let name = authorize(client, &request.group_id, Operation::Read)?;
    let id = validate(request).map_err(|error| (ErrorCode::INVALID_REQUEST, error.to_string()))?;
    if request.member_epoch == LEAVE_EPOCH {
        on_coordinator(client, &name, |groups, _| groups.leave(&name, &id)).await?;
        return Ok(Response { member_epoch: LEAVE_EPOCH, ..Response::default() });
    }
    let previous =
        on_coordinator(client, &name, |groups, _| groups.member(&name, &id).cloned()).await?;
    let topics = subscription(client, request, previous.as_ref())?;
    let queue = subscribe_queue(client, &name, &topics).await?;
    let image = client.broker().cluster().metadata();
    let client_id = client.client_id();
    let result = on_coordinator(client, &name, |groups, now| {
        let member = ShareMember {
            epoch: request.member_epoch,
            client_id: client_id[..client_id.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            host: client.ip,
            rack: request.rack_id.clone().or_else(|| previous?.rack),
            topics,
            expires_at: now + Duration::from_millis(queue.settings.get(names::SESSION_TIMEOUT)),
        };
        let group = groups.heartbeat(&name, &id, member)?;
        let assigned = assignment(&image, &queue, group, &id).into_iter();
        let topic_partitions = assigned.map(|(_, partitions)| partitions).collect();
        Ok(Response {
            member_epoch: group.epoch,
            heartbeat_interval_ms: queue.settings.get(names::HEARTBEAT_INTERVAL),
            // Every response includes the assignment, so the next one compensates for a lost
            // response.
            assignment: Nullable(Some(Assignment { topic_partitions })),
            ..Response::default()
        })
    });
    result.await?.map_err(heartbeat_error)
}

#[derive(Debug, thiserror::Error)]
enum InvalidHeartbeat {
    #[error("the member epoch must be at least {LEAVE_EPOCH}")]
    Epoch,
    #[error("a joining member must subscribe to a topic")]
    NoTopics,
    #[error("the subscription has {0} topics; the limit is {QUEUE_TOPICS_MAX}")]
    TooManyTopics(usize),
    #[error("the rack id exceeds the limit of {NAME_BYTES_MAX} bytes")]
    LongRack,
    #[error(transparent)]
    MemberId(Error),
}

/// Validates a heartbeat and returns its member id.
fn validate(request: &Request) -> Result<MemberId, InvalidHeartbeat> {
    let topics = request.subscribed_topic_names.as_ref().map_or(0, Vec::len);
    if request.member_epoch < LEAVE_EPOCH {
        Err(InvalidHeartbeat::Epoch)
    } else if request.member_epoch == JOIN_EPOCH && topics == 0 {
        Err(InvalidHeartbeat::NoTopics)
    } else if topics > QUEUE_TOPICS_MAX {
        Err(InvalidHeartbeat::TooManyTopics(topics))
    } else if request.rack_id.as_ref().is_some_and(|rack| rack.len() > NAME_BYTES_MAX) {
        Err(InvalidHeartbeat::LongRack)
    } else {
        MemberId::new(&request.member_id).map_err(InvalidHeartbeat::MemberId)
    }
}

/// Returns the member's topics, all of which the client must be allowed to read.
///
/// Clients repeat their subscription after a failed heartbeat. A new coordinator therefore takes
/// over the members without making them rejoin, which would interrupt their work.
fn subscription(
    client: &Client,
    request: &Request,
    previous: Option<&ShareMember>,
) -> Result<Arc<BTreeSet<TopicName>>, ShareError> {
    let topics: Arc<BTreeSet<TopicName>> = match (&request.subscribed_topic_names, previous) {
        // No topic can have an invalid name, so such a name selects nothing.
        (Some(names), _) => {
            Arc::new(names.iter().filter_map(|name| TopicName::new(name).ok()).collect())
        }
        (None, Some(previous)) => Arc::clone(&previous.topics),
        (None, None) => {
            let message =
                format!("share group {} has no member {}", request.group_id, request.member_id);
            return Err((ErrorCode::UNKNOWN_MEMBER_ID, message));
        }
    };
    if topics.iter().all(|topic| client.may_topic(topic.as_str(), Operation::Read)) {
        return Ok(topics);
    }
    Err((
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        "not allowed to read a subscribed topic".to_owned(),
    ))
}

/// Returns the queue after creating it and adding those of `topics` that exist, where necessary.
async fn subscribe_queue(
    client: &Client,
    name: &GroupName,
    topics: &BTreeSet<TopicName>,
) -> Result<Arc<Queue>, ShareError> {
    let image = client.broker().cluster().metadata();
    let current = image.queue(name.as_str()).ok();
    let is_missing = |topic: &&TopicName| {
        image
            .topic(topic)
            .is_ok_and(|stored| current.is_none_or(|queue| !queue.topics.contains_key(&stored.id)))
    };
    let subscribe: BTreeSet<TopicName> = topics.iter().filter(is_missing).cloned().collect();
    if let Some(queue) = current.filter(|_| subscribe.is_empty()) {
        return Ok(Arc::clone(queue));
    }
    let edit = QueueEdit { creates: true, subscribe, ..QueueEdit::default() };
    let deadline = Instant::now() + EDIT_TIMEOUT;
    let edit = Box::pin(client.broker().queues().edit_share_group(name, edit, deadline));
    let result = timeout_at(deadline, edit).await.unwrap_or_else(|_elapsed| {
        Err(Error::new(ErrorKind::NotReady, format!("the topics of queue {name} are not ready")))
    });
    match (result.map_err(heartbeat_error), current) {
        // The member works on its other topics, and its next heartbeat tries again.
        (Err((ErrorCode::COORDINATOR_NOT_AVAILABLE, _)), Some(queue)) => Ok(Arc::clone(queue)),
        (result, _) => result,
    }
}

fn heartbeat_error(error: Error) -> ShareError {
    if error.kind == ErrorKind::StaleGeneration {
        (ErrorCode::FENCED_MEMBER_EPOCH, error.message)
    } else if matches!(
        error.kind,
        ErrorKind::UnknownTopic | ErrorKind::UnknownPartition | ErrorKind::UnknownQueue
    ) {
        // A concurrent deletion must not stop the consumer.
        (ErrorCode::COORDINATOR_NOT_AVAILABLE, error.message)
    } else {
        coordinator_error(error)
    }
}

/// Returns a member's partitions in the topics that its queue reads.
pub(super) fn assignment<'a>(
    image: &'a Image,
    queue: &Queue,
    group: &ShareGroup,
    member: &MemberId,
) -> Vec<(&'a TopicName, TopicPartitions)> {
    let assigned = queue.topics.keys().filter_map(|&topic_id| {
        let (name, topic) = image.topic_of(topic_id)?;
        let partitions = group.assignment(member, name, topic.partitions.len());
        (!partitions.is_empty()).then_some((name, TopicPartitions { topic_id, partitions }))
    });
    assigned.collect()
}
