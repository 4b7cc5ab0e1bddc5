//! The operation of an event, stored in the JSON fields `f` and `v`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keys::KeyStep;
use super::queue::QueueStep;
use super::schema::SchemaStep;
use super::transaction::Step;
use super::{Commit, Committed, Fault, GroupView, Key, Membership, Micro, Replica, State};

/// A topic that is created, deleted or described.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The name of the topic.
    pub topic: String,
    /// Whether the topic exists, in the completion of `describe-topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// A topic's setting that is written or read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The topic that the setting belongs to.
    pub topic: String,
    /// The name of the setting.
    pub name: String,
    /// The value, or `None` in the invocation of a read or if the setting is unset.
    #[serde(default)]
    pub value: Option<u64>,
}

/// An operation. Each variant's comment starts with its name in the `f` field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// `assign`: read these partitions from now on.
    Assign(Vec<Key>),
    /// `subscribe`: subscribe to the topics that contain these partitions.
    Subscribe(Vec<Key>),
    /// `send`: only sends.
    Send(Vec<Micro>),
    /// `poll`: only polls.
    Poll(Vec<Micro>),
    /// `txn`: sends and polls in one operation.
    Txn(Vec<Micro>),
    /// `crash`: the client terminates abruptly and is replaced.
    Crash,
    /// `debug-topic-partitions`: an administrative query that is only logged.
    DebugTopicPartitions(Vec<Key>),
    /// `latest`: read the end offset of each log, confirming leadership.
    Latest(BTreeMap<Key, u64>),
    /// `trim`: delete the records below these offsets.
    Trim(BTreeMap<Key, u64>),
    /// `join`
    Join(Membership),
    /// `heartbeat`
    Heartbeat(Membership),
    /// `leave`
    Leave(Membership),
    /// `describe-group`
    DescribeGroup(GroupView),
    /// `commit`
    Commit(Commit),
    /// `committed`
    Committed(Committed),
    /// `create-topic`
    CreateTopic(Topic),
    /// `delete-topic`
    DeleteTopic(Topic),
    /// `describe-topic`
    DescribeTopic(Topic),
    /// `set-config`
    SetConfig(Setting),
    /// `get-config`
    GetConfig(Setting),
    /// `final-read`: the records that a replica serves at the end of the run.
    FinalRead(Replica),
    /// `replica-dump`: the records on a replica's disk at the end of the run.
    ReplicaDump(Replica),
    /// Any `f` of the process `nemesis`.
    Fault(Fault),
    /// `state` of the process `observer`.
    State(State),
    /// `transaction` of the process `observer`: a step of the `transactions` workload.
    Transaction(Step),
    /// `queue` of the process `observer`: a step of the `queues` workload.
    Queue(QueueStep),
    /// `schema` of the process `observer`: a step of the `schemas` workload.
    Schema(SchemaStep),
    /// `keys` of the process `observer`: a step of the `keys` workload.
    Keys(KeyStep),
}

impl Operation {
    /// Returns the name of the operation in the history.
    pub fn name(&self) -> &str {
        match self {
            Operation::Assign(_) => "assign",
            Operation::Subscribe(_) => "subscribe",
            Operation::Send(_) => "send",
            Operation::Poll(_) => "poll",
            Operation::Txn(_) => "txn",
            Operation::Crash => "crash",
            Operation::DebugTopicPartitions(_) => "debug-topic-partitions",
            Operation::Latest(_) => "latest",
            Operation::Trim(_) => "trim",
            Operation::Join(_) => "join",
            Operation::Heartbeat(_) => "heartbeat",
            Operation::Leave(_) => "leave",
            Operation::DescribeGroup(_) => "describe-group",
            Operation::Commit(_) => "commit",
            Operation::Committed(_) => "committed",
            Operation::CreateTopic(_) => "create-topic",
            Operation::DeleteTopic(_) => "delete-topic",
            Operation::DescribeTopic(_) => "describe-topic",
            Operation::SetConfig(_) => "set-config",
            Operation::GetConfig(_) => "get-config",
            Operation::FinalRead(_) => "final-read",
            Operation::ReplicaDump(_) => "replica-dump",
            Operation::Fault(fault) => &fault.name,
            Operation::State(_) => "state",
            Operation::Transaction(_) => "transaction",
            Operation::Queue(_) => "queue",
            Operation::Schema(_) => "schema",
            Operation::Keys(_) => "keys",
        }
    }

    /// Returns the micro-operations of a send, poll or transaction.
    pub fn micros(&self) -> Option<&[Micro]> {
        if let Operation::Send(micros) | Operation::Poll(micros) | Operation::Txn(micros) = self {
            Some(micros)
        } else {
            None
        }
    }
}
