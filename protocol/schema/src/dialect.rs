//! The two JSON forms of a record.

/// A mapping between records and JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The form that `docs/reference/schema-registry.md` describes.
    Native,
    /// Avro's JSON encoding and Protobuf's JSON mapping, which REST Proxy uses.
    Standard,
}
