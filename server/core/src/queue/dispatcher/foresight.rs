//! Tells the reader of the log which records it will be asked for soon. Due and retried records are
//! wanted in the order of their times, so it keeps them when it decodes their batch for another.

use super::admission::SCAN_AHEAD_MS;
use super::{Dispatcher, count};
use crate::queue::progress::Status;
use protocol::partitioner::murmur2;
use std::collections::BTreeSet;
use std::ops::Range;

/// How far ahead records count as wanted soon.
#[derive(Debug, Clone, Copy)]
pub struct Horizon {
    /// The earliest and the latest delivery time.
    due: (i64, i64),
    /// The latest end of a delay.
    delayed_ms: i64,
}

impl Horizon {
    /// Returns the latest delivery time for the read that begins at an offset. It is 50 to 150 % as
    /// far ahead, or else all batches would have to be read again at the same moment.
    fn due_ms_at(self, offset: u64) -> i64 {
        let percent = 50 + i64::from(murmur2(&offset.to_be_bytes()) % 101);
        let (first_ms, last_ms) = self.due;
        let ahead_ms = last_ms.saturating_sub(first_ms);
        first_ms.saturating_add(ahead_ms.saturating_mul(percent) / 100)
    }
}

impl Dispatcher {
    /// Returns the horizon that covers about the next `records` scheduled records and as many
    /// delayed ones.
    pub fn horizon(&self, records: usize) -> Horizon {
        let latest_ms = self.now_ms.saturating_add(SCAN_AHEAD_MS);
        let last_timer = self.timers.iter().nth(records);
        let last_ms =
            self.schedule.time_of(count(records), self.wall_ms.saturating_add(SCAN_AHEAD_MS));
        Horizon {
            due: (self.schedule.next_due_ms().map_or(last_ms, |it| it.min(last_ms)), last_ms),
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
        let due = self.schedule.due_in(offsets, horizon.due_ms_at(offsets.start));
        retried.map(|(offset, _)| *offset).chain(redriven).chain(due).collect()
    }
}
