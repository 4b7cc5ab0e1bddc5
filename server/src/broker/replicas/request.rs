//! Requests for records and their results, as the callers of a broker see them.

use crate::partition::{FetchFrom, Freshness};
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName};
use raft::{Acks, NodeId, Offset};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use utoipa::ToSchema;

/// Records for one partition.
#[derive(Debug, Clone)]
pub struct Produce {
    /// The topic to append to.
    pub topic: TopicName,
    /// The partition to append to.
    pub partition: PartitionId,
    /// One checked batch.
    pub batch: RecordBatch,
    /// When it is answered.
    pub acks: Acks,
    /// Only if the next record would get this offset.
    pub expected_end: Option<Offset>,
    /// Answered by then at the latest.
    pub deadline: Instant,
}

/// Where the records went.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Produced {
    /// The first record's offset; the others follow densely. 0 with acks=none.
    pub base_offset: u64,
    /// Who leads the partition.
    pub leader: NodeId,
    /// The term of the leader that answered.
    pub leader_epoch: u64,
    /// What was promised: `quorum-fsync`, `quorum`, `leader` or `none`.
    pub durability: Durability,
    /// Whether they were there already: its idempotent producer sent them before.
    pub duplicate: bool,
}

/// What an acknowledgement promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// On the disks of a majority.
    QuorumFsync,
    /// In the page caches of a majority.
    Quorum,
    /// On the leader.
    Leader,
    /// Nothing was promised.
    None,
}

/// A fetch of one partition.
#[derive(Debug, Clone)]
pub struct Fetch {
    /// The topic to read from.
    pub topic: TopicName,
    /// The partition to read from.
    pub partition: PartitionId,
    /// Where it begins.
    pub from: FetchFrom,
    /// Batches are added until this is reached; at least one comes.
    pub bytes_max: usize,
    /// Answered once this much is there (or `wait` has passed).
    pub bytes_min: usize,
    /// How long to wait for `bytes_min`.
    pub wait: Duration,
    /// Whether the leader is confirmed before the read.
    pub freshness: Freshness,
}

/// The batches that a fetch found.
pub use crate::partition::Found as Fetched;
