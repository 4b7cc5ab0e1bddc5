//! One request to whichever broker answers, and its answer.

use super::{Error, ErrorBody};
use bytes::Bytes;
use protocol::WriteOutcome;
use reqwest::header::{ACCEPT, CONTENT_TYPE, DATE, HeaderMap, HeaderValue, IF_MATCH};
use reqwest::tls::TlsInfo;
use reqwest::{Method, Request, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The header of a write whose records are appended once, however often it comes.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The header of an answer that finds a gap in a producer's sequence.
const EXPECTED_SEQUENCE: &str = "producer-expected-seq";

/// The most of a plain text that is told.
const TEXT_CHARS_MAX: usize = 200;
/// The longest time that a broker takes for a request.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_mins(2);

/// A request; cheap to send again.
#[derive(Debug, Clone)]
pub struct Call {
    method: Method,
    /// Path and query.
    target: String,
    content_type: Option<&'static str>,
    accept: &'static str,
    body: Bytes,
    /// Whether asking twice does no more than asking once.
    repeatable: bool,
    /// The offset of the last record, else the write is refused.
    if_last: Option<i64>,
    /// The broker to ask first.
    first: Option<String>,
    /// What its records are known by, so that they are appended once.
    idempotency_key: Option<String>,
    deadline: Deadline,
}

/// Whether a broker learns how long its answer is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deadline {
    /// It has a limit of its own.
    Kept,
    /// It is named in the request.
    Told,
}

impl Call {
    /// A read of JSON.
    pub fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    /// Any method without a body.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            repeatable: method.is_safe(),
            method,
            target: target.into(),
            content_type: None,
            accept: "application/json",
            body: Bytes::new(),
            if_last: None,
            first: None,
            idempotency_key: None,
            deadline: Deadline::Kept,
        }
    }

    /// A write of records that may be made again: its partitions remember a key of it, and append them once.
    pub fn once(mut self) -> Self {
        self.idempotency_key = Some(format!("{:032x}", rand::random::<u128>()));
        self.repeatable()
    }

    /// Tells the broker how long its answer is waited for (`timeout_ms`): it gives up a little earlier, so that it is the
    /// one who says what is missing.
    pub(super) fn timed(mut self) -> Self {
        self.deadline = Deadline::Told;
        self
    }

    /// With a JSON body.
    pub fn json(self, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("keys are strings, so it can be written");
        self.body("application/json", Bytes::from(body))
    }

    /// With a body of any type.
    pub fn body(mut self, content_type: &'static str, body: Bytes) -> Self {
        self.content_type = Some(content_type);
        self.body = body;
        self
    }

    /// With another type of answer than JSON.
    pub fn accept(mut self, accept: &'static str) -> Self {
        self.accept = accept;
        self
    }

    /// A call that does no harm if it is made twice, though it is no read.
    pub fn repeatable(mut self) -> Self {
        self.repeatable = true;
        self
    }

    /// Only if the partition's last record has this offset.
    pub fn only_if_last(mut self, offset: Option<i64>) -> Self {
        self.if_last = offset;
        self
    }

    /// Asks this broker before any other.
    pub fn ask_first(mut self, broker: Option<String>) -> Self {
        self.first = broker;
        self
    }

    pub(super) fn first(&self) -> Option<&str> {
        self.first.as_deref()
    }

    /// Path and query, for an answer that is waited for so long.
    pub(super) fn target(&self, patience: Duration) -> String {
        if self.deadline == Deadline::Kept {
            return self.target.clone();
        }
        let sign = if self.target.contains('?') { '&' } else { '?' };
        format!("{}{sign}timeout_ms={}", self.target, server_patience(patience).as_millis())
    }

    /// Whether asking twice does no more than asking once.
    pub(super) fn is_repeatable(&self) -> bool {
        self.repeatable
    }

    pub(super) fn request(&self, url: Url) -> Request {
        let mut request = Request::new(self.method.clone(), url);
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static(self.accept));
        if let Some(offset) = self.if_last {
            let tag = HeaderValue::from_str(&format!("\"{offset}\""));
            headers.insert(IF_MATCH, tag.expect("a quoted number"));
        }
        if let Some(key) = &self.idempotency_key {
            let key = HeaderValue::from_str(key).expect("digits and letters");
            headers.insert(IDEMPOTENCY_KEY, key);
        }
        if let Some(content_type) = self.content_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            *request.body_mut() = Some(self.body.clone().into());
        }
        request
    }
}

