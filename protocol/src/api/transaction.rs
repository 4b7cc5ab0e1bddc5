//! Transactions: the result of an atomic write, and the state of transactional ids.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// The records of transactions that a read returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// Skips the records of aborted transactions, and stops at the first record of an open one.
    #[default]
    Committed,
    /// Also returns the records of open and aborted transactions.
    Uncommitted,
}

impl Isolation {
    /// Returns the value of the `isolation` parameter.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Uncommitted => "uncommitted",
        }
    }
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Isolation {
    type Err = String;

    /// Also accepts the values of Kafka's `isolation.level`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "committed" | "read_committed" => Ok(Self::Committed),
            "uncommitted" | "read_uncommitted" => Ok(Self::Uncommitted),
            _ => Err("expected committed or uncommitted".to_owned()),
        }
    }
}

/// A committed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TransactionReceipt {
    /// Whether an earlier request with the same `Idempotency-Key` committed the transaction.
    pub duplicate: bool,
    /// The batches that the transaction appended. The records of a partition keep the order of the
    /// request. The list is null for a duplicate whose offsets the cluster no longer remembers.
    pub batches: Option<Vec<AppendedBatch>>,
}

impl TransactionReceipt {
    /// Creates a receipt.
    pub fn new(duplicate: bool, batches: Option<Vec<AppendedBatch>>) -> Self {
        Self { duplicate, batches }
    }
}

/// Records of a transaction that have consecutive offsets in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AppendedBatch {
    /// The topic of the records.
    pub topic: String,
    /// The partition of the records.
    pub partition: u32,
    /// The offset of the first record.
    pub offset: u64,
    /// The number of records.
    pub records: u32,
}

/// The state of the latest transaction of a transactional id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum TransactionState {
    /// The producer has not begun a transaction.
    Empty,
    /// The producer can add records and offsets.
    Open,
    /// The transaction is committed, and its markers are being written.
    Committing,
    /// The transaction is aborted, and its markers are being written.
    Aborting,
    /// The transaction is committed in all its partitions.
    Committed,
    /// The transaction is aborted in all its partitions.
    Aborted,
}

impl TransactionState {
    /// All states.
    pub const ALL: [Self; 6] =
        [Self::Empty, Self::Open, Self::Committing, Self::Aborting, Self::Committed, Self::Aborted];

    /// Returns the name of the state in the HTTP API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Open => "open",
            Self::Committing => "committing",
            Self::Aborting => "aborting",
            Self::Committed => "committed",
            Self::Aborted => "aborted",
        }
    }

    /// Returns the name of the state in the Kafka protocol.
    pub const fn kafka_name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Open => "Ongoing",
            Self::Committing => "PrepareCommit",
            Self::Aborting => "PrepareAbort",
            Self::Committed => "CompleteCommit",
            Self::Aborted => "CompleteAbort",
        }
    }

    /// Returns whether a transaction in this state can hold consumers back.
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Open | Self::Committing | Self::Aborting)
    }
}

impl fmt::Display for TransactionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for TransactionState {
    type Err = String;

    /// Also accepts Kafka's names, and ignores case.
    fn from_str(text: &str) -> Result<Self, String> {
        let is_named = |state: &Self| {
            [state.as_str(), state.kafka_name()].iter().any(|name| name.eq_ignore_ascii_case(text))
        };
        let expected = || format!("expected one of {}", Self::ALL.map(Self::as_str).join(", "));
        Self::ALL.into_iter().find(is_named).ok_or_else(expected)
    }
}

/// A transactional id and its latest transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionSummary {
    /// The transactional id. Ids that begin with `__http-` carry the requests to
    /// `POST /v1/transactions`.
    pub transactional_id: String,
    /// The state of the latest transaction.
    pub state: TransactionState,
    /// The producer id, as a decimal string because it exceeds the integers of JavaScript.
    pub producer_id: String,
    /// The current epoch of the producer.
    pub producer_epoch: i16,
    /// How long a transaction may stay open before it is aborted, in milliseconds.
    pub timeout_ms: u32,
    /// When the active transaction began, in milliseconds since the Unix epoch. Null if none is
    /// active.
    pub started_at_ms: Option<i64>,
    /// The age of the active transaction in milliseconds, by the cluster's clock. Null if none is
    /// active.
    pub age_ms: Option<u64>,
    /// When the id was last used, in milliseconds since the Unix epoch.
    pub updated_at_ms: i64,
    /// The broker that coordinates the id.
    pub coordinator: u64,
}

/// One page of transactional ids, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionPage {
    /// The ids of this page. It can have fewer than `limit` although more follow.
    pub transactions: Vec<TransactionSummary>,
    /// The value of `after` for the next page, or null on the last page.
    pub next: Option<String>,
}

/// A transactional id with the participants of its active transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionView {
    /// The id and the state of its latest transaction.
    #[serde(flatten)]
    pub summary: TransactionSummary,
    /// The partitions of the active transaction.
    pub partitions: Vec<TransactionPartition>,
    /// Whether the active transaction includes offsets of consumer groups.
    pub has_offsets: bool,
}

/// A partition of an active transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionPartition {
    /// The name of the topic.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
}

/// A partition in which an open transaction hides records from committed reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HeldPartition {
    /// The name of the topic.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The first hidden offset.
    pub last_stable_offset: u64,
    /// The offset after the last hidden one.
    pub high_watermark: u64,
    /// The id of the oldest open transaction. Null if the caller may not describe it.
    pub transactional_id: Option<String>,
    /// Whether the cause is a transaction that a mirror or a restore has not copied completely.
    pub is_unfinished_copy: bool,
}

impl HeldPartition {
    /// Describes a partition whose `offsets` are hidden by an unknown transaction.
    pub fn new(topic: String, partition: u32, offsets: Range<u64>) -> Self {
        Self {
            topic,
            partition,
            last_stable_offset: offsets.start,
            high_watermark: offsets.end,
            transactional_id: None,
            is_unfinished_copy: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_and_isolation_levels_parse_from_their_own_and_kafkas_names() {
        for state in TransactionState::ALL {
            assert_eq!(state.as_str().parse(), Ok(state));
            assert_eq!(state.kafka_name().parse(), Ok(state));
        }
        assert!("dead".parse::<TransactionState>().unwrap_err().contains("open, committing"));
        assert_eq!("read_uncommitted".parse(), Ok(Isolation::Uncommitted));
        assert_eq!("committed".parse(), Ok(Isolation::Committed));
    }
}
