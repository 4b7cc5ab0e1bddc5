//! Measures the records that follow an offset: their number, and the time of the first.
//!
//! Groups at the same offset share a measurement. A round has a time limit and begins with what has
//! waited longest, so many backlogs make the measurements less frequent but leave none out.

use futures::{StreamExt, stream};
use protocol::TopicPartition;
use raft::GroupId;
use server_broker::replicas::{OLDEST_STARTS_MAX, Replicas, TimedRecord};
use server_core::fan_out::FanOut;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time after which a round starts no further measurement.
const ROUND_DURATION_MAX: Duration = Duration::from_secs(3);
/// The timeout of one measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent measurements. Each holds at most one batch in memory.
const MEASUREMENTS_IN_FLIGHT_MAX: usize = 8;

/// The offsets from which groups read one partition.
pub(super) struct Wanted {
    pub(super) at: TopicPartition,
    /// The log start offset and the high watermark, unless no replica responds.
    pub(super) range: Option<(u64, u64)>,
    pub(super) starts: BTreeSet<u64>,
}

/// The records from one offset on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Backlog {
    pub(super) records: u64,
    oldest: Option<TimedRecord>,
    /// When this node first saw records here. It stands in while the oldest cannot be read.
    seen_ms: Option<i64>,
    /// The offset up to which `records` is counted or estimated.
    end: u64,
}

impl Backlog {
    pub(super) fn age_seconds(&self, now_ms: i64) -> u64 {
        let since_ms = self.oldest.map(|oldest| oldest.time_ms).or(self.seen_ms).unwrap_or(now_ms);
        u64::try_from(now_ms.saturating_sub(since_ms) / 1000).unwrap_or(0)
    }

    /// Adapts the backlog to the offsets `start..end`. Each new offset counts as a record until it
    /// is measured.
    fn estimate(&mut self, start: u64, end: u64, now_ms: i64) {
        let records = self.records + end.saturating_sub(self.end);
        self.end = end;
        self.oldest = self.oldest.filter(|oldest| oldest.offset >= start);
        self.update(records.min(end.saturating_sub(start)), None, now_ms);
    }

    fn update(&mut self, records: u64, oldest: Option<TimedRecord>, now_ms: i64) {
        self.records = records;
        self.oldest = oldest.or(self.oldest).filter(|_| records > 0);
        self.seen_ms = (records > 0).then_some(self.seen_ms.unwrap_or(now_ms));
    }
}

/// The latest measurements, by partition and offset.
#[derive(Debug, Default)]
pub(super) struct Backlogs(BTreeMap<(GroupId, u64), Entry>);

#[derive(Debug, Clone, Copy)]
struct Entry {
    backlog: Backlog,
    /// When the entry was added, or its last measurement ended.
    waiting_since: Instant,
}

/// Some backlogs of one partition, which are measured together.
struct Measurement {
    waiting_since: Option<Instant>,
    log: GroupId,
    at: TopicPartition,
    backlogs: Vec<(u64, Backlog)>,
}

impl Backlogs {
    pub(super) fn get(&self, log: GroupId, start: u64) -> Option<Backlog> {
        self.0.get(&(log, start)).map(|entry| entry.backlog)
    }

    /// Measures the wanted backlogs, and forgets all others.
    pub(super) async fn measure(
        &mut self,
        replicas: &Replicas,
        wanted: BTreeMap<GroupId, Wanted>,
        now_ms: i64,
    ) {
        let round_end = Instant::now() + ROUND_DURATION_MAX;
        let measured: Vec<Measurement> = stream::iter(self.plan(wanted, now_ms))
            .take_while(|_| ready(Instant::now() < round_end))
            .map(|measurement| measurement.run(replicas, now_ms))
            .in_any_order(MEASUREMENTS_IN_FLIGHT_MAX)
            .collect()
            .await;
        let waiting_since = Instant::now();
        for Measurement { log, backlogs, .. } in measured {
            for (start, backlog) in backlogs {
                self.0.insert((log, start), Entry { backlog, waiting_since });
            }
        }
    }

    fn plan(&mut self, wanted: BTreeMap<GroupId, Wanted>, now_ms: i64) -> Vec<Measurement> {
        // Carry the waiting time over, so that a group whose offset has moved keeps its place in
        // the order of measurements.
        let mut turns: BTreeMap<GroupId, Instant> = BTreeMap::new();
        self.0.retain(|(log, start), entry| {
            let is_wanted = wanted.get(log).is_some_and(|wanted| wanted.starts.contains(start));
            if !is_wanted {
                let turn = turns.entry(*log).or_insert(entry.waiting_since);
                *turn = entry.waiting_since.min(*turn);
            }
            is_wanted
        });
        let mut measurements = Vec::new();
        for (log, Wanted { at, range, starts }) in wanted {
            // An unreachable partition keeps its last backlogs, which go on ageing.
            let Some((log_start, end)) = range else { continue };
            let waiting_since = turns.get(&log).copied().unwrap_or_else(Instant::now);
            let new = Entry { backlog: Backlog::default(), waiting_since };
            let mut behind = Vec::new();
            for start in starts {
                let entry = self.0.entry((log, start)).or_insert(new);
                entry.backlog.estimate(start.max(log_start), end, now_ms);
                if start.max(log_start) < end {
                    behind.push((start, *entry));
                }
            }
            measurements.extend(behind.chunks(OLDEST_STARTS_MAX).map(|chunk| Measurement {
                waiting_since: chunk.iter().map(|(_, entry)| entry.waiting_since).min(),
                log,
                at: at.clone(),
                backlogs: chunk.iter().map(|(start, entry)| (*start, entry.backlog)).collect(),
            }));
        }
        measurements.sort_by_key(|measurement| measurement.waiting_since);
        measurements
    }
}

impl Measurement {
    async fn run(mut self, replicas: &Replicas, now_ms: i64) -> Self {
        let deadline = Instant::now() + MEASURE_TIMEOUT;
        let starts = self.backlogs.iter().map(|(start, _)| *start).collect();
        let counts = timeout_at(deadline, replicas.sample_counts(&self.at, starts, deadline)).await;
        let counts = counts.ok().flatten().unwrap_or_default();
        for ((_, backlog), records) in self.backlogs.iter_mut().zip(counts) {
            backlog.update(records, None, now_ms);
        }
        let behind: Vec<_> = self.backlogs.iter_mut().filter(|(_, it)| it.records > 0).collect();
        if !behind.is_empty() {
            let starts = behind.iter().map(|(start, backlog)| (*start, backlog.oldest)).collect();
            let found = replicas.find_oldest(&self.at, starts, deadline).await;
            for ((_, backlog), oldest) in behind.into_iter().zip(found) {
                backlog.update(backlog.records, oldest, now_ms);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_ages_whether_or_not_it_can_be_measured() {
        let mut backlog = Backlog::default();
        backlog.estimate(10, 30, 50_000);
        assert_eq!((backlog.records, backlog.age_seconds(60_000)), (20, 10), "not measured");
        backlog.update(15, Some(TimedRecord { offset: 12, time_ms: 1000 }), 60_000);
        assert_eq!((backlog.records, backlog.age_seconds(60_000)), (15, 59));
        backlog.estimate(10, 32, 70_000);
        assert_eq!((backlog.records, backlog.age_seconds(9_001_000)), (17, 9000));
        assert_eq!(backlog.age_seconds(0), 0, "the clock was set back");
        backlog.estimate(32, 32, 80_000);
        assert_eq!((backlog.records, backlog.age_seconds(90_000)), (0, 0), "all were deleted");
    }
}
