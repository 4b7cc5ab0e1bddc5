//! Decodes the JSON form of a record, which searches and queues return.

use crate::Error;
use crate::consumer::Record;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use protocol::batch::RecordHeader;
use protocol::{PartitionId, TopicName, TopicPartition};
use serde::Deserialize;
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
