//! The type configuration for openraft.
//!
//! One leader per term (`leader_id_std`), so a log id is (term, index) and a partition's leader
//! epoch is the term.

use crate::adapter::local_write::{AppendObserver, Completion};
use crate::adapter::runtime::Runtime;
use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, EmptyNode, Vote as RaftVote, leader_id_std};
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{ChangeMembers, EntryPayload, OptionalSend};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;
use storage::{EntryKind, Index, Offset, Position, Term};

/// The marker type that implements openraft's type configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

pub(crate) type LeaderId = leader_id_std::LeaderId<u64, u64>;
pub(crate) type CommittedLeaderId = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type Vote = RaftVote<LeaderId>;
pub(crate) type LogId = openraft::LogId<CommittedLeaderId>;
pub(crate) type Payload = EntryPayload<ProposedData, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedLeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<u64, EmptyNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;

impl openraft::RaftTypeConfig for Types {
    type D = ProposedData;
    type R = ApplyResult;
    type NodeId = u64;
    type Node = EmptyNode;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, EmptyNode>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Completion<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = Vec<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

impl<T: OptionalSend + 'static> Responder<Types, T> for Completion<T> {
    fn on_complete(self, result: T) {
        self.observer.completed(self.entry, result);
    }
}

/// The offsets that the log assigned to an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignedOffsets {
    /// The offset of the entry's first record, or of the next record if it has none.
    pub(crate) base_offset: Offset,
    /// The number of records; 0 for non-data entries.
    pub(crate) record_count: u32,
}

/// The proposed content of a normal entry, as written to or read from the log.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProposedData {
    /// The entry kind: data, trim or command.
    pub(crate) kind: EntryKind,
    /// The payload. When a data entry is read to be applied, this is only the batch header.
    pub(crate) payload: Bytes,
    /// The entry's offsets, once the log has assigned them.
    pub(crate) placed: Option<AssignedOffsets>,
    /// Set only on the proposing node, until the entry is appended.
    #[serde(skip)]
    pub(crate) observer: Option<Arc<dyn AppendObserver>>,
}

impl fmt::Debug for ProposedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ProposedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({} bytes)", self.kind, self.payload.len())
    }
}

/// The result of applying an entry, returned to its proposer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct ApplyResult {
    /// The offset of the entry's first record, or of the next record if it has none.
    pub(crate) base_offset: Offset,
    /// The state machine's response to a command.
    pub(crate) reply: Vec<u8>,
    /// The time at which this node began to apply the entry.
    #[serde(skip)]
    pub(crate) committed: Option<Instant>,
}

/// Converts a position to an openraft log id.
pub(crate) fn log_id(position: Position) -> LogId {
    LogId::new_term_index(position.term.get(), position.index.get())
}

/// Converts an openraft log id to a position.
pub(crate) fn position(log_id: &LogId) -> Position {
    Position::new(Term::new(log_id.leader_id.term), Index::new(log_id.index))
}
