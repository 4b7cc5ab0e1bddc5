//! The replicated commands of transactions, and their results.

use crate::error::Error;
use crate::idempotency_archive::ArchiveCommand;
use crate::transaction::{ProducerEpoch, Protocol, TransactionalId};
use protocol::api::AppendedBatch;
use protocol::batch::Decision;
use raft::GroupId;
use serde::{Deserialize, Serialize};

/// A change to the transactions of a coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionCommand {
    /// The serials whose markers are all committed. They are completed before the action, even if
    /// it is rejected.
    pub completed: Vec<(TransactionalId, u64)>,
    /// The cluster's time in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// An unused producer id, in case the action creates a transactional id or exhausts its epochs.
    pub spare_id: i64,
    /// The change to make.
    pub action: Action,
}

/// The action of a command. Logs store the variant index, so new variants must be added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Only records the completed transactions.
    Complete,
    /// Gives the id a new epoch, and aborts its open transaction.
    Init {
        /// The transactional id, which is created if it does not exist.
        id: TransactionalId,
        /// How long the producer's transactions may stay open.
        timeout_ms: u32,
        /// The epoch that the producer has, if it is recovering rather than starting.
        current: Option<ProducerEpoch>,
    },
    /// Adds participants to the open transaction, and begins one if there is none.
    Add {
        /// The transactional id.
        id: TransactionalId,
        /// The epoch that the producer has.
        producer: ProducerEpoch,
        /// The partitions, and the coordinators of consumer groups.
        participants: Vec<GroupId>,
    },
    /// Decides the open transaction at the request of its producer.
    End {
        /// The transactional id.
        id: TransactionalId,
        /// The epoch that the producer has.
        producer: ProducerEpoch,
        /// The producer's decision.
        decision: Decision,
        /// The protocol version, which determines whether the epoch is raised.
        protocol: Protocol,
        /// The transaction that was open when the request arrived. No other one is ended.
        serial: Option<u64>,
    },
    /// Aborts a transaction if it is still open, and fences its epoch.
    Abort {
        /// The transactional id.
        id: TransactionalId,
        /// The transaction to abort.
        serial: u64,
        /// The reason for the abort.
        cause: AbortCause,
    },
    /// Removes the ids that have no active transaction and were last used before a time.
    Expire {
        /// The time in milliseconds since the Unix epoch.
        idle_before_ms: i64,
    },
    /// Begins the transaction of an HTTP request under an internal id.
    BeginRequest(BeginRequest),
    /// Commits the transaction of an HTTP request.
    CommitRequest(CommitRequest),
    /// Changes the archive of idempotency keys. Requires feature level 8.
    Archive(ArchiveCommand<IdempotencyKey>),
}

/// The reason why a transaction was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AbortCause {
    /// Its producer requested the abort.
    Producer,
    /// It stayed open for longer than its timeout.
    Timeout,
    /// An operator requested the abort.
    Operator,
    /// A new producer took over the transactional id, or a retry took over the request.
    Fencing,
}

/// The identity of an HTTP request that has an `Idempotency-Key`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The hash of the principal and the key.
    pub key: u128,
    /// The hash of the body, which detects a key that is used for another request.
    pub fingerprint: u64,
}

/// The start of an HTTP request's transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginRequest {
    /// The number of this coordinator, which is part of its internal ids.
    pub coordinator: usize,
    /// A random number that identifies this attempt if the command is repeated.
    pub attempt: u64,
    /// The identity of the request across attempts.
    pub key: Option<IdempotencyKey>,
    /// How long the transaction may stay open.
    pub timeout_ms: u32,
    /// All participants of the transaction.
    pub participants: Vec<GroupId>,
}

/// The commit of an HTTP request's transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitRequest {
    /// The transaction to commit.
    pub lease: Lease,
    /// The identity of the request across attempts.
    pub key: Option<IdempotencyKey>,
    /// The batches to report to a retry of the request.
    pub batches: Vec<AppendedBatch>,
}

/// An internal id that an HTTP request holds for one transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The internal id.
    pub id: TransactionalId,
    /// The producer under which the request writes.
    pub producer: ProducerEpoch,
    /// The serial of the transaction.
    pub serial: u64,
}

/// The result of a successful action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The action took effect, or its effect was already in place.
    Done,
    /// The epoch with which the producer continues.
    Producer(ProducerEpoch),
    /// The serial of the open transaction.
    Serial(u64),
    /// The request's transaction is open.
    Leased(Lease),
    /// Another attempt has committed the request.
    Duplicate {
        /// The batches of that attempt, if they are still remembered.
        batches: Option<Vec<AppendedBatch>>,
        /// The id under which its markers are still being written.
        ending: Option<TransactionalId>,
    },
}

/// The result of applying a [`TransactionCommand`].
pub type TransactionResult = Result<Reply, Error>;
