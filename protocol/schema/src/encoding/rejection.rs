//! The reason why a value cannot be encoded, and its place in the record.

use crate::error::Error;
use std::fmt::Display;

/// The maximum length of the path in a message, which leaves room for the reason.
const PATH_CHARS_MAX: usize = 160;

/// An error that collects its path while it is returned through the enclosing values.
#[derive(Debug)]
pub(crate) struct Rejection {
    reason: String,
    /// The steps to the value, innermost first.
    path: Vec<String>,
    is_limit: bool,
}

impl Rejection {
    pub(crate) fn new(reason: impl Display) -> Self {
        Self { reason: reason.to_string(), path: Vec::new(), is_limit: false }
    }

    /// Reports an exceeded limit. It concerns the whole record, so no other reading of the value is
    /// tried.
    pub(crate) fn limit(reason: impl Display) -> Self {
        Self { is_limit: true, ..Self::new(reason) }
    }

    pub(crate) fn expected(what: impl Display, found: &impl Display) -> Self {
        Self::new(format_args!("expected {what}, found {found}"))
    }

    pub(crate) fn in_field(mut self, name: &str) -> Self {
        self.path.push(format!(".{name:.PATH_CHARS_MAX$}"));
        self
    }

    pub(crate) fn in_element(mut self, index: usize) -> Self {
        self.path.push(format!("[{index}]"));
        self
    }

    pub(crate) const fn is_limit(&self) -> bool {
        self.is_limit
    }

    pub(crate) const fn depth(&self) -> usize {
        self.path.len()
    }
}

impl From<Rejection> for Error {
    fn from(Rejection { reason, path, is_limit }: Rejection) -> Self {
        if is_limit || path.is_empty() {
            return Self::new(reason);
        }
        let path: String = path.into_iter().rev().collect();
        let excess = path.chars().count().saturating_sub(PATH_CHARS_MAX);
        let start = if excess == 0 { '$' } else { '…' };
        let end: String = path.chars().skip(excess).collect();
        Self::new(format_args!("{start}{end}: {reason}"))
    }
}
