//! Tracks which entries of the table are in the [archive](crate::idempotency_archive), so that the
//! leader can keep the others from being evicted.
//!
//! Invariant: in each eviction order, the archived entries come first. An entry that is written
//! again moves to the end, and is no longer archived.

use super::{OneShotBatch, ProducerStateEntry, SequenceVerdict, Table};
use crate::idempotency_archive::{HEADROOM_KEYS, RUN_KEYS};
use crate::invariants::{CheckResult, ensure};
use crate::producers::apply_limits::RETAINED_BATCHES;
use crate::producers::archived::ArchivedBatch;
use crate::producers::{ProducerId, Stamp};
use protocol::batch::Sequenced;
use std::collections::BTreeMap;

/// The archived entries of one eviction order.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ArchivedPrefix {
    /// The entries whose last write is at most this are archived.
    last_write: u64,
    pub(super) len: usize,
}

impl ArchivedPrefix {
    /// Returns the first `len` entries of an order.
    pub(super) fn first<V>(len: usize, order: &BTreeMap<u64, V>) -> Self {
        let last_write = order.keys().take(len).next_back().copied().unwrap_or(0);
        Self { last_write, len: len.min(order.len()) }
    }

    /// Records that the entry with this last write has left the order.
    pub(super) fn remove(&mut self, last_write: u64) {
        self.len -= usize::from(last_write <= self.last_write);
    }

    fn extend_to<V>(&mut self, last_write: u64, order: &BTreeMap<u64, V>) {
        if last_write > self.last_write {
            self.len += order.range(self.last_write + 1..=last_write).count();
            self.last_write = last_write;
        }
    }

    fn rest<'a, V>(&self, order: &'a BTreeMap<u64, V>) -> impl Iterator<Item = &'a V> + use<'a, V> {
        order.range(self.last_write + 1..).map(|(_, entry)| entry)
    }

    pub(super) fn check<V>(&self, order: &BTreeMap<u64, V>) -> CheckResult {
        let (counted, actual) = (self.len, order.range(..=self.last_write).count());
        ensure!(counted == actual, "{counted} entries count as archived instead of {actual}");
        Ok(())
    }
}

impl OneShotBatch {
    fn archived(&self, id: ProducerId) -> ArchivedBatch {
        let Stamp { layout, fingerprint } = self.stamp.unwrap_or_default();
        let Self { records, base_offset, .. } = *self;
        ArchivedBatch {
            producer_id: id.get(),
            epoch: layout,
            first: fingerprint,
            records,
            base_offset,
        }
    }
}

impl ProducerStateEntry {
    fn archived(&self, id: ProducerId) -> impl DoubleEndedIterator<Item = ArchivedBatch> {
        self.recent.iter().map(move |recent| {
            let (first, last) = (recent.first, recent.last);
            let batch = Sequenced { producer_id: id.get(), epoch: self.epoch, first, last };
            ArchivedBatch::new(&batch, recent.base_offset)
        })
    }
}

impl ArchivedBatch {
    pub(in crate::producers) fn stamp(&self) -> Option<Stamp> {
        (self.epoch != 0).then_some(Stamp { layout: self.epoch, fingerprint: self.first })
    }

    /// Returns whether this decides about a batch whose producer is not in the table.
    pub(in crate::producers) fn concerns(&self, batch: &Sequenced) -> bool {
        let is_key = ProducerId::new(batch.producer_id).is_some_and(ProducerId::is_one_shot);
        self.producer_id == batch.producer_id
            && (is_key || *self == Self::new(batch, self.base_offset))
    }

    /// Classifies a batch that this one [concerns](Self::concerns).
    pub(in crate::producers) fn classify(&self, batch: &Sequenced) -> SequenceVerdict {
        let Self { records, base_offset, .. } = *self;
        if !ProducerId::new(batch.producer_id).is_some_and(ProducerId::is_one_shot) {
            return SequenceVerdict::Duplicate(base_offset);
        }
        OneShotBatch { stamp: self.stamp(), records, base_offset, last_write: 0 }.classify(batch)
    }
}

impl Table {
    /// Returns how many new ids of the kind of `id` the table takes before it evicts one that is
    /// not archived.
    pub(in crate::producers) fn headroom(&self, id: ProducerId) -> usize {
        if id.is_one_shot() {
            return self.limits.keys_max.saturating_sub(self.unarchived(id));
        }
        self.limits.producers_max.saturating_sub(self.unarchived(id) + self.pinned.len())
    }

