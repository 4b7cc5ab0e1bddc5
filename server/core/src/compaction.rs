//! Log compaction, which keeps the latest record of each key. The partition leader decides how far
//! to compact and replicates the decision. Each replica then rewrites its own files.
//!
//! ```text
//!   Cleaning ── the topic's settings ─────┐
//!   the log's segments ───────────────────┼─ due ─▶ Compact ──(command in the partition's log)──▶ Compactions
//!   Compactions ── earlier decisions ─────┘                                                          │ goal
//!                                      pass ── on each replica: its sealed segments up to the goal ◀──┘
//! ```
//!
//! A pass towards a goal removes a record below `upto` if a later record below `upto` has the same
//! key. It also removes every tombstone (a key without a value) below `tombstones_below`. The
//! result therefore depends only on the log and the goal, not on when, how often or in how many
//! steps a replica ran, so all replicas converge on the same records. Existing records without a
//! key are kept, but a compacted topic rejects new ones.
//!
//! | sealed segments up to the high watermark | tombstones of earlier compactions | decision |
//! |---|---|---|
//! | at least `min.cleanable.dirty.ratio` of their bytes are above the last goal | any | compact up to their end |
//! | below that ratio | some are older than `delete.retention.ms` | keep `upto`, remove those tombstones |
//! | below that ratio | none has expired | do nothing |
//!
//! A tombstone stays for `delete.retention.ms` after every replica has compacted past it.
//!
//! Segments that `min.compaction.lag.ms` still protects do not count, nor do those that a queue
//! [needs](crate::removal). Records that `max.compaction.lag.ms` makes overdue are compacted
//! regardless of this table, even in the active segment, which each replica then seals.
//!
//! Offsets never change. A batch keeps its offset range, and a batch that loses all its records is
//! reduced to its header. Once most of a prefix consists of such headers and of commands, the
//! leader repacks it.

mod keys;
mod lag;
mod pass;
mod pass_times;
mod progress;
mod repack;

pub use keys::{KEYS_BYTES_MAX, KEYS_MAX, LatestKeys, keys_within};
pub use lag::AppendTimes;
pub use lag::CompactionLag;
pub(crate) use pass::AbortLookup;
pub use pass::{CompactionResult, Pass};
pub use pass_times::PassTimes;
pub use progress::Progress;
pub use repack::{PACKS_MAX, Packer, repack_range};

use crate::retention::Extent;
use raft::Offset;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The maximum number of tracked compactions whose tombstones have not expired. At the limit, a new
/// compaction replaces the most recent one, so that the older ones still expire.
const PENDING_EXPIRIES_MAX: usize = 16;

/// The compaction settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionPolicy {
    /// The minimum fraction of a log's bytes that must be uncompacted before compaction runs.
    pub dirty_ratio_min: f64,
    /// The minimum time that a tombstone is retained after the first compaction that covers it.
    pub tombstones_kept: Duration,
}

/// The offsets up to which a log must be compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Goal {
    /// The offset below which each key has at most one record.
    pub upto: Offset,
    /// The offset below which tombstones are removed. It never exceeds `upto`.
    pub tombstones_below: Offset,
}

/// A compaction decision, proposed by the partition leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compact {
    /// The goal that every replica must reach.
    pub goal: Goal,
    /// The time of the decision on the leader's clock, in milliseconds since the Unix epoch.
    pub at_ms: i64,
}

/// The compaction decisions so far, which are part of a partition's replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Compactions {
    goal: Goal,
    /// The end offset and time of each compaction whose tombstones are still retained, in ascending
    /// order.
    waiting: Vec<(Offset, i64)>,
}

impl Compactions {
    /// Returns the goal that the replicas must reach.
    pub fn goal(&self) -> Goal {
        self.goal
    }

