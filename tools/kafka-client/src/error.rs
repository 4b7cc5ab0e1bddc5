//! The errors of this crate.

use std::fmt;

/// A failure to read the settings or to get a response. `Display` shows the message without the
/// hint.
#[derive(Debug, Clone)]
pub struct Error {
    /// The category, which tells whether a retry can help.
    pub kind: ErrorKind,
    /// The error message, with the address or the file.
    pub message: String,
    /// How the user can proceed.
    pub hint: Option<String>,
}

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The settings are invalid, or do not match the listener.
    Config,
    /// The peer cannot be reached or did not respond. This is the only kind that is worth a retry.
    Unavailable,
    /// One side rejected the credentials or the certificate of the other.
    Authentication,
    /// The API is not read-only, or the broker has no suitable version of it.
    Unsupported,
    /// A response is malformed or too large.
    Protocol,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None }
    }

    pub(crate) fn config(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    pub(crate) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Prefixes the message with the address, file or setting that it is about.
    pub(crate) fn about(self, subject: impl fmt::Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
