//! `ConsumerGroupHeartbeat` (KIP-848): group membership with server-side assignment. These members
//! share their groups with HTTP consumers.
//!
//! ```text
//!   epoch  0        join, or rejoin after a lost response
//!   epoch  1 …      heartbeat; acknowledges the latest generation once the revoked partitions are released
//!   epoch -1        leave
//!   epoch -2        a static member leaves temporarily and keeps its assignment until its session expires
//! ```

use crate::errors;
use crate::state::Client;
use protocol::kafka::consumer_group_heartbeat::{Assignment, Request, Response, TopicPartitions};
use protocol::kafka::{ErrorCode, Nullable};
use protocol::{Assignor, TopicName, TopicPartition};
use server_broker::{Confirmation, FIRST_EPOCH, Heartbeat, Identity, JoinGroup, OffsetReset};
use server_core::coordinator::limits::TIMEOUT_MS_MIN;
use server_core::coordinator::name::NAME_BYTES_MAX;
use server_core::coordinator::{
    Delivery, GroupName, InstanceId, MemberAssignment, MemberId, Partitions, Subscription,
    TopicPattern,
};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The timeout for a call to the coordinator.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member of a new group waits for the first assignment.
const FIRST_ASSIGNMENT_WAIT: Duration = Duration::from_secs(2);
/// The heartbeat interval sent to members, which is much shorter than the session timeout.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The member epochs that indicate leaving the group, and a static member leaving temporarily.
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The error code and message of a rejected heartbeat.
type HeartbeatError = (ErrorCode, String);

/// Handles a `ConsumerGroupHeartbeat` request.
pub(crate) async fn heartbeat(client: &Client, version: i16, request: Request) -> Response {
    let member_id = Some(request.member_id.clone());
    match try_heartbeat(client, version, request).await {
        Ok(response) => response,
        Err((error, message)) => {
            client.state.metrics.record_error("ConsumerGroupHeartbeat", error);
            let error_message = Some(message);
            Response { error_code: error.0, error_message, member_id, ..Response::default() }
        }
    }
}

async fn try_heartbeat(
    client: &Client,
    version: i16,
    request: Request,
) -> Result<Response, HeartbeatError> {
    let group = client.authorize_group(&request.group_id, Operation::Read).map_err(|error| {
        (error, format!("invalid or unauthorized group {:?}", request.group_id))
    })?;
    validate_heartbeat(&request)?;
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if let Some(topic) = topics.find(|topic| !client.may_topic(topic, Operation::Describe)) {
        let message = format!("not allowed to describe topic {topic:?}");
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, message));
    }
    let id = match request.member_id.as_str() {
        "" if version > 0 => {
            return Err((ErrorCode::INVALID_REQUEST, "the member id must not be empty".to_owned()));
        }
        // In version 0 the coordinator generates the member id.
        "" if request.member_epoch == 0 => Uuid::new_v4().to_string(),
        id => id.to_owned(),
    };
    let id = MemberId::new(&id).map_err(|error| heartbeat_error(&error))?;
    let groups = client.broker().groups();
    let deadline = Instant::now() + COORDINATOR_TIMEOUT;
    let member_id = Some(id.to_string());
    let epoch = request.member_epoch;
    if epoch == LEAVE_EPOCH {
        groups
            .leave(&group, &id, Confirmation::NOTHING, deadline)
            .await
            .map_err(|error| heartbeat_error(&error))?;
    }
    if epoch == STATIC_LEAVE_EPOCH {
        leave_temporarily(client, &group, &id).await;
    }
    if epoch < 0 {
        return Ok(Response {
            member_id,
            member_epoch: epoch.max(STATIC_LEAVE_EPOCH),
            ..Response::default()
        });
    }
    let current = if epoch == 0 {
        join(client, &group, &id, &request).await?
    } else {
        if let Some(subscription) = updated_subscription(client, &group, &request)? {
            let result = groups.subscribe(&group, &id, subscription, deadline).await;
            result.map_err(|error| heartbeat_error(&error))?;
        }
        send_heartbeat(client, &group, &id, None, Duration::ZERO).await?
    };
    if u32::try_from(epoch).is_ok_and(|epoch| epoch > current.epoch.max(FIRST_EPOCH)) {
        let message =
            format!("member {id} sent epoch {epoch}; its current epoch is {}", current.epoch);
        return Err((ErrorCode::FENCED_MEMBER_EPOCH, message));
    }
    let current = if may_acknowledge(client, &request, &current) {
        send_heartbeat(client, &group, &id, Some(current.generation), Duration::ZERO).await?
    } else {
        current
    };
    Ok(Response {
        member_id,
        member_epoch: i32::try_from(current.epoch.max(FIRST_EPOCH)).unwrap_or(i32::MAX),
        heartbeat_interval_ms: i32::try_from(HEARTBEAT_INTERVAL.as_millis()).unwrap_or(i32::MAX),
        // Every response includes the assignment, so the next one compensates for a lost response.
        assignment: Nullable(Some(assignment_by_topic(client, &current.assigned))),
        ..Response::default()
    })
}

