//! `POST /v1/cluster/recovery`: recovery of partitions that have permanently lost their quorum.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::QueryParams;
use crate::extract::document::JsonBody;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{RecoveryRequest, RecoveryView};
use serde::{Deserialize, Serialize};
use server_admin::StoredPartition;
use server_core::error::{Error, ErrorKind};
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
    /// Whether new records may get offsets that the tier location or a deleted replica has used.
    #[serde(default)]
    reuse_offsets: bool,
    /// The only partition or coordinator to recover, such as `orders-3` or `coordinator 2`.
    #[serde(default)]
    partition: Option<String>,
    /// The broker from whose replica `partition` continues. Its other replicas are deleted.
    #[serde(default)]
    from: Option<u64>,
    /// Whether coordinators without a usable replica start again empty. Their groups lose their
    /// offsets, and their unfinished transactions are aborted, even those that are partly
    /// committed.
    #[serde(default)]
    recreate_coordinators: bool,
}

/// A recovery, with the records that only the tier location has. The OpenAPI document calls it a
/// [`RecoveryView`], because generated clients depend on that name.
#[derive(Debug, Serialize)]
pub(super) struct RecoveryResponse {
    #[serde(flatten)]
    report: RecoveryView,
    /// The tiered partitions whose records in the location end after those of the survivor, or
    /// cannot be counted.
    stored: Vec<StoredPartition>,
}

/// Recovers partitions that have permanently lost their quorum.
///
/// Each affected partition continues from its most up-to-date surviving replica, and other replicas
/// then join it. Records that existed only on the lost brokers are lost. The lost brokers are
/// removed from the cluster, so that they cannot return and elect a leader among themselves. Fails
/// with 409 if any of them responds, or if the tier location has records whose offsets would be
/// reused. Damaged and stopped replicas count towards no quorum. A group that cannot be recovered
/// safely is left as it is, and listed in `blocked`.
#[openapi_macros::operation(
    post, path = "/v1/cluster/recovery", tag = "cluster", params(TimeParams), request_body = Losses,
    responses((status = 200, description = "The partitions that were recovered, or would be in a dry run. `stored` also lists the tiered partitions whose location has later records", body = RecoveryView))
)]
pub(super) async fn recover(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(losses): JsonBody<Losses>,
) -> Result<Json<RecoveryResponse>, Error> {
    let repairs = state.broker.repairs();
    if let Some(confirmed) = losses.cluster_id {
        check_cluster_id(&state, confirmed)?;
    }
    let mut request = RecoveryRequest::default();
    request.lost = losses.lost;
    request.partition = losses.partition;
    request.from = losses.from;
    request.reuse_offsets = losses.reuse_offsets;
    request.recreate_coordinators = losses.recreate_coordinators;
    let planning = repairs.plan_recovery(&request, state.deadline(query.timeout_ms)?);
    let plan = Box::pin(planning).await.map_err(as_body_error)?;
    let stored = Box::pin(state.broker.tiering().stored_beyond(plan.report())).await;
    if losses.cluster_id.is_none() {
        return Ok(Json(RecoveryResponse { report: plan.report().clone(), stored }));
    }
    if !request.reuse_offsets {
        check_no_reuse(&stored)?;
    }
    let applying = repairs.apply_recovery(plan, state.deadline(query.timeout_ms)?);
    let report = Box::pin(applying).await.map_err(as_body_error)?;
    Ok(Json(RecoveryResponse { report, stored }))
}

pub(super) fn check_cluster_id(state: &HttpState, confirmed: Uuid) -> Result<(), Error> {
    let actual = state.broker.cluster().metadata().cluster();
    if confirmed == actual {
        return Ok(());
    }
    let message = format!("this is cluster {actual}, not {confirmed}");
    Err(as_body_error(Error::new(ErrorKind::PolicyViolation, message)))
}

fn check_no_reuse(stored: &[StoredPartition]) -> Result<(), Error> {
    let Some((partition, end)) = stored.iter().find_map(|it| Some((it, it.survivor_end_offset?)))
    else {
        return Ok(());
    };
    let finding = match (partition.stored_end_offset, &partition.error) {
        (Some(stored_end), _) => format!("has it up to offset {stored_end}"),
        (None, error) => format!("cannot be read ({})", error.as_deref().unwrap_or_default()),
    };
    let message = format!(
        "{} survives up to offset {end}, but the tier location {finding}; new records would reuse \
         those offsets, so review the plan and confirm with --reuse-offsets",
        partition.name
    );
    Err(as_body_error(Error::new(ErrorKind::PolicyViolation, message)))
}
