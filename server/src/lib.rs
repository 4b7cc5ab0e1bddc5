//! A node of Ottla, a replicated, partitioned event log. Each partition is one Raft group. [`Server`] starts one.
//!
//! The modules by layer, highest first; an import points down, never up (`tests/it/tidy.rs`):
//!
//! ```text
//!   7  server                 start, stop, own every task
//!   6  http kafka             requests to calls of the broker, results to answers
//!   5  broker                 the one interface to the cluster, on any node
//!   4  metadata coordinator   which topics exist and where they live; consumer groups
//!   3  partition              one log to produce to and fetch from
//!      retention compaction   which records are kept
//!      security               authentication and authorization
//!      producers              idempotent producers: what is sent twice is appended once
//!   2  config error process tasks   plain values
//!      callers                who is connected, and what of memory that takes
//!      stages                 where the time of a request goes
//!
//!   raft      (crate)         Raft groups, their roles and connections; knows no topic
//!   storage   (crate)         logs on disk; synchronous
//!   protocol  (crate)         record batches, names, errors and JSON shapes; nothing that runs
//! ```

#[cfg(not(fuzzing))]
pub mod broker;
mod callers;
pub mod compaction;
pub mod config;
pub mod coordinator;
pub mod error;
#[cfg(not(fuzzing))]
pub mod http;
#[cfg(not(fuzzing))]
pub mod kafka;
pub mod metadata;
pub mod partition;
pub mod process;
pub mod producers;
pub mod retention;
pub mod security;
#[cfg(not(fuzzing))]
mod server;
mod stages;
pub mod tasks;

#[cfg(not(fuzzing))]
pub use server::{Cause, Endpoints, Failure, Server, free_port};

// For the fuzzer only the decoders of these are compiled to code, which is a small part of them.
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "what serves has no entry")]
mod broker;
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "what serves has no entry")]
mod http;
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "what serves has no entry")]
mod kafka;

/// What the fuzzer (`tests/fuzz`) reaches of the interfaces.
#[cfg(fuzzing)]
pub mod fuzzing {
    pub use crate::broker::fuzzing as broker;
    pub use crate::http::fuzzing as http;
    pub use crate::kafka::fuzzing as kafka;
}
