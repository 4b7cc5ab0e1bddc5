//! `PATCH` and `DELETE /v1/brokers/{broker}`: draining, decommissioning and removing brokers.

use super::topic::TimeParams;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams};
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::api::{BrokerView, StopView};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::BrokerState;

/// A change to a broker's state.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BrokerChange {
    /// The new state: `active`, `draining` or `leaving`. A draining broker hands over leadership
    /// where possible and receives no new replicas. A leaving broker's replicas move to other
    /// brokers, and it then leaves the cluster permanently.
    #[schema(value_type = String, example = "draining")]
    state: BrokerState,
    /// The broker that receives the replicas of a `leaving` broker, where possible. By default they
    /// are spread over all other brokers.
    #[serde(default)]
    successor: Option<u64>,
}

/// Changes a broker's state.
///
/// `leaving` is rejected with 409 if one of the broker's replicas cannot be placed on any other
/// broker.
#[openapi_macros::operation(
    patch, path = "/v1/brokers/{broker}", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker"), TimeParams),
    request_body = BrokerChange,
    responses((status = 200, description = "The broker", body = BrokerView))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(change): JsonBody<BrokerChange>,
) -> Result<Json<BrokerView>, Error> {
    let cluster = state.broker.cluster();
    let broker = broker_id(&path)?;
    let deadline = state.deadline(query.timeout_ms)?;
    if change.successor.is_some() && change.state != BrokerState::Leaving {
        let message = "a successor is allowed only with the state leaving";
        return Err(as_body_error(Error::new(ErrorKind::InvalidRequest, message)));
    }
    let target = (change.state, change.successor.map(NodeId));
    let current_view = || cluster.view().brokers.into_iter().find(|view| view.id == broker.0);
    let before = current_view();
    state.broker.moves().set_broker_state(broker, target, deadline).await.map_err(as_body_error)?;
    // A leaving broker without replicas may have been removed already.
    let removed = before.map(|view| BrokerView {
        state: change.state.name().to_owned(),
        replicas: 0,
        ..view
    });
    current_view().or(removed).map(Json).ok_or_else(|| unknown_broker(broker))
}

/// Permanently removes an unreachable broker that has no replicas. Its id is never reused.
#[openapi_macros::operation(
    delete, path = "/v1/brokers/{broker}", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker"), TimeParams),
    responses((status = 204, description = "The broker was removed"))
)]
pub(super) async fn remove(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let broker = broker_id(&path)?;
    state.broker.moves().remove_broker(broker, state.deadline(query.timeout_ms)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Whether a broker can be stopped, and why not.
#[derive(Serialize, ToSchema)]
pub(super) struct StopCheck {
    #[serde(flatten)]
    view: StopView,
    /// A summary of `in_the_way`, followed by the causes, such as `broker 3 is down`. Empty if it
    /// is safe to stop.
    reasons: Vec<String>,
}

/// Checks whether a broker can be stopped without loss of availability.
///
/// A broker is safe to stop if each of its partitions keeps a majority of in-sync replicas. Only
/// replicas that respond during this request count. A rolling restart waits for this check before
/// it stops each node.
#[openapi_macros::operation(
    get, path = "/v1/brokers/{broker}/safe-to-stop", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker")),
    responses((status = 200, description = "Whether the broker can be stopped, and any obstacles", body = StopCheck))
)]
pub(super) async fn safe_to_stop(
    State(state): State<HttpState>,
    path: NamedPathParams,
) -> Result<Json<StopCheck>, Error> {
    let (view, reasons) = state.broker.health().safe_to_stop(broker_id(&path)?).await?;
    Ok(Json(StopCheck { view, reasons }))
}

/// Returns the broker id in the request path.
fn broker_id(path: &NamedPathParams) -> Result<NodeId, Error> {
    let text = path.get("broker")?;
    text.parse().map(NodeId).map_err(|_not_a_number| {
        let message = format!("broker {text:?} in the path is not a positive integer");
        Error::new(ErrorKind::InvalidRequest, message)
    })
}

fn unknown_broker(broker: NodeId) -> Error {
    Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}"))
}
