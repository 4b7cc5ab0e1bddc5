//! Replica assignments that a client chooses for new partitions.

use super::count;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{BrokerState, Image, REPLICATION_FACTORS};
use std::collections::BTreeSet;
use std::ops::Range;

/// The brokers of consecutive new partitions. The first broker of each partition is its preferred
/// leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaAssignment(Vec<Vec<NodeId>>);

impl ReplicaAssignment {
    /// Creates an assignment from the brokers of each new partition, in the order of the
    /// partitions.
    pub fn new(replicas: Vec<Vec<NodeId>>) -> Self {
        Self(replicas)
    }

    /// Creates the assignment of a new topic from partition numbers and their brokers, in any
    /// order.
    ///
    /// # Errors
    ///
    /// Fails unless the numbers are 0, 1, 2 and so on, each once.
    pub fn numbered(mut partitions: Vec<(u32, Vec<NodeId>)>) -> Result<Self, Error> {
        partitions.sort_unstable();
        if !(0..).zip(&partitions).all(|(expected, (number, _))| expected == *number) {
            let last = partitions.len() - 1;
            return Err(invalid(format!("it must list each partition from 0 to {last} once")));
        }
        Ok(Self(partitions.into_iter().map(|(_, replicas)| replicas).collect()))
    }

    /// Returns the number of partitions that the assignment covers.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }

    /// Returns the number of replicas of the first partition.
    pub fn replication_factor(&self) -> u32 {
        u32::try_from(self.0.first().map_or(0, Vec::len)).unwrap_or(u32::MAX)
    }

    pub fn replicas(&self) -> &[Vec<NodeId>] {
        &self.0
    }

    /// Checks that it puts each of `partitions` on `factor` different brokers that accept new
    /// replicas.
    pub fn check(&self, image: &Image, partitions: Range<u32>, factor: u32) -> Result<(), Error> {
        if self.0.len() != partitions.len() {
            let listed = self.0.len();
            let new = partitions.len();
            return Err(invalid(format!("it lists {listed} partitions, but {new} are new")));
        }
        for (partition, replicas) in partitions.zip(&self.0) {
            check_partition(image, replicas, factor)
                .map_err(|reason| invalid(format!("partition {partition} {reason}")))?;
        }
        Ok(())
    }
}

/// An invalid replica assignment for one partition. The message follows the partition's name.
#[derive(Debug, thiserror::Error)]
enum InvalidReplicas {
    #[error("has {0} replicas; 1, 3 and 5 are allowed")]
    Count(usize),
    #[error("has {listed} replicas, but the topic's replication factor is {factor}")]
    OtherFactor { listed: usize, factor: u32 },
    #[error("lists broker {0} twice")]
    Repeated(NodeId),
    #[error("lists broker {0}, which the cluster does not have")]
    Unknown(NodeId),
    #[error("lists broker {broker}, which is {}", .state.name())]
    Inactive { broker: NodeId, state: BrokerState },
}

fn check_partition(image: &Image, replicas: &[NodeId], factor: u32) -> Result<(), InvalidReplicas> {
    let listed = replicas.len();
    if !REPLICATION_FACTORS.iter().any(|allowed| count(*allowed) == listed) {
        return Err(InvalidReplicas::Count(listed));
    }
    if listed != count(factor) {
        return Err(InvalidReplicas::OtherFactor { listed, factor });
    }
    let mut seen = BTreeSet::new();
    for &broker in replicas {
        if !seen.insert(broker) {
            return Err(InvalidReplicas::Repeated(broker));
        }
        if image.broker(broker).is_none() {
            return Err(InvalidReplicas::Unknown(broker));
        }
        let state = image.state_of(broker);
        if state != BrokerState::Active {
            return Err(InvalidReplicas::Inactive { broker, state });
        }
    }
    Ok(())
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidSettings, format!("invalid replica assignment: {reason}"))
}
