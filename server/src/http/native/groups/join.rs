//! `POST /v1/groups/{group}/members`: a member comes.

use crate::broker::{AUTO_OFFSET_RESET, JoinGroup, Joined, OffsetReset};
use crate::coordinator::{
    Delivery, GroupName, InstanceId, MemberAssignment, MemberId, Partitions, Subscription,
};
use crate::error::{Error, ErrorKind};
use crate::http::document::Document;
use crate::http::extract::{AtGroup, QueryParams};
use crate::http::native::topic::TimeParams;
use crate::http::records::{except, subscription};
use crate::http::state::HttpState;
use crate::http::who::Who;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use protocol::Assignor;
use protocol::api::PlaceView;
use protocol::path::segment;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use utoipa::ToSchema;

/// Who fetches a member's records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fetches {
    /// The cluster: they come with `GET …/records`.
    #[default]
    Server,
    /// The member itself, from the partitions; it heartbeats and acknowledges generations.
    Client,
}

impl From<Fetches> for Delivery {
    fn from(fetches: Fetches) -> Self {
        match fetches {
            Fetches::Server => Self::Server,
            Fetches::Client => Self::Client,
        }
    }
}

/// A member to be. Of `topics`, `topic_pattern` and `partitions` at most one is said.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct NewMember {
    /// The topics it wants a share of.
    #[schema(max_items = 1000)]
    topics: Option<Vec<String>>,
    /// It wants a share of every topic, present or future, whose whole name matches.
    #[schema(max_length = 1024, example = "orders-.*")]
    topic_pattern: Option<String>,
    /// Of these it does not want those whose whole name matches this.
    #[schema(max_length = 1024, example = "orders-test-.*")]
    exclude_pattern: Option<String>,
    /// It wants exactly these partitions, shared with nobody.
    #[schema(max_items = 1000)]
    partitions: Option<Vec<PlaceView>>,
    /// `sticky`, `roundrobin` or `range`; the group takes what most members say, `sticky` if none does.
    #[schema(example = "sticky")]
    assignor: Option<String>,
    /// How long it may be silent; 45000 if not said.
    #[schema(minimum = 100, maximum = 3_600_000)]
    session_timeout_ms: Option<u32>,
    /// How long it may keep what it is to give away; 60000 if not said.
    #[schema(minimum = 100, maximum = 2_147_483_647)]
    rebalance_timeout_ms: Option<u32>,
    /// A name that stays over restarts: who comes again under it takes over what it had, without a
    /// rebalance.
    #[schema(max_length = 255)]
    instance_id: Option<String>,
    /// Where it begins where the group has committed nothing; `latest` if not said: at what is the end
    /// when it joins, which is stored for the group, and at the first record of what comes later.
    #[schema(inline)]
    auto_offset_reset: Option<OffsetReset>,
    /// Whether its next request for records commits what the last one gave. Only with `server`.
    auto_commit: bool,
    /// Whether the member fetches, or the server for it.
    delivery: Fetches,
    /// What it calls itself, for people to read.
    #[schema(max_length = 255)]
    client_id: String,
    /// The member's id; generated if omitted. If the id is in use, the join is refused with 409 and that member's
    /// unconfirmed records are delivered again.
    #[schema(max_length = 255)]
    member_id: Option<String>,
}

impl Default for NewMember {
    fn default() -> Self {
        Self {
            topics: None,
            topic_pattern: None,
            exclude_pattern: None,
            partitions: None,
            assignor: None,
            session_timeout_ms: None,
            rebalance_timeout_ms: None,
            instance_id: None,
            auto_offset_reset: None,
            auto_commit: true,
            delivery: Fetches::Server,
            client_id: String::new(),
            member_id: None,
        }
    }
}

/// What a member has.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Share {
    /// The group's newest generation; a heartbeat that says it acknowledges it.
    generation: u32,
    /// What it may read.
    assigned: Vec<PlaceView>,
    /// What it is to stop reading; it can commit it until it acknowledges the generation.
    revoke: Vec<PlaceView>,
    /// What it is to have, once others have let it go.
    awaited: Vec<PlaceView>,
}

