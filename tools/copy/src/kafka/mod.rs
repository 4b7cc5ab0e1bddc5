//! A cluster that is read over the Kafka protocol, as the source of a mirror. No request changes
//! it.
//!
//! ```text
//!   cluster       finds the brokers, and retries requests
//!   layout        the brokers, topics and leaders that `Metadata` reports
//!   codes         turns error codes into errors
//!   inventory     the offsets and settings of all topics
//!   settings      translates topic and group settings
//!   log           reads one partition
//!   epochs        derives its leader epochs
//!   batches       reduces a fetch response to its committed batches
//!   groups        the offsets of consumer groups
//!   members       the groups that are consuming
//!   share_groups  share groups, as queues
//!   producers     the producers of a partition
//!   access        ACLs, quotas and users
//!   principals    the names of certificate users
//!   sizes         the disk space of topics
//!   visibility    whether a topic or group is hidden from the user
//! ```

mod access;
mod batches;
mod cluster;
mod codes;
mod epochs;
mod groups;
mod inventory;
mod layout;
mod log;
mod members;
mod principals;
mod producers;
mod settings;
mod share_groups;
mod sizes;
mod visibility;

pub use cluster::KafkaCluster;
pub(crate) use codes::{denied, is_denied};
pub(crate) use groups::{GroupKind, GroupOffsets, PendingCommits};
pub(crate) use inventory::Bound;
pub(crate) use layout::is_kafka_cluster;
pub(crate) use log::KafkaLog;
pub(crate) use settings::tombstones_kept;
