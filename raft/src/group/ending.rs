//! Decides what becomes of a [round](super::round) once openraft has dropped all its entries.
//!
//! | rejection by the core | results | reached the log | decision |
//! |---|---|---|---|
//! | the lease has expired | | no | submit it again |
//! | it is not the leader | | no | not appended |
//! | none | some are missing | no | not appended: the core has stopped |
//! | none | all | no | not appended: a new leader's entries have replaced it |
//! | any | any | yes, with a rejection or a missing result | unknown |
//! | none | all | yes | complete: each proposal has its outcome |
//!
//! Invariant: a round that may be in the log is never retried, which would store its records twice,
//! and never reported as not appended.

use super::outcome::NotAppended;
use crate::NodeId;

/// The reason why the core assigned no index to a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The replica may still lead, but has not heard from a quorum recently.
    LeaseExpired,
    NotLeader(Option<NodeId>),
}

/// What a round has observed by its end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Observed {
    pub(super) rejection: Option<Rejection>,
    pub(super) has_all_results: bool,
    /// Whether the entries were passed to the log.
    pub(super) is_submitted: bool,
}

/// What the group does next. A reason also applies to the proposals that wait behind the round,
/// because they must not overtake it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    Retry,
    NotAppended(NotAppended),
    /// The proposals without an outcome may or may not be committed.
    Unknown(NotAppended),
}

impl Observed {
    /// Implements the table above. `stop_reason` says why the core has stopped.
    pub(super) fn decide(self, stop_reason: impl FnOnce() -> NotAppended) -> Ending {
        let reason = match self.rejection {
            Some(Rejection::LeaseExpired) if !self.is_submitted => return Ending::Retry,
            Some(Rejection::NotLeader(leader)) => NotAppended::NotLeader { leader },
            None if !self.has_all_results => stop_reason(),
            None if self.is_submitted => return Ending::Complete,
            Some(Rejection::LeaseExpired) | None => NotAppended::NotLeader { leader: None },
        };
        if self.is_submitted { Ending::Unknown(reason) } else { Ending::NotAppended(reason) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_round_that_never_reached_the_log_is_retried_or_refused() {
        let leader = Some(NodeId(2));
        let (expired, deposed) = (Rejection::LeaseExpired, Rejection::NotLeader(leader));
        let not_leader = |leader| NotAppended::NotLeader { leader };
        for (rejection, has_all_results, is_submitted, expected) in [
            (Some(expired), true, false, Ending::Retry),
            (Some(expired), false, false, Ending::Retry),
            (Some(deposed), true, false, Ending::NotAppended(not_leader(leader))),
            (Some(deposed), false, false, Ending::NotAppended(not_leader(leader))),
            (None, false, false, Ending::NotAppended(NotAppended::ShuttingDown)),
            (None, true, false, Ending::NotAppended(not_leader(None))),
            (Some(expired), true, true, Ending::Unknown(not_leader(None))),
            (Some(expired), false, true, Ending::Unknown(not_leader(None))),
            (Some(deposed), true, true, Ending::Unknown(not_leader(leader))),
            (Some(deposed), false, true, Ending::Unknown(not_leader(leader))),
            (None, false, true, Ending::Unknown(NotAppended::ShuttingDown)),
            (None, true, true, Ending::Complete),
        ] {
            let observed = Observed { rejection, has_all_results, is_submitted };
            assert_eq!(observed.decide(|| NotAppended::ShuttingDown), expected, "{observed:?}");
        }
    }
}
