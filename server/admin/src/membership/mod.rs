//! Cluster membership. Every node registers itself. The controller bootstraps the cluster, adds new
//! brokers to the metadata group, and increases the number of voters as the cluster grows.

mod floor;
mod generations;

pub(crate) use floor::RollCall;

use crate::census::Census;
use crate::controller::Controller;
use crate::planner::voters::{VoterSuitability, choose_voters, widening_swap};
use raft::transport::{HandshakeRejection, NEW_DISK_STEPS, RejectionCode};
use raft::{Group, GroupHealth, Member, NodeId, Role, Step};
use server_broker::cluster::{Cluster, NodeStartupOptions, Register};
use server_broker::liveness::{GetStatus, Liveness};
use server_broker::replicas::Replicas;
use server_broker::routing::{NotServed, Router};
use server_broker::standing::Standing;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{BrokerState, Command, Image, METADATA_GROUP, User, identity};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

/// The timeout of one registration attempt.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay between registration attempts.
const REGISTER_BACKOFF: Duration = Duration::from_millis(250);
/// The interval at which a node that is catching up asks whether it was removed.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the controller reconciles the membership of the metadata group.
const MEMBERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the controller waits for a new member to catch up before it considers other membership
/// changes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps this node registered, and the metadata group's members current.
#[derive(ThreadSafe)]
pub struct Membership {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    metadata: Group,
    cluster: Arc<Cluster>,
    liveness: Arc<Liveness>,
    standing: Arc<Standing>,
    census: Arc<Census>,
    controller: Arc<Controller>,
    startup: Arc<NodeStartupOptions>,
}

