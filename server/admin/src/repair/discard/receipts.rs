//! The discards that this node has performed. A receipt is durable before the log changes, so a
//! repeated request gets the first result, and a discard is settled even after a crash.

use super::calls::AcceptedLoss;
use raft::{GroupId, Index};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use storage::{State, Store, Table, codec};

const PREFIX: &[u8] = b"discards/";
/// The number of settled receipts that a node keeps. The oldest are removed.
const RECEIPTS_MAX: usize = 256;
/// The maximum size of a receipt. The rest of a row is left for its key.
const RECEIPT_BYTES_MAX: usize = State::ROW_BYTES_MAX - 64;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Receipt {
    number: u64,
    pub(super) group: GroupId,
    /// The first discarded entry.
    first: Index,
    /// The offset of the request.
    offset: u64,
    pub(super) loss: AcceptedLoss,
    /// The offsets that the leader has yet to record, or `None` once it has.
    pub(super) unsettled: Option<Vec<Range<u64>>>,
}

impl Receipt {
    /// Returns all receipts, oldest first.
    pub(super) fn all(state: &State) -> io::Result<Vec<Self>> {
        state.scan(Table::Node, PREFIX)?.iter().map(|(_, row)| codec::decode(row)).collect()
    }

    pub(super) fn find(state: &State, group: GroupId, offset: u64) -> io::Result<Option<Self>> {
        Ok(Self::all(state)?.into_iter().rfind(|receipt| {
            let has_offset = receipt.loss.offsets.iter().any(|offsets| offsets.contains(&offset));
            receipt.group == group && (receipt.offset == offset || has_offset)
        }))
    }

    pub(super) fn create(
        state: &State,
        group: GroupId,
        first: Index,
        offset: u64,
        loss: AcceptedLoss,
        unsettled: Vec<Range<u64>>,
    ) -> io::Result<Self> {
        let all = Self::all(state)?;
        for old in all.iter().rev().filter(|it| it.unsettled.is_none()).skip(RECEIPTS_MAX - 1) {
            old.remove(state)?;
        }
        let number = all.last().map_or(0, |last| last.number + 1);
        let receipt = Self { number, group, first, offset, loss, unsettled: Some(unsettled) };
        receipt.clone().store(state)?;
        Ok(receipt)
    }

    pub(super) fn store(mut self, state: &State) -> io::Result<()> {
        while codec::encode(&self).len() > RECEIPT_BYTES_MAX && self.loss.notes.len() > 1 {
            // Replace two notes with one, so that the list shrinks in every iteration.
            self.loss.notes.truncate(self.loss.notes.len() - 2);
            self.loss.notes.push("the broker's log has further consequences".to_owned());
        }
        state.put(Table::Node, &self.key(), &codec::encode(&self))?;
        state.durable_flush()
    }

    /// Removes the receipt if its discard has not changed the log, and returns whether it did.
    pub(super) fn remove_if_void(&self, store: &Store) -> io::Result<bool> {
        // Holes are filled in order, so none was filled if the first entry is still lost.
        let is_void =
            store.damage(self.group)?.holes.iter().any(|it| it.entries.contains(&self.first));
        if is_void {
            self.remove(store.state())?;
        }
        Ok(is_void)
    }

    fn remove(&self, state: &State) -> io::Result<()> {
        state.delete(Table::Node, &self.key())
    }

    fn key(&self) -> Vec<u8> {
        [PREFIX, &self.number.to_be_bytes()].concat()
    }
}
