//! The counts of this node, of its logs, its peers and its groups: read when `/metrics` is.

use super::{Broker, Parts};
use raft::{GroupHealth, Role};

/// One reading. Nothing here asks another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metrics {
    /// Replica groups on this node that lead, the metadata's among them.
    pub leading: usize,
    /// Those that follow a leader they know.
    pub following: usize,
    /// Those that know of no leader, or are about to lead.
    pub electing: usize,
    /// Replicas that stopped, or could not be opened.
    pub broken: usize,
    /// Replicas that run although a part of their log cannot be read.
    pub damaged: usize,
    /// How full the disk is.
    pub disk: storage::DiskSpace,
    /// Those that lead although no majority of their group answers.
    pub without_quorum: usize,
    /// Those whose log lost committed entries.
    pub lost: usize,
    /// Topics of the cluster.
    pub topics: usize,
    /// Partitions of all topics.
    pub partitions: usize,
    /// Groups whose replicas are to move, or do.
    pub moves: usize,
    /// Fetches that are being answered here, or wait for records.
    pub fetches: usize,
    /// Of heartbeats and elections.
    pub elections: raft::GroupCounters,
    /// Of the logs.
    pub storage: storage::Counters,
    /// Of the wires to peers.
    pub transport: raft::transport::Counters,
}

impl Broker {
    /// The node's metrics now.
    pub fn metrics(&self) -> Metrics {
        let Parts { router, replicas, cluster, .. } = &*self.parts;
        let (node, store, image) = (router.node(), replicas.store(), router.image());
        let mut metrics = Metrics {
            leading: 0,
            following: 0,
            electing: 0,
            broken: node.broken().len(),
            damaged: node.damaged().len(),
            disk: store.space(),
            without_quorum: cluster.without_quorum(),
            lost: 0,
            topics: image.topic_count(),
            partitions: image.topics().map(|(_, topic)| topic.partitions.len()).sum(),
            moves: image.moves().count(),
            fetches: replicas.admission().fetches(),
            elections: node.group_counters(),
            storage: store.counters(),
            transport: node.counters(),
        };
        for group in node.groups() {
            metrics.lost += usize::from(group.loss().is_some());
            if let GroupHealth::Broken(_) = group.health() {
                continue;
            }
            match group.role() {
                Role::Leading { .. } => metrics.leading += 1,
                Role::Following { leader: Some(_), .. } => metrics.following += 1,
                Role::Following { leader: None, .. }
                | Role::Electing { .. }
                | Role::Taking { .. } => metrics.electing += 1,
            }
        }
        metrics
    }
}
