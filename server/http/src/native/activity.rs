//! `GET /v1/events` and `/v1/activity`: the cluster's event history and current activity.

use super::framing::Framing;
use crate::codec::media::MediaType;
use crate::extract::QueryParams;
use crate::state::{HttpState, ResponseBudget};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use jiff::Timestamp;
use protocol::api::{ActivitySample, EventView, NodeActivity};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;
use storage::DiskState;
use tokio::time::sleep;
use utoipa::{IntoParams, ToSchema};

/// The available media types for events. The first is the default.
const OFFERED: &[MediaType] = &[MediaType::Json, MediaType::EventStream, MediaType::Ndjson];
/// The default number of events in a response.
const DEFAULT_LIMIT: usize = 1000;
/// The interval at which a stream polls for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls without an event after which a stream sends a heartbeat.
const POLLS_PER_HEARTBEAT: u32 = 10;
/// The maximum clock skew between two nodes that a stream tolerates without missing an event.
const CLOCK_SKEW_MS_MAX: i64 = 10_000;

/// The query parameters that select events.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct EventsParams {
    /// Return events from this time on, in milliseconds since the Unix epoch. By default, a JSON
    /// response has all retained events and a stream has only new events.
    since_ms: Option<i64>,
    /// Maximum number of events; the newest are returned. Defaults to 1000.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
}

/// A list of events in the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Events {
    /// The events of all nodes that responded, oldest first.
    events: Vec<EventView>,
}

/// The current activity of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Activity {
    /// The activity of each node that responded, ordered by node id.
    nodes: Vec<NodeActivity>,
    /// Samples of the last ten minutes that their node no longer reports, because it is down or has
    /// restarted. The responding node keeps them from earlier requests for this resource.
    earlier_samples: Vec<EarlierSamples>,
    /// The ids of the brokers whose disk is low on space.
    low_disks: Vec<u64>,
    /// The ids of the brokers whose disk is too full to accept records.
    full_disks: Vec<u64>,
}

/// Samples that a node no longer reports.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct EarlierSamples {
    /// The id of the node that took the samples.
    node: u64,
    /// The samples, oldest first.
    samples: Vec<ActivitySample>,
}

/// Lists cluster events: changes to leaders, brokers, topics, replica moves and disks.
///
/// Each node keeps its last 10,000 events since it started. With `text/event-stream` or
/// `application/x-ndjson`, the response is an unbounded stream that delivers events as they occur.
/// Send `Last-Event-ID` to resume it.
#[utoipa::path(
    get, path = "/v1/events", tag = "cluster", params(EventsParams),
    responses((status = 200, description = "The events",
        content((Events = "application/json"), (String = "text/event-stream"), (String = "application/x-ndjson"))))
)]
pub(super) async fn events(
    State(state): State<HttpState>,
    QueryParams(query): QueryParams<EventsParams>,
    ResponseBudget(budget): ResponseBudget,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let limit = query.limit.unwrap_or(DEFAULT_LIMIT);
    if limit == 0 {
        let message = "limit 0: must be at least 1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let Some(framing) = Framing::from_media_type(MediaType::negotiate(&headers, OFFERED)?) else {
        let events = state.broker.monitor().events(query.since_ms.unwrap_or(0), limit).await;
        return Ok(Json(Events { events }).into_response());
    };
    let permit = budget.try_acquire_stream()?;
    let since_ms = query.since_ms.unwrap_or_else(|| Timestamp::now().as_millisecond());
    let mut cursor = EventStreamCursor { since_ms, last: BTreeMap::new() };
    if let Some(id) = headers.get("last-event-id").and_then(|id| id.to_str().ok()) {
        cursor.resume(&state, id).await;
    }
    // Without `since_ms`, a client that reconnects before its first event needs to know when its
    // stream began.
    let begin =
        query.since_ms.is_none().then(|| framing.preamble(&cursor)).filter(|it| !it.is_empty());
    let following =
        stream::unfold((state, cursor, permit), move |(state, mut cursor, permit)| async move {
            let stopping = state.stopping.clone();
            let chunk = stopping.run_until_cancelled(cursor.next(&state, framing)).await?;
            Some((Ok::<_, Infallible>(chunk), (state, cursor, permit)))
        });
    Ok(framing.response(stream::iter(begin.map(Ok)).chain(following)))
}

