//! `POST /v1/topics/{topic}/partitions/{partition}/trim`.

use super::guard::{GuardParams, Guarded};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{PartitionPath, TopicPath};
use crate::records::Incarnation;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use server_admin::GuardedChange;
use server_broker::{Freshness, LogEnds};
use server_core::error::{Error, ErrorKind};
use uuid::Uuid;

/// A request to trim a partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Trim {
    /// The first offset to keep.
    offset: u64,
    /// The id of the topic that the offset came from. The request fails with 404 if the topic was
    /// recreated since.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
}

/// The start and end offsets of a partition.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Ends {
    /// The first offset that can be read.
    log_start_offset: u64,
    /// The offset after the last committed record.
    high_watermark: u64,
}

impl Ends {
    /// Converts the offsets that the partition's leader reported.
    pub(super) fn from_log_ends(ends: LogEnds) -> Self {
        Self { log_start_offset: ends.log_start, high_watermark: ends.high_watermark }
    }
}

/// Advances a partition's log start offset, which makes earlier records unreadable.
///
/// A dry run returns the unchanged offsets.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/partitions/{partition}/trim", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        GuardParams
    ),
    request_body = Trim,
    responses((status = 200, description = "The partition's start and end offsets after the trim", body = Ends))
)]
pub(super) async fn trim(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    PartitionPath(topic, partition): PartitionPath,
    query: GuardParams,
    JsonBody(Trim { offset, topic_id }): JsonBody<Trim>,
) -> Result<Json<Guarded<Ends>>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let replicas = state.broker.replicas();
    Incarnation::check(&state, &topic, topic_id)?;
    let change =
        GuardedChange::Trim([(TopicPartition::new(topic.clone(), partition), offset)].into());
    let report = query.check(&state, &principal, &[change]).await?;
    Incarnation::check(&state, &topic, topic_id)?;
    if !query.is_dry_run() {
        let ends = replicas.trim(&topic, partition, offset, deadline).await?;
        return Ok(report.with(Ends::from_log_ends(ends)));
    }
    let ends = replicas.stable_ends(&topic, partition, Freshness::Linearizable).await?.ends;
    if offset > ends.high_watermark {
        let message = format!(
            "offset {offset} is beyond the end of {topic}-{partition}, which is {}",
            ends.high_watermark
        );
        let error = Error::new(ErrorKind::OffsetOutOfRange, message);
        return Err(error.with_range(ends.log_start, ends.high_watermark));
    }
    Ok(report.with(Ends::from_log_ends(ends)))
}
