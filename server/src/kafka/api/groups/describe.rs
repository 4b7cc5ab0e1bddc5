//! Group administration: `ListGroups`, `DescribeGroups`, `ConsumerGroupDescribe` and `DeleteGroups`.

use crate::broker::{ClassicError, FIRST_EPOCH, GroupNow, member_host};
use crate::coordinator::classic::CONSUMER;
use crate::coordinator::{ClassicMember, ClassicState, Group, GroupState, Member, Partitions};
use crate::error::ErrorKind;
use crate::kafka::errors;
use crate::kafka::lookup;
use crate::kafka::state::Client;
use crate::security::{Operation, ResourceKind};
use bytes::Bytes;
use protocol::kafka::consumer::{
    assigned_partitions, encode_assignment, encode_subscription, subscribed_topics,
};
use protocol::kafka::{
    ErrorCode, consumer_group_describe, delete_groups, describe_groups, list_groups,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for deleting a group.
const PATIENCE: Duration = Duration::from_secs(10);

/// A group's state and type, with the names that Kafka clients expect.
struct GroupStateAndType {
    state: &'static str,
    /// Whether the group uses the classic protocol.
    is_classic: bool,
    protocol_type: String,
}

fn shown(group: &GroupNow) -> GroupStateAndType {
    match group {
        GroupNow::Classic { state, group } => {
            let state = match state {
                ClassicState::Empty => "Empty",
                ClassicState::PreparingRebalance => "PreparingRebalance",
                ClassicState::CompletingRebalance => "CompletingRebalance",
                ClassicState::Stable => "Stable",
            };
            GroupStateAndType {
                state,
                is_classic: true,
                protocol_type: group.protocol_type.clone(),
            }
        }
        // A group that only has committed offsets has no protocol yet. Clients expect it as an empty classic group.
        GroupNow::Native(group) if !group.was_joined() => {
            GroupStateAndType { state: "Empty", is_classic: true, protocol_type: String::new() }
        }
        GroupNow::Native(group) => {
            let state = native_state(group.state());
            GroupStateAndType { state, is_classic: false, protocol_type: CONSUMER.to_owned() }
        }
    }
}

fn native_state(state: GroupState) -> &'static str {
    match state {
        GroupState::Empty => "Empty",
        GroupState::Assigning => "Assigning",
        GroupState::Reconciling => "Reconciling",
        GroupState::Stable => "Stable",
    }
}

/// Handles a `ListGroups` request. It lists only the groups that this node coordinates, because clients query every
/// broker.
pub(in crate::kafka) async fn list(
    client: &Client,
    _: i16,
    request: list_groups::Request,
) -> list_groups::Response {
    let mut groups = Vec::new();
    let sees_all = client.rights().may_cluster(Operation::Describe);
    let here = client.broker().groups().coordinated_here().into_iter();
    for name in here.filter(|name| sees_all || client.sees(ResourceKind::Group, name.as_str())) {
        let group = match client.broker().groups().group_now(&name).await {
            Ok(group) => group,
            // A partial list would look complete to the client.
            Err(ClassicError::Failed(error)) if errors::is_temporary(error.kind) => {
                let error_code = errors::of_coordinator(&error).0;
                return list_groups::Response { error_code, ..Default::default() };
            }
            // The group was deleted in the meantime, or another node coordinates it now.
            Err(_) => continue,
        };
        let GroupStateAndType { state, is_classic, protocol_type } = shown(&group);
        let kind = if is_classic { "classic" } else { CONSUMER };
        let has = |filter: &[String], value: &str| {
            filter.is_empty() || filter.iter().any(|it| it.eq_ignore_ascii_case(value))
        };
        if has(&request.states_filter, state) && has(&request.types_filter, kind) {
            groups.push(list_groups::ListedGroup {
                group_id: name.to_string(),
                protocol_type,
                group_state: state.to_owned(),
                group_type: kind.to_owned(),
            });
        }
    }
    list_groups::Response { groups, ..Default::default() }
}

