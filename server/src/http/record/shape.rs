//! The shapes of records in JSON, for the API's description. They are documentation only: reading and writing do not
//! use them (`read.rs`, `write.rs`).
#![allow(dead_code, reason = "their fields are read by the API's description alone")]

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Records to append. A page that was read is taken as it is: what stands beside its records is passed over.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct Records {
    /// The records, in the order in which they are appended.
    #[schema(min_items = 1)]
    records: Vec<Record>,
}

/// A record to append.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct Record {
    /// A string is stored as its UTF-8 text, other JSON as its own text; `null` or nothing is no key.
    #[serde(default)]
    key: serde_json::Value,
    /// Like the key; `null` or nothing is a tombstone.
    #[serde(default)]
    value: serde_json::Value,
    /// In order, duplicates allowed; also as `{"name": "value"}`.
    #[serde(default)]
    headers: Vec<Header>,
    /// Milliseconds since the Unix epoch, or an RFC 3339 string; the time of arrival if missing.
    #[serde(default)]
    timestamp: Option<i64>,
    /// Where it goes; if missing, to the partition of its key, or together with the others that have no key.
    #[serde(default)]
    partition: Option<u32>,
    /// `base64`: the key is a base64 string of its bytes.
    #[serde(default)]
    key_encoding: Option<Encoding>,
    /// `base64`: the value is a base64 string of its bytes.
    #[serde(default)]
    value_encoding: Option<Encoding>,
    /// Passed over: where a record was read.
    #[serde(default)]
    topic: Option<String>,
    /// Passed over: where a record was read.
    #[serde(default)]
    offset: Option<u64>,
}

/// A record's header.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct Header {
    /// The name of the header.
    name: String,
    /// The value of the header.
    value: Option<String>,
    /// `base64`: the value is a base64 string of its bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
}

/// How a string stands for bytes.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    /// As its text.
    Utf8,
    /// As what it decodes to.
    Base64,
}

/// What became of each record, in the order of the request.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct Offsets {
    /// An offset, or an error (with status 207).
    offsets: Vec<OffsetOrError>,
}

/// Where a record went, or why it did not.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct OffsetOrError {
    /// The partition of the record.
    partition: u32,
    /// Its offset; null if the acknowledgement was not waited for, or with an error.
    offset: Option<u64>,
    /// Of a ready-made batch: how many records it has; `offset` is its first one's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    records: Option<u32>,
    /// True if it was there already: its producer, or who has its key, sent it before.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    duplicate: Option<bool>,
    /// As in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    error_code: Option<u32>,
    /// As in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<String>,
    /// As in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    retriable: Option<bool>,
    /// As in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    outcome: Option<String>,
}

/// Records of a partition, in order.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct Page {
    /// The records of this page.
    records: Vec<Fetched>,
    /// Where the next fetch begins.
    next_offset: u64,
    /// The offset after the last committed record.
    high_watermark: u64,
    /// The first offset that can be read.
    log_start_offset: u64,
}

/// Records of several partitions, in order within each.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct TopicPage {
    /// The records of this page.
    records: Vec<Fetched>,
    /// Where each partition stands.
    partitions: Vec<PartitionPage>,
}

/// Where a partition stands after a fetch.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct PartitionPage {
    /// The number of the partition.
    partition: u32,
    /// Where the next fetch begins.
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
    /// Why it could not be read, as in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    error_code: Option<u32>,
    /// As in an error's answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    message: Option<String>,
}

/// A record that was read.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct Fetched {
    /// The partition that the record went to.
    partition: u32,
    /// The offset of the record.
    offset: u64,
    /// Milliseconds since the Unix epoch.
    timestamp: i64,
    /// Text; base64 if `key_encoding` says so.
    key: Option<String>,
    /// Only if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_encoding: Option<Encoding>,
    /// Text; base64 if `value_encoding` says so.
    value: Option<String>,
    /// Only if the value is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_encoding: Option<Encoding>,
    /// Only if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header>,
}

/// A record that was read, of one of several topics.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct TopicRecord {
    /// The topic of the record.
    topic: String,
    /// The rest of it.
    #[serde(flatten)]
    record: Fetched,
}

/// Records to append, as REST Proxy v2 has them.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct V2Records {
    /// The records, in the order in which they are appended.
    #[schema(min_items = 1)]
    records: Vec<V2Record>,
}

/// A record as REST Proxy v2 has it: JSON, base64 strings in the binary type, plain ones in the text type.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct V2Record {
    /// The key of the record.
    #[serde(default)]
    key: serde_json::Value,
    /// The value of the record.
    #[serde(default)]
    value: serde_json::Value,
    /// Where it goes; if missing, to the partition of its key, or together with the others that have no key.
    #[serde(default)]
    partition: Option<u32>,
    /// In order, duplicates allowed.
    #[serde(default)]
    headers: Vec<V2Header>,
    /// Milliseconds since the Unix epoch, or an RFC 3339 string; the time of arrival if missing.
    #[serde(default)]
    timestamp: Option<i64>,
    /// The key is a string that stands for its text (`utf8`) or for what it decodes to (`base64`), whatever the
    /// type says.
    #[serde(default)]
    key_encoding: Option<Encoding>,
    /// Like that of the key.
    #[serde(default)]
    value_encoding: Option<Encoding>,
    /// Passed over: where a record was read.
    #[serde(default)]
    topic: Option<String>,
    /// Passed over: where a record was read.
    #[serde(default)]
    offset: Option<u64>,
}

/// A record's header, as Karapace and the Strimzi bridge have it.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct V2Header {
    /// The name of the header.
    key: String,
    /// Its value, as a base64 string.
    value: Option<String>,
}

/// A record that was read, as REST Proxy v2 has it, with the timestamp and the headers that it lacks.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct V2Fetched {
    /// The topic of the record.
    topic: String,
    /// JSON, or a string in the binary and the text type.
    key: serde_json::Value,
    /// Only if the key is not what the type says: `utf8` if the string is its text, which is no JSON, `base64`
    /// if it is no text either.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_encoding: Option<Encoding>,
    /// Like the key.
    value: serde_json::Value,
    /// Like that of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    value_encoding: Option<Encoding>,
    /// The partition of the record.
    partition: u32,
    /// The offset of the record.
    offset: u64,
    /// Milliseconds since the Unix epoch.
    timestamp: i64,
    /// Only if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<V2Header>,
}

/// What became of each record, as REST Proxy v2 has it: the status is 200 even if all failed.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct V2Offsets {
    /// In the order of the request.
    offsets: Vec<V2Offset>,
    /// Always null: there is no schema registry.
    key_schema_id: Option<i32>,
    /// Always null: there is no schema registry.
    value_schema_id: Option<i32>,
}

/// Where a record went, or why it did not.
#[derive(Serialize, Deserialize, ToSchema)]
pub(in crate::http) struct V2Offset {
    /// The partition that the record went to.
    partition: u32,
    /// The offset of the record, if it was appended.
    offset: Option<u64>,
    /// 50003 if a retry can help, else 50002.
    error_code: Option<u32>,
    /// What went wrong.
    error: Option<String>,
}
