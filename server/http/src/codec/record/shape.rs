//! The JSON schemas of records, for the OpenAPI description only. Parsing (`read.rs`) and rendering
//! (`write.rs`) do not use these types.
#![allow(dead_code, reason = "the fields are used only by the OpenAPI description")]

use crate::derives::ToSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Records to append. A fetched page is accepted unchanged; its fields other than `records` are
/// ignored.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Records {
    /// The records, in the order in which they are appended.
    #[schema(min_items = 1)]
    records: Vec<Record>,
}

/// A record to append.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    /// The key. A string is stored as UTF-8, and other JSON as its source text. If null or omitted,
    /// the record has no key.
    #[serde(default)]
    key: serde_json::Value,
    /// The value. A string is stored as UTF-8, and other JSON as its source text. If null or
    /// omitted, the record is a tombstone.
    #[serde(default)]
    value: serde_json::Value,
    /// The headers, in order; duplicate names are allowed. The short form `{"name": "value"}` is
    /// also accepted.
    #[serde(default)]
    #[schema(inline)]
    headers: Option<Headers>,
    /// Milliseconds since the Unix epoch, or an RFC 3339 string. Defaults to the time of arrival.
    #[serde(default)]
    #[schema(inline)]
    timestamp: Option<Timestamp>,
    /// The time before which no queue delivers the record, in the same forms. It is stored as the
    /// header `ottla-deliver-at`.
    #[serde(default)]
    #[schema(inline)]
    deliver_at: Option<Timestamp>,
    /// The target partition. By default it is derived from the key, and the records without a key
    /// share one partition.
    #[serde(default)]
    partition: Option<u32>,
    /// Set to `base64` if the key is a base64 string.
    #[serde(default)]
    key_encoding: Option<Encoding>,
    /// Set to `base64` if the value is a base64 string, or to `json` to store a JSON string or null
    /// as its source text.
    #[serde(default)]
    value_encoding: Option<ValueEncoding>,
    /// With the encoding `json`, the text to store in place of `value`, provided that it is the
    /// same JSON.
    #[serde(default)]
    value_source: Option<String>,
    /// Without a `key`, the JSON that the node encodes as the key. Otherwise it is ignored.
    #[serde(default)]
    key_schema: Option<SchemaEncoding>,
    /// Without a `value`, the JSON that the node encodes as the value. Otherwise it is ignored.
    #[serde(default)]
    value_schema: Option<SchemaEncoding>,
    /// The target topic, which a transaction requires. A produce request ignores it, so that a
    /// fetched record can be produced again unchanged.
    #[serde(default)]
    topic: Option<String>,
    /// Only in a transaction: the version that the key must have, or `*` if it must have a value.
    #[serde(default)]
    #[schema(nullable = false)]
    if_match: Option<String>,
    /// Only in a transaction: `*` if the key must have no value.
    #[serde(default)]
    #[schema(nullable = false)]
    if_none_match: Option<String>,
    /// Ignored, so that a fetched record can be produced again unchanged.
    #[serde(default)]
    offset: Option<u64>,
    /// Ignored, so that a record from a queue can be produced again unchanged.
    #[serde(default)]
    receipt: Option<String>,
    /// Ignored, like `receipt`.
    #[serde(default)]
    delivery_count: Option<u32>,
    /// Ignored, like `receipt`.
    #[serde(default)]
    locked_until: Option<i64>,
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Headers {
    List(Vec<Header>),
    ByName(BTreeMap<String, Option<String>>),
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Timestamp {
    Milliseconds(i64),
    Text(String),
}

/// A key or value to encode with a schema of the built-in registry.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct SchemaEncoding {
    /// The id of the schema as a number, or its GUID as a string. Without it, `subject` and
    /// `version` select one.
    id: Option<serde_json::Value>,
    /// The subject. Defaults to `TOPIC-key` or `TOPIC-value`.
    subject: Option<String>,
    /// The version of the subject. Defaults to the latest.
    version: Option<i32>,
    /// The full name of the Protobuf message. Defaults to the first of the schema.
    message: Option<String>,
    /// The key or value, in the form that `decode=schema` returns.
    decoded: Option<serde_json::Value>,
}

/// Raw bytes.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
pub(crate) struct Binary(Vec<u8>);

