//! The errors of the registry, with the codes of Confluent's API. Clients match some of the
//! messages too.

use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// The reason for a refusal. Brokers exchange the variants by number, so add new ones at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryErrorCode {
    SubjectNotFound,
    VersionNotFound,
    SchemaNotFound,
    SubjectSoftDeleted,
    SubjectNotSoftDeleted,
    VersionSoftDeleted,
    VersionNotSoftDeleted,
    LevelNotSet,
    ModeNotSet,
    Incompatible,
    InvalidSchema,
    InvalidVersion,
    InvalidLevel,
    InvalidMode,
    NotPermitted,
    Referenced,
    InvalidSubject,
}

/// The failure of a request to the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistryError {
    /// The registry's rules refuse the request, which has changed nothing.
    Refused(RegistryErrorCode, String),
    /// The cluster did not serve the request.
    Cluster(Error),
}

impl RegistryErrorCode {
    /// Returns the HTTP status and the `error_code`.
    pub const fn numbers(self) -> (u16, u32) {
        match self {
            Self::SubjectNotFound => (404, 40401),
            Self::VersionNotFound => (404, 40402),
            Self::SchemaNotFound => (404, 40403),
            Self::SubjectSoftDeleted => (404, 40404),
            Self::SubjectNotSoftDeleted => (404, 40405),
            Self::VersionSoftDeleted => (404, 40406),
            Self::VersionNotSoftDeleted => (404, 40407),
            Self::LevelNotSet => (404, 40408),
            Self::ModeNotSet => (404, 40409),
            Self::Incompatible => (409, 409),
            Self::InvalidSchema => (422, 42201),
            Self::InvalidVersion => (422, 42202),
            Self::InvalidLevel => (422, 42203),
            Self::InvalidMode => (422, 42204),
            Self::NotPermitted => (422, 42205),
            Self::Referenced => (422, 42206),
            Self::InvalidSubject => (422, 42208),
        }
    }

    /// Returns a refusal with this code.
    pub fn with(self, message: impl Into<String>) -> RegistryError {
        RegistryError::Refused(self, message.into())
    }
}

impl RegistryError {
    pub fn invalid_schema(reason: impl Display) -> Self {
        RegistryErrorCode::InvalidSchema.with(format!("Invalid schema: {reason}"))
    }

    pub fn subject_not_found(subject: &str) -> Self {
        RegistryErrorCode::SubjectNotFound.with(format!("Subject '{subject}' not found."))
    }

    pub fn schema_not_found(id: impl Display) -> Self {
        RegistryErrorCode::SchemaNotFound.with(format!("Schema {id} not found"))
    }
}

impl From<Error> for RegistryError {
    fn from(error: Error) -> Self {
        Self::Cluster(error)
    }
}

/// Outside the registry's own routes, a refusal means that a record cannot be converted with the
/// schema that it names.
impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Refused(_, message) => Self::new(ErrorKind::NotConvertible, message),
            RegistryError::Cluster(error) => error,
        }
    }
}
