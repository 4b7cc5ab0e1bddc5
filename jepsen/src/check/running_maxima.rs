//! Lower bounds over time: the highest number that any client had observed before a given event.

use std::collections::BTreeMap;

use crate::index::OpId;

/// An observation: the event index, the observed number and the operation.
type FloorObservation = (u32, u64, OpId);

/// Observations of numbers, with a separate running maximum for each key.
pub(super) struct RunningMaxima<K> {
    told: BTreeMap<K, Vec<FloorObservation>>,
}

impl<K: Ord> RunningMaxima<K> {
    pub(super) fn new() -> RunningMaxima<K> {
        RunningMaxima { told: BTreeMap::new() }
    }

    /// Records that operation `by` observed `number` for the key `what` at `event`.
    pub(super) fn tell(&mut self, what: K, event: u32, number: u64, by: OpId) {
        self.told.entry(what).or_default().push((event, number, by));
    }

    /// Sorts the observations by event and keeps only those that raise the maximum.
    pub(super) fn settle(mut self) -> RunningMaxima<K> {
        for told in self.told.values_mut() {
            told.sort_unstable();
            let mut floor = None;
            told.retain(|(_, number, _)| {
                let raises = Some(*number) > floor;
                floor = floor.max(Some(*number));
                raises
            });
        }
        self
    }

    /// Returns the highest number observed before `event`, and the operation that observed it.
    pub(super) fn before(&self, what: &K, event: u32) -> Option<(u64, OpId)> {
        let told = self.told.get(what)?;
        let after = told.partition_point(|(at, _, _)| *at < event);
        told.get(after.checked_sub(1)?).map(|(_, number, by)| (*number, *by))
    }
}
