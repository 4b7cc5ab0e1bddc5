//! Error responses. A handler returns an [`Error`], and the guard middleware, which knows the
//! request, renders it. The body is the REST Proxy v2 error format with additional fields, or
//! `application/problem+json` if the client asks for that.

use super::codec::{idempotence, media};
use crate::codec::key::add_version;
use crate::derives::ToSchema;
use axum::body::Body;
use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, header,
};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::stream;
use serde::Serialize;
use server_core::error::{
    Error, ErrorCause, ErrorKind, ErrorProperties, ExpectedProducerState, WriteOutcome,
};
use std::convert::Infallible;
use std::time::Duration;
use storage::planted;

/// The first offset that can be read.
pub(super) const LOG_START_OFFSET: HeaderName = HeaderName::from_static("log-start-offset");
/// The offset after the last committed record.
pub(super) const HIGH_WATERMARK: HeaderName = HeaderName::from_static("high-watermark");
/// The next sequence number expected from an idempotent producer.
const PRODUCER_EXPECTED_SEQ: HeaderName = HeaderName::from_static("producer-expected-seq");
/// The epoch that fenced an idempotent producer.
const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
/// The id of a request.
pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

pub(super) const JSON: &str = "application/json";
pub(super) const PROBLEM_JSON: &str = "application/problem+json";
/// The default `Retry-After` for a retriable error that specifies no delay.
const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The body of an error response.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Error)]
pub(super) struct ErrorBody<'a> {
    /// The error code, as in REST Proxy v2: the HTTP status, followed by two more digits where the
    /// status alone is ambiguous.
    #[schema(example = 40401)]
    pub(super) error_code: u32,
    /// A description of the error that names the affected object and any limit.
    #[schema(example = "topic orders does not exist")]
    pub(super) message: &'a str,
    /// Whether the same request can succeed later.
    pub(super) retriable: bool,
    /// The outcome of a failed write: definitely not appended, or unknown. Omitted for reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<WriteOutcome>,
    /// The name of the corresponding Kafka error.
    #[schema(example = "UNKNOWN_TOPIC_OR_PARTITION")]
    pub(super) kafka_error: &'a str,
    /// The request id, as in the `Request-Id` header.
    pub(super) request_id: &'a str,
    /// For an offset that is out of range, the first offset that can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_start_offset: Option<u64>,
    /// For an offset that is out of range or a failed precondition, the offset after the last
    /// record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) high_watermark: Option<u64>,
    /// For an out-of-order sequence number, the expected one, as in the `Producer-Expected-Seq`
    /// header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expected_seq: Option<i32>,
    /// For a fenced producer, the epoch that fenced it, as in the `Producer-Epoch` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) producer_epoch: Option<i16>,
    /// For some errors, `tiered_storage` if the tier cannot be read, `needs_force` if a forced
    /// request would succeed, or `loss_not_accepted` if the change would destroy unfinished work.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub(super) cause: Option<ErrorCause>,
    /// For a read that fails because no copy of some records is left, the first of their offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_lost_offset: Option<u64>,
    /// The last of these offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_lost_offset: Option<u64>,
    /// For a failed condition on a key that has a record, the key's current version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<&'a str>,
}

/// A refusal of the schema registry.
#[derive(Serialize, ToSchema)]
#[schema(as = RegistryError)]
pub(super) struct RegistryErrorBody {
    /// The error code, as in Confluent's Schema Registry.
    pub(super) error_code: u32,
    /// A description of the error.
    pub(super) message: String,
}

/// The error of one record in a partly successful produce request.
#[derive(Debug, Serialize)]
pub(super) struct RecordError<'a> {
    partition: u32,
    offset: Option<u64>,
    error_code: u32,
    message: &'a str,
    retriable: bool,
    outcome: WriteOutcome,
}

