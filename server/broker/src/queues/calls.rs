//! Inter-broker calls for queues.

use super::acquire::{AcquireLimits, Acquired};
use crate::routing::{Call, Lateness, Message, RetrySafety, declare_call, plain_messages};
use bytes::Bytes;
use protocol::api::{
    DeadRecord, JobStatus, JobsAtRisk, ProgressStatus, QueuePartitionView, QueueTiming,
    ReceiptStatus, ScheduledJob,
};
use protocol::batch::RecordBatch;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::queue::{CopySource, Disposition, Mark, Slot};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::time::Duration;

/// Locks records in those of `groups` that the broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Acquire {
    pub queue: String,
    pub groups: Vec<GroupId>,
    pub limits: AcquireLimits,
}

/// The records that a broker has locked, and what is left of the limits.
#[derive(Debug)]
pub struct AcquireReply {
    /// Whether the broker leads any of the partitions.
    pub is_leader: bool,
    /// Whether some of those failed.
    pub(super) has_failures: bool,
    pub(super) acquired: Vec<Acquired>,
    pub limits: AcquireLimits,
}

declare_call!(Acquire => AcquireReply, 96, NonIdempotent);

impl Message for AcquireReply {
    /// Each partition with the number of its batches.
    type Control = (Vec<(Acquired, usize)>, AcquireLimits, bool, bool);

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let mut partitions = Vec::new();
        let mut batches = Vec::new();
        for mut acquired in self.acquired {
            let count = acquired.batches.len();
            batches.append(&mut acquired.batches);
            partitions.push((acquired, count));
        }
        ((partitions, self.limits, self.is_leader, self.has_failures), batches)
    }

    fn from_parts(
        (partitions, limits, is_leader, has_failures): Self::Control,
        batches: Bytes,
    ) -> io::Result<Self> {
        let mut batches = RecordBatch::split_stored(batches).map_err(io::Error::other)?.into_iter();
        if partitions.iter().try_fold(0_usize, |sum, (_, count)| sum.checked_add(*count))
            != Some(batches.len())
        {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "wrong number of batches"));
        }
        let acquired = partitions.into_iter().map(|(mut acquired, count)| {
            acquired.batches = batches.by_ref().take(count).collect();
            acquired
        });
        Ok(Self { is_leader, has_failures, acquired: acquired.collect(), limits })
    }
}

/// Waits until one of `groups` that the broker leads may have a record. The reply is whether one
/// has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AwaitRecords {
    pub queue: String,
    pub groups: Vec<GroupId>,
    pub wait: Duration,
}

impl Call for AwaitRecords {
    type Reply = bool;
    const KIND: u8 = 97;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn wait(&self) -> Duration {
        self.wait
    }

    fn without_wait(&self) -> Option<Self> {
        Some(Self { wait: Duration::ZERO, ..self.clone() })
    }
}

/// Applies one decision to deliveries of a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Settle {
    pub queue: String,
    pub cursor: u64,
    /// The offset and the lock token of each delivery.
    pub(super) deliveries: Vec<(u64, u64)>,
    pub(super) disposition: Disposition,
}

impl Call for Settle {
    type Reply = Vec<ReceiptStatus>;
    const KIND: u8 = 98;

    /// A receipt is used up by any decision but an extension, which could shorten a later one.
    fn lateness(&self) -> Lateness<Self::Reply> {
        if matches!(self.disposition, Disposition::Extend { .. }) {
            Lateness::Ordered
        } else {
            Lateness::Harmless
        }
    }

    fn retry_safety(&self) -> RetrySafety {
        match self.disposition {
            Disposition::Acknowledge | Disposition::Extend { .. } | Disposition::Unlock => {
                RetrySafety::Idempotent
            }
            // A retry would report the lock as lost, although the first attempt took effect.
            Disposition::Release { .. }
            | Disposition::Reject { .. }
            | Disposition::Postpone { .. } => RetrySafety::NonIdempotent,
        }
    }

    /// A refusal covers only its own attempt. An earlier one may have ended the lock, or may arrive
    /// after a redrive and acknowledge the record that is dead now.
    fn qualify_reply(&self, statuses: &mut Self::Reply) {
        // Keep `LockLost` for an extension, because no attempt can restore a lost lock and the
        // worker needs to know that.
        if matches!(self.disposition, Disposition::Extend { .. }) {
            return;
        }
        for status in statuses.iter_mut().filter(|it| **it == ReceiptStatus::LockLost) {
            *status = ReceiptStatus::Unknown;
        }
    }
}

