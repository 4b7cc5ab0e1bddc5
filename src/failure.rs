//! Why a command did not do what was asked: one line for people, one object for scripts, one exit code.

use super::exit::Exit;
use client::producer::SendError;
use client::{Error, Obstacle};
use serde::Serialize;
use server::error::WriteOutcome;
use server::security::terminal::escape_line;
use std::io;

/// The end of a command that did not reach its goal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// What to leave the process with.
    #[serde(skip)]
    pub exit: Exit,
    /// What happened, naming the thing.
    pub message: String,
    /// What to try next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The server's code, if a server said it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<u32>,
    /// What became of a write, if it was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WriteOutcome>,
}

impl Failure {
    /// With its exit code and message.
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None, error_code: None, outcome: None }
    }

    /// With what to try next.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Both of them: a line each, and of a write the worst.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.message = format!("{}\n{}", self.message, other.message);
        if other.outcome == Some(WriteOutcome::Unknown) && self.outcome != other.outcome {
            (self.exit, self.outcome, self.hint) = (other.exit, other.outcome, other.hint);
        }
        self
    }

    /// Ctrl-C: says nothing, the user knows.
    pub fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "")
    }

    /// A file that cannot be used, and why.
    pub fn file(path: &std::path::Path, error: &io::Error) -> Self {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let exit = if is_missing { Exit::NotFound } else { Exit::Failed };
        Self::new(exit, format!("{}: {error}", path.display()))
    }
}

/// A failure of our own output. The reader of a pipe that has had enough is no failure: it ends the
/// command quietly, with success (`ottla consume t | head`).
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
        let mut failure = match &error {
            Error::NotSent(_) | Error::Lost(_) => Self::new(Exit::Unavailable, message),
            Error::Unreachable { why, .. } => {
                let is_refused_here = why.obstacle == Some(Obstacle::ReadablePassword);
                let exit = if is_refused_here { Exit::Usage } else { Exit::Unavailable };
                Self::new(exit, message).hint(way_around(why.obstacle))
            }
            Error::Refused { status, .. } => Self::new(Exit::of_status(*status), message),
            Error::Unreadable(_) => Self::new(Exit::Failed, message)
                .hint("is this address a broker's HTTP port, and of the same version?"),
            Error::Invalid(_) | Error::Closed => Self::new(Exit::Failed, message),
        };
        failure.error_code = error.code();
        // Certainty needs no word: what was refused was not done.
        let outcome = error.outcome();
        failure.outcome = (outcome == WriteOutcome::Unknown).then_some(outcome);
        failure
    }
}

/// What to do where no broker was reached.
fn way_around(obstacle: Option<Obstacle>) -> &'static str {
    match obstacle {
        None => "start a cluster with `ottla demo`, or name a broker with --server",
        Some(Obstacle::Certificate) => {
            "name the certificate of who vouches for the brokers with --ca (`ottla security init` makes it as ca.crt), and a \
             broker by a name that its own certificate has"
        }
        Some(Obstacle::NotEncrypted) => {
            "this broker does not encrypt: write http:// instead of https://, and leave --ca and OTTLA_CA away"
        }
        Some(Obstacle::NotHttp) => {
            "is that a broker's port for HTTP, 8080 unless told otherwise? 9092 is for clients of Kafka, 7001 for nodes"
        }
        Some(Obstacle::Silence) => {
            "`ottla cluster health` says what is wrong there; --timeout gives it more time"
        }
        Some(Obstacle::ReadablePassword) => {
            "write https:// in front of the broker; or http://, if everybody on the way may read the password"
        }
    }
}

/// A record that was not acknowledged, with what is known of it over all attempts.
impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let message = escape_line(&error.to_string()).into_owned();
        let mut failure = Self::from(error.error);
        (failure.message, failure.outcome) = (message, Some(error.outcome));
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::NoAnswer;

    #[test]
    fn a_cluster_that_is_not_there_is_told_with_what_to_do() {
        let error = Error::Unreachable { tried: "a:1".into(), why: "refused".to_owned().into() };
        let failure = Failure::from(error);
        assert_eq!((failure.exit, failure.outcome), (Exit::Unavailable, None));
        assert_eq!(failure.message, "no broker answers at a:1 (refused)");
        assert!(failure.hint.unwrap().contains("ottla demo"));
    }

    #[test]
    fn a_broker_that_was_named_wrongly_has_its_own_hint() {
        let told = |obstacle| {
            let why = NoAnswer { why: "why".to_owned(), obstacle: Some(obstacle), before: None };
            let failure = Failure::from(Error::Unreachable { tried: "a:1".to_owned(), why });
            (failure.exit, failure.hint.unwrap())
        };
        for (obstacle, exit, word) in [
            (Obstacle::Certificate, Exit::Unavailable, "--ca"),
            (Obstacle::NotEncrypted, Exit::Unavailable, "http://"),
            (Obstacle::NotHttp, Exit::Unavailable, "9092"),
            (Obstacle::Silence, Exit::Unavailable, "--timeout"),
            (Obstacle::ReadablePassword, Exit::Usage, "https://"),
        ] {
            let (left_with, hint) = told(obstacle);
            assert_eq!(left_with, exit, "{obstacle:?}");
            assert!(hint.contains(word) && !hint.contains("ottla demo"), "{hint}");
        }
    }

    #[test]
    fn of_two_failures_both_are_told_and_the_worst_counts() {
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
    fn a_closed_pipe_ends_quietly() {
        let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!((failure.exit, failure.message.as_str()), (Exit::Done, ""));
        let failure = Failure::from(io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(failure.exit, Exit::Failed);
    }
}
