//! The JSON forms of a record: the one that brokers return, and the one that they accept.

use crate::consumer::Record;
use crate::producer::NewRecord;
use crate::{Condition, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use protocol::batch::RecordHeader;
use protocol::{PartitionId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A record in a JSON response.
#[derive(Deserialize)]
pub(crate) struct JsonRecord {
    pub(crate) partition: u32,
    pub(crate) offset: u64,
    timestamp: i64,
    key: Option<String>,
    key_encoding: Option<Encoding>,
    value: Option<String>,
    value_encoding: Option<Encoding>,
    #[serde(default)]
    headers: Vec<JsonHeader>,
}

#[derive(Deserialize)]
struct JsonHeader {
    name: String,
    value: Option<String>,
    encoding: Option<Encoding>,
}

/// The encoding of bytes that are not UTF-8.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    Base64,
}

impl JsonRecord {
    /// Decodes the key, the value and the headers.
    pub(crate) fn into_record(self, topic: TopicName) -> Result<Record, Error> {
        let header = |JsonHeader { name, value, encoding }| {
            Ok(RecordHeader { name, value: decode(value, encoding)? })
        };
        Ok(Record {
            at: Arc::new(TopicPartition::new(topic, PartitionId(self.partition))),
            offset: self.offset,
            timestamp: self.timestamp,
            key: decode(self.key, self.key_encoding)?,
            value: decode(self.value, self.value_encoding)?,
            headers: self.headers.into_iter().map(header).collect::<Result<_, Error>>()?,
        })
    }
}

fn decode(text: Option<String>, encoding: Option<Encoding>) -> Result<Option<Bytes>, Error> {
    let decode = |text: String| match encoding {
        None => Ok(text.into()),
        Some(Encoding::Base64) => STANDARD
            .decode(text)
            .map(Bytes::from)
            .map_err(|error| Error::Unreadable(format!("a record's base64: {error}"))),
    };
    text.map(decode).transpose()
}

/// A record in a JSON request.
#[derive(Debug, Serialize)]
pub(crate) struct NewJsonRecord {
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<i64>,
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<NewJsonHeader>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_match: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    if_none_match: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct NewJsonHeader {
    name: String,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
}

impl NewJsonRecord {
    /// Encodes the key, the value and the headers.
    pub(crate) fn new(record: &NewRecord<'_>) -> Self {
        let (key, key_encoding) = encode(record.key);
        let (value, value_encoding) = encode(record.value);
        let headers = record.headers.iter().map(|&(name, value)| {
            let (value, encoding) = encode(value);
            NewJsonHeader { name: name.to_owned(), value, encoding }
        });
        Self {
            topic: Some(record.topic.to_owned()),
            partition: record.partition.map(|partition| partition.0),
            timestamp: record.timestamp,
            key,
            key_encoding,
            value,
            value_encoding,
            headers: headers.collect(),
            if_match: None,
            if_none_match: None,
        }
    }

    /// Adds a condition, which only a transaction accepts in a record.
    pub(crate) fn only_if(self, condition: Condition) -> Self {
        match condition {
            Condition::Always => self,
            Condition::Version(version) => Self { if_match: Some(version.to_string()), ..self },
            Condition::Absent => Self { if_none_match: Some("*"), ..self },
            Condition::Present => Self { if_match: Some("*".to_owned()), ..self },
        }
    }

    /// Removes the topic and the partition, for a request whose URL names them.
    pub(crate) fn without_destination(self) -> Self {
        Self { topic: None, partition: None, ..self }
    }
}

/// Returns bytes as a JSON string, with the name of its encoding unless it is plain text.
fn encode(bytes: Option<&[u8]>) -> (Option<String>, Option<&'static str>) {
    let Some(bytes) = bytes else { return (None, None) };
    // JSON escapes most control characters as six bytes each.
    let is_compact = |text: &&str| !text.bytes().any(|it| it < b' ' && !it.is_ascii_whitespace());
    match std::str::from_utf8(bytes).ok().filter(is_compact) {
        Some(text) => (Some(text.to_owned()), None),
        None => (Some(STANDARD.encode(bytes)), Some("base64")),
    }
}
