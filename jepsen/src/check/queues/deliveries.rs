//! The checks of deliveries: their counts, the locks, and the order of records with one key.

use std::collections::{BTreeMap, BTreeSet};

use super::records::{Checker, Received, Record, Records};
use crate::check::anomaly::Name;
use crate::history::queue::{Action, DELIVERIES_MAX, LONG_LOCK_MS, Position, key_of};

impl Checker<'_> {
    pub(super) fn check_deliveries(&mut self, records: &Records<'_>) {
        for (at, record) in &records.all {
            if record.jobs.len() > 1 || record.jobs.contains(&0) {
                let events = [record.produced, record.received.last().map(|it| it.ended)];
                let what = format!("{at} of the queue had the jobs {:?}", record.jobs);
                self.report(Name::InventedRecord, &events, what);
            }
            self.check_finished(*at, record);
            self.check_counts(*at, record);
            // Two leaders can be off in opposite directions.
            if self.clock_shift_ms < LONG_LOCK_MS / 4 {
                self.check_locks(*at, record);
            }
        }
        self.check_order(records);
    }

    fn check_finished(&mut self, at: Position, record: &Record<'_>) {
        for action in [Action::Acknowledge, Action::Reject] {
            if let Some(finished) = record.certain_from(action)
                && let Some(late) = record.received.iter().find(|it| it.began > finished)
            {
                let what = format!("{at} was delivered after a confirmed {}", action.name());
                let events = [finished, late.began, late.ended].map(Some);
                self.report(Name::FinishedRedelivered, &events, what);
            }
        }
    }

    /// Counts may have gaps, because a response can be lost. Concurrent receives can return in either order.
    fn check_counts(&mut self, at: Position, record: &Record<'_>) {
        for (index, later) in record.received.iter().enumerate() {
            let count = later.delivery.count;
            if !(1..=DELIVERIES_MAX).contains(&count) {
                let what = format!("{at} had delivery {count}, and the limit is {DELIVERIES_MAX}");
                self.report(Name::WrongDeliveryCount, &[Some(later.ended)], what);
            }
            let conflicts = |it: &&Received<'_>| {
                it.delivery.count == count || (it.ended < later.began && it.delivery.count > count)
            };
            if let Some(earlier) = record.received.iter().take(index).find(conflicts) {
                let what = format!("{at} had delivery {} and then {count}", earlier.delivery.count);
                self.report(
                    Name::WrongDeliveryCount,
                    &[earlier.ended, later.ended].map(Some),
                    what,
                );
            }
        }
    }

    /// A confirmed extension excludes all later deliveries, until its worker requests the release.
    fn check_locks(&mut self, at: Position, record: &Record<'_>) {
        for (extended, held) in record.confirmations(Action::Extend) {
            let release = record.requests(Action::Release).into_iter().find(|(_, it)| *it == held);
            let intrudes = |it: &&Received<'_>| {
                (it.began > extended || it.delivery.count > held.count)
                    && release.is_none_or(|(released, _)| it.ended < released)
            };
            if let Some(other) = record.received.iter().find(intrudes) {
                let what = format!("{at} was delivered while delivery {} held it", held.count);
                self.report(Name::BrokenLock, &[extended, other.ended].map(Some), what);
            }
        }
    }

    /// Compares each record with the first delivery of any later record that has its key.
    fn check_order(&mut self, records: &Records<'_>) {
        let dead: Option<BTreeSet<Position>> =
            records.end.map(|(_, state)| state.dead_letters.iter().map(|it| it.at).collect());
        let mut successors: BTreeMap<(u32, u64), (u32, u64)> = BTreeMap::new();
        for (at, record) in records.all.iter().rev() {
            let Some(key) = record.jobs.first().copied().and_then(key_of) else { continue };
            if let Some(&(delivered, offset)) = successors.get(&(at.partition, key)) {
                let ends = [record.possible_from(Action::Acknowledge), records.trimmed_from(*at)];
                // No client sees when a record runs out of deliveries.
                let may_have_ended = ends.into_iter().flatten().any(|event| event < delivered)
                    || dead.as_ref().is_none_or(|dead| dead.contains(at));
                let late = record.received.iter().find(|it| it.began > delivered);
                if late.is_some() || !may_have_ended {
                    let what = format!("offset {offset} overtook {at}, which also has key {key}");
                    let events = [record.produced, Some(delivered), late.map(|it| it.ended)];
                    self.report(Name::KeyOutOfOrder, &events, what);
                }
            }
            if let Some(first) = record.received.first().map(|it| (it.ended, at.offset)) {
                let earliest = successors.entry((at.partition, key)).or_insert(first);
                *earliest = first.min(*earliest);
            }
        }
    }
}
