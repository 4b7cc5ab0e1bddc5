//! A node of Ottla, a replicated, partitioned event log. Each partition is one Raft group.
//! [`Server`] starts one.
//!
//! The node is built from four crates that are private to the workspace:
//!
//! ```text
//!   server                      starts and stops the node, and owns every task
//!   server-http, server-kafka   translate requests to broker calls, and results to responses
//!   server-broker               the single interface to the cluster, on any node
//!   server-core                 the replicated state machines, the settings, and security
//! ```
//!
//! The public API is what this crate re-exports and documents. A method or field that is
//! `#[doc(hidden)]` and not deprecated exists for the private crates, and may change in any
//! release.

mod api;
mod server;

#[doc(hidden)]
pub use api::tier;
pub use api::{
    broker, compaction, config, coordinator, error, http, kafka, metadata, partition, process,
    producers, queue, retention, security, tasks, transaction,
};
pub use server::{Cause, Endpoints, Failure, Server, free_port};

/// Entry points for the fuzzer (`fuzz`).
#[cfg(fuzzing)]
pub mod fuzzing {
    pub use server_broker::fuzzing as broker;
    pub use server_http::fuzzing as http;
    pub use server_kafka::fuzzing as kafka;
}
