//! Maps the broker's errors to Kafka error codes.
//!
//! Clients retry a different set of codes for each API, and treat many others as fatal. A temporary condition therefore has
//! one mapping for each kind of request. `client_retries.rs` lists what clients retry, and its tests
//! check these mappings against it.

use crate::broker::{ClassicError, NotServed};
use crate::coordinator::classic::ClassicRejection;
use crate::error::{Error, ErrorKind};
use protocol::kafka::ErrorCode;

/// Returns whether an error resolves without user action: an election, a timeout, overload or a full disk.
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

/// Returns the code of an error of a request to a partition other than `Produce`.
pub(super) fn of_partition(error: &Error) -> ErrorCode {
    if is_temporary(error.kind) && error.kind != ErrorKind::DiskFull {
        // The Java consumer throws on `REQUEST_TIMED_OUT` in a fetch response. After this code, clients refresh the metadata
        // and retry.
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
        // `REQUEST_TIMED_OUT` and `KAFKA_STORAGE_ERROR` are fatal to the Java consumer in `JoinGroup`, `SyncGroup` and both
        // heartbeats.
        return ErrorCode::COORDINATOR_NOT_AVAILABLE;
    }
    error.kind.into()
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
