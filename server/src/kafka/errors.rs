//! Errors of the broker as clients of Kafka's protocol are told them.

use crate::broker::{ClassicError, NotServed};
use crate::coordinator::classic::Refused;
use crate::error::{Error, ErrorKind};
use protocol::kafka::ErrorCode;

/// The number of an error about a partition.
pub(super) fn of_partition(error: &Error) -> ErrorCode {
    if matches!(error.kind, ErrorKind::NoLeader | ErrorKind::ShuttingDown) {
        // A client asks for the new leader then, and sends it again.
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    }
    if error.kind == ErrorKind::Busy {
        // Clients do not take the quota's error for a produce or a fetch.
        return ErrorCode::REQUEST_TIMED_OUT;
    }
    error.kind.into()
}

/// The number of an error of a request to a partition's leader.
pub(super) fn not_served(why: &NotServed) -> ErrorCode {
    match why {
        NotServed::NotLeader { .. } => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        NotServed::Failed(error) | NotServed::Removed(error) => of_partition(error),
    }
}

/// The number of an error of a request to a group's coordinator.
pub(super) fn of_group(error: &ClassicError) -> ErrorCode {
    match error {
        ClassicError::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        ClassicError::Refused(refused) => refusal(*refused),
        ClassicError::StaleEpoch => ErrorCode::STALE_MEMBER_EPOCH,
        ClassicError::Failed(error) => of_coordinator(error),
    }
}

/// The number of an error that a group's coordinator gave, or that kept it from being asked.
pub(super) fn of_coordinator(error: &Error) -> ErrorCode {
    use ErrorKind::{BrokerUnavailable, GroupNotEmpty, NoLeader, NotReady, ShuttingDown};
    if matches!(error.kind, NoLeader | NotReady | BrokerUnavailable | ShuttingDown) {
        return ErrorCode::COORDINATOR_NOT_AVAILABLE;
    }
    if error.kind == GroupNotEmpty {
        return ErrorCode::NON_EMPTY_GROUP;
    }
    if error.kind == ErrorKind::OutcomeUnknown {
        // Clients try a commit again after this one.
        return ErrorCode::REQUEST_TIMED_OUT;
    }
    error.kind.into()
}

/// The number of what a group does not allow.
pub(super) fn refusal(refused: Refused) -> ErrorCode {
    match refused {
        Refused::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
        Refused::Fenced => ErrorCode::FENCED_INSTANCE_ID,
        Refused::Generation => ErrorCode::ILLEGAL_GENERATION,
        Refused::Rebalancing => ErrorCode::REBALANCE_IN_PROGRESS,
        Refused::Protocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        Refused::SessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        Refused::Full => ErrorCode::GROUP_MAX_SIZE_REACHED,
    }
}
