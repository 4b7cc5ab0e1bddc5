//! Maps the broker's errors to Kafka error codes.
//!
//! Clients retry a different set of codes for each API, and treat many others as fatal. A temporary
//! condition therefore has one mapping for each kind of request. `client_retries.rs` lists what
//! clients retry, and its tests check these mappings against it.

use protocol::kafka::ErrorCode;
use server_broker::{ClassicError, NotServed};
use server_core::coordinator::classic::ClassicRejection;
use server_core::error::{Error, ErrorKind};

/// The first version of `InitProducerId` that knows `PRODUCER_FENCED` (KIP-588).
const FENCED_INIT_VERSION_MIN: i16 = 4;
/// The first version of `AddPartitionsToTxn`, `AddOffsetsToTxn` and `EndTxn` that knows
/// `PRODUCER_FENCED`.
const FENCED_ADD_OR_END_VERSION_MIN: i16 = 2;
/// The first version of `Produce` that knows `TRANSACTION_ABORTABLE` (KIP-890).
const ABORTABLE_PRODUCE_VERSION_MIN: i16 = 11;
/// The first version of `TxnOffsetCommit` that knows `TRANSACTION_ABORTABLE`.
const ABORTABLE_OFFSETS_VERSION_MIN: i16 = 4;

/// The requests to a transaction coordinator, grouped by the codes that they use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionApi {
    /// `InitProducerId`.
    Init,
    /// `AddPartitionsToTxn`, `AddOffsetsToTxn` and `EndTxn`.
    AddOrEnd,
    /// `DescribeTransactions`.
    Describe,
}

/// Returns whether an error resolves without user action: an election, a timeout, overload or a
/// full disk.
pub(super) fn is_temporary(kind: ErrorKind) -> bool {
    // HTTP clients may retry `GroupFull`, but it lasts until members leave or groups are deleted.
    kind.row().retriable && kind != ErrorKind::GroupFull
}

/// Returns the code of an error of `Produce`.
pub(super) fn of_produce(failure: &NotServed) -> ErrorCode {
    use ErrorKind::{Busy, DiskFull, NotEnoughReplicas, OutcomeUnknown};
    match failure {
        NotServed::Failed(error) if matches!(error.kind, Busy | OutcomeUnknown) => {
            ErrorCode::REQUEST_TIMED_OUT
        }
        NotServed::Failed(error) if matches!(error.kind, DiskFull | NotEnoughReplicas) => {
            error.kind.into()
        }
        NotServed::Failed(_) | NotServed::Removed(_) | NotServed::NotLeader { .. } => {
            of_not_served(failure)
        }
    }
}

/// Returns the code of an error of a `Produce` request in a transaction.
pub(super) fn of_transactional_produce(failure: &NotServed, version: i16) -> ErrorCode {
    let NotServed::Failed(error) = failure else { return of_produce(failure) };
    if matches!(error.kind, ErrorKind::ConcurrentTransactions | ErrorKind::NotReady) {
        // Clients retry this code on the same leader, which is right because another would not
        // help.
        return ErrorCode::NOT_ENOUGH_REPLICAS;
    }
    if error.kind == ErrorKind::InvalidTransactionState && version >= ABORTABLE_PRODUCE_VERSION_MIN
    {
        return ErrorCode::TRANSACTION_ABORTABLE;
    }
    of_produce(failure)
}

/// Returns the code of an error of a request to a partition other than `Produce`.
pub(super) fn of_partition(error: &Error) -> ErrorCode {
    if is_temporary(error.kind) && error.kind != ErrorKind::DiskFull {
        // The Java consumer throws on `REQUEST_TIMED_OUT` in a fetch response. After this code,
        // clients refresh the metadata and retry.
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    }
    error.kind.into()
}

/// Returns the code of a failed request to a partition's leader, other than `Produce`.
pub(super) fn of_not_served(failure: &NotServed) -> ErrorCode {
    match failure {
        NotServed::NotLeader { .. } => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        NotServed::Failed(error) | NotServed::Removed(error) => of_partition(error),
    }
}

/// Returns the code of a partition that could not be read.
pub(super) fn of_fetch(failure: &NotServed) -> ErrorCode {
    // Clients retry `KAFKA_STORAGE_ERROR` silently and for ever, but pass this code on.
    if matches!(failure, NotServed::Failed(error) if error.details.lost.is_some()) {
        return ErrorCode::CORRUPT_MESSAGE;
    }
    of_not_served(failure)
}

/// Returns the code of a partition in which `ShareFetch` could not lock records.
pub(super) fn of_share_fetch(failure: &NotServed) -> ErrorCode {
    match of_fetch(failure) {
        // The broker chose the offset, and share consumers treat this code as fatal.
        ErrorCode::OFFSET_OUT_OF_RANGE => ErrorCode::KAFKA_STORAGE_ERROR,
        code => code,
    }
}

