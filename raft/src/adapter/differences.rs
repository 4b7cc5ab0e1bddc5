//! The known differences between the replicas of a group.
//!
//! The leader edits the value and sends it to the other replicas, which store it beside their logs.
//! It is not a log entry, so it needs no feature level. A replica that misses a revision gets it at
//! the start of the next comparison.
//!
//! Invariants:
//! - a difference has at least two sides;
//! - it ends only when all of its replicas were compared again, or have left the group;
//! - only an operator condemns a replica, and only while a difference is known;
//! - without consent to a loss, no condemned replica is known to have data of its own.

use crate::Member;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use storage::{GroupId, Note, Remains, Store};

/// Once this many differences are known, a new one is merged into a known one that divides the
/// replicas in the same way.
const SEPARATE_MAX: usize = 16;
/// The maximum number of differences. Five replicas can be divided in 51 ways.
const DIFFERENCES_MAX: usize = 128;

/// The part of a replica that is compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// The state machine, the log start offset and the high watermark.
    State,
    /// The committed records at these offsets.
    Records(Range<u64>),
}

/// Replicas that agree with each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// The replicas.
    pub members: BTreeSet<Member>,
    /// The number of records that each has.
    pub records: u64,
    /// Whether the replicas have a gap there, which proves them wrong.
    pub is_incomplete: bool,
    /// Whether another side is more likely to be right.
    pub is_outvoted: bool,
}

/// One disagreement between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The part that differs.
    pub subject: Subject,
    /// The sides, ordered by their members.
    pub sides: Vec<Side>,
}

/// All known differences of a group. This is also their stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Differences {
    /// The term of the last edit, and the number of edits. The highest revision wins.
    pub(crate) revision: (u64, u64),
    /// The differences, in the order of their discovery.
    pub found: Vec<Difference>,
    /// The replicas that an operator has chosen to replace.
    pub condemned: BTreeSet<Member>,
    /// Whether the operator has accepted that those replicas may have data of their own.
    pub accepts_loss: bool,
}

impl Subject {
    /// Returns whether `other` is a part of this subject.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::State, Self::State) => true,
            (Self::Records(outer), Self::Records(inner)) => {
                outer.start <= inner.start && inner.end <= outer.end
            }
            (Self::State, Self::Records(_)) | (Self::Records(_), Self::State) => false,
        }
    }
}

impl Difference {
    /// Returns the replicas of all sides.
    pub fn members(&self) -> impl Iterator<Item = Member> {
        self.sides.iter().flat_map(|side| side.members.iter().copied())
    }

    fn has_member(&self, member: Member) -> bool {
        self.members().any(|own| own == member)
    }

    /// Returns whether a side may have data that another lacks. Even one with fewer records may.
    pub fn has_data_on(&self, side: &Side) -> bool {
        side.records > 0 || self.subject == Subject::State
    }

    /// Extends the offsets over those of `other` if that divides the replicas in the same way, and
    /// returns whether it does.
    pub fn absorb(&mut self, other: &Self) -> bool {
        if !self.has_sides_of(other) {
            return false;
        }
        let (Subject::Records(own), Subject::Records(added)) = (&mut self.subject, &other.subject)
        else {
            return false;
        };
        *own = own.start.min(added.start)..own.end.max(added.end);
        for (side, added) in self.sides.iter_mut().zip(&other.sides) {
            side.records = side.records.saturating_add(added.records);
        }
        true
    }

    /// Returns whether `other` divides the replicas in the same way. A side without records can be
    /// replaced without consent, so it matches only another such side.
    fn has_sides_of(&self, other: &Self) -> bool {
        let shape = |side: &Side| (side.members.clone(), side.is_incomplete, side.records == 0);
        self.sides.iter().map(shape).eq(other.sides.iter().map(shape))
    }
}

impl Differences {
    /// Loads the differences of a replica, whose log need not open.
    pub fn load(store: &Store, group: GroupId) -> io::Result<Self> {
        Ok(Remains::of(store.state(), group).note(Note::Differences)?.unwrap_or_default())
    }

