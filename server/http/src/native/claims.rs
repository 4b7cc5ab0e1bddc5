//! The sessions of mirrors and restores: claims on topics, heartbeats, status and promotion.

use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams, TopicPath};
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::TopicName;
use protocol::api::{
    Claim, ClaimTarget, CopyHeartbeat, EpochsUpdate, MirrorView, REPORT_TOPICS_MAX, TopicSummary,
};
use serde::de::IntoDeserializer;
use serde::de::value::Error as ValueError;
use serde::{Deserialize, Serialize};
use server_broker::Created;
use server_core::error::{Error, ErrorKind};
use server_core::security::{Operation, ResourceKind};
use uuid::Uuid;

/// The bytes that are kept of an error in a report.
const ERROR_BYTES_MAX: usize = 400;

/// The mirrored topics of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Mirrors {
    /// The topics, by name.
    topics: Vec<MirrorView>,
}

/// The copies to promote.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Promotion {
    /// The names of the topics.
    topics: Vec<String>,
}

/// Claims a topic for a mirror or a restore, and records its source.
///
/// While the session sends heartbeats, the topic accepts only `copy` requests that name it. If
/// another session holds the claim, the request waits until that session sends heartbeats (409) or
/// expires.
#[openapi_macros::operation(
    put, path = "/v1/topics/{topic}/origin", tag = "copies",
    params(TopicPath, TimeParams),
    request_body = Claim,
    responses((status = 200, description = "The topic is claimed, or could be (validate_only)", body = TopicSummary))
)]
pub(super) async fn claim(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    TopicPath(name): TopicPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(claim): JsonBody<Claim>,
) -> Result<Json<TopicSummary>, Error> {
    if matches!(claim.target, ClaimTarget::Create(_)) {
        principal.check_create(name.as_str())?;
    }
    for required in &claim.requires {
        let operation = Operation::deserialize(required.as_str().into_deserializer());
        let invalid = |error: ValueError| Error::new(ErrorKind::InvalidRequest, error.to_string());
        principal.check_topic(operation.map_err(invalid)?, name.as_str())?;
    }
    let deadline = state.deadline(query.timeout_ms)?;
    let claimed =
        state.broker.access().claim_topic(principal.requester(), &name, claim, deadline).await;
    let (Created::New(topic) | Created::Existed(topic)) = claimed.map_err(as_body_error)?;
    Ok(Json(topic))
}

/// Records newer leader epochs of the source of a claimed topic.
#[openapi_macros::operation(
    patch, path = "/v1/topics/{topic}/origin", tag = "copies",
    params(TopicPath, TimeParams),
    request_body = EpochsUpdate,
    responses((status = 204, description = "The epochs are recorded"))
)]
pub(super) async fn record_epochs(
    State(state): State<HttpState>,
    TopicPath(name): TopicPath,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(EpochsUpdate { session, epochs }): JsonBody<EpochsUpdate>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.cluster().record_epochs(&name, (session, epochs), deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Renews a session and reports its progress.
#[openapi_macros::operation(
    put, path = "/v1/copy-sessions/{session}", tag = "copies",
    params(("session" = Uuid, Path, description = "The session"), TimeParams),
    request_body = CopyHeartbeat,
    responses((status = 204, description = "The controller has the heartbeat"))
)]
pub(super) async fn heartbeat(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(CopyHeartbeat { mut report }): JsonBody<CopyHeartbeat>,
) -> Result<StatusCode, Error> {
    if let Some(report) = &mut report {
        if report.topics.len() > REPORT_TOPICS_MAX {
            let message = format!("a report lists at most {REPORT_TOPICS_MAX} topics");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        report.topics.retain(|entry| {
            TopicName::new(&entry.topic).is_ok()
                && principal.check_topic(Operation::Alter, &entry.topic).is_ok()
        });
        let errors = report.topics.iter_mut().map(|topic| &mut topic.error);
        for error in errors.chain([&mut report.error]).flatten() {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
            error.shrink_to_fit();
        }
    }
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.copies().heartbeat(parse_session(path.get("session")?)?, report, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Ends a session, so that its topics accept other writers at once.
#[openapi_macros::operation(
    delete, path = "/v1/copy-sessions/{session}", tag = "copies",
    params(("session" = Uuid, Path, description = "The session"), TimeParams),
    responses((status = 204, description = "The session has no claims"))
)]
pub(super) async fn release(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<StatusCode, Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    state.broker.cluster().release_claims(parse_session(path.get("session")?)?, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the state and the lag of each mirrored topic.
#[openapi_macros::operation(
    get, path = "/v1/mirrors", tag = "copies",
    params(TimeParams),
    responses((status = 200, description = "The topics that the caller may describe", body = Mirrors))
)]
pub(super) async fn mirrors(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TimeParams>,
) -> Result<Json<Mirrors>, Error> {
    let mut topics = state.broker.copies().mirrors(state.deadline(query.timeout_ms)?).await?;
    topics.retain(|view| principal.sees(ResourceKind::Topic, &view.topic));
    Ok(Json(Mirrors { topics }))
}

/// Opens copies to all writers, all at once, and keeps mirrors from claiming them again.
///
/// Transactions that were copied only in part are aborted. This request does not check the lag;
/// `ottla mirror promote` does. It needs `Alter` on each topic.
#[openapi_macros::operation(
    post, path = "/v1/mirrors/promote", tag = "copies",
    params(TimeParams),
    request_body = Promotion,
    responses((status = 204, description = "The topics are promoted"))
)]
pub(super) async fn promote(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(Promotion { topics }): JsonBody<Promotion>,
) -> Result<StatusCode, Error> {
    let cluster = state.broker.cluster();
    let mut ids = Vec::new();
    let image = cluster.metadata();
    let topics: Vec<_> = topics.iter().map(|it| TopicName::new(it)).collect::<Result<_, _>>()?;
    for name in &topics {
        principal.check_topics(Operation::Alter, [name])?;
        let id = image.topic(name)?.id;
        if image.origins().get(id).is_none() {
            return Err(Error::new(ErrorKind::IllegalState, format!("topic {name} is not a copy")));
        }
        ids.push(id);
    }
    if !ids.is_empty() {
        let deadline = state.deadline(query.timeout_ms)?;
        cluster.promote(ids, deadline).await?;
        state.broker.replicas().abort_promoted(&topics, deadline).await;
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn parse_session(text: &str) -> Result<Uuid, Error> {
    let invalid = |error| Error::new(ErrorKind::InvalidRequest, format!("session: {error}"));
    text.parse::<Uuid>().map_err(invalid)
}
