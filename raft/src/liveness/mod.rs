//! Keeps every group led: schedules heartbeats and election timers, quiesces idle groups, and fails
//! over when a leader dies. Safety does not depend on this module, which only decides when openraft
//! sends heartbeats and campaigns.
//!
//! The tasks here see a group only through its [`replica::ReplicaLiveness`]. They cannot change its
//! role, and know nothing about proposals.
//!
//! ```text
//!   ticker            one task per node: runs the heartbeat rounds of all groups
//!   failover          early elections when a leader's process exits or hangs
//!   claims            the messages that replace the heartbeats of idle groups
//!   election_timeout  how long a leader may be silent
//!   election_queue    how many leaderless groups campaign at once
//!   replica           the state of one replica, and the handles to its core and log
//!   heartbeat         a replica's last contact with its leader, and its election timer
//!   quiescence        whether a leader's group is idle, and which followers confirmed that
//! ```

pub(crate) mod claims;
mod election_queue;
mod election_timeout;
pub(crate) mod failover;
pub(crate) mod heartbeat;
pub(crate) mod quiescence;
pub(crate) mod replica;
pub(crate) mod ticker;
