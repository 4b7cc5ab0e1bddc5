//! Work queues: their configuration, their state, and the results of acknowledgements.

use serde::{Deserialize, Serialize};

/// The maximum number of records that one request receives, and of receipts in one request.
pub const QUEUE_RECORDS_MAX: usize = 1000;
/// The maximum length in bytes of the reason for rejecting a record.
pub const REJECT_REASON_BYTES_MAX: usize = 256;

/// The settings of a queue. In a request, each one is optional.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueConfig {
    /// How long a received record stays locked, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock_ms: Option<u64>,
    /// The number of failed deliveries after which a record is dead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries_max: Option<u64>,
    /// The maximum number of locked records per partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locks_max: Option<u64>,
    /// The delay before the second delivery, in milliseconds. It doubles with each further
    /// delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// The upper bound of the back-off, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_max_ms: Option<u64>,
    /// The topic that gets a copy of each dead record. An empty name means none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Whether a record waits until the earlier records with its key are acknowledged or dead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_by_key: Option<bool>,
}

/// The numbers of records in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueCounts {
    /// Records that wait for a worker.
    pub ready: u64,
    /// Records that a worker holds.
    pub locked: u64,
    /// Records that wait for their delivery time, or for a back-off or delay to end.
    pub delayed: u64,
    /// Failed records that are not in the dead-letter topic yet.
    pub dying: u64,
    /// Dead records that a redrive would deliver again.
    pub dead: u64,
    /// Records acknowledged since the queue was created or reset.
    pub acknowledged_total: u64,
    /// Records rejected or out of deliveries since the queue was created or reset.
    pub dead_total: u64,
    /// Records that retention or a trim removed unprocessed since the queue was created or reset.
    pub expired_total: u64,
}

impl QueueCounts {
    /// Returns the number of records that are not finished.
    pub fn backlog(&self) -> u64 {
        self.ready + self.locked + self.delayed + self.dying
    }
}

impl std::iter::Sum for QueueCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |a, b| Self {
            ready: a.ready + b.ready,
            locked: a.locked + b.locked,
            delayed: a.delayed + b.delayed,
            dying: a.dying + b.dying,
            dead: a.dead + b.dead,
            acknowledged_total: a.acknowledged_total + b.acknowledged_total,
            dead_total: a.dead_total + b.dead_total,
            expired_total: a.expired_total + b.expired_total,
        })
    }
}

/// A queue with its totals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueSummary {
    /// The name of the queue, which is the id of its share group.
    pub name: String,
    /// The topics that the queue reads.
    pub topics: Vec<String>,
    /// The settings in effect.
    pub config: QueueConfig,
    /// The totals of the available partitions.
    pub counts: QueueCounts,
    /// The number of partitions whose leader did not respond.
    pub unavailable_partitions: u64,
}

/// A queue with its partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueView {
    /// The queue and its totals.
    #[serde(flatten)]
    pub summary: QueueSummary,
    /// The settings that differ from their defaults, by their names in Kafka's group configuration.
    pub overrides: std::collections::BTreeMap<String, String>,
    /// The available partitions.
    pub partitions: Vec<QueuePartitionView>,
}

/// How long the records of a queue have waited, and how many wait for a delivery time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct QueueTiming {
    /// The age of the oldest ready record in milliseconds, or null if none is ready. It is measured
    /// from the record's timestamp, or from the end of its first delay.
    #[serde(default)]
    pub oldest_ready_age_ms: Option<u64>,
    /// How many of the delayed records wait for the delivery time in their header.
    #[serde(default)]
    pub scheduled: u64,
}

impl std::iter::Sum for QueueTiming {
    fn sum<I: Iterator<Item = Self>>(timings: I) -> Self {
        timings.fold(Self::default(), |a, b| Self {
            oldest_ready_age_ms: a.oldest_ready_age_ms.max(b.oldest_ready_age_ms),
            scheduled: a.scheduled + b.scheduled,
        })
    }
}

/// A dead record of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeadRecord {
    /// The topic of the record.
    pub topic: String,
    /// The partition of the record.
    pub partition: u32,
    /// The offset of the record.
    pub offset: u64,
    /// Why it died, as in its dead letter. This and the next two fields are null unless the record
    /// is among the last 1,000 that died in its partition.
    pub reason: Option<String>,
    /// The number of its deliveries.
    pub delivery_count: Option<u16>,
    /// When it died, in milliseconds since the Unix epoch.
    pub died_at: Option<i64>,
}

/// A page of dead records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct DeadRecords {
    /// The records, ordered by topic, partition and offset.
    pub records: Vec<DeadRecord>,
    /// The value of `from` for the next page, or null after the last one.
    pub next: Option<String>,
}

/// What a backup or a mirror needs to know about the progress of a queue in one partition before it
/// copies it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ProgressStatus {
    /// The topic of the partition.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// A text that changes whenever the progress does.
    pub version: String,
    /// The cluster from which the progress was copied, unless it was changed here since.
    pub copied_from: Option<uuid::Uuid>,
    /// The `version` that it had there, unless the partition lacked some of the records that the
    /// queue had read.
    pub copied_version: Option<String>,
    /// The number of records that were locked or dying there, and that are ready here.
    pub interrupted: u64,
    /// Whether workers have received records in this cluster.
    pub is_used: bool,
}

/// The state of a queue in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueuePartitionView {
    /// The topic of the partition.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The broker that leads the partition.
    pub leader: u64,
    /// The epoch of that leader.
    pub leader_epoch: u64,
    /// The offset below which all records are finished.
    pub start_offset: u64,
    /// The last stable offset, up to which the queue reads.
    pub end_offset: u64,
    /// The numbers of records in each state.
    pub counts: QueueCounts,
    /// The timestamp of the first unfinished record, in milliseconds since the Unix epoch.
    pub oldest_timestamp: Option<i64>,
    /// Whether a limit on locked or unfinished records holds new records back.
    pub at_limit: bool,
    /// Why the last attempt to write to the dead-letter topic failed.
    pub dead_letter_error: Option<String>,
}

/// The result of acknowledging, releasing, rejecting or extending one delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReceiptStatus {
    /// The change is replicated.
    Ok,
    /// The worker no longer holds the record. Nothing changed.
    LockLost,
    /// The change may or may not have happened. The request can be repeated.
    Unknown,
}
