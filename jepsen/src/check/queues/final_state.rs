//! The checks of a drained queue: every record is acknowledged, dead-lettered, cancelled or
//! expired, and the totals agree.

use std::collections::BTreeMap;

use protocol::api::QueuePartitionView;

use super::records::{Checker, Record, Records};
use crate::check::anomaly::Name;
use crate::history::queue::{Action, DELIVERIES_MAX, DeadLetter, Position};

/// The numbers of a partition's records, by what the clients know about their end.
#[derive(Debug, Default)]
struct Observed {
    acknowledged_min: u64,
    acknowledged_max: u64,
    dead_letters: u64,
    expired_min: u64,
    expired_max: u64,
    cancelled_min: u64,
    cancelled_max: u64,
    /// A record ends once more after each redrive.
    redrives_min: u64,
    redrives_max: u64,
}

impl Checker<'_> {
    pub(super) fn check_final_state(&mut self, records: &Records<'_>) {
        let Some((event, state)) = records.end else { return };
        let mut letters: BTreeMap<Position, u64> = BTreeMap::new();
        for letter in &state.dead_letters {
            let count = letters.entry(letter.at).or_default();
            *count += 1;
            let is_redriven =
                records.all.get(&letter.at).is_some_and(|it| it.redriven_from.is_some());
            let is_repeated = *count > 1 && !is_redriven;
            let defect = defect_of(letter, records).or(is_repeated.then_some("is a duplicate"));
            if let Some(defect) = defect {
                let what = format!("the dead letter of {} {defect}", letter.at);
                self.report(Name::WrongDeadLetter, &[Some(event)], what);
            }
        }
        for view in &state.partitions {
            let observed = self.check_records(event, view, records, &letters);
            self.check_totals(event, view, &observed);
        }
    }

    fn check_records(
        &mut self,
        event: u32,
        view: &QueuePartitionView,
        records: &Records<'_>,
        letters: &BTreeMap<Position, u64>,
    ) -> Observed {
        let position = |offset| Position { partition: view.partition, offset };
        for (at, record) in records.all.range(position(view.end_offset)..=position(u64::MAX)) {
            let what = format!("{at} is beyond the end of the log, {}", view.end_offset);
            self.report(Name::LostJob, &[record.produced, Some(event)], what);
        }
        let mut observed = Observed::default();
        let unseen = Record::default();
        let mut backlog = view.counts.backlog();
        for at in (0..view.end_offset).map(position) {
            let record = records.all.get(&at).unwrap_or(&unseen);
            let is_trimmed = records.trimmed_from(at).is_some();
            let may_be_acknowledged = record.possible_from(Action::Acknowledge).is_some();
            observed.acknowledged_min += u64::from(is_acknowledged(at, record, records));
            observed.acknowledged_max += u64::from(may_be_acknowledged);
            let deaths = letters.get(&at).copied().unwrap_or(0);
            observed.dead_letters += deaths;
            observed.redrives_min += record.redrives;
            observed.redrives_max += record.redriven_from.map_or(0, |_| deaths);
            observed.expired_max += u64::from(is_trimmed);
            let may_be_cancelled = record.may_be_cancelled && record.received.is_empty();
            observed.cancelled_min += u64::from(record.cancelled.is_some());
            observed.cancelled_max += u64::from(may_be_cancelled);
            if may_be_acknowledged || may_be_cancelled || deaths > record.redrives {
                continue;
            }
            if is_trimmed {
                observed.expired_min += u64::from(at.offset < view.start_offset);
            } else if at.offset >= view.start_offset && backlog > 0 {
                backlog -= 1;
            } else {
                let events =
                    [record.produced, record.received.last().map(|it| it.ended), Some(event)];
                let since = if record.redrives > 0 { " after its redrive" } else { "" };
                let what =
                    format!("{at} was neither acknowledged, dead-lettered nor trimmed{since}");
                self.report(Name::LostJob, &events, what);
            }
        }
        observed
    }

    fn check_totals(&mut self, event: u32, view: &QueuePartitionView, observed: &Observed) {
        let QueuePartitionView { partition, end_offset, counts, .. } = view;
        // A lock or a delay lasts longer if a later leader's clock is behind.
        let is_waiting = self.clock_shift_ms > 0 && counts.locked + counts.delayed > 0;
        if counts.backlog() > 0 && !is_waiting {
            let what = format!("partition {partition} has unfinished records: {counts:?}");
            self.report(Name::StuckQueue, &[Some(event)], what);
        }
        // A dying record is already in `dead_total`, and is also in `expired_total` once a trim
        // removes it.
        let ended = counts.acknowledged_total + counts.dead_total;
        let is_consistent = (observed.acknowledged_min..=observed.acknowledged_max)
            .contains(&counts.acknowledged_total)
            && (observed.expired_min..=observed.expired_max).contains(&counts.expired_total)
            && counts.dead_total <= observed.dead_letters + counts.dying + counts.expired_total
            && ended + observed.cancelled_min <= end_offset + observed.redrives_max
            && end_offset + observed.redrives_min
                <= ended + observed.cancelled_max + counts.expired_total + counts.backlog();
        if !is_consistent {
            let what = format!(
                "partition {partition} has {end_offset} records and {counts:?}, but {observed:?}"
            );
            self.report(Name::WrongQueueTotals, &[Some(event)], what);
        }
    }
}

/// Returns whether a record certainly ended by its acknowledgement. That of a trimmed record always
/// succeeds.
fn is_acknowledged(at: Position, record: &Record<'_>, records: &Records<'_>) -> bool {
    let confirmed = record.certain_from(Action::Acknowledge);
    confirmed.is_some_and(|event| records.trimmed_from(at).is_none_or(|trimmed| event < trimmed))
}

/// Returns what is wrong with a dead letter, if anything.
fn defect_of(letter: &DeadLetter, records: &Records<'_>) -> Option<&'static str> {
    let record = records.all.get(&letter.at)?;
    // After a redrive, the letter may belong to any series of deliveries.
    let counts = record.received.iter().map(|it| it.delivery.count);
    let delivered = counts.max().filter(|_| record.redriven_from.is_none()).unwrap_or(1);
    let acknowledged = record.certain_from(Action::Acknowledge);
    let was_redriven = acknowledged.is_some_and(|event| record.may_be_redriven_at(event));
    if is_acknowledged(letter.at, record, records) && !was_redriven {
        Some("belongs to an acknowledged record")
    } else if !(delivered..=DELIVERIES_MAX).contains(&letter.count) {
        Some("has a wrong delivery count")
    } else if letter.count < DELIVERIES_MAX && record.possible_from(Action::Reject).is_none() {
        Some("belongs to a record that was not rejected and had deliveries left")
    } else {
        None
    }
}
