//! A node of Ottla, a replicated, partitioned event log. Each partition is one Raft group.
//! [`Server`] starts one.
//!
//! The node is built from five crates that are private to the workspace:
//!
//! ```text
//!   server                      starts and stops the node, and owns every task
//!   server-http, server-kafka   translate requests to broker calls, and results to responses
//!   server-admin                administers the cluster, and assembles the broker
//!   server-broker               the data path, on any node
//!   server-core                 the replicated state machines, the settings, and security
//! ```
//!
//! This crate exports what a program needs to embed a node, as `examples/embedded.rs` does. The
//! rest of the workspace imports the private crates, whose items can change in any release.

mod server;

pub use server::{Cause, Endpoints, Failure, Server, free_port};

/// The requests of [`Server::broker`].
pub mod broker {
    pub use server_broker::{Fetch, FetchFrom, Freshness, NewTopic, Produce};
}

/// The settings of a node.
pub mod config {
    pub use server_core::config::{Config, InitialMember, KafkaListener};
}