impl<'a> RecordError<'a> {
    /// Creates the error entry for a record sent to `partition`.
    pub(super) fn new(partition: u32, error: &'a Error, has_key: bool) -> Self {
        let ErrorProperties { code: error_code, retriable, .. } = error.row();
        // The outcome is unknown in two cases. If only some partitions know the key, an earlier
        // attempt was partitioned differently. If the topic is gone, that attempt may be in a
        // recreated topic that this node does not know.
        let may_be_stored = error.kind == ErrorKind::KeyReused
            || (has_key && error.kind == ErrorKind::UnknownTopic);
        let outcome =
            if may_be_stored { WriteOutcome::Unknown } else { outcome_of(error.kind, has_key) };
        Self { partition, offset: None, error_code, message: &error.message, retriable, outcome }
    }
}

/// Returns the outcome of a failed write. With an idempotency key it covers all attempts, so it is
/// unknown if the failure kept this one from looking for the others.
const fn outcome_of(kind: ErrorKind, has_key: bool) -> WriteOutcome {
    use ErrorKind::{
        ForeignOrigin, NotAllowed, PartitionBroken, SplitKey, Unauthenticated, UnknownCluster,
        WrongHost,
    };
    let row = kind.row();
    let is_turned_away =
        matches!(kind, ForeignOrigin | NotAllowed | Unauthenticated | UnknownCluster | WrongHost);
    let may_hide_attempt =
        row.retriable || is_turned_away || matches!(kind, PartitionBroken | SplitKey);
    if has_key && may_hide_attempt { WriteOutcome::Unknown } else { row.outcome }
}

/// Responds with an error although an earlier attempt of the request may have taken effect.
pub(super) fn with_unknown_outcome(error: Error) -> axum::response::Response {
    let mut response = error.into_response();
    response.extensions_mut().insert(WriteOutcome::Unknown);
    response
}

/// The results of the records or receipts of a failed request.
#[derive(Clone)]
struct RecordResults {
    /// A JSON object with at least one field.
    body: Bytes,
    is_retriable: bool,
}

/// Responds with an error whose body also has the fields of the JSON object `results`.
pub(super) fn with_results(
    error: Error,
    is_retriable: bool,
    results: Bytes,
) -> axum::response::Response {
    let mut response = error.into_response();
    response.extensions_mut().insert(RecordResults { body: results, is_retriable });
    response
}

/// An error response in the problem details format of RFC 9457.
#[derive(Serialize, ToSchema)]
pub(super) struct Problem<'a> {
    /// Always `about:blank`. The `error_code` identifies the error.
    r#type: &'a str,
    /// The reason phrase of the status.
    title: &'a str,
    /// The HTTP status.
    status: u16,
    /// The same text as `message`.
    detail: &'a str,
    #[serde(flatten)]
    body: ErrorBody<'a>,
}

/// The properties of a request that determine how its error response is rendered.
pub(super) struct ErrorRenderContext {
    method: Method,
    version: Version,
    has_key: bool,
    content_type: &'static str,
    /// The request id that the client sent, or a generated one.
    pub(super) id: HeaderValue,
}

impl ErrorRenderContext {
    /// Extracts the properties from a request.
    pub(super) fn new(method: &Method, version: Version, headers: &HeaderMap) -> Self {
        Self {
            method: method.clone(),
            version,
            content_type: if media::accepts_explicitly(headers, PROBLEM_JSON) {
                PROBLEM_JSON
            } else {
                JSON
            },
            has_key: idempotence::has_key(headers),
            id: request_id(headers),
        }
    }

    /// Adds the request id to a response, and renders its body if it is an error.
    pub(super) fn render(&self, response: &mut axum::response::Response) {
        response.headers_mut().insert(REQUEST_ID, self.id.clone());
        if let Some(error) = response.extensions_mut().remove::<Error>() {
            self.render_error(&error, response);
        }
    }

