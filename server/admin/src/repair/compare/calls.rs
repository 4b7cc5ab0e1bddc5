//! The calls of a comparison.

use raft::{Difference, Differences, GroupId, Index, NodeId, Offset};
use serde::{Deserialize, Serialize};
use server_broker::routing::{Call, RetrySafety, declare_call, plain_messages};
use server_core::compaction::Goal;
use server_core::partition::Contents;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// How long a replica holds a call while it waits for an entry or for its compaction pass.
pub(super) const REPLICA_WAIT: Duration = Duration::from_secs(1);
/// The time that a replica may take to read the records of one digest.
const READ_TIME: Duration = Duration::from_secs(5);
/// The time that a leader may take for a page, or to begin a repair.
const LEADER_TIME: Duration = Duration::from_mins(1);

/// The replica to which a call is addressed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ReplicaId {
    pub(super) group: GroupId,
    pub(super) incarnation: u32,
}

/// Sends a replica the known differences. It replies with the newer of the two revisions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShareDifferences {
    pub(super) replica: ReplicaId,
    pub(super) differences: Differences,
}

declare_call!(ShareDifferences => Differences, 190, Idempotent);

/// Requests the digest of a replica's state after an entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetStateDigest {
    pub(super) replica: ReplicaId,
    pub(super) at: Index,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StateDigest {
    Digest(u64),
    /// The replica had already applied a later entry.
    Passed,
    /// The replica has not applied the entry in time.
    Behind,
}

impl Call for GetStateDigest {
    type Reply = StateDigest;
    const KIND: u8 = 191;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        REPLICA_WAIT
    }
}

/// Requests a replica's contents at the start of `offsets`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetContents {
    pub(super) replica: ReplicaId,
    /// An entry by which all transactions within `offsets` have ended.
    pub(super) applied: Option<Index>,
    pub(super) goal: Goal,
    pub(super) offsets: Range<u64>,
}

impl Call for GetContents {
    type Reply = Contents;
    const KIND: u8 = 192;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        REPLICA_WAIT + READ_TIME
    }

    /// Not cancellable, because a read that hangs must keep its permit. Otherwise ever more threads
    /// would block on a stalled disk.
    fn is_cancellable(&self) -> bool {
        false
    }
}

/// Requests the offset below which a replica has been compacted for `retention`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetExpiryLimit {
    pub(super) replica: ReplicaId,
    pub(super) retention: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ExpiryLimit(pub(super) Offset);

declare_call!(GetExpiryLimit => ExpiryLimit, 193, Safe);

/// Makes the leader compare the next part of its log. Without `from`, that includes the state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ComparePage {
    pub(super) from: Option<u64>,
    pub(super) until: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) records: u64,
    pub(super) differences: Vec<Difference>,
    pub(super) unchecked: BTreeMap<NodeId, String>,
    /// The offsets that remain to be compared.
    pub(super) rest: Range<u64>,
}

impl Call for ComparePage {
    type Reply = Page;
    const KIND: u8 = 194;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        LEADER_TIME
    }
}

/// Makes the leader condemn the replicas that differ from the one on `source`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RepairFrom {
    pub(super) source: NodeId,
    /// Whether those replicas may have records or state that the source lacks.
    pub(super) accepts_loss: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Condemned(pub(super) Vec<NodeId>);

impl Call for RepairFrom {
    type Reply = Condemned;
    const KIND: u8 = 195;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    fn wait(&self) -> Duration {
        LEADER_TIME
    }
}

plain_messages!(ShareDifferences, GetStateDigest, StateDigest, GetContents);
plain_messages!(GetExpiryLimit, ExpiryLimit, ComparePage, Page, RepairFrom, Condemned);
