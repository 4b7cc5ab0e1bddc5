//! Dying and dead records, and redrives.

use super::{Dispatcher, total};
use crate::queue::progress::{Death, Failed, STATE_BYTES_MAX, Status, Unfinished};
use std::ops::Range;

/// The maximum number of runs of dead records that a partition remembers for a redrive, if their
/// dead letters have copies of them. The oldest are forgotten.
pub const DEAD_RANGES_MAX: usize = 8192;
/// The number of runs at which a queue without such copies takes no more jobs from a partition.
pub(in crate::queue) const KEPT_RANGES_MAX: usize = 50_000;
/// The size of all queue state in a partition at which it does so sooner.
const KEPT_BYTES_MAX: usize = STATE_BYTES_MAX + STATE_BYTES_MAX / 8;
/// The number of runs that a queue may add even if its partition's state is at its limit.
const DEAD_RANGES_MIN: usize = 64;
/// The maximum number of dying records that keep their reason, and of dead ones whose cause is
/// remembered.
const REASONS_MAX: usize = 1000;
const REJECTED: &str = "rejected";

/// A record that awaits its dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DyingRecord {
    pub offset: u64,
    pub deliveries: u16,
    pub serial: u64,
    pub cause: Box<str>,
}

impl Dispatcher {
    /// Returns whether one of `offsets` has died and was not read again since.
    pub fn has_dead(&self, offsets: &Range<u64>) -> bool {
        self.progress.failed.overlaps(offsets)
    }

    /// Returns the records that await their dead letter, in order.
    pub fn dying(&self) -> impl Iterator<Item = DyingRecord> {
        self.dying.iter().filter_map(|&offset| {
            let Unfinished { deliveries, status, .. } = self.progress.unfinished.get(&offset)?;
            let Status::Dying { serial, cause } = status.clone() else { return None };
            Some(DyingRecord { offset, deliveries: *deliveries, serial, cause })
        })
    }

    /// Returns the dead records from an offset on, in order, each with its death if that is
    /// remembered.
    pub fn dead_from(&self, from: u64) -> impl Iterator<Item = (u64, Option<&Death>)> {
        let offsets = self.failed_in(&(from..u64::MAX), Failed::Dead).into_iter().flatten();
        offsets.map(|offset| (offset, self.progress.extension.deaths.get(&offset)))
    }

    /// Finishes a dying record, and remembers it for a redrive.
    pub fn mark_dead(&mut self, offset: u64) {
        if let Some(Unfinished { status: Status::Dying { cause, .. }, .. }) =
            self.progress.unfinished.get(&offset)
        {
            self.bury(offset, cause.clone());
        }
    }

    /// Queues the dead records among `offsets` for a new series of deliveries, and returns their
    /// number.
    pub fn redrive(&mut self, offsets: &Range<u64>) -> u64 {
        let dead = self.failed_in(offsets, Failed::Dead);
        for run in &dead {
            self.set_failed(run.clone(), Some(Failed::Redriven));
            self.leave_source();
        }
        self.forget_oldest_dead(DEAD_RANGES_MAX);
        total(&dead)
    }

    /// Forgets the dead records among `offsets`, and returns their number.
    pub fn discard(&mut self, offsets: &Range<u64>) -> u64 {
        let dead = self.failed_in(offsets, Failed::Dead);
        for run in &dead {
            self.set_failed(run.clone(), None);
            self.leave_source();
        }
        self.forget_oldest_dead(DEAD_RANGES_MAX);
        total(&dead)
    }

    /// Returns the number of dead records that have no copy in a dead letter.
    pub fn dead_without_letters(&self) -> u64 {
        if self.settings.keeps_dead_letters() {
            return 0;
        }
        total(&self.failed_in(&(0..u64::MAX), Failed::Dead))
    }

