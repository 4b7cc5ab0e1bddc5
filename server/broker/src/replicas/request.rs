//! The request and result types of produce and fetch.

use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::{Acks, NodeId, Offset};
use serde::{Deserialize, Serialize};
use server_core::metadata::Settings;
use server_core::partition::{FetchFrom, Freshness};
use std::time::Duration;
use tokio::time::Instant;

/// A produce request for one partition.
#[derive(Debug, Clone)]
pub struct Produce {
    /// The topic to append to.
    pub topic: TopicName,
    /// The partition to append to.
    pub partition: PartitionId,
    /// One validated batch.
    pub batch: RecordBatch,
    /// The acknowledgement level to wait for.
    pub acks: Acks,
    /// If set, the append succeeds only if its first record would get this offset.
    pub expected_end: Option<Offset>,
    /// The deadline for the response.
    pub deadline: Instant,
}

/// The result of appending a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Produced {
    /// The offset of the first record. The others follow consecutively. Always 0 with acks=none.
    pub base_offset: u64,
    /// The leader of the partition.
    pub leader: NodeId,
    /// The term of the leader that responded.
    pub leader_epoch: u64,
    /// The durability guarantee: `quorum-fsync`, `quorum`, `leader` or `none`.
    pub durability: Durability,
    /// Whether the idempotent producer had already appended this batch.
    pub duplicate: bool,
}

/// The durability that an acknowledgement guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// The records were flushed to disk on a majority of the replicas.
    QuorumFsync,
    /// The records are in the page cache of a majority of the replicas.
    Quorum,
    /// The leader has the records.
    Leader,
    /// There is no durability guarantee.
    None,
}

/// A fetch of one partition.
#[derive(Debug, Clone)]
pub struct Fetch {
    /// The topic to read from.
    pub topic: TopicName,
    /// The partition to read from.
    pub partition: PartitionId,
    /// The position at which to start reading.
    pub from: FetchFrom,
    /// A soft size limit: batches are added until it is reached, and the first batch is always
    /// returned.
    pub bytes_max: usize,
    /// The fetch completes once it has this many bytes or `wait` has passed.
    pub bytes_min: usize,
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
    /// Whether the leader is confirmed before the read.
    pub freshness: Freshness,
}

/// The replicas that may serve a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum ReadSource {
    /// Only the leader.
    #[default]
    Leader,
    /// An in-sync replica in this node's rack, or else the leader.
    LocalRack,
}

/// The batches that a fetch found.
pub use server_core::partition::PartitionFetchResult as Fetched;

/// Who appends a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// A client that asks for the acknowledgement that it wants.
    Client,
    /// A Kafka client, whose `acks=1` the topic interprets.
    KafkaClient,
    /// A queue, whose dead letter must not be refused for what its record already had.
    DeadLetters,
    /// The built-in schema registry.
    Registry,
}

impl Writer {
    pub(super) fn is_client(self) -> bool {
        matches!(self, Self::Client | Self::KafkaClient)
    }

    /// Returns the acknowledgement that a write waits for, and the number of in-sync replicas that
    /// it needs beforehand. As in Kafka, `min.insync.replicas` does not apply to `acks=1`.
    pub(super) fn terms(self, requested: Acks, settings: &Settings) -> (Acks, usize) {
        match (requested, self) {
            (Acks::Quorum, _) => (Acks::Quorum, settings.in_sync_min()),
            (Acks::Leader, Self::KafkaClient) => (settings.acks_one(), 1),
            (Acks::Leader | Acks::None, _) => (requested, 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_a_quorum_unless_its_request_or_its_topic_chose_less() {
        for (writer, requested, policy, expected) in [
            (Writer::KafkaClient, Acks::Leader, None, (Acks::Quorum, 1)),
            (Writer::KafkaClient, Acks::Leader, Some("quorum"), (Acks::Quorum, 1)),
            (Writer::KafkaClient, Acks::Leader, Some("leader"), (Acks::Leader, 1)),
            (Writer::KafkaClient, Acks::Quorum, Some("leader"), (Acks::Quorum, 3)),
            (Writer::KafkaClient, Acks::None, None, (Acks::None, 1)),
            (Writer::Client, Acks::Leader, None, (Acks::Leader, 1)),
            (Writer::Client, Acks::Quorum, Some("leader"), (Acks::Quorum, 3)),
        ] {
            let policy = policy.map(|policy| ("acks.one.policy", policy));
            let rows = policy.into_iter().chain([("min.insync.replicas", "3")]);
            let settings = Settings::of(rows.map(|(k, v)| (k.to_owned(), v.to_owned())).collect());
            assert_eq!(writer.terms(requested, &settings), expected, "{requested:?} {policy:?}");
        }
    }
}
