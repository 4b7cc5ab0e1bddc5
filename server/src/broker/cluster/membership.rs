//! Cluster membership. Every node registers itself. The controller bootstraps the cluster, adds new brokers to the
//! metadata group, and increases the number of voters as the cluster grows.

use super::repair::is_empty;
use super::{Cluster, NodeStartupOptions, Register};
use crate::error::{Error, ErrorKind};
use crate::metadata::{BrokerState, Command, Image, User, identity};
use raft::{GroupId, Member, Membership, NodeId, Role, Step};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

/// The maximum number of voters in the metadata group, which tolerates two failures.
pub(in crate::broker) const VOTERS_MAX: usize = 5;
/// The timeout of one registration attempt.
const REGISTER_PATIENCE: Duration = Duration::from_secs(3);
/// The delay between registration attempts.
const REGISTER_RETRY: Duration = Duration::from_millis(250);
/// The interval at which the controller reconciles the membership of the metadata group.
const MEMBERSHIP_CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the controller waits for a new member to catch up before it considers other membership changes.
const CATCH_UP_PATIENCE: Duration = Duration::from_secs(10);

impl Cluster {
    /// Registers this node after each start, and again whenever the metadata about it is out of date. The response
    /// carries the current metadata revision, and the node counts as caught up once it has applied that revision. Runs
    /// for the lifetime of the broker.
    pub(in crate::broker) async fn keep_registered(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut joins = self.origin.join.iter().cycle();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let (id, NodeStartupOptions { me, software, founders, listeners, .. }) =
                (self.router.id(), &self.origin);
            let is_noted = image.broker(id) == Some(me)
                && image.version_of(id) == Some(software)
                && image.listeners_of(id) == Some(listeners);
            if is_noted && *self.standing.caught_up.borrow() {
                if images.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if image.broker(self.router.id()).is_none()
                && let Some(why) = self.refused_by_peers()
            {
                self.end_as(why);
            }
            // Use the join addresses even after joining: if this node's address changed, the others' may have too.
            if let Some(address) = joins.next() {
                self.router.node().set_peer(NodeId::WHOEVER, address);
            }
            let register = Register {
                broker: me.clone(),
                software: software.clone(),
                founders: founders.clone(),
                listeners: listeners.clone(),
            };
            match self.change(register, Instant::now() + REGISTER_PATIENCE).await {
                Ok(changed) => {
                    let revision = changed.revision;
                    if images.wait_for(|image| image.revision() >= revision).await.is_err() {
                        return;
                    }
                    self.standing.caught_up.send_replace(true);
                    continue;
                }
                Err(error) if is_final(&error) => {
                    self.end_as(error.message);
                }
                Err(error) => {
                    tracing::debug!(node = %self.router.id(), %error, "not registered yet");
                }
            }
            let again = Instant::now() + REGISTER_RETRY;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                () = sleep_until(again) => {}
            }
        }
    }

    /// Makes this node shut down because the cluster rejects it.
    pub(super) fn end_as(&self, why: String) {
        self.standing.refused.send_replace(Some(why));
    }

    /// Returns the reason why a peer rejects this node, if one does.
    fn refused_by_peers(&self) -> Option<String> {
        let others = self.metadata_candidates();
        // All nodes in this node's configuration may have been replaced. It does not dial their replacements, but they
        // dial it.
        if let Some((peer, why)) = self.router.node().known_with_another_disk()
            && !others.contains(peer)
        {
            return Some(format!("{why}. A wiped or new disk needs a node id that was never used"));
        }
        others.into_iter().filter(|peer| *peer != self.router.id()).find_map(|peer| {
            let why = self.router.node().refused_by(peer)?;
            Some(match peer {
                NodeId::WHOEVER => format!("the cluster to join rejects this node: {why}"),
                peer => format!("node {peer} rejects this node: {why}"),
            })
        })
    }

    /// Checks once that the `--join` addresses are in the cluster to which this node already belongs.
    pub(in crate::broker) async fn check_join(self: Arc<Self>) {
        let cluster = self.router.peers().cluster();
        if cluster.is_nil() {
            return;
        }
        for address in &self.origin.join {
            match self.router.node().probe(address).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => {
                    let why = format!(
                        "the data directory belongs to cluster {cluster}, but the --join address {address} \
                        rejects this node: {why}. To join another cluster, start on an empty directory"
                    );
                    self.end_as(why);
                }
                Err(error) => tracing::debug!(address, %error, "the join address is unreachable"),
            }
        }
    }

    /// Returns the nodes to try for metadata requests when the local replica knows no leader.
    pub(super) fn metadata_candidates(&self) -> Vec<NodeId> {
        let mut candidates = self.router.peers().ids();
        candidates.push(self.router.id());
        candidates.extend(&self.origin.founders);
        candidates.sort_unstable();
        candidates.dedup();
        if !self.origin.join.is_empty() {
            candidates.push(NodeId::WHOEVER);
        }
        candidates
    }

    /// Maintains the metadata group while this node is the controller. Runs for the lifetime of the broker.
    pub(in crate::broker) async fn look_after_metadata(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut roles = self.metadata.watch_role();
        loop {
            let leads = matches!(*roles.borrow_and_update(), Role::Leading { .. });
            let image = Arc::clone(&images.borrow_and_update());
            if leads {
                self.tend(&image).await;
            }
            let again = Instant::now() + MEMBERSHIP_CHECK_EVERY;
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = sleep_until(again), if leads => {}
            }
        }
    }

    async fn tend(&self, image: &Image) {
        let deadline = Instant::now() + CATCH_UP_PATIENCE;
        if image.cluster().is_nil() {
            // A new cluster has no earlier release to roll back to. The level comes before the cluster id, so that a
            // leader change between the two commands cannot leave a bootstrapped cluster at level 1.
            if !image.has_level(self.origin.software.level) {
                let command = Command::Finalize { software: self.origin.software.clone() };
                if let Err(why) = self.propose(&command, deadline).await {
                    tracing::debug!(?why, "the feature level of the new cluster is not set yet");
                    return;
                }
            }
            let cluster = self.origin.founding.cluster.unwrap_or_else(Uuid::new_v4);
            let command = Command::Found { cluster };
            match self.propose(&command, deadline).await {
                Ok(_) => tracing::info!(node = %self.router.id(), "bootstrapped the cluster"),
                Err(why) => tracing::debug!(?why, "the cluster is not bootstrapped yet"),
            }
            return;
        }
        if let Some((name, password)) = &self.origin.founding.admin
            && !image.access().has_admin()
        {
            // This replaces a user of that name that was created while the cluster was unsecured.
            let user = Some(User { password: password.clone(), is_admin: true, ..User::default() });
            match self.propose(&Command::SetUser { name: name.clone(), user }, deadline).await {
                Ok(_) => tracing::info!(user = ?name.as_str(), "created the first administrator"),
                Err(why) => tracing::debug!(?why, "there is no administrator yet"),
            }
        }
        for broker in image.brokers() {
            self.router.node().set_peer_with_disk(broker.id, &broker.peer, broker.disk);
        }
        let wanted = self.wanted_metadata_members(image);
        match self.metadata.approach(&wanted, deadline).await {
            Ok(Step::Done | Step::Settle | Step::CatchUp(_)) => {}
            Ok(step) => tracing::info!(?step, "changing the membership of the metadata group"),
            Err(why) => {
                tracing::debug!(why, "cannot change the membership of the metadata group yet");
            }
        }
    }

    /// Returns the desired membership of the metadata group: every broker replicates it, and an odd number of at most
    /// five vote.
    fn wanted_metadata_members(&self, image: &Image) -> Membership {
        let (voters, _) = self.metadata.members();
        let followers = self.metadata.replicas().unwrap_or_default();
        let in_sync = |node: NodeId| {
            node == self.router.id()
                || followers.iter().any(|replica| replica.member.node == node && replica.in_sync)
        };
        let suits = |node: NodeId| {
            let leaves = image.state_of(node) == BrokerState::Leaving;
            match (voters.contains(&node), in_sync(node) && !leaves) {
                (true, true) => Some(VoterSuitability::Votes),
                (true, false) if leaves || self.is_lost(node) => Some(VoterSuitability::Lost),
                (true, false) => Some(VoterSuitability::Away),
                (false, true) => Some(VoterSuitability::Follows),
                // A lost broker may shrink five voters to three, but never three to one.
                (false, false) if leaves || (self.is_lost(node) && voters.len() > 3) => None,
                (false, false) => Some(VoterSuitability::Behind),
            }
        };
        // Initial members that have not registered yet are members too.
        let registered = image.brokers().map(|broker| broker.id);
        let all: BTreeSet<NodeId> = registered.chain(self.absent(image)).collect();
        let candidate = |node: &NodeId| {
            let rack = image.broker(*node).and_then(|broker| broker.rack.as_deref());
            Some((suits(*node)?, *node, rack))
        };
        // Demote a broker before it is removed, because several may leave at once and form a majority of the voters.
        let goes =
            |node: &NodeId| image.state_of(*node) == BrokerState::Leaving && is_empty(image, *node);
        let candidates = all.iter().filter(|node| !goes(node)).filter_map(candidate).collect();
        let mut chosen = choose_voters(candidates, voters.len());
        if chosen.is_empty() {
            chosen.extend(&voters);
        }
        let member = |node: &NodeId| Member::founder(*node);
        let learners = all.iter().filter(|node| !chosen.contains(node));
        Membership {
            learners: learners.map(member).collect(),
            voters: chosen.iter().map(member).collect(),
        }
    }

    /// Passes the peer addresses to the transport and persists them for the next start.
    pub(in crate::broker) fn keep_peers(&self, image: &Image) {
        let (node, peers) = (self.router.node(), self.router.peers());
        let state = self.replicas.store().state();
        for broker in image.brokers().filter(|broker| broker.id != node.id()) {
            if peers.note(broker) {
                node.set_peer_with_disk(broker.id, &broker.peer, broker.disk);
                self.warn_unless_written(identity::note_peer(state, broker));
            }
        }
        for broker in image.removed() {
            peers.forget(broker);
        }
        if let Some(identity) = peers.join(image.cluster()) {
            node.set_cluster(image.cluster());
            self.warn_unless_written(identity.write(state));
            tracing::info!(cluster = %image.cluster(), "joined the cluster");
        }
    }

    fn warn_unless_written(&self, written: io::Result<()>) {
        if let Err(error) = written {
            // Anything not persisted now is learned again. A failed disk stops the node through another path.
            tracing::warn!(node = %self.router.id(), %error, "cannot persist the node's identity and peers");
        }
    }
}

