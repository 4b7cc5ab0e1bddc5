//! The client's errors, and whether a failed call can be retried.
//!
//! | failure | outcome of a write | safe to retry |
//! |---|---|---|
//! | no connection (`NotSent`, `Unreachable`) | not appended | yes |
//! | sent, but no complete response (`Lost`) | unknown | only idempotent requests |
//! | rejected as retriable, with outcome `not_appended` | not appended | yes |
//! | rejected with outcome `unknown` | unknown | no |
//! | any other rejection | not appended | no |
//! | malformed response (`Unreadable`) | unknown | no |
//! | invalid request (`Invalid`), or client already closed (`Closed`) | not appended | no |

use crate::connect_error::{ConnectError, tls_error};
use protocol::{ErrorCause, ErrorKind, WriteOutcome};
use serde::{Deserialize, Deserializer};
use std::error::Error as StdError;
use std::iter::successors;
use std::ops::Range;
use std::time::Duration;
use std::{fmt, io};

/// The reason why a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The request was not sent to the broker, for example because the connection failed.
    NotSent(NoResponse),
    /// No broker could be reached. A request that is not idempotent was certainly not received.
    Unreachable {
        /// The broker addresses that the user specified.
        tried: String,
        /// The reason why the last attempt failed.
        why: NoResponse,
    },
    /// The request was sent, but no complete response arrived.
    Lost(NoResponse),
    /// A broker responded with an error.
    Refused {
        /// The HTTP status of the response.
        status: u16,
        /// The error as the broker describes it.
        error: ErrorBody,
        /// The delay from the response's `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// A broker sent a response that this client cannot parse.
    Unreadable(String),
    /// The request or configuration is invalid. Nothing was sent.
    Invalid(String),
    /// The producer or consumer was already closed. Nothing was sent.
    Closed,
}

/// The reason why no response arrived from a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoResponse {
    /// A human-readable description of the broker and the failure.
    pub why: String,
    /// The likely cause, if it can be determined.
    pub obstacle: Option<NoResponseCause>,
    /// The error that a broker returned for an earlier attempt of the same call.
    pub before: Option<String>,
    /// The specific reason why the connection failed, if it is one that a user can correct.
    pub connect_error: Option<ConnectError>,
}

/// The likely cause of a connection failure. Most causes point to a mistake in the broker's
/// address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoResponseCause {
    /// The broker's certificate was issued by an untrusted CA, does not match the host name, or has
    /// expired; or the broker rejected the client's certificate. [`NoResponse::connect_error`]
    /// tells these apart.
    Certificate,
    /// The address uses `https://`, but the broker does not use TLS.
    NotEncrypted,
    /// The connection was closed without a response, as happens on a port that does not serve HTTP.
    NotHttp,
    /// The broker was reached, but did not respond before the timeout.
    Silence,
    /// The request would send a password to a remote host over an unencrypted connection.
    ReadablePassword,
}

impl NoResponseCause {
    /// Determines the likely cause of a connection error.
    fn classify(error: &reqwest::Error) -> Option<Self> {
        let mut is_closed = error.is_request() && !error.is_connect() && !error.is_timeout();
        for inner in source_chain(error) {
            match tls_error(inner) {
                Some(rustls::Error::InvalidCertificate(_)) => return Some(Self::Certificate),
                Some(rustls::Error::AlertReceived(_)) if ConnectError::of(inner).is_some() => {
                    return Some(Self::Certificate);
                }
                Some(rustls::Error::InvalidMessage(_)) => return Some(Self::NotEncrypted),
                Some(_) | None => is_closed |= error.is_connect() && is_closed_by_peer(inner),
            }
        }
        is_closed.then_some(Self::NotHttp)
    }

    /// Returns whether the TLS handshake failed, in which case the broker has read no request.
    pub(super) fn is_handshake_failure(self) -> bool {
        matches!(self, Self::Certificate | Self::NotEncrypted)
    }
}

