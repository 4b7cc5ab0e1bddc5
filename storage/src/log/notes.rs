//! Small values that the upper layers store beside a log. They are not replicated, earlier releases
//! ignore them, and they are removed with the log.

use super::core::LogCore;
use crate::state::group_key;
use crate::{GroupId, State, Table};
use std::io;

/// The name of a value that is stored beside a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Note {
    /// The times of the replica's compaction passes. A power loss may revert the value.
    PassTimes,
    /// The known differences between the replicas of the log. The value is durable.
    Differences,
}

impl Note {
    fn key(self, group: GroupId) -> Vec<u8> {
        let prefix: &[u8] = match self {
            Self::PassTimes => b"pass-times/",
            Self::Differences => b"differences/",
        };
        [prefix, &group_key(group)].concat()
    }
}

pub(super) fn remove_notes(state: &State, group: GroupId) -> io::Result<()> {
    [Note::PassTimes, Note::Differences]
        .into_iter()
        .try_for_each(|note| state.delete(Table::Node, &note.key(group)))
}

impl LogCore {
    pub(super) fn put_note(&self, note: Note, value: &[u8]) -> io::Result<()> {
        self.check()?;
        let state = &self.shared.state;
        state.put(Table::Node, &note.key(self.group()), value)?;
        match note {
            Note::PassTimes => Ok(()),
            Note::Differences => state.durable_flush(),
        }
    }

    pub(super) fn note(&self, note: Note) -> io::Result<Option<Vec<u8>>> {
        self.shared.state.get(Table::Node, &note.key(self.group()))
    }
}