/// Returns the code of a topic that `Metadata` could not create automatically.
pub(super) fn of_auto_creation(error: &Error) -> ErrorCode {
    if is_temporary(error.kind) { ErrorCode::LEADER_NOT_AVAILABLE } else { error.kind.into() }
}

/// Returns the code of an error of an admin request that reads or changes the cluster metadata.
pub(super) fn of_controller(error: &Error) -> ErrorCode {
    if is_temporary(error.kind) { ErrorCode::REQUEST_TIMED_OUT } else { error.kind.into() }
}

/// Returns the code of a failed request to a group's coordinator.
pub(super) fn of_group(error: &ClassicError) -> ErrorCode {
    match error {
        ClassicError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        ClassicError::Refused(rejection) => of_rejection(*rejection),
        ClassicError::StaleEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        ClassicError::Failed(error) => of_coordinator(error),
    }
}

/// Returns the code of an error of a group's coordinator, or of the attempt to reach it.
pub(super) fn of_coordinator(error: &Error) -> ErrorCode {
    if is_temporary(error.kind) || error.kind == ErrorKind::PartitionBroken {
        // `REQUEST_TIMED_OUT` and `KAFKA_STORAGE_ERROR` are fatal to the Java consumer in
        // `JoinGroup`, `SyncGroup` and both heartbeats.
        return ErrorCode::COORDINATOR_NOT_AVAILABLE;
    }
    error.kind.into()
}

/// Returns the code of a failed request to a transaction coordinator.
///
/// Every temporary condition gives `COORDINATOR_NOT_AVAILABLE`. For sarama,
/// `CONCURRENT_TRANSACTIONS` is fatal in `InitProducerId` and `REQUEST_TIMED_OUT` in `EndTxn`.
pub(super) fn of_transaction(failure: &NotServed, api: TransactionApi, version: i16) -> ErrorCode {
    let (NotServed::Failed(error) | NotServed::Removed(error)) = failure else {
        return ErrorCode::NOT_COORDINATOR;
    };
    let knows_fenced = match api {
        TransactionApi::Init => version >= FENCED_INIT_VERSION_MIN,
        TransactionApi::AddOrEnd => version >= FENCED_ADD_OR_END_VERSION_MIN,
        TransactionApi::Describe => false,
    };
    if error.kind == ErrorKind::ProducerFenced && knows_fenced {
        return ErrorCode::PRODUCER_FENCED;
    }
    if error.kind == ErrorKind::UnknownTransaction && api == TransactionApi::Describe {
        return ErrorCode::TRANSACTIONAL_ID_NOT_FOUND;
    }
    of_coordinator(error)
}

/// Returns the code of a failed `ListTransactions` request, which addresses a node and not one
/// coordinator.
pub(super) fn of_transaction_list(failure: &NotServed) -> ErrorCode {
    // The Java admin client retries only this code.
    let retry = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    let (NotServed::Failed(error) | NotServed::Removed(error)) = failure else { return retry };
    let code = of_coordinator(error);
    if code == ErrorCode::COORDINATOR_NOT_AVAILABLE { retry } else { code }
}

/// Returns the code of a failed `TxnOffsetCommit` request.
pub(super) fn of_transactional_offsets(error: &ClassicError, version: i16) -> ErrorCode {
    let code = of_group(error);
    let not_current = [
        ErrorCode::STALE_MEMBER_EPOCH,
        ErrorCode::REBALANCE_IN_PROGRESS,
        ErrorCode::GROUP_ID_NOT_FOUND,
    ];
    if not_current.contains(&code) {
        // Producers treat those codes as fatal. After `ILLEGAL_GENERATION`, they abort the
        // transaction and continue.
        return ErrorCode::ILLEGAL_GENERATION;
    }
    if code == ErrorCode::INVALID_TXN_STATE && version >= ABORTABLE_OFFSETS_VERSION_MIN {
        return ErrorCode::TRANSACTION_ABORTABLE;
    }
    code
}

/// Returns the code of a request that a classic group rejected.
pub(super) fn of_rejection(rejection: ClassicRejection) -> ErrorCode {
    match rejection {
        ClassicRejection::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
        ClassicRejection::Fenced => ErrorCode::FENCED_INSTANCE_ID,
        ClassicRejection::Generation => ErrorCode::ILLEGAL_GENERATION,
        ClassicRejection::Rebalancing => ErrorCode::REBALANCE_IN_PROGRESS,
        ClassicRejection::Protocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ClassicRejection::SessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        ClassicRejection::Full => ErrorCode::GROUP_MAX_SIZE_REACHED,
    }
}
