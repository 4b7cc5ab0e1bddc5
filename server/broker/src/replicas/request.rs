//! The request and result types of produce and fetch.

use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::{Acks, NodeId, Offset};
use serde::{Deserialize, Serialize};
use server_core::partition::{FetchFrom, Freshness};
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
    Client,
    /// A queue, whose dead letter must not be refused for what its record already had.
    DeadLetters,
    /// The built-in schema registry.
    Registry,
}