    fn render_error(&self, error: &Error, response: &mut axum::response::Response) {
        let results = response.extensions_mut().remove::<RecordResults>();
        let mut row = error.row();
        row.retriable = results.as_ref().map_or(row.retriable, |it| it.is_retriable);
        let (expected_seq, producer_epoch) = match error.due {
            Some(ExpectedProducerState::Sequence(sequence)) => (Some(sequence), None),
            Some(ExpectedProducerState::Epoch(epoch)) => (None, Some(epoch)),
            None => (None, None),
        };
        let stated = response.extensions_mut().remove::<WriteOutcome>();
        let mut outcome = stated.unwrap_or(outcome_of(error.kind, self.has_key));
        if planted!(UnknownAsFailed) {
            outcome = WriteOutcome::NotAppended;
        }
        let body = ErrorBody {
            error_code: row.code,
            message: &error.message,
            retriable: row.retriable,
            outcome: (!self.method.is_safe()).then_some(outcome),
            kafka_error: row.kafka,
            request_id: self.id.to_str().unwrap_or_default(),
            log_start_offset: error.range.map(|(start, _)| start),
            high_watermark: error.range.map(|(_, end)| end),
            expected_seq,
            producer_epoch,
            cause: error.details.cause,
            first_lost_offset: error.details.lost.as_ref().map(|lost| lost.start),
            last_lost_offset: error.details.lost.as_ref().map(|lost| lost.end.saturating_sub(1)),
            version: error.details.version.as_deref(),
        };
        let rendered = if self.content_type == PROBLEM_JSON {
            let title = StatusCode::from_u16(row.status).ok();
            let title = title.and_then(|status| status.canonical_reason()).unwrap_or("Error");
            let detail = body.message;
            let status = row.status;
            let problem = Problem { r#type: "about:blank", title, status, detail, body };
            serde_json::to_vec(&problem)
        } else {
            serde_json::to_vec(&body)
        };
        let mut rendered = rendered.expect("an error body serializes to JSON");
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some((start, end)) = error.range {
            headers.insert(LOG_START_OFFSET, start.into());
            headers.insert(HIGH_WATERMARK, end.into());
        }
        if let Some(version) = &error.details.version {
            add_version(headers, version);
        }
        if let Some(sequence) = expected_seq {
            headers.insert(PRODUCER_EXPECTED_SEQ, sequence.into());
        }
        if let Some(epoch) = producer_epoch {
            headers.insert(PRODUCER_EPOCH, epoch.into());
        }
        if row.retriable {
            let delay = error.retry_after.unwrap_or(DEFAULT_RETRY_AFTER);
            headers.insert(header::RETRY_AFTER, delay.as_secs().max(1).into());
        }
        if self.version <= Version::HTTP_11 && leaves_body_unread(error.kind) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let Some(RecordResults { body: results, .. }) = results else {
            *response.body_mut() = Body::from(rendered);
            return;
        };
        // The results hold their memory reservation, so they are not copied into the error's
        // object.
        rendered.pop();
        rendered.push(b',');
        let pieces = [Bytes::from(rendered), results.slice(1..)];
        headers.insert(header::CONTENT_LENGTH, pieces.iter().map(Bytes::len).sum::<usize>().into());
        *response.body_mut() = Body::from_stream(stream::iter(pieces.map(Ok::<_, Infallible>)));
    }
}

/// Returns whether this error leaves the request body unread, so that the connection cannot be
/// reused.
const fn leaves_body_unread(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::BodyTooLarge
            | ErrorKind::InflatedTooLarge
            | ErrorKind::SlowRequest
            | ErrorKind::HeadersTooLarge
    )
}

/// Returns the client's request id if it is valid (1 to 128 visible ASCII characters), otherwise a
/// new one.
fn request_id(headers: &HeaderMap) -> HeaderValue {
    const ID_BYTES_MAX: usize = 128;
    let supplied = headers.get(REQUEST_ID).or_else(|| headers.get("x-request-id")).filter(|id| {
        (1..=ID_BYTES_MAX).contains(&id.len()) && id.as_bytes().iter().all(u8::is_ascii_graphic)
    });
    supplied.cloned().unwrap_or_else(|| {
        // Avoid `Uuid::new_v4`, because it makes a system call.
        let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid();
        HeaderValue::from_str(id.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()))
            .expect("a UUID is visible ASCII")
    })
}

/// Reports an unknown setting in the request body as invalid settings, because 404 is reserved for
/// resources in the path.
pub(super) fn as_body_error(error: Error) -> Error {
    if error.kind == ErrorKind::UnknownSetting {
        return Error { kind: ErrorKind::InvalidSettings, ..error };
    }
    error
}

