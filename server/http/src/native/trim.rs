//! `POST /v1/topics/{topic}/partitions/{partition}/trim`.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::records::Incarnation;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicPartition;
use protocol::api::JobsAtRisk;
use serde::{Deserialize, Serialize};
use server_broker::LogEnds;
use server_core::error::Error;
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
    /// After a trim, the scheduled jobs that it has removed. Absent if there are none.
    #[serde(skip_serializing_if = "JobsAtRisk::is_none")]
    #[schema(required = false)]
    scheduled_lost: JobsAtRisk,
}

impl Ends {
    /// Converts the offsets that the partition's leader reported.
    pub(super) fn from_log_ends(ends: LogEnds) -> Self {
        Self {
            log_start_offset: ends.log_start,
            high_watermark: ends.high_watermark,
            scheduled_lost: JobsAtRisk::default(),
        }
    }
}

/// Advances a partition's log start offset, which makes earlier records unreadable.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/partitions/{partition}/trim", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        TimeParams
    ),
    request_body = Trim,
    responses((status = 200, description = "The partition's start and end offsets after the trim", body = Ends))
)]
pub(super) async fn trim(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Trim { offset, topic_id }): JsonBody<Trim>,
) -> Result<Json<Ends>, Error> {
    let below = [(TopicPartition::new(topic.clone(), partition), offset)].into();
    // The trim itself reports an invalid request.
    let at_risk = state.broker.queues().at_risk_below(below, None).await;
    let deadline = state.deadline(query.timeout_ms)?;
    Incarnation::check(&state, &topic, topic_id)?;
    let tail = state.broker.replicas().trim(&topic, partition, offset, deadline).await?;
    let scheduled_lost = at_risk.unwrap_or(JobsAtRisk::unknown());
    Ok(Json(Ends { scheduled_lost, ..Ends::from_log_ends(tail) }))
}
