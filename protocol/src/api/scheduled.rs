//! The scheduled jobs of a queue.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The length in bytes at which the key of a listed job is cut off.
pub const JOB_KEY_BYTES_MAX: usize = 256;

/// A job that waits for its delivery time, or that is due and has not been taken for delivery.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ScheduledJob {
    /// The topic of the record.
    pub topic: String,
    /// The partition of the record.
    pub partition: u32,
    /// The offset of the record.
    pub offset: u64,
    /// The delivery time, in milliseconds since the Unix epoch.
    pub due_at: i64,
    /// The timestamp of the record, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The first 256 bytes of the key as text, with U+FFFD for bytes that are not UTF-8.
    pub key: Option<String>,
}

/// A page of scheduled jobs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ScheduledJobs {
    /// The jobs, ordered by delivery time, topic, partition and offset.
    pub jobs: Vec<ScheduledJob>,
    /// The value of `from` for the next page, or null after the last one.
    pub next: Option<String>,
    /// The id of each topic of these jobs, for the requests that name a job by its offset.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub topic_ids: BTreeMap<String, Uuid>,
}

/// The status of a job after a request to cancel it or to run it now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobStatus {
    /// The job is cancelled. No worker has received it, and none will.
    Cancelled,
    /// The job no longer waits for its delivery time.
    Ready,
    /// The queue has already taken the job for delivery. Nothing changed.
    TooLate,
    /// The record has no delivery time. Nothing changed.
    NotScheduled,
    /// The queue has no record at this offset.
    NotFound,
    /// The queue cannot remember any more changed jobs in this partition. Nothing changed.
    OverLimit,
    /// The job may or may not be changed. The request can be repeated.
    #[default]
    Unknown,
}

/// The result of cancelling one job, or of running it now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct JobResult {
    /// The topic of the record.
    pub topic: String,
    /// The partition of the record.
    pub partition: u32,
    /// The offset of the record.
    pub offset: u64,
    /// The status of the job.
    pub status: JobStatus,
}

/// The scheduled jobs that a change removes before their delivery time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct JobsAtRisk {
    /// Their number. A record counts once for each queue in which it waits.
    pub jobs: u64,
    /// False if there may be more: a partition did not respond, could not read its backlog in time
    /// or has an open transaction.
    pub is_complete: bool,
}

impl JobsAtRisk {
    /// Returns whether no job is at risk.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the result of a count that failed.
    #[doc(hidden)]
    pub const fn unknown() -> Self {
        Self { jobs: 0, is_complete: false }
    }
}

impl Default for JobsAtRisk {
    fn default() -> Self {
        Self { jobs: 0, is_complete: true }
    }
}

impl std::iter::Sum for JobsAtRisk {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |a, b| Self {
            jobs: a.jobs + b.jobs,
            is_complete: a.is_complete && b.is_complete,
        })
    }
}
