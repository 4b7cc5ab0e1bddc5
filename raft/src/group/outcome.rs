//! The outcome of a proposal, and the reasons for rejecting a read. An outcome is reported as
//! definite only when it is certain.
//!
//! The outcome combines three sources:
//! - openraft's response. `ForwardToLeader` is returned before a proposal gets an index, so it is
//!   definite. `LogEntryDiscarded` is returned when the local entry is truncated, and another
//!   leader may have committed it.
//! - Whether the log store was about to append the entry. A stopping core silently drops its
//!   responders, and this shows whether the log may contain the entry.
//! - The deadline. A proposal in the inbox cannot be withdrawn, and is appended even if the
//!   proposer is gone, so an expired deadline yields `Unknown`. It is definite only before the
//!   inbox (while waiting for the byte budget, the append lock or the lease).
//!
//! | cause | in the inbox or the core | submitted to the log | outcome |
//! |---|---|---|---|
//! | not leader, broken, closing, busy, conflict | no | no | `NotAppended` |
//! | deadline, before the inbox | no | no | `NotAppended(Busy)`, or `NotLeader` if waiting for the lease |
//! | rejected: the lease has expired since | yes | no | retried until the term ends |
//! | rejected: different term, or leadership transfer in progress | no longer | no | `NotAppended(NotLeader)` |
//! | core stopped | no longer | no | `NotAppended(Broken or ShuttingDown)` |
//! | core stopped | no longer | yes | `Unknown` |
//! | entry discarded | no longer | yes | `Unknown` |
//! | deadline | yes | either | `Unknown` |
//! | applied | no longer | yes | `Appended` |

use crate::NodeId;
use serde::{Deserialize, Serialize};
use storage::{Offset, Position};

/// The stage at which a proposal is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Acks {
    /// Committed: flushed on a quorum according to the log's flush policy. This is the default.
    #[default]
    Quorum,
    /// Flushed on the leader only, according to the log's flush policy.
    Leader,
    /// Appended to the leader's log, without waiting for a flush.
    None,
}

/// The result of a successful proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// The position of the entry in the log.
    pub position: Position,
    /// The offset of the entry's first record, or of the next record if it has none.
    pub base_offset: Offset,
    /// The state machine's response to a command; empty for data and trims.
    pub answer: Vec<u8>,
}

/// The reason why a proposal definitely did not enter the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotAppended {
    /// This replica is not the leader, or is not ready to serve yet. Retry on another node or
    /// later.
    #[error("this replica is not the leader (leader: {})", match leader { Some(node) => node.to_string(), None => "unknown".into() })]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// The log end offset differs from the one that the caller expected.
    #[error("the log ends at offset {end}")]
    Conflict {
        /// The offset the next record would get.
        end: Offset,
    },
    /// Too many bytes are waiting to be committed. Retry later.
    #[error("the proposal queue is full")]
    Busy,
    /// The group is broken on this node.
    #[error("the group is stopped: {0}")]
    Broken(String),
    /// The group or the node is shutting down.
    #[error("shutting down")]
    ShuttingDown,
}

/// The outcome of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The entry is in the log at the requested acknowledgement level.
    Appended(Appended),
    /// The entry is definitely not in the log, and never will be.
    NotAppended(NotAppended),
    /// The entry may or may not be committed, now or later: leadership was lost or the deadline
    /// passed.
    Unknown(String),
}

/// The reason why this replica cannot serve a read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadRefused {
    /// Another node is the leader, or the group has no leader.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// Leadership could not be confirmed in time.
    #[error("leadership could not be confirmed in time")]
    TimedOut,
    /// The group is broken on this node.
    #[error("the group is stopped: {0}")]
    Broken(String),
}