/// A record's header.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Header {
    /// The name of the header.
    name: String,
    /// The value of the header.
    value: Option<String>,
    /// Set to `base64` if the value is a base64 string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

/// The encoding of bytes as a JSON string.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    /// The bytes are the string's UTF-8 text.
    Utf8,
    /// The bytes are the base64-decoded string.
    Base64,
}

/// The encoding of a record's value.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ValueEncoding {
    /// The bytes are the string's UTF-8 text.
    Utf8,
    /// The bytes are the base64-decoded string.
    Base64,
    /// The bytes are the source text of the JSON, even if it is a string or null.
    Json,
}

/// The result of a produce request.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct Offsets {
    /// The offset or error of each record, in request order. Errors occur only with an error
    /// status.
    offsets: Vec<OffsetOrError>,
}

/// The offset at which a record was appended, or the reason why it failed.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct OffsetOrError {
    /// The partition of the record.
    partition: u32,
    /// The record's offset; null with `acks=none` or on an error.
    offset: Option<u64>,
    /// For a pre-built batch, the number of records in it. `offset` is then the offset of its first
    /// record.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    records: Option<u32>,
    /// True if the record had already been appended by the same producer or with the same
    /// idempotency key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    duplicate: Option<bool>,
    /// The error code, if the record failed. Same as in an error response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    error_code: Option<u32>,
    /// The error message, if the record failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<String>,
    /// Whether a retry can succeed, if the record failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    retriable: Option<bool>,
    /// Whether the failed record was definitely not appended or its outcome is unknown. Same as in
    /// an error response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    outcome: Option<String>,
}

/// Records of a partition, in order.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct Page {
    /// The records of this page.
    records: Vec<Fetched>,
    /// The offset at which to start the next fetch.
    next_offset: u64,
    /// The offset after the last committed record.
    high_watermark: u64,
    /// The first offset that can be read.
    log_start_offset: u64,
    /// The first offset of the oldest open transaction, or else the high watermark.
    last_stable_offset: u64,
}

/// Records of several partitions, in order within each partition.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct TopicPage {
    /// The records of this page.
    records: Vec<Fetched>,
    /// The offsets or the error of each partition.
    partitions: Vec<PartitionPage>,
}

/// The offsets of a partition after a fetch, or its error.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct PartitionPage {
    /// The number of the partition.
    partition: u32,
    /// The offset at which to start the next fetch.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    next_offset: Option<u64>,
    /// The offset after the last committed record.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    high_watermark: Option<u64>,
    /// The first offset that can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    log_start_offset: Option<u64>,
    /// The first offset of the oldest open transaction, or else the high watermark.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    last_stable_offset: Option<u64>,
    /// The error code, if the partition could not be read. Same as in an error response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    error_code: Option<u32>,
    /// The error message, if the partition could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<String>,
}

/// A fetched record.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct Fetched {
    /// The partition of the record.
    partition: u32,
    /// The offset of the record.
    offset: u64,
    /// Milliseconds since the Unix epoch.
    timestamp: i64,
    /// The key as text, or as base64 if `key_encoding` is `base64`.
    key: Option<String>,
    /// The encoding of the key. Present only if the key is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_encoding: Option<Encoding>,
    /// Any JSON if `value_encoding` is `json`, which needs `decode=json`. Otherwise a string, which
    /// is base64 if `value_encoding` is `base64`, or null for a tombstone.
    value: serde_json::Value,
    /// The encoding of the value: `base64` if it is not valid UTF-8, or `json` (only with
    /// `decode=json`). Omitted for text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_encoding: Option<ValueEncoding>,
    /// The stored text of a `json` value, if it differs from `value` in whitespace or escapes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_source: Option<String>,
    /// The decoded key. Present only with `decode=schema`, for a key in the wire format of a schema
    /// registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_schema: Option<SchemaDecoding>,
    /// The decoded value. Present only with `decode=schema`, for a value in the wire format of a
    /// schema registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_schema: Option<SchemaDecoding>,
    /// The record's headers. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header>,
}

/// A key or value that was decoded with its schema, or the reason why that failed.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct SchemaDecoding {
    /// The id of the schema as a number, or its GUID as a string.
    id: serde_json::Value,
    /// The format of the schema: `avro`, `protobuf` or `json`. Omitted on an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    format: Option<String>,
    /// For Protobuf, the full name of the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<String>,
    /// The key or value as JSON. Omitted on an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<serde_json::Value>,
    /// The reason why the key or value could not be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    error: Option<String>,
}

