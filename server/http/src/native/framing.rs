//! The wire formats of unbounded streams: newline-delimited JSON and server-sent events (the HTML
//! standard, section 9.2).
//!
//! | | `application/x-ndjson` | `text/event-stream` |
//! |---|---|---|
//! | start | | `retry: 1000`, and an `id:` with the start position |
//! | record | a line | `id: …`, `data: {…}` |
//! | heartbeat | an empty line | `: hb` |
//! | position, in a stream of some keys | an empty line | `id: …` |
//! | error | a line `{"error_code": …}` | `event: error`, `data: {"error_code": …}` |
//! | other event | | `event: …`, `data: {…}` |
//! | end | | `event: end`, `data: {"reason": …}` |
//!
//! An event's id is the stream's position up to and including that event. A client that sends it in
//! `Last-Event-ID` resumes with the next record.

use crate::codec::media::MediaType;
use crate::response::{ErrorBody, with_content_type};
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;
use bytes::{BufMut, Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use server_core::error::Error;
use std::convert::Infallible;
use std::fmt;
use std::io::Write;

/// The size of a chunk after which a stream lets other tasks run.
const YIELD_BYTES: usize = 16 << 10;

/// The delay before a disconnected client reconnects, in milliseconds.
const RETRY_MS: u32 = 1000;

/// The wire format of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Newline-delimited JSON objects.
    Lines,
    /// Server-sent events, one for each record.
    Events,
}

/// The reason why a stream ends without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEndReason {
    /// The stream has delivered the requested number of records.
    MaxRecords,
    /// The node is shutting down. The client can resume on another node.
    ShuttingDown,
}

impl StreamEndReason {
    const fn name(self) -> &'static str {
        match self {
            Self::MaxRecords => "max_records",
            Self::ShuttingDown => "shutting_down",
        }
    }
}

impl Framing {
    /// Returns the stream format of a media type, or `None` if the type cannot stream.
    pub(super) const fn from_media_type(media: MediaType) -> Option<Self> {
        match media {
            MediaType::Ndjson => Some(Self::Lines),
            MediaType::EventStream => Some(Self::Events),
            MediaType::Json
            | MediaType::Octets
            | MediaType::Batches
            | MediaType::V2Json
            | MediaType::V2Binary
            | MediaType::V2Text
            | MediaType::V2 => None,
        }
    }

    /// Builds the streaming response.
    pub(crate) fn response(
        self,
        chunks: impl Stream<Item = Result<Bytes, Infallible>> + Send + 'static,
    ) -> Response {
        let media = match self {
            Self::Lines => MediaType::Ndjson,
            Self::Events => MediaType::EventStream,
        };
        // A stream with a backlog is always ready, and would keep its thread from other requests.
        // It
        // yields before it makes a chunk, because a chunk counts as handed over once it is made.
        let chunks = stream::unfold((Box::pin(chunks), 0), |(mut chunks, last_bytes)| async move {
            if last_bytes >= YIELD_BYTES {
                tokio::task::yield_now().await;
            }
            let chunk = chunks.next().await?;
            let bytes = chunk.as_ref().map_or(0, Bytes::len);
            Some((chunk, (chunks, bytes)))
        });
        let mut response = with_content_type(media.name(), Body::from_stream(chunks));
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // Ask reverse proxies not to buffer the response.
        let buffering = HeaderName::from_static("x-accel-buffering");
        headers.insert(buffering, HeaderValue::from_static("no"));
        response
    }

    /// Returns the preamble with the start position, from which a client resumes if it is
    /// disconnected before the first record.
    pub(super) fn preamble(self, id: impl fmt::Display) -> Bytes {
        match self {
            Self::Lines => Bytes::new(),
            Self::Events => format!("retry: {RETRY_MS}\nid: {id}\n\n").into(),
        }
    }

