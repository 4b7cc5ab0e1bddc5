//! The producer ID, epoch and sequence numbers of an idempotent client.
//!
//! A client's replacement is either a new producer or the same producer with the next epoch. In the
//! second case the previous epoch stays active as a zombie, and occasionally writes to partitions
//! where it must be fenced.

use std::collections::BTreeMap;

use crate::history::{Key, ProducerStamp};

/// The next sequence number of each partition in which a write was acknowledged.
type Sequences = BTreeMap<Key, u64>;

/// A producer in one of its epochs.
#[derive(Debug)]
pub(super) struct Producer {
    id: u64,
    epoch: u32,
    sequences: Sequences,
    /// The previous epoch and its sequence numbers.
    previous: Option<(u32, Sequences)>,
}

impl Producer {
    /// Creates a producer that has not written yet.
    pub(super) fn new(id: u64) -> Self {
        Self { id, epoch: 0, sequences: Sequences::new(), previous: None }
    }

    /// Returns this producer with its next epoch.
    pub(super) fn with_next_epoch(self) -> Self {
        let Self { id, epoch, sequences, .. } = self;
        let previous = Some((epoch, sequences));
        Self { id, epoch: epoch + 1, sequences: Sequences::new(), previous }
    }

    /// Returns the stamp for the next batch to a partition.
    pub(super) fn stamp(&self, key: Key) -> ProducerStamp {
        ProducerStamp { id: self.id, epoch: self.epoch, seq: next_sequence(&self.sequences, key) }
    }

    /// Returns the stamp for the previous epoch's next batch, if the current epoch has an
    /// acknowledged write in the partition. The cluster must reject that batch.
    pub(super) fn zombie_stamp(&self, key: Key) -> Option<ProducerStamp> {
        let (epoch, sequences) = self.previous.as_ref()?;
        let fenced = self.sequences.contains_key(&key);
        fenced.then(|| ProducerStamp {
            id: self.id,
            epoch: *epoch,
            seq: next_sequence(sequences, key),
        })
    }

    /// Advances a partition's sequence number after `records` records were acknowledged in this
    /// epoch.
    pub(super) fn advance(&mut self, key: Key, records: u32) {
        *self.sequences.entry(key).or_default() += u64::from(records);
    }
}

fn next_sequence(sequences: &Sequences, key: Key) -> u64 {
    sequences.get(&key).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::builder::{X, Y};

    #[test]
    fn new_epoch_starts_at_sequence_0_and_fences_the_old_one_per_partition() {
        let mut first = Producer::new(7);
        first.advance(X, 3);
        assert_eq!(first.stamp(X), ProducerStamp { id: 7, epoch: 0, seq: 3 });
        assert_eq!(first.zombie_stamp(X), None);
        let mut second = first.with_next_epoch();
        assert_eq!(second.stamp(X), ProducerStamp { id: 7, epoch: 1, seq: 0 });
        assert_eq!(second.zombie_stamp(X), None, "nothing is fenced yet");
        second.advance(X, 2);
        assert_eq!(second.stamp(X), ProducerStamp { id: 7, epoch: 1, seq: 2 });
        assert_eq!(second.zombie_stamp(X), Some(ProducerStamp { id: 7, epoch: 0, seq: 3 }));
        assert_eq!(second.zombie_stamp(Y), None);
    }
}
