//! Maps the outcomes of Raft proposals and reads to errors, or to redirects to another broker.

use super::{NotServed, Router, Target};
use raft::{Appended, NotAppended, Outcome, ReadRefused};
use server_core::error::{Error, ErrorCause, ErrorKind};
use server_core::memory::ReadMemory;
use server_core::partition::PartitionReadError;
use std::time::Duration;

/// The retry delay for a proposal that found the queue full.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(100);

impl Router {
    /// Converts the outcome of a proposal to the group of `target`. A definite rejection becomes a
    /// redirect if another replica could accept the proposal.
    pub fn check_appended(&self, target: &Target, outcome: Outcome) -> Result<Appended, NotServed> {
        let reason = match outcome {
            Outcome::Appended(appended) => return Ok(appended),
            Outcome::Unknown(reason) => return Err(outcome_unknown(target, &reason).into()),
            Outcome::NotAppended(reason) => reason,
        };
        Err(match reason {
            NotAppended::NotLeader { leader } => self.not_leader(leader),
            NotAppended::Conflict { end } => {
                let message = format!("{} ends at offset {end}", target.name);
                let log_start = self.node.group(target.group).map_or(end, |group| {
                    let watermark = group.watermark();
                    watermark.log_start
                });
                let start = log_start.min(end).get();
                Error::new(ErrorKind::EndMoved, message).with_range(start, end.get()).into()
            }
            NotAppended::Busy => {
                let message =
                    format!("{}: earlier writes are still waiting to be committed", target.name);
                Error::new(ErrorKind::Busy, message).with_retry_after(BUSY_RETRY_AFTER).into()
            }
            NotAppended::Broken(reason) => self.broken_replica_error(target, &reason),
            NotAppended::ShuttingDown => NotServed::no_leader(),
        })
    }

    /// Converts the rejection of a read from the group of `target` to an error or a redirect.
    pub fn read_error(&self, target: &Target, error: PartitionReadError) -> NotServed {
        match error {
            // Do not redirect, because this replica is intact and the others use the same tier.
            PartitionReadError::Tier(error) => {
                let error = Error::new(ErrorKind::NotReady, format!("{}: {error}", target.name));
                error.with_cause(ErrorCause::TieredStorage).into()
            }
            PartitionReadError::Missing(missing) => {
                let is_final = missing.is_lost_everywhere();
                let kind = if is_final { ErrorKind::PartitionBroken } else { ErrorKind::NotReady };
                Error::new(kind, format!("{}: {missing}", target.name)).into()
            }
            PartitionReadError::NotLeader { leader } => self.not_leader(leader),
            PartitionReadError::OutOfRange { offset, start, end } => {
                let message = format!("{}: offset {offset} is not in {start}..={end}", target.name);
                Error::new(ErrorKind::OffsetOutOfRange, message).with_range(start, end).into()
            }
            PartitionReadError::NoMemory => ReadMemory::timed_out(&target.name).into(),
            PartitionReadError::TimedOut => {
                let message = format!("{}: leadership could not be confirmed in time", target.name);
                Error::new(ErrorKind::ReadTimedOut, message).into()
            }
            PartitionReadError::Broken(reason) => self.broken_replica_error(target, &reason),
            PartitionReadError::Damaged(reason) => {
                let error = |kind, reason| Error::new(kind, format!("{}: {reason}", target.name));
                let lost = self
                    .loss_error(target.group, None, |loss| error(ErrorKind::PartitionBroken, loss));
                lost.unwrap_or_else(|| error(ErrorKind::NotReady, reason)).into()
            }
        }
    }

    /// Converts a failed leadership confirmation for the group of `target` to an error or a
    /// redirect.
    pub(crate) fn confirmation_error(&self, target: &Target, error: ReadRefused) -> NotServed {
        self.read_error(target, error.into())
    }

    /// Handles a broken local replica: returns a redirect if the group has other replicas, and an
    /// error otherwise.
    fn broken_replica_error(&self, target: &Target, reason: &str) -> NotServed {
        let image = self.image();
        match image.placement(target.group) {
            Some(placement) if placement.replicas.len() > 1 => NotServed::no_leader(),
            Some(_) | None => {
                let lost = self.loss_error(target.group, None, |loss| stopped_error(target, &loss));
                lost.unwrap_or_else(|| stopped_error(target, reason)).into()
            }
        }
    }
}

/// Returns the error for a write that may or may not be in the log.
pub fn outcome_unknown(target: &Target, reason: &str) -> Error {
    Error::new(ErrorKind::OutcomeUnknown, format!("{}: {reason}", target.name))
}

/// Returns the error for a group whose only replica has stopped.
pub(crate) fn stopped_error(target: &Target, reason: &str) -> Error {
    Error::new(ErrorKind::PartitionBroken, format!("{} is stopped: {reason}", target.name))
}
