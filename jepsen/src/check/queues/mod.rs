//! The checks of the `queues` workload.
//!
//! Except for that of delivery times, they use only the order of events. A request with an unknown
//! outcome may take effect at any later time, so it can excuse an observation but never demand one.

mod deliveries;
mod final_state;
mod records;

use std::collections::BTreeMap;

use protocol::api::ReceiptStatus;

use super::anomaly::Findings;
use super::outcomes::Outcomes;
use crate::history::queue::{FinalState, QueueNote, QueueStep};
use crate::index::Index;
use crate::workload::Workload;
use records::{Checker, Records};

pub(super) fn check(index: &Index) -> Findings {
    let mut checker = Checker::new(index);
    let mut records = Records::default();
    let mut notes = index.queue_notes().iter().peekable();
    for steps in index.queue_steps().split_inclusive(|(_, it)| matches!(it, QueueStep::Final(_))) {
        records.extend(steps);
        let last = steps.last().map_or(0, |(event, _)| *event);
        while let Some((event, note)) = notes.next_if(|(event, _)| *event < last) {
            records.add_note(*event, note);
        }
        checker.check_final_state(&records);
    }
    for (event, note) in notes {
        records.add_note(*event, note);
    }
    checker.check_deliveries(&records);
    checker.findings
}

/// Counts the workers' decisions, the redrives and the cancellations by outcome.
pub(super) fn outcomes(index: &Index) -> BTreeMap<&'static str, Outcomes> {
    let mut all: BTreeMap<&'static str, Outcomes> = BTreeMap::new();
    for (_, note) in index.queue_notes() {
        match note {
            QueueNote::Redriving(_) => all.entry("redrive").or_default().info += 1,
            QueueNote::Redriven(_) => {
                let outcomes = all.entry("redrive").or_default();
                outcomes.info = outcomes.info.saturating_sub(1);
                outcomes.ok += 1;
            }
            QueueNote::Cancelling(_) => all.entry("cancel").or_default().info += 1,
            QueueNote::Cancelled(_) | QueueNote::NotCancelled(_) => {
                let is_cancelled = matches!(note, QueueNote::Cancelled(_));
                let outcomes = all.entry("cancel").or_default();
                outcomes.info = outcomes.info.saturating_sub(1);
                outcomes.ok += u64::from(is_cancelled);
                outcomes.fail += u64::from(!is_cancelled);
            }
            QueueNote::Scheduling { .. } | QueueNote::Arrived { .. } | QueueNote::Uncounting(_) => {
            }
        }
    }
    for (_, step) in index.queue_steps() {
        let QueueStep::Settled(action, delivery, status) = step else { continue };
        let name = if delivery.is_shared() { "share-acknowledge" } else { action.name() };
        let outcomes = all.entry(name).or_default();
        match status {
            ReceiptStatus::Ok => outcomes.ok += 1,
            ReceiptStatus::LockLost => outcomes.fail += 1,
            ReceiptStatus::Unknown => outcomes.info += 1,
        }
    }
    all
}

/// Returns why a history with a queue proves too little, if it does.
pub(super) fn inconclusive_reason(index: &Index) -> Option<String> {
    let has_work = |state: &FinalState| {
        !state.dead_letters.is_empty()
            && state.partitions.iter().any(|it| it.counts.acknowledged_total > 0)
    };
    let mut steps = index.queue_steps().iter();
    let is_conclusive =
        steps.any(|(_, it)| matches!(it, QueueStep::Final(state) if has_work(state)));
    (index.header.workload == Workload::Queues.to_string() && !is_conclusive)
        .then(|| "no final read shows both acknowledged records and dead letters".to_owned())
}

#[cfg(test)]
mod tests;
