//! The counters and gauges of this node, its logs, its peer connections and its Raft groups,
//! collected for `/metrics`.

use crate::Broker;
use raft::{GroupHealth, Role};
use server_broker::data_path::DataPath;

/// A snapshot of this node's metrics. Collecting it contacts no other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metrics {
    /// The number of local replicas that are leaders, including that of the metadata group.
    pub leading: usize,
    /// The number of local replicas that follow a known leader.
    pub following: usize,
    /// The number of local replicas that know no leader or are about to become leader.
    pub electing: usize,
    /// The number of replicas that stopped or could not be opened.
    pub broken: usize,
    /// The number of replicas that run although part of their log is unreadable.
    pub damaged: usize,
    /// The total and free space of the disk.
    pub disk: storage::DiskSpace,
    /// The number of local leaders that cannot reach a quorum.
    pub without_quorum: usize,
    /// The number of local replicas whose log lost committed entries.
    pub lost: usize,
    /// The number of topics in the cluster.
    pub topics: usize,
    /// The number of partitions of all topics.
    pub partitions: usize,
    /// The number of Raft groups with a pending or running replica move.
    pub moves: usize,
    /// The number of fetches that this node is serving or that are waiting for records.
    pub fetches: usize,
    /// The heartbeat and election counters.
    pub elections: raft::GroupCounters,
    /// The counters of the log storage.
    pub storage: storage::Counters,
    /// The counters of the peer connections.
    pub transport: raft::transport::Counters,
}

impl Broker {
    /// Returns the size of the database in `state/`.
    pub fn state_bytes(&self) -> u64 {
        self.components.data.replicas.store().state().known_file_bytes()
    }

    /// Returns the counters of pipelined replication by the leaders on this node.
    pub fn pipeline_counters(&self) -> raft::PipelineCounters {
        self.components.data.router.node().pipeline_counters()
    }

    /// Returns a snapshot of this node's metrics.
    pub fn metrics(&self) -> Metrics {
        let DataPath { router, replicas, cluster, .. } = &self.components.data;
        let node = router.node();
        let store = replicas.store();
        let image = router.image();
        let mut metrics = Metrics {
            leading: 0,
            following: 0,
            electing: 0,
            broken: node.broken().len(),
            damaged: node.damaged().len(),
            disk: store.space(),
            without_quorum: cluster.liveness().groups_without_quorum(),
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
