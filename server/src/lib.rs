//! A node of Ottla, a replicated, partitioned event log. Each partition is one Raft group. [`Server`] starts one.
//!
//! The modules by layer, highest first. A module never imports from a higher layer (checked by `tests/it/repo/layers.rs`):
//!
//! ```text
//!   7  server                 starts and stops the node, and owns every task
//!   6  http kafka             translate requests to broker calls, and results to responses
//!      metrics                the node's Prometheus metrics
//!   5  broker                 the single interface to the cluster, on any node
//!   4  metadata coordinator   topics and their replica placement; consumer groups
//!   3  partition              one log to produce to and fetch from
//!      retention compaction   which records are kept
//!      security               authentication and authorization
//!      producers              idempotent producers: a retried batch is appended once
//!   2  config error process tasks   plain values
//!      client_limits          client connections and their memory limits
//!      stages                 the latency breakdown of a request
//!
//!   raft      (crate)         Raft groups, their roles and connections; independent of topics
//!   storage   (crate)         logs on disk; synchronous
//!   protocol  (crate)         record batches, names, errors and JSON types; no I/O
//! ```

#[cfg(not(fuzzing))]
pub mod broker;
mod client_limits;
pub mod compaction;
pub mod config;
pub mod coordinator;
pub mod error;
#[cfg(not(fuzzing))]
pub mod http;
#[cfg(not(fuzzing))]
pub mod kafka;
pub mod metadata;
#[cfg(not(fuzzing))]
mod metrics;
pub mod partition;
pub mod process;
pub mod producers;
pub mod queue;
pub mod retention;
pub mod security;
#[cfg(not(fuzzing))]
mod server;
mod stages;
pub mod tasks;
pub mod transaction;

#[cfg(not(fuzzing))]
pub use server::{Cause, Endpoints, Failure, Server, free_port};

// A fuzzing build generates code only for the decoders, which are a small part of these modules.
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "fuzzing only calls decoders")]
mod broker;
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "fuzzing only calls decoders")]
mod http;
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, unreachable_pub, reason = "fuzzing only calls decoders")]
mod kafka;
#[cfg(fuzzing)]
#[allow(dead_code, unused_imports, reason = "fuzzing only calls decoders")]
mod metrics;

/// Entry points for the fuzzer (`fuzz`).
#[cfg(fuzzing)]
pub mod fuzzing {
    pub use crate::broker::fuzzing as broker;
    pub use crate::http::fuzzing as http;
    pub use crate::kafka::fuzzing as kafka;
}
