//! `POST …/positions`, `…/positions/beginning` and `…/positions/end`: seeking a consumer instance.

use super::assignment::Places;
use super::{InstancePath, v2_error};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::records::{check_selection_size, topic_partition, topic_partitions};
use crate::state::HttpState;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::{TopicPartition, timestamp};
use serde::{Deserialize, Serialize};
use server_broker::SeekTo;
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;

/// A request to change an instance's positions.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = V2Positions)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Seek {
    /// The partitions to seek by offset.
    offsets: Vec<ByOffset>,
    /// The partitions to seek by timestamp.
    timestamps: Vec<ByTime>,
}

/// A position given as an offset.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = V2PositionByOffset)]
#[serde(deny_unknown_fields)]
struct ByOffset {
    /// The topic to seek in.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// The next offset to read.
    offset: u64,
    /// Accepted but ignored, as in the REST Proxy.
    #[serde(default)]
    metadata: Option<String>,
}

/// A position at the first record with a given timestamp or a later one.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = V2PositionByTime)]
#[serde(deny_unknown_fields)]
struct ByTime {
    /// The topic to seek in.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// An RFC 3339 timestamp.
    #[schema(example = "2026-11-21T08:00:00Z")]
    timestamp: String,
    /// Accepted but ignored, as in the REST Proxy.
    #[serde(default)]
    metadata: Option<String>,
}

impl Seek {
    fn parse(&self) -> Result<Vec<(TopicPartition, SeekTo)>, Error> {
        check_selection_size(self.offsets.len().saturating_add(self.timestamps.len()))?;
        let by_offset = self.offsets.iter().map(|entry| {
            Ok((topic_partition(&entry.topic, entry.partition)?, SeekTo::Offset(entry.offset)))
        });
        let by_time = self.timestamps.iter().map(|entry| {
            let ms = timestamp::parse(&entry.timestamp).map_err(|reason| {
                let message = format!("timestamp {:?}: {reason}", entry.timestamp);
                Error::new(ErrorKind::InvalidRequest, message)
            })?;
            Ok((topic_partition(&entry.topic, entry.partition)?, SeekTo::Timestamp(ms)))
        });
        by_offset.chain(by_time).collect()
    }
}

async fn apply_seek(
    state: &HttpState,
    principal: &RequestPrincipal,
    path: InstancePath,
    targets: Vec<(TopicPartition, SeekTo)>,
) -> Result<StatusCode, Error> {
    let InstancePath { group, member } = path;
    principal.check_partitions(Operation::Read, targets.iter().map(|(path, _)| path))?;
    state.broker.groups().seek(&group, &member, targets).await.map_err(v2_error)?;
    Ok(StatusCode::NO_CONTENT)
}

fn uniform_targets(request: &Places, to: SeekTo) -> Result<Vec<(TopicPartition, SeekTo)>, Error> {
    Ok(topic_partitions(&request.partitions)?
        .into_iter()
        .map(|partition| (partition, to))
        .collect())
}

/// Seeks an instance to new positions, by offset or by timestamp.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/positions", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    request_body(description = "The new positions", content(
        (Seek = "application/vnd.kafka.v2+json"), (Seek = "application/json"),
    )),
    responses((status = 204, description = "The instance's next records start at the new positions"))
)]
pub(super) async fn seek(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: InstancePath,
    JsonBody(seek): JsonBody<Seek>,
) -> Result<StatusCode, Error> {
    let targets = seek.parse()?;
    apply_seek(&state, &principal, path, targets).await
}

/// Seeks an instance to the beginning of the given partitions.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/positions/beginning", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    request_body(description = "The partitions to seek in", content(
        (Places = "application/vnd.kafka.v2+json"), (Places = "application/json"),
    )),
    responses((status = 204, description = "The instance's next records start at the beginning"))
)]
pub(super) async fn to_beginning(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: InstancePath,
    JsonBody(request): JsonBody<Places>,
) -> Result<StatusCode, Error> {
    let targets = uniform_targets(&request, SeekTo::Beginning)?;
    apply_seek(&state, &principal, path, targets).await
}

/// Seeks an instance to the end of the given partitions.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/positions/end", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    request_body(description = "The partitions to seek in", content(
        (Places = "application/vnd.kafka.v2+json"), (Places = "application/json"),
    )),
    responses((status = 204, description = "The instance reads only records appended from now on"))
)]
pub(super) async fn to_end(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: InstancePath,
    JsonBody(request): JsonBody<Places>,
) -> Result<StatusCode, Error> {
    let targets = uniform_targets(&request, SeekTo::End)?;
    apply_seek(&state, &principal, path, targets).await
}
