//! Records in REST Proxy v3: the request document that appends a record, and the response document
//! that reports the result.

use super::entry_data::{DataSummary, EntryData};
use crate::codec::record::{BASE64, HEADERS_MAX, Headers, IncomingRecord};
use crate::derives::ToSchema;
use crate::records::{Encoder, push_encoded};
use base64::Engine;
use protocol::timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server_broker::Append;
use server_core::error::{Error, ErrorKind};
use server_core::strict_json;
use std::borrow::Cow;

/// A record to append.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Entry {
    /// The id under which the record's result is reported. Required and unique in a batch request.
    #[schema(max_length = 80)]
    pub(super) id: Option<String>,
    /// The target partition. By default it is derived from the key, or chosen round-robin without a
    /// key.
    partition_id: Option<u32>,
    /// The headers, in order; duplicate names are allowed.
    #[serde(deserialize_with = "strict_json::at_most::<HEADERS_MAX, _, _>")]
    headers: Vec<EntryHeader>,
    /// The key of the record.
    key: Option<EntryData>,
    /// The value of the record. If omitted, the record is a tombstone.
    value: Option<EntryData>,
    /// An RFC 3339 timestamp, or milliseconds since the Unix epoch. Defaults to the time of
    /// arrival.
    #[schema(value_type = Option<String>, example = "2026-11-21T08:00:00Z")]
    timestamp: Option<Value>,
    /// The resolved timestamp and sizes, set once the record is accepted.
    #[serde(skip)]
    taken: AcceptedRecord,
}

/// The timestamp and the key and value sizes of an accepted record.
#[derive(Debug, Default, Clone, Copy)]
struct AcceptedRecord {
    timestamp: i64,
    key_bytes: usize,
    value_bytes: usize,
}

/// A record's header.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct EntryHeader {
    name: String,
    /// The value in base64.
    #[serde(default)]
    value: Option<String>,
}

/// The result document for one record.
#[derive(Serialize)]
pub(super) struct RecordDeliveryReport<'a> {
    /// The id of the entry, in the response to a batch request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    error_code: u16,
    #[serde(flatten)]
    outcome: Outcome<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Outcome<'a> {
    Appended {
        cluster_id: &'a str,
        topic_name: &'a str,
        partition_id: u32,
        offset: Option<u64>,
        timestamp: Option<String>,
        key: Option<DataSummary>,
        value: Option<DataSummary>,
    },
    Failed {
        message: String,
    },
}

impl Entry {
    /// Finds the schemas of the key and the value.
    pub(super) async fn resolve(
        &mut self,
        encoder: &mut Encoder<'_>,
        topic: &str,
    ) -> Result<(), Error> {
        if let Some(key) = &mut self.key {
            key.resolve(encoder, topic, "key").await?;
        }
        if let Some(value) = &mut self.value {
            value.resolve(encoder, topic, "value").await?;
        }
        Ok(())
    }

    /// Adds the record to an append. A record without a timestamp gets `now_ms`.
    pub(super) fn push_into(
        &mut self,
        append: &mut Append<'_>,
        encoder: &mut Encoder<'_>,
        now_ms: i64,
        depth_max: usize,
    ) -> Result<(), Error> {
        let mut headers = Headers::new();
        for EntryHeader { name, value } in &self.headers {
            let value = value.as_deref().map(|text| BASE64.decode(text)).transpose();
            let value = value.map_err(|error| {
                let message = format!("header {name:?} is not base64: {error}");
                Error::new(ErrorKind::NotConvertible, message)
            })?;
            headers.push(Cow::Borrowed(name), value.map(Cow::Owned));
        }
        let timestamp = match &self.timestamp {
            None | Some(Value::Null) => now_ms,
            Some(raw) => {
                let text = raw.as_str().map_or_else(|| raw.to_string(), str::to_owned);
                timestamp::parse_exact(&text).map_err(|reason| {
                    Error::new(ErrorKind::InvalidRequest, format!("timestamp {raw}: {reason}"))
                })?
            }
        };
        let mut to_bytes = |data: &Option<EntryData>, field| match data {
            Some(data) => data.to_bytes(encoder, field, depth_max),
            None => Ok(None),
        };
        let key = to_bytes(&self.key, "key")?;
        let value = to_bytes(&self.value, "value")?;
        let record = IncomingRecord {
            topic: None,
            partition: self.partition_id,
            timestamp: Some(timestamp),
            deliver_at: None,
            expected: None,
            key: key.as_deref(),
            has_json_key: self.key.as_ref().is_some_and(EntryData::is_plain_json),
            value: value.as_deref(),
            decoded_key: None,
            decoded_value: None,
            headers: &headers,
        };
        let encoded_key =
            record.key.filter(|_| self.key.as_ref().is_some_and(EntryData::has_schema));
        let encoded_value =
            record.value.filter(|_| self.value.as_ref().is_some_and(EntryData::has_schema));
        push_encoded(&record, encoded_key, encoded_value, append)?;
        let size = |decode: Option<Vec<u8>>| decode.map_or(0, |decode| decode.len());
        self.taken = AcceptedRecord { timestamp, key_bytes: size(key), value_bytes: size(value) };
        Ok(())
    }
}

impl<'a> RecordDeliveryReport<'a> {
    /// Creates the report for a record that was appended.
    pub(super) fn appended(
        cluster_id: &'a str,
        topic_name: &'a str,
        entry: &Entry,
        partition_id: u32,
        offset: Option<u64>,
    ) -> Self {
        let AcceptedRecord { timestamp, key_bytes, value_bytes } = entry.taken;
        let outcome = Outcome::Appended {
            cluster_id,
            topic_name,
            partition_id,
            offset,
            timestamp: timestamp::format(timestamp),
            key: entry.key.as_ref().map(|key| key.summary(key_bytes)),
            value: entry.value.as_ref().map(|value| value.summary(value_bytes)),
        };
        Self { id: None, error_code: 200, outcome }
    }

    /// Creates the report for a record that failed or whose outcome is unknown.
    pub(super) fn failed(error: &Error) -> Self {
        let outcome = Outcome::Failed { message: error.message.clone() };
        Self { id: None, error_code: error.row().status, outcome }
    }

    /// Returns whether this reports a failure.
    pub(super) const fn is_failure(&self) -> bool {
        matches!(self.outcome, Outcome::Failed { .. })
    }
}
