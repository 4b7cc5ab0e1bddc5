//! Resets the offsets of an empty group. The new offset of every partition is resolved first, and then all are
//! committed atomically.
//!
//! | target | new offset |
//! |---|---|
//! | earliest, latest | the log start offset, the high watermark |
//! | an offset | that offset, clamped to the range of the log |
//! | a timestamp, a duration ago | the first record at or after that time, or the high watermark if there is none |
//! | a shift | the committed offset (or else the log start offset) plus the shift, clamped to the range of the log |

use super::ConsumerGroups;
use super::request::{NewOffset, ResetOffsets, ResetTo};
use crate::broker::replicas::Fetch;
use crate::coordinator::Committer;
use crate::error::Error;
use crate::partition::{FetchFrom, Freshness, LogEnds};
use futures::StreamExt;
use futures::TryStreamExt;
use futures::stream;
use jiff::Timestamp;
use protocol::api::ResetRow;
use protocol::{PartitionId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of partitions that are resolved concurrently.
const PARTITIONS_AT_ONCE: usize = 16;

impl ConsumerGroups {
    /// Resets the committed offsets of a group without members, and returns the old and new offsets. A dry run commits
    /// nothing.
    pub async fn reset_offsets(
        &self,
        reset: ResetOffsets,
        deadline: Instant,
    ) -> Result<Vec<ResetRow>, Error> {
        let stored = self.committed_offsets(&reset.group, None).await?;
        let stored: BTreeMap<(String, u32), u64> = stored
            .into_iter()
            .filter_map(|row| Some(((row.topic, row.partition), row.offset?)))
            .collect();
        let places = self.places(&reset, stored.keys())?;
        let since_ms = Timestamp::now().as_millisecond();
        let rows: Vec<(TopicPartition, Option<u64>, u64)> = stream::iter(places)
            .map(|at| {
                let from = stored.get(&(at.topic.to_string(), at.partition.0)).copied();
                let to = reset.to;
                async move {
                    let goes_to = self.goes_to(&at, from, to, since_ms).await?;
                    Ok::<_, Error>((at, from, goes_to))
                }
            })
            .buffered(PARTITIONS_AT_ONCE)
            .try_collect()
            .await?;
        if !reset.dry_run && !rows.is_empty() {
            let offset = |(at, _, to): &(TopicPartition, Option<u64>, u64)| NewOffset {
                at: at.clone(),
                offset: *to,
                metadata: String::new(),
                leader_epoch: None,
            };
            let offsets = rows.iter().map(offset).collect();
            self.store_offsets(&reset.group, Committer::Operator, offsets, deadline).await?;
        }
        let row = |(at, from, to): (TopicPartition, Option<u64>, u64)| ResetRow {
            topic: at.topic.to_string(),
            partition: at.partition.0,
            from,
            to,
        };
        Ok(rows.into_iter().map(row).collect())
    }

    /// Returns the partitions that `reset` selects.
    fn places<'a>(
        &self,
        reset: &ResetOffsets,
        stored: impl Iterator<Item = &'a (String, u32)>,
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        let image = self.router.image();
        let mut places = BTreeSet::new();
        for name in &reset.topics {
            let count = image.topic(name)?.partition_count();
            let all =
                (0..count).map(|number| TopicPartition::new(name.clone(), PartitionId(number)));
            places.extend(all);
        }
        for at in &reset.partitions {
            image.partition(&at.topic, at.partition)?;
            places.insert(at.clone());
        }
        if reset.topics.is_empty() && reset.partitions.is_empty() {
            for (topic, partition) in stored {
                let name = protocol::TopicName::new(topic)?;
                places.insert(TopicPartition::new(name, PartitionId(*partition)));
            }
        }
        Ok(places)
    }

    async fn goes_to(
        &self,
        at: &TopicPartition,
        from: Option<u64>,
        to: ResetTo,
        now_ms: i64,
    ) -> Result<u64, Error> {
        let tail = self.replicas.tail(&at.topic, at.partition, Freshness::Linearizable).await?;
        match to {
            ResetTo::Earliest
            | ResetTo::Latest
            | ResetTo::Offset(_)
            | ResetTo::Shift(_)
            | ResetTo::Last(_) => Ok(within(tail, from, to)),
            ResetTo::Timestamp(since) => self.find(at, FetchFrom::Timestamp(since)).await,
            ResetTo::Duration(ago) => {
                let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
                self.find(at, FetchFrom::Timestamp(now_ms.saturating_sub(ago))).await
            }
        }
    }

    /// Returns the offset at which a fetch from `from` would begin.
    pub async fn find(&self, at: &TopicPartition, from: FetchFrom) -> Result<u64, Error> {
        let fetch = Fetch {
            topic: at.topic.clone(),
            partition: at.partition,
            from,
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        Ok(self.replicas.fetch(fetch).await?.from)
    }
}

/// Resolves a reset target that needs only the log start offset and the high watermark.
fn within(tail: LogEnds, from: Option<u64>, to: ResetTo) -> u64 {
    let (start, end) = (tail.log_start, tail.high_watermark);
    match to {
        ResetTo::Earliest => start,
        ResetTo::Offset(offset) => offset.clamp(start, end),
        ResetTo::Shift(by) => from.unwrap_or(start).saturating_add_signed(by).clamp(start, end),
        ResetTo::Last(records) => end.saturating_sub(records).max(start),
        ResetTo::Latest | ResetTo::Timestamp(_) | ResetTo::Duration(_) => end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;

    #[test]
    fn a_reset_stays_within_the_log() {
        let tail =
            LogEnds { log_start: 10, high_watermark: 50, leader: NodeId(1), leader_epoch: 1 };
        for (from, to, expected) in [
            (Some(30), ResetTo::Earliest, 10),
            (Some(30), ResetTo::Latest, 50),
            (Some(30), ResetTo::Offset(20), 20),
            (None, ResetTo::Offset(3), 10),
            (None, ResetTo::Offset(99), 50),
            (Some(30), ResetTo::Shift(-5), 25),
            (Some(30), ResetTo::Shift(-25), 10),
            (Some(30), ResetTo::Shift(i64::MIN), 10),
            (Some(30), ResetTo::Shift(i64::MAX), 50),
            (None, ResetTo::Shift(7), 17),
            (Some(30), ResetTo::Last(5), 45),
            (Some(30), ResetTo::Last(99), 10),
        ] {
            assert_eq!(within(tail, from, to), expected, "{from:?} {to:?}");
        }
    }
}
