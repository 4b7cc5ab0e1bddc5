//! Inter-broker calls for transactions.

use crate::groups::TransactionOffsets;
use crate::replicas::{Appending, Produced};
use crate::routing::{Call, Lateness, Message, RetrySafety, plain_messages};
use bytes::Bytes;
use protocol::api::{TransactionPartition, TransactionState, TransactionSummary};
use protocol::batch::{Decision, RecordBatch};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::coordinator::transactions::{AbortCause, BeginRequest, CommitRequest, Reply};
use server_core::error::{Error, ErrorKind};
use server_core::partition::KeyCheck;
use server_core::transaction::{ProducerEpoch, Protocol, TransactionKey, TransactionalId};
use std::io;
use std::sync::Arc;

/// Defines calls by kind, request type, reply type, retry safety and lateness.
macro_rules! calls {
    ($($kind:literal $call:ty => $reply:ty, $retry_safety:ident, $lateness:ident;)*) => { $(
        impl Call for $call {
            type Reply = $reply;
            const KIND: u8 = $kind;

            fn retry_safety(&self) -> RetrySafety {
                RetrySafety::$retry_safety
            }

            fn lateness(&self) -> Lateness<Self::Reply> {
                Lateness::$lateness
            }
        }
    )* };
}

// A write in an open transaction is `Safe` to retry: it has no effect unless the transaction
// commits, which happens only after an attempt has succeeded. A late call is `Harmless`, because it
// names the serial or the epoch of a transaction that has ended. The exception is `BeginRequest`,
// which would open a new one.
calls! {
    80 Enlist => Reply, Safe, Harmless;
    81 EndParticipant => (), Safe, Harmless;
    82 GetOrphanDecision => Option<Decision>, Safe, Harmless;
    83 DescribeTransaction => Description, Safe, Harmless;
    84 ListTransactions => Vec<TransactionSummary>, Safe, Harmless;
    85 AbortTransaction => (), Idempotent, Harmless;
    86 BeginRequest => Reply, Safe, Ordered;
    87 AppendInTransaction => Produced, Safe, Harmless;
    88 CommitInTransaction => (), Safe, Harmless;
}

impl Call for CommitRequest {
    type Reply = Reply;
    const KIND: u8 = 89;

    /// The lease names the serial of its transaction.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    fn rules_out_earlier_attempts(&self, error: &Error) -> bool {
        error.kind == ErrorKind::TransactionAborted
    }
}

plain_messages!(
    Enlist,
    EndParticipant,
    GetOrphanDecision,
    DescribeTransaction,
    ListTransactions,
    AbortTransaction,
    BeginRequest,
    CommitInTransaction,
    CommitRequest,
    Reply,
    Description
);

/// Asks for the serial of a producer's open transaction. Version 2 of the protocol adds the
/// participants to it, and version 1 checks that the producer has added them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Enlist {
    pub id: TransactionalId,
    pub(super) producer: ProducerEpoch,
    pub protocol: Protocol,
    pub(super) participants: Vec<GroupId>,
}

/// Ends a decided transaction in one partition or group coordinator.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct EndParticipant {
    pub key: TransactionKey,
    pub(super) decision: Decision,
}

/// Asks how to end a transaction that has been open in a participant for long. The reply is `None`
/// if it is active.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetOrphanDecision {
    pub id: TransactionalId,
    pub key: TransactionKey,
}

/// Requests the description of a transactional id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeTransaction {
    pub id: TransactionalId,
}

/// The fields of a `TransactionView`, and the serial of the open transaction.
pub(super) type Description = (TransactionSummary, Vec<TransactionPartition>, bool, Option<u64>);

/// The selection of a listing.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransactionFilter {
    /// The states to list. All are listed if this is empty.
    pub states: Vec<TransactionState>,
    /// The start of the ids to list.
    pub prefix: String,
    /// If set, only ids whose active transaction is at least this old are listed.
    pub age_min_ms: Option<u64>,
    /// The last id of the previous page.
    pub after: Option<String>,
    /// The maximum number of ids.
    pub limit: usize,
}

/// Requests the first matching ids of a coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListTransactions(pub(super) TransactionFilter);

/// Aborts a transaction if it is still open.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AbortTransaction {
    pub id: TransactionalId,
    pub serial: u64,
    pub cause: AbortCause,
}

/// Appends a batch of an HTTP transaction.
#[derive(Debug, Clone)]
pub struct AppendInTransaction {
    pub id: TransactionalId,
    pub batch: RecordBatch,
    /// The conditions on keys, which only the leader sets.
    pub check: Option<Arc<KeyCheck>>,
}

impl Appending for AppendInTransaction {
    const CONDITIONAL_KIND: u8 = 128;

    fn parts(&mut self) -> (&RecordBatch, &mut Option<Arc<KeyCheck>>) {
        (&self.batch, &mut self.check)
    }
}

impl Message for AppendInTransaction {
    type Control = TransactionalId;

    fn into_parts(self) -> (TransactionalId, Vec<RecordBatch>) {
        (self.id, vec![self.batch])
    }

    fn from_parts(id: TransactionalId, batches: Bytes) -> io::Result<Self> {
        let batch = RecordBatch::stored(batches);
        Ok(Self {
            id,
            batch: batch.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?,
            check: None,
        })
    }
}

/// Commits the offsets of an HTTP transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommitInTransaction {
    pub id: TransactionalId,
    pub(super) producer: ProducerEpoch,
    pub offsets: TransactionOffsets,
}
