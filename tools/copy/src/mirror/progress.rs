//! Tracks the progress and lag of a mirror.
//!
//! The time lag is the age of the latest source poll whose records have all been copied. It
//! therefore keeps growing while the source is unreachable, and it depends only on the mirror's
//! clock.

use crate::text::{Count, Size, pluralize};
use crate::transfer::partition::CopyStepOutcome;
use jiff::Timestamp;
use protocol::api::{MirrorReport, PartitionEnds, REPORT_TOPICS_MAX, TopicReport};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum number of pending polls per topic. At the limit, every second one is dropped.
const PENDING_POLLS_MAX: usize = 32;
/// The maximum number of offset gaps that the result lists.
const GAPS_MAX: usize = 100;

/// The progress of all topics.
#[derive(Debug)]
pub(super) struct Progress {
    started: Instant,
    /// The start time of the last successful poll of the source.
    last_poll: Instant,
    /// The start time of the last successful sync of group offsets.
    pub(super) offsets_synced: Instant,
    /// The start time of the last complete sync of queues, unless the source is known to have none.
    pub(super) queues_synced: Option<Instant>,
    pub(super) topics: BTreeMap<String, TopicProgress>,
    /// The current failures that affect all topics, by task.
    pub(super) errors: BTreeMap<&'static str, String>,
    totals: Totals,
}

/// The progress of one topic.
#[derive(Debug, Default)]
pub(super) struct TopicProgress {
    /// The topic's ids in the source and in the target, while it is being copied.
    pub(super) ids: Option<(Uuid, Uuid)>,
    /// The id of the source topic that `ends` belong to. It outlasts a failure of the copy.
    pub(super) source_id: Option<Uuid>,
    /// The offset below which each partition of the copy shows all records.
    pub(super) ends: Vec<u64>,
    /// The end offset of each partition of the copy. It exceeds the one in `ends` while a
    /// transaction is unfinished there.
    log_ends: Vec<u64>,
    /// The current error of each partition. The key `None` holds an error of the whole topic.
    pub(super) errors: BTreeMap<Option<usize>, String>,
    pub(super) is_promoted: bool,
    /// The last known offsets of each partition of the source.
    source: Vec<PartitionEnds>,
    /// The start time and high watermarks of each poll whose records have not all been copied,
    /// oldest first.
    pending: VecDeque<(Instant, Vec<u64>)>,
    /// The start time of the latest poll whose records have all been copied.
    caught_up_at: Option<Instant>,
    /// The timestamp of the last copied record. It is used to estimate the lag while `caught_up_at`
    /// is `None`.
    timestamp: Option<i64>,
    missed: u64,
    /// The latest count of each lagging partition.
    pub(super) backlogs: BTreeMap<u32, Backlog>,
}

/// The number of records that a copy lacked below an offset of its source. Markers and gaps make it
/// smaller than the lag in offsets.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backlog {
    pub(super) records: u64,
    pub(super) below: u64,
}

/// The result of `--once`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Totals {
    topics: usize,
    partitions: usize,
    records: u64,
    bytes: u64,
    /// The total lag of all copies, in records.
    behind: u64,
    /// The offsets that the source removed before they were copied.
    gaps: Vec<OffsetGap>,
}

#[derive(Debug, Clone, Serialize)]
struct OffsetGap {
    topic: String,
    partition: usize,
    first_offset: u64,
    last_offset: u64,
}

