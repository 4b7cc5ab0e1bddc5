//! The error type of commands: a message for text output, an object for JSON output, and an exit
//! code.

use super::exit::Exit;
use super::hint::{self, Flags, Hint};
use client::producer::SendError;
use client::{Error, ErrorCause, NoResponseCause};
use serde::Serialize;
use server_core::error::WriteOutcome;
use server_core::security::terminal::escape_line;
use std::io;

/// The error that a failed command returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The exit status of the process.
    #[serde(skip)]
    pub exit: Exit,
    /// The error message, which names the affected object.
    pub message: String,
    /// A suggestion for what to try next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The server's error code, if the error came from a server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<u32>,
    /// The outcome of the write, if a write failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WriteOutcome>,
    /// The connection flags that the hint names.
    #[serde(skip)]
    pub hinted_flags: Flags,
    /// Whether a request timed out without a response, so that no broker could explain why.
    #[serde(skip)]
    pub is_unanswered: bool,
}

impl Failure {
    /// Creates a failure with an exit status and a message.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
            hint: None,
            error_code: None,
            outcome: None,
            hinted_flags: Flags::None,
            is_unanswered: false,
        }
    }

    /// Adds a suggestion for what to try next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self.hinted_flags = Flags::None;
        self
    }

    /// Replaces the hint by one for an error of the client.
    pub(super) fn with_client_hint(self, hint: Option<Hint>) -> Self {
        let hinted_flags = hint.map_or(Flags::None, |(flags, _)| flags);
        Self { hint: hint.map(|(_, text)| text.to_owned()), hinted_flags, ..self }
    }

    /// Combines two failures, with one line for each message. If only `other` has an unknown write
    /// outcome, its exit status, outcome and hint take precedence.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.message = format!("{}\n{}", self.message, other.message);
        if other.outcome == Some(WriteOutcome::Unknown) && self.outcome != other.outcome {
            self.exit = other.exit;
            self.outcome = other.outcome;
            self.hint = other.hint;
            self.hinted_flags = other.hinted_flags;
        }
        self.is_unanswered |= other.is_unanswered;
        self
    }

    /// Returns the failure for Ctrl-C, which prints no message.
    pub fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "")
    }

    /// Returns the failure for an I/O error on `path`.
    pub fn file(path: &std::path::Path, error: &io::Error) -> Self {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let exit = if is_missing { Exit::NotFound } else { Exit::Failed };
        Self::new(exit, format!("{}: {error}", path.display()))
    }
}

/// Converts an error from writing the command's output. A broken pipe is not an error: the command
/// exits successfully and silently, as in `ottla consume t | head`.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::new(Exit::Done, "");
        }
        Self::new(Exit::Failed, format!("standard output: {error}"))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        // A server's message may quote what a client sent, line breaks included.
        let message = escape_line(&error.to_string()).into_owned();
        let exit = match &error {
            Error::Unreachable { why: cause, .. }
                if cause.obstacle == Some(NoResponseCause::ReadablePassword) =>
            {
                Exit::Usage
            }
            Error::NotSent(_) | Error::Lost(_) | Error::Unreachable { .. } => Exit::Unavailable,
            // Avoid the exit code of a conflict: scripts retry on it, which cannot help with a
            // split key.
            Error::Refused { error, .. }
                if error.error_code == protocol::ErrorKind::SplitKey.row().code =>
            {
                Exit::Failed
            }
            Error::Refused { status, .. } => Exit::of_status(*status),
            Error::Unreadable(_) | Error::Invalid(_) | Error::Closed => Exit::Failed,
        };
        // Report only an unknown outcome: an error otherwise implies that nothing was written.
        let was_not_read = error.error_cause() == Some(ErrorCause::TlsRequired);
        let outcome = Some(error.outcome())
            .filter(|outcome| *outcome == WriteOutcome::Unknown && !was_not_read);
        let is_explained = matches!(&error, Error::Lost(reason) if reason.before.is_some());
        let is_unanswered =
            error.no_response_cause() == Some(NoResponseCause::Silence) && !is_explained;
        Self { error_code: error.code(), outcome, is_unanswered, ..Self::new(exit, message) }
            .with_client_hint(hint::for_error(&error))
    }
}

/// Converts the error of an unacknowledged record, keeping its outcome across all attempts.
impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let message = escape_line(&error.to_string()).into_owned();
        let mut failure = Self::from(error.error);
        failure.message = message;
        failure.outcome = Some(error.outcome);
        failure
    }
}

