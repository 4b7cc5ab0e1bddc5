//! The nodes that may talk to this one: members of its cluster, each with the disk that it registered.
//!
//! | dialler | answer |
//! |---|---|
//! | of another cluster | refused (by the transport, when both know their cluster) |
//! | without the cluster's secret | refused (by the transport), but for a known one while a cluster is upgraded |
//! | a known id, with the disk it registered | admitted |
//! | a known id, with another disk | refused: a wiped disk forgot its votes and acknowledged records |
//! | an unknown id | admitted to register, and to nothing else |
//!
//! The dialler is not told why: the reason stands in this node's log.
//!
//! The other way round, this node dials a known peer for the disk it registered, and a peer with another
//! disk refuses: else a leader would go on to feed a follower that has forgotten what it acknowledged.
//!
//! The disks are remembered over a restart, so that the rules hold before the metadata is back.

use crate::metadata::image::wiped_disk;
use crate::metadata::{Identity, Registration};
use parking_lot::{Mutex, MutexGuard};
use raft::NodeId;
use raft::transport::Hello;
use std::collections::BTreeMap;
use storage::planted;
use uuid::Uuid;

/// What this node knows of its own identity and of its peers.
#[derive(Debug)]
pub(in crate::broker) struct Peers(Mutex<Known>);

#[derive(Debug)]
struct Known {
    me: Identity,
    peers: BTreeMap<NodeId, Registration>,
}

impl Peers {
    pub(in crate::broker) fn new(
        me: Identity,
        peers: impl IntoIterator<Item = Registration>,
    ) -> Self {
        let peers = peers.into_iter().map(|peer| (peer.id, peer)).collect();
        Self(Mutex::new(Known { me, peers }))
    }

    /// Notes a peer; says whether that is new.
    pub(in crate::broker) fn note(&self, peer: &Registration) -> bool {
        let mut known = self.known();
        let news = known.peers.get(&peer.id) != Some(peer);
        if news {
            known.peers.insert(peer.id, peer.clone());
        }
        news
    }

    /// Forgets a peer that left the cluster: it is as one that never registered.
    pub(in crate::broker) fn forget(&self, peer: NodeId) {
        self.known().peers.remove(&peer);
    }

    /// Joins the cluster; gives the identity to write if that is new.
    pub(in crate::broker) fn join(&self, cluster: Uuid) -> Option<Identity> {
        let mut known = self.known();
        if cluster.is_nil() || known.me.cluster == cluster {
            return None;
        }
        known.me.cluster = cluster;
        Some(known.me.clone())
    }

    /// The cluster this node belongs to, nil before it is known.
    pub(in crate::broker) fn cluster(&self) -> Uuid {
        self.known().me.cluster
    }

    /// Whether the node has registered, as far as is known here.
    pub(in crate::broker) fn knows(&self, node: NodeId) -> bool {
        self.known().peers.contains_key(&node)
    }

    /// The ids of all peers that were ever known.
    pub(in crate::broker) fn ids(&self) -> Vec<NodeId> {
        self.known().peers.keys().copied().collect()
    }

    /// Whether the peer may talk to this node.
    pub(in crate::broker) fn admit(&self, hello: &Hello) -> Result<(), String> {
        match self.known().peers.get(&hello.from) {
            Some(peer) if peer.disk != hello.disk && !planted!(ReuseWipedId) => {
                Err(wiped_disk(hello.from, peer.disk, hello.disk))
            }
            None if !hello.proved => Err(format!(
                "node {} has not registered, and does not prove the secret",
                hello.from
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u64, disk: u128) -> Hello {
        let disk = Uuid::from_u128(disk);
        let (to, nil) = (NodeId(1), Uuid::nil());
        let (from, address) = (NodeId(from), "h:1".to_owned());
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

    fn known() -> Peers {
        let me = Identity {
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
        Peers::new(me, [peer])
    }

    #[test]
    fn a_wiped_disk_under_a_used_id_is_refused_naming_both_disks() {
        let why = known().admit(&hello(2, 99)).unwrap_err();
        assert!(why.contains("node 2"), "{why}");
        assert!(why.contains(&Uuid::from_u128(2).to_string()), "{why}");
        assert!(why.contains(&Uuid::from_u128(99).to_string()), "{why}");
    }

    #[test]
    fn a_peer_with_its_own_disk_and_a_stranger_are_admitted() {
        assert_eq!(known().admit(&hello(2, 2)), Ok(()));
        assert_eq!(known().admit(&hello(3, 3)), Ok(()));
        // Of a version without proofs.
        assert_eq!(known().admit(&Hello { proved: false, ..hello(2, 2) }), Ok(()));
        assert!(known().admit(&Hello { proved: false, ..hello(3, 3) }).is_err());
    }

    #[test]
    fn a_cluster_is_joined_once() {
        let peers = known();
        assert_eq!(peers.join(Uuid::nil()), None);
        assert_eq!(peers.join(Uuid::from_u128(7)).unwrap().cluster, Uuid::from_u128(7));
        assert_eq!(peers.join(Uuid::from_u128(7)), None);
    }
}
