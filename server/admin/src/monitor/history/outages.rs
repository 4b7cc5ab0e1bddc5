//! Groups the observations of several nodes into outages, so that each fault is listed once.

use super::record::{EventPosition, Fact, Record};
use protocol::api::EventView;
use std::collections::BTreeMap;

/// How long before its own record of a start a node may appear to respond, given clock errors.
pub(super) const START_TOLERANCE_MS: i64 = 1_000;
/// How long a node that has failed may still count as responding for an observer.
const DETECTION_MS: i64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Outage<'a> {
    pub(super) node: u64,
    pub(super) from_ms: i64,
    pub(super) to_ms: Option<i64>,
    downs: Vec<&'a Record>,
    ups: Vec<&'a Record>,
    /// The records that prove the outage: confirmed observations, and the node's restart.
    proofs: Vec<&'a Record>,
    /// Whether the node itself has accounted for the outage, with a restart or a pause.
    is_explained: bool,
}

impl<'a> Outage<'a> {
    pub(super) fn is_proven(&self) -> bool {
        !self.proofs.is_empty()
    }

    /// Returns the events that a reader at `position` has not received. It may have received them
    /// from any of the observers.
    pub(super) fn events(&self, position: &EventPosition) -> Vec<&'a EventView> {
        let Some(proof) = self.proofs.first() else { return Vec::new() };
        let has_passed = |records: &[&Record]| records.iter().any(|it| position.has_passed(it));
        let is_known = has_passed(&self.proofs);
        let start = match self.downs.first() {
            Some(down) if !matches!(proof.fact, Fact::Down { .. }) => down,
            Some(_) | None => proof,
        };
        let start = (!is_known).then_some(start);
        let end = self.ups.first().filter(|_| !(is_known && has_passed(&self.ups)));
        start.into_iter().chain(end).map(|record| &record.event).collect()
    }

    /// Returns whether the node found at its start at `at_ms` that this outage was a crash.
    pub(super) fn is_crash_before(&self, at_ms: i64) -> bool {
        self.proofs.iter().any(|it| it.fact == Fact::Crashed && it.event.at_ms == at_ms)
    }

    fn lasts_beyond(&self, at_ms: i64) -> bool {
        self.to_ms.is_none_or(|to_ms| to_ms > at_ms)
    }
}

/// Returns the outages in `records`, which are sorted by time.
pub(super) fn find<'a>(records: &[&'a Record]) -> Vec<Outage<'a>> {
    let mut by_node: BTreeMap<u64, Vec<Outage<'a>>> = BTreeMap::new();
    // By observer and node, the index of the outage whose end the observer has yet to report.
    let mut awaited: BTreeMap<(u64, u64), usize> = BTreeMap::new();
    for record in records.iter().copied() {
        let EventView { at_ms, node: observer, .. } = record.event;
        let begin = |node| Outage { node, from_ms: at_ms, ..Outage::default() };
        match record.fact {
            Fact::Down { node, is_confirmed } => {
                let outages = by_node.entry(node).or_default();
                let current = outages.pop_if(|it| it.lasts_beyond(at_ms));
                let mut outage = current.unwrap_or_else(|| begin(node));
                outage.downs.push(record);
                outage.proofs.extend(is_confirmed.then_some(record));
                outage.is_explained |= node == observer;
                awaited.insert((observer, node), outages.len());
                outages.push(outage);
            }
            Fact::Up { node } => {
                let outages = by_node.entry(node).or_default();
                let outage = match awaited.remove(&(observer, node)) {
                    Some(index) => outages.get_mut(index),
                    None => outages.last_mut().filter(|outage| {
                        outage.to_ms.is_none()
                            && at_ms.saturating_sub(outage.from_ms) > DETECTION_MS
                    }),
                };
                if let Some(outage) = outage {
                    outage.to_ms.get_or_insert(at_ms);
                    outage.ups.push(record);
                }
            }
            Fact::Crashed | Fact::Started => {
                awaited.retain(|(waiting, _), _| *waiting != observer);
                let outages = by_node.entry(observer).or_default();
                let current = outages.pop_if(|outage| {
                    !outage.is_explained
                        && outage.lasts_beyond(at_ms.saturating_sub(START_TOLERANCE_MS))
                });
                let unobserved = (record.fact == Fact::Crashed).then(|| begin(observer));
                if let Some(mut outage) = current.or(unobserved) {
                    outage.to_ms.get_or_insert(at_ms);
                    outage.proofs.push(record);
                    outage.is_explained = true;
                    outages.push(outage);
                }
            }
            Fact::Plain | Fact::Absent { .. } | Fact::Lost { .. } | Fact::Removed { .. } => {}
        }
    }
    by_node.into_values().flatten().collect()
}
