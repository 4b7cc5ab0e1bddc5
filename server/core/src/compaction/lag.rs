//! The age at which records are compacted: `min.compaction.lag.ms` and `max.compaction.lag.ms`
//! (KIP-58, KIP-354).
//!
//! As in retention, a record's age is measured from its append time. The log stores one append time
//! per segment, which is too coarse for the maximum lag, so every replica also samples its high
//! watermark in memory. A new leader therefore already has the samples.

use raft::Offset;
use std::collections::VecDeque;

/// The number of intervals into which the maximum lag is divided, which is also the maximum number
/// of spans per partition.
const SPANS_MAX: u16 = 64;

/// The bounds on the age at which a topic's records are compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionLag {
    /// Records younger than this are not compacted.
    pub min_ms: u64,
    /// Records are compacted by this age, if there is a limit.
    pub max_ms: Option<u64>,
}

impl CompactionLag {
    /// Returns whether a record that was appended at `appended_ms` is too young to be compacted.
    pub(super) fn protects(self, appended_ms: i64, now_ms: i64) -> bool {
        self.min_ms > 0 && age(appended_ms, now_ms) < self.min_ms
    }
}

/// When the uncompacted records of a partition were appended.
#[derive(Debug)]
pub struct AppendTimes {
    /// Consecutive ranges of offsets, the oldest first.
    spans: VecDeque<AppendTimeRange>,
    /// The high watermark at the last sample.
    end: Offset,
    /// The time of the last sample.
    sampled_ms: i64,
}

/// The records between the previous span and `end`, which were appended from `earliest_ms` to
/// `latest_ms`.
#[derive(Debug, Clone, Copy)]
struct AppendTimeRange {
    end: Offset,
    earliest_ms: i64,
    latest_ms: i64,
}

impl AppendTimes {
    /// Creates a tracker for a log whose records from offset `start` were appended at `since_ms` or
    /// later.
    pub fn new(start: Offset, since_ms: i64) -> Self {
        Self { spans: VecDeque::new(), end: start, sampled_ms: since_ms }
    }

    /// Records that the log ends at `end` now, and that its last record was appended at
    /// `appended_ms`.
    pub fn sample(&mut self, end: Offset, appended_ms: i64, lag: CompactionLag, now_ms: i64) {
        let earliest_ms = std::mem::replace(&mut self.sampled_ms, now_ms).min(appended_ms);
        if end <= self.end {
            return;
        }
        self.end = end;
        let width_ms = lag.max_ms.unwrap_or(u64::MAX) / u64::from(SPANS_MAX);
        let is_full = self.spans.len() >= SPANS_MAX.into();
        match self.spans.back_mut() {
            Some(last) if is_full || age(last.earliest_ms, appended_ms) < width_ms => {
                (last.end, last.latest_ms) = (end, appended_ms);
            }
            Some(_) | None => {
                self.spans.push_back(AppendTimeRange { end, earliest_ms, latest_ms: appended_ms });
            }
        }
    }

    /// Forgets the records below `offset`, which were compacted or trimmed.
    pub fn forget_below(&mut self, offset: Offset) {
        self.spans.retain(|span| span.end > offset);
    }

    /// Returns how far the log must be compacted now, if its oldest uncompacted record reaches the
    /// maximum lag within `margin_ms`. The offset covers all records that the minimum lag no longer
    /// protects.
    pub fn overdue(&self, lag: CompactionLag, margin_ms: u64, now_ms: i64) -> Option<Offset> {
        let oldest = self.spans.front()?;
        if age(oldest.earliest_ms, now_ms).saturating_add(margin_ms) < lag.max_ms? {
            return None;
        }
        let eligible = self.spans.iter().take_while(|span| !lag.protects(span.latest_ms, now_ms));
        eligible.last().map(|span| span.end)
    }
}

fn age(since_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_partition_becomes_overdue_once() {
        let lag = CompactionLag { min_ms: 0, max_ms: Some(1000) };
        let mut times = AppendTimes::new(Offset::ZERO, 0);
        times.sample(Offset::ZERO, 0, lag, 5000);
        assert_eq!(times.overdue(lag, 0, 5000), None, "the log is empty");
        times.sample(Offset::new(2), 5050, lag, 5100);
        assert_eq!(times.overdue(lag, 200, 5799), None);
        assert_eq!(times.overdue(lag, 200, 5800), Some(Offset::new(2)));
        times.forget_below(Offset::new(2));
        times.sample(Offset::new(2), 5050, lag, 9000);
        assert_eq!(times.overdue(lag, 200, 9000), None);
    }

    #[test]
    fn steady_writes_are_compacted_between_the_two_lags() {
        const INTERVAL_MS: u32 = 10;
        for (min_ms, max_ms) in [(0, 1000), (500, 1000), (9000, 10_000)] {
            let lag = CompactionLag { min_ms, max_ms: Some(max_ms) };
            let mut times = AppendTimes::new(Offset::ZERO, 0);
            let mut compacted = 0;
            // The record at offset N is appended in millisecond N.
            for now in (1..5000).map(|step| step * INTERVAL_MS) {
                times.sample(Offset::new(now.into()), i64::from(now) - 1, lag, now.into());
                if let Some(upto) = times.overdue(lag, INTERVAL_MS.into(), now.into()) {
                    compacted = upto.get();
                    assert!(u64::from(now) - (compacted - 1) >= min_ms, "too early at {now}");
                    times.forget_below(upto);
                }
                assert!(u64::from(now) - compacted <= max_ms, "too late at {now}");
            }
        }
    }

    #[test]
    fn the_samples_are_bounded_while_nothing_is_compacted() {
        let lag = CompactionLag { min_ms: 0, max_ms: Some(1) };
        let mut times = AppendTimes::new(Offset::ZERO, 0);
        for now in 1..1000_u32 {
            times.sample(Offset::new(now.into()), now.into(), lag, now.into());
        }
        assert_eq!(times.spans.len(), usize::from(SPANS_MAX));
        assert_eq!(times.overdue(lag, 0, 1000), Some(Offset::new(999)));
    }
}
