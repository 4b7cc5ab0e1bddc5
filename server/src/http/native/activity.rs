//! `GET /v1/events` and `/v1/activity`: what happened in the cluster, and what goes on.

use super::framing::Framing;
use crate::error::{Error, ErrorKind};
use crate::http::extract::QueryParams;
use crate::http::media::Media;
use crate::http::state::{Answers, HttpState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use jiff::Timestamp;
use protocol::api::{EventView, NodeActivity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;
use tokio::time::sleep;
use utoipa::{IntoParams, ToSchema};

/// What the events can be had as; the first is for who says nothing.
const OFFERED: &[Media] = &[Media::Json, Media::EventStream, Media::Ndjson];
/// Events of an answer, if nobody says how many.
const EVENTS: usize = 1000;
/// Between two looks of a stream.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Looks without an event after which a stream gives a sign of life.
const QUIET_LOOKS: u32 = 10;
/// How far the clocks of two nodes may differ before an event is missed in a stream.
const SKEW_MS: i64 = 10_000;

/// Which events are wanted.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct EventsParams {
    /// From this time on, in milliseconds since 1970; all that the nodes remember if missing, and of a stream those that
    /// come.
    since_ms: Option<i64>,
    /// The newest so many; 1000 if missing.
    #[param(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
}

/// A list of events in the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Events {
    /// The events of all nodes that answer, the oldest first.
    events: Vec<EventView>,
}

/// What goes on.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Activity {
    /// Every node that answers, by id.
    nodes: Vec<NodeActivity>,
}

/// Lists what happened: changes of leaders, brokers, topics, moves and disks.
///
/// Each node remembers its last 10,000 events since its start. As `text/event-stream` or `application/x-ndjson` the answer does
/// not end, and gives events as they come; `Last-Event-ID` resumes it.
#[utoipa::path(
    get, path = "/v1/events", tag = "cluster", params(EventsParams),
    responses((status = 200, description = "The events",
        content((Events = "application/json"), (String = "text/event-stream"), (String = "application/x-ndjson"))))
)]
pub(super) async fn events(
    State(state): State<HttpState>,
    QueryParams(asks): QueryParams<EventsParams>,
    Answers(budget): Answers,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let limit = asks.limit.unwrap_or(EVENTS);
    if limit == 0 {
        let message = "limit 0: at least 1 is taken";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let Some(framing) = Framing::of(Media::accepted(&headers, OFFERED)?) else {
        let events = state.broker.monitor().events(asks.since_ms.unwrap_or(0), limit).await;
        return Ok(Json(Events { events }).into_response());
    };
    let place = budget.follow()?;
    let since_ms = asks.since_ms.unwrap_or_else(|| Timestamp::now().as_millisecond());
    let mut told = Told { since_ms, last: BTreeMap::new() };
    if let Some(id) = headers.get("last-event-id").and_then(|id| id.to_str().ok()) {
        told.resume(&state, id).await;
    }
    // Without `since_ms`, a client that reconnects before its first event needs to know when its stream began.
    let begin = asks.since_ms.is_none().then(|| framing.begin(&told)).filter(|it| !it.is_empty());
    let following =
        stream::unfold((state, told, place), move |(state, mut told, place)| async move {
            let stopping = state.stopping.clone();
            let chunk = stopping.run_until_cancelled(told.next(&state, framing)).await?;
            Some((Ok::<_, Infallible>(chunk), (state, told, place)))
        });
    Ok(framing.answer(stream::iter(begin.map(Ok)).chain(following)))
}

/// What a stream has told already.
struct Told {
    since_ms: i64,
    /// The last event of each node, by its time and number: after a restart numbers begin anew.
    last: BTreeMap<u64, (i64, u64)>,
}

/// The position as an event id: `SINCE_MS,NODE:AT_MS:NUMBER,…`. Unlike an event's own id, it survives the restart of a node.
impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.since_ms)?;
        self.last.iter().try_for_each(|(node, (at, number))| write!(f, ",{node}:{at}:{number}"))
    }
}

impl Told {
    fn parse(id: &str) -> Option<Self> {
        let mut parts = id.split(',');
        let since_ms = parts.next()?.parse().ok()?;
        let last = parts.map(|part| {
            let (node, rest) = part.split_once(':')?;
            let (at, number) = rest.split_once(':')?;
            Some((node.parse().ok()?, (at.parse().ok()?, number.parse().ok()?)))
        });
        Some(Self { since_ms, last: last.collect::<Option<_>>()? })
    }

    /// Continues after a position, or after the event with the id `NODE:NUMBER` if a node still remembers it.
    async fn resume(&mut self, state: &HttpState, id: &str) {
        if let Some(position) = Self::parse(id) {
            *self = position;
            return;
        }
        let events = state.broker.monitor().events(0, EVENTS).await;
        let Some(at) = events.iter().position(|it| format!("{}:{}", it.node, it.number) == id)
        else {
            return;
        };
        for event in events.iter().take(at + 1) {
            self.since_ms = self.since_ms.min(event.at_ms);
            self.last.insert(event.node, (event.at_ms, event.number));
        }
    }

    async fn next(&mut self, state: &HttpState, framing: Framing) -> Bytes {
        for _ in 0..QUIET_LOOKS {
            let from = self.last.values().map(|(at, _)| at.saturating_sub(SKEW_MS)).min();
            let since = from.map_or(self.since_ms, |from| from.max(self.since_ms));
            let mut events = state.broker.monitor().events(since, EVENTS).await;
            events.retain(|it| {
                self.last.get(&it.node).is_none_or(|last| *last < (it.at_ms, it.number))
            });
            let mut to = BytesMut::new();
            for event in events {
                let id = format_args!("{}:{}", event.node, event.number);
                framing.record(&mut to, id, |to| {
                    serde_json::to_writer(to.writer(), &event).expect("plain data");
                });
                self.last.insert(event.node, (event.at_ms, event.number));
            }
            if !to.is_empty() {
                to.extend_from_slice(&framing.begin(&*self));
                return to.freeze();
            }
            sleep(LOOK_EVERY).await;
        }
        framing.alive()
    }
}

/// Says what goes on at each node: totals of the last ten minutes, traffic by topic, lag of consumer groups.
#[utoipa::path(
    get, path = "/v1/activity", tag = "cluster",
    responses((status = 200, description = "The activity", body = Activity))
)]
pub(super) async fn activity(State(state): State<HttpState>) -> Json<Activity> {
    Json(Activity { nodes: state.broker.monitor().activity().await })
}
