//! The steps of the `keys` workload. A request has an id, which is also the value that it writes.
//! A key is a small number, and its version is the offset of its newest record.

use serde::{Deserialize, Serialize};

/// The state of a key on which a write depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The newest record has this offset, which an earlier read has returned.
    Version(u64),
    /// The key has a value.
    Present,
    /// The key has no record, or a tombstone.
    Absent,
}

/// One record of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyWrite {
    /// The key of the record.
    pub key: u8,
    /// Whether the record is a tombstone. A tombstone has no id, so its condition is always a
    /// version, which identifies it as the successor of that record.
    pub deletes: bool,
    /// The condition of the write, if it has one.
    pub condition: Option<Condition>,
}

/// A request, including its retries under one idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyRequest {
    /// Reads the value of a key, linearizably.
    Get(u8),
    /// Reads the newest records of a key.
    List(u8),
    /// Writes one record, or records with different keys in a transaction.
    Write(Vec<KeyWrite>),
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyAnswer {
    /// The offset and the value of the key's newest record.
    Found(u64, u64),
    /// The key has no value.
    Missing,
    /// The offset and the value of each record. A tombstone has no value.
    Listed(Vec<(u64, Option<u64>)>),
    /// The write is committed. It has one offset per record, or none if they are unknown.
    Written(Vec<u64>),
    /// A condition did not hold, so the write had no effect and never will.
    Conflict,
    /// The request had no effect and never will.
    Failed(String),
    /// The write may take effect at any time.
    Unknown(String),
}

/// A step of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyStep {
    /// The request with this id is about to be sent.
    Began(u64, KeyRequest),
    /// The request with this id has ended.
    Ended(u64, KeyRequest, KeyAnswer),
    /// Every node has served a read of every key, after the last write.
    Final,
}

/// The counts of the results that a run needs for a verdict.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyCoverage {
    reads: u64,
    conditional_writes: u64,
    conflicts: u64,
    transactions: u64,
}

impl KeyWrite {
    /// Returns the offset of the record that this one must follow, if its condition names one.
    pub(crate) fn version(self) -> Option<u64> {
        if let Some(Condition::Version(offset)) = self.condition { Some(offset) } else { None }
    }
}

impl KeyRequest {
    /// Returns the records that the request writes.
    pub(crate) fn writes(&self) -> &[KeyWrite] {
        match self {
            Self::Get(_) | Self::List(_) => &[],
            Self::Write(writes) => writes,
        }
    }
}

impl KeyCoverage {
    pub(crate) fn add(&mut self, step: &KeyStep) {
        let KeyStep::Ended(_, request, answer) = step else { return };
        match (answer, request.writes()) {
            (KeyAnswer::Found(..), _) => self.reads += 1,
            (KeyAnswer::Conflict, _) => self.conflicts += 1,
            (KeyAnswer::Written(_), [write]) => {
                self.conditional_writes += u64::from(write.condition.is_some());
            }
            (KeyAnswer::Written(_), _) => self.transactions += 1,
            _ => {}
        }
    }

    /// Describes the first count that is too low for a verdict, if there is one.
    pub(crate) fn shortfall(&self) -> Option<String> {
        let goals = [
            ("reads of keys found a value", self.reads, 200),
            ("conditional writes succeeded", self.conditional_writes, 50),
            ("writes met a conflict", self.conflicts, 20),
            ("conditional transactions committed", self.transactions, 10),
        ];
        let (what, count, min) = goals.into_iter().find(|(_, count, min)| count < min)?;
        Some(format!("only {count} {what}; a verdict needs {min}"))
    }
}
