//! Implementations of openraft's traits on Ottla's own log, transport and state machines. The
//! module is private, and openraft's types are not exposed to higher layers.
//!
//! ```text
//!   config      openraft's type configuration: entry data, apply result, responder
//!   runtime     the tasks and channels that openraft runs on
//!   handle      calls to the core
//!   local_write the progress of local proposals, as reported by the log
//!   replica     state shared by the parts of one replica: log, watermark, purge point
//!   gap         the records that a replica lacks at the start of its log
//!   differences the known differences between the replicas
//!   log_store   RaftLogStorage   over storage::Log
//!   machine     RaftStateMachine over Machine: applies headers, advances watermarks
//!   applied     the state that the applied entries produce
//!   replay      computes a checkpoint that was not kept
//!   checkpoint  machine state at a segment boundary; also used as the snapshot
//!   codec       zero-copy AppendEntries; all other messages use storage::codec
//!   messages    the control messages and replies on the wire
//!   append      measures and splits AppendEntries requests
//!   pipeline    the window of AppendEntries requests to one follower
//!   full_followers  frees followers whose disks are full
//!   network     RaftNetworkV2    over Transport
//! ```

pub(crate) mod append;
pub(crate) mod applied;
pub(crate) mod checkpoint;
pub(crate) mod codec;
pub(crate) mod config;
pub(crate) mod differences;
pub(crate) mod full_followers;
pub(crate) mod gap;
pub(crate) mod generations;
pub(crate) mod handle;
#[cfg(test)]
mod handle_tests;
mod holes;
pub(crate) mod local_write;
pub(crate) mod log_store;
pub(crate) mod machine;
pub(crate) mod messages;
pub(crate) mod network;
pub(crate) mod pipeline;
pub(crate) mod promotion;
pub(crate) mod refusal;
pub(crate) mod replay;
pub(crate) mod replica;
pub(crate) mod runtime;
#[cfg(test)]
mod tests;
