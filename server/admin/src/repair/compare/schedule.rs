//! The schedule of background comparisons for one log.
//!
//! Invariant: offsets that were compared without a voter stay due for that voter until it has
//! compared them. The schedule is not stored, so a new leader begins with the state and the
//! rewritten records.

use raft::{Index, Member};
use server_core::compaction::Goal;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use uuid::Uuid;

/// The progress of one log.
#[derive(Default)]
pub(super) struct Schedule {
    /// The replicas that were caught up at the last check, each with the id of its process.
    present: BTreeMap<Member, Uuid>,
    /// The last applied entry when the state was last compared with all replicas in `present`.
    pub(super) state_at: Option<Index>,
    /// The goal and the first pack when the rewritten records were last scheduled.
    rewrite: Option<(Goal, Option<Index>)>,
    /// The offsets that remain to be compared, in the order of their turns.
    due: BTreeMap<Reason, Range<u64>>,
    /// For each voter, one range that includes all offsets which were compared without that voter.
    /// The range becomes due only at a check, so a voter that keeps failing costs one page per
    /// check.
    missed: BTreeMap<Member, Range<u64>>,
}

/// The reason for comparing a range of offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Rewritten,
    /// It is the turn of the segment that begins at this offset.
    Segment(u64),
    MissedBy(Member),
}

impl Schedule {
    pub(super) fn is_present(&self, member: Member) -> bool {
        self.present.contains_key(&member)
    }

    pub(super) fn present(&self) -> impl Iterator<Item = Member> {
        self.present.keys().copied()
    }

    /// Records a check, at which the `present` ones of `members` were caught up.
    pub(super) fn observe(&mut self, present: BTreeMap<Member, Uuid>, members: &[Member]) {
        // Compare the process ids too, because nothing else reveals a restart between two checks.
        if present.iter().any(|(member, process)| self.present.get(member) != Some(process)) {
            self.state_at = None;
            self.rewrite = None;
        }
        self.missed.retain(|member, _| members.contains(member));
        for (member, offsets) in self.missed.extract_if(.., |it, _| present.contains_key(it)) {
            widen(&mut self.due, Reason::MissedBy(member), offsets);
        }
        self.present = present;
    }

    /// Schedules the offsets below `end`, unless they were scheduled for the same `rewrite`. A pass
    /// that is under way finishes first, so that frequent rewrites cannot starve its end.
    pub(super) fn add_rewritten(&mut self, rewrite: (Goal, Option<Index>), end: u64) {
        if !self.due.contains_key(&Reason::Rewritten) && self.rewrite != Some(rewrite) {
            self.rewrite = Some(rewrite);
            self.due.extend((end > 0).then_some((Reason::Rewritten, 0..end)));
        }
    }

    /// Schedules a segment. The active one may be listed already, with an earlier end.
    pub(super) fn add_segment(&mut self, offsets: Range<u64>) {
        self.due.entry(Reason::Segment(offsets.start)).or_insert(offsets.clone()).end = offsets.end;
    }

    /// Forgets the segments that end at or below the first offset of the log.
    pub(super) fn trim(&mut self, first: u64) {
        self.due.retain(|reason, it| !matches!(reason, Reason::Segment(_)) || it.end > first);
    }

    pub(super) fn has_records_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Removes the next range, which the caller must pass to [`Self::advance`].
    pub(super) fn take_next(&mut self) -> Option<(Reason, Range<u64>)> {
        self.due.pop_first()
    }

    /// Records that `replied` have compared `offsets` up to `end`.
    pub(super) fn advance(
        &mut self,
        (reason, offsets): (Reason, Range<u64>),
        end: u64,
        voters: &BTreeSet<Member>,
        replied: &[Member],
    ) {
        let has_missed = |member: &Member| replied.len() < 2 || !replied.contains(member);
        match reason {
            Reason::MissedBy(member) if has_missed(&member) => {
                return widen(&mut self.missed, member, offsets);
            }
            Reason::MissedBy(_) => {}
            Reason::Rewritten | Reason::Segment(_) => {
                for voter in voters.iter().copied().filter(has_missed) {
                    widen(&mut self.missed, voter, offsets.start..end);
                }
            }
        }
        widen(&mut self.due, reason, end..offsets.end);
    }
}

