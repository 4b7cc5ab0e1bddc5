//! `GET /v1/groups/{group}/records`: a stream whose connection is a member of the group while it is
//! open.
//!
//! ```text
//!   join ── poll ── page ── connection ── poll ── …        in parallel: heartbeats, until the connection closes
//!                    └ event ids: the client's position
//! ```
//!
//! Data written to a connection may never be read by the client. The group's offsets therefore
//! advance only when the client confirms records, either by reconnecting with `Last-Event-ID` or by
//! committing as the member that the stream reports. With `auto_commit`, a page is committed once
//! it has been written to the connection, so records in transit can be lost.

use super::membership::Membership;
use super::reader::{AutoCommit, GroupStream};
use super::records::PollParams;
use super::resume::{self, Positions};
use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::connection::attributes::ConnectionInfo;
use crate::connection::delivery::DeliveryTracker;
use crate::decoding::Decode;
use crate::derives::IntoParams;
use crate::extract::{GroupPath, QueryParams};
use crate::native::event_id::EventId;
use crate::native::framing::Framing;
use crate::native::stream_retry::StreamRetry;
use crate::records::{PageDecoder, apply_exclusion, subscription};
use crate::state::{HttpState, ResponseBudget};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use serde::Deserialize;
use server_broker::{Confirmation, JoinGroup, Joined, OffsetReset};
use server_core::client_limits::Budget;
use server_core::coordinator::resets::ResetMark;
use server_core::coordinator::{Delivery, GroupName, InstanceId};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::time::Duration;

const OFFERED: &[MediaType] = &[MediaType::EventStream, MediaType::Ndjson];
/// The default session timeout. The node sends a heartbeat every third of it, regardless of how
/// fast the client reads. If the node dies, the member's partitions are reassigned after this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const MEMBER_ID: HeaderName = HeaderName::from_static("member-id");

/// The query parameters of a group stream.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct StreamParams {
    /// The topics to subscribe to, such as `orders,users`. Specify either this or `topic_pattern`.
    #[param(example = "orders")]
    topics: Option<String>,
    /// Subscribe to every topic whose full name matches this pattern.
    topic_pattern: Option<String>,
    /// Exclude topics whose full name matches this pattern from the subscription.
    exclude_pattern: Option<String>,
    /// Where to start in partitions without a committed offset. Defaults to `earliest`.
    #[param(inline)]
    auto_offset_reset: Option<OffsetReset>,
    /// Whether a page is committed once it has been completely written to the connection. Defaults
    /// to false.
    auto_commit: Option<bool>,
    /// Maximum bytes of batches per page, measured as stored. Defaults to 1048576.
    #[param(minimum = 1, maximum = 67_108_864)]
    max_bytes: Option<usize>,
    /// The number of records after which the stream ends.
    #[param(minimum = 1)]
    max_records: Option<u64>,
    /// Resume the stream after this event, for clients that cannot send `Last-Event-ID`. The header
    /// takes precedence.
    #[param(example = "orders/0:41")]
    last_event_id: Option<String>,
    /// A human-readable name for the client.
    client_id: Option<String>,
    /// A static member name. A client that reconnects with it within the session timeout keeps its
    /// assignment without a rebalance.
    instance_id: Option<String>,
    /// How long the member stays in the group after its node dies, in milliseconds. Defaults
    /// to 10000.
    #[param(minimum = 100, maximum = 3_600_000)]
    session_timeout_ms: Option<u32>,
    /// The client's rack. A node in that rack reads from an in-sync replica in the rack, which may
    /// be slightly behind the leader. In every other case the leader serves the read.
    rack: Option<String>,
    /// `json` returns a value that is valid JSON as JSON. `schema` adds `key_schema` and
    /// `value_schema` to records in the wire format of the node's schema registry.
    #[param(inline)]
    decode: Option<Decode>,
}

/// The connection that carries a stream, the memory budget for its pages, and the caller.
pub(super) struct StreamConnection(DeliveryTracker, Budget, RequestPrincipal);

impl FromRequestParts<HttpState> for StreamConnection {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        let ResponseBudget(budget) = ResponseBudget::from_request_parts(parts, state).await?;
        let tracker =
            ConnectionInfo::of(&parts.extensions).map(|connection| connection.tracker.clone());
        let tracker = tracker.ok_or_else(|| {
            Error::new(ErrorKind::Internal, "the request has no connection information")
        })?;
        Ok(Self(tracker, budget, RequestPrincipal::from_request_parts(parts, state).await?))
    }
}

