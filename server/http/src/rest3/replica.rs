//! `GET /v3/clusters/{cluster}/topics/{topic}/partitions/{partition}/replicas` and
//! `…/replicas/{broker}`.

use super::link::{Links, List};
use super::partition::find_partition;
use crate::extract::{NamedPathParams, PartitionPath, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicName;
use protocol::api::PartitionView;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

fn replica_resource(links: &Links, topic: &TopicName, view: &PartitionView, broker: u64) -> Value {
    let partition = view.partition;
    let fields = json!({
        "topic_name": topic.as_str(),
        "partition_id": partition,
        "broker_id": broker,
        "is_leader": view.leader == Some(broker),
        "is_in_sync": view.in_sync.contains(&broker),
        "broker": links.related(&format!("/brokers/{broker}")),
    });
    let subpath = format!("/topics/{topic}/partitions/{partition}/replicas/{broker}");
    links.resource("KafkaReplica", &subpath, fields)
}

/// Lists the replicas of a partition.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions/{partition}/replicas", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "A KafkaReplicaList", body = Value))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    links: Links,
    PartitionPath(topic, partition): PartitionPath,
) -> Result<Json<List>, Error> {
    let view = find_partition(&state, &topic, partition).await?;
    let resources = view
        .replicas
        .iter()
        .map(|broker| replica_resource(&links, &topic, &view, *broker))
        .collect::<Vec<_>>();
    let subpath = format!("/topics/{topic}/partitions/{partition}/replicas");
    Ok(Json(links.list("KafkaReplicaList", &subpath, resources)))
}

/// Describes a replica.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/topics/{topic}/partitions/{partition}/replicas/{broker}",
    tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        ("broker" = u64, Path, description = "The broker's id"),
    ),
    responses((status = 200, description = "A KafkaReplica", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    path: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let topic = path.topic()?;
    let partition = path.partition()?;
    let view = find_partition(&state, &topic, partition).await?;
    let id = path.get("broker")?;
    let broker = view.replicas.iter().find(|broker| broker.to_string() == id);
    let broker = broker.ok_or_else(|| {
        let message = format!("broker {id:?} holds no replica of {topic}-{partition}");
        Error::new(ErrorKind::UnknownBroker, message)
    })?;
    Ok(Json(replica_resource(&links, &topic, &view, *broker)))
}
