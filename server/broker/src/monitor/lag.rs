//! Consumer group lag, in records and in time. Each node reports only the groups that it
//! coordinates, so every group is reported once across the cluster.
//!
//! Lag in time is not read from the log. The ends of partitions are sampled: the oldest sample
//! whose end lies beyond the group's committed offset gives the time since which the group has had
//! records to read.
//!
//! A partition that is assigned and has no committed offset is reported separately, and is not lag.
//! Stream processors are assigned changelog topics in which they never commit.

use crate::cluster::Cluster;
use crate::groups::{ConsumerGroups, GroupProgress};
use crate::replicas::Replicas;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::TopicPartition;
use protocol::api::{GroupLagView, LagSample};
use raft::GroupId;
use server_core::metadata::Image;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The maximum number of group and topic pairs that are exported as metric series. Those with the
/// largest lag are chosen.
pub const LAG_SERIES_MAX: usize = 1000;
/// The maximum number of high watermark samples per partition. Beyond it, every second sample is
/// dropped.
const WATERMARK_SAMPLES_MAX: usize = 32;
/// The number of lag samples kept per group, which covers ten minutes.
const HISTORY_MAX: usize = 60;
/// The time that one sample spends on counting records.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of partitions that are counted concurrently.
const COUNTS_IN_FLIGHT_MAX: usize = 16;

/// The current lags, and the samples from which they are computed.
#[derive(Debug, Default)]
pub(super) struct Lags {
    current: Mutex<Arc<Vec<GroupLagView>>>,
    /// The offsets that are retained in partitions without a commit, as `lag_records`.
    uncommitted: Mutex<Arc<Vec<GroupLagView>>>,
    watermarks: Mutex<BTreeMap<GroupId, HighWatermarkSamples>>,
    history: Mutex<LagHistory>,
}

/// The recent lag samples, oldest first, of each group that is exported in the metrics.
#[derive(Debug, Default)]
struct LagHistory(BTreeMap<String, VecDeque<LagSample>>);

impl LagHistory {
    /// Adds one sample per group. `lags` must be sorted with the largest lag first.
    fn record(&mut self, at_ms: i64, lags: &[GroupLagView]) {
        let mut current: BTreeMap<&str, LagSample> = BTreeMap::new();
        for lag in lags {
            if current.len() >= LAG_SERIES_MAX && !current.contains_key(lag.group.as_str()) {
                continue;
            }
            let sum =
                current.entry(&lag.group).or_insert(LagSample { at_ms, ..LagSample::default() });
            sum.lag_records += lag.lag_records;
            sum.lag_seconds = sum.lag_seconds.max(lag.lag_seconds);
        }
        self.0.retain(|group, _| current.contains_key(group.as_str()));
        for (group, sample) in current {
            let samples = self.0.entry(group.to_owned()).or_default();
            if samples.len() >= HISTORY_MAX {
                samples.pop_front();
            }
            samples.push_back(sample);
        }
    }
}

/// The high watermark samples of a partition, oldest first.
#[derive(Debug, Default)]
struct HighWatermarkSamples(VecDeque<(Instant, u64)>);

impl HighWatermarkSamples {
    fn record(&mut self, now: Instant, end: u64) {
        // Only the first time at which an offset was seen matters.
        if self.0.back().is_some_and(|(_, last)| *last == end) {
            return;
        }
        self.0.push_back((now, end));
        if self.0.len() > WATERMARK_SAMPLES_MAX {
            let mut keep = false;
            self.0.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }

    /// Returns the time of the first sample whose high watermark exceeds `offset`.
    fn first_beyond(&self, offset: u64) -> Option<Instant> {
        self.0.iter().find(|(_, end)| *end > offset).map(|(at, _)| *at)
    }
}

impl Lags {
    pub(super) fn current(&self) -> Arc<Vec<GroupLagView>> {
        Arc::clone(&self.current.lock())
    }

    pub(super) fn uncommitted(&self) -> Arc<Vec<GroupLagView>> {
        Arc::clone(&self.uncommitted.lock())
    }

    /// Returns the lag samples of the last ten minutes, for the time in which this node coordinated
    /// the group.
    pub(super) fn history(&self, group: &str) -> Vec<LagSample> {
        self.history.lock().0.get(group).into_iter().flatten().copied().collect()
    }