/// Builds a response from JSON that is already serialized.
pub(super) fn json(body: impl Into<Body>) -> axum::response::Response {
    with_content_type(JSON, body)
}

/// Builds a response with the given content type.
pub(super) fn with_content_type(
    content_type: &'static str,
    body: impl Into<Body>,
) -> axum::response::Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::response::IntoResponse;
    use server_core::error::ErrorKind;

    async fn render_error(
        method: Method,
        accept: &'static str,
        error: Error,
    ) -> (HeaderMap, String) {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static(accept));
        headers.insert(REQUEST_ID, HeaderValue::from_static("r1"));
        let mut response = error.into_response();
        ErrorRenderContext::new(&method, Version::HTTP_11, &headers).render(&mut response);
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, 10_000).await.unwrap();
        (parts.headers, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn errors_include_the_outcome_for_writes_and_the_offset_range_for_reads() {
        let error = Error::new(ErrorKind::OutcomeUnknown, "leader lost");
        let (headers, body) = render_error(Method::POST, "*/*", error).await;
        assert_eq!(
            body,
            r#"{"error_code":50401,"message":"leader lost","retriable":true,"outcome":"unknown","kafka_error":"REQUEST_TIMED_OUT","request_id":"r1"}"#
        );
        assert_eq!(headers[header::RETRY_AFTER], "1");
        assert_eq!(headers[REQUEST_ID], "r1");

        let error = Error::new(ErrorKind::OffsetOutOfRange, "offset 9: 2..5").with_range(2, 5);
        let (headers, body) = render_error(Method::GET, "*/*", error).await;
        assert_eq!(
            body,
            r#"{"error_code":41601,"message":"offset 9: 2..5","retriable":false,"kafka_error":"OFFSET_OUT_OF_RANGE","request_id":"r1","log_start_offset":2,"high_watermark":5}"#
        );
        assert_eq!(
            (&headers[LOG_START_OFFSET], &headers[HIGH_WATERMARK]),
            (&HeaderValue::from(2), &HeaderValue::from(5))
        );
    }

    #[test]
    fn with_a_key_an_error_that_hides_earlier_attempts_has_an_unknown_outcome() {
        use WriteOutcome::{NotAppended, Unknown};
        for (kind, of_request, of_record) in [
            (ErrorKind::NotReady, Unknown, Unknown),
            (ErrorKind::NotAllowed, Unknown, Unknown),
            (ErrorKind::ForeignOrigin, Unknown, Unknown),
            (ErrorKind::WrongHost, Unknown, Unknown),
            (ErrorKind::UnknownCluster, Unknown, Unknown),
            (ErrorKind::UnknownTopic, NotAppended, Unknown),
            (ErrorKind::KeyReused, NotAppended, Unknown),
            (ErrorKind::InvalidRecord, NotAppended, NotAppended),
        ] {
            let error = Error::new(kind, "");
            assert_eq!(outcome_of(kind, false), NotAppended, "{kind:?}");
            assert_eq!(outcome_of(kind, true), of_request, "{kind:?}");
            assert_eq!(RecordError::new(0, &error, true).outcome, of_record, "{kind:?}");
        }
    }

    #[tokio::test]
    async fn errors_use_problem_json_when_the_client_accepts_it() {
        let error = Error::new(ErrorKind::BodyTooLarge, "70 bytes");
        let (headers, body) = render_error(Method::POST, "application/problem+json", error).await;
        assert_eq!(headers[header::CONTENT_TYPE], PROBLEM_JSON);
        assert_eq!(headers[header::CONNECTION], "close");
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(body["title"], "Payload Too Large");
        assert_eq!((&body["status"], &body["error_code"]), (&413.into(), &41301.into()));
    }

    #[test]
    fn only_a_valid_request_id_is_echoed() {
        let mut headers = HeaderMap::new();
        assert_eq!(request_id(&headers).len(), 36);
        headers.insert("x-request-id", HeaderValue::from_static("abc"));
        assert_eq!(request_id(&headers), "abc");
        headers.insert(REQUEST_ID, HeaderValue::from_static("with a blank"));
        assert_eq!(request_id(&headers).len(), 36);
    }
}
