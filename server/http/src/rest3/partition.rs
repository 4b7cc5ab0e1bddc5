//! `GET /v3/clusters/{cluster}/topics/{topic}/partitions` and `…/partitions/{partition}`.

use super::link::{Links, List};
use crate::extract::{PartitionPath, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::PartitionView;
use protocol::{PartitionId, TopicName};
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

/// Returns the description of one partition of a topic.
pub(super) async fn find_partition(
    state: &HttpState,
    topic: &TopicName,
    partition: PartitionId,
) -> Result<PartitionView, Error> {
    let partitions = state.broker.census().describe(topic).await?.partitions;
    let found = partitions.into_iter().find(|view| view.partition == partition.0);
    found.ok_or_else(|| {
        let message = format!("topic {topic} has no partition {partition}");
        Error::new(ErrorKind::UnknownPartition, message)
    })
}

fn partition_resource(links: &Links, topic: &TopicName, view: &PartitionView) -> Value {
    let subpath = format!("/topics/{topic}/partitions/{}", view.partition);
    let mut fields = json!({
        "topic_name": topic.as_str(),
        "partition_id": view.partition,
        "replicas": links.related(&format!("{subpath}/replicas")),
        "reassignment": links.related(&format!("{subpath}/reassignment")),
    });
    if let (Some(leader), Value::Object(fields)) = (view.leader, &mut fields) {
        let leader = links.related(&format!("{subpath}/replicas/{leader}"));
        fields.insert("leader".to_owned(), leader);
    }
    links.resource("KafkaPartition", &subpath, fields)
}

/// Lists the partitions of a topic.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
    ),
    responses((status = 200, description = "A KafkaPartitionList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    TopicPath(topic): TopicPath,
) -> Result<Json<List>, Error> {
    let partitions = state.broker.census().describe(&topic).await?.partitions;
    let resources =
        partitions.iter().map(|view| partition_resource(&links, &topic, view)).collect::<Vec<_>>();
    Ok(Json(links.list("KafkaPartitionList", &format!("/topics/{topic}/partitions"), resources)))
}

/// Describes a partition.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions/{partition}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "A KafkaPartition", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    PartitionPath(topic, partition): PartitionPath,
) -> Result<Json<Value>, Error> {
    Ok(Json(partition_resource(&links, &topic, &find_partition(&state, &topic, partition).await?)))
}
