//! `GET /topics` and `GET /topics/{topic}`.

use super::partitions::Partition;
use super::respond;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::TopicPath;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Serialize;
use server_core::error::Error;
use server_core::security::ResourceKind;
use std::collections::BTreeMap;

/// A topic as the REST Proxy describes it.
#[derive(Serialize, ToSchema)]
#[schema(as = V2Topic)]
pub(super) struct Topic {
    name: String,
    configs: BTreeMap<String, String>,
    partitions: Vec<Partition>,
}

/// Lists the topics' names.
#[openapi_macros::operation(
    get, path = "/topics", tag = "v2",
    responses((status = 200, description = "The topic names", content(
        (Vec<String> = "application/vnd.kafka.v2+json"), (Vec<String> = "application/json"),
    )))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let topics = state.broker.cluster().topics()?.into_iter();
    let names =
        topics.map(|topic| topic.name).filter(|name| principal.sees(ResourceKind::Topic, name));
    let names: Vec<String> = names.collect();
    respond(&headers, &names)
}

/// Describes a topic.
#[openapi_macros::operation(
    get, path = "/topics/{topic}", tag = "v2",
    params(TopicPath),
    responses((status = 200, description = "The topic", content(
        (Topic = "application/vnd.kafka.v2+json"), (Topic = "application/json"),
    )))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(topic): TopicPath,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let view = principal.describe_topic(&state, &topic).await?;
    let topic = Topic {
        name: view.name,
        configs: view.config.into_iter().map(|setting| (setting.name, setting.value)).collect(),
        partitions: view.partitions.into_iter().map(Partition::from).collect(),
    };
    respond(&headers, &topic)
}
