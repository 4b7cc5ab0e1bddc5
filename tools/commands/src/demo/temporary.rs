//! A short-lived local cluster. Its nodes are child processes, and their data is in a temporary
//! directory that is deleted when they stop.

use super::child::NodeOptions;
use super::credentials::{admin_client, init_security};
use super::plan::{Advertised, Plan, Ports, secret_path};
use super::readiness::wait_until_healthy;
use super::state::{Action, State};
use super::supervisor::{Network, Supervisor};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::temporary::private_dir;
use client::Client;
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use uuid::Uuid;

/// How long the cluster may take to become healthy, even on a slow machine. The wait ends early if
/// a node exits.
const READY_TIMEOUT: Duration = Duration::from_mins(10);
/// The default storage engine. It is passed explicitly, so that the environment cannot override the
/// engine that results report.
const DEFAULT_ENGINE: &str = "segment";

/// Whether the cluster requires authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterAuthMode {
    /// An unsecured cluster, which any local process can use.
    Unsecured,
    /// A secured cluster, with TLS and authentication.
    Secured,
}

/// The options for starting a temporary cluster.
#[derive(Debug, Clone)]
pub struct TemporaryClusterOptions {
    /// The number of nodes to start.
    pub node_count: u16,
    /// The storage engine, or `None` for the default.
    pub engine: Option<String>,
    /// Whether the cluster is secured.
    pub auth_mode: ClusterAuthMode,
    /// The round-trip time to add between the nodes.
    pub round_trip: Option<Duration>,
    /// Whether proxies between the nodes allow [`Action::Isolate`]. It excludes `round_trip`.
    pub is_isolatable: bool,
    /// The addresses that each node advertises to clients, or none for its own.
    pub advertised: Vec<Advertised>,
}

impl TemporaryClusterOptions {
    /// Returns the options for an unsecured cluster of three nodes.
    pub fn unsecured(engine: Option<String>) -> Self {
        Self {
            node_count: 3,
            engine,
            auth_mode: ClusterAuthMode::Unsecured,
            round_trip: None,
            is_isolatable: false,
            advertised: Vec::new(),
        }
    }
}

/// The nodes of a temporary cluster, which are killed on drop.
#[derive(Debug)]
pub struct TemporaryCluster {
    supervisor: Supervisor,
    engine: String,
    round_trip: Option<Duration>,
    /// Declared last, so that it is dropped after the processes that write to it.
    data: TempDir,
}

impl TemporaryCluster {
    /// Starts the nodes, waits until the cluster is healthy, and returns them with a client.
    pub async fn start(
        options: TemporaryClusterOptions,
        timeout: Duration,
    ) -> Result<(Self, Client), Failure> {
        let to_failure =
            |error| Failure::new(Exit::Failed, format!("temporary directory: {error}"));
        let data = private_dir("ottla-").map_err(to_failure)?;
        let TemporaryClusterOptions { node_count, engine, auth_mode, round_trip, .. } = options;
        let (mut plan, ports) = Plan::load_or_create(data.path(), Some(node_count), Ports::Any)?;
        for (node, advertised) in plan.nodes.iter_mut().zip(options.advertised) {
            node.advertised = Some(advertised);
        }
        let network = match round_trip {
            Some(round_trip) => Network::Delayed(round_trip),
            None if options.is_isolatable => Network::Isolatable,
            None => Network::Direct,
        };
        match auth_mode {
            ClusterAuthMode::Secured => init_security(&plan, data.path())?,
            // Write a temporary secret, because the default one is stored in the home directory,
            // which may not be writable.
            ClusterAuthMode::Unsecured => {
                let secret = Uuid::new_v4().to_string();
                fs::write(secret_path(data.path()), secret).map_err(to_failure)?;
            }
        }
        let client = admin_client(&plan.http_addresses(), data.path(), timeout)?;
        let engine = engine.unwrap_or_else(|| DEFAULT_ENGINE.to_owned());
        let options =
            NodeOptions { engine: Some(engine.clone()), ..NodeOptions::new(data.path())? };
        let supervisor = Supervisor::start(plan, ports, options, network)?;
        let mut nodes = Self { supervisor, engine, round_trip, data };
        let ready = Box::pin(nodes.supervisor.wait_until_ready(READY_TIMEOUT, &client));
        if let Err(failure) = ready.await {
            nodes.stop().await;
            return Err(failure);
        }
        Ok((nodes, client))
    }

    /// Waits until all nodes have joined and each reports that the cluster is healthy.
    pub async fn wait_until_healthy(&self, client: &Client) -> Result<(), Failure> {
        wait_until_healthy(&self.supervisor.plan().nodes, READY_TIMEOUT, client).await
    }

    /// Returns the HTTP address of every node.
    pub fn addresses(&self) -> Vec<String> {
        self.supervisor.plan().http_addresses()
    }

    /// Returns the HTTP address of node `id`.
    pub fn address(&self, id: u64) -> Option<String> {
        self.supervisor.plan().node(id).map(|node| node.http.clone())
    }

    /// Returns the address of the Kafka listener of node `id`.
    pub fn kafka_address(&self, id: u64) -> Option<String> {
        self.supervisor.plan().node(id).map(|node| node.kafka.clone())
    }

    /// Returns the HTTP address of every node except `id`.
    pub fn addresses_except(&self, id: u64) -> Vec<String> {
        self.supervisor
            .plan()
            .nodes
            .iter()
            .filter(|node| node.id != id)
            .map(|node| node.http.clone())
            .collect()
    }

    /// Returns the node id, HTTP address and process id of each running node.
    pub fn running(&self) -> impl Iterator<Item = (u64, &str, u32)> {
        let nodes = self.supervisor.plan().nodes.iter();
        nodes.filter_map(|node| {
            Some((node.id, node.http.as_str(), self.supervisor.child(node.id)?.id()))
        })
    }

    /// Returns the process ids of the running nodes.
    pub fn pids(&self) -> Vec<u32> {
        self.running().map(|(_, _, pid)| pid).collect()
    }

    /// Returns the name of the storage engine.
    pub fn engine(&self) -> &str {
        &self.engine
    }

    /// Returns the round-trip time that is added between the nodes, in milliseconds.
    pub fn round_trip_ms(&self) -> Option<f64> {
        self.round_trip.map(|time| time.div_duration_f64(Duration::from_millis(1)))
    }

    /// Returns the temporary data directory.
    pub fn data(&self) -> &Path {
        self.data.path()
    }

    /// Sends a signal to a node.
    pub fn signal(&self, id: u64, signal: Signal) {
        if let Some(child) = self.supervisor.child(id) {
            child.signal(signal);
        }
    }

    /// Waits for a node that was sent a signal to exit, then starts it again.
    pub async fn restart(&mut self, id: u64) -> Result<(), Failure> {
        self.supervisor.reap(id, State::Stopped).await;
        self.apply(id, Action::Heal).await
    }

    /// Injects a fault into a node, or repairs it without waiting for its recovery.
    pub async fn apply(&mut self, id: u64, action: Action) -> Result<(), Failure> {
        self.supervisor.apply(&[id], action).await
    }

    /// Returns the failure of a node that has exited by itself, once.
    pub fn unexpected_exit(&mut self) -> Option<Failure> {
        self.supervisor.unexpected_exit()
    }

    /// Kills all nodes and deletes the data directory.
    pub async fn stop(mut self) {
        let ids = self.supervisor.plan().ids();
        self.supervisor.kill(&ids).await;
    }
}