    /// Returns the one of two values that was edited last.
    pub fn newer(self, other: Self) -> Self {
        if other.revision > self.revision { other } else { self }
    }

    /// Returns whether no difference is known.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Records that a comparison of `subject` between the replicas `compared` had this result.
    pub fn record(&mut self, subject: &Subject, compared: &[Member], found: &[Difference]) {
        self.found.retain(|known| {
            let is_rechecked = subject.covers(&known.subject)
                && known.members().all(|member| compared.contains(&member));
            !is_rechecked || found.contains(known)
        });
        for difference in found {
            self.add(difference);
        }
        let is_given_up = |difference: &Difference| {
            difference
                .sides
                .iter()
                .any(|side| difference.has_data_on(side) && side.members.is_subset(&self.condemned))
        };
        if !self.accepts_loss && found.iter().any(is_given_up) {
            self.condemned.clear();
        }
        self.drop_resolved();
    }

    fn add(&mut self, new: &Difference) {
        // Ignore a difference that a comparison of more replicas already covers, so that the
        // smaller comparison cannot outvote the replicas that the larger one confirmed.
        let is_known = |known: &Difference| {
            let is_fuller = new.members().all(|it| known.has_member(it))
                && new.members().count() < known.members().count();
            known.subject.covers(&new.subject) && (is_fuller || known.has_sides_of(new))
        };
        if self.found.iter().any(is_known) {
            return;
        }
        let is_absorbed = self.found.len() >= SEPARATE_MAX
            && self.found.iter_mut().rev().any(|known| known.absorb(new));
        if !is_absorbed && self.found.len() < DIFFERENCES_MAX {
            self.found.push(new.clone());
        }
    }

