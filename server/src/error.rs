//! An error for a caller: a kind from the shared table of errors, with the details of this case.

pub use protocol::{ErrorKind, Row, WriteOutcome};

use protocol::InvalidValue;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// An error on its way to the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// The kind of error, which has a status and a code.
    pub kind: ErrorKind,
    /// Names the thing and the limit.
    pub message: String,
    /// The valid range of offsets, with [`ErrorKind::OffsetOutOfRange`]; the end with `EndMoved`.
    pub range: Option<(u64, u64)>,
    /// When a retry makes sense.
    pub retry_after: Option<Duration>,
    /// What an idempotent producer needs to go on.
    pub due: Option<Due>,
}

/// What an idempotent producer was not, and should have been.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Due {
    /// At this sequence number; with [`ErrorKind::OutOfOrderSequence`].
    Sequence(i32),
    /// At this epoch at least; with [`ErrorKind::ProducerFenced`].
    Epoch(i16),
}

impl Error {
    /// An error of a kind, with its message.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), range: None, retry_after: None, due: None }
    }

    /// With the valid range of offsets, `start..end`.
    #[must_use]
    pub fn with_range(mut self, start: u64, end: u64) -> Self {
        self.range = Some((start, end));
        self
    }

    /// With the time after which a retry makes sense.
    #[must_use]
    pub fn with_retry_after(mut self, after: Duration) -> Self {
        self.retry_after = Some(after);
        self
    }

    /// With what an idempotent producer needs to go on.
    #[must_use]
    pub fn with_due(mut self, due: Due) -> Self {
        self.due = Some(due);
        self
    }

    /// The status and the code of the error.
    pub fn row(&self) -> Row {
        self.kind.row()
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