/// The position of an event stream: the events that it has already sent.
struct EventStreamCursor {
    since_ms: i64,
    /// The time and number of the last event sent for each node. The time is needed because numbers
    /// restart with the node.
    last: BTreeMap<u64, (i64, u64)>,
}

/// The position as an event id: `SINCE_MS,NODE:AT_MS:NUMBER,…`. Unlike an event's own id, it
/// survives the restart of a node.
impl fmt::Display for EventStreamCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.since_ms)?;
        self.last
            .iter()
            .try_for_each(|(node, (at_ms, number))| write!(f, ",{node}:{at_ms}:{number}"))
    }
}

impl EventStreamCursor {
    fn parse(id: &str) -> Option<Self> {
        let mut parts = id.split(',');
        let since_ms = parts.next()?.parse().ok()?;
        let last = parts.map(|part| {
            let (node, rest) = part.split_once(':')?;
            let (at_ms, number) = rest.split_once(':')?;
            Some((node.parse().ok()?, (at_ms.parse().ok()?, number.parse().ok()?)))
        });
        Some(Self { since_ms, last: last.collect::<Option<_>>()? })
    }

    /// Resumes after a position, or after the event with the id `NODE:NUMBER` if a node still
    /// retains it.
    async fn resume(&mut self, state: &HttpState, id: &str) {
        if let Some(position) = Self::parse(id) {
            *self = position;
            return;
        }
        let events = state.broker.monitor().events(0, DEFAULT_LIMIT).await;
        let Some(index) = events.iter().position(|it| format!("{}:{}", it.node, it.number) == id)
        else {
            return;
        };
        for event in events.iter().take(index + 1) {
            self.since_ms = self.since_ms.min(event.at_ms);
            self.last.insert(event.node, (event.at_ms, event.number));
        }
    }

    async fn next(&mut self, state: &HttpState, framing: Framing) -> Bytes {
        for _ in 0..POLLS_PER_HEARTBEAT {
            let from =
                self.last.values().map(|(at_ms, _)| at_ms.saturating_sub(CLOCK_SKEW_MS_MAX)).min();
            let since = from.map_or(self.since_ms, |from| from.max(self.since_ms));
            let mut events = state.broker.monitor().events(since, DEFAULT_LIMIT).await;
            events.retain(|it| {
                self.last.get(&it.node).is_none_or(|last| *last < (it.at_ms, it.number))
            });
            let mut buf = BytesMut::new();
            for event in events {
                let id = format_args!("{}:{}", event.node, event.number);
                framing.write_record(&mut buf, id, |buf| {
                    serde_json::to_writer(buf.writer(), &event).expect("events serialize to JSON");
                });
                self.last.insert(event.node, (event.at_ms, event.number));
            }
            if !buf.is_empty() {
                buf.extend_from_slice(&framing.preamble(&*self));
                return buf.freeze();
            }
            sleep(POLL_INTERVAL).await;
        }
        framing.heartbeat()
    }
}

/// Returns each node's activity: totals for the last ten minutes, traffic by topic, and consumer
/// group lag.
#[utoipa::path(
    get, path = "/v1/activity", tag = "cluster",
    responses((status = 200, description = "The activity of each node", body = Activity))
)]
pub(super) async fn activity(State(state): State<HttpState>) -> Json<Activity> {
    let monitor = state.broker.monitor();
    let nodes = monitor.activity().await;
    let earlier = monitor.earlier_samples(&nodes).into_iter();
    Json(Activity {
        nodes,
        earlier_samples: earlier.map(|(node, samples)| EarlierSamples { node, samples }).collect(),
        low_disks: monitor.brokers_with_disk(DiskState::Low),
        full_disks: monitor.brokers_with_disk(DiskState::Full),
    })
}
