//! `POST /v1/cluster/recovery`: recovery of partitions that have permanently lost their quorum.

use super::topic::TimeParams;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::RecoveryView;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use utoipa::ToSchema;
use uuid::Uuid;

/// A recovery request, which lists the permanently lost brokers.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Losses {
    /// The ids of the lost brokers.
    #[serde(default)]
    lost: Vec<u64>,
    /// The cluster id, as confirmation. If omitted, the request is a dry run that only reports the
    /// plan.
    #[serde(default)]
    cluster_id: Option<Uuid>,
}

/// Recovers partitions that have permanently lost their quorum.
///
/// Each affected partition continues from its most up-to-date surviving replica, and other replicas
/// then join it. Records that existed only on the lost brokers are lost. The lost brokers are
/// removed from the cluster, so that they cannot return and elect a leader among themselves. Fails
/// with 409 if any of them responds.
#[utoipa::path(
    post, path = "/v1/cluster/recovery", tag = "cluster", params(TimeParams), request_body = Losses,
    responses((status = 200, description = "The partitions that were recovered, or would be in a dry run", body = RecoveryView))
)]
pub(super) async fn recover(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Losses { lost, cluster_id }): JsonBody<Losses>,
) -> Result<Json<RecoveryView>, Error> {
    let cluster = state.broker.cluster();
    let lost = lost.into_iter().map(NodeId).collect::<Vec<_>>();
    let Some(confirmed) = cluster_id else {
        return cluster
            .plan_recovery(&lost)
            .await
            .map(|plan| Json(plan.view))
            .map_err(as_body_error);
    };
    let actual = cluster.metadata().cluster();
    if confirmed != actual {
        let message = format!("this is cluster {actual}, not {confirmed}");
        return Err(as_body_error(Error::new(ErrorKind::PolicyViolation, message)));
    }
    let deadline = state.deadline(query.timeout_ms)?;
    cluster.recover(&lost, deadline).await.map(Json).map_err(as_body_error)
}
