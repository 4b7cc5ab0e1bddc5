//! The errors of backups, restores and mirrors.

use client::NoResponseCause;
use server_core::error::WriteOutcome;
use server_core::security::terminal::escape_line;
use std::ops::Range;

/// The category of an [`Error`], from which a copy decides whether to retry, to plan again or to
/// give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// An option, a name or an address is invalid.
    InvalidInput,
    /// The topic, group, backup or file does not exist.
    NotFound,
    /// The state of a cluster does not allow the operation.
    Conflict,
    /// A cluster or a bucket is unavailable, so another attempt may succeed.
    Unavailable,
    /// A backup or a record batch is damaged.
    Corrupt,
    /// The work was cancelled before it was complete.
    Interrupted,
    /// The caller has no more use for the work, and does not consider that a failure.
    Stopped,
    /// Any other failure.
    Other,
}

impl ErrorKind {
    /// Returns the kind that corresponds to an HTTP error status.
    pub const fn of_status(status: u16) -> Self {
        match status {
            404 => Self::NotFound,
            409 | 412 => Self::Conflict,
            408 | 429 | 502 | 503 | 504 | 507 => Self::Unavailable,
            _ => Self::Other,
        }
    }
}

/// The reason why a backup, a restore or a mirror did not complete.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The message, which names the affected object.
    pub message: String,
    /// A suggestion for what to try next.
    pub hint: Option<String>,
    /// The error code with which a broker rejected a request.
    pub error_code: Option<u32>,
    /// The error of the request that failed, if one did. `message` includes its text.
    pub request_error: Option<Box<client::Error>>,
}

impl Error {
    /// Creates an error without a hint.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None, error_code: None, request_error: None }
    }

    /// Adds a suggestion for what to try next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Combines two errors, with one line for each message. The first one determines the kind and
    /// the hint, unless only `other` comes from a write whose outcome is unknown.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let message = format!("{}\n{}", self.message, other.message);
        if other.has_unknown_outcome() && !self.has_unknown_outcome() {
            return Self { message, error_code: self.error_code, ..other };
        }
        Self { message, ..self }
    }

    /// Returns the offsets of which the cluster has no copy left, if it has named them.
    pub(crate) fn lost_offsets(&self) -> Option<Range<u64>> {
        self.request_error.as_ref()?.lost_offsets()
    }

    fn has_unknown_outcome(&self) -> bool {
        self.request_error.as_ref().is_some_and(|error| error.outcome() == WriteOutcome::Unknown)
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        use client::Error::{Closed, Invalid, Lost, NotSent, Refused, Unreachable, Unreadable};
        let kind = match &error {
            Unreachable { why, .. } if why.obstacle == Some(NoResponseCause::ReadablePassword) => {
                ErrorKind::InvalidInput
            }
            NotSent(_) | Lost(_) | Unreachable { .. } => ErrorKind::Unavailable,
            Refused { status, .. } => ErrorKind::of_status(*status),
            Unreadable(_) | Invalid(_) | Closed => ErrorKind::Other,
        };
        // A broker's message may contain line breaks, which would look like the boundaries between
        // combined errors.
        let message = escape_line(&error.to_string()).into_owned();
        Self {
            kind,
            message,
            hint: None,
            error_code: error.code(),
            request_error: Some(Box::new(error)),
        }
    }
}

impl From<bucket::Error> for Error {
    fn from(error: bucket::Error) -> Self {
        let kind = match error.kind {
            bucket::ErrorKind::InvalidInput => ErrorKind::InvalidInput,
            bucket::ErrorKind::NotFound => ErrorKind::NotFound,
            bucket::ErrorKind::Unavailable => ErrorKind::Unavailable,
            bucket::ErrorKind::Archived | bucket::ErrorKind::Denied | bucket::ErrorKind::Other => {
                ErrorKind::Other
            }
        };
        Self { hint: error.hint, ..Self::new(kind, error.message) }
    }
}
