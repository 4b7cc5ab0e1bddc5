//! Owns the node processes of a local cluster, and injects faults into them.
//!
//! Every change of state is published, and the proxies and the control socket follow it.

use super::child::{self, NodeOptions};
use super::plan::{self, Plan};
use super::readiness::wait_until_healthy;
use super::state::{Action, NodeStatus, NodeStatuses, State};
use cli::exit::Exit;
use cli::failure::Failure;
use client::Client;
use futures::future::join_all;
use rustix::process::Signal;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::process::ExitStatus;
use std::time::Duration;
use testbed::peer::{self, Effect, Member, Members};
use testbed::{CAN_ISOLATE, Port, Process, Proxy, Reservations, check_isolation};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a node may take to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How the nodes reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Network {
    Direct,
    /// Through proxies that add this round-trip time.
    Delayed(Duration),
    /// Through proxies that can isolate a node, where the system allows that.
    Isolatable,
}

/// The nodes of a cluster, which are killed on drop.
#[derive(Debug)]
pub(super) struct Supervisor {
    plan: Plan,
    options: NodeOptions,
    network: Network,
    /// The processes that have not been reaped, by node id.
    children: BTreeMap<u64, Process>,
    statuses: watch::Sender<Vec<NodeStatus>>,
    /// The part of the statuses that the peer proxies follow.
    members: watch::Sender<Members>,
    /// The unexpected exits that have not been reported yet, at most one for each start of a node.
    exits: VecDeque<Failure>,
    child_signals: unix::Signal,
    proxies: Vec<Proxy>,
    ports: Reservations,
}

impl Supervisor {
    /// Starts all nodes, without waiting for them.
    pub(super) fn start(
        plan: Plan,
        ports: Reservations,
        options: NodeOptions,
        network: Network,
    ) -> Result<Self, Failure> {
        let statuses = plan.nodes.iter().map(|node| NodeStatus {
            plan: node.clone(),
            pid: None,
            log: plan::log_path(&options.data, node.id),
            state: State::Stopped,
            isolated: false,
            changed: 0,
        });
        let to_failure =
            |error| Failure::new(Exit::Failed, format!("the cluster cannot be started: {error}"));
        let mut supervisor = Self {
            statuses: watch::Sender::new(statuses.collect()),
            members: watch::Sender::default(),
            plan,
            options,
            network,
            children: BTreeMap::new(),
            exits: VecDeque::new(),
            child_signals: unix::signal(SignalKind::child()).map_err(to_failure)?,
            proxies: Vec::new(),
            ports,
        };
        supervisor.start_proxies().map_err(to_failure)?;
        for id in supervisor.plan.ids() {
            supervisor.start_node(id)?;
        }
        Ok(supervisor)
    }

