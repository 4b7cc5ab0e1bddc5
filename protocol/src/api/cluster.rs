//! The response types of `/v1/cluster` and `/v1/brokers`: the cluster and its brokers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BrokerView {
    /// The broker id. Ids start at 1.
    pub id: u64,
    /// The address of the broker's HTTP API, as `host:port`.
    pub http: String,
    /// The `host:port` address of each of the broker's Kafka protocol listeners, keyed by listener
    /// name.
    #[serde(default)]
    pub kafka: BTreeMap<String, String>,
    /// The address that other brokers connect to, as `host:port`.
    pub peer: String,
    /// The broker's rack, if one is configured.
    pub rack: Option<String>,
    /// Whether the responding node can currently reach the broker.
    pub alive: bool,
    /// The broker's state: `active`; `draining` (it is assigned no new replicas and leads no
    /// partitions); or `leaving` (like `draining`, and its replicas are also moved to other
    /// brokers).
    #[serde(default)]
    pub state: String,
    /// The number of replicas that are assigned to the broker or are being moved to it.
    #[serde(default)]
    pub replicas: usize,
    /// The Ottla version that the broker runs, once the broker has reported it.
    #[serde(default)]
    pub version: Option<String>,
    /// The highest feature level that the broker's version supports.
    #[serde(default)]
    pub feature_level: Option<u32>,
}

/// The cluster, as reported by any of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterView {
    /// The unique id of the cluster.
    pub cluster_id: Uuid,
    /// The id of the node that served the request.
    pub node: u64,
    /// The id of the controller (the leader of the metadata group), or null while that group has no
    /// quorum.
    pub controller: Option<u64>,
    /// The feature level of the cluster. Versions that do not support this level cannot read the
    /// cluster metadata.
    #[serde(default)]
    pub feature_level: u32,
    /// All brokers of the cluster.
    pub brokers: Vec<BrokerView>,
}

/// Whether a broker can be stopped without interrupting service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StopView {
    /// The id of the broker that would be stopped.
    pub broker: u64,
    /// Whether the broker can be stopped safely, which is the case if `in_the_way` is empty.
    pub safe: bool,
    /// The partitions and coordinators that would lose their quorum, each with the reason.
    pub in_the_way: Vec<String>,
    /// The partitions whose only replica is on the broker. They are unavailable while the broker is
    /// down.
    pub unavailable: Vec<String>,
}

/// A surviving replica from which a partition or coordinator continues after losing its quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SurvivorView {
    /// The name of the partition, such as `orders-3`, or of the consumer group coordinator, such as
    /// `coordinator 2`.
    pub name: String,
    /// The brokers that held the replicas before the recovery.
    pub had: Vec<u64>,
    /// The broker that holds the surviving replica.
    pub survivor: u64,
    /// The brokers that will hold the replicas after the recovery.
    pub replicas: Vec<u64>,
    /// The first retained offset.
    pub log_start_offset: u64,
    /// The offset up to which the surviving replica knows that records were committed.
    pub high_watermark: u64,
    /// The offset after the last retained record. Any later records that existed on the lost
    /// brokers are lost.
    pub end_offset: u64,
}
