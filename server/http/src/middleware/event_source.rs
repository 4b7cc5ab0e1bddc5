//! Temporary failures of requests for server-sent events.
//!
//! An `EventSource` gives up permanently on any status but 200 (HTML, section 9.2.3), and
//! reconnects when a stream ends. A retriable error therefore becomes a stream that holds one
//! `error` event.

use crate::codec::media::{self, MediaType};
use crate::native::Framing;
use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use axum::response::Response;
use futures::stream;
use server_core::error::Error;
use std::time::Duration;

/// The routes that serve `text/event-stream`.
const ROUTES: [&str; 4] = [
    "/v1/events",
    "/v1/groups/{group}/records",
    "/v1/topics/{topic}/partitions/{partition}/records",
    "/v1/topics/{topic}/records",
];
/// The minimum delay before the client reconnects.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// A request for server-sent events.
pub(crate) struct EventSource {
    last_event_id: Option<String>,
}

impl EventSource {
    /// Returns `None` unless the request asks for server-sent events on a route that serves them.
    pub(crate) fn from_request(request: &Request) -> Option<Self> {
        let route = request.extensions().get::<MatchedPath>()?.as_str();
        let headers = request.headers();
        if request.method() != Method::GET
            || !ROUTES.contains(&route)
            || !media::accepts_explicitly(headers, MediaType::EventStream.name())
        {
            return None;
        }
        let last_event_id = headers.get("last-event-id").and_then(|id| id.to_str().ok());
        Some(Self { last_event_id: last_event_id.map(str::to_owned) })
    }

    /// Returns the response that makes the client reconnect, if `error` is temporary.
    pub(crate) fn retry_response(&self, error: &Error) -> Option<Response> {
        if !error.row().retriable {
            return None;
        }
        let retry_ms = error.retry_after.unwrap_or_default().max(RETRY_MIN).as_millis();
        // An event without an id would reset the client's position.
        let id = self.last_event_id.as_ref().map_or_default(|id| format!("id: {id}\n"));
        let chunks =
            [format!("retry: {retry_ms}\n{id}").into(), Framing::Events.error_chunk(error)];
        Some(Framing::Events.response(stream::iter(chunks.map(Ok))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_route_that_streams_events_is_listed() {
        let description = crate::description();
        let paths = description["paths"].as_object().unwrap();
        let streams = paths.iter().filter(|(_, methods)| {
            methods["get"]["responses"]["200"]["content"].get("text/event-stream").is_some()
        });
        let mut streams: Vec<&str> = streams.map(|(route, _)| route.as_str()).collect();
        streams.sort_unstable();
        assert_eq!(streams, ROUTES);
    }
}
