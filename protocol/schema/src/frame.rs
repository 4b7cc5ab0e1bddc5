//! The registry's wire format.
//!
//! | bytes | meaning |
//! |---|---|
//! | `00`, 4 bytes | a schema id, big-endian |
//! | `01`, 16 bytes | a schema GUID |
//!
//! These bytes precede the payload, or are the value of a record header. For Protobuf, the message
//! indexes follow them.

use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

/// The record header that can hold the schema id of the key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that can hold the schema id of the value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// Registries assign ids in sequence, so an id above this one is probably part of unrelated binary
/// data.
const LIKELY_ID_MAX: i32 = 1 << 24;

/// The identifier of a schema in a registry. In JSON it is a number or a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum SchemaId {
    /// An id that the registry assigned.
    Number(i32),
    /// A globally unique id.
    Guid(Uuid),
}

/// A key or value in the registry's wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The schema that the payload was written with.
    pub id: SchemaId,
    /// The bytes after the id, if the id came from a header.
    pub(crate) header_rest: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses a key or value, given the value of its [`KEY_HEADER`] or [`VALUE_HEADER`]. Returns
    /// `None` if neither starts with a schema id.
    pub fn parse(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        match header.and_then(split_id) {
            Some((id, rest)) => Some(Self { id, header_rest: Some(rest), payload: bytes }),
            None => split_id(bytes).map(|(id, payload)| Self { id, header_rest: None, payload }),
        }
    }

    /// Returns false if the id is of a kind that random bytes produce and serializers rarely do.
    pub(crate) fn is_likely(&self) -> bool {
        self.header_rest.is_some() || matches!(self.id, SchemaId::Number(..=LIKELY_ID_MAX))
    }
}

fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            // Ids start at 1. A small big-endian 64-bit integer, which is a common key, would read
            // as id 0.
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Number(id), rest))
        }
        (1, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}
