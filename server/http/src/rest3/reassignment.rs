//! `GET …/reassignment`: partitions whose replicas are being moved.

use super::link::{Links, List};
use crate::extract::{PartitionPath, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::MoveView;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

fn reassignment_resource(links: &Links, reassignment: &MoveView) -> Option<Value> {
    let topic = reassignment.topic.as_ref()?;
    let partition = reassignment.partition?;
    let difference = |brokers: &[u64], others: &[u64]| -> Vec<u64> {
        brokers.iter().filter(|id| !others.contains(id)).copied().collect()
    };
    let subpath = format!("/topics/{topic}/partitions/{partition}");
    let fields = json!({
        "topic_name": topic,
        "partition_id": partition,
        "adding_replicas": difference(&reassignment.to, &reassignment.from),
        "removing_replicas": difference(&reassignment.from, &reassignment.to),
        "replicas": links.related(&format!("{subpath}/replicas")),
    });
    Some(links.resource("KafkaReassignment", &format!("{subpath}/reassignment"), fields))
}

async fn reassignments(state: &HttpState, links: &Links, topic: Option<&str>) -> Vec<Value> {
    let mut moves = state.broker.moves().moves().await;
    moves.retain(|reassignment| topic.is_none() || reassignment.topic.as_deref() == topic);
    moves.iter().filter_map(|reassignment| reassignment_resource(links, reassignment)).collect()
}

/// Lists the partitions of all topics whose replicas are being moved.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/-/partitions/-/reassignment", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    responses((status = 200, description = "A KafkaReassignmentList", body = Value))
)]
pub(super) async fn list_all(State(state): State<HttpState>, links: Links) -> Json<List> {
    let resources = reassignments(&state, &links, None).await;
    Json(links.list("KafkaReassignmentList", "/topics/-/partitions/-/reassignment", resources))
}

/// Lists the partitions of a topic whose replicas are being moved.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions/-/reassignment", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    responses((status = 200, description = "A KafkaReassignmentList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
) -> Result<Json<List>, Error> {
    state.broker.cluster().lookup(&topic)?;
    let resources = reassignments(&state, &links, Some(topic.as_str())).await;
    let subpath = format!("/topics/{topic}/partitions/-/reassignment");
    Ok(Json(links.list("KafkaReassignmentList", &subpath, resources)))
}

/// Describes the reassignment of a partition; 404 if none is in progress.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions/{partition}/reassignment", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "A KafkaReassignment", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    PartitionPath(topic, partition): PartitionPath,
) -> Result<Json<Value>, Error> {
    state.broker.cluster().metadata().partition(&topic, partition)?;
    let resources = reassignments(&state, &links, Some(topic.as_str())).await;
    let found =
        resources.into_iter().find(|resource| resource["partition_id"] == json!(partition.0));
    found.map(Json).ok_or_else(|| {
        Error::new(ErrorKind::NotFound, format!("{topic}-{partition} is not moving"))
    })
}
