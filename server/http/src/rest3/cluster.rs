//! `GET /v3/clusters` and `GET /v3/clusters/{cluster}`.

use super::link::{Links, List};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

fn cluster_resource(state: &HttpState, links: &Links) -> Value {
    let controller = state.broker.cluster().view().controller;
    let controller = controller.map(|node| links.related(&format!("/brokers/{node}")));
    let mut fields = json!({
        "acls": links.related("/acls"),
        "brokers": links.related("/brokers"),
        "broker_configs": links.related("/broker-configs"),
        "consumer_groups": links.related("/consumer-groups"),
        "topics": links.related("/topics"),
        "partition_reassignments": links.related("/topics/-/partitions/-/reassignment"),
    });
    if let (Some(controller), Value::Object(fields)) = (controller, &mut fields) {
        fields.insert("controller".to_owned(), controller);
    }
    links.resource("KafkaCluster", "", fields)
}

/// Lists the clusters; the list always contains only this cluster.
#[openapi_macros::operation(
    get, path = "/v3/clusters", tag = "v3",
    responses((status = 200, description = "A KafkaClusterList", body = Value))
)]
pub(super) async fn list(State(state): State<HttpState>, links: Links) -> Json<List> {
    let resource = cluster_resource(&state, &links);
    let mut list = links.list("KafkaClusterList", "", vec![resource]);
    let self_link = links.url("").rsplit_once('/').map(|(path, _)| path.to_owned());
    if let Some(slot) = list.metadata.get_mut("self") {
        *slot = self_link.into();
    }
    Json(list)
}

/// Describes the cluster.
#[openapi_macros::operation(
    get, path = "/v3/clusters/{cluster}", tag = "v3",
    params(("cluster" = String, Path, description = "The cluster's id")),
    responses((status = 200, description = "A KafkaCluster", body = Value))
)]
pub(super) async fn show(State(state): State<HttpState>, links: Links) -> Json<Value> {
    Json(cluster_resource(&state, &links))
}
