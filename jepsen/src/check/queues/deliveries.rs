//! The checks of deliveries: their times and counts, the locks, and the order of records with one
//! key.

use std::collections::{BTreeMap, BTreeSet};

use super::records::{Checker, Received, Record, Records};
use crate::check::anomaly::Name;
use crate::history::queue::{Action, DELIVERIES_MAX, Delivery, LONG_LOCK_MS, Position, key_of};

/// How far the clock of the machine may be set back between a delivery and its arrival, in
/// milliseconds.
const CLOCK_STEP_MS_MAX: i64 = 250;
/// The number of uncounted releases of which at least one must be followed by the same delivery
/// count.
const UNCOUNTED_MIN: usize = 10;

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
            if let Some(due_ms) = records.due_ms(record) {
                self.check_time(*at, record, due_ms);
            }
            // Check locks only under small clock shifts. The clocks of two leaders can be off in
            // opposite directions, which doubles the error.
            if self.clock_shift_ms < LONG_LOCK_MS / 4 {
                self.check_locks(*at, record);
            }
        }
        self.check_uncounted(records);
        self.check_order(records);
    }

    fn check_time(&mut self, at: Position, record: &Record<'_>, due_ms: i64) {
        if let (Some(first), Some(arrived_ms)) = (record.received.first(), record.arrived_ms)
            && first.ended < self.clocks_agree_until
            && arrived_ms + CLOCK_STEP_MS_MAX < due_ms
        {
            let early_ms = due_ms - arrived_ms;
            let what = format!("{at} was delivered {early_ms} ms before its delivery time");
            self.report(Name::BrokenLock, &[record.produced, Some(first.ended)], what);
        }
    }

    fn check_finished(&mut self, at: Position, record: &Record<'_>) {
        if let (Some(cancelled), Some(first)) = (record.cancelled, record.received.first()) {
            let what = format!("{at} was delivered despite its confirmed cancellation");
            self.report(Name::FinishedRedelivered, &[cancelled, first.ended].map(Some), what);
        }
        for action in [Action::Acknowledge, Action::Reject] {
            if let Some(finished) = record.certain_from(action)
                && let Some(late) = record.received.iter().find(|it| it.began > finished)
                && !(action == Action::Reject && record.may_be_redriven_at(late.ended))
            {
                let what = format!("{at} was delivered after a confirmed {}", action.name());
                let events = [finished, late.began, late.ended].map(Some);
                self.report(Name::FinishedRedelivered, &events, what);
            }
        }
    }

    /// Counts may have gaps, because a response can be lost. Concurrent receives can return in
    /// either order.
    fn check_counts(&mut self, at: Position, record: &Record<'_>) {
        for (index, later) in record.received.iter().enumerate() {
            let count = later.delivery.count;
            if !(1..=DELIVERIES_MAX).contains(&count) {
                let what = format!("{at} had delivery {count}, and the limit is {DELIVERIES_MAX}");
                self.report(Name::WrongDeliveryCount, &[Some(later.ended)], what);
            }
            if record.may_be_redriven_at(later.ended) {
                continue;
            }
            let conflicts = |other: &&Received<'_>| {
                (other.delivery.count == count
                    && !may_repeat(record, other.delivery, later.delivery))
                    || (other.ended < later.began && other.delivery.count > count)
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

    /// A lost response can raise the count after any one uncounted release, but not after all of
    /// them.
    fn check_uncounted(&mut self, records: &Records<'_>) {
        let mut raised = Vec::new();
        for record in records.all.values().filter(|it| it.redriven_from.is_none()) {
            for (event, released) in record.confirmations(Action::Release) {
                if !record.uncounted.contains(released) {
                    continue;
                }
                let others = record
                    .received
                    .iter()
                    .map(|it| it.delivery)
                    .filter(|delivery| *delivery != released);
                match others.map(|it| it.count).filter(|count| *count >= released.count).min() {
                    Some(count) if count == released.count => return,
                    Some(_) => raised.push(Some(event)),
                    None => {}
                }
            }
        }
        if let Some(events) = raised.get(..UNCOUNTED_MIN) {
            let what = format!("the count rose after all {} uncounted releases", raised.len());
            self.report(Name::WrongDeliveryCount, events, what);
        }
    }

    /// A confirmed extension excludes all later deliveries, until its worker requests the release.
    fn check_locks(&mut self, at: Position, record: &Record<'_>) {
        for (extended, held) in record.confirmations(Action::Extend) {
            let release = record
                .requests(Action::Release)
                .into_iter()
                .find(|(_, delivery)| *delivery == held);
            let intrudes = |other: &&Received<'_>| {
                let is_later =
                    other.delivery.count > held.count && !record.may_be_redriven_at(extended);
                (other.began > extended || is_later)
                    && release.is_none_or(|(released, _)| other.ended < released)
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
            // Skip scheduled records, because a record does not hold back others until it is due.
            if let Some(&(delivered, offset)) = successors.get(&(at.partition, key))
                && records.due_ms(record).is_none()
            {
                let ends = [record.possible_from(Action::Acknowledge), records.trimmed_from(*at)];
                // A dead record may have ended at any time, because no client sees when it runs out
                // of deliveries.
                let may_have_ended = ends.into_iter().flatten().any(|event| event < delivered)
                    || dead.as_ref().is_none_or(|dead| dead.contains(at));
                let late = record.received.iter().find(|it| it.began > delivered);
                let late = late.filter(|it| !record.may_be_redriven_at(it.ended));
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

/// Returns whether two deliveries may have the same count. A new leader repeats the last delivery
/// of a share consumer.
fn may_repeat(record: &Record<'_>, earlier: &Delivery, later: &Delivery) -> bool {
    record.uncounted.contains(earlier)
        || (later.count == DELIVERIES_MAX && (earlier.is_shared() || later.is_shared()))
}
