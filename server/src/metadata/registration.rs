//! The registration of a broker.

use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A broker as it registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The id of the broker.
    pub id: NodeId,
    /// Where its HTTP interface is reached.
    pub http: String,
    /// Where peers reach it.
    pub peer: String,
    /// The rack that the broker is in.
    pub rack: Option<String>,
    /// The identity of its data directory: the same id on another disk is another node.
    pub disk: Uuid,
}

/// What a broker is to do, as its operators say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerState {
    /// It leads and gets replicas.
    #[default]
    Active,
    /// It leads nothing if others can, and gets no new replicas; those that it has stay.
    Draining,
    /// The same, and its replicas go to others. Then it leaves the cluster.
    Leaving,
}

impl BrokerState {
    /// Its name in answers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Leaving => "leaving",
        }
    }
}

/// Where clients of Kafka's protocol reach a broker: the names of its listeners, each with the address that its clients are
/// told. A client is told the addresses of the listener that it came to.
pub type Listeners = BTreeMap<String, String>;
