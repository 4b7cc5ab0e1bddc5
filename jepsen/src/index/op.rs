//! One operation, both ends.

use std::ops::Range;

use crate::history::{Attempt, Key, Operation, Outcome, ProducerStamp};

/// An operation's place in [`Index::ops`](super::Index::ops): the order of completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u32);

impl OpId {
    /// The id of a place.
    pub fn at(place: usize) -> OpId {
        OpId(u32::try_from(place).expect("fewer operations than events, which are u32"))
    }

    /// The place of this id.
    pub fn place(self) -> usize {
        usize::try_from(self.0).expect("a u32 fits a usize here")
    }
}

/// What kind of operation this was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Act {
    /// The operation has sends only.
    Send,
    /// Only polls; also every part of a copy that is read at the end.
    Poll,
    /// Sends and polls.
    Txn,
    /// A manual assignment.
    Assign,
    /// The client subscribed to topics.
    Subscribe,
    /// The end of a log, asked for.
    Latest,
    /// Something said to a group.
    Group,
    /// Something done to topics, settings or a log's start.
    Metadata,
    /// Anything that no check of records looks at.
    Other,
}

impl Act {
    /// What an operation is.
    pub fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Send(_) => Act::Send,
            Operation::Poll(_) => Act::Poll,
            Operation::Txn(_) => Act::Txn,
            Operation::Assign(_) => Act::Assign,
            Operation::Subscribe(_) => Act::Subscribe,
            Operation::Latest(_) => Act::Latest,
            Operation::Join(_)
            | Operation::Heartbeat(_)
            | Operation::Leave(_)
            | Operation::DescribeGroup(_)
            | Operation::Commit(_)
            | Operation::Committed(_) => Act::Group,
            Operation::CreateTopic(_)
            | Operation::DeleteTopic(_)
            | Operation::DescribeTopic(_)
            | Operation::SetConfig(_)
            | Operation::GetConfig(_)
            | Operation::Trim(_) => Act::Metadata,
            Operation::Crash
            | Operation::DebugTopicPartitions(_)
            | Operation::FinalRead(_)
            | Operation::ReplicaDump(_)
            | Operation::Fault(_)
            | Operation::State(_) => Act::Other,
        }
    }

    /// Whether it may carry micro-operations.
    pub fn is_micro(self) -> bool {
        matches!(self, Act::Send | Act::Poll | Act::Txn)
    }
}

/// An operation, from its begin to its end.
#[derive(Clone, Debug)]
pub struct Op {
    /// The client that did it.
    pub process: u32,
    /// The kind of operation.
    pub act: Act,
    /// How it ended; one that never ended is `Info`.
    pub outcome: Outcome,
    /// The event that began it.
    pub invoked: u32,
    /// The event that ended it.
    pub completed: Option<u32>,
    /// When it began.
    pub began: u64,
    /// When it ended; when it began if it never did.
    pub ended: u64,
    /// Whether it promised no more than what the asked node knows.
    pub local: bool,
    pub(super) sends: Range<usize>,
    pub(super) readings: Range<usize>,
}

impl Op {
    /// Whether this was over before `later` began.
    pub fn precedes(&self, later: &Op) -> bool {
        self.completed.is_some_and(|completed| completed < later.invoked)
    }
}

/// One record that was sent.
#[derive(Clone, Copy, Debug)]
pub struct SentAt {
    /// The partition that was sent to or read.
    pub key: Key,
    /// CRC-32C of its bytes, if told.
    pub crc: Option<u32>,
    /// The value that was sent.
    pub value: u64,
    /// Where the broker said it went.
    pub offset: Option<u64>,
}

/// What is special about a send.
#[derive(Clone, Debug, Default)]
pub struct SendNote {
    /// It was idempotent.
    pub stamp: Option<ProducerStamp>,
    /// The records of one key are one atomic batch.
    pub batch: bool,
    /// The tries it took.
    pub attempts: Vec<Attempt>,
}

/// Which end of a log an answer told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkKind {
    /// The first offset that is not committed.
    HighWatermark,
    /// The first offset that is still there.
    LogStart,
}

/// One end of a log that came with an answer.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// With which answer.
    pub op: OpId,
    /// Of which log.
    pub key: Key,
    /// Which end of the log it is.
    pub kind: MarkKind,
    /// The offset at which that end was seen.
    pub offset: u64,
    /// From which node, if told.
    pub node: Option<u32>,
}