/// Handles a `DescribeGroups` request.
pub(in crate::kafka) async fn describe(
    client: &Client,
    version: i16,
    request: describe_groups::Request,
) -> describe_groups::Response {
    let is_asked = request.include_authorized_operations;
    let mut groups = Vec::new();
    for name in request.groups {
        let mut row = describe_groups::DescribedGroup {
            group_id: name.clone(),
            group_state: "Dead".to_owned(),
            ..Default::default()
        };
        match now(client, &name).await {
            Ok(group) => {
                let shown = shown(&group);
                row.group_state = shown.state.to_owned();
                row.protocol_type = shown.protocol_type;
                (row.protocol_data, row.members) = members(client, &group);
            }
            // Before version 6, an unknown group is reported in state `Dead` without an error.
            Err(ErrorCode::GROUP_ID_NOT_FOUND) if version < 6 => {}
            Err(error) => {
                row.error_code = error.0;
                row.error_message = Some(format!("group {name} cannot be described"));
            }
        }
        if row.error_code == 0 {
            row.authorized_operations = client.on_group(is_asked, &name);
        }
        groups.push(row);
    }
    describe_groups::Response { groups, ..Default::default() }
}

async fn now(client: &Client, name: &str) -> Result<GroupNow, ErrorCode> {
    let group = client.broker().groups().group_now(&client.group(name, Operation::Describe)?).await;
    group.map_err(|error| match &error {
        ClassicError::Failed(why) if why.kind == ErrorKind::UnknownGroup => {
            ErrorCode::GROUP_ID_NOT_FOUND
        }
        ClassicError::NotCoordinator
        | ClassicError::Refused(_)
        | ClassicError::StaleEpoch
        | ClassicError::Failed(_) => errors::of_group(&error),
    })
}

fn members(
    client: &Client,
    group: &GroupNow,
) -> (String, Vec<describe_groups::DescribedGroupMember>) {
    match group {
        GroupNow::Classic { group, .. } => {
            let member = |(id, member): (&String, &ClassicMember)| {
                let mut metadata = Bytes::copy_from_slice(member.metadata(&group.protocol));
                let mut assignment = Bytes::copy_from_slice(&member.assignment);
                if group.protocol_type == CONSUMER {
                    hide_topics(client, &mut metadata, &mut assignment);
                }
                describe_groups::DescribedGroupMember {
                    member_id: id.clone(),
                    group_instance_id: member.instance.clone(),
                    client_id: member.client_id.clone(),
                    client_host: member.client_host.clone(),
                    member_metadata: metadata,
                    member_assignment: assignment,
                }
            };
            (group.protocol.clone(), group.members.iter().map(member).collect())
        }
        GroupNow::Native(group) if !group.was_joined() => (String::new(), Vec::new()),
        GroupNow::Native(group) => {
            let member = |(id, member): (&crate::coordinator::MemberId, &Member)| {
                let spec = member.spec();
                describe_groups::DescribedGroupMember {
                    member_id: id.to_string(),
                    group_instance_id: spec.instance.as_ref().map(ToString::to_string),
                    client_id: spec.client.clone(),
                    client_host: host(member),
                    member_assignment: encode_assignment(&by_topic(client, member.owned())),
                    ..Default::default()
                }
            };
            (assignor(group), group.members().map(member).collect())
        }
    }
}

/// Rewrites a classic consumer's subscription and assignment without the topics that the client may not describe.
fn hide_topics(client: &Client, metadata: &mut Bytes, assignment: &mut Bytes) {
    let rights = client.rights();
    let is_visible = |topic: &String| rights.may(Operation::Describe, ResourceKind::Topic, topic);
    let mut topics = subscribed_topics(metadata.clone()).unwrap_or_default();
    let mut partitions = assigned_partitions(assignment.clone()).unwrap_or_default();
    if topics.iter().chain(partitions.iter().map(|(topic, _)| topic)).all(is_visible) {
        return;
    }
    topics.retain(is_visible);
    partitions.retain(|(topic, _)| is_visible(topic));
    (*metadata, *assignment) = (encode_subscription(&topics), encode_assignment(&partitions));
}

/// Returns the address from which a member joined, in the format of Java's `InetAddress`.
fn host(member: &Member) -> String {
    member_host(member.spec()).map_or_else(String::new, |host| format!("/{host}"))
}

fn assignor(group: &Group) -> String {
    group.basis().map(|basis| basis.assignor).unwrap_or_default().name().to_owned()
}

