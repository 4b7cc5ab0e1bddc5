//! Kafka's protocol: a second way to the same broker, for the clients that people have.
//!
//! ```text
//!   listener ── connections
//!     └── connection ── requests in order, several produces at a time; frames, answers
//!           └── dispatch ── by API and version
//!                 ├── versions, metadata, cluster    who is there, and who leads what
//!                 ├── produce, fetch, offsets        records, from the partitions that this node leads
//!                 ├── topics, configs, config_resources   administration
//!                 └── groups                         classic groups, and what groups have stored
//!   sasl    logins                                 acls      users and access rules
//!   rights  what a client may do
//!   lookup  topics by name or id, addresses of brokers      errors   numbers of errors
//!   state   what all requests have at hand                  metrics  what `/metrics` shows
//! ```
//!
//! Clients find leaders and coordinators by themselves (`Metadata`, `FindCoordinator`), so nothing is passed on to another
//! node: it is named, with its address (KIP-951). Requests that administer are served by any node.

mod acls;
mod audit;
#[cfg(test)]
mod client_retries;
mod closed;
mod cluster;
mod config_resources;
mod configs;
mod connection;
mod dispatch;
mod errors;
mod fetch;
mod frames;
#[cfg(fuzzing)]
pub mod fuzzing;
mod groups;
mod listener;
mod login;
mod lookup;
mod measure;
mod memory;
mod metadata;
mod metrics;
mod offsets;
mod operations;
mod output;
mod pending_retries;
mod produce;
mod quotas;
mod reassignments;
mod record_errors;
mod rights;
mod sasl;
mod state;
mod topics;
mod versions;

use crate::broker::Broker;
use crate::security::Tls;
use raft::transport::Endpoint;
use state::KafkaState;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub use metrics::KafkaMetrics;

/// How Kafka's protocol is served.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// Whether a topic is made that a client asks for and that is not there.
    pub auto_create_topics: bool,
    /// Connections; further ones wait in the kernel's queue.
    pub connections_max: usize,
    /// Bytes of one request.
    pub request_bytes_max: usize,
    /// What the node shows its clients, if their connections are encrypted.
    pub tls: Option<Arc<Tls>>,
}

/// Serves until `stopping` is cancelled, then until the requests under way are answered.
pub async fn serve(
    listeners: Vec<(String, Endpoint)>,
    broker: Broker,
    options: KafkaOptions,
    metrics: KafkaMetrics,
    stopping: CancellationToken,
) {
    let state = KafkaState::new(broker, options, metrics, stopping);
    let each = listeners
        .into_iter()
        .map(|(name, listener)| listener::listen(listener, name.into(), state.clone()));
    futures::future::join_all(each).await;
}
