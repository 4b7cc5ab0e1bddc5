//! `POST /v1/groups/{group}/members`: joining a consumer group.

use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use crate::extract::{GroupPath, QueryParams};
use crate::native::topic::TimeParams;
use crate::records::{apply_exclusion, subscription};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use protocol::Assignor;
use protocol::api::PlaceView;
use protocol::path::segment;
use serde::{Deserialize, Serialize};
use server_broker::{AT_MOST_ONCE, AUTO_OFFSET_RESET, JoinGroup, Joined, OffsetReset};
use server_core::coordinator::{
    Delivery, GroupName, InstanceId, MemberAssignment, MemberId, Partitions, Subscription,
};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::time::Duration;

/// Whether the server or the client fetches a member's records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Fetches {
    /// The server fetches the records, and the member receives them with `GET …/records`.
    #[default]
    Server,
    /// The member fetches from its partitions directly. It must send heartbeats and acknowledge
    /// generations.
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

/// A request to join a group. Specify at most one of `topics`, `topic_pattern` and `partitions`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct NewMember {
    /// The topics to subscribe to.
    #[schema(max_items = 4000)]
    topics: Option<Vec<String>>,
    /// Subscribe to every current or future topic whose full name matches this pattern.
    #[schema(max_length = 1024, example = "orders-.*")]
    topic_pattern: Option<String>,
    /// Exclude topics whose full name matches this pattern from the subscription.
    #[schema(max_length = 1024, example = "orders-test-.*")]
    exclude_pattern: Option<String>,
    /// Manually assign exactly these partitions, instead of sharing a subscription with other
    /// members.
    #[schema(max_items = 4000)]
    partitions: Option<Vec<PlaceView>>,
    /// The preferred assignor: `sticky`, `roundrobin` or `range`. The group uses the one that most
    /// members prefer, or `sticky` if no member has a preference.
    #[schema(example = "sticky")]
    assignor: Option<String>,
    /// How long the member may go without a heartbeat before it is removed, in milliseconds.
    /// Defaults to 45000.
    #[schema(minimum = 100, maximum = 3_600_000)]
    session_timeout_ms: Option<u32>,
    /// How long the member may take to release revoked partitions, in milliseconds. Defaults
    /// to 60000.
    #[schema(minimum = 100, maximum = 2_147_483_647)]
    rebalance_timeout_ms: Option<u32>,
    /// A static member name that is stable across restarts. A member that rejoins with the same
    /// name takes over the previous assignment without a rebalance.
    #[schema(max_length = 255)]
    instance_id: Option<String>,
    /// Where to start in partitions without a committed offset. Defaults to `earliest`. `latest`
    /// starts at the end offset at the time of the join and stores that offset for the group.
    /// Partitions created later are read from their first record.
    #[schema(inline)]
    auto_offset_reset: Option<OffsetReset>,
    /// Whether each request for records commits the delivery that it confirms. Applies only to
    /// `delivery: server`.
    auto_commit: bool,
    /// Whether records are committed before they are sent. Polls then need no `delivery`, and the
    /// records of a lost response are skipped.
    at_most_once: bool,
    /// Whether the member fetches its records itself or the server fetches them for it.
    delivery: Fetches,
    /// A human-readable name for the client.
    #[schema(max_length = 255)]
    client_id: String,
    /// The member's id; generated if omitted. If the id is in use, the join is rejected with 409
    /// and that member's unconfirmed records are delivered again.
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
            at_most_once: false,
            delivery: Fetches::Server,
            client_id: String::new(),
            member_id: None,
        }
    }
}

/// A member's partition assignment.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Share {
    /// The group's latest generation. The member acknowledges it by sending it in a heartbeat.
    generation: u32,
    /// The partitions that the member may read.
    assigned: Vec<PlaceView>,
    /// The partitions that the member must stop reading. It can commit offsets for them until it
    /// acknowledges the generation.
    revoke: Vec<PlaceView>,
    /// The partitions that the member will receive once other members have released them.
    awaited: Vec<PlaceView>,
}

