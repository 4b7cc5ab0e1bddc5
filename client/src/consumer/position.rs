//! Start positions and the offset reset policy of a consumer.

use crate::{Client, Error};
use protocol::TopicPartition;

/// A position in a partition at which to start reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The log start offset, which is the oldest available record.
    Earliest,
    /// The high watermark, just after the last committed record.
    Latest,
    /// The record at this offset.
    Offset(u64),
    /// The first record whose timestamp is at or after this time, in milliseconds since the Unix epoch.
    Since(i64),
    /// The group's committed offset. If there is none, the consumer's [`begin`](super::ConsumerBuilder::begin) setting
    /// applies.
    Committed,
}

impl Place {
    /// Resolves the position to an offset. `group` and `begin` are used only for [`Place::Committed`].
    pub(super) async fn resolve(
        self,
        client: &Client,
        group: Option<&str>,
        begin: Begin,
        at: &TopicPartition,
    ) -> Result<u64, Error> {
        let (topic, partition) = (&at.topic, at.partition);
        match self {
            Self::Offset(offset) => Ok(offset),
            Self::Earliest => Ok(client.ends(topic, partition).await?.log_start),
            Self::Latest => Ok(client.ends(topic, partition).await?.high_watermark),
            Self::Since(timestamp) => client.offset_at(topic, partition, timestamp).await,
            Self::Committed => {
                let committed = match group {
                    Some(group) => client.committed(group, std::slice::from_ref(at)).await?,
                    None => Vec::new(),
                };
                match committed.first().and_then(|found| found.offset) {
                    Some(offset) => Ok(offset),
                    None => begin.resolve(client, at).await,
                }
            }
        }
    }
}

/// The policy for a partition that has no committed offset or whose position is out of range, like Kafka's
/// `auto.offset.reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Begin {
    /// Start at the oldest available record.
    Earliest,
    /// Start after the last committed record (Kafka's default).
    #[default]
    Latest,
    /// Return an error instead of choosing an offset.
    Nowhere,
}

impl Begin {
    /// Returns the corresponding value of Kafka's `auto.offset.reset`.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Earliest => "earliest",
            Self::Latest => "latest",
            Self::Nowhere => "none",
        }
    }

    pub(super) async fn resolve(self, client: &Client, at: &TopicPartition) -> Result<u64, Error> {
        let ends = client.ends(&at.topic, at.partition).await?;
        match self {
            Self::Earliest => Ok(ends.log_start),
            Self::Latest => Ok(ends.high_watermark),
            Self::Nowhere => Err(Error::Invalid(format!(
                "{at}: no committed offset, and offset reset is disabled"
            ))),
        }
    }
}
