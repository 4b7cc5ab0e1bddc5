//! The record type that a consumer returns.

use bytes::Bytes;
use protocol::batch::{RecordHeader, RecordRef};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::sync::Arc;

/// A consumed record. Its key, value and headers share the memory of their batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The topic and partition that the record was read from.
    pub at: Arc<TopicPartition>,
    /// The record's offset in its partition.
    pub offset: u64,
    /// The record's timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record's key, if it has one.
    pub key: Option<Bytes>,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The record's headers, in order. Names may repeat.
    pub headers: Vec<RecordHeader>,
}

impl Record {
    pub(super) fn from_record_ref(
        partition: &Arc<TopicPartition>,
        record: &RecordRef<'_>,
    ) -> Option<Self> {
        let offset = u64::try_from(record.offset).ok()?;
        let record = record.to_record();
        let protocol::batch::Record { timestamp, key, value, headers } = record;
        Some(Self { at: Arc::clone(partition), offset, timestamp, key, value, headers })
    }

    /// Returns the topic that the record was read from.
    pub fn topic(&self) -> &TopicName {
        &self.at.topic
    }

    /// Returns the number of the partition that the record was read from.
    pub fn partition(&self) -> PartitionId {
        self.at.partition
    }

    /// Returns the key as text, or an empty string if there is no key. Invalid UTF-8 is replaced
    /// with U+FFFD.
    pub fn key_text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.key.as_deref().unwrap_or_default())
    }

    /// Returns the value as text, or an empty string for a tombstone. Invalid UTF-8 is replaced
    /// with U+FFFD.
    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.value.as_deref().unwrap_or_default())
    }
}
