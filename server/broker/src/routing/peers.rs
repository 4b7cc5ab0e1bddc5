//! Peer admission. The nodes that may connect are the cluster's members, each with the disk ID that
//! it registered.
//!
//! | connecting node | result |
//! |---|---|
//! | from another cluster | rejected (by the transport, if both nodes know their cluster ID) |
//! | without the cluster secret | rejected (by the transport), except for a known node during an upgrade |
//! | a known ID, with its registered disk | admitted |
//! | a known ID, with another disk | rejected: a wiped disk has lost its votes and acknowledged records |
//! | an unknown ID | admitted, but only to register |
//!
//! The connecting node does not learn the reason, which is written to this node's log.
//!
//! In the other direction, this node sends the registered disk ID when it dials a peer, and a peer
//! with another disk rejects the connection. Otherwise a leader would keep replicating to a
//! follower that has lost what it acknowledged.
//!
//! The disk IDs are persisted, so that these rules apply after a restart before the metadata is
//! loaded.

use parking_lot::{Mutex, MutexGuard};
use raft::NodeId;
use raft::transport::HandshakeRejection;
use raft::transport::Hello;
use server_core::maps::CollectMap;
use server_core::metadata::image::wiped_disk_message;
use server_core::metadata::{Identity, Registration};
use std::collections::{BTreeMap, BTreeSet};
use storage::planted;
use uuid::Uuid;

/// This node's identity and the registrations of its peers.
#[derive(Debug)]
pub struct Peers(Mutex<PeerRegistrations>);

#[derive(Debug)]
struct PeerRegistrations {
    identity: Identity,
    peers: BTreeMap<NodeId, Registration>,
    /// The peers that last connected with another disk than they registered.
    wiped: BTreeSet<NodeId>,
}

impl Peers {
    pub fn new(identity: Identity, peers: impl IntoIterator<Item = Registration>) -> Self {
        let peers = peers.into_iter().map(|peer| (peer.id, peer)).collect_map();
        Self(Mutex::new(PeerRegistrations { identity, peers, wiped: BTreeSet::new() }))
    }

    /// Records a peer's registration, and returns whether it changed.
    pub fn record(&self, peer: &Registration) -> bool {
        let mut state = self.state();
        let has_changed = state.peers.get(&peer.id) != Some(peer);
        if has_changed {
            state.peers.insert(peer.id, peer.clone());
        }
        has_changed
    }

    /// Removes a peer that left the cluster. It is then treated as if it had never registered.
    pub fn remove(&self, peer: NodeId) {
        let mut state = self.state();
        state.peers.remove(&peer);
        state.wiped.remove(&peer);
    }

    /// Records the cluster ID, and returns the identity to persist if the ID changed.
    pub fn join(&self, cluster: Uuid) -> Option<Identity> {
        let mut state = self.state();
        if cluster.is_nil() || state.identity.cluster == cluster {
            return None;
        }
        state.identity.cluster = cluster;
        Some(state.identity.clone())
    }

    /// Returns the ID of this node's cluster, which is nil until it is known.
    pub fn cluster(&self) -> Uuid {
        self.state().identity.cluster
    }

    /// Returns whether `node` is known to have registered.
    pub fn contains(&self, node: NodeId) -> bool {
        self.state().peers.contains_key(&node)
    }

    /// Returns the IDs of all known peers.
    pub fn ids(&self) -> Vec<NodeId> {
        self.state().peers.keys().copied().collect()
    }

    /// Returns a peer that has lost its disk, if one is known.
    pub(crate) fn first_wiped(&self) -> Option<NodeId> {
        self.state().wiped.first().copied()
    }

    /// Checks whether a peer may connect to this node.
    pub fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        let state = &mut *self.state();
        state.wiped.remove(&hello.from);
        match state.peers.get(&hello.from) {
            Some(peer) if peer.disk != hello.disk => {
                if planted!(ReuseWipedId) {
                    return Ok(());
                }
                state.wiped.insert(hello.from);
                let finding = wiped_disk_message(hello.from, peer.disk, hello.disk);
                let reason = format!("{finding}; keep the disk of node {}", state.identity.node);
                Err(HandshakeRejection::not_admitted(reason))
            }
            None if !hello.proved => Err(HandshakeRejection::not_admitted(format!(
                "node {} has not registered, and did not authenticate with the cluster secret",
                hello.from
            ))),
            Some(_) | None => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, PeerRegistrations> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u64, disk: u128) -> Hello {
        let disk = Uuid::from_u128(disk);
        let to = NodeId(1);
        let nil = Uuid::nil();
        let from = NodeId(from);
        let address = "h:1".to_owned();
        Hello {
            from,
            to,
            to_disk: nil,
            cluster: nil,
            disk,
            address,
            run: Uuid::nil(),
            proved: true,
        }
    }

    fn peers_fixture() -> Peers {
        let identity = Identity {
            node: NodeId(1),
            disk: Uuid::from_u128(1),
            cluster: Uuid::nil(),
            founders: Vec::new(),
        };
        let peer = Registration {
            id: NodeId(2),
            http: String::new(),
            peer: "h:1".into(),
            rack: None,
            disk: Uuid::from_u128(2),
        };
        Peers::new(identity, [peer])
    }

    #[test]
    fn a_wiped_disk_under_a_used_id_is_refused_naming_both_disks() {
        let reason = peers_fixture().admit(&hello(2, 99)).unwrap_err().reason;
        assert!(reason.contains("node 2"), "{reason}");
        assert!(reason.contains(&Uuid::from_u128(2).to_string()), "{reason}");
        assert!(reason.contains(&Uuid::from_u128(99).to_string()), "{reason}");
    }

    #[test]
    fn a_peer_with_a_matching_disk_id_and_an_unknown_node_are_admitted() {
        assert_eq!(peers_fixture().admit(&hello(2, 2)), Ok(()));
        assert_eq!(peers_fixture().admit(&hello(3, 3)), Ok(()));
        // A peer whose version cannot authenticate with the secret.
        assert_eq!(peers_fixture().admit(&Hello { proved: false, ..hello(2, 2) }), Ok(()));
        assert!(peers_fixture().admit(&Hello { proved: false, ..hello(3, 3) }).is_err());
    }

    #[test]
    fn a_cluster_is_joined_once() {
        let peers = peers_fixture();
        assert_eq!(peers.join(Uuid::nil()), None);
        assert_eq!(peers.join(Uuid::from_u128(7)).unwrap().cluster, Uuid::from_u128(7));
        assert_eq!(peers.join(Uuid::from_u128(7)), None);
    }
}
