//! Reads a partition, whether it is in a cluster or in a backup.

use super::batch::{self, RecordWithOffset, is_dense, span};
use super::lineage::epoch_at;
pub(crate) use super::remote::History;
use super::remote::RemoteCluster;
use super::source::SourceTopic;
use crate::error::{Error, ErrorKind};
use client::{PartitionId, TopicName};
use planted::planted;
use protocol::api::{PartitionHistory, TransactionSpans};
use protocol::batch::{Record, RecordBatch};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The size of the first read of a [`Cursor`]. Most comparisons need only a few records.
const FIRST_READ_BYTES: u64 = 16 << 10;
/// How long a single pass waits for the transactions that were open when it started.
const TRANSACTION_WAIT_MAX: Duration = Duration::from_secs(2);
/// The interval at which a single pass checks whether those transactions have ended.
const TRANSACTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one read.
#[derive(Debug, Clone, Default)]
pub(crate) struct Page {
    /// Batches in order. The first may begin before the requested offset, and offsets between them
    /// have no records.
    pub(crate) batches: Vec<RecordBatch>,
    /// The first offset that the log can still serve.
    pub(crate) log_start: u64,
    /// The offset to read next.
    pub(crate) next: u64,
    /// Whether the page reaches the last stable offset of a log that can grow.
    pub(crate) is_at_head: bool,
    /// The last stable offset at the time of the read, if the page has abort markers, and open
    /// transactions from that offset on.
    pub(crate) undecided_from: Option<u64>,
    /// The offset below which the batches of transactions are plain, and have no markers.
    pub(crate) unmarked_below: u64,
    /// The size of the records that a cluster has sent for this page.
    pub(crate) transferred_bytes: u64,
    /// Set if compaction has changed the page, and the log does not report whether it has removed
    /// tombstones: how long a tombstone outlasts the values of its key.
    pub(crate) tombstones_kept: Option<Duration>,
    /// The history of the log, if the read itself proves that the page belongs to it.
    pub(crate) history: Option<History>,
}

/// A partition that can be read.
pub(crate) trait Log {
    /// Returns `TOPIC-PARTITION`, for messages.
    fn name(&self) -> String;

    /// Returns the partition's current offsets, leader epochs, compaction state and transactions.
    async fn history(&self) -> Result<History, Error>;

    /// Reads about `bytes_max` bytes from an offset. Returns an empty page if the offset is out of
    /// range.
    async fn read(&self, from: u64, bytes_max: u64) -> Result<Page, Error>;

    /// Reads past open transactions and with abort markers, if the log can. Otherwise it is
    /// [`Log::read`].
    async fn read_undecided(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        self.read(from, bytes_max).await
    }

    /// Prefetches the data at an offset while the caller processes the previous page.
    async fn prefetch(&self, _from: u64) {}

    /// Frees any data that earlier reads have cached.
    fn release(&self) {}

    /// Returns whether the history shows when the log is truncated or created again. Otherwise only
    /// its records do.
    fn reports_replacement(&self) -> bool {
        true
    }
}

/// A partition of a running cluster.
pub(crate) trait ClusterLog: Log + Clone {
    /// Returns the topic and the partition.
    fn topic_partition(&self) -> (&TopicName, PartitionId);

    /// Returns the history, in which commits count even if their marker is not written yet, or
    /// `None` if the cluster cannot have transactions.
    async fn history_with_decisions(&self) -> Result<Option<History>, Error>;
}

/// A partition of an Ottla cluster.
#[derive(Debug, Clone)]
pub(crate) struct RemoteLog<'a> {
    remote: &'a RemoteCluster,
    topic: TopicName,
    topic_id: Uuid,
    partition: PartitionId,
    batch_bytes_max: u64,
    /// Whether reads continue past the last stable offset, with the open transactions.
    has_undecided: bool,
}

impl<'a> RemoteLog<'a> {
    /// Returns a partition of the topic with id `id` in `remote`. The topic's name and settings are
    /// taken from `source`.
    pub(crate) fn new(
        remote: &'a RemoteCluster,
        source: &SourceTopic,
        id: Uuid,
        partition: u32,
    ) -> Self {
        Self {
            remote,
            topic: source.name.clone(),
            topic_id: id,
            partition: PartitionId(partition),
            batch_bytes_max: u64::try_from(source.settings().batch_bytes_max()).unwrap_or(0),
            has_undecided: false,
        }
    }

