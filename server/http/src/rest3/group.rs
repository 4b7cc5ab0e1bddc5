//! `GET /v3/clusters/{cluster}/consumer-groups`, `…/consumer-groups/{group}`, its `consumers` and
//! their `assignments`.

use super::link::{Links, List};
use crate::auth::RequestPrincipal;
use crate::extract::{GroupPath, NamedPathParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::GroupStatus;
use protocol::api::{GroupSummary, GroupView, MemberView, PlaceView};
use protocol::path::segment;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};
use server_core::security::ResourceKind;

/// The fields of a consumer group that v3 returns, both in a list and individually.
struct GroupFields<'a> {
    name: &'a str,
    state: &'a str,
    assignor: &'a str,
    coordinator: u64,
    is_simple: bool,
}

impl<'a> From<&'a GroupSummary> for GroupFields<'a> {
    fn from(summary: &'a GroupSummary) -> Self {
        Self {
            name: &summary.group,
            state: &summary.state,
            assignor: &summary.assignor,
            coordinator: summary.coordinator,
            is_simple: false,
        }
    }
}

impl<'a> From<&'a GroupView> for GroupFields<'a> {
    fn from(view: &'a GroupView) -> Self {
        Self {
            name: &view.group,
            state: &view.state,
            assignor: &view.assignor,
            coordinator: view.coordinator,
            is_simple: view.members.iter().any(|member| !member.manual.is_empty()),
        }
    }
}

/// Maps a group state to Kafka's name for it.
fn kafka_state(state: &str) -> &'static str {
    match GroupStatus::parse(state) {
        GroupStatus::Empty => "EMPTY",
        GroupStatus::Assigning => "PREPARING_REBALANCE",
        GroupStatus::Reconciling => "COMPLETING_REBALANCE",
        GroupStatus::Stable => "STABLE",
        GroupStatus::Dead => "DEAD",
        GroupStatus::Unknown => "UNKNOWN",
    }
}

/// Returns the path of a group, relative to its cluster.
pub(super) fn group_path(group: &str) -> String {
    format!("/consumer-groups/{}", segment(group))
}

fn group_resource(links: &Links, group: &GroupFields<'_>) -> Value {
    let subpath = group_path(group.name);
    let fields = json!({
        "consumer_group_id": group.name,
        "is_simple": group.is_simple,
        "partition_assignor": group.assignor,
        "state": kafka_state(group.state),
        "type": "CONSUMER",
        "is_mixed_consumer_group": false,
        "coordinator": links.related(&format!("/brokers/{}", group.coordinator)),
        "consumers": links.related(&format!("{subpath}/consumers")),
        "lag_summary": links.related(&format!("{subpath}/lag-summary")),
    });
    links.resource("KafkaConsumerGroup", &subpath, fields)
}

fn consumer_resource(links: &Links, group: &str, member: &MemberView) -> Value {
    let subpath = format!("{}/consumers/{}", group_path(group), segment(&member.member_id));
    let fields = json!({
        "consumer_group_id": group,
        "consumer_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "assignments": links.related(&format!("{subpath}/assignments")),
    });
    links.resource("KafkaConsumer", &subpath, fields)
}

fn assignment_resource(links: &Links, group: &str, member: &str, assigned: &PlaceView) -> Value {
    let PlaceView { topic, partition } = assigned;
    let subpath = format!(
        "{}/consumers/{}/assignments/{topic}/partitions/{partition}",
        group_path(group),
        segment(member)
    );
    let fields = json!({
        "consumer_group_id": group,
        "consumer_id": member,
        "topic_name": topic,
        "partition_id": partition,
        "partition": links.related(&format!("/topics/{topic}/partitions/{partition}")),
        "lag": links.related(&format!("{}/lags/{topic}/partitions/{partition}", group_path(group))),
    });
    links.resource("KafkaConsumerAssignment", &subpath, fields)
}

