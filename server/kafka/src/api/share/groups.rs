//! `ShareGroupDescribe`, and the share groups in `ListGroups` and `DeleteGroups`. HTTP workers are
//! not members.

use super::heartbeat::assignment;
use super::{EDIT_TIMEOUT, ShareError, authorize, coordinator_error, error_fields, on_coordinator};
use crate::api::topics::distinct;
use crate::state::Client;
use protocol::TopicName;
use protocol::kafka::ErrorCode;
use protocol::kafka::consumer_group_describe::{Assignment, TopicPartitions};
use protocol::kafka::list_groups::ListedGroup;
use protocol::kafka::share_group_describe::{DescribedGroup, Member, Request, Response};
use server_admin::GuardedChange;
use server_core::coordinator::GroupName;
use server_core::coordinator::share::ShareGroups;
use server_core::queue::names;
use server_core::security::{Operation, ResourceKind};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The group type and the protocol type of a share group.
const SHARE: &str = "share";
/// The name of Kafka's assignor for share groups.
const ASSIGNOR: &str = "simple";
/// How long a member may need to find a new coordinator.
const REDISCOVERY_TIME: Duration = Duration::from_secs(3);
/// How long a request waits for the members of a previous coordinator. The client retries if that
/// is not enough.
const REJOIN_WAIT_MAX: Duration = Duration::from_secs(10);

/// Handles a `ShareGroupDescribe` request.
pub(crate) async fn describe(client: &Client, _: i16, request: Request) -> Response {
    let mut groups = Vec::new();
    for group_id in distinct(request.group_ids, String::clone) {
        groups.push(match describe_group(client, &group_id).await {
            Ok(group) => {
                let authorized_operations =
                    client.group_operations(request.include_authorized_operations, &group_id);
                DescribedGroup { group_id, authorized_operations, ..group }
            }
            Err(error) => {
                let (error_code, error_message) = error_fields(client, "ShareGroupDescribe", error);
                DescribedGroup { error_code, error_message, group_id, ..DescribedGroup::default() }
            }
        });
    }
    Response { groups, ..Response::default() }
}

async fn describe_group(client: &Client, name: &str) -> Result<DescribedGroup, ShareError> {
    let name = authorize(client, name, Operation::Describe)?;
    let group = on_coordinator(client, &name, |groups, _| groups.get(&name).cloned())
        .await?
        .unwrap_or_default();
    let queue = client.broker().queues().get(name.as_str()).map_err(coordinator_error)?;
    let image = client.broker().cluster().metadata();
    let permissions = client.permissions();
    let is_visible = |topic: &&TopicName| {
        permissions.may(Operation::Describe, ResourceKind::Topic, topic.as_str())
    };
    let members = group.members.iter().map(|(id, member)| {
        let assigned = assignment(&image, &queue, &group, id).into_iter();
        let assigned =
            assigned.filter(|(topic, _)| is_visible(topic)).map(|(topic, assignment)| {
                TopicPartitions {
                    topic_id: assignment.topic_id,
                    topic_name: topic.to_string(),
                    partitions: assignment.partitions,
                }
            });
        let subscribed = member.topics.iter().filter(is_visible);
        Member {
            member_id: id.to_string(),
            rack_id: member.rack.clone(),
            member_epoch: member.epoch,
            client_id: member.client_id.clone(),
            client_host: format!("/{}", member.host),
            subscribed_topic_names: subscribed.map(ToString::to_string).collect(),
            assignment: Assignment { topic_partitions: assigned.collect() },
        }
    });
    Ok(DescribedGroup {
        group_state: state(!group.members.is_empty()),
        group_epoch: group.epoch,
        assignment_epoch: group.epoch,
        assignor_name: ASSIGNOR.to_owned(),
        members: members.collect(),
        ..DescribedGroup::default()
    })
}

/// Returns the share groups that this node coordinates, whatever the client's permissions.
pub(crate) fn list(client: &Client) -> impl Iterator<Item = ListedGroup> {
    let queues = client.broker().groups().coordinated_queues();
    queues.into_iter().map(|(name, has_members)| ListedGroup {
        group_id: name.to_string(),
        protocol_type: SHARE.to_owned(),
        group_state: state(has_members),
        group_type: SHARE.to_owned(),
    })
}

/// Deletes a share group without members, including its settings. The caller checks the permission.
pub(crate) async fn delete(client: &Client, name: &GroupName) -> Result<(), ShareError> {
    check_empty(client, name).await?;
    let change = GuardedChange::DeleteQueue(name.clone());
    client
        .broker()
        .guard()
        .admit_as_in_kafka(change, &client.permissions())
        .await
        .map_err(coordinator_error)?;
    let deadline = Instant::now() + EDIT_TIMEOUT;
    client.broker().queues().delete(name, deadline).await.map_err(coordinator_error)
}

/// Checks that this node coordinates a share group, and that the group has no members.
pub(super) async fn check_empty(client: &Client, name: &GroupName) -> Result<(), ShareError> {
    client.broker().cluster().check_caught_up().map_err(coordinator_error)?;
    let queue = client.broker().queues().get(name.as_str()).ok();
    let rejoin_time = queue.map(|queue| {
        Duration::from_millis(queue.settings.get(names::HEARTBEAT_INTERVAL)) + REDISCOVERY_TIME
    });
    let deadline = Instant::now() + REJOIN_WAIT_MAX;
    loop {
        let inspect =
            |groups: &mut ShareGroups, _| (groups.get(name).is_some(), groups.taken_over_at);
        let (has_members, taken_over_at) = on_coordinator(client, name, inspect).await?;
        if has_members {
            let message = format!("share group {name} has members; stop them first");
            return Err((ErrorCode::NON_EMPTY_GROUP, message));
        }
        // A new coordinator knows that the group is empty only once its members have had the time
        // to send a heartbeat.
        let known_at =
            taken_over_at.zip(rejoin_time).map(|(at, time)| Instant::from_std(at) + time);
        let Some(known_at) = known_at.filter(|at| *at > Instant::now()) else { return Ok(()) };
        if known_at > deadline {
            let message = format!("the new coordinator of share group {name} awaits its members");
            return Err((ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, message));
        }
        sleep_until(known_at).await;
    }
}

fn state(has_members: bool) -> String {
    if has_members { "Stable" } else { "Empty" }.to_owned()
}
