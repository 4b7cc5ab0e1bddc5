//! Turns the failures of Kafka requests into errors.

use crate::error::{Error, ErrorKind};
use protocol::kafka::ErrorCode;
use server_core::security::terminal::escape_line;

const NETWORK_EXCEPTION: ErrorCode = ErrorCode(13);
/// A new leader returns this until its high watermark has reached that of its predecessor
/// (KIP-207).
const OFFSET_NOT_AVAILABLE: ErrorCode = ErrorCode(78);
const INCONSISTENT_TOPIC_ID: ErrorCode = ErrorCode(103);

/// The codes after which a request is repeated with fresh metadata. An unknown topic is among them,
/// because a broker may not know a new one yet. Only the metadata shows that a topic was deleted.
const TRANSIENT: [ErrorCode; 17] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::BROKER_NOT_AVAILABLE,
    ErrorCode::REPLICA_NOT_AVAILABLE,
    NETWORK_EXCEPTION,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
    OFFSET_NOT_AVAILABLE,
    ErrorCode::THROTTLING_QUOTA_EXCEEDED,
    ErrorCode::UNKNOWN_TOPIC_ID,
    INCONSISTENT_TOPIC_ID,
];

const DENIED: [ErrorCode; 3] = [
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
];

/// Checks the error code of a request that needs the ACL `operation` on `resource`, such as `Read`
/// on `topic orders`.
pub(super) fn check(code: i16, operation: &str, resource: &str) -> Result<(), Error> {
    let code = ErrorCode(code);
    if code == ErrorCode::NONE {
        return Ok(());
    }
    if DENIED.contains(&code) {
        return Err(denied(operation, resource));
    }
    let name = code.name().map_or_else(|| format!("error code {}", code.0), str::to_owned);
    let kind = if TRANSIENT.contains(&code) { ErrorKind::Unavailable } else { ErrorKind::Other };
    Err(Error::new(kind, format!("the source returned {name} for {resource}")))
}

/// Returns the error that names a missing permission.
pub(crate) fn denied(operation: &str, resource: &str) -> Error {
    let message = format!("missing permission in the source: {operation} on {resource}");
    let error_code = Some(protocol::ErrorKind::NotAllowed.row().code);
    Error { error_code, ..Error::new(ErrorKind::Other, message) }
}

/// Returns whether a request failed because the user lacks a permission.
pub(crate) fn is_denied(error: &Error) -> bool {
    error.error_code == Some(protocol::ErrorKind::NotAllowed.row().code)
}

/// Returns the error for a response that lacks something which the request named.
pub(super) fn omitted(subject: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the response of the source omits {subject}"))
}

impl From<kafka_client::Error> for Error {
    fn from(error: kafka_client::Error) -> Self {
        use kafka_client::ErrorKind::{Authentication, Config, Protocol, Unavailable, Unsupported};
        let kind = match error.kind {
            Config => ErrorKind::InvalidInput,
            Unavailable => ErrorKind::Unavailable,
            Authentication | Unsupported | Protocol => ErrorKind::Other,
        };
        Self { hint: error.hint, ..Self::new(kind, escape_line(&error.message)) }
    }
}
