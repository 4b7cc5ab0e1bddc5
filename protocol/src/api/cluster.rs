//! The cluster, its brokers and their health, as `/v1/cluster` and `/v1/brokers` answer.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BrokerView {
    /// Its id, from 1.
    pub id: u64,
    /// Where its HTTP interface is reached, `host:port`.
    pub http: String,
    /// Where clients of Kafka's protocol reach it: `host:port` of each of its listeners, by name.
    #[serde(default)]
    pub kafka: BTreeMap<String, String>,
    /// Where peers reach it, `host:port`.
    pub peer: String,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// Whether this node can reach it now.
    pub alive: bool,
    /// `active`; `draining`: it gets no replicas and leads nothing; or `leaving`: its replicas go to others too.
    #[serde(default)]
    pub state: String,
    /// Replicas that are placed on it, or on their way.
    #[serde(default)]
    pub replicas: usize,
    /// The version of Ottla that it runs, once it has told.
    #[serde(default)]
    pub version: Option<String>,
    /// The highest feature level that this version supports.
    #[serde(default)]
    pub feature_level: Option<u32>,
}

/// The cluster as any of its nodes tells it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterView {
    /// The cluster's identity.
    pub cluster_id: Uuid,
    /// The node that answers.
    pub node: u64,
    /// Who leads the metadata group; nobody while it has no quorum.
    pub controller: Option<u64>,
    /// The feature level of the cluster: what is older does not understand its metadata.
    #[serde(default)]
    pub feature_level: u32,
    /// All brokers of the cluster.
    pub brokers: Vec<BrokerView>,
}

/// Whether a broker can be stopped while everything goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StopView {
    /// The id of the broker that would be stopped.
    pub broker: u64,
    /// Whether nothing is in the way.
    pub safe: bool,
    /// Partitions and coordinators that would lose their majority, and why.
    pub in_the_way: Vec<String>,
    /// Partitions whose only replica is on the broker: they are away as long as it is.
    pub unavailable: Vec<String>,
}

/// What becomes of partitions that lost their majority for good.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryView {
    /// The brokers that are lost.
    pub lost: Vec<u64>,
    /// Partitions and coordinators of which a replica goes on.
    pub survivors: Vec<SurvivorView>,
    /// Those that have no replica left.
    pub nothing_left: Vec<String>,
}

/// A replica that goes on without its majority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SurvivorView {
    /// The partition, such as `orders-3`; or `coordinator 2`, for the consumer groups that it looks after.
    pub name: String,
    /// The brokers that had its replicas.
    pub had: Vec<u64>,
    /// The broker whose replica goes on.
    pub survivor: u64,
    /// The brokers that are to have its replicas.
    pub replicas: Vec<u64>,
    /// The first offset that is kept.
    pub log_start_offset: u64,
    /// Up to here the survivor knows that records were committed.
    pub high_watermark: u64,
    /// The offset after the last record that is kept. Later ones, if the lost brokers had any, are lost.
    pub end_offset: u64,
}

/// How the cluster is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthView {
    /// No reasons against it.
    pub healthy: bool,
    /// Why not, one sentence each.
    pub reasons: Vec<String>,
    /// What somebody should look at before it is a reason.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Who leads the metadata group; nobody while it has no quorum.
    pub controller: Option<u64>,
    /// Brokers that cannot be reached.
    pub nodes_down: Vec<u64>,
    /// `topic-partition`, or `coordinator n`, without a leader.
    pub leaderless: Vec<String>,
    /// `topic-partition`, or `coordinator n`, whose leader has no majority of its replicas: nothing is written there.
    #[serde(default)]
    pub without_quorum: Vec<String>,
    /// `topic-partition`, or `coordinator n`, with fewer in-sync replicas than replicas.
    pub under_replicated: Vec<String>,
    /// `topic-partition on node: why` of replicas that stopped, or of whose log a part
    /// cannot be read.
    pub broken: Vec<String>,
    /// `topic-partition on node: what` of replicas whose log came back without entries that were committed.
    #[serde(default)]
    pub lost: Vec<String>,
}
