//! A scanner for the incoming bytes of an HTTP/1.1 connection. It detects header lines that do not
//! end in CRLF, and tracks whether the current request is complete.
//!
//! ```text
//!   Between ── Header ─┬── Body(n) ────────────────────────────────────────────┬── Between
//!                      └── ChunkSize ── ChunkData(n) ── ChunkSize ── Trailer ──┘
//!   Between ── "PRI * HTTP/2.0" ── Http2        input that cannot be parsed ── Invalid
//! ```
//!
//! hyper's header parser accepts a bare LF as a line ending. Input that two parsers interpret
//! differently enables request smuggling (RFC 9112 §2.2 and §11.2), so such a request is rejected.
//! It is identified by its sequence number on the connection, because several pipelined requests
//! may arrive at once. Whether a request is complete determines how the connection is closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The number of bytes kept of each line. The header fields of interest are shorter.
const LINE_BYTES_MAX: usize = 256;

/// The scanner state of one connection.
pub(crate) struct RequestHeaderScanner {
    state: State,
    line: Vec<u8>,
    /// Whether the current line was truncated to `LINE_BYTES_MAX`.
    is_truncated: bool,
    framing: BodyFraming,
    request_count: u64,
    findings: Arc<HeaderScanFindings>,
}

/// The scanner's findings, shared with the code that serves the connection.
#[derive(Debug, Default)]
pub(crate) struct HeaderScanFindings {
    /// The 1-based number of the first request with a bare LF in its headers, or 0 if there is
    /// none.
    first_malformed: AtomicU64,
    /// Whether a request has been partially received.
    is_partial: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Between requests, or in the empty lines before one.
    Between,
    /// In the request line or the headers.
    Header,
    /// In a body, with this many bytes remaining.
    Body(u64),
    /// In a chunk-size line.
    ChunkSize,
    /// In a chunk's data or the line ending after it.
    ChunkData(u64),
    /// After the last chunk.
    Trailer,
    /// The connection uses HTTP/2, which is not scanned.
    Http2,
    /// The input cannot be parsed. The HTTP parser rejects it too.
    Invalid,
}

/// How a request's body is delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BodyFraming {
    Length(u64),
    Chunked,
    Unknown,
}

impl HeaderScanFindings {
    /// Returns whether the request with this 1-based number must be rejected: it or an earlier one
    /// had a bare LF.
    pub(crate) fn is_malformed(&self, number: u64) -> bool {
        let first_malformed = self.first_malformed.load(Ordering::Acquire);
        first_malformed != 0 && number >= first_malformed
    }

    /// Returns whether a request has been partially received.
    pub(crate) fn has_partial_request(&self) -> bool {
        self.is_partial.load(Ordering::Acquire)
    }
}

impl RequestHeaderScanner {
    /// Creates a scanner for a new connection.
    pub(crate) fn new(findings: Arc<HeaderScanFindings>) -> Self {
        let state = State::Between;
        let framing = BodyFraming::Length(0);
        Self { state, line: Vec::new(), is_truncated: false, framing, request_count: 0, findings }
    }

    /// Scans newly received bytes.
    pub(crate) fn scan(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match self.state {
                State::Http2 | State::Invalid => break,
                State::Body(remaining) => {
                    bytes = self.skip(bytes, remaining, State::Body, State::Between);
                }
                State::ChunkData(remaining) => {
                    bytes = self.skip(bytes, remaining, State::ChunkData, State::ChunkSize);
                }
                State::Between | State::Header | State::ChunkSize | State::Trailer => {
                    bytes = self.read_line(bytes);
                }
            }
        }
        let is_partial =
            !matches!(self.state, State::Between | State::Http2) || !self.line.is_empty();
        self.findings.is_partial.store(is_partial, Ordering::Release);
    }

    fn skip<'a>(
        &mut self,
        bytes: &'a [u8],
        remaining: u64,
        partial_state: fn(u64) -> State,
        next_state: State,
    ) -> &'a [u8] {
        let skipped = usize::try_from(remaining).unwrap_or(usize::MAX).min(bytes.len());
        let rest = remaining.saturating_sub(u64::try_from(skipped).unwrap_or(u64::MAX));
        self.state = if rest == 0 { next_state } else { partial_state(rest) };
        bytes.get(skipped..).unwrap_or_default()
    }

    fn read_line<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let part = bytes.get(..end.unwrap_or(bytes.len())).unwrap_or_default();
        let capacity = LINE_BYTES_MAX.saturating_sub(self.line.len());
        // The last byte of a truncated line is still kept, because it distinguishes CRLF from LF.
        match part.split_at_checked(capacity) {
            Some((prefix, overflow)) => {
                self.line.extend_from_slice(prefix);
                if let (Some(last), Some(slot)) = (overflow.last(), self.line.last_mut()) {
                    self.is_truncated = true;
                    *slot = *last;
                }
            }
            None => self.line.extend_from_slice(part),
        }
        let Some(end) = end else { return &[] };
        let mut line = std::mem::take(&mut self.line);
        let has_cr = line.pop_if(|last| *last == b'\r').is_some();
        self.end_line(&line, has_cr);
        line.clear();
        self.line = line;
        self.is_truncated = false;
        bytes.get(end + 1..).unwrap_or_default()
    }

    fn end_line(&mut self, line: &[u8], has_cr: bool) {
        let in_header = matches!(self.state, State::Between | State::Header);
        if in_header && !has_cr && self.findings.first_malformed.load(Ordering::Relaxed) == 0 {
            self.findings.first_malformed.store(self.request_count + 1, Ordering::Release);
        }
        self.state = match self.state {
            State::Between | State::Trailer if line.is_empty() => State::Between,
            State::Between if self.request_count == 0 && line == b"PRI * HTTP/2.0" => State::Http2,
            State::Between => {
                self.framing = BodyFraming::Length(0);
                State::Header
            }
            State::Header if line.is_empty() => {
                self.request_count += 1;
                match self.framing {
                    BodyFraming::Length(0) => State::Between,
                    BodyFraming::Length(bytes) => State::Body(bytes),
                    BodyFraming::Chunked => State::ChunkSize,
                    BodyFraming::Unknown => State::Invalid,
                }
            }
            State::Header => {
                self.update_framing(line);
                State::Header
            }
            State::ChunkSize => match parse_chunk_size(line) {
                Some(0) => State::Trailer,
                Some(bytes) => State::ChunkData(bytes.saturating_add(2)),
                None => State::Invalid,
            },
            State::Trailer => State::Trailer,
            // These states do not read lines.
            State::Body(_) | State::ChunkData(_) | State::Http2 | State::Invalid => State::Invalid,
        };
    }

    /// Updates the body framing from a header field. `Transfer-Encoding` takes precedence (RFC 9112
    /// §6.3).
    fn update_framing(&mut self, line: &[u8]) {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { return };
        let (name, value) = line.split_at(colon);
        let value = value.get(1..).unwrap_or_default().trim_ascii();
        if name.eq_ignore_ascii_case(b"transfer-encoding") {
            let chunked = value.eq_ignore_ascii_case(b"chunked");
            self.framing = if chunked && !self.is_truncated {
                BodyFraming::Chunked
            } else {
                BodyFraming::Unknown
            };
        } else if name.eq_ignore_ascii_case(b"content-length") {
            let length = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
            self.framing = match (self.framing, length) {
                (BodyFraming::Chunked, _) => BodyFraming::Chunked,
                (BodyFraming::Length(_), Some(length)) if !self.is_truncated => {
                    BodyFraming::Length(length)
                }
                _ => BodyFraming::Unknown,
            };
        }
    }
}