    /// Samples the high watermarks of all partitions that this node's groups consume, and
    /// recomputes the lags.
    pub(super) async fn sample(
        &self,
        image: &Image,
        cluster: &Cluster,
        groups: &ConsumerGroups,
        replicas: &Replicas,
    ) {
        let progress = groups.local_progress();
        let placed = |tp: &TopicPartition| {
            image.partition(&tp.topic, tp.partition).ok().map(|(_, placed)| placed.group)
        };
        let consumed: BTreeSet<GroupId> = progress
            .iter()
            .flat_map(|group| group.next_offsets.iter().map(|(tp, _)| tp).chain(&group.uncommitted))
            .filter_map(placed)
            .collect();
        let ranges = cluster.offset_ranges(&consumed).await;
        let mut behind: BTreeMap<TopicPartition, BTreeSet<u64>> = BTreeMap::new();
        for (tp, offset) in progress.iter().flat_map(|group| &group.next_offsets) {
            if placed(tp).and_then(|group| ranges.get(&group)).is_some_and(|(_, end)| offset < end)
            {
                behind.entry(tp.clone()).or_default().insert(*offset);
            }
        }
        let counts = count_unread(replicas, behind).await;
        let now = Instant::now();
        let mut watermarks = self.watermarks.lock();
        watermarks.retain(|group, _| consumed.contains(group));
        for (group, (_, end)) in &ranges {
            watermarks.entry(*group).or_default().record(now, *end);
        }
        let mut lags: BTreeMap<(&str, &str), GroupLagView> = BTreeMap::new();
        let mut uncommitted: BTreeMap<(&str, &str), GroupLagView> = BTreeMap::new();
        for group in &progress {
            for tp in &group.uncommitted {
                let Some((start, end)) = placed(tp).and_then(|group| ranges.get(&group)) else {
                    continue;
                };
                let key = (group.name.as_str(), tp.topic.as_str());
                lags.entry(key).or_insert_with(|| without_lag(group, tp));
                let unread = uncommitted.entry(key).or_insert_with(|| without_lag(group, tp));
                unread.lag_records += end.saturating_sub(*start);
            }
            for (tp, offset) in &group.next_offsets {
                let Some((partition, (start, end))) =
                    placed(tp).and_then(|group| Some((group, *ranges.get(&group)?)))
                else {
                    continue;
                };
                // Records that were deleted before they were read do not count as lag.
                let next = (*offset).max(start);
                let counted = counts.get(tp).and_then(|counts| counts.get(offset));
                // If no replica has counted in time, the offsets are an upper bound.
                let records = counted.copied().unwrap_or(end.saturating_sub(next));
                let samples = watermarks.get(&partition).filter(|_| records > 0);
                let since = samples.and_then(|samples| samples.first_beyond(next));
                let lag_seconds = since.map_or(0, |since| now.duration_since(since).as_secs());
                let key = (group.name.as_str(), tp.topic.as_str());
                let lag = lags.entry(key).or_insert_with(|| without_lag(group, tp));
                lag.lag_records += records;
                lag.lag_seconds = lag.lag_seconds.max(lag_seconds);
            }
        }
        let lags = largest_first(lags);
        self.history.lock().record(Timestamp::now().as_millisecond(), &lags);
        *self.current.lock() = Arc::new(lags);
        *self.uncommitted.lock() = Arc::new(largest_first(uncommitted));
    }
}

fn without_lag(group: &GroupProgress, tp: &TopicPartition) -> GroupLagView {
    GroupLagView {
        group: group.name.to_string(),
        topic: tp.topic.to_string(),
        members: u64::try_from(group.members).unwrap_or(u64::MAX),
        ..GroupLagView::default()
    }
}

fn largest_first(lags: BTreeMap<(&str, &str), GroupLagView>) -> Vec<GroupLagView> {
    let mut lags: Vec<GroupLagView> = lags.into_values().collect();
    lags.sort_by_key(|lag| std::cmp::Reverse(lag.lag_records));
    lags
}

/// Returns the number of records from each of the given offsets on, for the partitions that respond
/// in time.
async fn count_unread(
    replicas: &Replicas,
    starts: BTreeMap<TopicPartition, BTreeSet<u64>>,
) -> BTreeMap<TopicPartition, BTreeMap<u64, u64>> {
    let deadline = Instant::now() + COUNTS_TIMEOUT;
    let counts = stream::iter(starts).map(|(tp, starts)| async move {
        let counts =
            replicas.sample_counts(&tp, starts.iter().copied().collect(), deadline).await?;
        Some((tp, starts.into_iter().zip(counts).collect()))
    });
    let counts = counts.buffer_unordered(COUNTS_IN_FLIGHT_MAX).take_until(sleep_until(deadline));
    counts.filter_map(std::future::ready).collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_lag_history_sums_topics_and_is_bounded() {
        let lag = |group: &str, topic: &str, lag_records| GroupLagView {
            group: group.to_owned(),
            topic: topic.to_owned(),
            lag_records,
            lag_seconds: lag_records,
            members: 1,
        };
        let mut history = LagHistory::default();
        let count = i64::try_from(HISTORY_MAX).unwrap() + 5;
        for index in 0..count {
            history.record(index, &[lag("a", "t", 7), lag("a", "u", 3), lag("b", "t", 1)]);
        }
        let last = LagSample { at_ms: count - 1, lag_records: 10, lag_seconds: 7 };
        assert_eq!((history.0["a"].len(), history.0["a"].back()), (HISTORY_MAX, Some(&last)));
        history.record(count, &[lag("b", "t", 1)]);
        assert!(!history.0.contains_key("a"), "the history of a deleted group is dropped");
        let many: Vec<_> =
            (0..2 * LAG_SERIES_MAX).map(|index| lag(&index.to_string(), "t", 1)).collect();
        history.record(count + 1, &many);
        assert_eq!(history.0.len(), LAG_SERIES_MAX);
    }

    #[test]
    fn time_lag_starts_when_the_log_end_passes_the_group_offset() {
        let mut ends = HighWatermarkSamples::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, end) in [(0, 10), (10, 10), (20, 15), (30, 40)] {
            ends.record(at(second), end);
        }
        assert_eq!(ends.first_beyond(9), Some(at(0)));
        assert_eq!(ends.first_beyond(10), Some(at(20)));
        assert_eq!(ends.first_beyond(15), Some(at(30)));
        assert_eq!(ends.first_beyond(40), None);
        for second in 0..1000 {
            ends.record(at(40 + second), 41 + second);
        }
        assert!(ends.0.len() <= WATERMARK_SAMPLES_MAX);
        assert!(ends.first_beyond(0) == Some(at(0)), "the oldest sample is kept");
    }
}
