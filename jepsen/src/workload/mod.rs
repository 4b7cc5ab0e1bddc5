//! The client workloads that run while faults are injected.

mod actor;
mod admin_worker;
mod consumer;
mod growth;
mod keys;
mod load;
mod pace;
mod producer;
mod queues;
mod schemas;
mod tiering;
mod transactions;
mod writer;

use std::collections::BTreeSet;
use std::fmt;

pub(crate) use keys::{create_key_topic, read_keys};
pub use load::Load;
pub(crate) use pace::seeded_rng;
pub use queues::{QueueClient, create_queue, drain_queue};
pub use schemas::resolve_schemas;
pub use tiering::enable_tiering;
pub(crate) use transactions::{FETCH_BYTES, FINAL_RNG_STREAM, read_final_state};
pub use transactions::{
    create_transaction_topics, read_transaction_topics, reread_transaction_topics,
};

pub(crate) use writer::with_state;

use crate::history::{Header, RetentionMode, SubscribedBy};
use admin_worker::AdminWorker;
use consumer::Consumer;
use writer::Writer;

/// The group of the `group` workload that uses coordinator-side assignment.
const GROUP: &str = "jepsen";
/// The group whose members use the Kafka protocol and client-side assignment.
pub const KAFKA_GROUP: &str = "jepsen-kafka";
/// All groups of the workload.
pub const GROUPS: [&str; 2] = [GROUP, KAFKA_GROUP];

/// The number of record keys in the compacted workload. It is small enough that most records are
/// compacted away, and large enough that some survive for long.
const RECORD_KEYS: u64 = 40;

/// The workload that the clients run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Clients append and read records.
    #[default]
    Log,
    /// Clients append with sequence numbers, retry appends whose outcome is unknown, and read.
    Idempotent,
    /// Half of the clients append and read, and the others are consumer group members.
    Group,
    /// Clients append records with a small set of keys to a compacted topic, and read.
    Compacted,
    /// Most clients append and read. The others create and delete topics, trim logs and change
    /// retention.
    Topics,
    /// Clients append and read. Additional clients write, copy and read transactions on two topics
    /// of their own.
    Transactions,
    /// Clients append and read. Additional clients fill a queue on a topic of their own, and work
    /// on its records.
    Queues,
    /// Clients append and read. Additional clients register, delete and look up schemas.
    Schemas,
    /// Clients append and read. Additional clients read and conditionally write a few keys of a
    /// topic of their own.
    Keys,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Log => "log",
            Self::Idempotent => "idempotent",
            Self::Group => "group",
            Self::Compacted => "compacted",
            Self::Topics => "topics",
            Self::Transactions => "transactions",
            Self::Queues => "queues",
            Self::Schemas => "schemas",
            Self::Keys => "keys",
        })
    }
}

impl Workload {
    /// Returns the number of distinct record keys per partition, if the topic is compacted.
    pub fn record_keys(self) -> Option<u64> {
        (self == Self::Compacted).then_some(RECORD_KEYS)
    }

    /// Returns the consumer groups that the workload uses.
    pub fn groups(self) -> &'static [&'static str] {
        if self == Self::Group { &GROUPS } else { &[] }
    }

    /// Records the workload in a history header, with the settings that the checks need for it.
    pub fn describe(self, header: &mut Header) {
        header.workload = self.to_string();
        header.compacted = self.record_keys();
        header.kept = match self {
            // Retention or compaction deletes records in these workloads.
            Self::Topics | Self::Compacted => RetentionMode::Limited,
            Self::Log
            | Self::Idempotent
            | Self::Group
            | Self::Transactions
            | Self::Queues
            | Self::Schemas
            | Self::Keys => RetentionMode::UntilTrimmed,
        };
        if self == Self::Group {
            header.subscribed_by = SubscribedBy::Subscribe;
            header.eager_groups = BTreeSet::from([KAFKA_GROUP.to_owned()]);
        }
    }
}

/// The parameters of the client load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadConfig {
    /// The workload that the clients run.
    pub workload: Workload,
    /// The number of concurrent clients.
    pub clients: u32,
    /// The maximum number of operations per second across all clients.
    pub rate: u32,
    /// The seed for all random choices.
    pub seed: u64,
}