/// A fetched record with its topic.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct TopicRecord {
    /// The topic of the record.
    topic: String,
    /// The other fields of the record.
    #[serde(flatten)]
    record: Fetched,
}

/// Records to append, in the REST Proxy v2 format.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct V2Records {
    /// The records, in the order in which they are appended.
    #[schema(min_items = 1)]
    records: Vec<V2Record>,
    /// For the formats with schemas: the schema of the keys, which is registered under `TOPIC-key`.
    key_schema: Option<String>,
    /// The id of the keys' schema, in place of `key_schema`.
    key_schema_id: Option<i32>,
    /// For the formats with schemas: the schema of the values, which is registered under
    /// `TOPIC-value`.
    value_schema: Option<String>,
    /// The id of the values' schema, in place of `value_schema`.
    value_schema_id: Option<i32>,
}

/// A record in the REST Proxy v2 format. Depending on the content type, its key and value are JSON,
/// base64 strings (binary) or plain strings (text).
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct V2Record {
    /// The key of the record.
    #[serde(default)]
    key: serde_json::Value,
    /// The value of the record.
    #[serde(default)]
    value: serde_json::Value,
    /// The target partition. By default it is derived from the key, and the records without a key
    /// share one partition.
    #[serde(default)]
    partition: Option<u32>,
    /// The headers, in order; duplicate names are allowed.
    #[serde(default)]
    headers: Vec<V2Header>,
    /// Milliseconds since the Unix epoch, or an RFC 3339 string. Defaults to the time of arrival.
    #[serde(default)]
    #[schema(inline)]
    timestamp: Option<Timestamp>,
    /// Overrides the content type's encoding of the key: the string is stored as its text (`utf8`)
    /// or decoded (`base64`).
    #[serde(default)]
    key_encoding: Option<Encoding>,
    /// Overrides the content type's encoding of the value: the string is stored as its text
    /// (`utf8`) or decoded (`base64`).
    #[serde(default)]
    value_encoding: Option<Encoding>,
    /// Ignored, so that a fetched record can be produced again unchanged.
    #[serde(default)]
    topic: Option<String>,
    /// Ignored, so that a fetched record can be produced again unchanged.
    #[serde(default)]
    offset: Option<u64>,
}

/// A record's header, in the format of Karapace and the Strimzi bridge.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct V2Header {
    /// The name of the header.
    key: String,
    /// The value of the header, as a base64 string.
    value: Option<String>,
}

/// A fetched record in the REST Proxy v2 format, extended with the timestamp and headers.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct V2Fetched {
    /// The topic of the record.
    topic: String,
    /// The key: JSON, or a string with the binary and text content types.
    key: serde_json::Value,
    /// Present only if the key does not fit the content type: `utf8` if it is text but not JSON,
    /// `base64` if it is not valid text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_encoding: Option<Encoding>,
    /// The value: JSON, or a string with the binary and text content types.
    value: serde_json::Value,
    /// Present only if the value does not fit the content type: `utf8` if it is text but not JSON,
    /// `base64` if it is not valid text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_encoding: Option<Encoding>,
    /// The partition of the record.
    partition: u32,
    /// The offset of the record.
    offset: u64,
    /// Milliseconds since the Unix epoch.
    timestamp: i64,
    /// The record's headers. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<V2Header>,
}

/// The result of a REST Proxy v2 produce request. The status is 200 even if every record failed.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct V2Offsets {
    /// The offset or error of each record, in request order.
    offsets: Vec<V2Offset>,
    /// The id of the keys' schema, if the request has one.
    key_schema_id: Option<i32>,
    /// The id of the values' schema, if the request has one.
    value_schema_id: Option<i32>,
}

/// The offset at which a record was appended, or the reason why it failed.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct V2Offset {
    /// The partition of the record.
    partition: u32,
    /// The offset of the record, if it was appended.
    offset: Option<u64>,
    /// The error code, if the record failed: 50003 if it is retriable, otherwise 50002.
    error_code: Option<u32>,
    /// The error message, if the record failed.
    error: Option<String>,
}