/// Returns whether the cluster has permanently rejected this node, so that retrying is useless.
fn is_final(error: &Error) -> bool {
    error.kind == ErrorKind::InvalidRequest
}

/// Returns the desired number of metadata voters for `brokers` brokers: an odd number, at most five.
pub(super) fn voters_wanted(brokers: usize) -> usize {
    let most = brokers.min(VOTERS_MAX);
    if most.is_multiple_of(2) { most.saturating_sub(1) } else { most }
}

/// A broker's suitability as a metadata voter, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VoterSuitability {
    /// The broker is a voter already.
    Votes,
    /// The broker is a voter, but temporarily unavailable.
    Away,
    /// The broker is an in-sync learner.
    Follows,
    /// The broker is a voter, but is being decommissioned or has been down for a long time.
    Lost,
    /// The broker is a lagging learner. Waiting for it is preferred to reducing the number of voters.
    Behind,
}

/// Chooses the metadata voters: an odd number, at most five. A voter keeps its vote unless it is lost and a replacement
/// is available. A temporarily unavailable voter still counts, and a lost voter is better than none. New voters come
/// from the racks that have the fewest.
fn choose_voters(
    mut brokers: Vec<(VoterSuitability, NodeId, Option<&str>)>,
    voting: usize,
) -> BTreeSet<NodeId> {
    let fit = brokers.iter().filter(|(suits, ..)| *suits != VoterSuitability::Behind).count();
    let mut chosen = BTreeSet::new();
    let mut racks: BTreeMap<&str, usize> = BTreeMap::new();
    for _ in 0..voters_wanted(fit.max(voting).min(brokers.len())) {
        let beside =
            |rack: Option<&str>| rack.map_or(0, |rack| racks.get(rack).copied().unwrap_or(0));
        let next = brokers.iter().min_by_key(|(suits, node, rack)| (*suits, beside(*rack), *node));
        let Some((_, next, rack)) = next.copied() else { break };
        brokers.retain(|(_, node, _)| *node != next);
        chosen.insert(next);
        if let Some(rack) = rack {
            *racks.entry(rack).or_default() += 1;
        }
    }
    chosen
}