impl Progress {
    /// Returns the progress of a mirror that starts now.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            started: now,
            last_poll: now,
            offsets_synced: now,
            queues_synced: None,
            topics: BTreeMap::new(),
            errors: BTreeMap::new(),
            totals: Totals::default(),
        }
    }

    /// Returns the progress of a topic, and creates the entry if necessary.
    pub(super) fn topic(&mut self, name: &str) -> &mut TopicProgress {
        self.topics.entry(name.to_owned()).or_default()
    }

    /// Records a topic's offsets from a poll of the source that started at `polled_at`.
    pub(super) fn observe(
        &mut self,
        name: &str,
        partitions: &[Option<PartitionEnds>],
        polled_at: Instant,
    ) {
        self.last_poll = polled_at;
        let topic = self.topic(name);
        topic.source.resize(partitions.len(), PartitionEnds::default());
        for (stored, polled) in topic.source.iter_mut().zip(partitions) {
            *stored = polled.unwrap_or(*stored);
        }
        // A leaderless partition has an unknown high watermark, so such a poll cannot show that the
        // copy has caught up.
        let ends = partitions.iter().map(|ends| ends.map(|ends| ends.high_watermark));
        if let Some(ends) = ends.collect() {
            if topic.pending.len() == PENDING_POLLS_MAX {
                topic.pending = topic.pending.drain(..).step_by(2).collect();
            }
            topic.pending.push_back((polled_at, ends));
            topic.drain_copied_polls();
        }
    }

    /// Records a copied page, after which the partition's copy shows the records below `end`, and
    /// has those below `log_end`.
    pub(super) fn advance(
        &mut self,
        name: &str,
        partition: usize,
        (end, log_end): (u64, u64),
        outcome: &CopyStepOutcome,
    ) {
        self.totals.records += outcome.records;
        self.totals.bytes += outcome.bytes;
        if let Some(missed) = outcome.missed.as_ref().filter(|_| self.totals.gaps.len() < GAPS_MAX)
        {
            let topic = name.to_owned();
            let first_offset = missed.start;
            let last_offset = missed.end - 1;
            self.totals.gaps.push(OffsetGap { topic, partition, first_offset, last_offset });
        }
        let topic = self.topic(name);
        topic.missed += outcome.missed.as_ref().map_or(0, |missed| missed.end - missed.start);
        topic.timestamp = outcome.timestamp.filter(|time| *time > 0).or(topic.timestamp);
        topic.ends.get_mut(partition).into_iter().for_each(|stored| *stored = end);
        topic.log_ends.get_mut(partition).into_iter().for_each(|stored| *stored = log_end);
        topic.errors.remove(&Some(partition));
        topic.drain_copied_polls();
    }

    /// Returns what was copied so far.
    pub(super) fn totals(&self) -> Totals {
        let copied = || self.topics.values().filter(|topic| topic.ids.is_some());
        Totals {
            topics: copied().count(),
            partitions: copied().map(|topic| topic.ends.len()).sum(),
            behind: copied().map(TopicProgress::lag_records).sum(),
            ..self.totals.clone()
        }
    }

    /// Returns the number of records that are still to be copied, also in topics that have not
    /// started yet.
    pub(super) fn backlog(&self) -> u64 {
        let copied =
            self.topics.values().filter(|it| !it.is_promoted && !it.errors.contains_key(&None));
        copied.map(TopicProgress::lag_records).sum()
    }

    /// Returns the report for a heartbeat.
    pub(super) fn report(&self) -> MirrorReport {
        let now = Instant::now();
        let ms = |age: Duration| u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let followed = self.topics.iter().filter(|(_, topic)| !topic.is_promoted);
        let notable = followed.filter(|(_, topic)| {
            topic.caught_up_at != Some(self.last_poll)
                || topic.missed > 0
                || !topic.errors.is_empty()
        });
        let reports = notable.map(|(name, topic)| TopicReport {
            topic: name.clone(),
            lag_records: topic.lag_records(),
            lag_ms: ms(topic.lag(self.started, now)),
            missed_records: topic.missed,
            error: topic.errors.values().next().cloned(),
        });
        let mut topics: Vec<TopicReport> = reports.collect();
        topics.sort_by_key(|topic| Reverse((topic.error.is_some(), topic.lag_ms)));
        let unlisted =
            topics.drain(REPORT_TOPICS_MAX.min(topics.len())..).map(|topic| topic.lag_ms);
        MirrorReport {
            lag_ms: unlisted.fold(ms(now - self.last_poll), u64::max),
            offsets_lag_ms: ms(now - self.offsets_synced.min(self.queues_synced.unwrap_or(now))),
            error: self.errors.values().next().cloned(),
            topics,
        }
    }
}