/// Parses a chunk-size line. For example, `1a;extension` is 26.
fn parse_chunk_size(line: &[u8]) -> Option<u64> {
    let digits = line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan_in_chunks(bytes: &[u8], step: usize) -> (u64, bool, u64) {
        let findings = Arc::new(HeaderScanFindings::default());
        let mut scanner = RequestHeaderScanner::new(Arc::clone(&findings));
        for part in bytes.chunks(step) {
            scanner.scan(part);
        }
        (
            findings.first_malformed.load(Ordering::Relaxed),
            findings.has_partial_request(),
            scanner.request_count,
        )
    }

    #[test]
    fn bare_line_feeds_are_detected_only_in_request_headers() {
        let long = format!("GET /{} HTTP/1.1\r\nHost: a\r\n\r\n", "x".repeat(1000));
        let long_lf = format!("GET /{} HTTP/1.1\nHost: a\r\n\r\n", "x".repeat(1000));
        let cases: &[(&str, (u64, bool, u64))] = &[
            ("GET / HTTP/1.1\r\nHost: a\r\n\r\n", (0, false, 1)),
            ("\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", (0, false, 1)),
            ("GET / HTTP/1.1\nHost: a\n\n", (1, false, 1)),
            ("GET / HTTP/1.1\r\nHost: a\n\r\n", (1, false, 1)),
            ("GET / HTTP/1.1\r\nHost: a\r\n\n", (1, false, 1)),
            ("\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", (1, false, 1)),
            (&long, (0, false, 1)),
            (&long_lf, (1, false, 1)),
            ("POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\n\n\n\n\n", (0, false, 1)),
            ("POST / HTTP/1.1\r\nContent-Length: 4\r\n\r\n\n\n\n", (0, true, 1)),
            ("POST / HTTP/1.1\r\ncontent-LENGTH:2\r\n\r\n\n\nGET / HTTP/1.1\n\r\n", (2, false, 2)),
            (
                "POST / HTTP/1.1\r\nTransfer-Encoding: Chunked\r\n\r\n2;x\r\n\n\n\r\n0\r\n\r\nGET / HTTP/1.1\r\n",
                (0, true, 1),
            ),
            ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n", (0, true, 1)),
            ("POST / HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n", (0, true, 1)),
            ("POST / HTTP/1.1\r\nContent-Length: x\r\n\r\n", (0, true, 1)),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\n\n\n", (0, false, 0)),
            ("GET / HT", (0, true, 0)),
            ("", (0, false, 0)),
        ];
        for (text, expected) in cases {
            for step in [1, 2, 3, 7, 1000, 5000] {
                assert_eq!(scan_in_chunks(text.as_bytes(), step), *expected, "{text:?} by {step}");
            }
        }
    }

    #[test]
    fn requests_pipelined_before_a_malformed_header_are_served() {
        let findings = Arc::new(HeaderScanFindings::default());
        let mut scanner = RequestHeaderScanner::new(Arc::clone(&findings));
        scanner.scan(b"GET / HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\nHost: a\n\n");
        assert!(!findings.is_malformed(1));
        assert!(findings.is_malformed(2));
        assert!(findings.is_malformed(3));
    }

    proptest::proptest! {
        #[test]
        fn scanning_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..300), step in 1..50_usize) {
            let (first_malformed, _, request_count) = scan_in_chunks(&bytes, step);
            assert!(first_malformed <= request_count + 1);
        }
    }
}
