//! The steps of the `queues` workload. It has its own topics, so the checks of the main topic
//! ignore them.
//!
//! Each step is one event. A request without a recorded response has an unknown outcome.

use std::collections::BTreeMap;
use std::fmt;

use protocol::api::{QueuePartitionView, ReceiptStatus};
use serde::{Deserialize, Serialize};

/// The number of partitions of the queue's topic.
pub const PARTITIONS: u32 = 3;
/// The queue's delivery limit.
pub const DELIVERIES_MAX: u16 = 4;
/// The duration of an extended lock, which outlasts a run and most clock faults.
pub const LONG_LOCK_MS: u64 = 12 * 3_600_000;
/// The number of record keys.
const KEYS: u64 = 5;
/// The start of the receipts that the harness makes up for share consumers. No HTTP receipt has a
/// colon.
pub(crate) const SHARE_RECEIPT_PREFIX: &str = "share:";

/// Returns the record key of a job. Jobs with even numbers have none, so they are not ordered.
pub fn key_of(job: u64) -> Option<u64> {
    (job % 2 == 1).then_some(job % KEYS)
}

/// The place of a record in the queue's topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The partition of the record.
    pub partition: u32,
    /// The offset of the record.
    pub offset: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of partition {}", self.offset, self.partition)
    }
}

/// One delivery of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Delivery {
    /// The place of the record.
    pub at: Position,
    /// The number in the record's value, or 0 if the value is not that of a job.
    pub job: u64,
    /// The delivery count.
    pub count: u16,
    /// The receipt, which identifies the delivery.
    pub receipt: String,
}

impl Delivery {
    /// Returns whether a Kafka share consumer got the delivery.
    pub(crate) fn is_shared(&self) -> bool {
        self.receipt.starts_with(SHARE_RECEIPT_PREFIX)
    }
}

/// What a worker does with a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Finishes the record.
    Acknowledge,
    /// Returns the record for another delivery.
    Release,
    /// Makes the record dead.
    Reject,
    /// Extends the lock to [`LONG_LOCK_MS`].
    Extend,
}

impl Action {
    /// Returns the name of the action in the HTTP API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Acknowledge => "ack",
            Self::Release => "release",
            Self::Reject => "reject",
            Self::Extend => "extend",
        }
    }
}

/// A record of the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The place of the record that died.
    pub at: Position,
    /// The job, unless the topic's size limit left no room for the value.
    pub job: Option<u64>,
    /// The number of deliveries.
    pub count: u16,
}

/// The state of the queue after the harness has acknowledged everything that it could receive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalState {
    /// The state in each partition.
    pub partitions: Vec<QueuePartitionView>,
    /// The contents of the dead-letter topic, which were read after `partitions`.
    pub dead_letters: Vec<DeadLetter>,
}

/// A step of a queue's client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum QueueStep {
    /// An append was acknowledged. It maps each job to its place.
    Produced(BTreeMap<u64, Position>),
    /// The worker with this number is about to send a receive. It has one in flight at a time.
    Receiving(u32),
    /// The worker's latest receive returned these records.
    Received(u32, Vec<Delivery>),
    /// A worker is about to send a decision.
    Settling(Action, Delivery),
    /// A decision got its result.
    Settled(Action, Delivery, ReceiptStatus),
    /// A client is about to trim a partition up to this place.
    Trimming(Position),
    /// At some time in the history, a simulated wall clock was shifted by up to this many
    /// milliseconds.
    ClockShifted(u64),
    /// The harness drained the queue.
    Final(FinalState),
}

/// A fact about schedules, cancellations, uncounted releases or redrives. A note is a line of its
/// own kind, which only the index reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum QueueNote {
    /// A producer is about to append a job with a delivery time, in milliseconds since the Unix
    /// epoch.
    Scheduling { job: u64, due_ms: i64 },
    /// A worker had received these records when the harness's wall clock showed this time.
    Arrived { records: Vec<Position>, wall_ms: i64 },
    /// The releases of this delivery do not count it.
    Uncounting(Delivery),
    /// A client is about to redrive one record.
    Redriving(Position),
    /// A redrive found the record dead.
    Redriven(Position),
    /// A client is about to cancel a scheduled job, which it tries only once.
    Cancelling(Position),
    /// The queue has confirmed the cancellation.
    Cancelled(Position),
    /// The queue has responded that the job is not cancelled.
    NotCancelled(Position),
}