    /// Applies a decision. The goal never moves backwards, even if a stale decision of a former
    /// leader arrives late.
    pub fn apply(&mut self, compact: Compact) {
        let Goal { upto, tombstones_below } = compact.goal;
        let grows = upto > self.goal.upto;
        self.goal.upto = self.goal.upto.max(upto);
        self.goal.tombstones_below = self.goal.tombstones_below.max(tombstones_below.min(upto));
        let below = self.goal.tombstones_below;
        self.waiting.retain(|(upto, _)| *upto > below);
        if grows && upto > below {
            self.waiting.truncate(PENDING_EXPIRIES_MAX - 1);
            self.waiting.push((upto, compact.at_ms));
        }
    }

    /// Returns these decisions without the expiries of tombstones at or after `limit`, the offset
    /// below which every replica allows them.
    #[must_use]
    pub fn expiring_below(mut self, limit: Offset) -> Self {
        self.waiting.retain(|(upto, _)| *upto <= limit);
        self
    }

    /// Returns the offset below which tombstones have been retained for at least `retention`.
    fn expired_below(&self, retention: Duration, now_ms: i64) -> Offset {
        let is_expired =
            |at: i64| now_ms.checked_sub(at).is_some_and(|age| i128::from(age) >= ms(retention));
        let expired = self.waiting.iter().filter(|(_, at)| is_expired(*at)).map(|(upto, _)| *upto);
        expired.max().unwrap_or_default().max(self.goal.tombstones_below)
    }
}

impl CompactionPolicy {
    /// Returns the next compaction decision for a topic without a compaction lag, if one is due.
    pub fn due(&self, log: Extent<'_>, decided: &Compactions, now_ms: i64) -> Option<Compact> {
        self.due_with_lag(log, decided, CompactionLag::default(), None, now_ms)
    }

    /// Returns the next decision for a log, if one is due. The goal reaches at least `overdue`,
    /// which comes from [`AppendTimes::overdue`].
    pub fn due_with_lag(
        &self,
        log: Extent<'_>,
        decided: &Compactions,
        lag: CompactionLag,
        overdue: Option<Offset>,
        now_ms: i64,
    ) -> Option<Compact> {
        let current = decided.goal();
        let sealed = log.sealed.iter().filter(|end| {
            let next = end.marker.next_offset;
            log.log_start < next && next <= log.high_watermark
        });
        let mut total = 0_u64;
        let mut dirty = 0_u64;
        let mut limit = current.upto;
        for end in sealed {
            let is_new = end.marker.next_offset > limit;
            if is_new && lag.protects(end.appended_ms.unwrap_or(end.max_timestamp), now_ms) {
                break;
            }
            total = total.saturating_add(end.bytes);
            if end.marker.next_offset > current.upto {
                dirty = dirty.saturating_add(end.bytes);
                limit = end.marker.next_offset;
            }
        }
        let is_dirty = limit > current.upto && kib(dirty) >= self.dirty_ratio_min * kib(total);
        let upto = if is_dirty { limit } else { current.upto };
        let upto = overdue.map_or(upto, |overdue| overdue.max(limit));
        let tombstones_below = decided.expired_below(self.tombstones_kept, now_ms).min(upto);
        let goal = Goal { upto, tombstones_below };
        (goal != current).then_some(Compact { goal, at_ms: now_ms })
    }
}

/// Converts bytes to KiB, rounding up, for multiplication with a ratio. Saturates at 4 TiB.
fn kib(bytes: u64) -> f64 {
    u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).into()
}

