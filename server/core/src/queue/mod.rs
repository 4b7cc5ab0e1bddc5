//! Work queues: the state of each record of a partition, for workers that share the partition.
//!
//! ```text
//!   unread ──▶ waiting ──receive──▶ locked ──acknowledge──▶ finished
//!                ▲  ▲                │  │
//!                │  └─release, expiry┘  └─reject, last delivery──▶ dying ──dead letter──▶ dead
//!                └──────────────────────────────redrive──────────────────────────────────────┘
//!
//!   settings   ── the settings of a queue
//!   progress   ── the replicated state, which is part of the partition's state machine
//!   schedule   ── the records that wait for the `delivery_time` in their header
//!   jobs       ── the scheduled records that were cancelled or hastened
//!   parked     ── the copies of jobs that wait longer than the log keeps their records
//!   transfer   ── the progress as backups and mirrors carry it
//!   dispatcher ── the leader's working copy, which makes all decisions
//!   receipt    ── the token with which an HTTP worker refers to a delivery
//! ```
//!
//! The leader changes its working copy and replicates the results. It responds to a receive or an
//! acknowledgement only once they are committed, so a new leader knows every delivery that a worker
//! has seen. No module here uses a clock, the disk or the network.

mod delivery_time;
mod dispatcher;
#[cfg(test)]
mod dispatcher_tests;
#[cfg(test)]
mod job_tests;
mod jobs;
mod parked;
#[cfg(test)]
mod parked_tests;
mod progress;
mod receipt;
mod schedule;
mod settings;
mod transfer;

pub use delivery_time::{DeliveryTimeBounds, SCHEDULE_MS_MAX, delivery_time};
pub use dispatcher::{Arrival, Dispatcher, DyingRecord, Horizon, Next};
pub use dispatcher::{Candidate, PARKED_BYTES_MAX, ParkedCount, Source};
pub use dispatcher::{DEAD_RANGES_MAX, Disposition, RecordProgress, RecordState};
pub use jobs::Mark;
pub use progress::{CopySource, Progress, QueueCommand};
pub(crate) use progress::{Extensions, JobsByCursor, ParkedByCursor, QueuesCheckpoint};
pub use progress::{Holder, PartitionQueues};
pub use receipt::DeliveryReceipt;
pub use schedule::{SCHEDULE_BYTES_MAX, Slot};
pub use settings::{
    DELAY_MS_MAX, InitialOffset, LOCK_MS, QUEUE_SETTINGS, QueueSetting, QueueSettings,
    SettingChanges, SettingType, UNFINISHED_MAX, names,
};
pub use transfer::TRANSFER_BYTES_MAX;
