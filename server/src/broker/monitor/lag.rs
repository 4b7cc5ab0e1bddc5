//! How far consumer groups are behind, in records and in time: of the groups that are coordinated here, so that over all
//! nodes each is told once.
//!
//! Lag in time is not read from the log. The ends of partitions are sampled: the oldest sample whose end lies beyond
//! the group's committed offset gives the time since which the group has had records to read.

use crate::broker::cluster::Cluster;
use crate::broker::groups::ConsumerGroups;
use crate::metadata::Image;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::api::{GroupLagView, LagSample};
use raft::GroupId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

/// Groups with topics that metrics tell of, those with the largest lag: each is a series.
pub const LAG_SERIES_MAX: usize = 1000;
/// Looks at the end of a partition that are kept; each second one is dropped when there are more.
const ENDS_MAX: usize = 32;
/// Looks at a group that are kept: those of ten minutes.
const HISTORY_MAX: usize = 60;

/// The lags, and what they follow from.
#[derive(Debug, Default)]
pub(super) struct Lags {
    now: Mutex<Arc<Vec<GroupLagView>>>,
    ends: Mutex<BTreeMap<GroupId, Ends>>,
    history: Mutex<History>,
}

/// How far each group was behind at the last looks, the oldest first: those groups that metrics tell of.
#[derive(Debug, Default)]
struct History(BTreeMap<String, VecDeque<LagSample>>);

impl History {
    /// Adds what a look has seen; the lags with the largest first.
    fn note(&mut self, at_ms: i64, lags: &[GroupLagView]) {
        let mut now: BTreeMap<&str, LagSample> = BTreeMap::new();
        for lag in lags {
            if now.len() >= LAG_SERIES_MAX && !now.contains_key(lag.group.as_str()) {
                continue;
            }
            let sum = now.entry(&lag.group).or_insert(LagSample { at_ms, ..LagSample::default() });
            sum.lag_records += lag.lag_records;
            sum.lag_seconds = sum.lag_seconds.max(lag.lag_seconds);
        }
        self.0.retain(|group, _| now.contains_key(group.as_str()));
        for (group, sample) in now {
            let samples = self.0.entry(group.to_owned()).or_default();
            if samples.len() >= HISTORY_MAX {
                samples.pop_front();
            }
            samples.push_back(sample);
        }
    }
}

/// Where a partition ended, and when; the oldest first.
#[derive(Debug, Default)]
struct Ends(VecDeque<(Instant, u64)>);

impl Ends {
    fn note(&mut self, now: Instant, end: u64) {
        // What did not move needs no second row: since the first it has been so.
        if self.0.back().is_some_and(|(_, last)| *last == end) {
            return;
        }
        self.0.push_back((now, end));
        if self.0.len() > ENDS_MAX {
            let mut keep = false;
            self.0.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }

    /// Since when there is something after an offset, as far as that was seen.
    fn beyond(&self, offset: u64) -> Option<Instant> {
        self.0.iter().find(|(_, end)| *end > offset).map(|(at, _)| *at)
    }
}

impl Lags {
    pub(super) fn now(&self) -> Arc<Vec<GroupLagView>> {
        Arc::clone(&self.now.lock())
    }

    /// How far a group was behind in the last ten minutes, as long as it was coordinated here.
    pub(super) fn history(&self, group: &str) -> Vec<LagSample> {
        self.history.lock().0.get(group).into_iter().flatten().copied().collect()
    }

    /// Looks at the ends of all partitions that groups of this node read.
    pub(super) async fn look(&self, image: &Image, cluster: &Cluster, groups: &ConsumerGroups) {
        let progress = groups.progress_here();
        let placed = |at: &protocol::TopicPartition| {
            image.partition(&at.topic, at.partition).ok().map(|(_, placed)| placed.group)
        };
        let read: BTreeSet<GroupId> = progress
            .iter()
            .flat_map(|group| &group.wants)
            .filter_map(|(at, _)| placed(at))
            .collect();
        let spans = cluster.spans(&read).await;
        let now = Instant::now();
        let mut ends = self.ends.lock();
        ends.retain(|group, _| read.contains(group));
        for (group, (_, end)) in &spans {
            ends.entry(*group).or_default().note(now, *end);
        }
        let mut lags: BTreeMap<(&str, &str), GroupLagView> = BTreeMap::new();
        for group in &progress {
            for (at, wanted) in &group.wants {
                let Some((partition, (start, end))) =
                    placed(at).and_then(|group| Some((group, *spans.get(&group)?)))
                else {
                    continue;
                };
                // What was trimmed before it was read is not waited for any more.
                let next = (*wanted).max(start);
                let since = ends.get(&partition).and_then(|ends| ends.beyond(next));
                let waits = since.map_or(0, |since| now.duration_since(since).as_secs());
                let key = (group.name.as_str(), at.topic.as_str());
                let lag = lags.entry(key).or_insert_with(|| GroupLagView {
                    group: group.name.to_string(),
                    topic: at.topic.to_string(),
                    members: u64::try_from(group.members).unwrap_or(u64::MAX),
                    ..GroupLagView::default()
                });
                lag.lag_records += end.saturating_sub(next);
                lag.lag_seconds = lag.lag_seconds.max(waits);
            }
        }
        let mut lags: Vec<GroupLagView> = lags.into_values().collect();
        lags.sort_by_key(|lag| std::cmp::Reverse(lag.lag_records));
        self.history.lock().note(Timestamp::now().as_millisecond(), &lags);
        *self.now.lock() = Arc::new(lags);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_history_of_a_group_adds_its_topics_up_and_has_an_end() {
        let lag = |group: &str, topic: &str, lag_records| GroupLagView {
            group: group.to_owned(),
            topic: topic.to_owned(),
            lag_records,
            lag_seconds: lag_records,
            members: 1,
        };
        let mut history = History::default();
        let looks = i64::try_from(HISTORY_MAX).unwrap() + 5;
        for at in 0..looks {
            history.note(at, &[lag("a", "t", 7), lag("a", "u", 3), lag("b", "t", 1)]);
        }
        let last = LagSample { at_ms: looks - 1, lag_records: 10, lag_seconds: 7 };
        assert_eq!((history.0["a"].len(), history.0["a"].back()), (HISTORY_MAX, Some(&last)));
        history.note(looks, &[lag("b", "t", 1)]);
        assert!(!history.0.contains_key("a"), "a group that is gone takes no memory");
        let many: Vec<_> = (0..2 * LAG_SERIES_MAX).map(|at| lag(&at.to_string(), "t", 1)).collect();
        history.note(looks + 1, &many);
        assert_eq!(history.0.len(), LAG_SERIES_MAX);
    }

    #[test]
    fn a_group_waits_since_the_log_ended_beyond_it() {
        let (mut ends, start) = (Ends::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (second, end) in [(0, 10), (10, 10), (20, 15), (30, 40)] {
            ends.note(at(second), end);
        }
        assert_eq!(ends.beyond(9), Some(at(0)));
        assert_eq!(ends.beyond(10), Some(at(20)));
        assert_eq!(ends.beyond(15), Some(at(30)));
        assert_eq!(ends.beyond(40), None);
        for second in 0..1000 {
            ends.note(at(40 + second), 41 + second);
        }
        assert!(ends.0.len() <= ENDS_MAX);
        assert!(ends.beyond(0) == Some(at(0)), "the oldest stays");
    }
}
