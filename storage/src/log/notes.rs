//! Small values that the upper layers store beside a log. They are not replicated, earlier releases
//! ignore them, and they are removed with the log.

use super::core::LogCore;
use crate::state::group_key;
use crate::{GroupId, Marker, State, Table, codec};
use serde::{Serialize, de::DeserializeOwned};
use std::io;

/// The name of a value that is stored beside a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Note {
    /// The times of the replica's compaction passes. A power loss may revert the value.
    PassTimes,
    /// The known differences between the replicas of the log. The value is durable.
    Differences,
    /// The segments that have holes.
    Damage,
    /// The first segment that has holes, if [`Self::Damage`] has no room for all of them.
    DamagedFrom,
    /// The end of the log at a clean shutdown. It is removed before the log is written again.
    ClosedAt,
    /// An upper bound on the committed entries that the replica has acknowledged and then lost.
    VoteFloor,
    /// The end that the log was given when an operator accepted the loss of its tail.
    SkippedTo,
    /// The terms of the active segment at a clean shutdown, if it had several. They are valid for
    /// every log that ends at their last position.
    ClosedTerms,
    /// Present while the log may lack any number of acknowledged entries, because a file that all
    /// logs share has lost writes.
    UnknownEnd,
    /// The last entry that the replica may have acknowledged before a crash. It has no effect once
    /// the log has reached it.
    DoubtedEnd,
}

impl Note {
    fn key(self, group: GroupId) -> Vec<u8> {
        let prefix: &[u8] = match self {
            Self::PassTimes => b"pass-times/",
            Self::Differences => b"differences/",
            Self::Damage => b"damage/",
            Self::DamagedFrom => b"damaged-from/",
            Self::ClosedAt => b"closed-at/",
            Self::VoteFloor => b"vote-floor/",
            Self::SkippedTo => b"skipped-to/",
            Self::ClosedTerms => b"closed-terms/",
            Self::UnknownEnd => b"unknown-end/",
            Self::DoubtedEnd => b"doubted-end/",
        };
        [prefix, &group_key(group)].concat()
    }
}

pub(super) fn remove_notes(state: &State, group: GroupId) -> io::Result<()> {
    [
        Note::PassTimes,
        Note::Differences,
        Note::Damage,
        Note::DamagedFrom,
        Note::ClosedAt,
        Note::VoteFloor,
        Note::SkippedTo,
        Note::ClosedTerms,
        Note::UnknownEnd,
        Note::DoubtedEnd,
    ]
    .into_iter()
    .try_for_each(|note| state.delete(Table::Node, &note.key(group)))
}

pub(super) fn load_note<T: DeserializeOwned>(
    state: &State,
    group: GroupId,
    note: Note,
) -> io::Result<Option<T>> {
    state.get(Table::Node, &note.key(group))?.map(|row| codec::decode(&row)).transpose()
}

/// Durably sets or removes a note, unless it has that value already.
pub(crate) fn store_note<T: Serialize>(
    state: &State,
    group: GroupId,
    note: Note,
    value: Option<&T>,
) -> io::Result<()> {
    let key = note.key(group);
    let value = value.map(codec::encode);
    if state.get(Table::Node, &key)? == value {
        return Ok(());
    }
    state.change(Table::Node, vec![(key, value)])?;
    state.durable_flush()
}

impl LogCore {
    /// Records the end of a log that is synced for a shutdown, so that damage to its last entries
    /// has exact bounds.
    pub(crate) fn record_closed(&self) -> io::Result<()> {
        self.record_durable()?;
        let state = self.state();
        let Some(position) = state.last else { return Ok(()) };
        // Record the terms too. Replicas that had to guess the terms of the same destroyed entries
        // could guess differently, and would then neither heal nor follow each other.
        let terms = self.lock().catalogue.active.as_ref().map(|active| active.terms.clone());
        if let Some(terms) = terms.filter(|terms| terms.as_slice().len() > 1) {
            let row = codec::encode(&terms);
            if Note::ClosedTerms.key(self.group()).len() + row.len() <= State::ROW_BYTES_MAX {
                self.put_note(Note::ClosedTerms, &row)?;
            }
        }
        self.put_note(
            Note::ClosedAt,
            &codec::encode(&Marker { position, next_offset: state.next_offset }),
        )
    }

    pub(super) fn put_note(&self, note: Note, value: &[u8]) -> io::Result<()> {
        self.check()?;
        let state = &self.shared.state;
        state.put(Table::Node, &note.key(self.group()), value)?;
        match note {
            Note::PassTimes | Note::ClosedAt | Note::ClosedTerms => Ok(()),
            Note::Differences
            | Note::Damage
            | Note::DamagedFrom
            | Note::VoteFloor
            | Note::SkippedTo
            | Note::UnknownEnd
            | Note::DoubtedEnd => state.durable_flush(),
        }
    }

    pub(super) fn remove_note(&self, note: Note) -> io::Result<()> {
        self.check()?;
        store_note::<()>(&self.shared.state, self.group(), note, None)
    }

    pub(super) fn note(&self, note: Note) -> io::Result<Option<Vec<u8>>> {
        self.shared.state.get(Table::Node, &note.key(self.group()))
    }
}
