//! The wire formats of unbounded streams: newline-delimited JSON and server-sent events (the HTML standard, section
//! 9.2).
//!
//! | | `application/x-ndjson` | `text/event-stream` |
//! |---|---|---|
//! | start | | `retry: 1000`, and an `id:` with the start position |
//! | record | a line | `id: …`, `data: {…}` |
//! | heartbeat | an empty line | `: hb` |
//! | error | a line `{"error_code": …}` | `event: error`, `data: {"error_code": …}` |
//! | other event | | `event: …`, `data: {…}` |
//! | end | | `event: end`, `data: {"reason": …}` |
//!
//! An event's id is the stream's position up to and including that event. A client that sends it in `Last-Event-ID`
//! resumes with the next record.

use crate::error::Error;
use crate::http::codec::media::Media;
use crate::http::response::{ErrorBody, typed};
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use bytes::{BufMut, Bytes, BytesMut};
use futures::Stream;
use std::convert::Infallible;
use std::fmt;
use std::io::Write;

/// The delay before a disconnected client reconnects, in milliseconds.
const RETRY_MS: u32 = 1000;

/// The wire format of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum Framing {
    /// Newline-delimited JSON objects.
    Lines,
    /// Server-sent events, one for each record.
    Events,
}

/// The reason why a stream ends without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEndReason {
    /// The stream has delivered the requested number of records.
    Full,
    /// The node is shutting down. The client can resume on another node.
    ShuttingDown,
}

impl StreamEndReason {
    const fn name(self) -> &'static str {
        match self {
            Self::Full => "max_records",
            Self::ShuttingDown => "shutting_down",
        }
    }
}

impl Framing {
    /// Returns the stream format of a media type, or `None` if the type cannot stream.
    pub(super) const fn of(media: Media) -> Option<Self> {
        match media {
            Media::Ndjson => Some(Self::Lines),
            Media::EventStream => Some(Self::Events),
            Media::Json
            | Media::Octets
            | Media::Batches
            | Media::V2Json
            | Media::V2Binary
            | Media::V2Text
            | Media::V2 => None,
        }
    }

    /// Builds the streaming response.
    pub(in crate::http) fn answer(
        self,
        chunks: impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static,
    ) -> Response {
        let media = match self {
            Self::Lines => Media::Ndjson,
            Self::Events => Media::EventStream,
        };
        let mut response = typed(media.name(), Body::from_stream(chunks));
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // Ask reverse proxies not to buffer the response.
        let buffering = HeaderName::from_static("x-accel-buffering");
        headers.insert(buffering, HeaderValue::from_static("no"));
        response
    }

    /// Returns the preamble with the start position, from which a client resumes if it is disconnected before the first
    /// record.
    pub(super) fn begin(self, id: impl fmt::Display) -> Bytes {
        match self {
            Self::Lines => Bytes::new(),
            Self::Events => format!("retry: {RETRY_MS}\nid: {id}\n\n").into(),
        }
    }

    /// Writes a record with its event id. The JSON must not contain line breaks.
    pub(super) fn record(
        self,
        to: &mut BytesMut,
        id: impl fmt::Display,
        json: impl FnOnce(&mut BytesMut),
    ) {
        match self {
            Self::Lines => {
                json(to);
                to.put_u8(b'\n');
            }
            Self::Events => {
                write!(to.writer(), "id: {id}\ndata: ").expect("writing to a buffer cannot fail");
                json(to);
                to.put_slice(b"\n\n");
            }
        }
    }

    /// Returns a named event that is not a record, or `None` if the format has no such events.
    pub(super) fn aside(self, event: &str, json: &str) -> Option<Bytes> {
        match self {
            Self::Lines => None,
            Self::Events => Some(format!("event: {event}\ndata: {json}\n\n").into()),
        }
    }

    /// Returns a heartbeat chunk.
    pub(super) const fn alive(self) -> Bytes {
        match self {
            Self::Lines => Bytes::from_static(b"\n"),
            Self::Events => Bytes::from_static(b": hb\n\n"),
        }
    }

    /// Returns the final chunk of a stream that failed.
    pub(in crate::http) fn failed(self, error: &Error) -> Bytes {
        let row = error.row();
        let body = ErrorBody {
            error_code: row.code,
            message: &error.message,
            retriable: row.retriable,
            outcome: None,
            kafka_error: row.kafka,
            request_id: "",
            log_start_offset: error.range.map(|(start, _)| start),
            high_watermark: error.range.map(|(_, end)| end),
            expected_seq: None,
            producer_epoch: None,
        };
        let json = serde_json::to_string(&body).expect("an error body serializes to JSON");
        self.aside("error", &json).unwrap_or_else(|| format!("{json}\n").into())
    }

    /// Returns the final chunk of a stream that ended normally, if the format has one.
    pub(super) fn ended(self, ending: StreamEndReason) -> Option<Bytes> {
        self.aside("end", &format!("{{\"reason\":\"{}\"}}", ending.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    fn text(bytes: &[u8]) -> String {
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    fn record(framing: Framing) -> String {
        let mut to = BytesMut::new();
        framing.record(&mut to, "0:7", |to| to.put_slice(b"{}"));
        text(&to)
    }

    #[test]
    fn ndjson_stream_lines_are_json_or_empty() {
        let lines = Framing::Lines;
        assert_eq!(record(lines), "{}\n");
        assert_eq!(text(&lines.begin("0:6")), "");
        assert_eq!(text(&lines.alive()), "\n");
        assert_eq!(lines.ended(StreamEndReason::Full), None);
        let failed = lines.failed(&Error::new(ErrorKind::NoLeader, "t-0 has no leader"));
        let failed: serde_json::Value = serde_json::from_slice(&failed).unwrap();
        assert_eq!(failed["error_code"], ErrorKind::NoLeader.row().code);
    }

    #[test]
    fn sse_events_have_ids_and_report_why_the_stream_ended() {
        let events = Framing::Events;
        assert_eq!(record(events), "id: 0:7\ndata: {}\n\n");
        assert_eq!(text(&events.begin("0:6")), "retry: 1000\nid: 0:6\n\n");
        assert_eq!(text(&events.alive()), ": hb\n\n");
        assert_eq!(
            text(&events.ended(StreamEndReason::ShuttingDown).unwrap()),
            "event: end\ndata: {\"reason\":\"shutting_down\"}\n\n"
        );
        let error = Error::new(ErrorKind::OffsetOutOfRange, "offset 1: 2..5").with_range(2, 5);
        let failed = text(&events.failed(&error));
        let json = failed.strip_prefix("event: error\ndata: ").unwrap();
        let failed: serde_json::Value = serde_json::from_str(json).unwrap();
        assert_eq!(
            (&failed["log_start_offset"], &failed["high_watermark"]),
            (&2.into(), &5.into())
        );
    }
}
