//! The errors of a storage location.

use std::io;
use std::path::Path;

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The location or the endpoint is invalid.
    InvalidInput,
    /// The file, directory or bucket does not exist.
    NotFound,
    /// The service did not respond in time.
    Unavailable,
    /// The object is in an archive storage class, and must be retrieved before it can be read.
    Archived,
    /// The credentials do not permit the request.
    Denied,
    /// Any other failure.
    Other,
}

/// A failure to open or to access a location.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The message, which names the affected object.
    pub message: String,
    /// A suggestion for what to try next.
    pub hint: Option<String>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None }
    }

    /// Adds a suggestion for what to try next.
    #[must_use]
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Returns the message and the hint on one line.
    pub fn message_and_hint(&self) -> String {
        match &self.hint {
            Some(hint) => format!("{}; {hint}", self.message),
            None => self.message.clone(),
        }
    }

    /// Returns the error for a failed operation on a local path.
    pub(crate) fn file(path: &Path, error: &io::Error) -> Self {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        let kind = if is_missing { ErrorKind::NotFound } else { ErrorKind::Other };
        Self::new(kind, format!("{}: {error}", path.display()))
    }
}
