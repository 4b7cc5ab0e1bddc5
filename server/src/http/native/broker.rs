//! `PATCH` and `DELETE /v1/brokers/{broker}`: brokers that are drained, emptied or removed.

use super::topic::TimeParams;
use crate::error::{Error, ErrorKind};
use crate::http::document::Document;
use crate::http::extract::{Named, QueryParams};
use crate::http::response::in_body;
use crate::http::state::HttpState;
use crate::metadata::BrokerState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::api::{BrokerView, StopView};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What to change of a broker.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BrokerChange {
    /// `active`; `draining`: it leads nothing if others can, and gets no replicas; or `leaving`: its replicas go to other
    /// brokers, and then it leaves the cluster for good.
    #[schema(value_type = String, example = "draining")]
    state: BrokerState,
    /// The broker that gets the replicas of one that is `leaving`, where it can; without it they go to all others.
    #[serde(default)]
    successor: Option<u64>,
}

/// Says what a broker is to do.
///
/// `leaving` is refused with 409 if some replica of the broker has no other place.
#[utoipa::path(
    patch, path = "/v1/brokers/{broker}", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker"), TimeParams),
    request_body = BrokerChange,
    responses((status = 200, description = "The broker", body = BrokerView))
)]
pub(super) async fn alter(
    State(state): State<HttpState>,
    named: Named,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(change): Document<BrokerChange>,
) -> Result<Json<BrokerView>, Error> {
    let (cluster, broker) = (state.broker.cluster(), id(&named)?);
    let deadline = state.deadline(asks.timeout_ms)?;
    if change.successor.is_some() && change.state != BrokerState::Leaving {
        let message = "only a broker that is leaving has a successor";
        return Err(in_body(Error::new(ErrorKind::InvalidRequest, message)));
    }
    let state = (change.state, change.successor.map(NodeId));
    cluster.set_broker_state(broker, state, deadline).await.map_err(in_body)?;
    let view = cluster.view().brokers.into_iter().find(|view| view.id == broker.0);
    view.map(Json).ok_or_else(|| unknown(broker))
}

/// Removes a broker that does not answer and has no replicas, for good: its id is never used again.
#[utoipa::path(
    delete, path = "/v1/brokers/{broker}", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker"), TimeParams),
    responses((status = 204, description = "It is gone"))
)]
pub(super) async fn remove(
    State(state): State<HttpState>,
    named: Named,
    QueryParams(asks): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let broker = id(&named)?;
    state.broker.cluster().remove_broker(broker, state.deadline(asks.timeout_ms)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Says whether a broker can be stopped while everything goes on.
///
/// It can, if each of its partitions keeps a majority of replicas that are in sync. Only replicas that respond during this request
/// count. A rolling restart waits for that before each node.
#[utoipa::path(
    get, path = "/v1/brokers/{broker}/safe-to-stop", tag = "cluster",
    params(("broker" = u64, Path, description = "The id of the broker")),
    responses((status = 200, description = "What is in the way, if something is", body = StopView))
)]
pub(super) async fn safe_to_stop(
    State(state): State<HttpState>,
    named: Named,
) -> Result<Json<StopView>, Error> {
    state.broker.cluster().safe_to_stop(id(&named)?).await.map(Json)
}

/// The broker that the path names.
fn id(named: &Named) -> Result<NodeId, Error> {
    let text = named.get("broker")?;
    text.parse().map(NodeId).map_err(|_not_a_number| {
        let message = format!("broker {text:?} of the path is not a number from 1");
        Error::new(ErrorKind::InvalidRequest, message)
    })
}

fn unknown(broker: NodeId) -> Error {
    Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}"))
}
