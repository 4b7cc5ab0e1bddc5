//! `/v1/queues/{queue}/progress`: the whole progress of a queue, as backups and mirrors copy it.

use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::codec::record::shape::Binary;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::{PartitionPath, QueryParams, QueuePath, TopicPath, body};
use crate::state::HttpState;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use protocol::TopicPartition;
use protocol::api::ProgressStatus;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::queue::CopySource;
use server_core::security::{Operation, ResourceKind};
use uuid::Uuid;

const VERSION_BYTES_MAX: usize = 64;

/// The state of a queue's progress in each available partition.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ProgressStatuses {
    /// The partitions, sorted by topic and number.
    partitions: Vec<ProgressStatus>,
}

/// The query parameters of an import.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ImportParams {
    /// The id of the cluster that has exported the progress.
    source: Uuid,
    /// The `version` that the progress had there before it was exported.
    #[param(max_length = 64)]
    version: Option<String>,
    /// Replaces the progress although workers have received records in this cluster. They must hold
    /// none now.
    rewind: Option<bool>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// The query parameters of an export.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ExportParams {
    /// Fails with 404 unless the topic has this id.
    topic_id: Option<Uuid>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    timeout_ms: Option<u64>,
}

/// Reports whether the progress of a queue has changed, and whether it is a copy.
///
/// Intended for backups and mirrors.
#[openapi_macros::operation(
    get, path = "/v1/queues/{queue}/progress", tag = "queues", params(QueuePath),
    responses((status = 200, description = "The available partitions", body = ProgressStatuses))
)]
pub(super) async fn status(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
) -> Result<Json<ProgressStatuses>, Error> {
    let queues = state.broker.queues();
    let queue = queues.get(name.as_str())?;
    let (_, details) = principal.describe_queue_with_details(&state, &queue).await;
    let statuses = details.into_iter().map(|it| it.progress);
    Ok(Json(ProgressStatuses {
        partitions: statuses.filter(|it| principal.sees(ResourceKind::Topic, &it.topic)).collect(),
    }))
}

/// Exports the state of every record of a queue in one partition.
///
/// Intended for backups and mirrors. The format is opaque, and every later release can import it.
/// The caller also needs `Read` on the topic.
#[openapi_macros::operation(
    get, path = "/v1/queues/{queue}/progress/{topic}/{partition}", tag = "queues",
    params(QueuePath, TopicPath, ("partition" = u32, Path, description = "The partition"), ExportParams),
    responses((status = 200, description = "The progress", content((inline(Binary) = "application/octet-stream"))))
)]
pub(super) async fn export(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<ExportParams>,
) -> Result<Vec<u8>, Error> {
    let queues = state.broker.queues();
    let queue = queues.get(name.as_str())?;
    principal.check_topic(Operation::Read, topic.as_str())?;
    let at = TopicPartition::new(topic, partition);
    let progress = queues.export_progress(&queue, &at, state.deadline(query.timeout_ms)?).await?;
    let id = state.broker.cluster().metadata().topic(&at.topic)?.id;
    if query.topic_id.is_some_and(|expected| expected != id) {
        return Err(Error::new(
            ErrorKind::UnknownTopic,
            format!("topic {} was deleted and created again", at.topic),
        ));
    }
    Ok(progress)
}

/// Replaces the progress of a queue in one partition with an exported one.
///
/// Intended for backups and mirrors, whose partitions have the offsets of their source. Records
/// that were locked are ready again, and those that the partition does not have yet count as
/// unread.
#[openapi_macros::operation(
    put, path = "/v1/queues/{queue}/progress/{topic}/{partition}", tag = "queues",
    params(QueuePath, TopicPath, ("partition" = u32, Path, description = "The partition"), ImportParams),
    request_body(description = "An exported progress", content((inline(Binary) = "application/octet-stream"))),
    responses((status = 204, description = "The progress is replaced"))
)]
pub(super) async fn import(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueuePath(name): QueuePath,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<ImportParams>,
    request: Request,
) -> Result<StatusCode, Error> {
    let queues = state.broker.queues();
    let queue = principal.readable_queue(&state, name.as_str())?;
    let (parts, body) = request.into_parts();
    MediaType::from_content_type(&parts.headers, &[MediaType::Octets])?;
    let progress = body::receive(&state, &parts, body).await?.bytes.to_vec();
    let at = TopicPartition::new(topic, partition);
    let rewinds = query.rewind.unwrap_or(false);
    let deadline = state.deadline(query.timeout_ms)?;
    if query.version.as_ref().is_some_and(|version| version.len() > VERSION_BYTES_MAX) {
        return Err(Error::new(
            ErrorKind::InvalidRequest,
            format!("version has at most {VERSION_BYTES_MAX} bytes"),
        ));
    }
    let source = CopySource { cluster: query.source, version: query.version, interrupted: 0 };
    queues.import_progress(&queue, &at, source, rewinds, progress, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}
