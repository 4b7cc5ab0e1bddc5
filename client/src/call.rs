//! An HTTP request that can be sent to any broker, and its response.

use super::{Condition, Error, ErrorBody, Version};
use bytes::Bytes;
use protocol::WriteOutcome;
use protocol::{ErrorCause, PLAINTEXT_REJECTION};
use reqwest::header::{ACCEPT, CONTENT_TYPE, DATE, ETAG, HeaderMap, HeaderValue, IF_MATCH};
use reqwest::tls::TlsInfo;
use reqwest::{Method, Request, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

/// The request header that lets partitions deduplicate a write that is sent more than once.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The response header that reports the expected sequence number after a gap in a producer's
/// sequence.
const EXPECTED_SEQUENCE: &str = "producer-expected-seq";

/// What a call waits for, where its method and path do not show that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallKind {
    /// The broker responds as soon as it can.
    Request,
    /// The broker holds the request until it has something to return, so a long wait is normal.
    LongPoll,
    /// The call creates a topic.
    CreateTopic {
        /// The requested number of replicas, or `None` for the cluster's default.
        replication_factor: Option<u32>,
    },
}

/// The maximum number of characters of a plain-text response to include in an error message.
const TEXT_CHARS_MAX: usize = 200;
/// The maximum request timeout that a broker accepts.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_mins(2);

/// An HTTP request to a broker. It is cheap to clone and to retry.
#[derive(Debug, Clone)]
pub struct Call {
    method: Method,
    /// Path and query.
    target: String,
    content_type: Option<&'static str>,
    accept: &'static str,
    body: Bytes,
    /// Whether the request is idempotent, and therefore safe to retry.
    idempotent: bool,
    has_results: bool,
    /// The expected offset of the partition's last record. The broker rejects the write if the
    /// offset differs.
    expected_last_offset: Option<i64>,
    /// The state that the key of a write must have.
    condition: Condition,
    /// The broker to try first.
    preferred_broker: Option<String>,
    /// The key that partitions use to deduplicate the records of this request.
    idempotency_key: Option<String>,
    timeout_forwarding: TimeoutForwarding,
    kind: CallKind,
}

/// Whether the client passes its timeout to the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimeoutForwarding {
    /// The broker applies its own timeout.
    Disabled,
    /// The request carries the timeout in `timeout_ms`.
    Enabled,
}

