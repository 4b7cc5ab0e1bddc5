//! An indexed operation, which combines an invocation and its completion.

use std::ops::Range;

use crate::history::{Attempt, Key, Operation, Outcome, ProducerStamp};

/// An operation's index in [`Index::ops`](super::Index::ops), which is in completion order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u32);

impl OpId {
    /// Returns the ID for an index into `Index::ops`.
    pub fn from_index(index: usize) -> OpId {
        OpId(u32::try_from(index).expect("fewer operations than events, which are u32"))
    }

    /// Returns this ID as an index into `Index::ops`.
    pub fn index(self) -> usize {
        usize::try_from(self.0).expect("a u32 fits a usize here")
    }
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OpKind {
    /// The operation has sends only.
    Send,
    /// The operation has polls only. Each part of a final read also counts as a poll.
    Poll,
    /// Sends and polls.
    Txn,
    /// A manual assignment.
    Assign,
    /// The client subscribed to topics.
    Subscribe,
    /// A query for the end offset of a log.
    Latest,
    /// A consumer group request.
    Group,
    /// An operation on a topic, a setting or a log start offset.
    Metadata,
    /// An operation that the record checks ignore.
    Other,
}

impl OpKind {
    /// Returns the kind of `operation`.
    pub fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Send(_) => OpKind::Send,
            Operation::Poll(_) => OpKind::Poll,
            Operation::Txn(_) => OpKind::Txn,
            Operation::Assign(_) => OpKind::Assign,
            Operation::Subscribe(_) => OpKind::Subscribe,
            Operation::Latest(_) => OpKind::Latest,
            Operation::Join(_)
            | Operation::Heartbeat(_)
            | Operation::Leave(_)
            | Operation::DescribeGroup(_)
            | Operation::Commit(_)
            | Operation::Committed(_) => OpKind::Group,
            Operation::CreateTopic(_)
            | Operation::DeleteTopic(_)
            | Operation::DescribeTopic(_)
            | Operation::SetConfig(_)
            | Operation::GetConfig(_)
            | Operation::Trim(_) => OpKind::Metadata,
            Operation::Crash
            | Operation::DebugTopicPartitions(_)
            | Operation::FinalRead(_)
            | Operation::ReplicaDump(_)
            | Operation::Fault(_)
            | Operation::State(_)
            | Operation::Transaction(_)
            | Operation::Queue(_)
            | Operation::Schema(_)
            | Operation::Keys(_) => OpKind::Other,
        }
    }

    /// Returns whether this kind of operation contains micro-operations.
    pub fn is_micro(self) -> bool {
        matches!(self, OpKind::Send | OpKind::Poll | OpKind::Txn)
    }
}

/// An operation, from its invocation to its completion.
#[derive(Clone, Debug)]
pub struct Op {
    /// The client process that performed the operation.
    pub process: u32,
    /// The kind of operation.
    pub act: OpKind,
    /// The outcome, which is `Info` if the operation never completed.
    pub outcome: Outcome,
    /// The index of the invocation event.
    pub invoked: u32,
    /// The index of the completion event.
    pub completed: Option<u32>,
    /// The time of the invocation, in nanoseconds.
    pub began: u64,
    /// The time of the completion in nanoseconds, or of the invocation if the operation never
    /// completed.
    pub ended: u64,
    /// Whether this is a local read, which reflects only the contacted node's state.
    pub local: bool,
    pub(super) sends: Range<usize>,
    pub(super) readings: Range<usize>,
}

impl Op {
    /// Returns whether this operation completed before `later` began.
    pub fn precedes(&self, later: &Op) -> bool {
        self.completed.is_some_and(|completed| completed < later.invoked)
    }
}

/// One record that was sent.
#[derive(Clone, Copy, Debug)]
pub struct IndexedSend {
    /// The partition that the record was sent to.
    pub key: Key,
    /// The CRC-32C of the record's bytes, if it was recorded.
    pub crc: Option<u32>,
    /// The value that was sent.
    pub value: u64,
    /// The offset that the broker reported.
    pub offset: Option<u64>,
}

/// The optional details of a send.
#[derive(Clone, Debug, Default)]
pub struct SendDetail {
    /// The producer ID, epoch and sequence number, if the send was idempotent.
    pub stamp: Option<ProducerStamp>,
    /// Whether the records for each partition form one atomic batch.
    pub batch: bool,
    /// The individual attempts of the send.
    pub attempts: Vec<Attempt>,
}

/// The end of a log that a response reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkKind {
    /// The high watermark, which is the first uncommitted offset.
    HighWatermark,
    /// The log start offset.
    LogStart,
}

/// A high watermark or log start offset that a response reported.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// The operation that received the response.
    pub op: OpId,
    /// The key of the partition.
    pub key: Key,
    /// Which end of the log it is.
    pub kind: MarkKind,
    /// The offset at which that end was seen.
    pub offset: u64,
    /// The node that responded, if it was recorded.
    pub node: Option<u32>,
}
