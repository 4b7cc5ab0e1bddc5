//! `GET`, `PATCH` and `DELETE /v1/groups/{group}/members/{member}`, and its heartbeat.

use super::join::Share;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{MemberPath, QueryParams};
use crate::native::topic::TimeParams;
use crate::records::{apply_exclusion, subscription};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::api::{MemberView, PlaceView};
use serde::{Deserialize, Serialize};
use server_broker::{Confirmation, Heartbeat};
use server_core::error::{Error, ErrorKind};
use std::time::Duration;

/// A new subscription for a member. Specify exactly one of `topics`, `topic_pattern` and
/// `partitions`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct OtherWish {
    /// The topics to subscribe to.
    #[schema(max_items = 4000)]
    topics: Option<Vec<String>>,
    /// Subscribe to every topic whose full name matches this pattern.
    #[schema(max_length = 1024)]
    topic_pattern: Option<String>,
    /// Exclude topics whose full name matches this pattern from the subscription.
    #[schema(max_length = 1024)]
    exclude_pattern: Option<String>,
    /// Manually assign exactly these partitions.
    #[schema(max_items = 4000)]
    partitions: Option<Vec<PlaceView>>,
}

/// A heartbeat request.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Beat {
    /// The generation to acknowledge. The member confirms that it has stopped reading the
    /// partitions that this generation revoked.
    generation: Option<u32>,
    /// How long to wait for an assignment change before responding, in milliseconds.
    #[schema(minimum = 0, maximum = 30000)]
    wait_ms: u64,
}

/// Describes a member.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/members/{member}", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
    ),
    responses((status = 200, description = "The member", body = MemberView))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    MemberPath(group, member): MemberPath,
) -> Result<Json<MemberView>, Error> {
    Ok(Json(principal.visible(state.broker.groups().member(&group, &member).await?)))
}

/// Changes a member's subscription.
#[openapi_macros::operation(
    patch, path = "/v1/groups/{group}/members/{member}", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
        TimeParams
    ),
    request_body = OtherWish,
    responses((status = 200, description = "The member", body = MemberView))
)]
pub(super) async fn subscribe(
    State(state): State<HttpState>,
    MemberPath(group, member): MemberPath,
    QueryParams(query): QueryParams<TimeParams>,
    principal: RequestPrincipal,
    JsonBody(request): JsonBody<OtherWish>,
) -> Result<Json<MemberView>, Error> {
    let OtherWish { topics, topic_pattern, exclude_pattern, partitions } = request;
    let requested =
        subscription(topics.as_deref(), topic_pattern.as_deref(), partitions.as_deref())?;
    let requested = apply_exclusion(requested, exclude_pattern.as_deref())?.ok_or_else(|| {
        let message = "nothing to change: specify topics, topic_pattern or partitions";
        Error::new(ErrorKind::InvalidRequest, message)
    })?;
    principal.check_subscription(&requested)?;
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.groups().subscribe(&group, &member, requested, deadline).await?;
    Ok(Json(principal.visible(state.broker.groups().member(&group, &member).await?)))
}

/// Removes a member from its group and reassigns its partitions immediately.
///
/// The records of its last poll are not committed, unless the member has confirmed them.
#[openapi_macros::operation(
    delete, path = "/v1/groups/{group}/members/{member}", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
        TimeParams
    ),
    responses((status = 204, description = "The member has left"))
)]
pub(super) async fn leave(
    State(state): State<HttpState>,
    MemberPath(group, member): MemberPath,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.groups().leave(&group, &member, Confirmation::NOTHING, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a heartbeat, and returns the member's assigned and revoked partitions.
#[openapi_macros::operation(
    post, path = "/v1/groups/{group}/members/{member}/heartbeat", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
        TimeParams
    ),
    request_body = Beat,
    responses((status = 200, description = "The member's assignment", body = Share))
)]
pub(super) async fn heartbeat(
    State(state): State<HttpState>,
    MemberPath(group, member): MemberPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Beat { generation, wait_ms }): JsonBody<Beat>,
) -> Result<Json<Share>, Error> {
    let wait = state.wait(wait_ms)?;
    let deadline = state.deadline(query.timeout_ms)?.max(tokio::time::Instant::now() + wait);
    let request = Heartbeat { group, member, generation, wait };
    let assignment = tokio::select! {
        biased;
        result = state.broker.groups().heartbeat(request, deadline) => result?,
        () = state.stopping.cancelled(), if wait > Duration::ZERO => return Err(HttpState::shutting_down_error()),
    };
    Ok(Json(Share::from(&assignment)))
}
