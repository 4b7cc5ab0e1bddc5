//! `POST`, `GET` and `DELETE …/subscription`: subscriptions to topics whose partitions the group's
//! instances share.

use super::{InstancePath, respond, v2_error};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::records::subscription;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use protocol::api::MemberView;
use serde::{Deserialize, Serialize};
use server_core::coordinator::Subscription;
use server_core::error::{Error, ErrorKind};

/// A subscription to a list of topics or to a topic pattern.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = V2Subscription)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Wish {
    /// The topics to subscribe to.
    #[schema(max_items = 4000)]
    topics: Option<Vec<String>>,
    /// Subscribe to every current or future topic whose full name matches this pattern.
    #[schema(max_length = 1024)]
    topic_pattern: Option<String>,
}

/// The topics that an instance is subscribed to.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = V2Subscribed)]
pub(super) struct Subscribed {
    /// The subscribed topics. With a pattern, the topics in which the instance is assigned
    /// partitions.
    topics: Vec<String>,
}

/// Subscribes an instance to topics, replacing its previous subscription.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/subscription", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    request_body(description = "The topics or the topic pattern", content(
        (Wish = "application/vnd.kafka.v2+json"), (Wish = "application/json"),
    )),
    responses((status = 204, description = "The instance is subscribed"))
)]
pub(super) async fn subscribe(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
    principal: RequestPrincipal,
    JsonBody(Wish { topics, topic_pattern }): JsonBody<Wish>,
) -> Result<StatusCode, Error> {
    let requested = subscription(topics.as_deref(), topic_pattern.as_deref(), None)?;
    let requested = requested.ok_or_else(|| {
        let message = "no subscription: specify topics or topic_pattern";
        Error::new(ErrorKind::InvalidRequest, message)
    })?;
    principal.check_subscription(&requested)?;
    let current = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
    if !current.manual.is_empty() {
        let message = format!(
            "instance {member} has manually assigned partitions, so it cannot also subscribe"
        );
        return Err(Error::new(ErrorKind::IllegalState, message));
    }
    let deadline = state.deadline(None)?;
    state
        .broker
        .groups()
        .subscribe(&group, &member, requested, deadline)
        .await
        .map_err(v2_error)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the topics that an instance is subscribed to.
#[openapi_macros::operation(
    get, path = "/consumers/{group}/instances/{instance}/subscription", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    responses((status = 200, description = "The subscribed topics", content(
        (Subscribed = "application/vnd.kafka.v2+json"), (Subscribed = "application/json"),
    )))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
    principal: RequestPrincipal,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let current = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
    respond(&headers, &Subscribed { topics: subscribed_topics(principal.visible(current)) })
}

fn subscribed_topics(view: MemberView) -> Vec<String> {
    if view.topic_pattern.is_none() {
        return view.topics;
    }
    let mut topics: Vec<String> =
        view.target.into_iter().map(|partition| partition.topic).collect();
    topics.dedup();
    topics
}

/// Removes an instance's subscription or manual assignment.
#[openapi_macros::operation(
    delete, path = "/consumers/{group}/instances/{instance}/subscription", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    responses((status = 204, description = "The instance is unsubscribed"))
)]
pub(super) async fn unsubscribe(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
) -> Result<StatusCode, Error> {
    let empty = Subscription::empty();
    let deadline = state.deadline(None)?;
    state.broker.groups().subscribe(&group, &member, empty, deadline).await.map_err(v2_error)?;
    Ok(StatusCode::NO_CONTENT)
}
