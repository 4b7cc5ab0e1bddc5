//! Node-local state in the data directory: its node and cluster ids, the known peers, and the
//! replicas that were added by a move.

use super::registration::Registration;
use raft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use storage::{State, Table};
use uuid::Uuid;

const IDENTITY_KEY: &[u8] = b"identity";
const PEER_PREFIX: &[u8] = b"peer/";
const ARRIVAL_PREFIX: &[u8] = b"arrival/";

/// The identity stored in a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node whose data it holds.
    pub node: NodeId,
    /// The id of the directory. A wiped directory gets a new id.
    pub disk: Uuid,
    /// The id of the cluster, or nil until it is known.
    pub cluster: Uuid,
    /// The initial voters of the metadata group if this node is one of them, or empty if it joined
    /// later. They are saved before the group is opened, so that a joining node that restarts
    /// without its flags does not bootstrap a new cluster.
    pub founders: Vec<NodeId>,
}

impl Identity {
    /// Reads the identity, or creates one for `node` in a new directory. It is durable when this
    /// returns.
    ///
    /// # Errors
    /// `InvalidInput` if the directory belongs to another node.
    pub fn open(state: &State, node: NodeId, initial_members: Vec<NodeId>) -> io::Result<Self> {
        if let Some(identity) = Self::read(state)? {
            if identity.node != node {
                let owner = identity.node;
                let message =
                    format!("the data directory belongs to node {owner}, not to node {node}");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            return Ok(identity);
        }
        let identity =
            Self { node, disk: Uuid::new_v4(), cluster: Uuid::nil(), founders: initial_members };
        identity.write(state)?;
        Ok(identity)
    }

    /// Reads the identity, or returns `None` for a new directory.
    pub fn read(state: &State) -> io::Result<Option<Self>> {
        state.get(Table::Node, IDENTITY_KEY)?.map(|row| storage::codec::decode(&row)).transpose()
    }

    /// Removes the identity. It is durable when this returns.
    pub fn remove(state: &State) -> io::Result<()> {
        state.delete(Table::Node, IDENTITY_KEY)?;
        state.durable_flush()
    }

    /// Writes the identity and flushes it to disk.
    pub fn write(&self, state: &State) -> io::Result<()> {
        state.put(Table::Node, IDENTITY_KEY, &storage::codec::encode(self))?;
        state.durable_flush()
    }
}

/// Returns the last known peer registrations, which suffice to find the cluster again and to verify
/// the peers' disk ids.
pub fn peers(state: &State) -> io::Result<Vec<Registration>> {
    let rows = state.scan(Table::Node, PEER_PREFIX)?;
    rows.iter().map(|(_, row)| storage::codec::decode(row)).collect()
}

/// Saves a peer registration. It becomes durable with the next flush, and is learned again if a
/// crash loses it.
pub fn save_peer(state: &State, peer: &Registration) -> io::Result<()> {
    let key = [PEER_PREFIX, &peer.id.0.to_be_bytes()].concat();
    state.put(Table::Node, &key, &storage::codec::encode(peer))
}

/// The record of a replica that a move added to this node. Initial members of a group have no such
/// record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The number that distinguishes this replica from earlier replicas of the group on this node.
    pub incarnation: u32,
    /// The metadata revision that assigned the replica to this node. Earlier revisions do not apply
    /// to it.
    pub revision: u64,
}

/// Returns the replicas that were added to this node by a move.
pub fn arrivals(state: &State) -> io::Result<BTreeMap<GroupId, Arrival>> {
    let decode_row = |(key, decode_row): &(Vec<u8>, Vec<u8>)| {
        let group = key
            .get(ARRIVAL_PREFIX.len()..)
            .and_then(|id| Some(u64::from_be_bytes(id.try_into().ok()?)));
        let group = group
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid arrival key"))?;
        Ok((GroupId::new(group), storage::codec::decode(decode_row)?))
    };
    state.scan(Table::Node, ARRIVAL_PREFIX)?.iter().map(decode_row).collect()
}

/// Durably records a replica's arrival. Must be called before the replica's files are created.
pub fn save_arrival(state: &State, group: GroupId, arrival: Arrival) -> io::Result<()> {
    state.put(Table::Node, &arrival_key(group), &storage::codec::encode(&arrival))?;
    state.durable_flush()
}

/// Deletes the arrival record of a replica whose files have been removed.
pub fn delete_arrival(state: &State, group: GroupId) -> io::Result<()> {
    state.delete(Table::Node, &arrival_key(group))
}

fn arrival_key(group: GroupId) -> Vec<u8> {
    [ARRIVAL_PREFIX, &group.get().to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> (tempfile::TempDir, State) {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        (dir, state)
    }

    #[test]
    fn a_node_identity_is_created_only_once() {
        let (_dir, state) = state();
        let first = Identity::open(&state, NodeId(1), vec![NodeId(1)]).unwrap();
        assert!(!first.disk.is_nil());
        let reopened = Identity::open(&state, NodeId(1), Vec::new()).unwrap();
        assert_eq!(reopened, first, "the flags of a later start change nothing");
    }

    #[test]
    fn another_nodes_directory_is_rejected_with_both_node_ids() {
        let (_dir, state) = state();
        Identity::open(&state, NodeId(1), Vec::new()).unwrap();
        let error = Identity::open(&state, NodeId(2), Vec::new()).unwrap_err().to_string();
        assert!(error.contains("node 1") && error.contains("node 2"), "{error}");
    }

    #[test]
    fn a_reassigned_replicas_arrival_is_persisted_until_removed() {
        let (_dir, state) = state();
        let first = GroupId::new(7);
        let second = GroupId::new(300);
        let arrival = Arrival { incarnation: 2, revision: 99 };
        for group in [first, second] {
            save_arrival(&state, group, arrival).unwrap();
        }
        delete_arrival(&state, first).unwrap();
        assert_eq!(arrivals(&state).unwrap(), BTreeMap::from([(second, arrival)]));
    }

    #[test]
    fn peer_registrations_are_persisted_with_their_disk_ids() {
        let (_dir, state) = state();
        let peer = Registration {
            id: NodeId(2),
            http: "h:1".into(),
            peer: "h:2".into(),
            rack: None,
            disk: Uuid::from_u128(5),
        };
        save_peer(&state, &Registration { peer: "old:2".into(), ..peer.clone() }).unwrap();
        save_peer(&state, &peer).unwrap();
        assert_eq!(peers(&state).unwrap(), [peer]);
    }
}