    /// Forgets the replicas that have left the group.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(&Member) -> bool) {
        for difference in &mut self.found {
            for side in &mut difference.sides {
                side.members.retain(&is_member);
            }
            difference.sides.retain(|side| !side.members.is_empty());
        }
        self.condemned.retain(is_member);
        self.drop_resolved();
    }

    fn drop_resolved(&mut self) {
        self.found.retain(|difference| difference.sides.len() > 1);
        if self.found.is_empty() {
            self.condemned.clear();
        }
    }

    /// Returns whether a voter must not lead or count as in sync. During a repair, only the
    /// replicas that are known to agree with its source are trusted, even against a majority.
    pub fn is_distrusted(&self, member: Member) -> bool {
        if !self.condemned.is_empty() {
            let is_compared = self.found.iter().all(|it| it.has_member(member));
            return self.condemned.contains(&member) || !is_compared;
        }
        self.sides().any(|side| side.is_outvoted && side.members.contains(&member))
    }

    /// Returns whether a replica must not serve these offsets.
    pub fn forbids_read(&self, member: Member, offsets: &Range<u64>) -> bool {
        let overlaps = |difference: &Difference| match &difference.subject {
            Subject::State => true,
            Subject::Records(differing) => {
                differing.start < offsets.end && offsets.start < differing.end
            }
        };
        self.found.iter().any(overlaps) && self.is_distrusted(member)
    }

    /// Returns a replica whose version would be lost if only `voters` remained, unless an operator
    /// has given that version up.
    pub fn endangered(&self, voters: &BTreeSet<Member>) -> Option<Member> {
        self.sides()
            .filter(|side| !side.is_incomplete && side.members.is_disjoint(voters))
            .find_map(|side| side.members.difference(&self.condemned).next().copied())
    }

    fn sides(&self) -> impl Iterator<Item = &Side> {
        self.found.iter().flat_map(|difference| &difference.sides)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    fn members<T: FromIterator<Member>>(nodes: &[u64]) -> T {
        nodes.iter().map(|node| Member::initial(NodeId(*node))).collect()
    }

    /// Returns a difference in which nodes 1 and 2 outvote node 3.
    fn difference(offsets: Range<u64>) -> Difference {
        let side = |nodes: &[u64], records| Side {
            members: members(nodes),
            records,
            is_incomplete: false,
            is_outvoted: nodes.len() == 1,
        };
        Difference {
            subject: Subject::Records(offsets),
            sides: vec![side(&[1, 2], 2), side(&[3], 1)],
        }
    }

    fn known() -> Differences {
        Differences { found: vec![difference(10..20)], ..Differences::default() }
    }

    #[test]
    fn a_difference_ends_only_when_all_of_it_was_compared_again() {
        for (subject, compared, ends) in [
            (Subject::Records(10..20), &[1, 2, 3][..], true),
            (Subject::Records(0..99), &[1, 2, 3, 4], true),
            (Subject::Records(0..99), &[1, 2], false),
            (Subject::Records(11..99), &[1, 2, 3], false),
            (Subject::Records(0..19), &[1, 2, 3], false),
            (Subject::State, &[1, 2, 3], false),
        ] {
            let mut differences = Differences { condemned: members(&[3]), ..known() };
            differences.record(&subject, &members::<Vec<_>>(compared), &[]);
            assert_eq!(differences.is_empty(), ends, "{subject:?} on {compared:?}");
            assert_eq!(differences.condemned.is_empty(), ends);
        }
    }

    #[test]
    fn many_differences_stay_bounded_and_a_second_comparison_adds_nothing() {
        let mut differences = Differences::default();
        for start in (0..1000).chain(0..1000) {
            let found = difference(start * 10..start * 10 + 2);
            differences.record(&found.subject.clone(), &members::<Vec<_>>(&[1, 2, 3]), &[found]);
        }
        assert_eq!(differences.found.len(), SEPARATE_MAX);
        assert_eq!(differences.sides().map(|side| side.records).sum::<u64>(), 3000);
    }

    #[test]
    fn a_difference_ends_with_the_last_replica_of_a_side() {
        for (left, ends) in [(1, false), (3, true)] {
            let mut differences = known();
            differences.retain_members(|member| member.node != NodeId(left));
            assert_eq!(differences.is_empty(), ends);
        }
    }

    #[test]
    fn a_repair_without_consent_stops_when_a_condemned_replica_has_records() {
        for accepts_loss in [false, true] {
            let mut differences = Differences { condemned: members(&[3]), accepts_loss, ..known() };
            differences.record(&Subject::Records(30..40), &[], &[difference(30..40)]);
            assert_eq!(differences.condemned.is_empty(), !accepts_loss);
        }
    }

    #[test]
    fn an_outvoted_replica_serves_only_other_offsets() {
        for (node, offsets, is_forbidden) in [
            (3, 0..11, true),
            (3, 19..99, true),
            (3, 0..10, false),
            (3, 20..99, false),
            (1, 0..99, false),
        ] {
            assert_eq!(known().forbids_read(Member::initial(NodeId(node)), &offsets), is_forbidden);
        }
    }

    #[test]
    fn the_operator_overrides_the_majority() {
        for (condemned, distrusted) in [(&[][..], &[3][..]), (&[3], &[3, 4]), (&[1, 2], &[1, 2, 4])]
        {
            let differences = Differences { condemned: members(condemned), ..known() };
            let mut all: Vec<Member> = members(&[1, 2, 3, 4]);
            all.retain(|member| differences.is_distrusted(*member));
            assert_eq!(all, members::<Vec<_>>(distrusted));
        }
    }

    #[test]
    fn the_last_replica_of_a_side_is_kept_unless_it_is_condemned() {
        for (voters, condemned, endangered) in [
            (&[1, 2, 4], &[][..], Some(3)),
            (&[1, 2, 4], &[3], None),
            (&[1, 2, 4], &[1, 2], Some(3)),
            (&[1, 3, 4], &[], None),
            (&[3, 4, 5], &[], Some(1)),
            (&[3, 4, 5], &[1, 2], None),
        ] {
            let differences = Differences { condemned: members(condemned), ..known() };
            let found = differences.endangered(&members(voters)).map(|member| member.node.0);
            assert_eq!(found, endangered, "{voters:?}, condemned {condemned:?}");
        }
    }
}