    /// Returns the partition with the records of its open transactions, but without abort markers.
    pub(crate) fn with_undecided(&self) -> Self {
        Self { has_undecided: true, ..self.clone() }
    }

    /// Returns all partitions of a topic of the cluster `remote`.
    pub(crate) fn all(remote: &'a RemoteCluster, topic: &SourceTopic) -> Vec<Self> {
        let numbers = (0..).take(topic.partitions.len());
        numbers.map(|partition| Self::new(remote, topic, topic.id, partition)).collect()
    }

    async fn fetch(&self, from: u64, bytes_max: u64, is_undecided: bool) -> Result<Page, Error> {
        let (topic, partition) = self.topic_partition();
        match self
            .remote
            .fetch(topic, partition, from, bytes_max, self.batch_bytes_max, is_undecided)
            .await
        {
            Ok(fetched) => {
                let mut batches = batch::split(&self.name(), fetched.batches)?;
                // The reported log start offset may reflect a trim after the read, which must not
                // exclude the fetched batches.
                let limit = if batches.is_empty() { u64::MAX } else { from };
                let log_start = fetched.log_start.min(limit);
                if planted!(CutSplitsTransaction) {
                    batches = batch::flatten_below(batches, u64::MAX);
                }
                let mut unmarked_below = 0;
                if planted!(CopyTakesAborted) {
                    unmarked_below = u64::MAX;
                }
                Ok(Page {
                    transferred_bytes: batch::total_bytes(&batches),
                    batches: batch::flatten_below(batches, unmarked_below),
                    log_start,
                    next: fetched.next.max(log_start).max(from),
                    is_at_head: !is_undecided && fetched.next >= fetched.last_stable_offset,
                    undecided_from: is_undecided.then_some(fetched.last_stable_offset),
                    unmarked_below,
                    ..Page::default()
                })
            }
            Err(error) => match error.range().filter(|_| error.is_out_of_range()) {
                Some(Range { start, .. }) => {
                    Ok(Page { log_start: start, next: start.max(from), ..Page::default() })
                }
                None => Err(error.into()),
            },
        }
    }

    fn check_topic_id(&self, history: History) -> Result<History, Error> {
        if history.topic_id == self.topic_id {
            return Ok(history);
        }
        let message = format!("topic {} was deleted and created again", self.topic);
        let error_code = Some(protocol::ErrorKind::UnknownTopic.row().code);
        Err(Error { error_code, ..Error::new(ErrorKind::NotFound, message) })
    }
}

impl ClusterLog for RemoteLog<'_> {
    fn topic_partition(&self) -> (&TopicName, PartitionId) {
        (&self.topic, self.partition)
    }

    async fn history_with_decisions(&self) -> Result<Option<History>, Error> {
        self.check_topic_id(self.remote.history(&self.topic, self.partition, true).await?).map(Some)
    }
}

impl Log for RemoteLog<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    async fn history(&self) -> Result<History, Error> {
        self.check_topic_id(self.remote.history(&self.topic, self.partition, false).await?)
    }

    async fn read(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        let mut page = self.fetch(from, bytes_max, self.has_undecided).await?;
        if page.undecided_from.take().is_some() {
            page.batches.retain(|batch| !batch::is_abort(batch));
        }
        Ok(page)
    }

    async fn read_undecided(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        self.fetch(from, bytes_max, true).await
    }
}

/// Reads a page, then the partition's history. In this order, the history proves that the page
/// belongs to the same topic id and that no recovery has replaced its records, and tells which
/// markers compaction may have removed.
pub(crate) async fn read_with_history(log: &impl Log, from: u64) -> Result<(Page, History), Error> {
    add_history(log, from, log.read(from, u64::MAX).await?).await
}

/// Like `read_with_history`, but reads the page with [`Log::read_undecided`].
pub(crate) async fn read_undecided_with_history(
    log: &impl Log,
    from: u64,
) -> Result<(Page, History), Error> {
    add_history(log, from, log.read_undecided(from, u64::MAX).await?).await
}