impl Cluster {
    /// Checks that this node is ready to serve: it has joined, its metadata is current, its replicas are open and its
    /// disk is writable. Otherwise returns the reasons, one sentence each.
    pub fn ready(&self) -> Result<(), Vec<String>> {
        let reasons = self.not_ready();
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    fn not_ready(&self) -> Vec<String> {
        let image = self.image();
        let mut reasons = Vec::new();
        if image.broker(self.router.id()).is_none() {
            reasons.push("this node has not joined a cluster yet".to_owned());
        }
        if self.controller().is_none() {
            reasons.push(self.metadata_lost(&image));
        } else if !*self.standing.caught_up.borrow() {
            reasons.push("this node has not caught up with the metadata yet".to_owned());
        }
        reasons.extend(self.replicas.behind(&image));
        let broken = self.router.node().broken();
        let stopped = |(group, why): &(GroupId, String)| {
            format!("{} is stopped: {why}", image.name_of(*group))
        };
        reasons.extend(broken.iter().map(stopped));
        let damaged = self.router.node().damaged();
        let damaged = damaged.iter().map(|(group, why)| {
            format!("{} is damaged on this node: {why}", image.name_of(*group))
        });
        reasons.extend(damaged);
        // A full disk does not make the node unready, because it must serve the requests that free space.
        reasons
            .extend(self.replicas.store().failure().map(|(_, why)| format!("disk failure: {why}")));
        if self.standing.leaving.is_cancelled() {
            reasons.push("shutting down".to_owned());
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the voters chosen from current voters, unavailable voters, learners and lost voters.
    fn voters(votes: &[u64], away: &[u64], follows: &[u64], lost: &[u64]) -> Vec<u64> {
        let sorts = [
            VoterSuitability::Votes,
            VoterSuitability::Away,
            VoterSuitability::Follows,
            VoterSuitability::Lost,
        ];
        let all = sorts.into_iter().zip([votes, away, follows, lost]);
        let brokers =
            all.flat_map(|(suits, ids)| ids.iter().map(move |id| (suits, NodeId(*id), None)));
        choose_voters(brokers.collect(), 0).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn voters_are_an_odd_number_up_to_five_and_the_lost_are_replaced() {
        for (chosen, expected) in [
            (voters(&[1], &[], &[], &[]), &[1][..]),
            (voters(&[1], &[], &[2], &[]), &[1]),
            (voters(&[1], &[], &[3, 2], &[]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[4], &[]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[4, 5, 6], &[]), &[1, 2, 3, 4, 5]),
            (voters(&[1, 2], &[3], &[4], &[]), &[1, 2, 3]),
            (voters(&[1, 2], &[], &[4], &[3]), &[1, 2, 4]),
            (voters(&[1, 2], &[], &[], &[3]), &[1, 2, 3]),
            (voters(&[1, 2, 3], &[], &[], &[4, 5]), &[1, 2, 3, 4, 5]),
            (voters(&[1, 2, 3], &[], &[6], &[4, 5]), &[1, 2, 3, 4, 6]),
        ] {
            assert_eq!(chosen, expected);
        }
    }

    #[test]
    fn new_voters_come_from_racks_that_have_the_fewest() {
        let racks = [Some("a"), Some("a"), Some("b"), Some("b"), Some("c"), None];
        let follows =
            (1..).zip(racks).map(|(id, rack)| (VoterSuitability::Follows, NodeId(id), rack));
        let mut brokers: Vec<(VoterSuitability, NodeId, Option<&str>)> = follows.collect();
        let chosen = |brokers: &[(VoterSuitability, NodeId, Option<&str>)]| -> Vec<u64> {
            choose_voters(brokers.to_vec(), 0).into_iter().map(|node| node.0).collect()
        };
        assert_eq!(chosen(&brokers), [1, 2, 3, 5, 6]);
        assert_eq!(chosen(brokers.get(..4).unwrap()), [1, 2, 3]);
        // A current voter keeps its vote regardless of its rack.
        for voter in brokers.iter_mut().take(2) {
            voter.0 = VoterSuitability::Votes;
        }
        assert_eq!(chosen(brokers.get(..4).unwrap()), [1, 2, 3]);
        assert_eq!(chosen(&brokers), [1, 2, 3, 5, 6]);
    }

    #[test]
    fn lagging_broker_maintains_but_does_not_raise_the_voter_count() {
        let chosen = |suits: &[VoterSuitability], voting| {
            let brokers = suits.iter().zip(1..).map(|(suits, id)| (*suits, NodeId(id), None));
            choose_voters(brokers.collect(), voting).len()
        };
        assert_eq!(
            chosen(
                &[VoterSuitability::Votes, VoterSuitability::Votes, VoterSuitability::Behind],
                3
            ),
            3
        );
        assert_eq!(
            chosen(
                &[VoterSuitability::Votes, VoterSuitability::Follows, VoterSuitability::Behind],
                1
            ),
            1
        );
    }
}
