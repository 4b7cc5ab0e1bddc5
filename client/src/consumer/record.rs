//! A record as a consumer returns it.

use bytes::Bytes;
use protocol::batch::{RecordHeader, RecordRef};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::sync::Arc;

/// A record that was read. Key, value and headers share the memory of their batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The partition that it was read from.
    pub at: Arc<TopicPartition>,
    /// Its offset there.
    pub offset: u64,
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The record's key, if it has one.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order, names may come twice.
    pub headers: Vec<RecordHeader>,
}

impl Record {
    pub(super) fn of(at: &Arc<TopicPartition>, record: &RecordRef<'_>) -> Option<Self> {
        let offset = u64::try_from(record.offset).ok()?;
        let record = record.to_record();
        let protocol::batch::Record { timestamp, key, value, headers } = record;
        Some(Self { at: Arc::clone(at), offset, timestamp, key, value, headers })
    }

    /// The topic that it was read from.
    pub fn topic(&self) -> &TopicName {
        &self.at.topic
    }

    /// Its partition's number.
    pub fn partition(&self) -> PartitionId {
        self.at.partition
    }

    /// The key as text; empty without one, with what is not UTF-8 replaced.
    pub fn key_text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.key.as_deref().unwrap_or_default())
    }

    /// The value as text; empty for a tombstone, with what is not UTF-8 replaced.
    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self.value.as_deref().unwrap_or_default())
    }
}
