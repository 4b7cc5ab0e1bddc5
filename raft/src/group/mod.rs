//! One Raft group on this node: its public handle, the path of a proposal, and the task that
//! supervises it.
//!
//! A module in this list uses only modules below it.
//!
//! ```text
//!   membership  the steps of a membership change
//!   handle      `Group`: propose, read, watch
//!   merge       combines concurrent small batches into one entry
//!   proposal    admits a proposal, submits it to the core and determines its outcome
//!   submit      holds small batches back while the node is busy
//!   service     passes a peer's request to the core
//!   guard       validates a peer's message
//!   supervisor  publishes the role and bootstraps the group
//!   purger      purges the log as its records are released
//!   state       the state that all of the above share
//!   budget      the limit on in-flight proposal bytes
//!   stall       detects a follower that cannot flush
//!   loss        detects committed entries that are missing after a restart
//!   purge       computes how far the log may be purged
//!   announcer   logs leadership changes
//!   outcome     the results of proposals and reads
//! ```

pub(crate) mod announcer;
pub(crate) mod budget;
mod guard;
pub(crate) mod handle;
pub(crate) mod loss;
pub(crate) mod membership;
mod merge;
pub(crate) mod outcome;
pub(crate) mod proposal;
mod purge;
mod purger;
pub(crate) mod service;
pub(crate) mod stall;
pub(crate) mod state;
mod submit;
pub(crate) mod supervisor;
