//! `GET /v1/tiering`, `POST /v1/cluster/tier-takeover` and
//! `POST /v1/topics/{topic}/partitions/{partition}/discard`.

use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::document::JsonBody;
use crate::extract::{PartitionPath, QueryParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::{TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::security::{Operation, ResourceKind};
use server_core::tier::{DiscardedOffsets, PartitionTierStatus};
use uuid::Uuid;

/// The topic to look at.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TieringParams {
    /// The topic. Defaults to all.
    #[param(example = "orders")]
    topic: Option<String>,
}

/// The state of tiered storage.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TieringView {
    /// Whether the responding node has a tier location.
    has_location: bool,
    /// The brokers that responded. Empty if the selected topic is not tiered, or the cluster has
    /// never used a location.
    nodes: Vec<NodeTiering>,
}

/// The state of tiered storage on one broker. The counters start with the broker, and require
/// Describe on the cluster.
#[derive(Debug, Serialize, ToSchema)]
struct NodeTiering {
    /// The id of the broker.
    node: u64,
    /// Why the broker cannot use the location, or null.
    error: Option<String>,
    /// The bytes written to the location.
    uploaded_bytes: Option<u64>,
    /// The bytes read from the location.
    downloaded_bytes: Option<u64>,
    /// The number of failed requests to the location.
    failed_requests: Option<u64>,
    /// The number of objects deleted from the location.
    deleted_objects: Option<u64>,
    /// The size of the unused objects that the last sweep has left in the location.
    undeleted_bytes: Option<u64>,
    /// Why the last sweep has failed, or null.
    deletion_error: Option<String>,
    /// The tiered partitions that the broker leads.
    partitions: Vec<PartitionTierStatus>,
}

/// A request to give up unreadable records.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Discard {
    /// An offset that cannot be read.
    offset: u64,
    /// Whether to discard offsets that may still exist, such as those of an archived object or a
    /// stopped broker, and to abort transactions whose outcome is lost.
    #[serde(default)]
    force: bool,
}

/// A request to take over the tier location.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TierTakeover {
    /// The cluster id, as confirmation.
    cluster_id: Uuid,
}

/// The result of a takeover.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TierTakenOver {
    /// False if the cluster already owned the location.
    changed: bool,
}

/// The offsets that readers skip from now on.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Discarded {
    /// The first discarded offset.
    first_offset: u64,
    /// The last discarded offset. It is below the first if the lost entries had no records.
    last_offset: u64,
    /// The discarded ranges. There are several if the entries included repacked records.
    offsets: Vec<DiscardedOffsets>,
    /// The other consequences, such as aborted transactions.
    notes: Vec<String>,
}

/// Returns the state of tiered storage.
///
/// Queries every broker, and lists the partitions of the topics that the caller may describe.
/// Without Describe on the cluster, only the leaders of those partitions are listed.
#[openapi_macros::operation(
    get, path = "/v1/tiering", tag = "cluster", params(TieringParams),
    responses((status = 200, description = "The tiered partitions, by leader", body = TieringView))
)]
pub(super) async fn status(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TieringParams>,
) -> Result<Json<TieringView>, Error> {
    let tiering = state.broker.tiering();
    let mut view = TieringView { has_location: tiering.has_store(), nodes: Vec::new() };
    let is_selected = |topic: &str| {
        query.topic.as_deref().is_none_or(|it| it == topic)
            && principal.sees(ResourceKind::Topic, topic)
    };
    if let Some(name) = query.topic.as_deref() {
        let image = state.broker.cluster().metadata();
        let is_tiered =
            image.topic(&TopicName::new(name)?).is_ok_and(|topic| topic.settings.is_tiered());
        if !is_tiered || !is_selected(name) {
            return Ok(Json(view));
        }
    }
    let sees_cluster = principal.may_cluster(Operation::Describe);
    for mut status in tiering.cluster_status().await {
        status.partitions.retain(|it| is_selected(&it.topic));
        if sees_cluster || !status.partitions.is_empty() {
            view.nodes.push(NodeTiering {
                node: status.node,
                error: status.error.map(String::from),
                uploaded_bytes: sees_cluster.then_some(status.uploaded_bytes),
                downloaded_bytes: sees_cluster.then_some(status.downloaded_bytes),
                failed_requests: sees_cluster.then_some(status.failed_requests),
                deleted_objects: sees_cluster.then_some(status.deleted_objects),
                undeleted_bytes: sees_cluster.then_some(status.undeleted_bytes),
                deletion_error: status.deletion_error.filter(|_| sees_cluster),
                partitions: status.partitions,
            });
        }
    }
    Ok(Json(view))
}

/// Gives up records of which no intact copy is left, so that readers skip them.
///
/// Discards the damaged log entries, or the whole block, object or gap of the tier, at the offset.
/// This cannot be undone. Fails with 409 if the offset is readable.
#[openapi_macros::operation(
    post, path = "/v1/topics/{topic}/partitions/{partition}/discard", tag = "records",
    params(
        TopicPath,
        ("partition" = u32, Path, description = "The partition"),
        TimeParams
    ),
    request_body = Discard,
    responses((status = 200, description = "The discarded offsets", body = Discarded))
)]
pub(super) async fn discard(
    State(state): State<HttpState>,
    PartitionPath(topic, partition): PartitionPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Discard { offset, force }): JsonBody<Discard>,
) -> Result<Json<Discarded>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let at = TopicPartition::new(topic, partition);
    let loss = state.broker.repairs().discard(&at, offset, force, deadline).await?;
    let offsets = loss.offsets.iter();
    let offsets: Vec<_> = offsets
        .map(|it| DiscardedOffsets { first_offset: it.start, last_offset: it.end - 1 })
        .collect();
    let first_offset = offsets.first().map_or(offset.max(1), |it| it.first_offset);
    let last_offset = offsets.last().map_or_else(|| first_offset - 1, |it| it.last_offset);
    Ok(Json(Discarded { first_offset, last_offset, offsets, notes: loss.notes }))
}

/// Makes this cluster the owner of a tier location that a copy of it has used.
///
/// A cluster that was restored from snapshots of its disks, or whose metadata was recovered,
/// uploads and deletes nothing until then. Fails with 409 while another cluster uses the location.
#[openapi_macros::operation(
    post, path = "/v1/cluster/tier-takeover", tag = "cluster", request_body = TierTakeover,
    responses((status = 200, description = "The cluster owns the location", body = TierTakenOver))
)]
pub(super) async fn take_over(
    State(state): State<HttpState>,
    JsonBody(TierTakeover { cluster_id }): JsonBody<TierTakeover>,
) -> Result<Json<TierTakenOver>, Error> {
    super::recovery::check_cluster_id(&state, cluster_id)?;
    Ok(Json(TierTakenOver { changed: Box::pin(state.broker.tiering().take_over()).await? }))
}