impl Call {
    /// Creates a `GET` request that accepts a JSON response.
    pub fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    /// Creates a request with the given method and no body.
    pub fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            idempotent: method.is_safe(),
            method,
            target: target.into(),
            content_type: None,
            accept: "application/json",
            body: Bytes::new(),
            has_results: false,
            expected_last_offset: None,
            condition: Condition::Always,
            preferred_broker: None,
            idempotency_key: None,
            timeout_forwarding: TimeoutForwarding::Disabled,
            kind: CallKind::Request,
        }
    }

    /// Adds a random idempotency key, which makes a write of records safe to retry. The partitions
    /// remember the key and append the records only once.
    pub fn with_idempotency_key(mut self) -> Self {
        self.idempotency_key = Some(random_key());
        self.repeatable()
    }

    /// Sets the idempotency key, which must be visible ASCII, and leaves retries to the caller.
    pub(super) fn keyed(mut self, key: String) -> Self {
        self.idempotency_key = Some(key);
        self
    }

    /// Passes the client's timeout to the broker in `timeout_ms`. The broker times out slightly
    /// before the client, so that the client receives the broker's explanation of the failure.
    #[doc(hidden)]
    pub fn forward_timeout(mut self) -> Self {
        self.timeout_forwarding = TimeoutForwarding::Enabled;
        self
    }

    /// Appends an encoded parameter to the query.
    pub(super) fn with_query(mut self, parameter: &str) -> Self {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(parameter);
        self
    }

    /// Sets the request body to `body`, serialized as JSON.
    pub fn json(self, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("a body with string keys is serializable");
        self.body("application/json", Bytes::from(body))
    }

    /// Sets the request body and its content type.
    pub fn body(mut self, content_type: &'static str, body: Bytes) -> Self {
        self.content_type = Some(content_type);
        self.body = body;
        self
    }

    /// Sets the `Accept` header, which is `application/json` by default.
    pub fn accept(mut self, accept: &'static str) -> Self {
        self.accept = accept;
        self
    }

    /// Marks the request as idempotent, so that the client may retry it even though it is not a
    /// read.
    pub fn repeatable(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Makes the write conditional on the partition's last record having this offset. `None` sets
    /// no condition.
    pub fn only_if_last(mut self, offset: Option<i64>) -> Self {
        self.expected_last_offset = offset;
        self
    }

    /// Makes a write to a key conditional. A failed condition is then returned as a response rather
    /// than an error, because its headers have the key's current version.
    pub(super) fn only_if(mut self, condition: Condition) -> Self {
        self.condition = condition;
        self
    }

    /// Makes an error that has the `results` of the request's items count as a response.
    pub(super) fn with_results(mut self) -> Self {
        self.has_results = true;
        self
    }

    /// Returns whether a response is the result of the call rather than an error.
    pub(super) fn expects(&self, response: &CallResponse) -> bool {
        let status = response.status();
        let has_results =
            || response.json::<Value>().is_ok_and(|body| body.get("results").is_some());
        status.is_success()
            || (status == StatusCode::PRECONDITION_FAILED && self.condition != Condition::Always)
            || (self.has_results && has_results())
    }

    /// Sends the request to this broker before trying any other.
    pub fn prefer_broker(mut self, broker: Option<String>) -> Self {
        self.preferred_broker = broker;
        self
    }

    /// Sets what the call waits for, as reported by [`PendingCalls`](crate::PendingCalls).
    pub fn with_kind(mut self, kind: CallKind) -> Self {
        self.kind = kind;
        self
    }

    pub(super) fn kind(&self) -> CallKind {
        self.kind
    }

    pub(super) fn method(&self) -> &Method {
        &self.method
    }

    /// Returns the path without the query.
    pub(super) fn path(&self) -> &str {
        self.target.split_once('?').map_or(self.target.as_str(), |(path, _)| path)
    }

    pub(super) fn preferred_broker(&self) -> Option<&str> {
        self.preferred_broker.as_deref()
    }

    /// Returns the path and query. For a timed request, adds a `timeout_ms` derived from the
    /// client's timeout, `timeout`.
    pub(super) fn target(&self, timeout: Duration) -> String {
        if self.timeout_forwarding == TimeoutForwarding::Disabled {
            return self.target.clone();
        }
        let separator = if self.target.contains('?') { '&' } else { '?' };
        format!("{}{separator}timeout_ms={}", self.target, server_timeout(timeout).as_millis())
    }

    /// Returns whether the request is idempotent, and therefore safe to retry.
    pub(super) fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    pub(super) fn build_request(&self, url: Url) -> Request {
        let mut request = Request::new(self.method.clone(), url);
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static(self.accept));
        if let Some(offset) = self.expected_last_offset {
            let tag = HeaderValue::from_str(&format!("\"{offset}\""));
            headers.insert(IF_MATCH, tag.expect("a quoted number"));
        }
        if let Some((name, value)) = self.condition.header() {
            headers.insert(name, value);
        }
        if let Some(key) = &self.idempotency_key {
            let key = HeaderValue::from_str(key).expect("visible ASCII");
            headers.insert(IDEMPOTENCY_KEY, key);
        }
        if let Some(content_type) = self.content_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            *request.body_mut() = Some(self.body.clone().into());
        }
        request
    }
}

/// Returns a new idempotency key.
pub(super) fn random_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Returns the timeout to pass to a broker: slightly less than the client's, so that the broker's
/// error arrives in time.
pub(super) fn server_timeout(client_timeout: Duration) -> Duration {
    (client_timeout / 10 * 9).min(TIMEOUT_MAX)
}

/// An HTTP response from a broker.
#[derive(Debug, Clone)]
pub struct CallResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    /// The TLS details of the connection, if it is encrypted.
    tls: Option<TlsInfo>,
    /// Whether an earlier attempt of the call may have reached a broker.
    pub(super) is_retry: bool,
}

impl CallResponse {
    /// Returns the value of the `Date` header.
    pub(super) fn date(&self) -> Option<String> {
        self.headers.get(DATE)?.to_str().ok().map(str::to_owned)
    }

    /// Returns the server's certificate in DER format.
    pub(super) fn certificate(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.peer_certificate().map(<[u8]>::to_vec)
    }

