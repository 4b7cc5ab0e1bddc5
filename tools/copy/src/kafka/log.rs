//! Reads the committed records of one partition of a Kafka cluster.
//!
//! Every request names the leader epoch, and a log is never truncated within one. So the epochs
//! that were derived from a leader describe all pages that it serves.

use super::batches::committed;
use super::cluster::KafkaCluster;
use super::codes::{check, omitted};
use super::inventory::Bound;
use super::layout::{Leader, derive_id};
use super::settings::tombstones_kept;
use crate::error::{Error, ErrorKind};
use crate::transfer::batch::flatten_below;
use crate::transfer::log::{History, Log, Page};
use crate::transfer::source::SourceTopic;
use client::{PartitionId, TopicName};
use parking_lot::Mutex;
use protocol::api::{CompactionMark, PartitionEnds, PartitionHistory};
use protocol::kafka::{ErrorCode, fetch};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use uuid::Uuid;

/// The `Fetch` versions that identify a topic by name. Version 5 is the first that reports the log
/// start offset.
const FETCH_BY_NAME: RangeInclusive<i16> = 5..=12;
const FETCH_BY_ID: RangeInclusive<i16> = 13..=13;
/// The maximum size of a page, unless its first batch is larger.
const PAGE_BYTES_MAX: i32 = 2 << 20;
/// How long a broker may take to get records from tiered storage. A fetch does not wait for new
/// records.
const REMOTE_READ_WAIT_MS: i32 = 5000;
/// The maximum pause after a response that a quota has throttled.
const QUOTA_PAUSE_MAX: Duration = Duration::from_mins(1);

/// A partition of a Kafka cluster.
#[derive(Debug, Clone)]
pub(crate) struct KafkaLog<'a> {
    cluster: &'a KafkaCluster,
    topic: TopicName,
    topic_id: Uuid,
    partition: u32,
    /// `None` unless the topic is compacted.
    tombstones_kept: Option<Duration>,
    /// The latest history, and the leader that reported it.
    known: Arc<Mutex<Option<(Leader, History)>>>,
}

impl<'a> KafkaLog<'a> {
    /// Returns all partitions of a topic.
    pub(crate) fn all(cluster: &'a KafkaCluster, topic: &SourceTopic) -> Vec<Self> {
        let log = |partition| Self {
            cluster,
            topic: topic.name.clone(),
            topic_id: topic.id,
            partition,
            tombstones_kept: tombstones_kept(&topic.config),
            known: Arc::default(),
        };
        (0..).take(topic.partitions.len()).map(log).collect()
    }

    pub(crate) fn topic_partition(&self) -> (&TopicName, PartitionId) {
        (&self.topic, PartitionId(self.partition))
    }

    fn leader(&self) -> Result<Leader, Error> {
        self.cluster.layout().leader(self.topic.as_str(), self.topic_id, self.partition)
    }

    fn known_history(&self, leader: &Leader) -> Option<History> {
        let known = self.known.lock();
        known.as_ref().filter(|(of, _)| of == leader).map(|(_, history)| history.clone())
    }

    async fn read_history(&self, leader: &Leader) -> Result<History, Error> {
        let topic = self.topic.as_str();
        let bound = |bound| self.cluster.bound(bound, topic, self.partition, leader);
        let (start, stable, end) = tokio::join!(
            bound(Bound::LogStart),
            bound(Bound::LastStable),
            bound(Bound::HighWatermark)
        );
        // The three offsets were read at different times. They only grow, so raise each to at least
        // the previous one.
        let log_start_offset = start?;
        let last_stable_offset = stable?.max(log_start_offset);
        let high_watermark = end?.max(last_stable_offset);
        let epochs = match self.known_history(leader) {
            Some(known) => known.partition.epochs,
            None => self.cluster.epochs(topic, self.partition, leader, log_start_offset).await?,
        };
        self.confirm_topic_id(leader).await?;
        let leader_epoch = u64::try_from(leader.epoch).unwrap_or(0);
        let partition = PartitionHistory {
            topic_id: self.topic_id,
            ends: PartitionEnds { log_start_offset, high_watermark, leader_epoch },
            last_stable_offset,
            epochs,
            compaction_decided: CompactionMark::default(),
            compaction_applied: CompactionMark::default(),
        };
        let history = History { partition, transactions: None };
        *self.known.lock() = Some((leader.clone(), history.clone()));
        Ok(history)
    }

    fn has_topic_id(&self) -> bool {
        self.topic_id != derive_id(self.topic.as_str())
    }

    async fn confirm_topic_id(&self, leader: &Leader) -> Result<(), Error> {
        if !self.has_topic_id() {
            return Ok(());
        }
        self.cluster.confirm_topic_id(&leader.address, self.topic.as_str(), self.topic_id).await
    }

