//! `GET /v1/groups/{group}/members`.

use crate::derives::ToSchema;
use crate::extract::GroupPath;
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::MemberView;
use serde::Serialize;
use server_core::error::Error;

/// The members of a consumer group.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct GroupMembers {
    /// The current members.
    members: Vec<MemberSummary>,
}

/// The identity of a member of a consumer group.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MemberSummary {
    /// The id of the member.
    member_id: String,
    /// The instance id of a static member.
    instance_id: Option<String>,
    /// The client id that the member specified.
    client_id: String,
    /// The IP address from which the member joined, or null if it was not recorded.
    host: Option<String>,
}

/// Lists the members of a group with their client ids and hosts.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/members", tag = "groups",
    params(("group" = String, Path, description = "The group")),
    responses((status = 200, description = "The members", body = GroupMembers))
)]
pub(super) async fn list_members(
    State(state): State<HttpState>,
    GroupPath(group): GroupPath,
) -> Result<Json<GroupMembers>, Error> {
    let summarize = |(MemberView { member_id, instance_id, client_id, .. }, host)| MemberSummary {
        member_id,
        instance_id,
        client_id,
        host,
    };
    let members = state.broker.groups().members_with_hosts(&group).await?;
    Ok(Json(GroupMembers { members: members.into_iter().map(summarize).collect() }))
}