    /// Converts an unsuccessful response into an error.
    pub(super) fn to_error(&self, broker: &str, call: &Call) -> Error {
        let status = self.status();
        let mut error: ErrorBody = serde_json::from_slice(self.body()).unwrap_or_else(|_| {
            // Build an error from the status if the body is not a broker's error: a response to
            // HEAD has no body, and a proxy in front of the broker has its own error format.
            let requires_tls = self.body == PLAINTEXT_REJECTION.as_bytes();
            ErrorBody {
                error_code: status.as_u16().into(),
                message: match self.text() {
                    Some(text) => format!("{broker} responded with {status}: {text}"),
                    None => format!("{broker} responded with {status}"),
                },
                retriable: matches!(status.as_u16(), 429 | 502 | 503 | 504 | 507),
                outcome: None,
                log_start_offset: None,
                high_watermark: None,
                expected_sequence: None,
                cause: Some(if requires_tls {
                    ErrorCause::TlsRequired
                } else {
                    ErrorCause::NoErrorBody
                }),
                lost_offsets: None,
            }
        });
        if call.is_idempotent() {
            error.outcome = Some(WriteOutcome::NotAppended);
        }
        let expected = self.header_u64(EXPECTED_SEQUENCE).ok();
        error.expected_sequence = expected.and_then(|sequence| sequence.try_into().ok());
        let retry_after = self.header_u64("retry-after").ok().map(Duration::from_secs);
        Error::Refused { status: status.as_u16(), error, retry_after }
    }

    /// Returns the first line of a plain-text body. Markup, such as a proxy's HTML error page, is
    /// useless in a message.
    fn text(&self) -> Option<String> {
        let line = std::str::from_utf8(&self.body).ok()?.trim().lines().next()?;
        let is_plain = !line.starts_with(['<', '{', '[']);
        is_plain.then(|| line.chars().take(TEXT_CHARS_MAX).collect())
    }

    pub(super) fn new(status: StatusCode, headers: HeaderMap, body: Bytes) -> Self {
        Self { status, headers, body, tls: None, is_retry: false }
    }

    /// Reads the whole response of `broker`.
    pub(super) async fn read(broker: &str, response: reqwest::Response) -> Result<Self, Error> {
        let status = response.status();
        let headers = response.headers().clone();
        let tls = response.extensions().get().cloned();
        let body = response.bytes().await.map_err(|error| Error::from_reqwest(broker, &error))?;
        Ok(Self { tls, ..Self::new(status, headers, body) })
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    /// Returns whether the status is `201 Created`.
    pub fn is_created(&self) -> bool {
        self.status == StatusCode::CREATED
    }

    /// Returns the bytes of the response body.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Deserializes the response body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let excerpt: String = String::from_utf8_lossy(&self.body).chars().take(80).collect();
            Error::Unreadable(format!("{error}: {excerpt:?}"))
        })
    }

    /// Parses the value of a response header as an unsigned integer.
    pub fn header_u64(&self, name: &'static str) -> Result<u64, Error> {
        let number = self.headers.get(name).and_then(|value| value.to_str().ok()?.parse().ok());
        number.ok_or_else(|| Error::Unreadable(format!("header {name} is missing or not a number")))
    }

    /// Returns the version of a key from the `ETag` header.
    pub(super) fn version(&self) -> Result<Version, Error> {
        let version = self.headers.get(ETAG).and_then(|value| value.to_str().ok()?.parse().ok());
        version.ok_or_else(|| Error::Unreadable("header etag is missing or invalid".to_owned()))
    }

    /// Returns the id of the topic that was read, if the response names it.
    pub(super) fn topic_id(&self) -> Option<uuid::Uuid> {
        self.headers.get("topic-id")?.to_str().ok()?.parse().ok()
    }

    /// Returns the `host:port` of the replica in the client's rack, if the response names one.
    pub(super) fn preferred_replica(&self) -> Option<String> {
        self.headers.get("preferred-replica")?.to_str().ok().map(str::to_owned)
    }

    /// Returns the `host:port` of the partition's leader, if the response has a
    /// `Leader: 2; url="http://…"` header.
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
    fn broker_timeout_is_shorter_than_client_timeout() {
        let call = Call::new(Method::PUT, "/v1/topics/t");
        assert_eq!(call.target(Duration::from_secs(3)), "/v1/topics/t");
        let call = call.forward_timeout();
        assert_eq!(call.target(Duration::from_secs(3)), "/v1/topics/t?timeout_ms=2700");
        assert_eq!(call.target(Duration::from_hours(1)), "/v1/topics/t?timeout_ms=120000");
    }

    #[test]
    fn the_leader_is_read_from_its_header() {
        let mut headers = HeaderMap::new();
        headers.insert("leader", HeaderValue::from_static("2; url=\"http://127.0.0.1:9080\""));
        let response = CallResponse::new(StatusCode::OK, headers, Bytes::new());
        assert_eq!(response.leader().as_deref(), Some("127.0.0.1:9080"));
        let response = CallResponse::new(StatusCode::OK, HeaderMap::new(), Bytes::new());
        assert_eq!(response.leader(), None);
    }
}