    /// Starts a proxy on the peer address of each node and moves the node to another port, if the
    /// network needs proxies.
    fn start_proxies(&mut self) -> io::Result<()> {
        for node in &mut self.plan.nodes {
            let effect = match self.network {
                Network::Delayed(round_trip) => Effect::Delay(round_trip),
                Network::Isolatable if CAN_ISOLATE => {
                    Effect::Isolate(node.id, self.members.subscribe())
                }
                Network::Direct | Network::Isolatable => break,
            };
            let address = self.ports.reserve_any()?;
            node.proxied_peer = Some(address.to_string());
            self.ports.unlock(&node.peer)?;
            self.proxies.push(peer::start(Port::bind(&node.peer)?, address, effect));
        }
        Ok(())
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(super) fn statuses(&self) -> NodeStatuses {
        self.statuses.subscribe()
    }

    /// Returns the process of a node, unless the node is down.
    pub(super) fn child(&self, id: u64) -> Option<&Process> {
        self.children.get(&id)
    }

    /// Waits until the cluster is healthy. Fails as soon as a node exits.
    pub(super) async fn wait_until_ready(
        &mut self,
        timeout: Duration,
        client: &Client,
    ) -> Result<(), Failure> {
        let nodes = self.plan.nodes.clone();
        tokio::select! {
            result = wait_until_healthy(&nodes, timeout, client) => result,
            failure = self.next_exit() => Err(failure),
        }
    }

    /// Applies `action` to the nodes. Changes nothing if it is impossible for one of them.
    pub(super) async fn apply(&mut self, ids: &[u64], action: Action) -> Result<(), Failure> {
        self.refresh();
        ids.iter().try_for_each(|&id| self.check(id, action))?;
        match action {
            Action::Kill => self.kill(ids).await,
            Action::Stop | Action::Restart => self.stop(ids).await,
            Action::Pause | Action::Isolate | Action::Heal => {}
        }
        for &id in ids {
            match (action, self.child(id)) {
                (Action::Pause, Some(child)) => {
                    child.signal(Signal::STOP);
                    self.update(id, |node| node.state = State::Paused);
                }
                (Action::Isolate, Some(_)) => self.update(id, |node| node.isolated = true),
                (Action::Heal, Some(child)) => {
                    child.signal(Signal::CONT);
                    self.update(id, |node| (node.state, node.isolated) = (State::Running, false));
                }
                (Action::Heal | Action::Restart, None) => self.start_node(id)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn check(&self, id: u64, action: Action) -> Result<(), Failure> {
        let Some(node) = self.plan.node(id) else {
            let ids: Vec<String> = self.plan.ids().iter().map(u64::to_string).collect();
            let message =
                format!("this demo did not start a node {id}; its nodes are {}", ids.join(", "));
            return Err(Failure::new(Exit::NotFound, message));
        };
        let conflict = |message: String| Failure::new(Exit::Conflict, message);
        let Some(pid) = self.child(id).map(Process::id) else {
            let statuses = self.statuses.borrow();
            // The ports of an exited node are not locked, so that the user can start it by hand.
            let has_exited =
                statuses.iter().any(|it| it.plan.id == id && it.state == State::Exited);
            if has_exited && std::net::TcpListener::bind(&node.http).is_err() {
                let message = format!(
                    "node {id} has exited, and a process that this demo did not start uses {}",
                    node.http
                );
                return Err(conflict(message).hint("stop that process first"));
            }
            if matches!(action, Action::Pause | Action::Isolate) {
                return Err(conflict(format!("node {id} is down"))
                    .hint(format!("start it with `ottla demo heal {id}`")));
            }
            return Ok(());
        };
        if action != Action::Isolate {
            return Ok(());
        }
        let possible = match self.network {
            Network::Isolatable => check_isolation(pid),
            Network::Direct | Network::Delayed(_) => {
                Err(io::Error::other("the demo runs with --direct"))
            }
        };
        possible.map_err(|reason| {
            conflict(format!("node {id} cannot be isolated: {reason}"))
                .hint("pause it instead, which also cuts it off from clients")
        })
    }

    fn start_node(&mut self, id: u64) -> Result<(), Failure> {
        let node = self.plan.node(id).expect("the id was checked");
        let child = node
            .addresses()
            .try_for_each(|address| self.ports.unlock(address))
            .and_then(|()| child::start(node, &self.plan, &self.options))
            .map_err(|error| {
                Failure::new(Exit::Failed, format!("node {id} cannot be started: {error}"))
            })?;
        self.update(id, |node| (node.state, node.pid) = (State::Running, Some(child.id())));
        self.children.insert(id, child);
        Ok(())
    }

    /// Sends SIGKILL to the nodes, and waits for them to exit.
    pub(super) async fn kill(&mut self, ids: &[u64]) {
        for child in ids.iter().filter_map(|&id| self.child(id)) {
            child.signal(Signal::KILL);
        }
        for &id in ids {
            self.reap(id, State::Killed).await;
        }
    }

    /// Sends SIGTERM to the nodes, and waits for them. Kills those that exceed `STOP_TIMEOUT`.
    pub(super) async fn stop(&mut self, ids: &[u64]) {
        for (&id, child) in self.children.iter().filter(|(id, _)| ids.contains(id)) {
            self.update(id, |node| node.state = State::Stopping);
            child.signal(Signal::TERM);
            child.signal(Signal::CONT);
        }
        let stopping = self.children.iter_mut().filter(|(id, _)| ids.contains(id));
        let exits = stopping
            .map(|(&id, child)| timeout(STOP_TIMEOUT, async move { (id, child.wait().await) }));
        for (id, status) in join_all(exits).await.into_iter().flatten() {
            if !status.as_ref().is_ok_and(ExitStatus::success) {
                self.exits.push_back(child::death(&self.options.data, id, status));
            }
            self.mark_down(id, State::Stopped);
        }
        self.kill(ids).await;
    }

    /// Waits for a node that was sent a signal to exit.
    pub(super) async fn reap(&mut self, id: u64, state: State) {
        if let Some(child) = self.children.get_mut(&id) {
            // A wait fails only if the process is gone.
            child.wait().await.ok();
            self.mark_down(id, state);
        }
    }

    /// Returns the next unreported failure of a node that exited by itself.
    pub(super) fn unexpected_exit(&mut self) -> Option<Failure> {
        self.refresh();
        self.exits.pop_front()
    }

    /// Keeps the statuses current until a node exits by itself. This is cancellation-safe.
    pub(super) async fn next_exit(&mut self) -> Failure {
        loop {
            if let Some(failure) = self.unexpected_exit() {
                return failure;
            }
            self.child_signals.recv().await;
        }
    }

    /// Records crashes, and the effects of signals from other processes.
    fn refresh(&mut self) {
        for id in self.plan.ids() {
            let Some(child) = self.children.get_mut(&id) else { continue };
            if let Some(status) = child.try_wait().transpose() {
                self.exits.push_back(child::death(&self.options.data, id, status));
                self.mark_down(id, State::Exited);
            } else if let Some(is_paused) = child.take_pause_change() {
                let state = if is_paused { State::Paused } else { State::Running };
                self.update(id, |node| node.state = state);
            }
        }
    }

    fn mark_down(&mut self, id: u64, state: State) {
        self.children.remove(&id);
        if let Some(node) = self.plan.node(id).filter(|_| state != State::Exited) {
            // If this fails, the port is still reserved.
            node.addresses().for_each(|address| drop(self.ports.lock(address)));
        }
        self.update(id, |node| (node.state, node.pid, node.isolated) = (state, None, false));
    }

    fn update(&self, id: u64, change: impl FnOnce(&mut NodeStatus)) {
        self.statuses.send_if_modified(|nodes| {
            let latest = nodes.iter().map(|node| node.changed).max().unwrap_or_default();
            let Some(node) = nodes.iter_mut().find(|node| node.plan.id == id) else { return false };
            let before = node.clone();
            change(node);
            let is_modified = *node != before;
            if is_modified {
                node.changed = latest + 1;
                let member = Member { pid: node.pid, is_isolated: node.isolated };
                self.members.send_modify(|members| _ = members.insert(id, member));
            }
            is_modified
        });
    }
}
