//! Copies topics into a cluster and preserves their offsets. Restores and mirrors use all of this
//! module, and backups use it for reading.
//!
//! ```text
//!   remote         a cluster of Ottla
//!   log            a partition that can be read: in a cluster, or in a backup
//!   batch          splits record batches, and inserts tombstones between them
//!   lineage        compares leader epochs
//!   compare        compares records
//!   difference     compares whole logs
//!   identity       decides whether an existing topic is a copy of a source
//!   plan           computes the changes that a topic needs, without applying them
//!   tiering        chooses the tier settings of a copy
//!   session        claims topics and applies their plans
//!   partition      copies the records of one partition
//!   cut            checks what the ends of a copy mean for transactions
//!   schemas        keeps records together with their schemas
//!   offsets        reads and commits the offsets of many groups
//!   queues         reads the settings, topics and start offsets of queues
//!   queue_plan     plans and applies them
//!   cluster_state  plans and applies users, ACLs, quotas and broker settings
//! ```
//!
//! The commands keep no local state. The target's metadata records the source of each copy, and
//! copying resumes from the end offsets of the target's partitions, so a command can be killed at
//! any point.

pub(crate) mod batch;
pub mod cluster_state;
pub(crate) mod compare;
pub(crate) mod cut;
pub(crate) mod difference;
mod identity;
pub(crate) mod lineage;
pub(crate) mod log;
mod lost_deletions;
mod lost_markers;
pub(crate) mod moment;
pub(crate) mod offsets;
pub(crate) mod partition;
pub mod plan;
pub mod queue_plan;
pub(crate) mod queue_progress;
pub mod queues;
pub mod remote;
pub(crate) mod schemas;
pub(crate) mod session;
pub mod source;
pub(crate) mod tiering;
