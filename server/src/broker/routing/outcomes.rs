//! Maps the outcomes of Raft proposals and reads to errors, or to redirects to another broker.

use super::{NotServed, Router, Target};
use crate::error::{Error, ErrorKind};
use crate::partition::Refused;
use raft::{Appended, NotAppended, Outcome, ReadRefused};
use std::time::Duration;

/// The retry delay for a proposal that found the queue full.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(100);

impl Router {
    /// Converts the outcome of a proposal to the group of `target`. A definite rejection becomes a redirect if another
    /// replica could accept the proposal.
    pub(in crate::broker) fn appended(
        &self,
        target: &Target,
        outcome: Outcome,
    ) -> Result<Appended, NotServed> {
        let why = match outcome {
            Outcome::Appended(appended) => return Ok(appended),
            Outcome::Unknown(why) => return Err(outcome_unknown(target, &why).into()),
            Outcome::NotAppended(why) => why,
        };
        Err(match why {
            NotAppended::NotLeader { leader } => self.led_by(leader),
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
                    format!("{}: too many bytes are waiting to be committed", target.name);
                Error::new(ErrorKind::Busy, message).with_retry_after(BUSY_RETRY_AFTER).into()
            }
            NotAppended::Broken(why) => self.broken_here(target, &why),
            NotAppended::ShuttingDown => NotServed::no_leader(),
        })
    }

    /// Converts the rejection of a read from the group of `target` to an error or a redirect.
    pub(in crate::broker) fn refused(&self, target: &Target, refused: Refused) -> NotServed {
        match refused {
            Refused::NotLeader { leader } => self.led_by(leader),
            Refused::OutOfRange { offset, start, end } => {
                let message = format!("{}: offset {offset} is not in {start}..={end}", target.name);
                Error::new(ErrorKind::OffsetOutOfRange, message).with_range(start, end).into()
            }
            Refused::TimedOut => {
                let message = format!("{}: leadership could not be confirmed in time", target.name);
                Error::new(ErrorKind::ReadTimedOut, message).into()
            }
            Refused::Broken(why) | Refused::Damaged(why) => self.broken_here(target, &why),
        }
    }

    /// Converts a failed leadership confirmation for the group of `target` to an error or a redirect.
    pub(in crate::broker) fn not_confirmed(&self, target: &Target, why: ReadRefused) -> NotServed {
        self.refused(target, why.into())
    }

    /// Handles a broken local replica: returns a redirect if the group has other replicas, and an error otherwise.
    fn broken_here(&self, target: &Target, why: &str) -> NotServed {
        let image = self.image();
        match image.placed(target.group) {
            Some(placed) if placed.replicas.len() > 1 => NotServed::no_leader(),
            Some(_) | None => stopped(target, why).into(),
        }
    }
}

/// Returns the error for a write that may or may not be in the log.
pub(in crate::broker) fn outcome_unknown(target: &Target, why: &str) -> Error {
    Error::new(ErrorKind::OutcomeUnknown, format!("{}: {why}", target.name))
}

/// Returns the error for a group whose only replica has stopped.
pub(in crate::broker) fn stopped(target: &Target, why: &str) -> Error {
    Error::new(ErrorKind::PartitionBroken, format!("{} is stopped: {why}", target.name))
}
