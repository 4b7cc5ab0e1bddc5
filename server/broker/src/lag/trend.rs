//! Whether a group works off its lag, judged from the samples that its coordinator takes.
//!
//! A commit is no evidence of progress, because some clients commit the same offset again. The
//! samples exist only in memory, so a new coordinator starts without a trend.

use protocol::api::LagProgress;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::coordinator::GroupName;
use std::collections::BTreeMap;

/// The maximum number of pairs of a group and a partition whose trend a node keeps. That of the
/// others is unknown.
const TRENDS_MAX: usize = 100_000;
/// The age up to which unread records are normal. Kafka clients commit every five seconds.
const FRESH_MS: i64 = 10_000;
/// How long records wait at one offset before their group counts as stuck.
const STUCK_MS: i64 = 30_000;
/// The distance between the samples that a trend keeps. The lag is compared with the older one.
const BASELINE_MS: i64 = 30_000;

/// A group's lag in one partition at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    pub at_ms: i64,
    /// The offset from which records are lag.
    pub start: u64,
    pub records: u64,
}

/// What the samples of one group and partition have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trend {
    baseline: Reading,
    next_baseline: Reading,
    /// The first of the latest samples that all have lag and the same start.
    stalled: Option<Reading>,
}

impl Trend {
    fn after(previous: Option<Self>, sample: Reading) -> Self {
        let (baseline, next_baseline) = match previous {
            None => (sample, sample),
            Some(trend) if sample.at_ms - trend.next_baseline.at_ms >= BASELINE_MS => {
                (trend.next_baseline, sample)
            }
            Some(trend) => (trend.baseline, trend.next_baseline),
        };
        let stalled =
            previous.and_then(|it| it.stalled).filter(|reading| reading.start == sample.start);
        let stalled = (sample.records > 0).then_some(stalled.unwrap_or(sample));
        Self { baseline, next_baseline, stalled }
    }
}

/// The trends of the groups that this node coordinates, by the Raft group of the partition.
#[derive(Debug, Default)]
pub struct Trends(BTreeMap<GroupName, BTreeMap<GroupId, Trend>>);

impl Trends {
    /// Adds a round of samples, and forgets the trends that it lacks.
    pub fn record(&mut self, samples: Vec<(&GroupName, GroupId, Reading)>) {
        let previous = std::mem::take(self);
        for (group, log, sample) in samples.into_iter().take(TRENDS_MAX) {
            let trend = Trend::after(previous.get(group, log), sample);
            self.0.entry(group.clone()).or_default().insert(log, trend);
        }
    }

    pub fn of_group(&self, group: &GroupName) -> BTreeMap<GroupId, Trend> {
        self.0.get(group).cloned().unwrap_or_default()
    }

    fn get(&self, group: &GroupName, log: GroupId) -> Option<Trend> {
        self.0.get(group)?.get(&log).copied()
    }
}

/// What is known about a group in a partition whose lag could be measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Symptoms {
    pub now: Reading,
    /// The time of the oldest unread record.
    pub oldest_ms: Option<i64>,
    pub(crate) has_member: bool,
    pub(crate) committed_at_ms: Option<i64>,
    pub(crate) trend: Option<Trend>,
}

impl Symptoms {
    /// Returns the time since which records have waited at the current offset.
    pub(crate) fn stalled_since_ms(&self) -> Option<i64> {
        let stalled = self.trend?.stalled?;
        (stalled.start == self.now.start && self.now.records > 0).then_some(stalled.at_ms)
    }

    pub(crate) fn progress(&self) -> LagProgress {
        let Self { now, has_member, .. } = *self;
        let age = |ms: i64| now.at_ms.saturating_sub(ms);
        let is_stalled = self.stalled_since_ms().is_some_and(|ms| age(ms) >= STUCK_MS);
        // A consumer that assigns partitions to itself commits without being a member.
        let has_recent_commit = self.committed_at_ms.is_some_and(|ms| age(ms) < STUCK_MS);
        let baseline =
            self.trend.map(|it| it.baseline).filter(|reading| age(reading.at_ms) >= FRESH_MS);
        match baseline {
            _ if now.records == 0 => LagProgress::CaughtUp,
            _ if !has_member && !has_recent_commit => LagProgress::NoMember,
            _ if is_stalled => LagProgress::Stuck,
            _ if self.oldest_ms.is_some_and(|ms| age(ms) < FRESH_MS) => LagProgress::KeepingUp,
            // The lag of a healthy group also grows between its commits.
            _ if self.oldest_ms.is_none() => LagProgress::Unknown,
            Some(then) if now.start > then.start && now.records < then.records => {
                LagProgress::CatchingUp
            }
            Some(then) if now.start > then.start || now.records > then.records => {
                LagProgress::FallingBehind
            }
            Some(_) | None => LagProgress::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LagProgress::{
        CatchingUp, CaughtUp, FallingBehind, KeepingUp, NoMember, Stuck, Unknown,
    };
    use super::*;

    /// Returns the symptoms of a member with old records, after readings of its start and its lag
    /// that are ten seconds apart. The last one is the present.
    fn after(readings: &[(u64, u64)]) -> Symptoms {
        let mut readings: Vec<_> = (0..)
            .zip(readings)
            .map(|(index, &(start, records))| Reading { at_ms: index * 10_000, start, records })
            .collect();
        let now = readings.pop().unwrap();
        let trend = readings.into_iter().fold(None, |trend, it| Some(Trend::after(trend, it)));
        Symptoms { now, oldest_ms: Some(-60_000), has_member: true, committed_at_ms: None, trend }
    }

    #[test]
    fn a_stuck_consumer_differs_from_a_slow_one() {
        let waiting = after(&[(5, 9); 4]);
        let slow = after(&[(5, 9), (6, 20)]);
        let long_ago = [[(0, 0); 7].as_slice(), &[(1, 90); 7], &[(2, 80)]].concat();
        for (case, symptoms, expected) in [
            ("no lag", after(&[(5, 0)]), CaughtUp),
            ("a new coordinator", after(&[(5, 9)]), Unknown),
            ("too early to tell", after(&[(5, 9); 3]), Unknown),
            ("waiting", waiting, Stuck),
            ("the same commit again", Symptoms { committed_at_ms: Some(30_000), ..waiting }, Stuck),
            ("stopped", Symptoms { has_member: false, ..waiting }, NoMember),
            ("idle until now", after(&[(5, 0), (5, 0), (5, 0), (5, 9)]), FallingBehind),
            ("resumed", after(&[(5, 9), (5, 9), (5, 9), (6, 8)]), CatchingUp),
            ("only recent samples count", after(&long_ago), CatchingUp),
            ("retention is no progress", after(&[(5, 9), (5, 3)]), Unknown),
            ("slow", slow, FallingBehind),
            ("as fast as the producers", after(&[(5, 9), (50, 9)]), FallingBehind),
            ("records of unknown age", Symptoms { oldest_ms: None, ..slow }, Unknown),
            ("recent records", Symptoms { oldest_ms: Some(9000), ..slow }, KeepingUp),
            (
                "commits without a member",
                Symptoms { has_member: false, committed_at_ms: Some(9000), ..slow },
                FallingBehind,
            ),
        ] {
            assert_eq!(symptoms.progress(), expected, "{case}");
        }
    }
}
