//! What the endings of Raft proposals and reads mean to a caller: an error, or that another broker can serve it.

use super::{NotServed, Router, Target};
use crate::error::{Error, ErrorKind};
use crate::partition::Refused;
use raft::{Appended, NotAppended, Outcome, ReadRefused};
use std::time::Duration;

/// When a proposal that found the queue full may come again.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(100);

impl Router {
    /// The result of a proposal to the group of `target`. A definite refusal that another replica can do better is
    /// no error.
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
                let message = format!("{}: too many bytes wait to be committed", target.name);
                Error::new(ErrorKind::Busy, message).with_retry_after(BUSY_RETRY_AFTER).into()
            }
            NotAppended::Broken(why) => self.broken_here(target, &why),
            NotAppended::ShuttingDown => NotServed::no_leader(),
        })
    }

    /// Why a read of the group of `target` was refused.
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

    /// Why the leadership of the group of `target` was not confirmed.
    pub(in crate::broker) fn not_confirmed(&self, target: &Target, why: ReadRefused) -> NotServed {
        self.refused(target, why.into())
    }

    /// The replica here is broken: another takes over, if there is one.
    fn broken_here(&self, target: &Target, why: &str) -> NotServed {
        let image = self.image();
        match image.placed(target.group) {
            Some(placed) if placed.replicas.len() > 1 => NotServed::no_leader(),
            Some(_) | None => stopped(target, why).into(),
        }
    }
}

/// The error for a write that may or may not be in the log.
pub(in crate::broker) fn outcome_unknown(target: &Target, why: &str) -> Error {
    Error::new(ErrorKind::OutcomeUnknown, format!("{}: {why}", target.name))
}

/// The error for a group that has no other replica than the stopped one here.
pub(in crate::broker) fn stopped(target: &Target, why: &str) -> Error {
    Error::new(ErrorKind::PartitionBroken, format!("{} is stopped: {why}", target.name))
}
