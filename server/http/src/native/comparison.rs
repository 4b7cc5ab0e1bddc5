//! Diagnoses, compares and repairs the replicas of a log.

use super::topic::TimeParams;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::TopicName;
use protocol::api::{ComparableLogs, ComparisonPage, Diagnosis, ReplicaRepair};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::error::Error;

/// The query parameters that select logs.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LogsParams {
    /// List only the partitions of this topic.
    topic: Option<String>,
}

/// The query parameter that names a log.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct LogParams {
    /// The name of the log: `metadata`, `coordinator n` or `topic-partition`.
    log: String,
}

/// A request to compare one part of a log.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ComparisonRequest {
    /// The name of the log: `metadata`, `coordinator n` or `topic-partition`.
    log: String,
    /// The `next` of the previous response. Omit it in the first request, which also compares the
    /// replicated state.
    from: Option<u64>,
    /// The `until` of the previous response. Defaults to the last stable offset.
    until: Option<u64>,
}

/// A request to repair a log.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RepairRequest {
    /// The name of the log: `coordinator n` or `topic-partition`.
    log: String,
    /// The broker whose replica is kept.
    source: u64,
    /// Replace replicas even if they may have records or state that the source lacks.
    #[serde(default)]
    accept_loss: bool,
}

/// Diagnoses the replicas of a log.
///
/// Names the finding of each replica, the event that Ottla waits for, and the command that would
/// continue without it, with the data that this would give up. It reads no log and changes nothing.
#[openapi_macros::operation(
    get, path = "/v1/cluster/diagnosis", tag = "cluster", params(LogParams),
    responses((status = 200, description = "The state of every replica", body = Diagnosis))
)]
pub(super) async fn diagnose_log(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<LogParams>,
) -> Result<Json<Diagnosis>, Error> {
    state.broker.repairs().diagnose(&query.log).await.map(Json)
}

/// Lists the logs whose replicas can be compared.
#[openapi_macros::operation(
    get, path = "/v1/cluster/comparison", tag = "cluster", params(LogsParams),
    responses((status = 200, description = "The logs with more than one replica", body = ComparableLogs))
)]
pub(super) async fn comparable_logs(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<LogsParams>,
) -> Result<Json<ComparableLogs>, Error> {
    let topic = query.topic.as_deref().map(TopicName::new).transpose()?;
    state.broker.repairs().logs(topic.as_ref()).map(Json)
}

/// Compares the replicas of a log.
///
/// One request reads about 32 MiB on each replica. Repeat it with `from` and `until` while the
/// response has a `next`. A difference makes the cluster unhealthy until it is repaired.
#[openapi_macros::operation(
    post, path = "/v1/cluster/comparison", tag = "cluster", params(TimeParams), request_body = ComparisonRequest,
    responses((status = 200, description = "The result for this part of the log", body = ComparisonPage))
)]
pub(super) async fn compare_replicas(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(body): JsonBody<ComparisonRequest>,
) -> Result<Json<ComparisonPage>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let ComparisonRequest { log, from, until } = body;
    state.broker.repairs().compare(&log, from, until, deadline).await.map(Json)
}

/// Replaces the replicas of a log that differ from the one on a broker.
///
/// Compare the whole log first, because the repair considers only the known differences. It
/// continues after the response, and has ended when neither the health report nor `GET /v1/moves`
/// lists the log.
#[openapi_macros::operation(
    post, path = "/v1/cluster/repair", tag = "cluster", params(TimeParams), request_body = RepairRequest,
    responses((status = 200, description = "The repair has begun", body = ReplicaRepair))
)]
pub(super) async fn repair_replicas(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(body): JsonBody<RepairRequest>,
) -> Result<Json<ReplicaRepair>, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let RepairRequest { log, source, accept_loss } = body;
    state.broker.repairs().repair(&log, NodeId(source), accept_loss, deadline).await.map(Json)
}
