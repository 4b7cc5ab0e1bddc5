//! The brokers, topics and partition leaders of a Kafka cluster.

use crate::error::{Error, ErrorKind};
use protocol::kafka::{ErrorCode, metadata};
use server_core::maps::CollectMap;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use tokio::time::Instant;
use uuid::{Builder, Uuid, Version};

/// The topic whose leaders coordinate the groups.
pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topics in which brokers keep their own state. Not all of them are marked as internal.
pub(super) const INTERNAL_TOPICS: [&str; 5] = [
    OFFSETS_TOPIC,
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
    "__remote_log_metadata",
];

/// One `Metadata` response.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) requested_at: Instant,
    /// The cluster id, as Kafka spells it.
    pub(super) cluster_name: String,
    /// The address of each live broker.
    pub(super) brokers: BTreeMap<i32, String>,
    pub(super) topics: BTreeMap<String, Topic>,
}

#[derive(Debug)]
pub(super) struct Topic {
    /// Kafka's topic id, or one that is derived from the name if the cluster has none.
    pub(super) id: Uuid,
    pub(super) is_internal: bool,
    pub(super) replication_factor: u32,
    /// The leader of each partition, if it has one.
    pub(super) leaders: Vec<Option<Leader>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) address: String,
    /// The leader epoch, or -1 if the cluster has none. A broker rejects requests with any other
    /// than its own.
    pub(super) epoch: i32,
}

impl Layout {
    pub(super) fn new(response: metadata::Response, requested_at: Instant) -> Result<Self, Error> {
        // A broker that has just started responds before it knows the cluster.
        if response.brokers.is_empty() {
            return Err(Error::new(ErrorKind::Unavailable, "the source reports no brokers"));
        }
        let brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, address(&broker.host, broker.port)));
        let brokers = brokers.collect_map();
        let mut topics = BTreeMap::new();
        for topic in response.topics {
            let is_hidden = ErrorCode(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            // A topic has no partitions while it is being created or deleted.
            if let Some(name) = topic.name.clone()
                && !is_hidden
                && !topic.partitions.is_empty()
            {
                topics.insert(name.clone(), Topic::new(&name, &topic, &brokers));
            }
        }
        let cluster_name = response.cluster_id.unwrap_or_default();
        Ok(Self { requested_at, cluster_name, brokers, topics })
    }

    /// Returns a topic, or the error that it was deleted if it no longer has this id.
    pub(super) fn topic(&self, name: &str, id: Uuid) -> Result<&Topic, Error> {
        let event = match self.topics.get(name) {
            Some(topic) if topic.id == id => return Ok(topic),
            Some(_) => "deleted and created again",
            None => "deleted",
        };
        let message = format!("topic {name} was {event} in the source");
        let error_code = Some(protocol::ErrorKind::UnknownTopic.row().code);
        Err(Error { error_code, ..Error::new(ErrorKind::NotFound, message) })
    }

    pub(super) fn leader(&self, topic: &str, id: Uuid, partition: u32) -> Result<Leader, Error> {
        let number = usize::try_from(partition).unwrap_or(usize::MAX);
        self.topic(topic, id)?.leaders.get(number).cloned().flatten().ok_or_else(|| {
            let message = format!("{topic}-{partition} has no leader in the source");
            Error::new(ErrorKind::Unavailable, message)
        })
    }
}

impl Topic {
    fn new(name: &str, topic: &metadata::ResponseTopic, brokers: &BTreeMap<i32, String>) -> Self {
        // Partitions are listed in no particular order.
        let mut leaders = vec![None; topic.partitions.len()];
        for partition in &topic.partitions {
            let number = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
            if let Some(slot) = leaders.get_mut(number)
                && let Some(address) = brokers.get(&partition.leader_id)
            {
                *slot = Some(Leader { address: address.clone(), epoch: partition.leader_epoch });
            }
        }
        // A partition that is being reassigned lists its old and its new replicas.
        let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(1);
        Self {
            id: if topic.topic_id.is_nil() { derive_id(name) } else { topic.topic_id },
            is_internal: topic.is_internal || INTERNAL_TOPICS.contains(&name),
            replication_factor: u32::try_from(replicas).unwrap_or(u32::MAX).max(1),
            leaders,
        }
    }
}

/// Returns `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn address(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Returns the id that stands for a name in the origin of a copy. Targets store it, so it must
/// never change.
pub(super) fn derive_id(name: &str) -> Uuid {
    let digest = Sha256::digest(name);
    let bytes = digest.first_chunk().expect("a SHA-256 digest has 32 bytes");
    Builder::from_custom_bytes(*bytes).into_uuid()
}

/// Returns whether the source of a copy is a Kafka cluster. The ids of Ottla's clusters are random
/// UUIDs.
pub(crate) fn is_kafka_cluster(cluster_id: Uuid) -> bool {
    cluster_id.get_version() == Some(Version::Custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_id_is_stable_and_recognizable() {
        assert_eq!(derive_id("abc").to_string(), "ba7816bf-8f01-8fea-8141-40de5dae2223");
        assert!(is_kafka_cluster(derive_id("abc")) && !is_kafka_cluster(Uuid::new_v4()));
    }
}