/// Queues the dead records among `offsets` of a partition again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Redrive {
    pub queue: String,
    pub offsets: Range<u64>,
}

/// Forgets the dead records among `offsets` of a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DiscardDead {
    pub queue: String,
    pub offsets: Range<u64>,
}

/// The number of records that a redrive has queued, or a discard has forgotten.
#[derive(Debug, Serialize, Deserialize)]
pub struct DeadChanged(pub u64);

declare_call!(Redrive => DeadChanged, 99, NonIdempotent);
declare_call!(DiscardDead => DeadChanged, 144, NonIdempotent);

/// Requests the state of the queue partitions that a broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetQueueDetails {
    pub queue: Option<String>,
}

/// The state of a queue in one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionDetails {
    pub(super) queue_id: u64,
    pub view: QueuePartitionView,
    pub timing: QueueTiming,
    pub progress: ProgressStatus,
}

declare_call!(GetQueueDetails => Vec<PartitionDetails>, 101, Safe);

/// Requests the first dead records from an offset of a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListDead {
    pub queue: String,
    pub from: u64,
    pub max: usize,
}

declare_call!(ListDead => Vec<DeadRecord>, 102, Safe);

/// Requests the whole progress of a queue in a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportProgress {
    pub queue: String,
}

/// An encoded progress.
#[derive(Debug, Serialize, Deserialize)]
pub struct Exported(#[serde(with = "serde_bytes")] pub Vec<u8>);

declare_call!(ExportProgress => Exported, 103, Safe);

/// Replaces the progress of a queue in a partition with that of another cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImportProgress {
    pub queue: String,
    pub source: CopySource,
    /// Whether the work of this cluster's workers may be undone.
    pub(super) rewinds: bool,
    #[serde(with = "serde_bytes")]
    pub progress: Vec<u8>,
}

impl Call for ImportProgress {
    type Reply = ();
    const KIND: u8 = 104;

    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Once(())
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }
}

/// Requests the first waiting jobs of a partition from a slot on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListJobs {
    pub queue: String,
    pub key: Option<Vec<u8>>,
    pub from: Option<Slot>,
    pub max: usize,
}

declare_call!(ListJobs => Vec<ScheduledJob>, 106, Safe);

/// Cancels or hastens jobs of a partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MarkJobs {
    pub queue: String,
    pub offsets: BTreeSet<u64>,
    pub mark: Mark,
}

declare_call!(MarkJobs => BTreeMap<u64, JobStatus>, 107, Idempotent);

/// Counts the jobs of a partition that are removed before their time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CountAtRisk {
    pub queue: String,
    pub removal: Removal,
}

/// What removes records from a queue.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Removal {
    /// A trim or a reset to this offset.
    Below(u64),
    Retention {
        ms: Option<u64>,
        bytes: Option<u64>,
    },
}

impl Removal {
    /// Returns whether parked jobs go too. They outlast a trim and a size limit.
    pub const fn removes_parked(self) -> bool {
        matches!(self, Self::Below(u64::MAX) | Self::Retention { ms: Some(_), .. })
    }
}

declare_call!(CountAtRisk => JobsAtRisk, 108, Safe);

/// Requests the schedules of one queue, or of all, in the partitions that the broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetSchedules {
    pub queue: Option<String>,
    pub(super) counts_risks: bool,
}

/// The schedule of a queue in one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ScheduleStatus {
    pub queue: String,
    pub topic: String,
    pub(super) next_due_ms: Option<i64>,
    /// The number of jobs that retention is about to remove, if it was requested.
    pub(super) at_risk: u64,
}

declare_call!(GetSchedules => Vec<ScheduleStatus>, 109, Safe);

plain_messages!(ListJobs, MarkJobs, BTreeMap<u64, JobStatus>, CountAtRisk, JobsAtRisk, GetSchedules, GetQueueDetails, ListDead, ExportProgress, Exported, ImportProgress, Acquire, AwaitRecords, Settle, Redrive, DiscardDead, DeadChanged);
