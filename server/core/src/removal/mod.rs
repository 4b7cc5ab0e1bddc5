//! The rules for removing records from a partition. Retention, compaction and the guard of
//! destructive changes all use [`Rules`], so previews and removals respect the same holds.
//!
//! Default limits respect the holds of readers. Explicit limits ignore them.
//!
//! | removal | holds respected by default | setting that overrides them |
//! |---|---|---|
//! | retention by age | all | `retention.ms` |
//! | retention by size | none | `retention.bytes` |
//! | compaction | queues | `max.compaction.lag.ms` |
//! | tombstone expiry | all | `delete.retention.ms` |
//!
//! Compaction does not wait for groups, because a group still gets the latest value of each key. A
//! queue needs every record, because each one is a job.
//!
//! The hold of a group or a mirror expires by the [`RunningTime`] of the cluster. That of a queue
//! never does, but a queue parks the jobs that wait long.

mod running_time;
#[cfg(test)]
mod tests;

pub use running_time::{Beat, RunningTime};

use crate::compaction::{Compact, CompactionLag, CompactionPolicy, Compactions};
use crate::metadata::Settings;
use crate::retention::{Extent, Retention};
use storage::{Offset, planted};

pub const DAY_MS: i64 = 86_400_000;
/// The running time for which an idle group or mirror keeps its holds. It also decides when the
/// metadata forgets them, so changing it needs a feature level.
pub const IDLE_MS_MAX: i64 = 30 * DAY_MS;
/// The same time for a partition that has a replica on a low disk.
pub const LOW_DISK_IDLE_MS_MAX: i64 = 7 * DAY_MS;
/// The time for which a copy keeps the records of its source once it has other writers, so that
/// the consumers can move over.
pub const PROMOTED_IDLE_MS_MAX: i64 = DAY_MS;
/// How long before their records expire jobs are parked. A backup or a mirror reads the progress of
/// a queue before the records, and must find each job in one of them.
pub const PARK_AHEAD_MS: i64 = DAY_MS;

/// The first offsets that the readers of a partition need. `None` means that they need nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Needed {
    pub by_queues: Option<Offset>,
    /// The lowest hold of any kind, including those of queues.
    pub by_anybody: Option<Offset>,
}

/// The readers that a removal waits for, from the fewest to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitsFor {
    Nobody,
    Queues,
    Everybody,
}

impl WaitsFor {
    fn unless_chosen(self, is_chosen: bool) -> Self {
        if is_chosen { Self::Nobody } else { self }
    }

    /// Returns the offset at which a removal stops, if it would otherwise reach `end`.
    fn stop(self, needed: Needed, end: Offset) -> Offset {
        if planted!(RetentionIgnoresReaders) {
            return end;
        }
        let first_needed = match self {
            Self::Nobody => None,
            Self::Queues => needed.by_queues,
            Self::Everybody => needed.by_anybody,
        };
        first_needed.map_or(end, |first| first.min(end))
    }
}

/// The records that a change of settings removes earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reach {
    /// The limits that select them, or `None` if later writes and evictions do. Any record may then
    /// be among them.
    pub limits: Option<Retention>,
    pub waits_for: WaitsFor,
}

/// The partition state from which a compaction is decided.
#[derive(Debug, Clone, Copy)]
pub struct Compactable<'a> {
    /// The log up to its last stable offset.
    pub log: Extent<'a>,
    pub decided: &'a Compactions,
    /// The offset up to which the maximum lag requires a compaction.
    pub overdue: Option<Offset>,
    /// The offset below which every replica allows tombstones to expire.
    pub expirable_below: Offset,
}

/// All settings of a topic that remove records.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rules {
    retention: Retention,
    /// The explicitly configured part of `retention`.
    chosen: Retention,
    compaction: Option<CompactionPolicy>,
    lag: CompactionLag,
    is_tombstone_time_chosen: bool,
    is_tiered: bool,
}

impl Rules {
    pub fn of(settings: &Settings) -> Self {
        Self {
            retention: settings.retention(),
            chosen: settings.chosen_retention(),
            compaction: settings.cleaning(),
            lag: settings.compaction_lag(),
            is_tombstone_time_chosen: settings.has_chosen_tombstone_retention(),
            is_tiered: settings.is_tiered(),
        }
    }

    /// Returns the rules of a broker that cannot trust its clock yet.
    pub fn without_age_limit(mut self) -> Self {
        (self.retention.ms, self.chosen.ms) = (None, None);
        self
    }

