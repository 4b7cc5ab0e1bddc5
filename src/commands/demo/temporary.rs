//! A short-lived local cluster. Its nodes are child processes, and their data is in a temporary
//! directory that is deleted when they stop.

use super::child::Child;
use super::delay::DelayProxy;
use super::plan::{NodePlan, Plan, Ports, secret_path};
use super::{admin_client, init_security, wait_until_ready};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use client::Client;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};
use tempfile::TempDir;
use tokio::net::TcpListener;
use uuid::Uuid;

/// How long the cluster may take to become healthy, even on a slow machine. The wait ends early if
/// a node exits.
const READY_TIMEOUT: Duration = Duration::from_mins(10);
/// The default storage engine. It is passed explicitly, so that the environment cannot override the
/// engine that results report.
const DEFAULT_ENGINE: &str = "segment";

/// Whether the cluster requires authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClusterAuthMode {
    /// An unsecured cluster, which any local process can use.
    Unsecured,
    /// A secured cluster, with TLS and authentication.
    Secured,
}

/// The options for starting a temporary cluster.
#[derive(Debug, Clone)]
pub(crate) struct TemporaryClusterOptions {
    /// The number of nodes to start.
    pub(crate) node_count: u16,
    /// The storage engine, or `None` for the default.
    pub(crate) engine: Option<String>,
    /// Whether the cluster is secured.
    pub(crate) auth_mode: ClusterAuthMode,
    /// The round-trip time to add between the nodes.
    pub(crate) round_trip: Option<Duration>,
}

impl TemporaryClusterOptions {
    /// Returns the options for an unsecured cluster of three nodes.
    pub(crate) fn unsecured(engine: Option<String>) -> Self {
        Self { node_count: 3, engine, auth_mode: ClusterAuthMode::Unsecured, round_trip: None }
    }
}

/// The nodes of a temporary cluster, which are killed on drop.
#[derive(Debug)]
pub(crate) struct TemporaryCluster {
    plan: Plan,
    /// The node processes, in the order of the plan.
    children: Vec<Child>,
    engine: String,
    round_trip: Option<Duration>,
    _proxies: Vec<DelayProxy>,
    /// Declared last, so that it is dropped after the processes that write to it.
    data: TempDir,
}

impl TemporaryCluster {
    /// Starts the nodes, waits until the cluster is healthy, and returns them with a client.
    pub(crate) async fn start(
        options: TemporaryClusterOptions,
        timeout: Duration,
    ) -> Result<(Self, Client), Failure> {
        let to_failure =
            |error| Failure::new(Exit::Failed, format!("temporary directory: {error}"));
        let data = tempfile::Builder::new().prefix("ottla-").tempdir().map_err(to_failure)?;
        let TemporaryClusterOptions { node_count, engine, auth_mode, round_trip } = options;
        let mut plan = Plan::load_or_create(data.path(), Some(node_count), Ports::Any)?;
        let proxies = start_proxies(&mut plan, round_trip).await.map_err(|error| {
            Failure::new(Exit::Failed, format!("the delay proxies cannot be started: {error}"))
        })?;
        match auth_mode {
            ClusterAuthMode::Secured => init_security(&plan, data.path())?,
            // The default secret would stay in the home directory, which may not be writable.
            ClusterAuthMode::Unsecured => {
                let secret = Uuid::new_v4().to_string();
                fs::write(secret_path(data.path()), secret).map_err(to_failure)?;
            }
        }
        let client = admin_client(&plan, data.path(), timeout)?;
        let engine = engine.unwrap_or_else(|| DEFAULT_ENGINE.to_owned());
        let start = |node| Child::start(node, &plan, data.path(), Some(&engine), None, &[]);
        let children: Result<Vec<Child>, Failure> = plan.nodes.iter().map(start).collect();
        let mut nodes =
            Self { children: children?, plan, engine, round_trip, _proxies: proxies, data };
        let Self { plan, children, data, .. } = &mut nodes;
        if let Err(failure) =
            wait_until_ready(plan, children, data.path(), READY_TIMEOUT, &client).await
        {
            nodes.stop().await;
            return Err(failure);
        }
        Ok((nodes, client))
    }

    /// Waits until all nodes have joined and each reports that the cluster is healthy.
    pub(crate) async fn wait_until_healthy(&self, client: &Client) -> Result<(), Failure> {
        super::wait_until_healthy(&self.plan, READY_TIMEOUT, client).await
    }

    /// Returns the HTTP address of every node.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.plan.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// Returns the HTTP address of node `id`.
    pub(crate) fn address(&self, id: u64) -> Option<String> {
        self.plan.nodes.iter().find(|node| node.id == id).map(|node| node.http.clone())
    }

    /// Returns the HTTP address of every node except `id`.
    pub(crate) fn addresses_except(&self, id: u64) -> Vec<String> {
        self.plan.nodes.iter().filter(|node| node.id != id).map(|node| node.http.clone()).collect()
    }

    /// Returns the node id, HTTP address and process id of each running node.
    pub(crate) fn running(&self) -> impl Iterator<Item = (u64, &str, u32)> {
        let nodes = self.children.iter().zip(&self.plan.nodes);
        nodes.filter_map(|(child, node)| Some((node.id, node.http.as_str(), child.pid()?)))
    }

    /// Returns the process ids of the running nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().filter_map(Child::pid).collect()
    }

    /// Returns the name of the storage engine.
    pub(crate) fn engine(&self) -> &str {
        &self.engine
    }

    /// Returns the round-trip time that is added between the nodes, in milliseconds.
    pub(crate) fn round_trip_ms(&self) -> Option<f64> {
        self.round_trip.map(|time| time.div_duration_f64(Duration::from_millis(1)))
    }

    /// Returns the temporary data directory.
    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&self, id: u64, signal: Signal) {
        let pid = self.child(id).and_then(Child::pid);
        if let Some(pid) = pid.and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            // The process may have just exited on its own.
            kill_process(pid, signal).ok();
        }
    }

    /// Waits for a node that was sent a signal to exit, then starts it again.
    pub(crate) async fn restart(&mut self, id: u64) -> Result<(), Failure> {
        let plan = &self.plan;
        let engine = Some(self.engine.as_str());
        let data = self.data.path();
        let pairs = self.children.iter_mut().zip(&plan.nodes);
        for (child, node) in pairs.filter(|(_, node)| node.id == id) {
            drop(child.wait().await);
            *child = Child::start(node, plan, data, engine, None, &[])?;
        }
        Ok(())
    }

    /// Kills all nodes and deletes the data directory.
    pub(crate) async fn stop(mut self) {
        for child in &mut self.children {
            child.kill().await;
        }
    }

    fn child(&self, id: u64) -> Option<&Child> {
        let has_id = |(_, node): &(&Child, &NodePlan)| node.id == id;
        self.children.iter().zip(&self.plan.nodes).find(has_id).map(|(child, _)| child)
    }
}

/// Starts a proxy on the peer address of each node and moves the node to another port, if there is
/// a delay to add.
async fn start_proxies(
    plan: &mut Plan,
    round_trip: Option<Duration>,
) -> io::Result<Vec<DelayProxy>> {
    let Some(round_trip) = round_trip else { return Ok(Vec::new()) };
    let mut proxies = Vec::new();
    for index in 0..plan.nodes.len() {
        let address = plan.unused_address()?;
        let node = plan.nodes.get_mut(index).expect("the index is in range");
        node.proxied_peer = Some(address.to_string());
        proxies.push(DelayProxy::start(TcpListener::bind(&node.peer).await?, address, round_trip)?);
    }
    Ok(proxies)
}
