//! `GET /v3/clusters/{cluster}/brokers` and `…/brokers/{broker}`.

use super::link::{Links, List};
use crate::extract::NamedPathParams;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::BrokerView;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

fn broker_resource(links: &Links, broker: &BrokerView) -> Value {
    let subpath = format!("/brokers/{}", broker.id);
    let (host, port) = broker.http.rsplit_once(':').unwrap_or((&broker.http, ""));
    let fields = json!({
        "broker_id": broker.id,
        "host": host,
        "port": port.parse::<u16>().ok(),
        "rack": broker.rack,
        "configs": links.related(&format!("{subpath}/configs")),
        "partition_replicas": links.related(&format!("{subpath}/partition-replicas")),
    });
    links.resource("KafkaBroker", &subpath, fields)
}

/// Lists the brokers.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/brokers", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    responses((status = 200, description = "A KafkaBrokerList", body = Value))
)]
pub(super) async fn list(State(state): State<HttpState>, links: Links) -> Json<List> {
    let brokers = state.broker.cluster().view().brokers;
    let resources =
        brokers.iter().map(|broker| broker_resource(&links, broker)).collect::<Vec<_>>();
    Json(links.list("KafkaBrokerList", "/brokers", resources))
}

/// Describes a broker.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}/brokers/{broker}", tag = "v3",
    params(
        ("cluster" = String, Path, description = "The cluster's id"),
        ("broker" = u64, Path, description = "The broker's id"),
    ),
    responses((status = 200, description = "A KafkaBroker", body = Value))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    links: Links,
    path: NamedPathParams,
) -> Result<Json<Value>, Error> {
    let id = path.get("broker")?;
    let brokers = state.broker.cluster().view().brokers;
    let found = brokers.iter().find(|broker| broker.id.to_string() == id);
    let found = found.ok_or_else(|| {
        Error::new(ErrorKind::UnknownBroker, format!("no broker {id:?} in this cluster"))
    })?;
    Ok(Json(broker_resource(&links, found)))
}