/// Streams a group's records; the connection is a member of the group while it is open.
///
/// Each event id holds the stream's position so far. Reconnecting with
/// the last id in `Last-Event-ID` commits that position and resumes after it. `event: member` gives
/// the member's id, with which the client can commit through `POST …/members/{member}/offsets`.
/// `event: assignment` lists the assigned partitions. `event: error` and `event: end` give the
/// reason why the stream ends.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/records", tag = "groups",
    params(
        ("group" = String, Path, description = "The group; created if it does not exist"),
        ("Last-Event-ID" = Option<String>, Header, description = "Resume the stream after this event"),
        StreamParams
    ),
    responses((status = 200, description = "An unbounded stream of records",
        content((String = "text/event-stream"), (String = "application/x-ndjson")),
    ))
)]
pub(super) async fn stream(
    State(state): State<HttpState>,
    GroupPath(group): GroupPath,
    QueryParams(query): QueryParams<StreamParams>,
    StreamConnection(tracker, budget, principal): StreamConnection,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let framing = Framing::from_media_type(MediaType::negotiate(&headers, OFFERED)?)
        .expect("every offered type is a stream format");
    let last_event =
        EventId::from_request(&headers, query.last_event_id.as_deref())?.unwrap_or_default();
    let bytes_max = PollParams::bytes_max(query.max_bytes, &state)?;
    let records_max = query.max_records.unwrap_or(u64::MAX);
    if records_max == 0 {
        let message = "max_records 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let permit = budget.try_acquire_stream()?;
    let auto_commit = query.auto_commit.unwrap_or(false).then(AutoCommit::new);
    let decoder = PageDecoder::new(query.decode, &state);
    let source = state.broker.replicas().read_source(query.rack.as_deref());
    // Continue in a recreated topic only if the client has explicitly requested `earliest`.
    let resets = query.auto_offset_reset == Some(OffsetReset::Earliest);
    let join = principal.attach_origin(query.into_join(group.clone())?);
    principal.check_subscription(&join.subscription)?;
    let (resume_from, topics) = resume::current_positions(&state, &principal, &last_event, resets)?;
    // A static member stays in the group after a disconnect, so that it can return to its
    // assignment.
    let leave_on_close = join.instance.is_none();
    let joined = state.broker.groups().join(join, state.deadline(None)?).await?;
    let Joined { member, heartbeat_interval, .. } = joined;
    let membership = Membership { group: group.clone(), member: member.clone(), leave_on_close };
    let keep_alive = membership.keep_alive(&state, heartbeat_interval);
    let reader = GroupStream {
        principal,
        framing,
        group,
        source,
        reported: None,
        position: Positions::new(),
        topics,
        reset: ResetMark::default(),
        resumed_reset: last_event.reset,
        resume_from,
        auto_commit,
        confirmation: Confirmation::NOTHING,
        coordinator_term: None,
        bytes_max,
        records_left: records_max,
        retry: StreamRetry::Healthy,
        decoder,
        budget,
        tracker,
        _keep_alive: keep_alive,
        _permit: permit,
        member: member.clone(),
        state,
    };
    let mut response = reader.respond();
    if let Ok(id) = HeaderValue::from_str(member.as_str()) {
        response.headers_mut().insert(MEMBER_ID, id);
    }
    Ok(response)
}

impl StreamParams {
    fn into_join(self, group: GroupName) -> Result<JoinGroup, Error> {
        let topics = self.topics.map(|names| {
            let names = names.split(',').filter(|name| !name.is_empty());
            names.map(str::to_owned).collect::<Vec<_>>()
        });
        let requested = subscription(topics.as_deref(), self.topic_pattern.as_deref(), None)?;
        let requested = apply_exclusion(requested, self.exclude_pattern.as_deref())?;
        let subscription = requested.ok_or_else(|| {
            let message = "no subscription: specify topics or topic_pattern";
            Error::new(ErrorKind::InvalidRequest, message)
        })?;
        let session_timeout =
            self.session_timeout_ms.map(|ms| Duration::from_millis(u64::from(ms)));
        Ok(JoinGroup {
            group,
            member: None,
            instance: self.instance_id.map(|id| InstanceId::new(&id)).transpose()?,
            client: self.client_id.unwrap_or_default(),
            subscription,
            assignor: None,
            delivery: Delivery::Server,
            session_timeout: Some(session_timeout.unwrap_or(SESSION_TIMEOUT)),
            rebalance_timeout: None,
            // The broker would commit every delivery, but only the stream's reader knows which ones
            // reached the client.
            auto_commit: false,
            auto_offset_reset: self.auto_offset_reset.unwrap_or_default(),
            settings: BTreeMap::new(),
        })
    }
}