/// Returns `error` and its sources, outermost first.
fn source_chain(error: &reqwest::Error) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    let outermost: &(dyn StdError + 'static) = error;
    successors(Some(outermost), |&error| error.source())
}

/// Returns whether `error`, or an I/O error nested in it, shows that the peer closed the
/// connection.
fn is_closed_by_peer(error: &(dyn StdError + 'static)) -> bool {
    successors(error.downcast_ref::<io::Error>(), |outer| outer.get_ref()?.downcast_ref()).any(
        |error| {
            matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof)
        },
    )
}

impl NoResponse {
    /// Returns the specific reason why the connection failed, if it is one that a user can correct.
    pub fn connect_error(&self) -> Option<ConnectError> {
        self.connect_error
    }

    /// Creates the error for a broker that was reached but did not respond in time.
    pub(super) fn timed_out(reason: String) -> Self {
        Self {
            why: reason,
            obstacle: Some(NoResponseCause::Silence),
            before: None,
            connect_error: None,
        }
    }
}

impl From<String> for NoResponse {
    fn from(reason: String) -> Self {
        Self { why: reason, obstacle: None, before: None, connect_error: None }
    }
}

impl fmt::Display for NoResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// The JSON body of a broker's error response.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ErrorBody {
    /// The numeric error code, as listed in the table of errors.
    pub error_code: u32,
    /// A human-readable message that names the object and any limit involved.
    pub message: String,
    /// Whether the same request can succeed later.
    #[serde(default)]
    pub retriable: bool,
    /// The outcome of the request, if it was a write.
    pub outcome: Option<WriteOutcome>,
    /// The first readable offset. Set if the requested offset is out of range.
    pub log_start_offset: Option<u64>,
    /// The offset after the last committed record. Set if the requested offset is out of range.
    pub high_watermark: Option<u64>,
    /// The sequence number that the partition expects next. Set if the producer's sequence has a
    /// gap.
    #[serde(skip)]
    pub expected_sequence: Option<i32>,
    /// The cause, for some errors whose code has several.
    pub cause: Option<ErrorCause>,
    /// The offsets of which no copy is left. Set if a read has failed on them.
    #[serde(flatten, deserialize_with = "lost_offsets")]
    pub lost_offsets: Option<Range<u64>>,
}

fn lost_offsets<'de, D: Deserializer<'de>>(fields: D) -> Result<Option<Range<u64>>, D::Error> {
    #[derive(Deserialize)]
    struct Bounds {
        first_lost_offset: Option<u64>,
        last_lost_offset: Option<u64>,
    }
    let Bounds { first_lost_offset: first, last_lost_offset: last } = Bounds::deserialize(fields)?;
    Ok(first.zip(last).map(|(first, last)| first..last.saturating_add(1)))
}

impl Error {
    /// Converts a failure of the connection to `broker` into an error.
    pub(super) fn from_reqwest(broker: &str, error: &reqwest::Error) -> Self {
        // The outer messages only repeat the URL; the innermost one names the reason.
        let root_cause = source_chain(error).last().map_or_default(ToString::to_string);
        let timed_out =
            (error.is_connect() && error.is_timeout()).then_some(ConnectError::TimedOut);
        let connect_error = source_chain(error).find_map(ConnectError::of).or(timed_out);
        let message = match connect_error {
            Some(reason) => format!("{broker}: {}: {root_cause}", reason.description()),
            None => format!("{broker}: {root_cause}"),
        };
        let obstacle = NoResponseCause::classify(error);
        let no_response = NoResponse { why: message, obstacle, before: None, connect_error };
        // In TLS 1.3, a client learns that its certificate was rejected only after it has sent the
        // request.
        let is_rejected = obstacle == Some(NoResponseCause::Certificate);
        if error.is_connect() || error.is_builder() || is_rejected {
            Self::NotSent(no_response)
        } else {
            Self::Lost(no_response)
        }
    }

