//! `GET /topics/{topic}/partitions`, `…/{partition}` and `…/{partition}/offsets`.

use super::respond;
use crate::derives::ToSchema;
use crate::extract::{PartitionPath, TopicPath};
use crate::state::HttpState;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use protocol::api::PartitionView;
use serde::Serialize;
use server_broker::Freshness;
use server_core::error::{Error, ErrorKind};

/// A partition as the REST Proxy describes it.
#[derive(Serialize, ToSchema)]
#[schema(as = V2Partition)]
#[expect(clippy::struct_field_names, reason = "the fields have v2's names")]
pub(super) struct Partition {
    partition: u32,
    /// The id of the leader, or -1 if there is none.
    leader: i64,
    replicas: Vec<Replica>,
}

/// A replica as the REST Proxy describes it.
#[derive(Serialize, ToSchema)]
#[schema(as = V2Replica)]
struct Replica {
    broker: u64,
    leader: bool,
    in_sync: bool,
}

/// The start and end offsets of a partition.
#[derive(Serialize, ToSchema)]
#[schema(as = V2Ends)]
pub(super) struct Ends {
    beginning_offset: u64,
    end_offset: u64,
}

impl From<PartitionView> for Partition {
    fn from(view: PartitionView) -> Self {
        let PartitionView { partition, leader, replicas, in_sync, .. } = view;
        let replicas = replicas.into_iter().map(|broker| Replica {
            broker,
            leader: leader == Some(broker),
            in_sync: in_sync.contains(&broker),
        });
        let replicas = replicas.collect();
        let leader = leader.and_then(|leader| i64::try_from(leader).ok()).unwrap_or(-1);
        Self { partition, leader, replicas }
    }
}

/// Lists the partitions of a topic.
#[openapi_macros::operation(
    get, path = "/topics/{topic}/partitions", tag = "v2",
    params(TopicPath),
    responses((status = 200, description = "The topic's partitions", content(
        (Vec<Partition> = "application/vnd.kafka.v2+json"), (Vec<Partition> = "application/json"),
    )))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let partitions = state.broker.census().describe(&topic).await?.partitions;
    let partitions: Vec<Partition> = partitions.into_iter().map(Partition::from).collect();
    respond(&headers, &partitions)
}

/// Describes a partition.
#[openapi_macros::operation(
    get, path = "/topics/{topic}/partitions/{partition}", tag = "v2",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "The partition", content(
        (Partition = "application/vnd.kafka.v2+json"), (Partition = "application/json"),
    )))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let partitions = state.broker.census().describe(&topic).await?.partitions;
    let found = partitions.into_iter().find(|view| view.partition == partition.0);
    let found = found.ok_or_else(|| {
        let message = format!("topic {topic} has no partition {partition}");
        Error::new(ErrorKind::UnknownPartition, message)
    })?;
    respond(&headers, &Partition::from(found))
}

/// Returns the start and end offsets of a partition.
#[openapi_macros::operation(
    get, path = "/topics/{topic}/partitions/{partition}/offsets", tag = "v2",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
    ),
    responses((status = 200, description = "The first offset, and the offset after the last record", content(
        (Ends = "application/vnd.kafka.v2+json"), (Ends = "application/json"),
    )))
)]
pub(super) async fn offsets(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let tail = state.broker.replicas().tail(&topic, partition, Freshness::Linearizable).await?;
    let ends = Ends { beginning_offset: tail.log_start, end_offset: tail.high_watermark };
    respond(&headers, &ends)
}
