//! The events of a history. Each is one line, and records the invocation or the completion of an
//! operation.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{InvalidRecord, Key, Operation};

/// The originator of an event. A client process has at most one operation in flight, and is never
/// reused after `info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client, with its process number.
    Client(u32),
    /// The fault injector.
    Nemesis,
    /// The observer, which only monitors the cluster.
    Observer,
}

/// The type of an event, stored in the JSON field `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The operation was invoked.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect and never will.
    Fail,
    /// The outcome is unknown. The operation may have taken effect, or may do so later.
    Info,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation did not take effect and never will.
    Fail,
    /// The operation may or may not have taken effect.
    Info,
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadMode {
    /// The read confirms leadership, and sees every record that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The read uses the contacted node's local state. It is only guaranteed to be monotonic on
    /// that node.
    Local,
}

/// The producer ID, epoch and sequence number of an idempotent send. In each partition, the
/// operation's records are numbered consecutively from `seq`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerStamp {
    /// The id of the producer.
    pub id: u64,
    /// The epoch of the producer.
    pub epoch: u32,
    /// The sequence number of the first record per key.
    pub seq: u64,
}

/// One attempt of an operation that may have been retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The node that received the request.
    pub node: String,
    /// The outcome of the attempt. It is never `invoke`.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The offset of the first record in each partition, if the response reported it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub bases: BTreeMap<Key, u64>,
}

/// The optional fields of an event, in addition to its operation and outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Detail {
    /// The node that responded.
    pub node: Option<String>,
    /// The term in which the node responded.
    pub term: Option<u64>,
    /// The error message, if the operation did not succeed.
    pub error: Option<String>,
    /// The consistency level of a read.
    pub mode: ReadMode,
    /// The high watermarks in the response.
    pub high_watermarks: BTreeMap<Key, u64>,
    /// The log start offsets in the response.
    pub log_starts: BTreeMap<Key, u64>,
    /// The offsets that were rejected as out of range.
    pub out_of_range: BTreeMap<Key, u64>,
    /// Set if the sends were idempotent.
    pub producer: Option<ProducerStamp>,
    /// Whether the sends to one key are one atomic batch.
    pub batch: bool,
    /// The individual attempts, if there were several or if their responses matter.
    pub attempts: Vec<Attempt>,
    /// The group a poll belongs to.
    pub group: Option<String>,
    /// The member of that group.
    pub member: Option<String>,
    /// The partitions that were revoked or assigned during the operation.
    pub rebalanced: Vec<Key>,
    /// For `assign`, whether the consumer starts at the beginning of the log.
    pub seek_to_beginning: bool,
    /// The records that were read but failed payload validation.
    pub aliens: Vec<InvalidRecord>,
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event's sequence number, which increases strictly.
    pub index: u64,
    /// Nanoseconds of a monotonic clock since the run began.
    pub time: u64,
    /// The process that recorded the event.
    pub process: Process,
    /// Whether this is an invocation, or which kind of completion.
    pub kind: Kind,
    /// The operation that this event belongs to.
    pub operation: Operation,
    /// The optional fields of the event.
    pub detail: Detail,
}

impl Kind {
    /// Returns the outcome of a completion, or `None` for an invocation.
    pub fn outcome(self) -> Option<Outcome> {
        match self {
            Kind::Invoke => None,
            Kind::Ok => Some(Outcome::Ok),
            Kind::Fail => Some(Outcome::Fail),
            Kind::Info => Some(Outcome::Info),
        }
    }

    /// Returns the name used in the history file.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(number) => number.fmt(f),
            Process::Nemesis => f.write_str("nemesis"),
            Process::Observer => f.write_str("observer"),
        }
    }
}

impl Serialize for Process {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Process::Client(number) => serializer.serialize_u32(*number),
            Process::Nemesis => serializer.serialize_str("nemesis"),
            Process::Observer => serializer.serialize_str("observer"),
        }
    }
}

struct ProcessVisitor;

impl de::Visitor<'_> for ProcessVisitor {
    type Value = Process;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a number, "nemesis" or "observer""#)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Process, E> {
        match u32::try_from(number) {
            Ok(number) => Ok(Process::Client(number)),
            Err(_) => Err(E::invalid_value(de::Unexpected::Unsigned(number), &self)),
        }
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Process, E> {
        match name {
            "nemesis" => Ok(Process::Nemesis),
            "observer" => Ok(Process::Observer),
            other => Err(E::invalid_value(de::Unexpected::Str(other), &self)),
        }
    }
}

impl<'de> Deserialize<'de> for Process {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Process, D::Error> {
        deserializer.deserialize_any(ProcessVisitor)
    }
}
