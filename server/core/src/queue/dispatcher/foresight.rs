//! Tells the reader of the log which records it will be asked for soon. Due and retried records are
//! wanted in the order of their times, so it keeps them when it decodes their batch for another.

use super::admission::SCAN_AHEAD_MS;
use super::{Dispatcher, count};
use crate::queue::progress::Status;
use std::collections::BTreeSet;
use std::ops::Range;

/// How far ahead records count as wanted soon.
#[derive(Debug, Clone, Copy)]
pub struct Horizon {
    /// The latest delivery time.
    due_ms: i64,
    /// The latest end of a delay.
    delayed_ms: i64,
}

impl Dispatcher {
    /// Returns the horizon that covers about the next `records` scheduled records and as many
    /// delayed ones.
    pub fn horizon(&self, records: usize) -> Horizon {
        let latest_ms = self.now_ms.saturating_add(SCAN_AHEAD_MS);
        let last_timer = self.timers.iter().nth(records);
        Horizon {
            due_ms: self
                .schedule
                .time_of(count(records), self.wall_ms.saturating_add(SCAN_AHEAD_MS)),
            delayed_ms: last_timer.map_or(latest_ms, |(at, _)| latest_ms.min(*at)),
        }
    }

    /// Returns the records among `offsets` that were read before and are wanted within `horizon`.
    pub fn wanted_in(&self, offsets: &Range<u64>, horizon: Horizon) -> BTreeSet<u64> {
        let unfinished = self.progress.unfinished.range(offsets.clone());
        let retried = unfinished.filter(|(_, record)| match record.status {
            Status::Waiting => true,
            Status::Delayed { until_ms } => until_ms <= horizon.delayed_ms,
            Status::Locked { .. } | Status::Dying { .. } => false,
        });
        let redriven = self.redriven.overlapping(offsets);
        let redriven =
            redriven.flat_map(|run| run.start.max(offsets.start)..run.end.min(offsets.end));
        let due = self.schedule.due_in(offsets, horizon.due_ms);
        retried.map(|(offset, _)| *offset).chain(redriven).chain(due).collect()
    }
}
