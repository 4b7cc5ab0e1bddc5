//! `POST /v1/cluster/recovery`: partitions that lost their majority for good.

use super::topic::TimeParams;
use crate::error::{Error, ErrorKind};
use crate::http::document::Document;
use crate::http::extract::QueryParams;
use crate::http::response::in_body;
use crate::http::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::RecoveryView;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

/// Brokers that never come back.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Losses {
    /// The ids of the lost brokers.
    #[serde(default)]
    lost: Vec<u64>,
    /// The identity of the cluster, which confirms it. Without it the answer says what would happen, and nothing does.
    #[serde(default)]
    cluster_id: Option<Uuid>,
}

/// Has partitions go on that lost their majority for good.
///
/// Of each such partition the replica that has most goes on alone, and others join it. Records that only the lost brokers
/// had are lost. The lost brokers are removed, so that they cannot come back and elect each other. 409 if one of them answers.
#[utoipa::path(
    post, path = "/v1/cluster/recovery", tag = "cluster", params(TimeParams), request_body = Losses,
    responses((status = 200, description = "What goes on, or would", body = RecoveryView))
)]
pub(super) async fn recover(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(Losses { lost, cluster_id }): Document<Losses>,
) -> Result<Json<RecoveryView>, Error> {
    let (cluster, lost) =
        (state.broker.cluster(), lost.into_iter().map(NodeId).collect::<Vec<_>>());
    let Some(confirmed) = cluster_id else {
        return cluster.plan_recovery(&lost).await.map(|plan| Json(plan.view)).map_err(in_body);
    };
    let here = cluster.metadata().cluster();
    if confirmed != here {
        let message = format!("this is cluster {here}, not {confirmed}");
        return Err(in_body(Error::new(ErrorKind::PolicyViolation, message)));
    }
    let deadline = state.deadline(asks.timeout_ms)?;
    cluster.recover(&lost, deadline).await.map(Json).map_err(in_body)
}