/// Converts the error of a copy. A failed request adds its outcome, and its hint unless the copy
/// has a better one.
impl From<copy::Error> for Failure {
    fn from(error: copy::Error) -> Self {
        let exit = match error.kind {
            copy::ErrorKind::Other => Exit::Failed,
            copy::ErrorKind::InvalidInput => Exit::Usage,
            copy::ErrorKind::NotFound => Exit::NotFound,
            copy::ErrorKind::Conflict => Exit::Conflict,
            copy::ErrorKind::Unavailable => Exit::Unavailable,
            copy::ErrorKind::Corrupt => Exit::DiskFailed,
            copy::ErrorKind::Interrupted => Exit::Interrupted,
            copy::ErrorKind::Stopped => Exit::Done,
        };
        let request = error.request_error.map_or_else(|| Self::new(exit, ""), |it| Self::from(*it));
        let failure =
            Self { exit, message: error.message, error_code: error.error_code, ..request };
        match error.hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::NoResponse;

    #[test]
    fn an_unreachable_cluster_is_reported_with_a_hint() {
        let error = Error::Unreachable { tried: "a:1".into(), why: "refused".to_owned().into() };
        let failure = Failure::from(error);
        assert_eq!((failure.exit, failure.outcome), (Exit::Unavailable, None));
        assert_eq!(failure.message, "no broker is reachable at a:1 (refused)");
        assert!(failure.hint.unwrap().contains("ottla demo"));
    }

    #[test]
    fn each_kind_of_wrong_broker_address_has_its_own_hint() {
        let exit_and_hint = |obstacle| {
            let reason = NoResponse {
                why: "why".to_owned(),
                obstacle: Some(obstacle),
                before: None,
                connect_error: None,
            };
            let failure =
                Failure::from(Error::Unreachable { tried: "a:1".to_owned(), why: reason });
            (failure.exit, failure.hint.unwrap())
        };
        for (obstacle, exit, expected_hint) in [
            (NoResponseCause::Certificate, Exit::Unavailable, "--ca"),
            (NoResponseCause::NotEncrypted, Exit::Unavailable, "http://"),
            (NoResponseCause::NotHttp, Exit::Unavailable, "9092"),
            (NoResponseCause::Silence, Exit::Unavailable, "--timeout"),
            (NoResponseCause::ReadablePassword, Exit::Usage, "https://"),
        ] {
            let (actual_exit, hint) = exit_and_hint(obstacle);
            assert_eq!(actual_exit, exit, "{obstacle:?}");
            assert!(hint.contains(expected_hint) && !hint.contains("ottla demo"), "{hint}");
        }
    }

    #[test]
    fn combined_failures_keep_both_messages_and_the_worst_exit_code() {
        let definite = Failure::new(Exit::Failed, "one");
        let mut unknown = Failure::new(Exit::Unavailable, "two").hint("look");
        unknown.outcome = Some(WriteOutcome::Unknown);
        let both = definite.and(unknown);
        assert_eq!((both.exit, both.message.as_str()), (Exit::Unavailable, "one\ntwo"));
        assert_eq!(
            (both.outcome, both.hint.as_deref()),
            (Some(WriteOutcome::Unknown), Some("look"))
        );
    }

    #[test]
    fn a_failed_request_is_reported_alike_in_copies_and_other_commands() {
        let lost = || Error::Lost("reset\nby peer".to_owned().into());
        let invalid = || Error::Invalid("no name".to_owned());
        let unreachable =
            Error::Unreachable { tried: "a:1".into(), why: "refused".to_owned().into() };
        for error in [lost(), invalid(), unreachable] {
            assert_eq!(Failure::from(copy::Error::from(error.clone())), Failure::from(error));
        }
        for status in 400..600 {
            let error = copy::Error::new(copy::ErrorKind::of_status(status), "");
            assert_eq!(Failure::from(error).exit, Exit::of_status(status));
        }
        let combined = copy::Error::from(invalid()).and(lost().into());
        assert_eq!(Failure::from(combined), Failure::from(invalid()).and(lost().into()));
    }

    #[test]
    fn a_closed_pipe_ends_quietly() {
        let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!((failure.exit, failure.message.as_str()), (Exit::Done, ""));
        let failure = Failure::from(io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(failure.exit, Exit::Failed);
    }
}