async fn add_history(log: &impl Log, from: u64, mut page: Page) -> Result<(Page, History), Error> {
    if let Some(history) = page.history.take() {
        return Ok((page, history));
    }
    let history = log.history().await?;
    let is_replaced = |batch: &RecordBatch| {
        let current = epoch_at(&history.epochs, span(batch).start);
        let batch_epoch = u64::try_from(batch.leader_epoch()).ok();
        current.zip(batch_epoch).is_some_and(|(current, batch_epoch)| current != batch_epoch)
    };
    let is_truncated = page.next > from.max(history.ends.high_watermark);
    if is_truncated || page.batches.iter().any(is_replaced) {
        let message = format!("{} was truncated while it was read", log.name());
        return Err(Error::new(ErrorKind::Unavailable, message));
    }
    let unmarked_below = history.transactions.as_ref().map_or(0, |it| it.unmarked_below);
    // Fail so that the read is retried, because flattening would commit the transactions that were
    // open during it.
    if page.undecided_from.is_some_and(|start| start < page.next.min(unmarked_below)) {
        let message = format!("{} was compacted while it was read", log.name());
        return Err(Error::new(ErrorKind::Unavailable, message));
    }
    page.unmarked_below = page.unmarked_below.max(unmarked_below);
    page.batches = batch::flatten_below(page.batches, unmarked_below);
    Ok((page, history))
}

/// Returns the history of a log once no open transaction precedes `end`, or
/// [`TRANSACTION_WAIT_MAX`] after `start`.
pub(crate) async fn await_stable(
    log: &impl Log,
    end: u64,
    start: Instant,
) -> Result<History, Error> {
    loop {
        let history = log.history().await?;
        let is_stable = history.last_stable_offset >= end.min(history.ends.high_watermark);
        if is_stable || start.elapsed() >= TRANSACTION_WAIT_MAX {
            return Ok(history);
        }
        sleep(TRANSACTION_POLL_INTERVAL).await;
    }
}

/// How far a leader has removed tombstones. As long as the horizon is unchanged, no further
/// tombstones have been removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TombstoneHorizon {
    leader_epoch: u64,
    tombstones_removed_below: u64,
}

impl TombstoneHorizon {
    /// Returns the horizon of a log, or `None` while its leader is removing tombstones.
    pub(crate) fn of(history: &PartitionHistory) -> Option<Self> {
        let tombstones_removed_below = history.compaction_decided.tombstones_removed_below;
        let is_settled =
            history.compaction_applied.tombstones_removed_below == tombstones_removed_below;
        is_settled
            .then_some(Self { leader_epoch: history.ends.leader_epoch, tombstones_removed_below })
    }
}

impl Page {
    /// Drops the offsets behind an open transaction, except those below `released`. `from` is the
    /// offset that the page was read from.
    pub(crate) fn drop_undecided(&mut self, from: u64, released: u64) {
        let Some(end) = self.undecided_from.map(|start| start.max(released).max(from)) else {
            return;
        };
        self.is_at_head = self.next >= end;
        self.next = self.next.min(end);
        self.batches.retain(|batch| span(batch).start < end);
    }

    /// Makes the batches plain if they reach the end of the log, and leave a transaction unfinished
    /// that the source does not have open. Its commit marker is gone, and a copy that waited for it
    /// would hold back all later records. `unfinished` has the transactions that span `from`.
    pub(crate) fn flatten_if_marker_is_gone(
        &mut self,
        from: u64,
        unfinished: &TransactionSpans,
        history: &PartitionHistory,
    ) {
        let end = history.ends.high_watermark;
        let is_undecided = self.undecided_from.is_some_and(|start| start < self.next);
        if is_undecided || !self.is_at_head || self.next < end || history.last_stable_offset < end {
            return;
        }
        let mut spans = if self.may_lack_markers(from) {
            TransactionSpans::default()
        } else {
            unfinished.clone()
        };
        self.batches.iter().for_each(|batch| spans.follow(batch));
        if !spans.is_empty() {
            self.unmarked_below = u64::MAX;
            self.batches = batch::flatten_below(std::mem::take(&mut self.batches), u64::MAX);
        }
    }

    /// Returns whether the markers of the transactions that are unfinished at `from` may be gone.
    pub(crate) fn may_lack_markers(&self, from: u64) -> bool {
        from < self.unmarked_below.max(self.log_start)
    }

    /// Returns whether compaction may have removed a tombstone from this page since the reader saw
    /// the horizon `known`. `from` is the offset that the page was read from.
    pub(crate) fn may_lack_tombstones(
        &self,
        from: u64,
        known: Option<TombstoneHorizon>,
        history: &PartitionHistory,
    ) -> bool {
        let mut first_hole = from;
        for batch in &self.batches {
            if span(batch).start > first_hole || !is_dense(batch) {
                break;
            }
            first_hole = first_hole.max(span(batch).end);
        }
        first_hole < self.next.min(history.compaction_decided.tombstones_removed_below)
            && (known.is_none() || known != TombstoneHorizon::of(history))
    }
}

