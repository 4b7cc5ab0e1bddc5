//! Lower bounds over time: the highest number that any client had observed before a given event.

use std::collections::BTreeMap;

use crate::index::OpId;

/// An observation: the event index, the observed number and the operation.
type FloorObservation = (u32, u64, OpId);

/// Observations of numbers, with a separate running maximum for each key.
pub(super) struct RunningMaxima<K> {
    observations: BTreeMap<K, Vec<FloorObservation>>,
}

impl<K: Ord> RunningMaxima<K> {
    pub(super) fn new() -> RunningMaxima<K> {
        RunningMaxima { observations: BTreeMap::new() }
    }

    /// Records that operation `op` observed `number` for the key `key` at `event`.
    pub(super) fn record(&mut self, key: K, event: u32, number: u64, op: OpId) {
        self.observations.entry(key).or_default().push((event, number, op));
    }

    /// Sorts the observations by event and keeps only those that raise the maximum.
    pub(super) fn finish(mut self) -> RunningMaxima<K> {
        for observations in self.observations.values_mut() {
            observations.sort_unstable();
            let mut max = None;
            observations.retain(|(_, number, _)| {
                let raises = Some(*number) > max;
                max = max.max(Some(*number));
                raises
            });
        }
        self
    }

    /// Returns the highest number observed before `event`, and the operation that observed it.
    pub(super) fn max_before(&self, key: &K, event: u32) -> Option<(u64, OpId)> {
        let observations = self.observations.get(key)?;
        let count = observations.partition_point(|(observed_at, _, _)| *observed_at < event);
        observations.get(count.checked_sub(1)?).map(|(_, number, op)| (*number, *op))
    }
}
