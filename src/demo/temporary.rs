//! Some nodes for a short while: processes of this program, with their data in a temporary directory that is
//! removed with them.

use super::child::Child;
use super::plan::{NodePlan, Plan, Ports};
use super::{client_of, close, ready};
use crate::exit::Exit;
use crate::failure::Failure;
use client::Client;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// The cluster must be healthy by then, however slow the machine is. A node that dies ends the wait.
const READY_WITHIN: Duration = Duration::from_mins(10);
/// What nodes are told to use if nobody says: whatever stands in the environment, it is in the result.
const ENGINE: &str = "segment";

/// Who may use them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Everybody on this machine.
    Open,
    /// Who logs in, over connections that are encrypted.
    Closed,
}

/// Which nodes are started.
#[derive(Debug, Clone)]
pub(crate) struct NodesWanted {
    /// The number of nodes to start.
    pub(crate) count: u16,
    /// Their storage engine, if it matters.
    pub(crate) engine: Option<String>,
    /// Who may use them.
    pub(crate) access: Access,
}

impl NodesWanted {
    /// Three nodes for everybody on this machine.
    pub(crate) fn open(engine: Option<String>) -> Self {
        Self { count: 3, engine, access: Access::Open }
    }
}

/// Our own nodes. What is dropped is killed.
#[derive(Debug)]
pub(crate) struct Nodes {
    plan: Plan,
    /// In the order of the plan.
    children: Vec<Child>,
    engine: String,
    /// After the processes that write to it.
    data: TempDir,
}

impl Nodes {
    /// Starts them and waits until the cluster is healthy; gives a client of them too.
    pub(crate) async fn start(
        wanted: NodesWanted,
        timeout: Duration,
    ) -> Result<(Self, Client), Failure> {
        let failed = |error| Failure::new(Exit::Failed, format!("temporary directory: {error}"));
        let data = tempfile::Builder::new().prefix("ottla-").tempdir().map_err(failed)?;
        let NodesWanted { count, engine, access } = wanted;
        let plan = Plan::load_or_make(data.path(), Some(count), Ports::Any)?;
        if access == Access::Closed {
            close(&plan, data.path())?;
        }
        let client = client_of(&plan, data.path(), timeout)?;
        let engine = engine.unwrap_or_else(|| ENGINE.to_owned());
        let start = |node| Child::start(node, &plan, data.path(), Some(&engine));
        let children: Result<Vec<Child>, Failure> = plan.nodes.iter().map(start).collect();
        let mut nodes = Self { children: children?, plan, engine, data };
        let Self { plan, children, data, .. } = &mut nodes;
        if let Err(failure) = ready(plan, children, data.path(), READY_WITHIN, &client).await {
            nodes.stop().await;
            return Err(failure);
        }
        Ok((nodes, client))
    }

    /// Waits until every node says that the cluster is healthy, and all have joined.
    pub(crate) async fn healthy(&self, client: &Client) -> Result<(), Failure> {
        super::healthy(&self.plan, READY_WITHIN, client).await
    }

    /// `host:port` of each.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.plan.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// `host:port` of one.
    pub(crate) fn address(&self, id: u64) -> Option<String> {
        self.plan.nodes.iter().find(|node| node.id == id).map(|node| node.http.clone())
    }

    /// `host:port` of each but one.
    pub(crate) fn addresses_but(&self, id: u64) -> Vec<String> {
        self.plan.nodes.iter().filter(|node| node.id != id).map(|node| node.http.clone()).collect()
    }

    /// Id, `host:port` and process id of each that lives.
    pub(crate) fn running(&self) -> impl Iterator<Item = (u64, &str, u32)> {
        let nodes = self.children.iter().zip(&self.plan.nodes);
        nodes.filter_map(|(child, node)| Some((node.id, node.http.as_str(), child.pid()?)))
    }

    /// Process ids of those that live.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().filter_map(Child::pid).collect()
    }

    /// Their storage engine.
    pub(crate) fn engine(&self) -> &str {
        &self.engine
    }

    /// Where their data is.
    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&self, id: u64, signal: Signal) {
        let pid = self.child(id).and_then(Child::pid);
        if let Some(pid) = pid.and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            // It may have died by itself just now.
            kill_process(pid, signal).ok();
        }
    }

    /// Waits until a node that was told to end has ended, and starts it again.
    pub(crate) async fn restart(&mut self, id: u64) -> Result<(), Failure> {
        let (plan, engine, data) = (&self.plan, Some(self.engine.as_str()), self.data.path());
        let pairs = self.children.iter_mut().zip(&plan.nodes);
        for (child, node) in pairs.filter(|(_, node)| node.id == id) {
            drop(child.death().await);
            *child = Child::start(node, plan, data, engine)?;
        }
        Ok(())
    }

    /// Kills all; the directory goes with them.
    pub(crate) async fn stop(mut self) {
        for child in &mut self.children {
            child.kill().await;
        }
    }

    fn child(&self, id: u64) -> Option<&Child> {
        let is_it = |(_, node): &(&Child, &NodePlan)| node.id == id;
        self.children.iter().zip(&self.plan.nodes).find(is_it).map(|(child, _)| child)
    }
}