/// Renews the session of a static member that is shutting down, so that it has time to return, and
/// releases its revoked partitions.
///
/// The member stops regardless of the response. If this fails, its earlier timeouts apply.
async fn leave_temporarily(client: &Client, group: &GroupName, id: &MemberId) {
    if let Ok(current) = send_heartbeat(client, group, id, None, Duration::ZERO).await
        && !current.revoke.is_empty()
    {
        send_heartbeat(client, group, id, Some(current.generation), Duration::ZERO).await.ok();
    }
}

/// Validates the required fields of a heartbeat.
fn validate_heartbeat(request: &Request) -> Result<(), HeartbeatError> {
    let reason = match request.member_epoch {
        ..STATIC_LEAVE_EPOCH => "the member epoch must be at least -2",
        0 if request.rebalance_timeout_ms < 0 => "a joining member must set a rebalance timeout",
        0 if request.subscribed_topic_names.is_none()
            && request.subscribed_topic_regex.is_none() =>
        {
            "a joining member must subscribe to topic names or a pattern"
        }
        0 if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) => {
            "a joining member must send an empty list of owned partitions"
        }
        _ => return Ok(()),
    };
    Err((ErrorCode::INVALID_REQUEST, reason.to_owned()))
}

/// Returns whether the member has something to acknowledge and has released all partitions revoked
/// in the latest generation.
fn may_acknowledge(client: &Client, request: &Request, current: &MemberAssignment) -> bool {
    if current.epoch == current.generation
        && current.awaited.is_empty()
        && current.revoke.is_empty()
    {
        return false;
    }
    if current.revoke.is_empty() {
        return true;
    }
    let Some(owned) = &request.topic_partitions else { return false };
    let image = client.broker().cluster().metadata();
    let ids = current.revoke.iter().map(|topic_partition| {
        let topic = image.topic(&topic_partition.topic).map_or_default(|topic| topic.id);
        (topic, i32::try_from(topic_partition.partition.0).unwrap_or(i32::MAX))
    });
    let revoked: BTreeSet<(Uuid, i32)> = ids.collect();
    let mut owned =
        owned.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, *it)));
    !owned.any(|topic_partition| revoked.contains(&topic_partition))
}

