//! The states of the nodes, and the actions that change them.

use super::plan::NodePlan;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use tokio::sync::watch;

/// The current status of all nodes.
pub(super) type NodeStatuses = watch::Receiver<Vec<NodeStatus>>;

/// A fault to inject into a node, or its repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Sends SIGKILL, and waits for the exit.
    Kill,
    /// Sends SIGTERM, and waits for the exit.
    Stop,
    /// Sends SIGSTOP.
    Pause,
    /// Holds back all traffic between the node and its peers. Clients still reach it.
    Isolate,
    /// Starts, resumes and reconnects the node, as needed.
    Heal,
    /// Stops the node if it is up, and starts it.
    Restart,
}

/// The state of a node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Running,
    Paused,
    Stopping,
    Stopped,
    Killed,
    /// The process ended without an action of the supervisor.
    Exited,
}

/// A node, as the JSON output shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeStatus {
    #[serde(flatten)]
    pub plan: NodePlan,
    pub pid: Option<u32>,
    pub log: PathBuf,
    pub state: State,
    pub(super) isolated: bool,
    /// Orders the nodes by their latest change of state.
    #[serde(skip)]
    pub changed: u64,
}

impl NodeStatus {
    /// Returns whether the node runs without a fault.
    pub(super) fn is_usable(&self) -> bool {
        self.state == State::Running && !self.isolated
    }

    /// Returns the state for text output.
    pub(super) fn condition(&self) -> &'static str {
        match (self.state, self.isolated) {
            (State::Running, false) => "running",
            (State::Running, true) => "isolated",
            (State::Paused, false) => "paused",
            (State::Paused, true) => "paused and isolated",
            (State::Stopping, _) => "stopping",
            (State::Stopped, _) => "stopped",
            (State::Killed, _) => "killed",
            (State::Exited, _) => "exited",
        }
    }

    /// Returns a node for the tests.
    #[cfg(test)]
    pub(super) fn example(id: u16, state: State, isolated: bool) -> Self {
        let plan = NodePlan::with_default_ports(id.into());
        Self { plan, pid: None, log: PathBuf::new(), state, isolated, changed: 0 }
    }
}

/// A running demo, as the JSON output shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DemoStatus {
    pub data: PathBuf,
    /// The HTTP address that survives any node.
    pub http: String,
    /// The process id of the supervisor.
    pub pid: u32,
    pub secure: bool,
    pub nodes: Vec<NodeStatus>,
}

impl DemoStatus {
    /// Returns the URL of one of the demo's HTTP addresses.
    pub(super) fn url(&self, address: &str) -> String {
        format!("{}://{address}", if self.secure { "https" } else { "http" })
    }

    /// Returns whether `server`, a value of `--server`, is an address of this demo.
    pub(super) fn has_address(&self, server: &str) -> bool {
        let Ok(address) = client::address(server) else { return false };
        let address = address.replace("localhost:", "127.0.0.1:");
        let is_at = |node: &NodePlan| node.http == address || node.http_alias() == Some(&address);
        self.http == address || self.nodes.iter().any(|node| is_at(&node.plan))
    }
}
