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
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;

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
        let partitions = self.selected_partitions(&reset, stored.keys())?;
        let now_ms = Timestamp::now().as_millisecond();
        let rows: Vec<(TopicPartition, Option<u64>, u64)> = stream::iter(partitions)
            .map(|tp| {
                let from = stored.get(&(tp.topic.to_string(), tp.partition.0)).copied();
                let to = reset.to;
                async move {
                    let resolved = self.resolve_reset(&tp, from, to, now_ms).await?;
                    Ok::<_, Error>((tp, from, resolved))
                }
            })
            .buffered(LOOKUPS_IN_FLIGHT_MAX)
            .try_collect()
            .await?;
        if !reset.dry_run && !rows.is_empty() {
            let offset = |(tp, _, to): &(TopicPartition, Option<u64>, u64)| NewOffset {
                at: tp.clone(),
                offset: *to,
                metadata: String::new(),
                leader_epoch: None,
            };
            let offsets = rows.iter().map(offset).collect();
            self.store_offsets(&reset.group, Committer::Operator, offsets, deadline).await?;
        }
        let row = |(tp, from, to): (TopicPartition, Option<u64>, u64)| ResetRow {
            topic: tp.topic.to_string(),
            partition: tp.partition.0,
            from,
            to,
        };
        Ok(rows.into_iter().map(row).collect())
    }

    /// Returns the partitions that `reset` selects.
    fn selected_partitions<'a>(
        &self,
        reset: &ResetOffsets,
        stored: impl Iterator<Item = &'a (String, u32)>,
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        let image = self.router.image();
        let mut selected = BTreeSet::new();
        for name in &reset.topics {
            let count = image.topic(name)?.partition_count();
            let all =
                (0..count).map(|number| TopicPartition::new(name.clone(), PartitionId(number)));
            selected.extend(all);
        }
        for tp in &reset.partitions {
            image.partition(&tp.topic, tp.partition)?;
            selected.insert(tp.clone());
        }
        if reset.topics.is_empty() && reset.partitions.is_empty() {
            for (topic, partition) in stored {
                let name = protocol::TopicName::new(topic)?;
                selected.insert(TopicPartition::new(name, PartitionId(*partition)));
            }
        }
        Ok(selected)
    }

    async fn resolve_reset(
        &self,
        tp: &TopicPartition,
        from: Option<u64>,
        to: ResetTo,
        now_ms: i64,
    ) -> Result<u64, Error> {
        let stable =
            self.replicas.stable_ends(&tp.topic, tp.partition, Freshness::Linearizable).await?;
        match to {
            ResetTo::Earliest | ResetTo::Offset(_) | ResetTo::Shift(_) => {
                Ok(resolve_in_range(stable.ends, from, to))
            }
            // The records of open transactions are still to come for a consumer.
            ResetTo::Latest | ResetTo::Last(_) => {
                let ends = LogEnds { high_watermark: stable.last_stable_offset, ..stable.ends };
                Ok(resolve_in_range(ends, from, to))
            }
            ResetTo::Timestamp(since) => self.find_offset(tp, FetchFrom::Timestamp(since)).await,
            ResetTo::Duration(ago) => {
                let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
                self.find_offset(tp, FetchFrom::Timestamp(now_ms.saturating_sub(ago))).await
            }
        }
    }

    /// Returns the offset at which a fetch from `from` would begin.
    pub async fn find_offset(&self, tp: &TopicPartition, from: FetchFrom) -> Result<u64, Error> {
        let fetch = Fetch {
            topic: tp.topic.clone(),
            partition: tp.partition,
            from,
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        Ok(self.replicas.fetch(fetch).await?.from)
    }
}

// Method names of earlier releases.
#[doc(hidden)]
impl ConsumerGroups {
    #[deprecated(note = "renamed to `find_offset`")]
    pub async fn find(&self, tp: &TopicPartition, from: FetchFrom) -> Result<u64, Error> {
        self.find_offset(tp, from).await
    }
}

/// Resolves a reset target that needs only the log start offset and the high watermark.
fn resolve_in_range(ends: LogEnds, from: Option<u64>, to: ResetTo) -> u64 {
    let (start, end) = (ends.log_start, ends.high_watermark);
    match to {
        ResetTo::Earliest => start,
        ResetTo::Offset(offset) => offset.clamp(start, end),
        ResetTo::Shift(shift) => {
            from.unwrap_or(start).saturating_add_signed(shift).clamp(start, end)
        }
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
        let ends =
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
            assert_eq!(resolve_in_range(ends, from, to), expected, "{from:?} {to:?}");
        }
    }
}