impl TopicProgress {
    /// Records that copying starts or resumes from these end offsets.
    pub(super) fn start(
        &mut self,
        source_id: Uuid,
        target_id: Uuid,
        ends: Vec<u64>,
        log_ends: Vec<u64>,
    ) {
        self.ids = Some((source_id, target_id));
        self.source_id = Some(source_id);
        self.log_ends = log_ends;
        self.ends = ends;
        self.is_promoted = false;
        self.errors.clear();
        self.drain_copied_polls();
    }

    fn drain_copied_polls(&mut self) {
        let is_copied = |ends: &[u64]| {
            self.ids.is_some()
                && ends.len() <= self.ends.len()
                && ends.iter().zip(&self.ends).all(|(source, copy)| source <= copy)
        };
        if let Some(newest) = self.pending.iter().rposition(|(_, ends)| is_copied(ends)) {
            self.caught_up_at =
                self.pending.drain(..=newest).next_back().map(|(polled_at, _)| polled_at);
        }
    }

    /// Returns the offsets that the copy lacks in each partition that lags. Records that the copy
    /// has behind an unfinished transaction do not count, because a forced promotion keeps them.
    pub(super) fn lagging(&self) -> impl Iterator<Item = (u32, Range<u64>)> {
        let ends = self.log_ends.iter().copied().chain(std::iter::repeat(0));
        let lacking = self
            .source
            .iter()
            .zip(ends)
            .map(|(source, end)| end.max(source.log_start_offset)..source.high_watermark);
        (0..).zip(lacking).filter(|(_, offsets)| !offsets.is_empty())
    }

    /// Returns the lag in records. It is an upper bound if the copy or the source has advanced
    /// since the last count.
    fn lag_records(&self) -> u64 {
        let lag = |(partition, offsets): (u32, Range<u64>)| {
            let counted = self
                .backlogs
                .get(&partition)
                .map(|it| it.records + offsets.end.saturating_sub(it.below));
            counted.unwrap_or(u64::MAX).min(offsets.end - offsets.start)
        };
        self.lagging().map(lag).sum()
    }

    fn lag(&self, started: Instant, now: Instant) -> Duration {
        if let Some(caught_up_at) = self.caught_up_at {
            return now - caught_up_at;
        }
        let age = self.timestamp.map_or(0, |time| Timestamp::now().as_millisecond() - time);
        Duration::from_millis(age.try_into().unwrap_or(0)).max(now - started)
    }
}

impl Totals {
    /// Formats the totals as one line of text.
    pub fn summary(&self) -> String {
        let topics = pluralize(self.topics, "topic");
        let partitions = pluralize(self.partitions, "partition");
        let records = pluralize(self.records, "record");
        let size = Size(self.bytes);
        format!("{topics}, {partitions}: {records} copied ({size}), {} behind", Count(self.behind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_last_fully_copied_poll() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let ends = |end| Some(PartitionEnds { high_watermark: end, ..PartitionEnds::default() });
        let mut progress = Progress::new(start);
        let lag = |progress: &mut Progress| {
            let topic = progress.topic("t");
            (topic.lag_records(), topic.lag(start, at(10)).as_secs())
        };
        progress.topic("t").start(Uuid::nil(), Uuid::nil(), vec![0, 0], vec![0, 0]);
        progress.observe("t", &[ends(0), ends(0)], at(1));
        progress.observe("t", &[ends(5), ends(0)], at(2));
        progress.observe("t", &[ends(9), ends(1)], at(3));
        assert_eq!(lag(&mut progress), (10, 9));
        progress.topic("t").backlogs.insert(0, Backlog { records: 2, below: 5 });
        assert_eq!(lag(&mut progress), (2 + 4 + 1, 9));
        // Records behind an open transaction are not lacking, but the copy has not caught up.
        progress.advance("t", 0, (0, 9), &CopyStepOutcome::default());
        assert_eq!(lag(&mut progress), (1, 9));
        progress.advance("t", 0, (9, 9), &CopyStepOutcome::default());
        assert_eq!(lag(&mut progress), (1, 8));
        progress.advance("t", 1, (1, 1), &CopyStepOutcome::default());
        progress.observe("t", &[ends(9), None], at(4));
        assert_eq!(
            lag(&mut progress),
            (0, 7),
            "a poll with a leaderless partition does not reduce the lag"
        );
    }
}
