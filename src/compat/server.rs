//! A node that runs inside another program. Also re-exports the `server` crate.

pub use server::*;

use super::broker::Broker;
use std::io;
use std::ops::Deref;
use std::path::Path;

/// A running node. Dereferences to [`server::Server`], which has the remaining methods.
#[derive(Clone)]
pub struct Server {
    inner: server::Server,
    broker: Broker,
}

impl Server {
    /// Starts a node. It serves requests at once, and reports on `/readyz` when it has joined its
    /// cluster.
    pub async fn start(config: impl Into<config::Config>) -> io::Result<Self> {
        Box::pin(server::Server::start(config.into())).await.map(Self::from)
    }

    /// Starts a single-node cluster on free loopback ports, and waits until it is ready.
    pub async fn start_alone(data: &Path) -> io::Result<Self> {
        Box::pin(server::Server::start_alone(data)).await.map(Self::from)
    }

    /// Returns the broker that this node runs.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Hands over leadership, finishes the requests in flight, and closes the data directory.
    pub async fn shutdown(self) -> io::Result<()> {
        self.inner.shutdown().await
    }
}

impl From<server::Server> for Server {
    fn from(inner: server::Server) -> Self {
        Self { broker: inner.broker().clone().into(), inner }
    }
}

impl Deref for Server {
    type Target = server::Server;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}