/// Extends the range of `key` to include `offsets`.
fn widen<K: Ord>(ranges: &mut BTreeMap<K, Range<u64>>, key: K, offsets: Range<u64>) {
    if !offsets.is_empty() {
        let range = ranges.entry(key).or_insert(offsets.clone());
        *range = range.start.min(offsets.start)..range.end.max(offsets.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::NodeId;

    fn member(node: u64) -> Member {
        Member { node: NodeId(node), incarnation: 0 }
    }

    /// The nodes that are caught up, each with its process.
    type Present<'a> = &'a [(u64, u128)];

    /// Records a check of three voters.
    fn check(schedule: &mut Schedule, present: Present<'_>) {
        let present = present.iter().map(|(node, id)| (member(*node), Uuid::from_u128(*id)));
        schedule.observe(present.collect(), &[1, 2, 3].map(member));
    }

    /// Compares all due offsets in pages of ten, and returns the start of each page.
    fn compare(schedule: &mut Schedule, replied: impl Fn(u64) -> &'static [u64]) -> Vec<u64> {
        let mut starts = Vec::new();
        while let Some((reason, offsets)) = schedule.take_next() {
            starts.push(offsets.start);
            let replied: Vec<Member> = replied(offsets.start).iter().copied().map(member).collect();
            let end = offsets.end.min(offsets.start + 10);
            schedule.advance((reason, offsets), end, &[1, 2, 3].map(member).into(), &replied);
        }
        starts
    }

    const ALL: [(u64, u128); 3] = [(1, 0), (2, 7), (3, 8)];

    #[test]
    fn every_return_repeats_the_state_and_the_rewritten_records() {
        let restarted = [(1, 0), (2, 7), (3, 9)];
        let table: [(&[Present<'_>], bool); 4] = [
            (&[&ALL], false),
            (&[&ALL[..2]], false),
            (&[&ALL[..2], &ALL], true),
            (&[&restarted], true),
        ];
        for (checks, is_repeated) in table {
            let mut schedule = Schedule::default();
            check(&mut schedule, &ALL);
            schedule.state_at = Some(Index::ZERO);
            schedule.add_rewritten((Goal::default(), None), 20);
            assert_eq!(compare(&mut schedule, |_| &[1, 2, 3]), [0, 10]);
            for present in checks {
                check(&mut schedule, present);
            }
            schedule.add_rewritten((Goal::default(), None), 20);
            let repeated = (schedule.state_at.is_none(), schedule.has_records_due());
            assert_eq!(repeated, (is_repeated, is_repeated), "{checks:?}");
        }
    }

    #[test]
    fn a_page_stays_due_for_a_voter_until_it_has_compared_it() {
        let mut schedule = Schedule::default();
        check(&mut schedule, &ALL);
        schedule.add_segment(100..140);
        let busy = |start| if (110..130).contains(&start) { &[1, 2][..] } else { &[1, 2, 3] };
        assert_eq!(compare(&mut schedule, busy), [100, 110, 120, 130]);
        let table: [(Present<'_>, &'static [u64], &[u64]); 5] = [
            (&ALL[..2], &[1, 2], &[]),
            (&ALL, &[1, 2], &[110]),
            (&ALL, &[3], &[110]),
            (&ALL, &[1, 3], &[110, 120]),
            (&ALL, &[1, 2, 3], &[]),
        ];
        for (present, replied, pages) in table {
            check(&mut schedule, present);
            assert_eq!(compare(&mut schedule, |_| replied), pages, "{present:?} {replied:?}");
        }
    }

    #[test]
    fn nothing_stays_due_for_a_removed_replica_or_a_trimmed_segment() {
        let mut schedule = Schedule::default();
        schedule.add_segment(0..10);
        schedule.add_segment(10..15);
        schedule.add_segment(10..30);
        schedule.trim(10);
        assert_eq!(compare(&mut schedule, |_| &[1, 2]), [10, 20]);
        schedule.observe(BTreeMap::new(), &[1, 2].map(member));
        check(&mut schedule, &ALL);
        assert!(!schedule.has_records_due());
    }
}
