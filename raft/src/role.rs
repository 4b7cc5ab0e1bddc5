//! The role of a replica in its group.

use crate::NodeId;
use storage::{Term, planted};

/// The role of a replica. Only `Leading` serves writes and reads.
///
/// | from | event | to |
/// |---|---|---|
/// | any | `BecameFollower`: learns of a newer term, or of its leader | `Following` |
/// | any | `StartedElection`: election timeout, or leadership transfer | `Electing` |
/// | any | `WonElection`: a quorum voted for it | `Taking(term)` |
/// | `Taking(term)`, `Leading(term)` | `WonElection` repeated for the same term | unchanged |
/// | `Taking(term)` | `Applied` the blank entry of its own term | `Leading(term)` |
/// | any other | `Applied` | unchanged |
/// | any | any event of an older term | unchanged |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A follower or learner, which may not know its leader.
    Following {
        /// The newest term that the replica knows.
        term: Term,
        /// The leader of that term, if known.
        leader: Option<NodeId>,
    },
    /// A candidate in `term`.
    Electing {
        /// The term of the election.
        term: Term,
    },
    /// The elected leader of `term`, which does not know yet which entries earlier leaders
    /// committed.
    Taking {
        /// The term in which the replica was elected.
        term: Term,
    },
    /// The leader of `term`, ready to serve requests.
    Leading {
        /// The term in which the replica is leader.
        term: Term,
    },
}

/// An event that may change a replica's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoleEvent {
    /// The replica is a follower or a learner.
    BecameFollower {
        /// The newest term that the replica knows.
        term: Term,
        /// The leader of that term, if known.
        leader: Option<NodeId>,
    },
    /// The replica started an election.
    StartedElection {
        /// The term of the election.
        term: Term,
    },
    /// The replica won an election.
    WonElection {
        /// The term of the election.
        term: Term,
    },
    /// The replica applied an entry.
    Applied {
        /// The term of the entry.
        term: Term,
    },
}

impl Role {
    /// Returns the role after `event`, according to the transition table of this type.
    pub(crate) fn transition(self, event: RoleEvent) -> Self {
        if event.term() < self.term() {
            return self;
        }
        if planted!(ServeDeposed)
            && matches!((self, event), (Self::Leading { .. }, RoleEvent::BecameFollower { .. }))
        {
            return self;
        }
        if planted!(LeadTooEarly)
            && let RoleEvent::WonElection { term } = event
        {
            return Self::Leading { term };
        }
        match (self, event) {
            (_, RoleEvent::BecameFollower { term, leader }) => Self::Following { term, leader },
            (_, RoleEvent::StartedElection { term }) => Self::Electing { term },
            (
                Self::Taking { term: current } | Self::Leading { term: current },
                RoleEvent::WonElection { term },
            ) if current == term => self,
            (_, RoleEvent::WonElection { term }) => Self::Taking { term },
            (Self::Taking { term: current }, RoleEvent::Applied { term }) if current == term => {
                Self::Leading { term }
            }
            (_, RoleEvent::Applied { .. }) => self,
        }
    }

    /// Returns whether the replica is a candidate, or is elected but not serving yet.
    pub(crate) fn is_campaigning(self) -> bool {
        match self {
            Self::Electing { .. } | Self::Taking { .. } => true,
            Self::Following { .. } | Self::Leading { .. } => false,
        }
    }

    /// Returns the newest term that the replica knows.
    pub fn term(self) -> Term {
        match self {
            Self::Following { term, .. }
            | Self::Electing { term }
            | Self::Taking { term }
            | Self::Leading { term } => term,
        }
    }
}

impl RoleEvent {
    fn term(self) -> Term {
        match self {
            Self::BecameFollower { term, .. }
            | Self::StartedElection { term }
            | Self::WonElection { term }
            | Self::Applied { term } => term,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Term = Term::new(3);
    const CURRENT: Term = Term::new(4);
    const NEW: Term = Term::new(5);
    const FOLLOWING: Role = Role::Following { term: CURRENT, leader: Some(NodeId(2)) };

    fn all_roles() -> [Role; 4] {
        [
            FOLLOWING,
            Role::Electing { term: CURRENT },
            Role::Taking { term: CURRENT },
            Role::Leading { term: CURRENT },
        ]
    }

    #[test]
    fn any_role_becomes_follower_on_a_newer_term() {
        for role in all_roles() {
            let after = role.transition(RoleEvent::BecameFollower { term: NEW, leader: None });
            assert_eq!(after, Role::Following { term: NEW, leader: None });
        }
    }

    #[test]
    fn any_role_becomes_candidate_when_campaigning_in_a_newer_term() {
        for role in all_roles() {
            assert_eq!(
                role.transition(RoleEvent::StartedElection { term: NEW }),
                Role::Electing { term: NEW }
            );
        }
    }

    #[test]
    fn any_role_that_wins_a_newer_term_begins_leader_takeover() {
        for role in all_roles() {
            assert_eq!(
                role.transition(RoleEvent::WonElection { term: NEW }),
                Role::Taking { term: NEW }
            );
        }
    }

    #[test]
    fn winning_candidate_begins_leader_takeover() {
        let role = Role::Electing { term: CURRENT };
        assert_eq!(
            role.transition(RoleEvent::WonElection { term: CURRENT }),
            Role::Taking { term: CURRENT }
        );
    }

    #[test]
    fn repeated_win_event_does_not_change_the_role() {
        for role in [Role::Taking { term: CURRENT }, Role::Leading { term: CURRENT }] {
            assert_eq!(role.transition(RoleEvent::WonElection { term: CURRENT }), role);
        }
    }

    #[test]
    fn takeover_completes_when_the_leaders_noop_entry_is_applied() {
        let role = Role::Taking { term: CURRENT };
        assert_eq!(role.transition(RoleEvent::Applied { term: OLD }), role);
        assert_eq!(
            role.transition(RoleEvent::Applied { term: CURRENT }),
            Role::Leading { term: CURRENT }
        );
    }

    #[test]
    fn applied_event_alone_does_not_change_the_role() {
        for role in [FOLLOWING, Role::Electing { term: CURRENT }, Role::Leading { term: CURRENT }] {
            assert_eq!(role.transition(RoleEvent::Applied { term: CURRENT }), role);
        }
    }

    #[test]
    fn deposed_leader_becomes_follower() {
        for role in [Role::Taking { term: CURRENT }, Role::Leading { term: CURRENT }] {
            assert_eq!(
                role.transition(RoleEvent::BecameFollower { term: CURRENT, leader: None }),
                Role::Following { term: CURRENT, leader: None }
            );
        }
    }

    #[test]
    fn an_older_term_changes_nothing() {
        let old = [
            RoleEvent::BecameFollower { term: OLD, leader: None },
            RoleEvent::StartedElection { term: OLD },
            RoleEvent::WonElection { term: OLD },
            RoleEvent::Applied { term: OLD },
        ];
        for role in all_roles() {
            for event in old {
                assert_eq!(role.transition(event), role);
            }
        }
    }
}