impl Membership {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        census: &Arc<Census>,
        controller: &Arc<Controller>,
    ) -> Self {
        Self {
            router: Arc::clone(cluster.router()),
            replicas: Arc::clone(cluster.replicas()),
            metadata: cluster.metadata_group().clone(),
            cluster: Arc::clone(cluster),
            liveness: Arc::clone(cluster.liveness()),
            standing: Arc::clone(cluster.standing()),
            census: Arc::clone(census),
            controller: Arc::clone(controller),
            startup: Arc::clone(cluster.startup()),
        }
    }

    /// Registers this node after each start, and again whenever the metadata about it is out of
    /// date. The response carries the current metadata revision, and the node counts as caught up
    /// once it has applied that revision. Runs for the lifetime of the broker.
    pub(crate) async fn keep_registered(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut join_addresses = self.startup.join.iter().cycle();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let id = self.router.id();
            let NodeStartupOptions { registration, software, initial_members, .. } = &*self.startup;
            let listeners = self.cluster.listeners_to_register(&image);
            let is_registered = image.broker(id) == Some(registration)
                && image.version_of(id) == Some(software)
                && image.listeners_of(id) == Some(&listeners);
            if is_registered && self.standing.is_caught_up() {
                if images.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if image.broker(self.router.id()).is_none()
                && let Some(reason) = self.peer_rejection()
            {
                self.standing.shut_down_rejected(reason);
            }
            // Use the join addresses even after joining: if this node's address changed, the
            // others' may have too.
            if let Some(address) = join_addresses.next() {
                self.router.node().set_peer(NodeId::WHOEVER, address);
            }
            let register = Register {
                broker: registration.clone(),
                software: software.clone(),
                founders: initial_members.clone(),
                listeners,
            };
            match self
                .cluster
                .call_controller(&*self.controller, register, Instant::now() + REGISTER_TIMEOUT)
                .await
            {
                Ok(changed) => {
                    let applied = images.wait_for(|image| image.revision() >= changed.revision);
                    tokio::select! {
                        result = applied => if result.is_err() { return },
                        () = self.await_removal() => return,
                    }
                    self.standing.mark_caught_up();
                    continue;
                }
                Err(error) if is_permanent(&error) => {
                    self.standing.shut_down_rejected(error.message);
                }
                Err(error) => {
                    tracing::debug!(node = %self.router.id(), %error, "not registered yet");
                    // The peer may be waiting to join too.
                    self.router.node().try_next_join_address();
                }
            }
            let retry_at = Instant::now() + REGISTER_BACKOFF;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                () = sleep_until(retry_at) => {}
            }
        }
    }

    /// Shuts this node down and returns once a broker reports its removal. A node that is removed
    /// while it catches up receives no more metadata, so the liveness polls may have no broker to
    /// ask. This asks the nodes through which it registered.
    async fn await_removal(&self) {
        let controller = self.router.last_server(METADATA_GROUP);
        loop {
            sleep(REMOVAL_CHECK_INTERVAL).await;
            let peers = controller.into_iter().chain(self.cluster.metadata_candidates());
            for peer in peers.filter(|peer| *peer != self.router.id()) {
                let request = GetStatus { groups: Some(Vec::new()) };
                let deadline = Instant::now() + REGISTER_TIMEOUT;
                let response = self.router.call_broker(peer, METADATA_GROUP, request, deadline);
                if let Ok(Err(NotServed::Removed(error))) = response.await {
                    return self.standing.shut_down_rejected(error.message);
                }
            }
        }
    }

    /// Returns the reason why a peer rejects this node, if one does.
    fn peer_rejection(&self) -> Option<String> {
        let others = self.cluster.metadata_candidates();
        // All nodes in this node's configuration may have been replaced. This node does not dial
        // their replacements, so check the connections that they have opened.
        if let Some((peer, reason)) = self.router.node().disk_mismatch()
            && !others.contains(peer)
            && self.router.peers().cluster().is_nil()
        {
            return Some(format!("{reason}. {NEW_DISK_STEPS}"));
        }
        others.into_iter().filter(|peer| *peer != self.router.id()).find_map(|peer| {
            let HandshakeRejection { code, reason, .. } = self.router.node().rejection(peer)?;
            // A replacement may have taken over the address of a former member, which says nothing
            // about this node. Before this node has joined, the same response means that
            // `--initial` is wrong.
            let has_joined = !self.router.peers().cluster().is_nil();
            if (has_joined && code == RejectionCode::WrongNode) || code == RejectionCode::WrongDisk
            {
                return None;
            }
            Some(match peer {
                NodeId::WHOEVER => format!("the cluster to join rejects this node: {reason}"),
                peer => format!("node {peer} rejects this node: {reason}"),
            })
        })
    }

    /// Checks once that the `--join` addresses are in the cluster to which this node already
    /// belongs.
    pub(crate) async fn check_join(self: Arc<Self>) {
        let cluster = self.router.peers().cluster();
        if cluster.is_nil() {
            return;
        }
        for address in &self.startup.join {
            match self.router.node().probe(address).await {
                Ok(Ok(())) => {}
                Ok(Err(reason)) => {
                    let reason = format!(
                        "the data directory belongs to cluster {cluster}, but the --join address {address} \
                        rejects this node: {reason}. To join another cluster, start on an empty directory"
                    );
                    self.standing.shut_down_rejected(reason);
                }
                Err(error) => tracing::debug!(address, %error, "the join address is unreachable"),
            }
        }
    }

    /// Maintains the metadata group while this node is the controller. Runs for the lifetime of the
    /// broker.
    pub(crate) async fn maintain_metadata_group(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut roles = self.metadata.watch_role();
        loop {
            let is_leader = matches!(*roles.borrow_and_update(), Role::Leading { .. });
            let image = Arc::clone(&images.borrow_and_update());
            if is_leader {
                self.reconcile_metadata_group(&image).await;
            }
            let next_check = Instant::now() + MEMBERSHIP_CHECK_INTERVAL;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = sleep_until(next_check), if is_leader => {}
            }
        }
    }

    async fn reconcile_metadata_group(&self, image: &Image) {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        if image.cluster().is_nil() {
            if !self.standing.may_bootstrap() {
                return;
            }
            // A new cluster has no earlier release to roll back to. The level comes before the
            // cluster id, so that a leader change between the two commands cannot leave a
            // bootstrapped cluster at level 1.
            if !image.has_level(self.startup.software.level) {
                let command = Command::Finalize { software: self.startup.software.clone() };
                if let Err(error) = self.controller.propose(&command, deadline).await {
                    tracing::debug!(why = ?error, "the feature level of the new cluster is not set yet");
                    return;
                }
            }
            let cluster = self.startup.initial_state.cluster.unwrap_or_else(Uuid::new_v4);
            let command = Command::Found { cluster };
            match self.controller.propose(&command, deadline).await {
                Ok(_) => tracing::info!(node = %self.router.id(), "bootstrapped the cluster"),
                Err(error) => tracing::debug!(why = ?error, "the cluster is not bootstrapped yet"),
            }
            return;
        }
        // Check the cluster id again, because a node that joined with an empty directory could not
        // check its certificates at startup.
        if let Some((name, password)) = &self.startup.initial_state.admin
            && !image.access().has_admin()
            && self.startup.initial_state.check_cluster(image.cluster()).is_ok()
        {
            // This replaces a user of that name that was created while the cluster was unsecured.
            let user = Some(User { password: password.clone(), is_admin: true, ..User::default() });
            match self
                .controller
                .propose(&Command::SetUser { name: name.clone(), user }, deadline)
                .await
            {
                Ok(_) => tracing::info!(user = ?name.as_str(), "created the first administrator"),
                Err(error) => tracing::debug!(why = ?error, "there is no administrator yet"),
            }
        }
        for broker in image.brokers() {
            self.router.node().set_peer_with_disk(broker.id, &broker.peer, broker.disk);
        }
        let desired = self.desired_metadata_members(image);
        match self.metadata.step_towards(&desired, deadline).await {
            Ok(Step::Done | Step::Settle | Step::CatchUp(_)) => {}
            Ok(step) => tracing::info!(?step, "changing the membership of the metadata group"),
            Err(error) => {
                tracing::debug!(
                    why = %error,
                    "cannot change the membership of the metadata group yet"
                );
            }
        }
    }

    /// Returns the desired membership of the metadata group: every broker replicates it, and an odd
    /// number of at most five vote.
    fn desired_metadata_members(&self, image: &Image) -> raft::Membership {
        let (voters, _) = self.metadata.members();
        let followers = self.metadata.replicas().unwrap_or_default();
        let in_sync = |node: NodeId| {
            node == self.router.id()
                || followers.iter().any(|replica| replica.member.node == node && replica.in_sync)
        };
        let suitability = |node: NodeId| {
            let is_leaving = image.state_of(node) == BrokerState::Leaving;
            let is_well = !self.liveness.is_stopping(node) && !self.liveness.is_impaired(node);
            match (voters.contains(&node), in_sync(node) && is_well && !is_leaving) {
                (true, true) => Some(VoterSuitability::Voter),
                (true, false) if is_leaving || self.census.is_lost(node) => {
                    Some(VoterSuitability::LostVoter)
                }
                (true, false) => Some(VoterSuitability::UnavailableVoter),
                (false, true) => Some(VoterSuitability::InSyncLearner),
                // A lost broker may shrink five voters to three, but never three to one.
                (false, false) if is_leaving || (self.census.is_lost(node) && voters.len() > 3) => {
                    None
                }
                (false, false) => Some(VoterSuitability::LaggingLearner),
            }
        };
        // Initial members that have not registered yet are members too.
        let registered = image.brokers().map(|broker| broker.id);
        let all: BTreeSet<NodeId> =
            registered.chain(self.census.unregistered_nodes(image)).collect();
        let candidate = |node: &NodeId| {
            let rack = image.broker(*node).and_then(|broker| broker.rack.as_deref());
            Some((suitability(*node)?, *node, rack))
        };
        // Demote a broker before it is removed, because several may leave at once and form a
        // majority of the voters.
        let is_drained = |node: &NodeId| {
            image.state_of(*node) == BrokerState::Leaving && image.replica_count(*node) == 0
        };
        let candidates =
            all.iter().filter(|node| !is_drained(node)).filter_map(candidate).collect();
        let mut chosen = choose_voters(candidates, voters.len());
        if chosen.is_empty() {
            chosen.extend(&voters);
        }
        let is_settled = chosen.len() == voters.len()
            && chosen.iter().all(|node| suitability(*node) == Some(VoterSuitability::Voter));
        let is_ready = |node: &NodeId| suitability(*node) == Some(VoterSuitability::InSyncLearner);
        let ready: Vec<NodeId> = all.iter().copied().filter(is_ready).collect();
        if is_settled
            && let Some((from, to)) = widening_swap(image, &voters, &ready, self.router.id())
        {
            chosen.remove(&from);
            chosen.insert(to);
        }
        let member = |node: &NodeId| Member::initial(*node);
        let learners = all.iter().filter(|node| !chosen.contains(node));
        raft::Membership {
            learners: learners.map(member).collect(),
            voters: chosen.iter().map(member).collect(),
        }
    }

    /// Passes the peer addresses to the transport and persists them for the next start.
    pub(crate) fn update_peers(&self, image: &Image) {
        let node = self.router.node();
        let peers = self.router.peers();
        let state = self.replicas.store().state();
        for broker in image.brokers().filter(|broker| broker.id != node.id()) {
            if peers.record(broker) {
                node.set_peer_with_disk(broker.id, &broker.peer, broker.disk);
                self.warn_on_write_error(identity::save_peer(state, broker));
            }
        }
        for broker in image.removed() {
            peers.remove(broker);
        }
        if let Some(identity) = peers.join(image.cluster()) {
            node.set_cluster(image.cluster());
            self.warn_on_write_error(identity.write(state));
            tracing::info!(cluster = %image.cluster(), "joined the cluster");
        }
    }

    fn warn_on_write_error(&self, result: io::Result<()>) {
        if let Err(error) = result {
            // Anything not persisted now is learned again. A failed disk stops the node through
            // another path.
            tracing::warn!(node = %self.router.id(), %error, "cannot persist the node's identity and peers");
        }
    }

    /// Describes each currently unreachable node, with the address that was tried and the error.
    pub fn unreachable(&self) -> Vec<String> {
        let describe = |(node, reason)| match node {
            NodeId::WHOEVER => format!("the cluster to join ({reason})"),
            node => format!("node {node} ({reason})"),
        };
        self.unreachable_peers().into_iter().map(describe).collect()
    }

    /// Returns whether a peer is unreachable because it does not accept this node's cluster secret.
    pub fn is_secret_refused(&self) -> bool {
        self.unreachable_peers().iter().any(|(node, _)| self.router.node().refuses_secret(*node))
    }

    fn unreachable_peers(&self) -> Vec<(NodeId, String)> {
        let image = self.router.image();
        let has_joined = image.broker(self.router.id()).is_some();
        let removed: Vec<NodeId> = image.removed().collect();
        let failures = self.router.node().unreachable().into_iter();
        let failures = failures.filter(|(node, _)| !removed.contains(node));
        failures.filter(|(node, _)| !has_joined || *node != NodeId::WHOEVER).collect()
    }

    /// Returns whether this node has peers and all of them have authenticated with the cluster
    /// secret since it started.
    pub fn all_peers_authenticated(&self) -> bool {
        self.router.node().all_peers_authenticated()
    }

    /// Returns the log fault and the reason if the local metadata replica has stopped. The node can
    /// then no longer follow its cluster.
    pub fn metadata_failure(&self) -> Option<(Option<raft::Fault>, String)> {
        match self.metadata.health() {
            GroupHealth::Broken(reason) => Some((self.metadata.fault(), reason)),
            GroupHealth::Running => None,
        }
    }
}

/// Returns whether the cluster has permanently rejected this node, so that retrying is useless.
fn is_permanent(error: &Error) -> bool {
    error.kind == ErrorKind::InvalidRequest
}
