//! Group administration: `ListGroups`, `DescribeGroups`, `ConsumerGroupDescribe` and
//! `DeleteGroups`.

use crate::api::share;
use crate::errors;
use crate::lookup;
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::consumer::{
    assigned_partitions, encode_assignment, encode_subscription, subscribed_topics,
};
use protocol::kafka::{
    ErrorCode, consumer_group_describe, delete_groups, describe_groups, list_groups,
};
use server_broker::{ClassicError, CurrentGroup, FIRST_EPOCH, member_host};
use server_core::coordinator::classic::CONSUMER;
use server_core::coordinator::{
    ClassicMember, ClassicState, Group, GroupState, Member, Partitions,
};
use server_core::error::ErrorKind;
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for deleting a group.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// A group's state and type, with the names that Kafka clients expect.
struct GroupStateAndType {
    state: &'static str,
    /// Whether the group uses the classic protocol.
    is_classic: bool,
    protocol_type: String,
}

fn state_and_type(group: &CurrentGroup) -> GroupStateAndType {
    match group {
        CurrentGroup::Classic { state, group } => {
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
        // A group that only has committed offsets has no protocol yet. Clients expect it as an
        // empty classic group.
        CurrentGroup::Native(group) if !group.was_joined() => {
            GroupStateAndType { state: "Empty", is_classic: true, protocol_type: String::new() }
        }
        CurrentGroup::Native(group) => {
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

/// Handles a `ListGroups` request. It lists only the groups that this node coordinates, because
/// clients query every broker.
pub(crate) async fn list(
    client: &Client,
    _: i16,
    request: list_groups::Request,
) -> list_groups::Response {
    let mut groups = Vec::new();
    let may_list_all = client.permissions().may_cluster(Operation::Describe);
    let is_visible = |name: &str| may_list_all || client.may_describe(ResourceKind::Group, name);
    let coordinated = client.broker().groups().coordinated_groups().into_iter();
    for name in coordinated.filter(|name| is_visible(name.as_str())) {
        let group = match client.broker().groups().current_group(&name).await {
            Ok(group) => group,
            // A partial list would look complete to the client.
            Err(ClassicError::Failed(error)) if errors::is_temporary(error.kind) => {
                let error_code = errors::of_coordinator(&error).0;
                return list_groups::Response { error_code, ..Default::default() };
            }
            // The group was deleted in the meantime, or another node coordinates it now.
            Err(_) => continue,
        };
        let GroupStateAndType { state, is_classic, protocol_type } = state_and_type(&group);
        let kind = if is_classic { "classic" } else { CONSUMER };
        groups.push(list_groups::ListedGroup {
            group_id: name.to_string(),
            protocol_type,
            group_state: state.to_owned(),
            group_type: kind.to_owned(),
        });
    }
    groups.extend(share::groups::list(client).filter(|group| is_visible(&group.group_id)));
    let matches_filter = |filter: &[String], value: &str| {
        filter.is_empty() || filter.iter().any(|it| it.eq_ignore_ascii_case(value))
    };
    groups.retain(|group| {
        matches_filter(&request.states_filter, &group.group_state)
            && matches_filter(&request.types_filter, &group.group_type)
    });
    list_groups::Response { groups, ..Default::default() }
}

/// Handles a `DescribeGroups` request.
pub(crate) async fn describe(
    client: &Client,
    version: i16,
    request: describe_groups::Request,
) -> describe_groups::Response {
    let include_operations = request.include_authorized_operations;
    let mut groups = Vec::new();
    for name in request.groups {
        let mut described = describe_groups::DescribedGroup {
            group_id: name.clone(),
            group_state: "Dead".to_owned(),
            ..Default::default()
        };
        match group_snapshot(client, &name).await {
            Ok(group) => {
                let summary = state_and_type(&group);
                described.group_state = summary.state.to_owned();
                described.protocol_type = summary.protocol_type;
                (described.protocol_data, described.members) = describe_members(client, &group);
            }
            // Before version 6, an unknown group is reported in state `Dead` without an error.
            Err(ErrorCode::GROUP_ID_NOT_FOUND) if version < 6 => {}
            Err(error) => {
                described.error_code = error.0;
                described.error_message = Some(format!("group {name} cannot be described"));
            }
        }
        if described.error_code == 0 {
            described.authorized_operations = client.group_operations(include_operations, &name);
        }
        groups.push(described);
    }
    describe_groups::Response { groups, ..Default::default() }
}

async fn group_snapshot(client: &Client, name: &str) -> Result<CurrentGroup, ErrorCode> {
    let group = client
        .broker()
        .groups()
        .current_group(&client.authorize_group(name, Operation::Describe)?)
        .await;
    group.map_err(|error| match &error {
        ClassicError::Failed(cause) if cause.kind == ErrorKind::UnknownGroup => {
            ErrorCode::GROUP_ID_NOT_FOUND
        }
        ClassicError::NotCoordinator
        | ClassicError::Refused(_)
        | ClassicError::StaleEpoch
        | ClassicError::Failed(_) => errors::of_group(&error),
    })
}

fn describe_members(
    client: &Client,
    group: &CurrentGroup,
) -> (String, Vec<describe_groups::DescribedGroupMember>) {
    match group {
        CurrentGroup::Classic { group, .. } => {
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
        CurrentGroup::Native(group) if !group.was_joined() => (String::new(), Vec::new()),
        CurrentGroup::Native(group) => {
            let member = |(id, member): (&server_core::coordinator::MemberId, &Member)| {
                let spec = member.spec();
                describe_groups::DescribedGroupMember {
                    member_id: id.to_string(),
                    group_instance_id: spec.instance.as_ref().map(ToString::to_string),
                    client_id: spec.client.clone(),
                    client_host: client_host(member),
                    member_assignment: encode_assignment(&visible_by_topic(client, member.owned())),
                    ..Default::default()
                }
            };
            (assignor_name(group), group.members().map(member).collect())
        }
    }
}

/// Rewrites a classic consumer's subscription and assignment without the topics that the client may
/// not describe.
fn hide_topics(client: &Client, metadata: &mut Bytes, assignment: &mut Bytes) {
    let permissions = client.permissions();
    let is_visible =
        |topic: &String| permissions.may(Operation::Describe, ResourceKind::Topic, topic);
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
fn client_host(member: &Member) -> String {
    member_host(member.spec()).map_or_else(String::new, |host| format!("/{host}"))
}

fn assignor_name(group: &Group) -> String {
    group.basis().map_or_default(|basis| basis.assignor).name().to_owned()
}

/// Groups partitions by topic, without the topics that the client may not describe.
fn visible_by_topic(client: &Client, partitions: &Partitions) -> Vec<(String, Vec<i32>)> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for topic_partition in partitions {
        let number = i32::try_from(topic_partition.partition.0).unwrap_or(i32::MAX);
        topics.entry(topic_partition.topic.to_string()).or_default().push(number);
    }
    topics
        .into_iter()
        .filter(|(topic, _)| client.may_describe(ResourceKind::Topic, topic))
        .collect()
}

/// Handles a `ConsumerGroupDescribe` request for groups with server-side assignment. Clients use
/// `DescribeGroups` for classic groups.
pub(crate) async fn describe_consumer(
    client: &Client,
    _: i16,
    request: consumer_group_describe::Request,
) -> consumer_group_describe::Response {
    let include_operations = request.include_authorized_operations;
    let mut groups = Vec::new();
    for name in request.group_ids {
        let mut described = consumer_group_describe::DescribedGroup {
            group_id: name.clone(),
            ..Default::default()
        };
        match group_snapshot(client, &name).await {
            Ok(CurrentGroup::Native(group)) if group.was_joined() => {
                fill_description(client, &group, &mut described);
                described.authorized_operations =
                    client.group_operations(include_operations, &name);
            }
            Ok(CurrentGroup::Native(_) | CurrentGroup::Classic { .. }) => {
                described.error_code = ErrorCode::GROUP_ID_NOT_FOUND.0;
                described.error_message = Some(format!("group {name} is a classic group"));
            }
            Err(error) => described.error_code = error.0,
        }
        groups.push(described);
    }
    consumer_group_describe::Response { groups, ..Default::default() }
}

fn fill_description(
    client: &Client,
    group: &Group,
    described: &mut consumer_group_describe::DescribedGroup,
) {
    use consumer_group_describe::{Assignment, TopicPartitions};
    let image = client.broker().cluster().metadata();
    let assignment = |partitions: &Partitions| {
        let topics = visible_by_topic(client, partitions).into_iter().map(|(name, partitions)| {
            let id =
                lookup::topic(&image, &name, uuid::Uuid::nil()).map(|resolved| resolved.topic.id);
            TopicPartitions { topic_id: id.unwrap_or_default(), topic_name: name, partitions }
        });
        Assignment { topic_partitions: topics.collect() }
    };
    let epoch = |epoch: u32| i32::try_from(epoch.max(FIRST_EPOCH)).unwrap_or(i32::MAX);
    let member = |(id, member): (&server_core::coordinator::MemberId, &Member)| {
        let spec = member.spec();
        let topics = spec.subscription.named().into_iter().flatten().map(ToString::to_string);
        let topics =
            topics.filter(|topic| client.may_describe(ResourceKind::Topic, topic)).collect();
        consumer_group_describe::Member {
            member_id: id.to_string(),
            instance_id: spec.instance.as_ref().map(ToString::to_string),
            member_epoch: epoch(member.epoch()),
            client_id: spec.client.clone(),
            client_host: client_host(member),
            subscribed_topic_names: topics,
            subscribed_topic_regex: spec.subscription.pattern().map(|it| it.as_str().to_owned()),
            assignment: assignment(member.owned()),
            target_assignment: assignment(member.target()),
            member_type: 1,
            ..Default::default()
        }
    };
    native_state(group.state()).clone_into(&mut described.group_state);
    described.group_epoch = epoch(group.generation());
    described.assignment_epoch = epoch(group.generation());
    described.assignor_name = assignor_name(group);
    described.members = group.members().map(member).collect();
}

/// Handles a `DeleteGroups` request.
pub(crate) async fn delete(
    client: &Client,
    _: i16,
    request: delete_groups::Request,
) -> delete_groups::Response {
    let mut results = Vec::new();
    for name in request.groups_names {
        let result = match client.authorize_group(&name, Operation::Delete) {
            Ok(group) if client.broker().cluster().metadata().has_queue(&name) => {
                share::groups::delete(client, &group).await.map_err(|(code, _)| code)
            }
            Ok(group) => {
                let result =
                    client.broker().groups().delete(&group, Instant::now() + DELETE_TIMEOUT).await;
                result.map_err(|error| errors::of_coordinator(&error))
            }
            Err(error) => Err(error),
        };
        let error_code = result.err().map_or(0, |error| error.0);
        results.push(delete_groups::DeletableGroupResult { group_id: name, error_code });
    }
    delete_groups::Response { results, ..Default::default() }
}
