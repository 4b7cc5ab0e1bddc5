//! `GET /v1/topics`.

use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::TopicSummary;
use serde::Serialize;
use server_core::error::Error;
use server_core::security::ResourceKind;

/// All topics of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct Topics {
    /// The topics, ordered by name.
    topics: Vec<TopicSummary>,
}

/// Lists the topics.
#[openapi_macros::operation(
    get, path = "/v1/topics", tag = "topics",
    responses((status = 200, description = "All topics", body = Topics))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<Json<Topics>, Error> {
    let mut topics = state.broker.cluster().topics()?;
    topics.retain(|topic| principal.sees(ResourceKind::Topic, &topic.name));
    Ok(Json(Topics { topics }))
}
