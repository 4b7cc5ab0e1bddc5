//! Follows the transactions through the intact entries, and finds those that meet a hole.

use crate::partition::transactions::OpenTransaction;
use crate::transaction::ProducerEpoch;
use protocol::batch::Decision;
use std::collections::BTreeMap;
use std::ops::Range;

/// A transaction without a marker so far.
#[derive(Debug, Clone)]
pub(super) struct Unfinished {
    pub(super) producer: ProducerEpoch,
    /// The base offsets of its first batch, and of the last one that was seen.
    pub(super) batches: Option<(u64, u64)>,
    /// The command that admitted it, unless that is lost or the transaction is a copy.
    pub(super) admission: Option<OpenTransaction>,
    pub(super) is_copied: bool,
}

/// The entries of one producer on both sides of some holes.
#[derive(Debug)]
pub(super) struct Crossing {
    /// The numbers of the holes between the two sides.
    pub(super) holes: Range<usize>,
    pub(super) before: Option<Unfinished>,
    /// Whether the next entry belongs to another transaction.
    pub(super) has_ended: bool,
    /// The entries that follow the holes without an admission of their own.
    pub(super) after: Option<Sequel>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Sequel {
    pub(super) producer: ProducerEpoch,
    pub(super) offset: u64,
    pub(super) is_copied: bool,
    pub(super) end: End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Marker(Decision, u64),
    /// Another hole comes first.
    Hidden,
    Open,
}

struct Tracked {
    transaction: Unfinished,
    /// The number of holes before its last entry.
    holes: usize,
    /// The crossing whose sequel it is.
    crossing: Option<usize>,
}

#[derive(Default)]
pub(super) struct Tracker {
    open: BTreeMap<i64, Tracked>,
    /// The number of holes so far.
    pub(super) holes: usize,
    crossings: Vec<Crossing>,
}

impl From<OpenTransaction> for Unfinished {
    fn from(open: OpenTransaction) -> Self {
        let batches = open.first_offset.map(|first| (first, first));
        Self { producer: open.producer, batches, admission: Some(open), is_copied: false }
    }
}

impl Tracker {
    pub(super) fn admit(&mut self, transaction: Unfinished) {
        let id = transaction.producer.id;
        self.leave(id, true);
        self.open.insert(id, Tracked { transaction, holes: self.holes, crossing: None });
    }

    pub(super) fn batch(&mut self, producer: ProducerEpoch, offset: u64, is_copied: bool) {
        let batches = &mut self.resume(producer, offset, is_copied).transaction.batches;
        *batches = Some((batches.map_or(offset, |(first, _)| first), offset));
    }

    pub(super) fn marker(&mut self, producer: ProducerEpoch, offset: u64, decision: Decision) {
        let Some(Tracked { transaction, .. }) = self.open.get(&producer.id) else { return };
        let is_copied = transaction.is_copied;
        // Only the marker of a local transaction is sure to have the epoch of its batches.
        let producer = if is_copied { transaction.producer } else { producer };
        let crossing = self.resume(producer, offset, is_copied).crossing;
        self.set_end(crossing, End::Marker(decision, offset));
        self.open.remove(&producer.id);
    }

    /// Follows a command that commits the copied transactions that began below an offset.
    pub(super) fn commit_copied(&mut self, below: u64) {
        self.open.retain(|_, Tracked { transaction, .. }| {
            !transaction.is_copied || transaction.batches.is_none_or(|(first, _)| first >= below)
        });
    }

    /// Returns the crossings. `still_open` has the transactions that are known to be open now.
    pub(super) fn finish(mut self, still_open: &[Unfinished]) -> Vec<Crossing> {
        // A transaction that began in a hole may have no intact entry, but still needs an
        // admission.
        for open in still_open {
            self.resume(open.producer, u64::MAX, open.is_copied);
        }
        while let Some(&id) = self.open.keys().next() {
            self.leave(id, false);
        }
        self.crossings
    }

    /// Stops following a producer's transaction, which has no further entry.
    fn leave(&mut self, id: i64, has_ended: bool) {
        let Some(left) = self.open.remove(&id).filter(|tracked| tracked.holes < self.holes) else {
            return;
        };
        self.set_end(left.crossing, End::Hidden);
        let (holes, before) = (left.holes..self.holes, Some(left.transaction));
        self.crossings.push(Crossing { holes, before, has_ended, after: None });
    }

    /// Returns the transaction to which a replay would add the producer's entry at `offset`.
    fn resume(&mut self, producer: ProducerEpoch, offset: u64, is_copied: bool) -> &mut Tracked {
        let tracked = match self.open.remove(&producer.id) {
            Some(tracked) if tracked.holes == self.holes => tracked,
            earlier => {
                self.set_end(earlier.as_ref().and_then(|it| it.crossing), End::Hidden);
                let holes = earlier.as_ref().map_or(0, |it| it.holes)..self.holes;
                let before = earlier.map(|it| it.transaction);
                let same = before.clone().filter(|it| it.producer == producer);
                let has_ended = same.is_none();
                let is_crossing = !holes.is_empty() && (before.is_some() || !is_copied);
                let crossing = is_crossing.then_some(self.crossings.len());
                if is_crossing {
                    let after = Some(Sequel { producer, offset, is_copied, end: End::Open });
                    self.crossings.push(Crossing { holes, before, has_ended, after });
                }
                let new = Unfinished { producer, batches: None, admission: None, is_copied };
                Tracked { transaction: same.unwrap_or(new), holes: self.holes, crossing }
            }
        };
        self.open.entry(producer.id).or_insert(tracked)
    }

    fn set_end(&mut self, crossing: Option<usize>, end: End) {
        if let Some(sequel) = crossing.and_then(|it| self.crossings.get_mut(it)?.after.as_mut()) {
            sequel.end = end;
        }
    }
}