/// How long a broker may take whose answer is waited for so long: a little less, so that its own reason arrives.
pub(super) fn server_patience(ours: Duration) -> Duration {
    (ours / 10 * 9).min(TIMEOUT_MAX)
}

/// What a broker answered.
#[derive(Debug, Clone)]
pub struct Answer {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    /// Of an encrypted connection.
    tls: Option<TlsInfo>,
}

impl Answer {
    /// The time of whoever answered, as HTTP writes it.
    pub(super) fn date(&self) -> Option<String> {
        self.headers.get(DATE)?.to_str().ok().map(str::to_owned)
    }

    /// The certificate of whoever answered, in DER.
    pub(super) fn certificate(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.peer_certificate().map(<[u8]>::to_vec)
    }

    /// The error of an answer that is not a success.
    pub(super) fn refusal(&self, broker: &str, call: &Call) -> Error {
        let status = self.status();
        let mut error: ErrorBody = serde_json::from_slice(self.body()).unwrap_or_else(|_| {
            // To HEAD there is no body, and before a broker there may be a proxy.
            ErrorBody {
                error_code: status.as_u16().into(),
                message: match self.text() {
                    Some(text) => format!("{broker} answered {status}: {text}"),
                    None => format!("{broker} answered {status}"),
                },
                retriable: matches!(status.as_u16(), 429 | 502 | 503 | 504 | 507),
                outcome: None,
                log_start_offset: None,
                high_watermark: None,
                expected_sequence: None,
            }
        });
        if call.is_repeatable() {
            error.outcome = Some(WriteOutcome::NotAppended);
        }
        let expected = self.number(EXPECTED_SEQUENCE).ok();
        error.expected_sequence = expected.and_then(|sequence| sequence.try_into().ok());
        let retry_after = self.number("retry-after").ok().map(Duration::from_secs);
        Error::Refused { status: status.as_u16(), error, retry_after }
    }

    /// The first line of a body that is plain text: a page of a proxy says nothing to whoever reads a message.
    fn text(&self) -> Option<String> {
        let line = std::str::from_utf8(&self.body).ok()?.trim().lines().next()?;
        let is_plain = !line.starts_with(['<', '{', '[']);
        is_plain.then(|| line.chars().take(TEXT_CHARS_MAX).collect())
    }

    pub(super) fn new(status: StatusCode, headers: HeaderMap, body: Bytes) -> Self {
        Self { status, headers, body, tls: None }
    }

    /// The same, over a connection that says this of itself.
    pub(super) fn over(self, tls: Option<TlsInfo>) -> Self {
        Self { tls, ..self }
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    /// Whether something was made.
    pub fn is_created(&self) -> bool {
        self.status == StatusCode::CREATED
    }

    /// The bytes of the response body.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The body, read as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let start: String = String::from_utf8_lossy(&self.body).chars().take(80).collect();
            Error::Unreadable(format!("{error}: {start:?}"))
        })
    }

    /// A header that is a number.
    pub fn number(&self, name: &'static str) -> Result<u64, Error> {
        let number = self.headers.get(name).and_then(|value| value.to_str().ok()?.parse().ok());
        number.ok_or_else(|| Error::Unreadable(format!("no header {name} with a number")))
    }

    /// Where the partition's leader is, if the answer tells: `Leader: 2; url="http://…"`.
    pub fn leader(&self) -> Option<String> {
        let (_, url) = self.headers.get("leader")?.to_str().ok()?.split_once("url=\"")?;
        let (_, url) = url.split_once("://")?;
        let end = url.find(['"', '/'])?;
        url.get(..end).map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_gives_up_before_its_caller() {
        let call = Call::new(Method::PUT, "/v1/topics/t");
        assert_eq!(call.target(Duration::from_secs(3)), "/v1/topics/t");
        let call = call.timed();
        assert_eq!(call.target(Duration::from_secs(3)), "/v1/topics/t?timeout_ms=2700");
        assert_eq!(call.target(Duration::from_hours(1)), "/v1/topics/t?timeout_ms=120000");
    }

    #[test]
    fn the_leader_is_read_from_its_header() {
        let mut headers = HeaderMap::new();
        headers.insert("leader", HeaderValue::from_static("2; url=\"http://127.0.0.1:9080\""));
        let answer = Answer::new(StatusCode::OK, headers, Bytes::new());
        assert_eq!(answer.leader().as_deref(), Some("127.0.0.1:9080"));
        let answer = Answer::new(StatusCode::OK, HeaderMap::new(), Bytes::new());
        assert_eq!(answer.leader(), None);
    }
}