/// Groups partitions by topic, without the topics that the client may not describe.
fn by_topic(client: &Client, partitions: &Partitions) -> Vec<(String, Vec<i32>)> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        let number = i32::try_from(at.partition.0).unwrap_or(i32::MAX);
        topics.entry(at.topic.to_string()).or_default().push(number);
    }
    topics.into_iter().filter(|(topic, _)| client.sees(ResourceKind::Topic, topic)).collect()
}

/// Handles a `ConsumerGroupDescribe` request for groups with server-side assignment. Clients use `DescribeGroups` for
/// classic groups.
pub(in crate::kafka) async fn describe_consumer(
    client: &Client,
    _: i16,
    request: consumer_group_describe::Request,
) -> consumer_group_describe::Response {
    let is_asked = request.include_authorized_operations;
    let mut groups = Vec::new();
    for name in request.group_ids {
        let mut row = consumer_group_describe::DescribedGroup {
            group_id: name.clone(),
            ..Default::default()
        };
        match now(client, &name).await {
            Ok(GroupNow::Native(group)) if group.was_joined() => {
                fill(client, &group, &mut row);
                row.authorized_operations = client.on_group(is_asked, &name);
            }
            Ok(GroupNow::Native(_) | GroupNow::Classic { .. }) => {
                row.error_code = ErrorCode::GROUP_ID_NOT_FOUND.0;
                row.error_message = Some(format!("group {name} is a classic group"));
            }
            Err(error) => row.error_code = error.0,
        }
        groups.push(row);
    }
    consumer_group_describe::Response { groups, ..Default::default() }
}

fn fill(client: &Client, group: &Group, row: &mut consumer_group_describe::DescribedGroup) {
    use consumer_group_describe::{Assignment, TopicPartitions};
    let image = client.broker().cluster().metadata();
    let assignment = |partitions: &Partitions| {
        let topics = by_topic(client, partitions).into_iter().map(|(name, partitions)| {
            let id = lookup::topic(&image, &name, uuid::Uuid::nil()).map(|named| named.topic.id);
            TopicPartitions { topic_id: id.unwrap_or_default(), topic_name: name, partitions }
        });
        Assignment { topic_partitions: topics.collect() }
    };
    let epoch = |epoch: u32| i32::try_from(epoch.max(FIRST_EPOCH)).unwrap_or(i32::MAX);
    let member = |(id, member): (&crate::coordinator::MemberId, &Member)| {
        let spec = member.spec();
        let topics = spec.subscription.named().into_iter().flatten().map(ToString::to_string);
        let topics = topics.filter(|topic| client.sees(ResourceKind::Topic, topic)).collect();
        consumer_group_describe::Member {
            member_id: id.to_string(),
            instance_id: spec.instance.as_ref().map(ToString::to_string),
            member_epoch: epoch(member.epoch()),
            client_id: spec.client.clone(),
            client_host: host(member),
            subscribed_topic_names: topics,
            subscribed_topic_regex: spec.subscription.pattern().map(|it| it.as_str().to_owned()),
            assignment: assignment(member.owned()),
            target_assignment: assignment(member.target()),
            member_type: 1,
            ..Default::default()
        }
    };
    native_state(group.state()).clone_into(&mut row.group_state);
    row.group_epoch = epoch(group.generation());
    row.assignment_epoch = epoch(group.generation());
    row.assignor_name = assignor(group);
    row.members = group.members().map(member).collect();
}

/// Handles a `DeleteGroups` request.
pub(in crate::kafka) async fn delete(
    client: &Client,
    _: i16,
    request: delete_groups::Request,
) -> delete_groups::Response {
    let mut results = Vec::new();
    for name in request.groups_names {
        let deleted = match client.group(&name, Operation::Delete) {
            Ok(group) => {
                let deleted =
                    client.broker().groups().delete(&group, Instant::now() + PATIENCE).await;
                deleted.map_err(|error| errors::of_coordinator(&error))
            }
            Err(error) => Err(error),
        };
        let error_code = deleted.err().map_or(0, |error| error.0);
        results.push(delete_groups::DeletableGroupResult { group_id: name, error_code });
    }
    delete_groups::Response { results, ..Default::default() }
}
