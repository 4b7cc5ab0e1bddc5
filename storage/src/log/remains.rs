//! The rows of a log in the state store, which remain readable if the log cannot be opened.

use super::checkpoint::{checkpoint_sizes, read_checkpoint};
use super::notes::{Note, load_note};
use super::packed::packs_key;
use crate::state::group_key;
use crate::{GroupId, Index, Marker, Position, State, Table, codec};
use serde::de::DeserializeOwned;
use std::io;

/// The rows of one log.
#[derive(Clone, Copy)]
pub struct Remains<'a> {
    state: &'a State,
    group: GroupId,
}

impl<'a> Remains<'a> {
    /// Selects the rows of a group.
    pub fn of(state: &'a State, group: GroupId) -> Self {
        Self { state, group }
    }

    /// Returns the indexes of the checkpoints, in ascending order.
    pub fn checkpoints(self) -> io::Result<Vec<Index>> {
        Ok(checkpoint_sizes(self.state, self.group)?.iter().map(|(at, _)| at.index).collect())
    }

    /// Returns the checkpoint at `index`, unless it is missing or incomplete.
    pub fn checkpoint(self, index: Index) -> io::Result<Option<Vec<u8>>> {
        Ok(read_checkpoint(self.state, self.group, index)?.map(|(_, bytes)| bytes))
    }

    /// Returns the purge point.
    pub fn purged(self) -> io::Result<Option<Marker>> {
        let row = self.state.get(Table::Purged, &group_key(self.group))?;
        row.map(|row| codec::decode(&row)).transpose()
    }

    /// Returns a value that is stored beside the log.
    pub fn note<T: DeserializeOwned>(self, note: Note) -> io::Result<Option<T>> {
        load_note(self.state, self.group, note)
    }

    /// Returns the position of the last index of packs that was activated.
    pub fn pack_index(self) -> io::Result<Option<Position>> {
        let row = self.state.get(Table::Node, &packs_key(self.group))?;
        row.map(|row| codec::decode(&row)).transpose()
    }
}
