//! Start positions and the offset reset policy of a consumer.

use crate::{Client, Error};
use protocol::TopicPartition;

/// A position in a partition at which to start reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartPosition {
    /// The log start offset, which is the oldest available record.
    Earliest,
    /// The end of the partition: its last stable offset, or its high watermark for uncommitted
    /// reads.
    Latest,
    /// The record at this offset.
    Offset(u64),
    /// The first record whose timestamp is at or after this time, in milliseconds since the Unix
    /// epoch.
    Since(i64),
    /// The group's committed offset. If there is none, the consumer's
    /// [`begin`](super::ConsumerBuilder::begin) setting applies.
    Committed,
}

impl StartPosition {
    /// Resolves the position to an offset. `group` and `offset_reset` are used only for
    /// [`StartPosition::Committed`].
    pub(super) async fn resolve(
        self,
        client: &Client,
        group: Option<&str>,
        offset_reset: AutoOffsetReset,
        topic_partition: &TopicPartition,
    ) -> Result<u64, Error> {
        let topic = &topic_partition.topic;
        let partition = topic_partition.partition;
        match self {
            Self::Offset(offset) => Ok(offset),
            Self::Earliest => Ok(client.offset_range(topic, partition).await?.log_start),
            Self::Latest => {
                Ok(client.log_offsets(topic, partition).await?.readable(client.isolation()).end)
            }
            Self::Since(timestamp) => client.offset_at(topic, partition, timestamp).await,
            Self::Committed => {
                let committed = match group {
                    Some(group) => {
                        client.committed(group, std::slice::from_ref(topic_partition)).await?
                    }
                    None => Vec::new(),
                };
                match committed.first().and_then(|entry| entry.offset) {
                    Some(offset) => Ok(offset),
                    None => offset_reset.resolve(client, topic_partition).await,
                }
            }
        }
    }
}

/// The policy for a partition that has no committed offset or whose position is out of range, like
/// Kafka's `auto.offset.reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AutoOffsetReset {
    /// Start at the oldest available record.
    #[default]
    Earliest,
    /// Start after the last committed record.
    Latest,
    /// Return an error instead of choosing an offset.
    Nowhere,
}

impl AutoOffsetReset {
    /// Returns the corresponding value of Kafka's `auto.offset.reset`.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Earliest => "earliest",
            Self::Latest => "latest",
            Self::Nowhere => "none",
        }
    }

    pub(super) async fn resolve(
        self,
        client: &Client,
        topic_partition: &TopicPartition,
    ) -> Result<u64, Error> {
        let offsets = client.log_offsets(&topic_partition.topic, topic_partition.partition).await?;
        match self {
            Self::Earliest => Ok(offsets.log_start),
            Self::Latest => Ok(offsets.readable(client.isolation()).end),
            Self::Nowhere => Err(Error::Invalid(format!(
                "{topic_partition}: no committed offset, and offset reset is disabled"
            ))),
        }
    }
}
