//! Tracks the term of each entry by storing the last index of each term.

use crate::{Index, Position, Term};
use serde::{Deserialize, Serialize};

/// The last index of each term, ascending by both term and index. It corresponds to Kafka's leader
/// epoch cache and to openraft's key log ids.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Terms(Vec<(Term, Index)>);

impl Terms {
    /// Records an appended entry.
    pub(crate) fn push(&mut self, entry: Position) {
        match self.0.last_mut() {
            Some((term, last)) if *term == entry.term => *last = entry.index,
            _ => self.0.push((entry.term, entry.index)),
        }
    }

    /// Appends the terms of a later part of the log.
    pub(crate) fn extend(&mut self, later: &Self) {
        for (term, last) in &later.0 {
            self.push(Position::new(*term, *last));
        }
    }

    /// Removes the entries from `next` onwards. The entry before `next` must be covered by these
    /// terms.
    pub(crate) fn truncate(&mut self, next: Index) {
        let Some(last) = next.previous() else {
            self.0.clear();
            return;
        };
        let kept = self.0.partition_point(|(_, end)| *end <= last);
        let covers_last = kept == 0 || self.0.get(kept - 1).is_some_and(|(_, end)| *end < last);
        if let Some(boundary) = self.0.get_mut(kept).filter(|_| covers_last) {
            boundary.1 = last;
            self.0.truncate(kept + 1);
        } else {
            self.0.truncate(kept);
        }
    }

    /// Removes the terms that end below `first`.
    pub(crate) fn purge(&mut self, first: Index) {
        self.0.retain(|(_, last)| *last >= first);
    }

    /// Returns the last entry that is known to be committed, given that `committed` was: an entry
    /// of the same term, at or before it. A term has a single leader with a single log, so a
    /// replica that has an entry of that term also has all of that leader's earlier entries. An
    /// entry of an older term may belong to a divergent tail that no other replica has.
    ///
    /// | the log's entries in the term of `committed` | result |
    /// |---|---|
    /// | include `committed` or a later one | `committed` |
    /// | are all before `committed` | the last of them |
    /// | none | `None` |
    pub(crate) fn known_committed(&self, committed: Position) -> Option<Position> {
        let (term, last) = self.0.iter().find(|(term, _)| *term == committed.term)?;
        Some(Position::new(*term, committed.index.min(*last)))
    }

    /// Returns the last index of each term.
    pub(crate) fn as_slice(&self) -> &[(Term, Index)] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(entries: &[(u64, u64)]) -> Terms {
        let mut terms = Terms::default();
        for (term, index) in entries {
            terms.push(Position::new(Term::new(*term), Index::new(*index)));
        }
        terms
    }

    #[test]
    fn only_entries_of_the_committing_term_are_known_to_be_committed() {
        let log = terms(&[(1, 0), (1, 1), (3, 2), (3, 3)]);
        let known_committed = |term, index| {
            let found = log.known_committed(Position::new(Term::new(term), Index::new(index)));
            found.map(|found| (found.term.get(), found.index.get()))
        };
        assert_eq!(known_committed(3, 2), Some((3, 2)));
        assert_eq!(known_committed(3, 9), Some((3, 3)));
        assert_eq!(known_committed(4, 3), None);
        assert_eq!(known_committed(4, 9), None);
    }

    #[test]
    fn each_term_ends_at_its_last_entry() {
        assert_eq!(terms(&[(1, 0), (1, 1), (3, 2), (3, 3)]), terms(&[(1, 1), (3, 3)]));
    }

    #[test]
    fn truncation_shortens_the_last_remaining_term() {
        for (next, expected) in [
            (0, &[][..]),
            (1, &[(1, 0)]),
            (2, &[(1, 1)]),
            (3, &[(1, 1), (3, 2)]),
            (5, &[(1, 1), (3, 4)]),
            (9, &[(1, 1), (3, 4)]),
        ] {
            let mut truncated = terms(&[(1, 1), (3, 4)]);
            truncated.truncate(Index::new(next));
            if next == 9 {
                assert_eq!(truncated, terms(&[(1, 1), (3, 4)]));
            } else {
                assert_eq!(truncated, terms(expected), "truncated before {next}");
            }
        }
    }

    #[test]
    fn purge_removes_terms_that_end_below_the_first_index() {
        let mut purged = terms(&[(1, 1), (3, 4)]);
        purged.purge(Index::new(2));
        assert_eq!(purged, terms(&[(3, 4)]));
    }
}
