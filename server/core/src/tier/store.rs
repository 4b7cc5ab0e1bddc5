//! The interface to the bucket or the shared directory that holds the objects.

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::ops::Range;

/// The result of a request to an [`ObjectStore`].
pub type StoreResult<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// A location that all brokers share. Paths are relative to it, with `/` between their parts.
///
/// A failed request may still take effect. Callers limit the duration of every request, and verify
/// what they read.
pub trait ObjectStore: Debug + Send + Sync {
    /// Writes an object atomically and durably.
    fn put<'a>(&'a self, path: &'a str, chunks: Vec<Bytes>) -> StoreResult<'a, ()>;

    /// Reads a range of bytes. Returns fewer, or none, if the object ends before the range does.
    fn get<'a>(&'a self, path: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes>;

    /// Returns the full path and the size of up to `count_max` objects below a directory, at any
    /// depth and in any order.
    fn list<'a>(
        &'a self,
        directory: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>>;

    /// Returns the first `count_max` objects directly in a directory whose paths sort after
    /// `after`, in that order.
    fn list_after<'a>(
        &'a self,
        directory: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> StoreResult<'a, Vec<(String, u64)>>;

    /// Returns the names of the directories that are directly in a directory.
    fn directories<'a>(&'a self, directory: &'a str) -> StoreResult<'a, Vec<String>>;

    /// Removes an object, if it exists.
    fn delete<'a>(&'a self, path: &'a str) -> StoreResult<'a, ()>;
}

/// The failure of a request to an [`ObjectStore`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has responded that the object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// Any other failure. Clients may see the text, so it contains no secrets.
    #[error("{0}")]
    Unavailable(String),
}

/// The reason why a part of an object cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error("the object is missing")]
    Missing,
    #[error("the object is damaged: {0}")]
    Damaged(String),
    /// The location has failed, which says nothing about the object.
    #[error("{0}")]
    Unavailable(String),
}

impl ObjectError {
    pub(crate) fn slow() -> Self {
        Self::Unavailable("the download has not finished yet".to_owned())
    }

    pub(crate) fn no_location() -> Self {
        Self::Unavailable("this node has no --tier-location".to_owned())
    }
}

/// The reason why evicted records cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TierReadError {
    #[error("{MESSAGE_PREFIX}{}", ObjectError::no_location())]
    NoLocation,
    #[error("{MESSAGE_PREFIX}no object has offset {offset}")]
    Unlisted { offset: u64 },
    #[error("{MESSAGE_PREFIX}cannot read offsets {} to {}: {reason}", offsets.start, offsets.end - 1)]
    Unreadable { offsets: Range<u64>, reason: String },
}

/// The start of each message about tiered storage that reaches a client.
pub const MESSAGE_PREFIX: &str = "tiered storage: ";
/// Begins the error of a broker that still uses the location, but could not after a restart.
pub const STALE_GENERATION: &str =
    "cannot replace the object `generation`, so a restart would stop tiering";

/// A broker's problem with the location.
///
/// Between brokers and in JSON, a problem is its text. [`STALE_GENERATION`] is therefore the tag of
/// its variant, and must not change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum LocationProblem {
    /// The described error stops all use of the location, and so explains other failures.
    #[error("{0}")]
    Unusable(String),
    /// The described error has failed the write of a generation.
    #[error("{STALE_GENERATION}: {0}")]
    StaleGeneration(String),
}

impl From<LocationProblem> for String {
    fn from(problem: LocationProblem) -> Self {
        problem.to_string()
    }
}

impl From<String> for LocationProblem {
    fn from(encoded: String) -> Self {
        match encoded.strip_prefix(STALE_GENERATION).and_then(|rest| rest.strip_prefix(": ")) {
            Some(error) => Self::StaleGeneration(error.to_owned()),
            None => Self::Unusable(encoded),
        }
    }
}
