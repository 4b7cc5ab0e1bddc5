//! The crate's error type.

use crate::limits::{DEFINITIONS_MAX, DEPTH_MAX, NAME_BYTES_MAX};
use std::fmt::Display;

/// The maximum length of a message, in characters. Parsers quote their input, which may be large.
const MESSAGE_CHARS_MAX: usize = 400;

/// The reason why a registry cannot be used or a record cannot be converted: one short line without
/// control characters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// Creates an error, for a program that supplies schemas itself.
    pub fn new(message: impl Display) -> Self {
        let printable = |char: char| if char.is_control() { ' ' } else { char };
        Self(message.to_string().chars().take(MESSAGE_CHARS_MAX).map(printable).collect())
    }

    pub(crate) fn too_deep() -> Self {
        Self::new(format_args!("the nesting exceeds the limit of {DEPTH_MAX} levels"))
    }

    pub(crate) fn too_many_definitions() -> Self {
        Self::new(format_args!(
            "it exceeds the limit of {DEFINITIONS_MAX} types, fields and symbols"
        ))
    }

    pub(crate) fn name_too_long() -> Self {
        Self::new(format_args!("a name exceeds the limit of {NAME_BYTES_MAX} bytes"))
    }
}
