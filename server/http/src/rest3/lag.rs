//! `GET /v3/clusters/{cluster}/consumer-groups/{group}/lag-summary`, `…/lags` and
//! `…/lags/{topic}/partitions/{partition}`.

use super::group::group_path;
use super::link::{Links, List};
use crate::auth::RequestPrincipal;
use crate::extract::{GroupPath, NamedPathParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{GroupView, LagView, MemberView};
use protocol::path::segment;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

/// Returns the member that reads a partition.
fn find_owner<'a>(view: &'a GroupView, lag: &LagView) -> Option<&'a MemberView> {
    let id = lag.member_id.as_ref()?;
    view.members.iter().find(|member| member.member_id == *id)
}

fn lag_resource(links: &Links, view: &GroupView, lag: &LagView) -> Value {
    let LagView { topic, partition, .. } = lag;
    let subpath = format!("{}/lags/{topic}/partitions/{partition}", group_path(&view.group));
    let owner = find_owner(view, lag);
    let fields = json!({
        "consumer_group_id": view.group,
        "topic_name": topic,
        "partition_id": partition,
        "current_offset": lag.committed.unwrap_or(0),
        "log_end_offset": lag.log_end.unwrap_or(0),
        "lag": lag.lag.unwrap_or(0),
        "consumer_id": owner.map_or("", |member| &member.member_id),
        "instance_id": owner.and_then(|member| member.instance_id.as_deref()),
        "client_id": owner.map_or("", |member| &member.client_id),
    });
    links.resource("KafkaConsumerLag", &subpath, fields)
}

/// Returns a group's maximum and total lag.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}/lag-summary", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
    ),
    responses((status = 200, description = "A KafkaConsumerGroupLagSummary", body = Value))
)]
pub(super) async fn summary(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    GroupPath(group): GroupPath,
) -> Result<Json<Value>, Error> {
    let view = principal.describe_group(&state, &group).await?;
    let max_lag = view.offsets.iter().max_by_key(|lag| lag.lag.unwrap_or(0)).ok_or_else(|| {
        let message = format!("group {group} has no lag because it has not read any partition");
        Error::new(ErrorKind::UnknownPartition, message)
    })?;
    let LagView { topic, partition, .. } = max_lag;
    let subpath = group_path(&view.group);
    let owner = find_owner(&view, max_lag);
    let id = owner.map_or("", |member| &member.member_id);
    let fields = json!({
        "consumer_group_id": view.group,
        "max_lag_consumer_id": id,
        "max_lag_instance_id": owner.and_then(|member| member.instance_id.as_deref()),
        "max_lag_client_id": owner.map_or("", |member| &member.client_id),
        "max_lag_topic_name": topic,
        "max_lag_partition_id": partition,
        "max_lag": max_lag.lag.unwrap_or(0),
        "total_lag": view.lag,
        "max_lag_consumer": links.related(&format!("{subpath}/consumers/{}", segment(id))),
        "max_lag_partition": links.related(&format!("/topics/{topic}/partitions/{partition}")),
    });
    let subpath = format!("{subpath}/lag-summary");
    Ok(Json(links.resource("KafkaConsumerGroupLagSummary", &subpath, fields)))
}

/// Lists a group's lag in each partition.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/consumer-groups/{group}/lags", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
    ),
    responses((status = 200, description = "A KafkaConsumerLagList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    GroupPath(group): GroupPath,
) -> Result<Json<List>, Error> {
    let view = principal.describe_group(&state, &group).await?;
    let resources: Vec<Value> =
        view.offsets.iter().map(|lag| lag_resource(&links, &view, lag)).collect();
    let subpath = format!("{}/lags", group_path(&view.group));
    Ok(Json(links.list("KafkaConsumerLagList", &subpath, resources)))
}

/// Returns a group's lag in one partition.
#[openapi_macros::operation(
    get,
    path = "/v3/clusters/{cluster}/consumer-groups/{group}/lags/{topic}/partitions/{partition}",
    tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("group" = String, Path, description = "The group"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "A KafkaConsumerLag", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    links: Links,
    params: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let topic = params.topic()?;
    let partition = params.partition()?;
    let view = principal.describe_group(&state, &params.group()?).await?;
    let mut lags = view.offsets.iter();
    let lag = lags.find(|lag| lag.topic == topic.as_str() && lag.partition == partition.0);
    let lag = lag.ok_or_else(|| {
        let message = format!("group {} does not read {topic}-{partition}", view.group);
        Error::new(ErrorKind::UnknownPartition, message)
    })?;
    Ok(Json(lag_resource(&links, &view, lag)))
}