    /// Returns whether the queue takes no more jobs, because it could not remember their deaths.
    /// The jobs that it has taken continue: each one is as large as the run that it may become.
    pub fn has_too_many_dead(&self) -> bool {
        let runs = self.progress.failed.len();
        let is_full = runs >= KEPT_RANGES_MAX
            || (runs >= DEAD_RANGES_MIN && self.other_bytes + self.state_bytes() >= KEPT_BYTES_MAX);
        is_full && !self.settings.keeps_dead_letters()
    }

    /// Returns whether a redrive or a discard of `offsets` would add a run beyond the limit.
    pub fn lacks_room_to_split(&self, offsets: &Range<u64>) -> bool {
        let mut runs = self.progress.failed.overlapping(offsets);
        self.has_too_many_dead()
            && runs.any(|(run, _)| run.start < offsets.start || offsets.end < run.end)
    }

    pub(super) fn reject(&mut self, offset: u64, reason: Option<&str>) {
        match reason.filter(|_| self.dying.len() < REASONS_MAX && !self.is_crowded()) {
            Some(reason) => self.kill(offset, &format!("{REJECTED}: {reason}")),
            None => self.kill(offset, REJECTED),
        }
    }

    pub(super) fn kill(&mut self, offset: u64, cause: &str) {
        self.progress.totals.dead += 1;
        if self.settings.dead_letter_topic.is_none() {
            return self.bury(offset, cause.into());
        }
        let serial = self.progress.totals.dead;
        self.set_status(offset, Status::Dying { serial, cause: cause.into() });
    }

    fn bury(&mut self, offset: u64, cause: Box<str>) {
        let Some(&Unfinished { deliveries, .. }) = self.progress.unfinished.get(&offset) else {
            return;
        };
        let is_crowded = self.is_crowded();
        let ranges_max = if is_crowded {
            self.progress.failed.len().max(DEAD_RANGES_MIN)
        } else {
            DEAD_RANGES_MAX
        };
        self.set(offset, None);
        self.set_failed(offset..offset + 1, Some(Failed::Dead));
        let deaths = &self.progress.extension.deaths;
        if let Some(oldest) =
            deaths.keys().next().filter(|_| deaths.len() >= REASONS_MAX || is_crowded)
        {
            self.set_death(*oldest, None);
        }
        if !is_crowded {
            self.set_death(offset, Some(Death { at_ms: self.wall_ms, deliveries, cause }));
        }
        self.forget_oldest_dead(ranges_max);
    }

    fn forget_oldest_dead(&mut self, ranges_max: usize) {
        // Without a dead letter, a forgotten job would be lost.
        while self.progress.failed.len() > ranges_max && self.settings.keeps_dead_letters() {
            let oldest = self.progress.failed.iter().find(|(_, state)| **state == Failed::Dead);
            let Some((offsets, _)) = oldest else { return };
            self.set_failed(offsets.clone(), None);
        }
    }

    pub(super) fn failed_in(&self, offsets: &Range<u64>, state: Failed) -> Vec<Range<u64>> {
        let runs =
            self.progress.failed.overlapping(offsets).filter(|(_, failed)| **failed == state);
        let clamped = runs.map(|(run, _)| run.start.max(offsets.start)..run.end.min(offsets.end));
        clamped.filter(|run| !run.is_empty()).collect()
    }

    pub(super) fn set_failed(&mut self, offsets: Range<u64>, state: Option<Failed>) {
        if state == Some(Failed::Redriven) {
            self.redriven.insert(offsets.clone());
        } else {
            self.redriven.remove(offsets.clone());
        }
        while let Some((offset, _)) = self.progress.extension.deaths.range(offsets.clone()).next() {
            self.set_death(*offset, None);
        }
        self.changes.failed.insert(offsets.clone(), state);
        self.progress.set_failed(offsets, state);
    }

    fn set_death(&mut self, offset: u64, death: Option<Death>) {
        let deaths = &mut self.progress.extension.deaths;
        self.cause_bytes -= deaths.remove(&offset).map_or(0, |previous| previous.cause.len());
        if let Some(death) = death {
            self.cause_bytes += death.cause.len();
            deaths.insert(offset, death);
        }
        self.changes.deaths.insert(offset);
    }
}
