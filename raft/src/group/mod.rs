//! One Raft group on this node: its public handle, the path of a proposal, and the task that
//! supervises it.
//!
//! A module in this list uses only modules below it.
//!
//! ```text
//!   membership  the steps of a membership change
//!   comparison  the digest of the state, and the known differences between replicas
//!   read_quorum confirms a leader from the terms that its replicas report
//!   handle      `Group`: propose, read, watch
//!   proposal    admits a proposal to the inbox
//!   round       passes the inbox to the core and determines the outcomes
//!   ending      decides between retry, unknown and not appended when a round ends
//!   merge       combines consecutive small batches into one entry
//!   service     passes a peer's request to the core
//!   guard       validates a peer's message
//!   supervisor  publishes the role and bootstraps the group
//!   incomplete  keeps a replica that lacks records from leading and from counting as in sync
//!   purger      purges the log as its records are released
//!   state       the state that all of the above share
//!   inbox       the order of proposals, and when they start a round
//!   append_lock which batches may be in flight together
//!   ticket      the progress of one proposal
//!   budget      the limit on in-flight proposal bytes
//!   stall       detects a follower that cannot flush
//!   loss        detects committed entries that are missing after a restart
//!   divergence  detects committed entries that the leader lacks
//!   purge       computes how far the log may be purged
//!   announcer   logs leadership changes
//!   outcome     the results of proposals and reads
//! ```

pub(crate) mod announcer;
pub(crate) mod append_lock;
pub(crate) mod budget;
pub(crate) mod capture;
mod comparison;
pub(crate) mod divergence;
mod ending;
pub(crate) mod finding;
mod guard;
pub(crate) mod handle;
mod inbox;
pub(crate) mod incomplete;
pub(crate) mod loss;
pub(crate) mod membership;
mod merge;
pub(crate) mod outcome;
pub(crate) mod proposal;
mod purge;
mod purger;
pub(crate) mod read_quorum;
pub(crate) mod round;
pub(crate) mod service;
pub(crate) mod stall;
pub(crate) mod state;
pub(crate) mod supervisor;
pub(crate) mod ticket;
