//! The Kafka protocol front end, which lets existing Kafka clients use the same broker as the HTTP
//! API.
//!
//! ```text
//!   connection ── accepts connections; serves requests in order, with pipelined produces
//!     └── dispatch ── by API key and version
//!           └── api ── one module per family of requests
//!   login   authentication state                 authorization  permission checks
//!   lookup  topics and broker addresses          errors         error codes
//!   state   shared and per-connection state      metrics        Prometheus metrics
//!   fetch_session   the partitions of a consumer, for incremental fetches
//!   share_sessions  the partitions and record locks of share consumers
//! ```
//!
//! Clients discover leaders and coordinators themselves (`Metadata`, `FindCoordinator`), so their
//! requests are not forwarded. A response instead identifies the new leader and its address
//! (KIP-951). Any node serves admin requests.
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

mod api;
mod audit;
mod authorization;
#[cfg(test)]
mod client_retries;
mod close_reason;
mod connection;
mod dispatch;
mod errors;
mod fetch_session;
mod frames;
#[cfg(fuzzing)]
pub mod fuzzing;
mod login;
mod lookup;
mod measure;
mod memory;
mod metrics;
mod operations;
mod output;
mod pending_retries;
mod share_sessions;
mod shared_lookups;
mod state;

use futures::future::BoxFuture;
use raft::transport::Endpoint;
use server_admin::Broker;
use server_core::security::Tls;
use state::KafkaState;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub use metrics::KafkaMetrics;

/// The settings of the Kafka protocol listeners.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// Whether a `Metadata` request may create a missing topic.
    pub auto_create_topics: bool,
    /// The maximum number of connections. Further ones wait in the kernel's accept queue.
    pub connections_max: usize,
    /// The maximum size of a request in bytes.
    pub request_bytes_max: usize,
    /// The node's TLS configuration, if client connections are encrypted.
    pub tls: Option<Arc<Tls>>,
}

/// Serves the listeners until `stopping` is cancelled, then waits for in-flight requests to
/// complete.
// Boxed, so that the connections are compiled in this crate, which is optimized for speed.
pub fn serve(
    listeners: Vec<(String, Endpoint)>,
    broker: Broker,
    options: KafkaOptions,
    metrics: KafkaMetrics,
    stopping: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let state = KafkaState::new(broker, options, metrics, stopping);
        let tasks = listeners.into_iter().map(|(name, listener)| {
            connection::listener::listen(listener, name.into(), state.clone())
        });
        futures::future::join_all(tasks).await;
    })
}