/// Iterates over the records in a range of a log.
pub(crate) struct Cursor<'a, L> {
    log: &'a L,
    /// The offsets that are not read yet.
    unread: Range<u64>,
    range: Range<u64>,
    log_start: u64,
    bytes_max: u64,
    batches: VecDeque<RecordBatch>,
    records: VecDeque<RecordWithOffset>,
}

impl<'a, L: Log> Cursor<'a, L> {
    pub(crate) fn new(log: &'a L, range: Range<u64>) -> Self {
        let batches = VecDeque::new();
        let records = VecDeque::new();
        let unread = range.clone();
        let bytes_max = FIRST_READ_BYTES;
        Self { log, unread, range, log_start: 0, bytes_max, batches, records }
    }

    /// Returns the next record.
    pub(crate) async fn next(&mut self) -> Result<Option<RecordWithOffset>, Error> {
        self.load().await?;
        Ok(self.records.pop_front())
    }

    /// Returns the offset of the next record.
    pub(super) async fn peek_offset(&mut self) -> Result<Option<u64>, Error> {
        self.load().await?;
        Ok(self.records.front().map(|(offset, _)| *offset))
    }

    /// Takes the record that [`Cursor::peek_offset`] has found, if it is at `offset`.
    pub(super) fn take_at(&mut self, offset: u64) -> Option<Record> {
        self.records.pop_front_if(|(next, _)| *next == offset).map(|(_, record)| record)
    }

    /// Returns the highest log start offset that a read has reported.
    pub(super) fn log_start(&self) -> u64 {
        self.log_start
    }

    /// Skips the records before `offset`, and returns the one at `offset` if the log has it.
    pub(super) async fn seek(&mut self, offset: u64) -> Result<Option<&RecordWithOffset>, Error> {
        loop {
            self.load().await?;
            if self.records.pop_front_if(|(record_offset, _)| *record_offset < offset).is_none() {
                return Ok(self
                    .records
                    .front()
                    .filter(|(record_offset, _)| *record_offset == offset));
            }
        }
    }

    async fn load(&mut self) -> Result<(), Error> {
        while self.records.is_empty() {
            if let Some(next) = self.batches.pop_front() {
                let records = batch::records(&next);
                self.records = records
                    .map_err(|error| batch::corruption_failure(&self.log.name(), &error))?
                    .into();
                self.records.retain(|(offset, _)| self.range.contains(offset));
            } else if self.unread.is_empty() {
                break;
            } else {
                let page = Box::pin(self.log.read(self.unread.start, self.bytes_max)).await?;
                self.log_start = self.log_start.max(page.log_start);
                self.range.start = self.unread.start.max(page.log_start);
                // A page that does not advance the offset marks the end of the log.
                let has_advanced = page.next > self.unread.start;
                self.unread.start = if has_advanced { page.next } else { self.unread.end };
                self.bytes_max = self.bytes_max.saturating_mul(4);
                self.batches = page.batches.into();
                self.batches.retain(|batch| span(batch).start < self.range.end);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use protocol::api::{CompactionMark, PartitionEnds};
    use protocol::batch::Compression;

    /// A log with one word for each offset: `key=value`, `key` for a tombstone, or `-` for none.
    pub(in crate::transfer) struct TextLog(pub(in crate::transfer) &'static str);

    impl Log for TextLog {
        fn name(&self) -> String {
            self.0.to_owned()
        }

        async fn history(&self) -> Result<History, Error> {
            let end = self.0.split(' ').count().try_into().unwrap();
            let partition = PartitionHistory {
                topic_id: Uuid::nil(),
                ends: PartitionEnds { high_watermark: end, ..PartitionEnds::default() },
                last_stable_offset: end,
                epochs: Vec::new(),
                compaction_decided: CompactionMark::default(),
                compaction_applied: CompactionMark::default(),
            };
            Ok(History { partition, transactions: None })
        }

        async fn read(&self, from: u64, _bytes_max: u64) -> Result<Page, Error> {
            let Some(word) = self.0.split(' ').nth(from.try_into().unwrap()) else {
                return Ok(Page { next: from, ..Page::default() });
            };
            let mut parts = word.split('=').map(Into::into);
            let record = Record { key: parts.next(), value: parts.next(), ..Record::default() };
            let batch = RecordBatch::build(&[record], Compression::None)
                .with_base_offset(from.cast_signed());
            let batches = if word == "-" { Vec::new() } else { vec![batch] };
            Ok(Page { batches, next: from + 1, ..Page::default() })
        }
    }
}
