//! Compatibility levels and modes, which are set for a subject or for the whole registry.

use super::error::{RegistryError, RegistryErrorCode};
use serde::{Deserialize, Serialize};

/// The earlier versions that a new schema is compared with, and in which direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

/// The changes that a subject accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// As the global mode, this overrides the modes of the subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// The caller chooses ids and versions, and compatibility is not checked.
    Import,
}

/// The settings of a subject or of the registry. A subject inherits those that it does not set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub level: Option<Level>,
    /// Whether every registration behaves as with `normalize=true`.
    pub normalize: Option<bool>,
}

impl Level {
    /// Parses the name of a level, in any case.
    pub fn parse(name: &str) -> Result<Self, RegistryError> {
        serde_json::from_value(name.to_ascii_uppercase().into()).map_err(|_unknown| {
            RegistryErrorCode::InvalidLevel.with(
                "Invalid compatibility level: expected NONE, BACKWARD, FORWARD, FULL, \
                 BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE or FULL_TRANSITIVE",
            )
        })
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Returns whether the new schema must read the data of earlier ones.
    pub(super) const fn is_backward(self) -> bool {
        matches!(
            self,
            Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive
        )
    }

    /// Returns whether earlier schemas must read the data of the new one.
    pub(super) const fn is_forward(self) -> bool {
        matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive)
    }

    pub(super) const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

impl Mode {
    /// Parses the name of a mode, in any case.
    pub fn parse(name: &str) -> Result<Self, RegistryError> {
        serde_json::from_value(name.to_ascii_uppercase().into()).map_err(|_unknown| {
            RegistryErrorCode::InvalidMode
                .with("Invalid mode: expected READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")
        })
    }
}

impl Config {
    /// Fills the settings that are not set from `fallback`.
    pub(super) fn or(self, fallback: Self) -> Self {
        Self {
            level: self.level.or(fallback.level),
            normalize: self.normalize.or(fallback.normalize),
        }
    }
}
