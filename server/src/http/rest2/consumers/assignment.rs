//! `POST` and `GET …/assignments`: manual assignment of partitions to a consumer instance.

use super::{InstancePath, answer, as_v2};
use crate::broker::Heartbeat;
use crate::coordinator::{GroupName, MemberId};
use crate::error::{Error, ErrorKind};
use crate::http::auth::RequestPrincipal;
use crate::http::extract::document::Document;
use crate::http::records::subscription;
use crate::http::state::HttpState;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use protocol::api::{MemberView, PlaceView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

/// How long an assign request waits for the assignment to take effect, so that the instance can seek right afterwards.
/// The instance may never receive partitions that are manually assigned to another one.
const SETTLE: Duration = Duration::from_secs(5);

/// The partitions of a member.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = V2Partitions)]
#[serde(deny_unknown_fields)]
pub(super) struct Places {
    /// The partitions, each by topic and number.
    #[schema(max_items = 1000)]
    pub(super) partitions: Vec<PlaceView>,
}

/// Manually assigns partitions to an instance, replacing its previous assignment.
#[utoipa::path(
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
    who: RequestPrincipal,
    Document(Places { partitions }): Document<Places>,
) -> Result<StatusCode, Error> {
    let wants = subscription(None, None, Some(&partitions))?;
    let now = state.broker.groups().member(&group, &member).await.map_err(as_v2)?;
    if !now.topics.is_empty() || now.topic_pattern.is_some() {
        let message = format!(
            "instance {member} has a subscription, so it cannot also be assigned partitions"
        );
        return Err(Error::new(ErrorKind::IllegalState, message));
    }
    if let Some(wants) = wants {
        who.check_reads(&state, &wants)?;
        let deadline = state.deadline(None)?;
        state.broker.groups().subscribe(&group, &member, wants, deadline).await.map_err(as_v2)?;
        settle(&state, &group, &member, &partitions).await.map_err(as_v2)?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Waits until the member owns exactly the requested partitions, or `SETTLE` has elapsed.
async fn settle(
    state: &HttpState,
    group: &GroupName,
    member: &MemberId,
    wanted: &[PlaceView],
) -> Result<(), Error> {
    let wanted: BTreeSet<PlaceView> = wanted.iter().cloned().collect();
    let until = Instant::now() + SETTLE;
    let mut known = None;
    loop {
        let beat = Heartbeat {
            group: group.clone(),
            member: member.clone(),
            generation: known,
            wait: until.saturating_duration_since(Instant::now()),
        };
        let assignment = state.broker.groups().heartbeat(beat, until + SETTLE).await?;
        let has: BTreeSet<PlaceView> = assignment.assigned.iter().map(PlaceView::from).collect();
        if (has == wanted && assignment.revoke.is_empty()) || Instant::now() >= until {
            return Ok(());
        }
        known = Some(assignment.generation);
    }
}

/// Returns the partitions assigned to an instance, manually or through its subscription.
#[utoipa::path(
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
    who: RequestPrincipal,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let MemberView { assigned, .. } =
        who.visible(state.broker.groups().member(&group, &member).await.map_err(as_v2)?);
    answer(&headers, &Places { partitions: assigned })
}