    /// Returns whether a run should be proposed while `in_flight` batches are not applied yet.
    pub(in crate::producers) fn is_run_due(&self, id: ProducerId, in_flight: usize) -> bool {
        self.headroom(id) < in_flight + HEADROOM_KEYS && self.unarchived(id) >= RUN_KEYS
    }

    /// Returns the oldest batches of the kind of `id` that are not archived.
    pub(in crate::producers) fn next_run(&self, id: ProducerId) -> Vec<ArchivedBatch> {
        if id.is_one_shot() {
            let ids = self.archived_keys.rest(&self.one_shots_by_age).take(RUN_KEYS);
            return ids.filter_map(|id| Some(self.one_shots.get(id)?.archived(*id))).collect();
        }
        let mut run = Vec::new();
        for (id, _) in self.archived_producers.rest(&self.producers_by_age) {
            if run.len() + RETAINED_BATCHES > RUN_KEYS {
                break;
            }
            run.extend(self.producers.get(id).into_iter().flat_map(|entry| entry.archived(*id)));
        }
        run
    }

    /// Records that a result of [`Self::next_run`] is in the archive.
    pub(in crate::producers) fn mark_archived(&mut self, run: &[ArchivedBatch]) {
        // An entry that was written since the run was built has moved to the newest end, so the
        // archived prefix ends at the last unchanged entry.
        for batch in run.iter().rev() {
            let Some(id) = ProducerId::new(batch.producer_id) else { continue };
            if let Some(key) = self.one_shots.get(&id).filter(|it| it.archived(id) == *batch) {
                return self.archived_keys.extend_to(key.last_write, &self.one_shots_by_age);
            }
            let is_unchanged =
                |it: &&ProducerStateEntry| it.archived(id).next_back() == Some(*batch);
            if let Some(entry) = self.producers.get(&id).filter(is_unchanged) {
                return self.archived_producers.extend_to(entry.last_write, &self.producers_by_age);
            }
        }
    }

    fn unarchived(&self, id: ProducerId) -> usize {
        if id.is_one_shot() {
            self.one_shots.len() - self.archived_keys.len
        } else {
            self.producers.len() - self.archived_producers.len
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::Offset;

    fn key(number: u32) -> ProducerId {
        ProducerId::one_shot(&number.to_le_bytes())
    }

    fn producer(number: u32) -> ProducerId {
        ProducerId::new(number.into()).unwrap()
    }

    fn write(table: &mut Table, id: ProducerId, offset: u64) {
        let batch = Sequenced { producer_id: id.get(), epoch: 1, first: 0, last: 0 };
        table.apply(&batch, Offset::new(offset));
    }

    #[test]
    fn an_entry_that_is_written_again_is_no_longer_archived() {
        for id in [key, producer] {
            let mut table = Table::bounded(8, 8);
            (0..5).for_each(|number| write(&mut table, id(number), 0));
            let run = table.next_run(id(0));
            assert_eq!((run.len(), table.headroom(id(0))), (5, 3));
            write(&mut table, id(4), 1);
            table.mark_archived(&run);
            assert_eq!(table.headroom(id(0)), 7);
            write(&mut table, id(0), 2);
            assert_eq!(table.headroom(id(0)), 6);
            let mut ids: Vec<_> =
                table.next_run(id(0)).iter().map(|batch| batch.producer_id).collect();
            ids.dedup();
            assert_eq!(ids, [id(4).get(), id(0).get()]);

            let restored = Table::from_checkpoint(table.checkpoint()).unwrap();
            assert_eq!(restored.next_run(id(0)), table.next_run(id(0)));
        }
    }

    #[test]
    fn only_archived_entries_are_evicted_within_the_headroom() {
        for id in [key, producer] {
            let mut table = Table::bounded(8, 8);
            let mut archived = Vec::new();
            for number in 0..50 {
                if table.headroom(id(0)) == 0 {
                    let run = &table.next_run(id(0))[..3];
                    table.mark_archived(run);
                    archived.extend(run.iter().map(|it| it.producer_id));
                }
                write(&mut table, id(number), 0);
                let is_known =
                    |number| table.contains(id(number)) || archived.contains(&id(number).get());
                assert!((0..=number).all(is_known), "{number}");
            }
        }
    }
}