    /// Returns whether the call is safe to retry and a retry might succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::NotSent(reason) | Self::Unreachable { why: reason, .. } => {
                reason.obstacle != Some(NoResponseCause::ReadablePassword)
            }
            Self::Lost(_) | Self::Unreadable(_) | Self::Invalid(_) | Self::Closed => false,
            Self::Refused { error, .. } => {
                error.retriable && self.outcome() == WriteOutcome::NotAppended
            }
        }
    }

    /// Returns whether the error is transient, so that an idempotent call may succeed if it is
    /// retried later.
    pub fn is_transient(&self) -> bool {
        self.is_retriable() || self.may_have_succeeded()
    }

    /// Returns whether the error is transient and the write may have been applied nevertheless.
    pub fn may_have_succeeded(&self) -> bool {
        match self {
            Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => false,
            Self::Lost(_) => true,
            Self::Refused { error, .. } => {
                error.retriable && self.outcome() == WriteOutcome::Unknown
            }
        }
    }

    /// Returns whether a failed write was certainly not appended or has an unknown outcome.
    pub fn outcome(&self) -> WriteOutcome {
        match self {
            Self::NotSent(_) | Self::Unreachable { .. } | Self::Invalid(_) | Self::Closed => {
                WriteOutcome::NotAppended
            }
            Self::Lost(_) | Self::Unreadable(_) => WriteOutcome::Unknown,
            // If the broker does not report the outcome, assume that it is unknown.
            Self::Refused { error, .. } => error.outcome.unwrap_or(WriteOutcome::Unknown),
        }
    }

    /// Returns whether the failure may be specific to the broker, so that another broker might
    /// succeed.
    pub(super) fn is_broker_specific(&self) -> bool {
        match self {
            Self::NotSent(_) | Self::Unreachable { .. } | Self::Lost(_) => true,
            Self::Unreadable(_) | Self::Invalid(_) | Self::Closed => false,
            Self::Refused { error, .. } => error.retriable,
        }
    }

    /// Combines this error with the rejection of an earlier attempt of the same call. The broker's
    /// earlier error is more informative than a later missing response.
    pub(super) fn with_previous(self, previous: Option<Self>, is_idempotent: bool) -> Self {
        let Some(rejection @ Self::Refused { .. }) = previous else { return self };
        match self {
            Self::Lost(_) | Self::Unreachable { .. } if is_idempotent => rejection,
            Self::Lost(reason) => {
                Self::Lost(NoResponse { before: Some(rejection.to_string()), ..reason })
            }
            Self::Refused { status, mut error, retry_after }
                if error.outcome == Some(WriteOutcome::Unknown) =>
            {
                error.message = format!("{rejection}; on retry: {}", error.message);
                Self::Refused { status, error, retry_after }
            }
            Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => self,
        }
    }

    /// Returns the reason for skipping the broker if the call can go to the next broker
    /// immediately, or else the error itself.
    pub(super) fn into_skip_reason(self, is_idempotent: bool) -> Result<NoResponse, Self> {
        match self {
            Self::NotSent(reason) => Ok(reason),
            Self::Lost(reason) if is_idempotent => Ok(reason),
            Self::Lost(_)
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => Err(self),
        }
    }

    /// Returns the likely cause of a missing response, if it can be determined.
    pub fn no_response_cause(&self) -> Option<NoResponseCause> {
        match self {
            Self::NotSent(reason) | Self::Unreachable { why: reason, .. } | Self::Lost(reason) => {
                reason.obstacle
            }
            Self::Refused { .. } | Self::Unreadable(_) | Self::Invalid(_) | Self::Closed => None,
        }
    }

    /// Returns whether the requested offset is outside the partition's log, for example because the
    /// records were removed.
    pub fn is_out_of_range(&self) -> bool {
        matches!(self, Self::Refused { status: 416, .. })
    }

    /// Returns whether a group rejected offsets because the member was expelled or no longer owns a
    /// partition.
    pub fn is_fenced(&self) -> bool {
        [ErrorKind::UnknownMember, ErrorKind::StaleGeneration, ErrorKind::NotOwner]
            .iter()
            .any(|kind| self.code() == Some(kind.row().code))
    }

    /// Returns whether a write or a transaction was refused because the condition on a key did
    /// not hold.
    pub fn is_version_mismatch(&self) -> bool {
        self.code() == Some(ErrorKind::VersionMismatch.row().code)
    }

    /// Returns the range of readable offsets if the requested offset was out of range.
    pub fn range(&self) -> Option<Range<u64>> {
        match self {
            Self::Refused { error, .. } => Some(error.log_start_offset?..error.high_watermark?),
            Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Lost(_)
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => None,
        }
    }

    /// Returns the offsets of which no copy is left, if a read has failed on them.
    pub fn lost_offsets(&self) -> Option<Range<u64>> {
        let Self::Refused { error, .. } = self else { return None };
        error.lost_offsets.clone()
    }

    /// Returns the cause of a broker's error, for some errors whose code has several.
    pub fn error_cause(&self) -> Option<ErrorCause> {
        let Self::Refused { error, .. } = self else { return None };
        error.cause
    }

    /// Returns the sequence number that the partition expects next if the producer's sequence has a
    /// gap.
    pub fn expected_sequence(&self) -> Option<i32> {
        match self {
            Self::Refused { error, .. } => error.expected_sequence,
            Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Lost(_)
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => None,
        }
    }

    /// Returns the `error_code` of the broker's error response.
    pub fn code(&self) -> Option<u32> {
        match self {
            Self::Refused { error, .. } => Some(error.error_code),
            Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Lost(_)
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => None,
        }
    }

    /// Returns the retry delay requested by an overloaded broker (status 429).
    ///
    /// The delay is ignored for other statuses: a broker that is waiting for a leader cannot
    /// predict how long that takes, so the client's own backoff works better.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused { status: 429, retry_after, .. } => *retry_after,
            Self::Refused { .. }
            | Self::NotSent(_)
            | Self::Unreachable { .. }
            | Self::Lost(_)
            | Self::Unreadable(_)
            | Self::Invalid(_)
            | Self::Closed => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(reason) => f.write_str(reason),
            Self::NotSent(reason)
            | Self::Unreachable {
                why: reason @ NoResponse { obstacle: Some(NoResponseCause::ReadablePassword), .. },
                ..
            } => write!(f, "{reason}"),
            Self::Unreachable { tried, why: reason } => match &reason.before {
                Some(previous) => write!(f, "{previous} ({reason})"),
                None if reason.obstacle.is_some_and(NoResponseCause::is_handshake_failure) => {
                    write!(f, "the TLS handshake failed: {reason}")
                }
                None if reason.obstacle == Some(NoResponseCause::Silence) => {
                    write!(f, "the request timed out: {reason}")
                }
                None => write!(f, "no broker is reachable at {tried} ({reason})"),
            },
            Self::Lost(reason) => match &reason.before {
                Some(previous) => {
                    write!(f, "{previous}; on retry, the response was lost: {reason}")
                }
                None => write!(f, "the response was lost: {reason}"),
            },
            Self::Refused { error, .. } => f.write_str(&error.message),
            Self::Unreadable(reason) => write!(f, "cannot parse the response: {reason}"),
            Self::Closed => f.write_str("the producer or consumer is closed"),
        }
    }
}