fn ms(duration: Duration) -> i128 {
    i128::try_from(duration.as_millis()).unwrap_or(i128::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Index, Marker, Position, SealedEnd, Term};

    const NOW: i64 = 1_000_000;
    const POLICY: CompactionPolicy =
        CompactionPolicy { dirty_ratio_min: 0.5, tombstones_kept: Duration::from_secs(100) };

    fn goal(upto: u64, tombstones_below: u64) -> Goal {
        Goal { upto: Offset::new(upto), tombstones_below: Offset::new(tombstones_below) }
    }

    /// Applies the decisions `(upto, tombstones_below, at_ms)` in order.
    fn decided(decisions: &[(u64, u64, i64)]) -> Compactions {
        let mut compactions = Compactions::default();
        for (upto, tombstones_below, at_ms) in decisions {
            let goal = goal(*upto, *tombstones_below);
            compactions.apply(Compact { goal, at_ms: *at_ms });
        }
        compactions
    }

    /// Returns the goal that is due for sealed segments `(next offset, KiB)` in a log with high
    /// watermark `high`.
    fn due(
        policy: CompactionPolicy,
        sealed: &[(u64, u64)],
        log_start: u64,
        high: u64,
        decided: &Compactions,
    ) -> Option<Goal> {
        let sealed: Vec<SealedEnd> = sealed
            .iter()
            .map(|(next, kib)| SealedEnd {
                appended_ms: None,
                marker: Marker {
                    position: Position::new(Term::new(1), Index::new(*next)),
                    next_offset: Offset::new(*next),
                },
                max_timestamp: 0,
                bytes: kib << 10,
            })
            .collect();
        let log = Extent {
            sealed: &sealed,
            active: None,
            log_start: Offset::new(log_start),
            high_watermark: Offset::new(high),
        };
        let due = policy.due(log, decided, NOW)?;
        assert_eq!(due.at_ms, NOW);
        Some(due.goal)
    }

    #[test]
    fn a_log_without_sealed_segments_is_not_compacted() {
        assert_eq!(due(POLICY, &[], 0, 10, &decided(&[])), None);
    }

    #[test]
    fn segments_that_were_never_compacted_are_dirty() {
        assert_eq!(due(POLICY, &[(10, 64)], 0, 15, &decided(&[])), Some(goal(10, 0)));
        let always = CompactionPolicy { dirty_ratio_min: 0.0, ..POLICY };
        assert_eq!(due(always, &[(10, 64)], 0, 15, &decided(&[])), Some(goal(10, 0)));
    }

    #[test]
    fn compaction_is_due_once_the_dirty_ratio_is_reached() {
        let before = decided(&[(20, 0, NOW)]);
        let sealed = [(10, 60), (20, 60), (30, 60), (40, 60)];
        assert_eq!(due(POLICY, &sealed[..3], 0, 50, &before), None, "a third is new");
        assert_eq!(due(POLICY, &sealed, 0, 50, &before), Some(goal(40, 0)), "half is new");
        let rarely = CompactionPolicy { dirty_ratio_min: 0.6, ..POLICY };
        assert_eq!(due(rarely, &sealed, 0, 50, &before), None);
        let always = CompactionPolicy { dirty_ratio_min: 0.0, ..POLICY };
        assert_eq!(due(always, &sealed[..3], 0, 50, &before), Some(goal(30, 0)));
        assert_eq!(due(always, &sealed[..2], 0, 50, &before), None, "nothing is new");
    }

    #[test]
    fn tombstones_expire_only_once_every_replica_has_them() {
        let before = decided(&[(10, 0, 0), (20, 0, 0)]);
        let due_at = |received| {
            let decisions = before.clone().expiring_below(Offset::new(received));
            due(POLICY, &[(10, 60), (20, 60)], 0, 20, &decisions)
        };
        assert_eq!([9, 19, 20].map(due_at), [None, Some(goal(20, 10)), Some(goal(20, 20))]);
    }

    #[test]
    fn nothing_beyond_the_high_watermark_is_compacted() {
        let sealed = [(10, 60), (20, 60)];
        assert_eq!(due(POLICY, &sealed, 0, 19, &decided(&[])), Some(goal(10, 0)));
        assert_eq!(due(POLICY, &sealed, 0, 9, &decided(&[])), None);
    }

    #[test]
    fn segments_below_the_log_start_do_not_count_toward_the_dirty_ratio() {
        let before = decided(&[(20, 0, NOW)]);
        let sealed = [(10, 600), (20, 60), (30, 60)];
        assert_eq!(due(POLICY, &sealed, 0, 30, &before), None);
        assert_eq!(due(POLICY, &sealed, 10, 30, &before), Some(goal(30, 0)));
    }

    #[test]
    fn tombstones_are_removed_after_their_retention_time() {
        let sealed = [(10, 60), (20, 60)];
        let retention_ms = 100_000;
        let young = decided(&[(10, 0, NOW - retention_ms - 1), (20, 0, NOW - retention_ms + 1)]);
        assert_eq!(due(POLICY, &sealed, 0, 20, &young), Some(goal(20, 10)));
        let old = decided(&[(10, 0, NOW - retention_ms - 1), (20, 0, NOW - retention_ms)]);
        assert_eq!(due(POLICY, &sealed, 0, 20, &old), Some(goal(20, 20)));
        let gone = decided(&[(10, 0, 0), (20, 0, 0), (20, 20, 1)]);
        assert_eq!(due(POLICY, &sealed, 0, 20, &gone), None, "already removed");
        let forever = CompactionPolicy { tombstones_kept: Duration::MAX, ..POLICY };
        assert_eq!(due(forever, &sealed, 0, 20, &old), None);
    }

    #[test]
    fn the_minimum_lag_protects_segments_and_the_maximum_overrides_the_ratio() {
        let segment = |next, appended_ms| SealedEnd {
            appended_ms: Some(appended_ms),
            marker: Marker {
                position: Position::new(Term::new(1), Index::new(next)),
                next_offset: Offset::new(next),
            },
            max_timestamp: 0,
            bytes: 1 << 16,
        };
        let sealed = [segment(10, NOW - 300), segment(20, NOW - 200), segment(30, NOW - 100)];
        let log_start = Offset::ZERO;
        let high_watermark = Offset::new(35);
        let log = Extent { sealed: &sealed, active: None, log_start, high_watermark };
        let upto = |decided: &Compactions, min_ms, overdue: Option<u64>| {
            let lag = CompactionLag { min_ms, max_ms: None };
            let overdue = overdue.map(Offset::new);
            POLICY.due_with_lag(log, decided, lag, overdue, NOW).map(|due| due.goal.upto.get())
        };
        let goals = [100, 101, 300, 301].map(|min_ms| upto(&decided(&[]), min_ms, None));
        assert_eq!(goals, [Some(30), Some(20), Some(10), None]);
        let mostly_clean = decided(&[(20, 0, NOW)]);
        assert_eq!(upto(&mostly_clean, 0, None), None);
        assert_eq!(upto(&mostly_clean, 0, Some(35)), Some(35));
    }

    #[test]
    fn the_compaction_goal_never_decreases() {
        let late = decided(&[(40, 20, 5), (30, 10, 4), (30, 30, 4)]);
        assert_eq!(late.goal(), goal(40, 30));
        assert_eq!(decided(&[(10, 99, 0)]).goal(), goal(10, 10), "tombstones_below is capped");
    }

    #[test]
    fn pending_tombstone_expiries_are_bounded_and_all_eventually_expire() {
        let decisions: Vec<(u64, u64, i64)> =
            (1..=1000).map(|number| (number * 10, 0, i64::try_from(number).unwrap())).collect();
        let compactions = decided(&decisions);
        assert_eq!(compactions.waiting.len(), PENDING_EXPIRIES_MAX);
        assert_eq!(compactions.waiting.first(), Some(&(Offset::new(10), 1)));
        assert_eq!(compactions.waiting.last(), Some(&(Offset::new(10_000), 1000)));
        let hour = Duration::from_hours(1);
        assert_eq!(compactions.expired_below(hour, 3_600_001), Offset::new(10));
        assert_eq!(compactions.expired_below(hour, 3_601_000), Offset::new(10_000));
    }
}