    /// Writes a record with its event id. The JSON must not contain line breaks.
    pub(super) fn write_record(
        self,
        buf: &mut BytesMut,
        id: impl fmt::Display,
        write_json: impl FnOnce(&mut BytesMut),
    ) {
        match self {
            Self::Lines => {
                write_json(buf);
                buf.put_u8(b'\n');
            }
            Self::Events => {
                write!(buf.writer(), "id: {id}\ndata: ").expect("writing to a buffer cannot fail");
                write_json(buf);
                buf.put_slice(b"\n\n");
            }
        }
    }

    /// Returns a named event that is not a record, or `None` if the format has no such events.
    pub(super) fn named_event(self, event: &str, json: &str) -> Option<Bytes> {
        match self {
            Self::Lines => None,
            Self::Events => Some(format!("event: {event}\ndata: {json}\n\n").into()),
        }
    }

    /// Returns a heartbeat chunk.
    pub(super) const fn heartbeat(self) -> Bytes {
        match self {
            Self::Lines => Bytes::from_static(b"\n"),
            Self::Events => Bytes::from_static(b": hb\n\n"),
        }
    }

    /// Returns a heartbeat chunk that also moves the client's position.
    pub(super) fn position(self, id: impl fmt::Display) -> Bytes {
        match self {
            Self::Lines => self.heartbeat(),
            Self::Events => format!("id: {id}\n\n").into(),
        }
    }

    /// Returns the final chunk of a stream that failed.
    pub(crate) fn error_chunk(self, error: &Error) -> Bytes {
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
            cause: error.details.cause,
            first_lost_offset: error.details.lost.as_ref().map(|lost| lost.start),
            last_lost_offset: error.details.lost.as_ref().map(|lost| lost.end.saturating_sub(1)),
            version: error.details.version.as_deref(),
        };
        let json = serde_json::to_string(&body).expect("an error body serializes to JSON");
        self.named_event("error", &json).unwrap_or_else(|| format!("{json}\n").into())
    }

    /// Returns the final chunk of a stream that ended normally, if the format has one.
    pub(super) fn end_chunk(self, reason: StreamEndReason) -> Option<Bytes> {
        self.named_event("end", &format!("{{\"reason\":\"{}\"}}", reason.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::error::ErrorKind;

    fn text(bytes: &[u8]) -> String {
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    fn record(framing: Framing) -> String {
        let mut buf = BytesMut::new();
        framing.write_record(&mut buf, "0:7", |buf| buf.put_slice(b"{}"));
        text(&buf)
    }

    #[test]
    fn ndjson_stream_lines_are_json_or_empty() {
        let lines = Framing::Lines;
        assert_eq!(record(lines), "{}\n");
        assert_eq!(text(&lines.preamble("0:6")), "");
        assert_eq!(text(&lines.heartbeat()), "\n");
        assert_eq!(lines.end_chunk(StreamEndReason::MaxRecords), None);
        let failed = lines.error_chunk(&Error::new(ErrorKind::NoLeader, "t-0 has no leader"));
        let failed: serde_json::Value = serde_json::from_slice(&failed).unwrap();
        assert_eq!(failed["error_code"], ErrorKind::NoLeader.row().code);
    }

    #[test]
    fn sse_events_have_ids_and_report_why_the_stream_ended() {
        let events = Framing::Events;
        assert_eq!(record(events), "id: 0:7\ndata: {}\n\n");
        assert_eq!(text(&events.preamble("0:6")), "retry: 1000\nid: 0:6\n\n");
        assert_eq!(text(&events.heartbeat()), ": hb\n\n");
        assert_eq!(
            text(&events.end_chunk(StreamEndReason::ShuttingDown).unwrap()),
            "event: end\ndata: {\"reason\":\"shutting_down\"}\n\n"
        );
        let error = Error::new(ErrorKind::OffsetOutOfRange, "offset 1: 2..5").with_range(2, 5);
        let failed = text(&events.error_chunk(&error));
        let json = failed.strip_prefix("event: error\ndata: ").unwrap();
        let failed: serde_json::Value = serde_json::from_str(json).unwrap();
        assert_eq!(
            (&failed["log_start_offset"], &failed["high_watermark"]),
            (&2.into(), &5.into())
        );
    }
}