/// A member that is.
#[expect(clippy::struct_field_names, reason = "the fields have the names of the interface")]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Member {
    /// The group that was joined.
    group: String,
    /// The id that the member has from now on.
    member_id: String,
    /// How long it may be silent.
    session_timeout_ms: u64,
    /// How often it should be heard.
    heartbeat_interval_ms: u64,
    /// What it has.
    #[serde(flatten)]
    share: Share,
}

impl From<&MemberAssignment> for Share {
    fn from(assignment: &MemberAssignment) -> Self {
        let views = |partitions: &Partitions| partitions.iter().map(PlaceView::from).collect();
        Self {
            generation: assignment.generation,
            assigned: views(&assignment.assigned),
            revoke: views(&assignment.revoke),
            awaited: views(&assignment.awaited),
        }
    }
}

impl NewMember {
    fn join(self, group: GroupName) -> Result<JoinGroup, Error> {
        let wants = subscription(
            self.topics.as_deref(),
            self.topic_pattern.as_deref(),
            self.partitions.as_deref(),
        )?;
        let wants = except(wants, self.exclude_pattern.as_deref())?;
        let mut settings = BTreeMap::new();
        if let (Fetches::Client, Some(reset)) = (self.delivery, self.auto_offset_reset) {
            // It decides by itself where it begins, unless it says so.
            settings.insert(AUTO_OFFSET_RESET.to_owned(), reset.as_str().to_owned());
        }
        let timeout = |ms: Option<u32>| ms.map(|ms| Duration::from_millis(u64::from(ms)));
        Ok(JoinGroup {
            group,
            member: self.member_id.map(|id| MemberId::new(&id)).transpose()?,
            instance: self.instance_id.map(|id| InstanceId::new(&id)).transpose()?,
            client: self.client_id,
            subscription: wants.unwrap_or_else(Subscription::nothing),
            assignor: self.assignor.map(|name| name.parse::<Assignor>()).transpose()?,
            delivery: self.delivery.into(),
            session_timeout: timeout(self.session_timeout_ms),
            rebalance_timeout: timeout(self.rebalance_timeout_ms),
            auto_commit: self.auto_commit,
            auto_offset_reset: self.auto_offset_reset.unwrap_or_default(),
            settings,
        })
    }
}

/// A member comes.
///
/// It is silent at most `session_timeout_ms` and goes with `DELETE`. With `delivery: server` its records
/// come with `GET …/records`, which is its sign of life too; with `client` it heartbeats.
#[utoipa::path(
    post, path = "/v1/groups/{group}/members", tag = "groups",
    params(("group" = String, Path, description = "The group; made if there is none"), TimeParams),
    request_body = NewMember,
    responses((status = 201, description = "It is in", body = Member, headers(
        ("Location" = String, description = "The member"),
    )))
)]
pub(super) async fn join(
    State(state): State<HttpState>,
    AtGroup(group): AtGroup,
    QueryParams(asks): QueryParams<TimeParams>,
    who: Who,
    Document(wanted): Document<NewMember>,
) -> Result<(StatusCode, HeaderMap, Json<Member>), Error> {
    let deadline = state.deadline(asks.timeout_ms)?;
    let join = who.joining(wanted.join(group.clone())?);
    who.check_reads(&state, &join.subscription)?;
    let joined = state.broker.groups().join(join, deadline).await?;
    let Joined { member, assignment, session_timeout, heartbeat_interval } = joined;
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let body = Member {
        group: group.to_string(),
        member_id: member.to_string(),
        session_timeout_ms: ms(session_timeout),
        heartbeat_interval_ms: ms(heartbeat_interval),
        share: Share::from(&assignment),
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::LOCATION, location(&group, &member)?);
    Ok((StatusCode::CREATED, headers, Json(body)))
}

/// The path of a member.
pub(super) fn location(group: &GroupName, member: &MemberId) -> Result<HeaderValue, Error> {
    let (group, member) = (segment(group.as_str()), segment(member.as_str()));
    HeaderValue::from_str(&format!("/v1/groups/{group}/members/{member}"))
        .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}
