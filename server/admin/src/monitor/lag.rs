//! Consumer group lag, in records and in time. Each node reports only the groups that it
//! coordinates, so every group is reported once across the cluster.
//!
//! [`server_broker::lag`] defines which records count.

use super::backlogs::{Backlogs, Wanted};
use crate::census::Census;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::TopicPartition;
use protocol::api::{GroupLagView, LagSample};
use raft::GroupId;
use server_broker::groups::{ConsumerGroups, GroupProgress};
use server_broker::lag::{MemberKeys, Position, ReadStart, ReadStarts, Reading};
use server_broker::replicas::Replicas;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of group and topic pairs that are exported as metric series. Those with the
/// oldest unread records are chosen, because the alert reads their age.
pub const LAG_SERIES_MAX: usize = 1000;
/// The number of lag samples kept per group, which covers ten minutes.
const HISTORY_MAX: usize = 60;

/// The current lags, and their history.
#[derive(Debug, Default)]
pub(super) struct Lags {
    current: Mutex<Arc<Vec<GroupLagView>>>,
    /// The offsets that are retained in partitions without a commit, as `lag_records`.
    uncommitted: Mutex<Arc<Vec<GroupLagView>>>,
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

    /// Measures the lag of the groups that this node coordinates.
    pub(super) async fn sample(
        &self,
        backlogs: &mut Backlogs,
        census: &Census,
        groups: &ConsumerGroups,
        replicas: &Replicas,
    ) {
        let progress = groups.local_progress();
        let consumed =
            progress.iter().flat_map(|group| &group.partitions).map(|row| row.log).collect();
        let ranges = census.offset_ranges(&consumed).await;
        let starts = groups.read_starts();
        let readers = progress.iter().flat_map(GroupProgress::readers).collect();
        starts.find(readers).await;
        starts.confirm(starts_in_use(&progress, starts, &ranges)).await;

        let mut rows = Vec::new();
        let mut wanted = BTreeMap::new();
        for group in &progress {
            for row in &group.partitions {
                let start = row.lag_start(starts).offset();
                let range = ranges.get(&row.log).copied();
                let new = || Wanted { at: row.at.clone(), range, starts: BTreeSet::new() };
                wanted.entry(row.log).or_insert_with(new).starts.insert(start);
                rows.push((group, row, start));
            }
        }
        let now_ms = Timestamp::now().as_millisecond();
        backlogs.measure(replicas, wanted, now_ms).await;

        let mut lags = BTreeMap::new();
        let mut uncommitted = BTreeMap::new();
        let mut readings = Vec::new();
        for (group, row, start) in rows {
            let key = (group.name.as_str(), row.at.topic.as_str());
            if let Some(backlog) = backlogs.get(row.log, start) {
                let lag = lags.entry(key).or_insert_with(|| without_lag(group, &row.at));
                lag.lag_records += backlog.records;
                lag.lag_seconds = lag.lag_seconds.max(backlog.age_seconds(now_ms));
                if group.is_active(now_ms) {
                    let reading = Reading { at_ms: now_ms, start, records: backlog.records };
                    readings.push((&group.name, row.log, reading));
                }
            }
            if let (Position::Uncommitted(..), Some((start, end))) =
                (row.position, ranges.get(&row.log))
            {
                let retained =
                    uncommitted.entry(key).or_insert_with(|| without_lag(group, &row.at));
                retained.lag_records += end.saturating_sub(*start);
            }
        }
        groups.trends.lock().record(readings);
        let lags = largest_first(lags);
        self.history.lock().record(now_ms, &lags);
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
    lags.sort_by_key(|lag| std::cmp::Reverse((lag.lag_seconds, lag.lag_records)));
    lags
}

/// Returns the start offsets on which the lags depend. A member that was not seen fetching gets the
/// current end of the log, because it must read what follows wherever it starts.
fn starts_in_use(
    progress: &[GroupProgress],
    starts: &ReadStarts,
    ranges: &BTreeMap<GroupId, (u64, u64)>,
) -> Vec<(MemberKeys, ReadStart)> {
    let rows = progress.iter().flat_map(|group| &group.partitions);
    rows.filter_map(|row| {
        let reader = row.reader?;
        let assigned = ranges.get(&row.log).map(|(_, end)| ReadStart::Assigned(*end));
        let start = starts.get(reader).or(assigned)?;
        row.position.uses(start).then_some((reader, start))
    })
    .collect()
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
}