fn find_member<'a>(view: &'a GroupView, params: &NamedPathParams) -> Result<&'a MemberView, Error> {
    let id = params.get("consumer")?;
    view.members.iter().find(|member| member.member_id == id).ok_or_else(|| {
        let message = format!("group {} has no consumer {id:?}", view.group);
        Error::new(ErrorKind::UnknownMember, message)
    })
}

/// Lists the consumer groups.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    responses((status = 200, description = "A KafkaConsumerGroupList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
) -> Result<Json<List>, Error> {
    let mut groups = state.broker.groups().list().await?;
    groups.retain(|group| principal.sees(ResourceKind::Group, &group.group));
    let resources =
        groups.iter().map(|group| group_resource(&links, &group.into())).collect::<Vec<_>>();
    Ok(Json(links.list("KafkaConsumerGroupList", "/consumer-groups", resources)))
}

/// Describes a consumer group.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
    ),
    responses((status = 200, description = "A KafkaConsumerGroup", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    GroupPath(group): GroupPath,
) -> Result<Json<Value>, Error> {
    let view = principal.describe_group(&state, &group).await?;
    Ok(Json(group_resource(&links, &(&view).into())))
}

/// Lists the consumers of a group.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}/consumers", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
    ),
    responses((status = 200, description = "A KafkaConsumerList", body = Value))
)]
pub(super) async fn consumers(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    GroupPath(group): GroupPath,
) -> Result<Json<List>, Error> {
    let view = principal.describe_group(&state, &group).await?;
    let resources: Vec<Value> =
        view.members.iter().map(|member| consumer_resource(&links, &view.group, member)).collect();
    let subpath = format!("{}/consumers", group_path(&view.group));
    Ok(Json(links.list("KafkaConsumerList", &subpath, resources)))
}

/// Describes a consumer of a group.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}/consumers/{consumer}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
        ("consumer" = String, Path, description = "The consumer"),
    ),
    responses((status = 200, description = "A KafkaConsumer", body = Value))
)]
pub(super) async fn show_consumer(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    params: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let view = principal.describe_group(&state, &params.group()?).await?;
    Ok(Json(consumer_resource(&links, &view.group, find_member(&view, &params)?)))
}

/// Lists the partitions assigned to a consumer.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}/consumers/{consumer}/assignments",
    tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
        ("consumer" = String, Path, description = "The consumer"),
    ),
    responses((status = 200, description = "A KafkaConsumerAssignmentList", body = Value))
)]
pub(super) async fn assignments(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    params: NamedPathParams,
) -> Result<Json<List>, Error> {
    let view = principal.describe_group(&state, &params.group()?).await?;
    let group = &view.group;
    let member = find_member(&view, &params)?;
    let assigned = member.assigned.iter();
    let resources: Vec<Value> = assigned
        .map(|partition| assignment_resource(&links, group, &member.member_id, partition))
        .collect();
    let subpath =
        format!("{}/consumers/{}/assignments", group_path(group), segment(&member.member_id));
    Ok(Json(links.list("KafkaConsumerAssignmentList", &subpath, resources)))
}

/// Describes one partition assigned to a consumer.
#[openapi_macros::operation(
    get,
    path = "/v3/clusters/{cluster}/consumer-groups/{group}/consumers/{consumer}/assignments/{topic}/partitions/{partition}",
    tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
        ("consumer" = String, Path, description = "The consumer"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "A KafkaConsumerAssignment", body = Value))
)]
pub(super) async fn show_assignment(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    params: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let topic = params.topic()?;
    let partition = params.partition()?;
    let view = principal.describe_group(&state, &params.group()?).await?;
    let member = find_member(&view, &params)?;
    let requested = PlaceView { topic: topic.to_string(), partition: partition.0 };
    if !member.assigned.contains(&requested) {
        let message = format!("consumer {} is not assigned {topic}-{partition}", member.member_id);
        return Err(Error::new(ErrorKind::UnknownPartition, message));
    }
    Ok(Json(assignment_resource(&links, &view.group, &member.member_id, &requested)))
}
