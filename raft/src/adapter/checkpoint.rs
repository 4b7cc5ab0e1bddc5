//! The state of a state machine at the end of a sealed segment. A checkpoint also serves as the
//! Raft snapshot, called a marker: it contains no records, and all retained entries after it are
//! sent by normal log replication.

use crate::adapter::config::{LogId, StoredMembership, Types, log_id, position};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use serde::{Deserialize, Serialize};
use std::io;
use storage::{Index, Marker, Offset, Position};

/// The state that replaces all entries up to and including `at`.
///
/// Every field, including the term, the membership and the log start offset, has its value *as of*
/// `at`. Later changes are replayed from the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The last entry that the checkpoint covers, or `None` if nothing has been applied.
    pub(crate) at: Option<Position>,
    pub(crate) membership: StoredMembership,
    pub(crate) log_start: Offset,
    pub(crate) next_offset: Offset,
    /// The serialized state of the state machine.
    #[serde(with = "serde_bytes")]
    pub(crate) machine: Vec<u8>,
}

impl Checkpoint {
    pub(crate) fn encode(&self) -> Vec<u8> {
        storage::codec::encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        storage::codec::decode(bytes)
    }

    pub(crate) fn index(&self) -> Option<Index> {
        self.at.map(|position| position.index)
    }

    /// Returns the purge marker for a log that starts right after this checkpoint.
    pub(crate) fn marker(&self) -> Option<Marker> {
        self.at.map(|position| Marker { position, next_offset: self.next_offset })
    }

    pub(crate) fn meta(&self) -> SnapshotMetaOf<Types> {
        openraft::SnapshotMeta {
            last_log_id: self.at.map(log_id),
            last_membership: self.membership.clone(),
        }
    }

    pub(crate) fn snapshot(&self) -> SnapshotOf<Types, Checkpoint> {
        openraft::Snapshot { meta: self.meta(), snapshot: self.clone() }
    }

    /// Returns whether this checkpoint is at the log id `last`.
    pub(crate) fn is_at(&self, last: Option<&LogId>) -> bool {
        self.at == last.map(position)
    }
}
