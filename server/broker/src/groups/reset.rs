//! Resets the offsets of an empty group. The new offset of every partition is resolved first, and
//! then all are committed atomically.
//!
//! | target | new offset |
//! |---|---|
//! | earliest, latest | the log start offset, the high watermark |
//! | an offset | that offset, clamped to the range of the log |
//! | a timestamp, a duration ago | the first record at or after that time, or the high watermark if there is none |
//! | a shift | the committed offset (or else the log start offset) moved by that many records, within the readable log |

use super::ConsumerGroups;
use super::request::{NewOffset, ResetOffsets, ResetTo};
use crate::replicas::Fetch;
use futures::StreamExt;
use futures::TryStreamExt;
use futures::stream;
use jiff::Timestamp;
use protocol::api::{Isolation, ResetRow};
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::coordinator::{Committer, GroupName};
use server_core::error::{Error, ErrorCause, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::partition::{FetchFrom, Freshness};
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of partitions that are resolved concurrently.
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;

impl ConsumerGroups {
    /// Resets the committed offsets of a group without members, and returns the old and new
    /// offsets. A dry run commits nothing.
    #[boxed]
    pub async fn reset_offsets(
        &self,
        reset: ResetOffsets,
        deadline: Instant,
    ) -> Result<Vec<ResetRow>, Error> {
        let stored = self.stored_offsets(&reset.group).await?;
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
            .in_order(LOOKUPS_IN_FLIGHT_MAX)
            .try_collect()
            .await?;
        let row = |(tp, from, to): (TopicPartition, Option<u64>, u64)| ResetRow {
            topic: tp.topic.to_string(),
            partition: tp.partition.0,
            from,
            to,
        };
        let rows: Vec<ResetRow> = rows.into_iter().map(row).collect();
        if !reset.dry_run {
            self.apply_reset(&reset.group, &rows, deadline).await?;
        }
        Ok(rows)
    }

    /// Commits the offsets of a dry run. Fails if the group has committed others since, so a
    /// repeated request moves it only once.
    #[boxed]
    pub async fn apply_reset(
        &self,
        group: &GroupName,
        rows: &[ResetRow],
        deadline: Instant,
    ) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        let stored = self.stored_offsets(group).await?;
        let mut offsets = Vec::new();
        for ResetRow { topic, partition, from, to } in rows {
            let current = stored.get(&(topic.clone(), *partition)).copied();
            if current != *from && current != Some(*to) {
                let message = format!(
                    "nothing was changed, because the offset of group {group} in \
                     {topic}-{partition} is no longer that of the dry run; repeat the dry run"
                );
                let error = Error::new(ErrorKind::PolicyViolation, message);
                return Err(error.with_cause(ErrorCause::LossNotAccepted));
            }
            let at = TopicPartition::new(TopicName::new(topic)?, PartitionId(*partition));
            offsets.push(NewOffset {
                at,
                offset: *to,
                metadata: String::new(),
                leader_epoch: None,
            });
        }
        self.store_offsets(group, Committer::Operator, offsets, deadline).await
    }

    async fn stored_offsets(
        &self,
        group: &GroupName,
    ) -> Result<BTreeMap<(String, u32), u64>, Error> {
        let rows = self.committed_offsets(group, None).await?.into_iter();
        Ok(rows.filter_map(|row| Some(((row.topic, row.partition), row.offset?))).collect())
    }

    /// Returns the partitions that `reset` selects.
    fn selected_partitions<'a>(
        &self,
        reset: &ResetOffsets,
        stored: impl Iterator<Item = &'a (String, u32)>,
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        let image = self.router.image();
        let mut selected = BTreeSet::new();
        let mut topics: BTreeSet<TopicName> = reset.topics.iter().cloned().collect();
        if reset.topics.is_empty() && reset.partitions.is_empty() {
            // A partition without a commit would otherwise start elsewhere than the others.
            topics = stored.map(|(topic, _)| TopicName::new(topic)).collect::<Result<_, _>>()?;
        }
        for name in &topics {
            let count = image.topic(name)?.partition_count();
            let all =
                (0..count).map(|number| TopicPartition::new(name.clone(), PartitionId(number)));
            selected.extend(all);
        }
        for tp in &reset.partitions {
            image.partition(&tp.topic, tp.partition)?;
            selected.insert(tp.clone());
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
        let replicas = &self.replicas;
        let ends = || replicas.stable_ends(&tp.topic, tp.partition, Freshness::Linearizable);
        match to {
            ResetTo::Earliest => Ok(ends().await?.ends.log_start),
            // Use the last stable offset, because a consumer has yet to read the records of open
            // transactions.
            ResetTo::Latest => Ok(ends().await?.last_stable_offset),
            ResetTo::Offset(offset) => {
                let ends = ends().await?.ends;
                Ok(offset.clamp(ends.log_start, ends.high_watermark))
            }
            ResetTo::Shift(shift) => {
                replicas.skip_records(tp, from.unwrap_or(0), shift, Isolation::Committed).await
            }
            ResetTo::Last(count) => replicas.offset_of_last(tp, count, Isolation::Committed).await,
            ResetTo::Timestamp(since) => self.find_offset(tp, FetchFrom::Timestamp(since)).await,
            ResetTo::Duration(ago) => {
                let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
                self.find_offset(tp, FetchFrom::Timestamp(now_ms.saturating_sub(ago))).await
            }
        }
    }

    /// Returns the offset at which a fetch from `from` would begin.
    #[boxed]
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
