//! Layer 1: Raft groups, roles and peers. This is the only crate that uses openraft, and it has no
//! notion of topics.
//!
//! ```text
//!   Node ── one per process: all groups, one transport, one heartbeat
//!     ├── Group ── a handle to one Raft group: propose, read, watch
//!     │     ├── Role ── Following → Electing → Taking → Leading
//!     │     ├── Watermark ── log start ≤ high watermark ≤ end
//!     │     └── Machine ── the upper layer's state machine, which applies committed commands
//!     ├── group ── the inbox and its rounds, membership changes, supervision
//!     ├── pacer ── replication rounds in waves, while many groups are busy
//!     ├── liveness ── heartbeats, quiescence of idle groups, failover
//!     ├── fitness ── nodes that must not lead, or whose disks have stalled
//!     ├── offline ── access to a group's log while the group is closed
//!     ├── doubt ── withholds the vote of a log whose end may be lost
//!     ├── peer_log ── reads the log of another replica, for a repair
//!     ├── adapter ── openraft's traits over `storage::Log`
//!     └── transport ── framed TCP, one connection per class and pair of nodes
//! ```

mod adapter;
mod counters;
mod doubt;
mod fitness;
mod followers;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group;
mod liveness;
mod machine;
mod member;
mod node;
mod offline;
mod pacer;
pub mod peer_log;
mod prompt_commits;
mod role;
mod standing;
mod throttle;
mod timing;
pub mod transport;
mod vote_check;
mod watermark;

pub use adapter::differences::{Difference, Differences, Side, Subject};
pub use counters::{GroupCounters, PipelineCounters};
pub use fitness::Unfit;
pub use followers::{FollowerObserver, StoredBy};
pub use group::append_lock::Condition;
pub use group::capture::Captured;
pub use group::finding::{Finding, MissingRecords};
pub use group::handle::{Group, GroupSpec, ReplicaProgress};
pub use group::membership::{Membership, Step, StepError};
pub use group::outcome::{Acks, Appended, NotAppended, Outcome, ReadRefused};
pub use group::proposal::{Ordered, Payload, Proposal};
pub use group::read_quorum::{LeaderClaim, TermReport};
pub use group::state::GroupHealth;
pub use group::ticket::{ProposalObserver, ProposalProgress, Queued, Timeline};
pub use machine::{Machine, NoCommands};
pub use member::Member;
pub use node::{Node, NodeOptions};
pub use offline::{LastVote, read_membership, read_vote, stored_vote, take_over};
pub use offline::{checkpoint_position, start_from};
pub use peer_log::PeerLog;
pub use role::Role;
pub use standing::{Flaw, Standing, Successor};
pub use storage::{
    EntryKind, Fault, FlushPolicy, GroupId, Header, Index, Offset, Position, Roll, Term,
};
pub use timing::Timing;
pub use transport::{CallError, ClusterSecret, ConnectionClass, NodeId};
pub use watermark::Watermark;

/// Extracts the state machine's state, as returned by [`Machine::checkpoint`], from a stored
/// checkpoint.
pub fn machine_state(checkpoint: &[u8]) -> std::io::Result<Vec<u8>> {
    adapter::checkpoint::Checkpoint::decode(checkpoint).map(|checkpoint| checkpoint.machine)
}
pub use vote_check::check_vote;
