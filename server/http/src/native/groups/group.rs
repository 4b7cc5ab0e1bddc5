//! `GET /v1/groups`, `GET` and `DELETE /v1/groups/{group}`, `GET /v1/groups/{group}/lag`.

use super::offsets::{check_no_members, forgetting};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::GroupPath;
use crate::native::guard::GuardParams;
#[cfg(test)]
use crate::native::guard::Preview;
use crate::native::held_back::HeldBack;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use protocol::api::{GroupSummary, GroupView, LagProgress, LagSample, LagView};
use serde::Serialize;
use server_core::error::Error;
use server_core::security::ResourceKind;

/// All consumer groups.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Groups {
    /// The groups, ordered by name.
    groups: Vec<GroupSummary>,
}

/// The lag of a consumer group.
#[expect(clippy::struct_field_names, reason = "the field names are part of the API")]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Lag {
    /// The consumer group whose lag is shown.
    group: String,
    /// The total lag in records, over the partitions whose lag is known.
    lag: u64,
    /// The highest `lag_seconds` of the partitions, or null if it is known in none.
    lag_seconds: Option<u64>,
    /// The worst `progress` of the partitions.
    progress: LagProgress,
    /// The lag of each partition that the group reads or has read.
    partitions: Vec<LagView>,
    /// The open transactions that keep the group from reading on.
    #[serde(flatten)]
    held_back: HeldBack,
}

/// A consumer group, with the open transactions that keep it from reading on.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct GroupDescription {
    /// The members, the offsets and the lag.
    #[serde(flatten)]
    view: GroupView,
    /// The open transactions in the group's partitions.
    #[serde(flatten)]
    held_back: HeldBack,
}

async fn find_held_back(
    state: &HttpState,
    principal: &RequestPrincipal,
    rows: &[LagView],
) -> HeldBack {
    let partitions = rows.iter().map(|row| (row.topic.as_str(), row.partition)).collect();
    HeldBack::of_partitions(state, principal, partitions).await
}

/// The recent lag history of a consumer group.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct LagHistory {
    /// One sample every ten seconds for the last ten minutes, oldest first.
    samples: Vec<LagSample>,
}

/// Lists the consumer groups.
#[openapi_macros::operation(
    get, path = "/v1/groups", tag = "groups",
    responses((status = 200, description = "The groups", body = Groups))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
) -> Result<Json<Groups>, Error> {
    let mut groups = state.broker.groups().list().await?;
    groups.retain(|group| principal.sees(ResourceKind::Group, &group.group));
    Ok(Json(Groups { groups }))
}

/// Describes a group: its members, their assignments, and its offsets and lag.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}", tag = "groups",
    params(("group" = String, Path, description = "The group")),
    responses((status = 200, description = "The group", body = GroupDescription))
)]
pub(super) async fn describe(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
) -> Result<Json<GroupDescription>, Error> {
    let view = principal.describe_group(&state, &group).await?;
    let held_back = find_held_back(&state, &principal, &view.offsets).await;
    Ok(Json(GroupDescription { view, held_back }))
}

/// Deletes a group that has no members, and its offsets.
#[openapi_macros::operation(
    delete, path = "/v1/groups/{group}", tag = "groups",
    params(("group" = String, Path, description = "The group"), GuardParams),
    responses((status = 200, description = "The result of a dry run", body = Preview), (status = 204, description = "The group was deleted"))
)]
pub(super) async fn delete(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
    query: GuardParams,
) -> Result<Response, Error> {
    let groups = state.broker.groups();
    check_no_members(groups.members_with_hosts(&group).await?.len())?;
    let change = forgetting(&state, &group, None).await?;
    let deletion = groups.delete(&group, state.deadline(query.timeout_ms)?);
    query.delete(&state, &principal, change, deletion).await
}

/// Returns a group's lag, per partition and in total.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/lag", tag = "groups",
    params(("group" = String, Path, description = "The group")),
    responses((status = 200, description = "The group's lag", body = Lag))
)]
pub(super) async fn lag(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
) -> Result<Json<Lag>, Error> {
    let GroupView { group, lag, lag_seconds, progress, offsets, .. } =
        principal.describe_group(&state, &group).await?;
    let held_back = find_held_back(&state, &principal, &offsets).await;
    Ok(Json(Lag { group, lag, lag_seconds, progress, partitions: offsets, held_back }))
}

/// Returns a group's lag over the last ten minutes.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/lag/history", tag = "groups",
    params(("group" = String, Path, description = "The group")),
    responses((status = 200, description = "The group's lag over time; empty if the group is unknown or reads a topic that the caller may not describe", body = LagHistory))
)]
pub(super) async fn lag_history(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
) -> Result<Json<LagHistory>, Error> {
    let mut samples = state.broker.monitor().lag_history(group.as_str()).await;
    // Return no samples if the group may read a hidden topic, because a sample is a sum over all
    // its topics.
    let is_hidden = |topic: &str| !principal.sees(ResourceKind::Topic, topic);
    let image = state.broker.cluster().metadata();
    if !samples.is_empty() && image.topics().any(|(topic, _)| is_hidden(topic.as_str())) {
        let offsets = state.broker.groups().committed_offsets(&group, None).await?;
        let members = state.broker.groups().members_with_hosts(&group).await;
        let may_own_hidden = members.map_or(true, |members| {
            let mut owned =
                members.iter().flat_map(|(member, _)| member.assigned.iter().chain(&member.target));
            owned.any(|partition| is_hidden(&partition.topic))
        });
        if may_own_hidden || offsets.iter().any(|offset| is_hidden(&offset.topic)) {
            samples.clear();
        }
    }
    Ok(Json(LagHistory { samples }))
}