async fn join(
    client: &Client,
    group: &GroupName,
    id: &MemberId,
    request: &Request,
) -> Result<MemberAssignment, HeartbeatError> {
    let groups = client.broker().groups();
    let deadline = Instant::now() + COORDINATOR_TIMEOUT;
    let instance = request.instance_id.as_deref().map(InstanceId::new).transpose();
    let subscription =
        updated_subscription(client, group, request)?.unwrap_or_else(Subscription::empty);
    let image = client.broker().cluster().metadata();
    let may_be_assigned = subscription.pattern().is_some()
        || subscription.named().into_iter().flatten().any(|topic| image.topic(topic).is_ok());
    let client_id = client.client_id();
    let join = JoinGroup {
        group: group.clone(),
        member: Some(id.clone()),
        instance: instance.map_err(|error| heartbeat_error(&error))?,
        client: client_id[..client_id.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
        subscription: subscription.clone(),
        assignor: request.server_assignor.as_deref().map(parse_assignor).transpose()?,
        delivery: Delivery::Client,
        session_timeout: None,
        rebalance_timeout: u32::try_from(request.rebalance_timeout_ms)
            .ok()
            .map(|ms| Duration::from_millis(ms.max(TIMEOUT_MS_MIN).into())),
        auto_commit: false,
        auto_offset_reset: OffsetReset::default(),
        settings: BTreeMap::new(),
    };
    let identity = client.login.with_identity(Identity::clone);
    let join =
        join.with_origin(&identity.unwrap_or_else(|| Identity::of_connection(None)), client.ip);
    let current = match groups.join(join, deadline).await {
        Ok(joined) => joined.assignment,
        Err(error) if error.kind == ErrorKind::MemberExists => {
            // The member is retrying after a lost response, or is rejoining.
            let result = groups.subscribe(group, id, subscription, deadline).await;
            result.map_err(|error| heartbeat_error(&error))?;
            send_heartbeat(client, group, id, None, Duration::ZERO).await?
        }
        Err(error) => return Err(heartbeat_error(&error)),
    };
    if current.generation > 0 || !may_be_assigned {
        return Ok(current);
    }
    send_heartbeat(client, group, id, Some(0), FIRST_ASSIGNMENT_WAIT).await
}

async fn send_heartbeat(
    client: &Client,
    group: &GroupName,
    member: &MemberId,
    generation: Option<u32>,
    wait: Duration,
) -> Result<MemberAssignment, HeartbeatError> {
    let request = Heartbeat { group: group.clone(), member: member.clone(), generation, wait };
    let result =
        client.broker().groups().heartbeat(request, Instant::now() + COORDINATOR_TIMEOUT).await;
    result.map_err(|error| heartbeat_error(&error))
}

fn heartbeat_error(error: &Error) -> HeartbeatError {
    let code = if error.kind == ErrorKind::StaleGeneration {
        ErrorCode::FENCED_MEMBER_EPOCH
    } else if error.kind == ErrorKind::GroupNotEmpty {
        // The group has members that use the classic protocol.
        ErrorCode::INCONSISTENT_GROUP_PROTOCOL
    } else {
        errors::of_coordinator(error)
    };
    (code, error.message.clone())
}

/// Returns the assignor for the name of a Kafka server-side assignor.
fn parse_assignor(name: &str) -> Result<Assignor, HeartbeatError> {
    match name {
        "uniform" => Ok(Assignor::Sticky),
        name => name.parse().map_err(|_unknown| {
            let message = format!("no assignor {name:?}; use uniform or range");
            (ErrorCode::UNSUPPORTED_ASSIGNOR, message)
        }),
    }
}

/// Returns the member's subscription if this heartbeat sets or changes it. A field that is null
/// keeps its value.
fn updated_subscription(
    client: &Client,
    group: &GroupName,
    request: &Request,
) -> Result<Option<Subscription>, HeartbeatError> {
    let names = request.subscribed_topic_names.as_deref();
    let pattern = request.subscribed_topic_regex.as_deref();
    if names.is_none() && pattern.is_none() {
        return Ok(None);
    }
    let current = (request.member_epoch > 0)
        .then(|| client.broker().groups().local_subscription(group, &request.member_id))
        .flatten();
    let names: BTreeSet<TopicName> = match names {
        // No topic can have an invalid name, so such a name selects nothing, as in Kafka.
        Some(names) => names.iter().filter_map(|name| TopicName::new(name).ok()).collect(),
        None => current.as_ref().and_then(Subscription::named).cloned().unwrap_or_default(),
    };
    let pattern = pattern.or_else(|| current.as_ref()?.pattern().map(TopicPattern::as_str));
    let compile = |pattern: &str| {
        TopicPattern::new(pattern)
            .map_err(|error| (ErrorCode::INVALID_REGULAR_EXPRESSION, error.message))
    };
    Ok(Some(match pattern.filter(|pattern| !pattern.is_empty()) {
        None => Subscription::Topics(names),
        Some(pattern) if names.is_empty() => Subscription::Pattern(compile(pattern)?),
        Some(pattern) => Subscription::TopicsAndPattern(names, compile(pattern)?),
    }))
}

fn assignment_by_topic(client: &Client, partitions: &Partitions) -> Assignment {
    let image = client.broker().cluster().metadata();
    let mut topics: BTreeMap<&TopicName, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        topics.entry(topic).or_default().push(i32::try_from(partition.0).unwrap_or(i32::MAX));
    }
    let topics = topics.into_iter().filter_map(|(name, partitions)| {
        // A deleted topic is omitted from the assignment.
        let topic_id = image.topic(name).ok()?.id;
        Some(TopicPartitions { topic_id, partitions })
    });
    Assignment { topic_partitions: topics.collect() }
}