/// A member that has joined a group.
#[expect(clippy::struct_field_names, reason = "the field names are part of the API")]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Member {
    /// The group that was joined.
    group: String,
    /// The member's id, to be used in subsequent requests.
    member_id: String,
    /// How long the member may go without a heartbeat before it is removed, in milliseconds.
    session_timeout_ms: u64,
    /// The recommended interval between heartbeats, in milliseconds.
    heartbeat_interval_ms: u64,
    /// The member's partition assignment.
    #[serde(flatten)]
    share: Share,
    /// The path and query of the first poll. Omitted for `delivery: client`.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The subscribed topics that do not exist. The member reads them once they are created.
    /// Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unknown_topics: Vec<String>,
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
    fn into_join(self, group: GroupName) -> Result<JoinGroup, Error> {
        let requested = subscription(
            self.topics.as_deref(),
            self.topic_pattern.as_deref(),
            self.partitions.as_deref(),
        )?;
        let requested = apply_exclusion(requested, self.exclude_pattern.as_deref())?;
        let mut settings = BTreeMap::new();
        if let (Fetches::Client, Some(reset)) = (self.delivery, self.auto_offset_reset) {
            // A member that fetches for itself chooses its own start offset, unless it specifies a
            // reset policy.
            settings.insert(AUTO_OFFSET_RESET.to_owned(), reset.as_str().to_owned());
        }
        if self.at_most_once {
            if !self.auto_commit || self.delivery == Fetches::Client {
                let message = "at_most_once needs auto_commit and delivery: server";
                return Err(Error::new(ErrorKind::InvalidRequest, message));
            }
            settings.insert(AT_MOST_ONCE.to_owned(), true.to_string());
        }
        let timeout = |ms: Option<u32>| ms.map(|ms| Duration::from_millis(u64::from(ms)));
        Ok(JoinGroup {
            group,
            member: self.member_id.map(|id| MemberId::new(&id)).transpose()?,
            instance: self.instance_id.map(|id| InstanceId::new(&id)).transpose()?,
            client: self.client_id,
            subscription: requested.unwrap_or_else(Subscription::empty),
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

/// Joins a consumer group.
///
/// The member is removed after `session_timeout_ms` without a heartbeat, or when it leaves with
/// `DELETE`. With `delivery: server`, it receives records with `GET …/records`, which also counts
/// as a heartbeat. With `delivery: client`, it must send heartbeats explicitly.
#[openapi_macros::operation(
    post, path = "/v1/groups/{group}/members", tag = "groups",
    params(("group" = String, Path, description = "The group; created if it does not exist"), TimeParams),
    request_body = NewMember,
    responses((status = 201, description = "The member has joined", body = Member))
)]
pub(super) async fn join(
    State(state): State<HttpState>,
    GroupPath(group): GroupPath,
    QueryParams(query): QueryParams<TimeParams>,
    principal: RequestPrincipal,
    JsonBody(request): JsonBody<NewMember>,
) -> Result<(StatusCode, HeaderMap, Json<Member>), Error> {
    let deadline = state.deadline(query.timeout_ms)?;
    let join = principal.attach_origin(request.into_join(group.clone())?);
    principal.check_subscription(&join.subscription)?;
    let unknown_topics = unknown_topics(&state, &join.subscription);
    let polls = join.delivery == Delivery::Server;
    let joined = state.broker.groups().join(join, deadline).await?;
    let Joined { member, assignment, session_timeout, heartbeat_interval } = joined;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let body = Member {
        group: group.to_string(),
        member_id: member.to_string(),
        session_timeout_ms: ms(session_timeout),
        heartbeat_interval_ms: ms(heartbeat_interval),
        share: Share::from(&assignment),
        next: polls.then(|| format!("{}/records?delivery=0", member_path(&group, &member))),
        unknown_topics,
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::LOCATION, location(&group, &member)?);
    Ok((StatusCode::CREATED, headers, Json(body)))
}

/// Returns the topics that a subscription names and that are not in this node's metadata.
fn unknown_topics(state: &HttpState, subscription: &Subscription) -> Vec<String> {
    let Subscription::Topics(topics) = subscription else { return Vec::new() };
    let unknown = topics.iter().filter(|topic| state.broker.cluster().lookup(topic).is_err());
    unknown.map(ToString::to_string).collect()
}

fn member_path(group: &GroupName, member: &MemberId) -> String {
    format!("/v1/groups/{}/members/{}", segment(group.as_str()), segment(member.as_str()))
}

/// Returns the URL path of a member.
pub(super) fn location(group: &GroupName, member: &MemberId) -> Result<HeaderValue, Error> {
    HeaderValue::from_str(&member_path(group, member))
        .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}
