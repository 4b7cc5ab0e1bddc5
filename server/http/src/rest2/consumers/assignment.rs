//! `POST` and `GET …/assignments`: manual assignment of partitions to a consumer instance.

use super::{InstancePath, respond, v2_error};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::records::subscription;
use crate::state::HttpState;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use protocol::api::{MemberView, PlaceView};
use serde::{Deserialize, Serialize};
use server_broker::Heartbeat;
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// How long an assign request waits for the assignment to take effect, so that the instance can
/// seek right afterwards. The instance may never receive partitions that are manually assigned to
/// another one.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The partitions of a member.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = V2Partitions)]
#[serde(deny_unknown_fields)]
pub(super) struct Places {
    /// The partitions, each by topic and number.
    #[schema(max_items = 4000)]
    pub(super) partitions: Vec<PlaceView>,
}

/// Manually assigns partitions to an instance, replacing its previous assignment.
#[openapi_macros::operation(
    post, path = "/consumers/{group}/instances/{instance}/assignments", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    request_body(description = "The partitions to assign", content(
        (Places = "application/vnd.kafka.v2+json"), (Places = "application/json"),
    )),
    responses((status = 204, description = "The partitions were assigned"))
)]
pub(super) async fn assign(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
    principal: RequestPrincipal,
    JsonBody(Places { partitions }): JsonBody<Places>,
) -> Result<StatusCode, Error> {
    let requested = subscription(None, None, Some(&partitions))?;
    let current = state.broker.groups().member(&group, &member).await.map_err(v2_error)?;
    if !current.topics.is_empty() || current.topic_pattern.is_some() {
        let message = format!(
            "instance {member} has a subscription, so it cannot also be assigned partitions"
        );
        return Err(Error::new(ErrorKind::IllegalState, message));
    }
    if let Some(requested) = requested {
        principal.check_subscription(&requested)?;
        let deadline = state.deadline(None)?;
        state
            .broker
            .groups()
            .subscribe(&group, &member, requested, deadline)
            .await
            .map_err(v2_error)?;
        wait_for_assignment(&state, &group, &member, &partitions).await.map_err(v2_error)?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Waits until the member owns exactly the requested partitions, or `ASSIGNMENT_TIMEOUT` has
/// elapsed.
async fn wait_for_assignment(
    state: &HttpState,
    group: &GroupName,
    member: &MemberId,
    requested: &[PlaceView],
) -> Result<(), Error> {
    let requested: BTreeSet<PlaceView> = requested.iter().cloned().collect();
    let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
    let mut generation = None;
    loop {
        let request = Heartbeat {
            group: group.clone(),
            member: member.clone(),
            generation,
            wait: deadline.saturating_duration_since(Instant::now()),
        };
        let assignment =
            state.broker.groups().heartbeat(request, deadline + ASSIGNMENT_TIMEOUT).await?;
        let assigned: BTreeSet<PlaceView> =
            assignment.assigned.iter().map(PlaceView::from).collect();
        if (assigned == requested && assignment.revoke.is_empty()) || Instant::now() >= deadline {
            return Ok(());
        }
        generation = Some(assignment.generation);
    }
}

/// Returns the partitions assigned to an instance, manually or through its subscription.
#[openapi_macros::operation(
    get, path = "/consumers/{group}/instances/{instance}/assignments", tag = "v2",
    params(
        ("group" = String, Path, description = "The group"),
        ("instance" = String, Path, description = "The instance"),
    ),
    responses((status = 200, description = "The assigned partitions", content(
        (Places = "application/vnd.kafka.v2+json"), (Places = "application/json"),
    )))
)]
pub(super) async fn show(
    State(state): State<HttpState>,
    InstancePath { group, member }: InstancePath,
    principal: RequestPrincipal,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let MemberView { assigned, .. } =
        principal.visible(state.broker.groups().member(&group, &member).await.map_err(v2_error)?);
    respond(&headers, &Places { partitions: assigned })
}
