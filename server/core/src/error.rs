//! The error returned to clients: a kind from the shared error table, with the details of the
//! failure.

pub use protocol::{ErrorCause, ErrorKind, ErrorProperties, WriteOutcome};

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use protocol::InvalidValue;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// An error to be returned to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// The kind of error, which has a status and a code.
    pub kind: ErrorKind,
    /// A description that names the object and the limit involved.
    pub message: String,
    /// The valid offset range for [`ErrorKind::OffsetOutOfRange`], or the current end of the log
    /// for `EndMoved`.
    pub range: Option<(u64, u64)>,
    /// How long the client should wait before it retries.
    pub retry_after: Option<Duration>,
    /// The sequence number or epoch that an idempotent producer needs in order to continue.
    pub due: Option<ExpectedProducerState>,
    /// Release 0.7.0 decodes the other fields only, so a reply carries these after the error. An
    /// error that is part of a successful reply arrives without them.
    #[serde(skip)]
    pub details: ErrorDetails,
}

/// The facts about an error on which a caller may act. Any of them may be missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDetails {
    pub cause: Option<ErrorCause>,
    /// The offsets of which no copy is left. Never empty, and known at both ends.
    pub lost: Option<Range<u64>>,
    /// The current version of a key whose condition does not hold.
    pub version: Option<Box<str>>,
}

/// The value that the partition expected from an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpectedProducerState {
    /// The expected sequence number, returned with [`ErrorKind::OutOfOrderSequence`].
    Sequence(i32),
    /// The minimum producer epoch, returned with [`ErrorKind::ProducerFenced`].
    Epoch(i16),
}

impl Error {
    /// Creates an error with a kind and a message.
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self {
            kind,
            message: message.to_string(),
            range: None,
            retry_after: None,
            due: None,
            details: ErrorDetails::default(),
        }
    }

    /// Attaches the valid offset range, `start..end`.
    #[must_use]
    pub fn with_range(mut self, start: u64, end: u64) -> Self {
        self.range = Some((start, end));
        self
    }

    /// Attaches the time that the client should wait before it retries.
    #[must_use]
    pub fn with_retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    /// Attaches the sequence number or epoch expected from an idempotent producer.
    #[must_use]
    pub fn with_expected(mut self, expected: ExpectedProducerState) -> Self {
        self.due = Some(expected);
        self
    }

    /// Attaches the cause.
    #[must_use]
    pub fn with_cause(mut self, cause: ErrorCause) -> Self {
        self.details.cause = Some(cause);
        self
    }

    /// Returns the status and the code of the error.
    pub fn row(&self) -> ErrorProperties {
        self.kind.row()
    }
}

/// The response has no body yet. It carries the error to the HTTP middleware, which knows the
/// format that the client accepts.
impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.row().status)
            .expect("the error table has valid status codes");
        let mut response = Response::new(Body::empty());
        *response.status_mut() = status;
        response.extensions_mut().insert(self);
        response
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<InvalidValue> for Error {
    fn from(InvalidValue { kind, message }: InvalidValue) -> Self {
        Self::new(kind, message)
    }
}

/// Joins the messages of an error and of its sources, for libraries that name the cause last.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |message, cause| format!("{message}: {cause}"))
}