impl StdError for Error {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Call, CallResponse};
    use reqwest::header::HeaderMap;
    use reqwest::{Method, StatusCode};

    fn rejection(method: Method, status: u16, body: &str) -> Error {
        let status = StatusCode::from_u16(status).unwrap();
        let response = CallResponse::new(status, HeaderMap::new(), body.to_owned().into());
        response.to_error("b:1", &Call::new(method, "/"))
    }

    fn body(retriable: bool, outcome: &str) -> String {
        format!(r#"{{"error_code":1,"message":"m","retriable":{retriable}{outcome}}}"#)
    }

    #[test]
    fn write_is_retried_only_if_definitely_not_appended() {
        let not_appended = r#","outcome":"not_appended""#;
        let unknown = r#","outcome":"unknown""#;
        let post = |status, body: &str| rejection(Method::POST, status, body);
        for (error, is_retriable, outcome) in [
            (Error::NotSent(String::new().into()), true, WriteOutcome::NotAppended),
            (Error::Lost(String::new().into()), false, WriteOutcome::Unknown),
            (post(503, &body(true, not_appended)), true, WriteOutcome::NotAppended),
            (post(504, &body(true, unknown)), false, WriteOutcome::Unknown),
            (post(503, &body(true, "")), false, WriteOutcome::Unknown),
            (post(400, &body(false, not_appended)), false, WriteOutcome::NotAppended),
            (post(502, "<html>"), false, WriteOutcome::Unknown),
        ] {
            assert_eq!(error.is_retriable(), is_retriable, "{error:?}");
            assert_eq!(error.outcome(), outcome, "{error:?}");
        }
    }

    #[test]
    fn read_is_retried_on_any_retriable_error() {
        assert!(rejection(Method::GET, 504, &body(true, "")).is_retriable());
        assert!(rejection(Method::HEAD, 503, "").is_retriable());
        assert!(!rejection(Method::HEAD, 404, "").is_retriable());
    }

    #[test]
    fn error_for_a_non_ottla_response_names_the_server() {
        let error = rejection(Method::POST, 502, "<html>");
        assert_eq!(error.to_string(), "b:1 responded with 502 Bad Gateway");
        assert_eq!(error.error_cause(), Some(ErrorCause::NoErrorBody));
        let error = rejection(Method::POST, 400, "this port requires HTTPS\n");
        let expected = "b:1 responded with 400 Bad Request: this port requires HTTPS";
        assert_eq!(error.to_string(), expected);
        assert_eq!(error.error_cause(), Some(ErrorCause::TlsRequired));
    }

    #[test]
    fn lost_offsets_come_from_the_fields_and_never_from_the_message() {
        let message = r#""message":"offsets 3 to 4 are damaged, and no copy is left""#;
        let error = |fields| {
            rejection(Method::GET, 500, &format!(r#"{{"error_code":50004,{message}{fields}}}"#))
        };
        assert_eq!(error("").lost_offsets(), None);
        let detailed = error(r#","first_lost_offset":30,"last_lost_offset":39,"cause":"new""#);
        assert_eq!(detailed.lost_offsets(), Some(30..40));
        assert_eq!(detailed.error_cause(), Some(ErrorCause::Unknown));
    }

    #[test]
    fn tls_error_is_found_in_the_source_chain() {
        let tls = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let inner = io::Error::new(io::ErrorKind::InvalidData, tls.clone());
        assert_eq!(tls_error(&io::Error::other(inner)), Some(&tls));
        assert_eq!(tls_error(&io::Error::other("closed")), None);
    }

    #[test]
    fn earlier_broker_error_is_reported_before_a_later_timeout() {
        let previous = rejection(Method::PUT, 503, &body(true, r#","outcome":"not_appended""#));
        let unknown = rejection(Method::PUT, 504, &body(true, r#","outcome":"unknown""#));
        let combined = unknown.with_previous(Some(previous.clone()), false);
        assert_eq!(
            (combined.outcome(), combined.to_string().as_str()),
            (WriteOutcome::Unknown, "m; on retry: m")
        );
        let lost = Error::Lost("b:1 did not respond in time".to_owned().into());
        let combined = lost.with_previous(Some(previous), false);
        assert_eq!(combined.outcome(), WriteOutcome::Unknown);
        assert_eq!(
            combined.to_string(),
            "m; on retry, the response was lost: b:1 did not respond in time"
        );
    }

    #[test]
    fn out_of_range_error_reports_the_available_offsets() {
        let body = r#"{"error_code":41601,"message":"m","log_start_offset":2,"high_watermark":5}"#;
        let error = rejection(Method::GET, 416, body);
        assert!(error.is_out_of_range());
        assert_eq!((error.range(), error.code()), (Some(2..5), Some(41601)));
    }
}
