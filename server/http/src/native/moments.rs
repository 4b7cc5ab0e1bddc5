//! The routes that keep transactions whole in backups and mirrors.

use super::claims::parse_session;
use super::topic::TimeParams;
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{NamedPathParams, QueryParams};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use protocol::TopicName;
use protocol::api::{DIVERGED_GROUPS_MAX, MirrorRound, Moment};
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use server_core::error::{Error, ErrorKind};
use server_core::security::{Operation, ResourceKind};
use std::collections::BTreeSet;

/// A request for the state of the mirrors that write some topics.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RoundsWanted {
    /// The names of the topics.
    topics: Vec<String>,
    /// Keep the mirrors from beginning another round for five seconds, as before a promotion.
    #[serde(default)]
    stop: bool,
}

/// The state of mirrors.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MirrorRounds {
    /// The last report of each mirror.
    rounds: Vec<MirrorRound>,
}

/// Returns the ends of all partitions and the offsets of all groups, as of a moment at which no
/// transaction was committing.
///
/// Commits pause for at most a second. The caller needs `Read` on some topic.
#[openapi_macros::operation(
    get, path = "/v1/moment", tag = "copies",
    responses((status = 200, description = "What the caller may describe of the moment", body = Moment))
)]
pub(super) async fn take(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<Json<Moment>, Error> {
    state.broker.cluster().check_caught_up()?;
    let mut moment = state.broker.transactions().take_moment().await?;
    moment.topics.retain(|topic| principal.sees(ResourceKind::Topic, &topic.name));
    let ids: BTreeSet<_> = moment.topics.iter().map(|topic| topic.id).collect();
    moment.offsets.retain(|row| ids.contains(&row.topic_id));
    let hidden =
        moment.offsets.extract_if(.., |row| !principal.sees(ResourceKind::Group, &row.group));
    moment.hidden_groups =
        principal.hidden_count(hidden.map(|row| row.group).collect::<BTreeSet<_>>().len());
    Ok(Json(moment))
}

/// Reports whether a mirror's copies are at a moment of its source.
///
/// The state `writing` fails with 409 while a promotion has stopped the mirror's rounds.
#[openapi_macros::operation(
    put, path = "/v1/copy-sessions/{session}/round", tag = "copies",
    params(("session" = uuid::Uuid, Path, description = "The session"), TimeParams),
    request_body = MirrorRound,
    responses((status = 204, description = "The controller has the report"))
)]
pub(super) async fn report(
    State(state): State<HttpState>,
    path: NamedPathParams,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(round): JsonBody<MirrorRound>,
) -> Result<StatusCode, Error> {
    let groups = round.diverged_groups.as_deref().unwrap_or_default();
    if groups.len() > DIVERGED_GROUPS_MAX {
        let message = format!("a report lists at most {DIVERGED_GROUPS_MAX} groups");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    groups.iter().try_for_each(|group| GroupName::new(group).map(drop))?;
    let (session, deadline) =
        (parse_session(path.get("session")?)?, state.deadline(query.timeout_ms)?);
    state.broker.copies().report_round(session, round, deadline).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns whether the copies of some topics are at a moment of their source.
///
/// The caller needs `Alter` on each topic.
#[openapi_macros::operation(
    post, path = "/v1/mirrors/rounds", tag = "copies", params(TimeParams),
    request_body = RoundsWanted,
    responses((status = 200, description = "The state of their mirrors", body = MirrorRounds))
)]
pub(super) async fn rounds(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    QueryParams(query): QueryParams<TimeParams>,
    JsonBody(RoundsWanted { topics, stop }): JsonBody<RoundsWanted>,
) -> Result<Json<MirrorRounds>, Error> {
    let image = state.broker.cluster().metadata();
    let mut sessions = BTreeSet::new();
    for name in &topics {
        let name = TopicName::new(name)?;
        principal.check_topics(Operation::Alter, [&name])?;
        sessions.extend(image.origins().get(image.topic(&name)?.id).map(|origin| origin.session));
    }
    let rounds = state.broker.copies().rounds(sessions, stop, state.deadline(query.timeout_ms)?);
    let mut rounds: Vec<MirrorRound> =
        rounds.await?.into_values().map(|(round, _)| round).collect();
    for group in rounds.iter_mut().filter_map(|round| round.diverged_groups.as_mut()).flatten() {
        if !principal.sees(ResourceKind::Group, group) {
            "(hidden)".clone_into(group);
        }
    }
    Ok(Json(MirrorRounds { rounds }))
}
