//! The registration of a broker.

use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The identity and addresses with which a broker registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The id of the broker.
    pub id: NodeId,
    /// The broker's advertised HTTP address.
    pub http: String,
    /// The broker's advertised peer address.
    pub peer: String,
    /// The rack that the broker is in.
    pub rack: Option<String>,
    /// The id of the broker's data directory. The same node id with a different directory is a
    /// different node.
    pub disk: Uuid,
}

/// The administrative state of a broker, set by an operator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerState {
    /// The broker can lead partitions and receive new replicas.
    #[default]
    Active,
    /// The broker keeps its replicas but receives no new ones, and leads only where no other
    /// replica can.
    Draining,
    /// The broker is drained and its replicas are reassigned. It is then removed from the cluster.
    Leaving,
}

impl BrokerState {
    /// Returns the name used in API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Leaving => "leaving",
        }
    }
}

/// The advertised address of each of a broker's Kafka listeners, by listener name. A client
/// receives the addresses for the listener that it connected to. While a listener is being renamed,
/// its former name has two entries as well: `NAME` and `NAME (alias)`.
pub type Listeners = BTreeMap<String, String>;
