//! The role of a replica in its group.

use crate::NodeId;
use storage::{Term, planted};

/// The role of a replica. Only `Leading` serves writes and reads.
///
/// | from | event | to |
/// |---|---|---|
/// | any | `Follows`: learns of a newer term, or of its leader | `Following` |
/// | any | `Stands`: election timeout, or leadership transfer | `Electing` |
/// | any | `Wins`: a quorum voted for it | `Taking(term)` |
/// | `Taking(term)`, `Leading(term)` | `Wins` repeated for the same term | unchanged |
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
    /// The elected leader of `term`, which does not know yet which entries earlier leaders committed.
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
pub(crate) enum Event {
    /// The replica is a follower or a learner.
    Follows {
        /// The newest term that the replica knows.
        term: Term,
        /// The leader of that term, if known.
        leader: Option<NodeId>,
    },
    /// The replica started an election.
    Stands {
        /// The term of the election.
        term: Term,
    },
    /// The replica won an election.
    Wins {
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
    pub(crate) fn on(self, event: Event) -> Self {
        if event.term() < self.term() {
            return self;
        }
        match (self, event) {
            (Self::Leading { .. }, Event::Follows { .. }) if planted!(ServeDeposed) => self,
            (_, Event::Wins { term }) if planted!(LeadTooEarly) => Self::Leading { term },
            (_, Event::Follows { term, leader }) => Self::Following { term, leader },
            (_, Event::Stands { term }) => Self::Electing { term },
            (Self::Taking { term: own } | Self::Leading { term: own }, Event::Wins { term })
                if own == term =>
            {
                self
            }
            (_, Event::Wins { term }) => Self::Taking { term },
            (Self::Taking { term: own }, Event::Applied { term }) if own == term => {
                Self::Leading { term }
            }
            (_, Event::Applied { .. }) => self,
        }
    }

    /// Returns whether the replica is a candidate, or is elected but not serving yet.
    pub(crate) fn is_campaign(self) -> bool {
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

impl Event {
    fn term(self) -> Term {
        match self {
            Self::Follows { term, .. }
            | Self::Stands { term }
            | Self::Wins { term }
            | Self::Applied { term } => term,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Term = Term::new(3);
    const NOW: Term = Term::new(4);
    const NEW: Term = Term::new(5);
    const FOLLOWING: Role = Role::Following { term: NOW, leader: Some(NodeId(2)) };

    fn every_role() -> [Role; 4] {
        [
            FOLLOWING,
            Role::Electing { term: NOW },
            Role::Taking { term: NOW },
            Role::Leading { term: NOW },
        ]
    }

    #[test]
    fn any_role_becomes_follower_on_a_newer_term() {
        for role in every_role() {
            let after = role.on(Event::Follows { term: NEW, leader: None });
            assert_eq!(after, Role::Following { term: NEW, leader: None });
        }
    }

    #[test]
    fn any_role_becomes_candidate_when_campaigning_in_a_newer_term() {
        for role in every_role() {
            assert_eq!(role.on(Event::Stands { term: NEW }), Role::Electing { term: NEW });
        }
    }

    #[test]
    fn any_role_that_wins_a_newer_term_begins_leader_takeover() {
        for role in every_role() {
            assert_eq!(role.on(Event::Wins { term: NEW }), Role::Taking { term: NEW });
        }
    }

    #[test]
    fn winning_candidate_begins_leader_takeover() {
        let role = Role::Electing { term: NOW };
        assert_eq!(role.on(Event::Wins { term: NOW }), Role::Taking { term: NOW });
    }

    #[test]
    fn repeated_win_event_does_not_change_the_role() {
        for role in [Role::Taking { term: NOW }, Role::Leading { term: NOW }] {
            assert_eq!(role.on(Event::Wins { term: NOW }), role);
        }
    }

    #[test]
    fn takeover_completes_when_the_leaders_noop_entry_is_applied() {
        let role = Role::Taking { term: NOW };
        assert_eq!(role.on(Event::Applied { term: OLD }), role);
        assert_eq!(role.on(Event::Applied { term: NOW }), Role::Leading { term: NOW });
    }

    #[test]
    fn applied_event_alone_does_not_change_the_role() {
        for role in [FOLLOWING, Role::Electing { term: NOW }, Role::Leading { term: NOW }] {
            assert_eq!(role.on(Event::Applied { term: NOW }), role);
        }
    }

    #[test]
    fn deposed_leader_becomes_follower() {
        for role in [Role::Taking { term: NOW }, Role::Leading { term: NOW }] {
            assert_eq!(
                role.on(Event::Follows { term: NOW, leader: None }),
                Role::Following { term: NOW, leader: None }
            );
        }
    }

    #[test]
    fn an_older_term_changes_nothing() {
        let old = [
            Event::Follows { term: OLD, leader: None },
            Event::Stands { term: OLD },
            Event::Wins { term: OLD },
            Event::Applied { term: OLD },
        ];
        for role in every_role() {
            for event in old {
                assert_eq!(role.on(event), role);
            }
        }
    }
}
