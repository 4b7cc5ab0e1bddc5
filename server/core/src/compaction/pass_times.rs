//! When one replica compacted its files.
//!
//! Until its pass, a replica serves the values that a tombstone deletes, to consumers and to new
//! replicas. They need time to reach the tombstone, so `delete.retention.ms` runs from that pass.
//!
//! Invariant: no offset has an earlier time than that of its pass. Dropping or losing a time only
//! keeps tombstones longer.

use raft::Offset;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use storage::{Log, Note, codec};

/// Passes within this fraction of the retention time share the time of the last one.
const RESOLUTION: u32 = 16;
/// The maximum number of times, which only a change of the clock or the setting reaches.
const PASSES_MAX: usize = 64;

/// The recent passes of a replica. This is also their stored format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PassTimes {
    /// The incarnation of the replica. An earlier release that replaces the replica keeps the row.
    incarnation: u32,
    /// The end offset and the time of each pass, by ascending offset.
    passes: Vec<(Offset, i64)>,
}

impl PassTimes {
    /// Records that the replica is compacted below `upto` now, and returns the offset below which
    /// it has been compacted for `retention`. It blocks on the disk.
    pub fn update(
        log: &Log,
        incarnation: u32,
        upto: Offset,
        retention: Duration,
        now_ms: i64,
    ) -> io::Result<Offset> {
        let stored = log.note(Note::PassTimes)?.and_then(|row| codec::decode::<Self>(&row).ok());
        let own = stored.filter(|stored| stored.incarnation == incarnation);
        let mut times = own.unwrap_or(Self { incarnation, passes: Vec::new() });
        if times.passes.last().map_or(Offset::ZERO, |(end, _)| *end) < upto {
            times.record(upto, retention, now_ms);
            log.put_note(Note::PassTimes, &codec::encode(&times))?;
        }
        Ok(times.expired_below(retention, now_ms).min(upto))
    }

    fn record(&mut self, upto: Offset, retention: Duration, now_ms: i64) {
        let expired = self.expired_below(retention, now_ms);
        self.passes.retain(|(end, _)| *end >= expired);
        let is_dense = matches!(self.passes[..], [.., (_, at_ms), _]
            if age(at_ms, now_ms) < retention / RESOLUTION);
        if is_dense || self.passes.len() >= PASSES_MAX {
            self.passes.pop();
        }
        self.passes.push((upto, now_ms));
    }

    fn expired_below(&self, retention: Duration, now_ms: i64) -> Offset {
        let expired = self.passes.iter().rfind(|(_, at_ms)| age(*at_ms, now_ms) >= retention);
        expired.map_or(Offset::ZERO, |(end, _)| *end)
    }
}

fn age(since_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tombstones_expire_never_early_and_at_most_a_sixteenth_late() {
        let retention = Duration::from_millis(1600);
        for interval_ms in [1, 7, 60, 99, 100, 1599, 5000] {
            let mut times = PassTimes::default();
            // Each pass ends at the offset that equals its time.
            let last_pass = |ms: u64| ms - ms % interval_ms;
            for now in 1..20_000_u64 {
                if now == last_pass(now) {
                    times.record(Offset::new(now), retention, now.cast_signed());
                }
                let expired = times.expired_below(retention, now.cast_signed()).get();
                let allowed = last_pass(now.saturating_sub(1700))..=now.saturating_sub(1600);
                assert!(allowed.contains(&expired), "{expired} at {now}, every {interval_ms} ms");
                assert!(times.passes.len() < PASSES_MAX);
            }
        }
    }
}
