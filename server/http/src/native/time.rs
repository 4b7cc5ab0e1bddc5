//! A point in time in a request body.

use crate::derives::ToSchema;
use protocol::timestamp;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};

/// A time as a number or as text.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub(super) enum Time {
    /// Milliseconds since the Unix epoch.
    Ms(i64),
    /// An RFC 3339 timestamp.
    Text(String),
}

impl Time {
    /// Returns the milliseconds since the Unix epoch. Rejects a number that has another unit.
    pub(super) fn to_millis(&self) -> Result<i64, Error> {
        let millis = match self {
            Self::Ms(ms) => {
                timestamp::check_millis(*ms).map_err(|reason| format!("timestamp {ms}: {reason}"))
            }
            Self::Text(text) => {
                timestamp::parse(text).map_err(|reason| format!("timestamp {text:?}: {reason}"))
            }
        };
        millis.map_err(|message| Error::new(ErrorKind::InvalidRequest, message))
    }
}
