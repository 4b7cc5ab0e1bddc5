//! The record type that a producer accepts. It borrows its contents, because the producer copies
//! them into a batch.

use protocol::PartitionId;

/// A record to be sent.
///
/// ```
/// use client::producer::NewRecord;
///
/// let tombstone = NewRecord::to("orders").key("ada");
/// let record = NewRecord::to("orders").key("ada").value("tea").header("source", "web");
/// assert!(record.bytes() > tombstone.bytes());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// The topic that the record is sent to.
    pub topic: &'a str,
    /// The partition; `None` lets the partitioner choose.
    pub partition: Option<PartitionId>,
    /// The timestamp in milliseconds since the Unix epoch, or `None` to use the time of sending.
    pub timestamp: Option<i64>,
    /// The record's key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The record's headers, in order. Names may repeat.
    pub headers: Vec<(&'a str, Option<&'a [u8]>)>,
}

impl<'a> NewRecord<'a> {
    /// Creates a record for `topic` with no key, value or headers.
    pub const fn to(topic: &'a str) -> Self {
        Self {
            topic,
            partition: None,
            timestamp: None,
            key: None,
            value: None,
            headers: Vec::new(),
        }
    }

    /// Sets the key. Records with the same key go to the same partition.
    #[must_use]
    pub fn key(mut self, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.key = Some(key.as_ref());
        self
    }

    /// Sets the record's value.
    #[must_use]
    pub fn value(mut self, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.value = Some(value.as_ref());
        self
    }

    /// Adds a header to the record.
    #[must_use]
    pub fn header(mut self, name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        self.headers.push((name, Some(value.as_ref())));
        self
    }

    /// Sends the record to this partition, regardless of its key.
    #[must_use]
    pub const fn partition(mut self, partition: PartitionId) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Returns the total size of the key, value and headers in bytes.
    pub fn bytes(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        length(self.key) + length(self.value) + headers.sum::<usize>()
    }
}
