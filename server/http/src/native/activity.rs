//! `GET /v1/events` and `/v1/activity`: the cluster's event history and current activity.

use super::framing::Framing;
use crate::codec::media::MediaType;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::state::{HttpState, ResponseBudget};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use protocol::api::{ActivitySample, EventView, NodeActivity};
use serde::{Deserialize, Serialize};
use server_admin::{EventGap, EventPosition, Timeline};
use server_core::error::{Error, ErrorKind};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use storage::DiskState;
use tokio::time::sleep;

/// The available media types for events. The first is the default.
const OFFERED: &[MediaType] = &[MediaType::Json, MediaType::EventStream, MediaType::Ndjson];
/// The default number of events in a response.
const DEFAULT_LIMIT: usize = 1000;
/// The interval at which a stream polls for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls without an event after which a stream sends a heartbeat.
const POLLS_PER_HEARTBEAT: u32 = 10;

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
    /// Return only the events and gaps after this `position` of an earlier response, from any node.
    /// It overrides `since_ms`.
    after: Option<String>,
}

/// A list of events in the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[expect(clippy::struct_field_names, reason = "both names are part of the API")]
pub(super) struct Events {
    /// The events of all nodes that responded, oldest first.
    events: Vec<EventView>,
    /// The periods for which events may be missing, ordered by their end.
    gaps: Vec<EventGap>,
    /// The value of `after` that continues this response.
    position: String,
}

/// The current activity of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Activity {
    /// The activity of each node that responded, ordered by node id.
    nodes: Vec<NodeActivity>,
    /// Samples of the last ten minutes that their node no longer reports, because it is down or has
    /// restarted. They come from that node's history, or from earlier requests for this resource.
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
/// Each node stores up to 10,000 events on its disk. With `text/event-stream` or
/// `application/x-ndjson`, the response is an unbounded stream that delivers events as they occur,
/// and gaps as events of the kind `gap`. Send `Last-Event-ID` to resume it on any node.
#[openapi_macros::operation(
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
    let monitor = state.broker.monitor();
    let parse = |after: &str| {
        let message = "after: must be the position of an earlier response";
        EventPosition::parse(after).ok_or_else(|| Error::new(ErrorKind::InvalidRequest, message))
    };
    let after = query.after.as_deref().map(parse).transpose()?;
    let start = after.or(query.since_ms.map(EventPosition::since));
    let Some(framing) = Framing::from_media_type(MediaType::negotiate(&headers, OFFERED)?) else {
        let start = start.unwrap_or_else(|| EventPosition::since(0));
        let Timeline { events, gaps, position, .. } = monitor.timeline(start, limit).await;
        return Ok(Json(Events { events, gaps, position: position.to_string() }).into_response());
    };
    let permit = budget.try_acquire_stream()?;
    let mut position = start.unwrap_or_else(|| monitor.current_position());
    let mut begin = BytesMut::new();
    let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    if let Some(id) = last_id.filter(|id| !id.is_empty()) {
        match monitor.position_after(id).await {
            Ok(resumed) => position = resumed,
            Err(gap) => write_item(&mut begin, framing, &position.to_string(), &gap),
        }
    }
    // Without `since_ms`, a client that reconnects before its first event needs to know when its
    // stream began.
    if query.since_ms.is_none() {
        begin.extend_from_slice(&framing.preamble(&position));
    }
    let begin = Some(begin.freeze()).filter(|bytes| !bytes.is_empty());
    let cursor = EventStreamCursor { position, unreachable: BTreeSet::new() };
    let following =
        stream::unfold((state, cursor, permit), move |(state, mut cursor, permit)| async move {
            let stopping = state.stopping.clone();
            let chunk = stopping.run_until_cancelled(cursor.next(&state, framing)).await?;
            Some((Ok::<_, Infallible>(chunk), (state, cursor, permit)))
        });
    Ok(framing.response(stream::iter(begin.map(Ok)).chain(following)))
}

fn write_item(buf: &mut BytesMut, framing: Framing, id: &str, item: &impl Serialize) {
    framing.write_record(buf, id, |buf| {
        serde_json::to_writer(buf.writer(), item).expect("events serialize to JSON");
    });
}

/// The events and gaps that a stream has already sent.
struct EventStreamCursor {
    position: EventPosition,
    /// The nodes that did not respond to the last poll.
    unreachable: BTreeSet<u64>,
}

impl EventStreamCursor {
    async fn next(&mut self, state: &HttpState, framing: Framing) -> Bytes {
        for _ in 0..POLLS_PER_HEARTBEAT {
            let Timeline { events, mut gaps, position, .. } =
                state.broker.monitor().timeline(self.position.clone(), usize::MAX).await;
            let unreachable =
                gaps.iter().filter(|it| it.is_temporary()).map(|it| it.node).collect();
            gaps.retain(|gap| !(gap.is_temporary() && self.unreachable.contains(&gap.node)));
            // A gap has no id of its own, and repeats the previous one.
            let mut id = self.position.to_string();
            *self = Self { position, unreachable };
            let mut buf = BytesMut::new();
            let mut gaps = gaps.into_iter().peekable();
            for event in events {
                while let Some(gap) = gaps.next_if(|gap| gap.at_ms <= event.at_ms) {
                    write_item(&mut buf, framing, &id, &gap);
                }
                id = format!("{}:{}", event.node, event.number);
                write_item(&mut buf, framing, &id, &event);
            }
            gaps.for_each(|gap| write_item(&mut buf, framing, &id, &gap));
            if !buf.is_empty() {
                buf.extend_from_slice(&framing.preamble(&self.position));
                return buf.freeze();
            }
            sleep(POLL_INTERVAL).await;
        }
        framing.heartbeat()
    }
}

/// Returns each node's activity: totals for the last ten minutes, traffic by topic, and consumer
/// group lag.
#[openapi_macros::operation(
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
