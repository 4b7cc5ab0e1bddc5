//! The two JSON forms of a record.

/// A mapping between records and JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The form that `docs/develop/schemas.md` describes.
    Native,
    /// Avro's JSON encoding and Protobuf's JSON mapping, which REST Proxy uses.
    Standard,
}