    async fn read_page(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        let leader = self.leader()?;
        // A new leader serves fetches while its high watermark is still behind, which would look
        // like a truncation. It refuses to list offsets until then, so the history comes first.
        let mut history = match self.known_history(&leader) {
            Some(history) => history,
            None => self.read_history(&leader).await?,
        };
        let mut fetched = self.fetch(&leader, from, bytes_max).await?;
        if ErrorCode(fetched.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            return self.page_out_of_range(&leader, from).await;
        }
        check(fetched.error_code, "Read", &format!("topic {}", self.topic))?;
        let end = u64::try_from(fetched.high_watermark).unwrap_or(0);
        let stable = u64::try_from(fetched.last_stable_offset).unwrap_or(end);
        // A trim after the read must not exclude the fetched batches.
        let log_start = u64::try_from(fetched.log_start_offset).unwrap_or(0).min(from);
        let records = fetched.records.chunks.pop().unwrap_or_default();
        let transferred_bytes = u64::try_from(records.len()).unwrap_or(u64::MAX);
        let aborted = fetched.aborted_transactions.unwrap_or_default();
        let read = committed(&self.name(), records, aborted, &(from..stable))?;
        if read.next == from && from < stable {
            return Err(self.no_records(from));
        }
        history.partition.ends.log_start_offset = log_start;
        history.partition.ends.high_watermark = end.max(read.next);
        history.partition.last_stable_offset = stable;
        if end < from {
            history = self.read_history(&leader).await?;
        }
        // Kafka does not report which markers its cleaner has removed, so a compacted copy cannot
        // wait for any.
        let unmarked_below = if self.tombstones_kept.is_some() { u64::MAX } else { 0 };
        Ok(Page {
            undecided_from: None,
            batches: flatten_below(read.batches, unmarked_below),
            log_start,
            next: read.next,
            is_at_head: read.next >= stable,
            unmarked_below,
            transferred_bytes,
            tombstones_kept: self.tombstones_kept.filter(|_| read.has_gaps),
            history: Some(history),
        })
    }

    async fn page_out_of_range(&self, leader: &Leader, from: u64) -> Result<Page, Error> {
        let history = self.read_history(leader).await?;
        let log_start = history.ends.log_start_offset;
        if (log_start..=history.ends.high_watermark).contains(&from) {
            return Err(self.no_records(from));
        }
        Ok(Page { log_start, next: log_start.max(from), history: Some(history), ..Page::default() })
    }

    /// Returns the error for an empty response inside the log. Callers would take an empty page for
    /// the end of the log.
    fn no_records(&self, from: u64) -> Error {
        let message = format!("the source returned no records of {} at offset {from}", self.name());
        Error::new(ErrorKind::Unavailable, message)
    }

    async fn fetch(
        &self,
        leader: &Leader,
        from: u64,
        bytes_max: u64,
    ) -> Result<fetch::PartitionData, Error> {
        let max_bytes = i32::try_from(bytes_max).unwrap_or(i32::MAX).min(PAGE_BYTES_MAX);
        let partitions = vec![fetch::Partition {
            partition: self.partition.cast_signed(),
            current_leader_epoch: leader.epoch,
            fetch_offset: from.cast_signed(),
            partition_max_bytes: max_bytes,
            ..Default::default()
        }];
        let topic =
            fetch::Topic { topic: self.topic.to_string(), topic_id: self.topic_id, partitions };
        let request = fetch::Request {
            max_wait_ms: REMOTE_READ_WAIT_MS,
            min_bytes: 0,
            max_bytes,
            isolation_level: 1,
            topics: vec![topic],
            ..Default::default()
        };
        let is_by_id = self.has_topic_id()
            && self.cluster.supports::<fetch::Request>(&leader.address, FETCH_BY_ID).await?;
        let versions = if is_by_id { FETCH_BY_ID } else { FETCH_BY_NAME };
        loop {
            let response = self.cluster.call(&leader.address, versions.clone(), &request).await?;
            check(response.error_code, "Read", &format!("topic {}", self.topic))?;
            let pause = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
            let fetched = response.responses.into_iter().flat_map(|it| it.partitions).next();
            if !pause.is_zero() {
                sleep(pause.min(QUOTA_PAUSE_MAX)).await;
                // A broker withholds the records from a client that exceeds its quota (KIP-219).
                if fetched
                    .as_ref()
                    .is_none_or(|it| it.error_code == 0 && it.records.chunks.is_empty())
                {
                    continue;
                }
            }
            if !is_by_id {
                self.confirm_topic_id(leader).await?;
            }
            return fetched.ok_or_else(|| omitted(&self.name()));
        }
    }
}

impl Log for KafkaLog<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    async fn history(&self) -> Result<History, Error> {
        self.cluster.retry(|| async { self.read_history(&self.leader()?).await }).await
    }

    async fn read(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        self.cluster.retry(|| self.read_page(from, bytes_max)).await
    }

    fn reports_replacement(&self) -> bool {
        let lacks_epochs = self.known.lock().as_ref().is_some_and(|(leader, _)| leader.epoch < 0);
        self.has_topic_id() && !lacks_epochs
    }
}
