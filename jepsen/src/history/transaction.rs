//! The steps of the `transactions` workload. They have their own topics, so the checks of the main
//! topic ignore them.
//!
//! Each step is one event. A [`Key`] here is a partition of those topics: see [`INPUTS`] and
//! [`OUTPUTS`].

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Key;

/// The partitions that the producers write and the copiers read.
pub const INPUTS: [Key; 2] = [Key(0), Key(1)];
/// The partitions that the copiers write.
pub const OUTPUTS: [Key; 2] = [Key(2), Key(3)];

/// The identity of a record: its transaction, and its position among that transaction's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RecordId(pub u64, pub usize);

impl RecordId {
    /// Parses the value of a record. Any other text yields an id of transaction 0, which no client
    /// begins.
    pub fn parse(value: &str) -> Self {
        let parts = value.trim_end().split_once('.');
        let id = parts.and_then(|(id, index)| Some(Self(id.parse().ok()?, index.parse().ok()?)));
        id.unwrap_or(Self(0, 0))
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// A record that a transaction intends to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The partition of the record.
    pub key: Key,
    /// The input record that this one is a copy of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RecordId>,
}

/// The result of a read of committed records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The first offset that the read covers.
    pub from: u64,
    /// The offset after the last one that the read covers.
    pub next: u64,
    /// The records with their offsets.
    pub records: Vec<(u64, RecordId)>,
    /// The last stable offset.
    pub stable: u64,
    /// The high watermark.
    pub high_watermark: u64,
    /// The node that served the read from its local state, or `None` if the read was linearizable.
    pub node: Option<u8>,
}

/// The contents of all partitions after the clients have stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalState {
    /// The committed records of each partition.
    pub logs: BTreeMap<Key, Page>,
    /// The offset that the copier of each input partition has committed.
    pub offsets: BTreeMap<Key, u64>,
}

/// A step of a transactional client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// A transaction is about to send its first request.
    Begin {
        /// The number of the transaction, starting at 1.
        id: u64,
        /// The transactional id or the name of the HTTP client.
        client: String,
        /// The records of the transaction.
        writes: Vec<Write>,
    },
    /// The client is about to request the commit of this transaction.
    Committing(u64),
    /// The commit of this transaction was acknowledged.
    Committed(u64),
    /// This transaction must never commit: it was aborted, abandoned or fenced, or its commit was
    /// rejected.
    Aborted(u64),
    /// A client read committed records. Each client has one read in flight at a time.
    Read {
        /// The name of the client.
        client: String,
        /// The partition that was read.
        key: Key,
        /// The response.
        page: Page,
    },
    /// The harness read everything, after waiting for open transactions to end.
    Final(FinalState),
}