    /// Returns the limits by age and size, chosen or not.
    pub fn retention(&self) -> Retention {
        self.retention
    }

    /// Returns the offset at which retention lets a log start.
    pub fn log_start(&self, log: Extent<'_>, needed: Needed, now_ms: i64) -> Offset {
        let high_watermark = WaitsFor::Everybody.stop(needed, log.high_watermark);
        let by_age = Retention { bytes: None, ..self.retention };
        let start = by_age.trim_to(Extent { high_watermark, ..log }, now_ms);
        // The chosen limits go on from there, past every hold. The size limit therefore counts
        // only what the age limit has left.
        let log_start = start.unwrap_or(log.log_start);
        self.chosen.trim_to(Extent { log_start, ..log }, now_ms).unwrap_or(log_start)
    }

    /// Returns the next compaction, if one is due.
    pub fn compaction(
        &self,
        state: Compactable<'_>,
        needed: Needed,
        now_ms: i64,
    ) -> Option<Compact> {
        let Compactable { log, decided, overdue, expirable_below } = state;
        // The oldest job may take part, because it replaces only finished ones and is not replaced
        // itself. `overdue` goes further, because only a chosen maximum lag makes records overdue.
        let by_queues = needed.by_queues.map(|oldest| Offset::new(oldest.get().saturating_add(1)));
        let high_watermark =
            WaitsFor::Queues.stop(Needed { by_queues, ..needed }, log.high_watermark);
        let expirable_below = self.tombstones_wait_for().stop(needed, expirable_below);
        let decided = decided.clone().expiring_below(expirable_below);
        let log = Extent { high_watermark, ..log };
        self.compaction?.due_with_lag(log, &decided, self.lag, overdue, now_ms)
    }

    /// Returns the append time up to which the explicit limits remove parked jobs. A size limit
    /// does not, because it counts only the log.
    pub fn parked_expire_by(&self, now_ms: i64) -> i64 {
        // A parked value would outlive the deadline by which a later record must replace it.
        if self.compaction.is_some() && self.lag.max_ms.is_some() {
            return i64::MAX;
        }
        self.chosen.ms.map_or(i64::MIN, |limit| now_ms.saturating_sub_unsigned(limit))
    }

    /// Returns the readers that the expiry of tombstones waits for.
    pub fn tombstones_wait_for(&self) -> WaitsFor {
        WaitsFor::Everybody.unless_chosen(self.is_tombstone_time_chosen)
    }

    /// Returns an upper bound on the records that these rules remove sooner than `current`.
    /// Rules that keep every record for at least as long reach nothing.
    pub fn reach_beyond(&self, current: &Self) -> Option<Reach> {
        let by_retention = if self.chosen.is_stricter_than(&current.chosen) {
            Some(Reach { limits: Some(self.chosen), waits_for: WaitsFor::Nobody })
        } else if self.retention.is_stricter_than(&current.retention) {
            Some(Reach { limits: Some(self.retention), waits_for: WaitsFor::Everybody })
        } else {
            None
        };
        let drops_tier = current.is_tiered && !self.is_tiered;
        let anywhere =
            if drops_tier { Some(WaitsFor::Nobody) } else { self.compacts_sooner_than(current) };
        let Some(waits_for) = anywhere else { return by_retention };
        let waits_for = by_retention.map_or(waits_for, |it| it.waits_for.min(waits_for));
        Some(Reach { limits: None, waits_for })
    }

    /// Returns the holds that compaction respects, if it is stricter than under `current`.
    fn compacts_sooner_than(&self, current: &Self) -> Option<WaitsFor> {
        let policy = self.compaction?;
        // A chosen time for tombstones removes the oldest job if that is a tombstone.
        let is_chosen = self.lag.max_ms.is_some() || self.is_tombstone_time_chosen;
        let values_wait_for = WaitsFor::Queues.unless_chosen(is_chosen);
        let Some(current_policy) = current.compaction else { return Some(values_wait_for) };
        let deadline_ms = |lag: CompactionLag| lag.max_ms.unwrap_or(u64::MAX);
        let values_go_sooner = self.lag.min_ms < current.lag.min_ms
            || deadline_ms(self.lag) < deadline_ms(current.lag);
        let tombstones_go_sooner = policy.tombstones_kept < current_policy.tombstones_kept
            || self.tombstones_wait_for() < current.tombstones_wait_for();
        if values_go_sooner {
            Some(values_wait_for)
        } else if tombstones_go_sooner {
            Some(self.tombstones_wait_for())
        } else {
            None
        }
    }
}
