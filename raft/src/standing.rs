//! What a replica with a flaw may do. Votes, elections, transfers and diagnoses all follow this
//! table.
//!
//! | flaw | votes | campaigns | as the leader, hands over to | serves every offset |
//! |---|---|---|---|---|
//! | none | yes | yes | nobody | yes |
//! | below its floor | for logs that reach the floor | no | nobody | yes |
//! | outvoted | yes | yes | any voter in sync | no |
//! | incomplete | yes | yes | a voter in sync that lacks less | no |
//! | damaged, or diverged | yes | yes | a voter in sync that is healthy | no |
//!
//! A flawed replica still campaigns, because it may be the only one that can win.

use storage::{Index, Position, Term};

/// The floor of a log whose last entry is unknown.
pub(crate) const UNKNOWN_END: Position = Position::new(Term::new(u64::MAX), Index::new(u64::MAX));

/// A condition that restricts a running replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// It may have lost acknowledged entries up to this one.
    BelowFloor(Position),
    /// A comparison or an operator has decided against it.
    Outvoted,
    /// It lacks records at the start of its log.
    Incomplete,
    /// It has entries that it cannot read.
    Damaged,
    /// It has a committed entry that its leader lacks.
    Diverged,
}

/// The voter to which a flawed leader hands over. Of several, the first in this list applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Successor {
    /// Any that is in sync.
    InSync,
    /// One that is in sync, and has more of the records that the leader lacks.
    MoreComplete,
    /// One that is in sync, and reports no damage. Only the layer above Raft knows that.
    Healthy,
}

/// The permissions of a running replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    floor: Option<Position>,
    successor: Option<Successor>,
}

impl Standing {
    /// Returns the strictest permissions of all `flaws`.
    pub fn of(flaws: impl IntoIterator<Item = Flaw>) -> Self {
        flaws.into_iter().fold(Self::default(), |Self { floor, successor }, flaw| {
            let (own_floor, own_successor) = match flaw {
                Flaw::BelowFloor(floor) => (Some(floor), None),
                Flaw::Outvoted => (None, Some(Successor::InSync)),
                Flaw::Incomplete => (None, Some(Successor::MoreComplete)),
                Flaw::Damaged | Flaw::Diverged => (None, Some(Successor::Healthy)),
            };
            let successor = successor.into_iter().chain(own_successor).min();
            Self { floor: floor.max(own_floor), successor }
        })
    }

    /// Returns whether it may vote for a log that ends at `last`.
    pub fn votes_for(self, last: Option<Position>) -> bool {
        last >= self.floor
    }

    /// Returns whether it may start an election, or accept a transfer.
    pub const fn campaigns(self) -> bool {
        self.floor.is_none()
    }

    /// Returns to whom it hands over if it leads.
    pub const fn successor(self) -> Option<Successor> {
        self.successor
    }

    /// Returns whether it can serve reads of every offset.
    pub const fn serves_all(self) -> bool {
        self.successor.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::Flaw::{BelowFloor, Damaged, Diverged, Incomplete, Outvoted};
    use super::Successor::{Healthy, InSync, MoreComplete};
    use super::*;

    #[test]
    fn the_strictest_row_applies() {
        let at = |index| Position::new(Term::new(2), Index::new(index));
        // Each case has the votes for logs that end at 4 and at 5.
        for (flaws, votes, campaigns, successor) in [
            (vec![], [true, true], true, None),
            (vec![BelowFloor(at(5))], [false, true], false, None),
            (vec![BelowFloor(at(6)), BelowFloor(at(4))], [false, false], false, None),
            (vec![Diverged], [true, true], true, Some(Healthy)),
            (vec![Damaged, Incomplete], [true, true], true, Some(MoreComplete)),
            (vec![Incomplete, Outvoted, BelowFloor(at(5))], [false, true], false, Some(InSync)),
        ] {
            let standing = Standing::of(flaws.iter().copied());
            assert_eq!([4, 5].map(|last| standing.votes_for(Some(at(last)))), votes, "{flaws:?}");
            assert_eq!((standing.campaigns(), standing.successor()), (campaigns, successor));
            assert_eq!(standing.serves_all(), successor.is_none());
        }
    }
}
