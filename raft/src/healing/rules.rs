//! Decides which entries of another replica may fill a hole, and when a lost tail may be dropped.
//!
//! A replica may have acknowledged the entries of its lost tail. It drops the tail only with a
//! *floor*: a position that is at least as recent as every committed one of them. It votes for no
//! log below the floor, so every leader has those entries and sends them again.
//!
//! | the other replicas | plan |
//! |---|---|
//! | one leads in the term of this replica's vote, or later | the floor is that leader's last entry |
//! | one does not respond, or is not running yet | wait |
//! | every quorum has a voter with its whole tail | the floor is the most recent of their logs |
//! | an operator has accepted the loss on the most complete one | the floor is its last entry |
//! | one has more entries, or as many and its whole tail | wait, because an operator continues from that one |
//! | otherwise | the tail is lost |

use crate::transport::NodeId;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use storage::damage::{Damage, Hole, Outline};
use storage::{Header, Index, Position, StoredEntry, Term, pack};

/// The holes at which a stopped log may be cut, if the leader has purged or replaced their entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// The log is not cut.
    Never,
    /// Only a hole that no intact entry follows, because that may be the last copy of its records.
    AtEnd,
    /// Any hole, because a snapshot replaces commands.
    Anywhere,
}

impl Cut {
    /// `damaged_end` is the index from which the log has only holes.
    pub(super) fn is_allowed(self, from: Index, damaged_end: Option<Index>) -> bool {
        match self {
            Self::Never => false,
            Self::AtEnd => damaged_end == Some(from),
            Self::Anywhere => true,
        }
    }
}

/// A replica's description of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) outline: Outline,
    pub(super) running: Option<Running>,
}

/// The part of a report that only a running replica knows.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Running {
    /// The number of voters, if this replica is one of them.
    pub(super) voters: Option<usize>,
    pub(super) leads_in: Option<Term>,
    /// Its own floor, until it has caught up with it.
    pub(super) floor: Option<Position>,
    /// Whether its log ends with a tail whose loss an operator has accepted.
    pub(super) has_accepted_loss: bool,
}

/// The reports of the other replicas, with `None` for each that did not respond.
pub(super) type Reports = [(NodeId, Option<Report>)];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TailPlan {
    Drop {
        floor: Position,
    },
    Wait(Vec<NodeId>),
    /// Some replica had the entries below `durable`.
    Lost {
        durable: Index,
    },
}

/// Returns the index below which two logs have the same entries. All entries of a term come from
/// one leader's log, so both agree with that log up to their last entry of the term (Raft, section
/// 5.3).
pub(super) fn common_end(own: &Outline, other: &Outline) -> Index {
    let shared_end = |(term, last): &(Term, Index)| {
        let (_, other_last) = other.terms.iter().find(|(other_term, _)| other_term == term)?;
        Some(last.min(other_last).next())
    };
    own.terms.iter().rev().find_map(shared_end).unwrap_or(Index::ZERO)
}

/// Returns whether the entry that `other` has at `position` is the one that `own` had there.
pub(super) fn is_same_entry(own: &Outline, other: &Outline, position: Position) -> bool {
    // The other log may have been truncated since its outline was taken.
    let term = other.terms.iter().find(|(_, last)| *last >= position.index).map(|(term, _)| *term);
    position.index < common_end(own, other) && term == Some(position.term)
}

/// Returns whether an entry leaves the end of the log at its offset. A replica with a longer log
/// spreads the offsets of a discard over more stand-ins, of which a part may not.
pub(super) fn fits_end(end: &Hole, header: &Header) -> bool {
    if header.position.index.next() == end.entries.end {
        header.next_offset() == end.offsets.end
    } else {
        header.next_offset() <= end.offsets.end
    }
}

/// Returns the offsets of the records in an entry. A pack has records, although it takes no
/// offsets.
pub(super) fn record_offsets(StoredEntry { header, payload }: &StoredEntry) -> Range<u64> {
    if !pack::is_pack(header.kind, payload) {
        return header.base_offset.get()..header.next_offset().get();
    }
    // Compaction drops the first batches of a pack, so it stands for every offset before its end.
    let last = pack::decode(payload).ok().and_then(|mut batches| batches.pop());
    0..last.map_or(u64::MAX, |batch| batch.next_offset().cast_unsigned())
}

pub(super) fn has_purged(log: &Outline, index: Index) -> bool {
    log.purged.is_some_and(|purged| purged.index >= index)
}

/// Returns whether all of `nodes` have purged the start of every hole.
pub(super) fn is_purged_on(nodes: &[NodeId], damage: &Damage, reports: &Reports) -> bool {
    let (Some(last), None) = (damage.holes.last(), damage.tail) else { return false };
    let mut listed = reports.iter().filter(|(node, _)| nodes.contains(node));
    listed.all(|(_, report)| {
        report.as_ref().is_some_and(|report| has_purged(&report.outline, last.entries.start))
    })
}

/// Returns the log of a leader that has every committed entry which a replica with a vote of term
/// `voted` can have acknowledged.
pub(super) fn leader_since(voted: Term, reports: &Reports) -> Option<(NodeId, &Outline)> {
    let leaders = reports.iter().filter_map(|(node, report)| {
        let Report { outline, running } = report.as_ref()?;
        Some((running.as_ref()?.leads_in?, *node, outline))
    });
    let (term, node, outline) = leaders.max_by_key(|(term, ..)| *term)?;
    (term >= voted).then_some((node, outline))
}

/// Implements the table in the module documentation.
pub(super) fn plan_tail(own: &Outline, voted: Term, reports: &Reports) -> TailPlan {
    if let Some(floor) = leader_since(voted, reports).and_then(|(_, log)| log.last()) {
        return TailPlan::Drop { floor };
    }
    let silent_or = |is_listed: &dyn Fn(&Report) -> bool| -> Vec<NodeId> {
        let listed = reports.iter().filter(|(_, report)| report.as_ref().is_none_or(is_listed));
        listed.map(|(node, _)| *node).collect()
    };
    let absent = silent_or(&|report| report.running.is_none() && report.outline.tail.is_none());
    if !absent.is_empty() {
        return TailPlan::Wait(absent);
    }

    let mut whole = Vec::new();
    let mut newest = own.last();
    let mut durable = own.tail.map_or(Index::ZERO, |tail| tail.durable);
    for Report { outline, running } in reports.iter().filter_map(|(_, report)| report.as_ref()) {
        newest = newest.max(outline.last()).max(running.and_then(|running| running.floor));
        durable = durable.max(outline.tail.map_or(Index::ZERO, |tail| tail.durable));
        if let Some(Running { voters: Some(voters), floor: None, has_accepted_loss, .. }) = running
        {
            whole.extend(outline.last().map(|last| (last, *voters, *has_accepted_loss)));
        }
    }
    if let Some((floor, voters, has_accepted_loss)) = whole.iter().copied().max() {
        let meets_every_quorum = 2 * whole.len() >= voters;
        // Lost tails may be longer than any replica knows, so only consent replaces a quorum.
        let is_accepted =
            has_accepted_loss && Some(floor) >= newest && floor.index.next() >= durable;
        if meets_every_quorum || is_accepted {
            return TailPlan::Drop { floor };
        }
    }
    let rank = |log: &Outline| (log.last(), log.tail.is_none());
    let ahead = silent_or(&|report| rank(&report.outline) > rank(own));
    if ahead.is_empty() { TailPlan::Lost { durable } } else { TailPlan::Wait(ahead) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;
    use storage::Offset;
    use storage::damage::LostTail;

    fn at(term: u64, index: u64) -> Position {
        Position::new(Term::new(term), Index::new(index))
    }

    fn log(terms: &[(u64, u64)]) -> Outline {
        let terms = terms.iter().map(|(term, last)| (Term::new(*term), Index::new(*last)));
        Outline { terms: terms.collect(), ..Outline::default() }
    }

    /// Returns a hole in a log whose entries have ten offsets each.
    fn hole(entries: Range<u64>) -> Hole {
        Hole {
            segment: Index::ZERO,
            entries: Index::new(entries.start)..Index::new(entries.end),
            offsets: Offset::new(10 * entries.start)..Offset::new(10 * entries.end),
            header: None,
            term: Term::new(1),
            later_terms: Vec::new(),
        }
    }

    #[test]
    fn a_cut_at_the_end_deletes_no_entry() {
        for (cut, holes, expected) in [
            (Cut::Never, vec![hole(5..10)], false),
            (Cut::AtEnd, vec![hole(5..10)], true),
            (Cut::AtEnd, vec![hole(5..6), hole(6..10)], true),
            (Cut::AtEnd, vec![hole(5..6), hole(7..10)], false),
            (Cut::AtEnd, vec![hole(5..9)], false),
            (Cut::Anywhere, vec![hole(5..6)], true),
        ] {
            let damage = Damage { holes, tail: None };
            let end = damage.at_end(&log(&[(1, 9)])).map(|end| end.entries.start);
            assert_eq!(cut.is_allowed(Index::new(5), end), expected, "{cut:?} {damage:?}");
        }
    }

    #[test]
    fn the_stand_ins_of_a_longer_log_do_not_move_the_end() {
        for (discarded, own, expected) in
            [(5..8, 5..8, true), (5..6, 5..8, true), (5..9, 5..8, false), (5..9, 5..6, false)]
        {
            let header = hole(discarded).stand_in(Index::new(5)).header;
            assert_eq!(fits_end(&hole(own), &header), expected, "{header:?}");
        }
    }

    #[test]
    fn holes_count_as_purged_only_if_no_replica_may_still_have_one() {
        let damage = Damage { holes: vec![hole(3..4), hole(7..8)], tail: None };
        let purged_to = |index| {
            let outline = Outline { purged: Some(at(1, index)), ..Outline::default() };
            Some(Report { outline, running: None })
        };
        for (third, expected) in [(purged_to(7), true), (purged_to(6), false), (None, false)] {
            let nodes = [NodeId(2), NodeId(3)];
            let reports = [(nodes[0], purged_to(9)), (nodes[1], third)];
            assert_eq!(is_purged_on(&nodes, &damage, &reports), expected, "{reports:?}");
        }
    }

    #[test]
    fn only_an_entry_of_the_common_history_fills_a_hole() {
        let own = log(&[(1, 5), (3, 9)]);
        for (other, position, expected) in [
            (log(&[(1, 5), (3, 20)]), at(3, 9), true),
            (log(&[(1, 5), (3, 20)]), at(3, 10), false),
            // The hole has taken all entries of term 2.
            (log(&[(1, 5), (2, 7), (3, 8)]), at(2, 6), true),
            (log(&[(1, 5), (2, 7)]), at(2, 6), false),
            (log(&[(1, 9)]), at(1, 5), true),
            (log(&[(1, 9)]), at(1, 6), false),
            (log(&[(1, 5), (3, 9)]), at(4, 8), false),
        ] {
            assert_eq!(is_same_entry(&own, &other, position), expected, "{other:?} {position}");
        }
    }

    #[test]
    fn a_tail_is_dropped_only_if_another_replica_has_its_committed_entries() {
        let cut = |last: u64, durable| {
            let from = Index::new(last + 1);
            let tail = LostTail { from, offset: Offset::ZERO, durable: Index::new(durable) };
            Outline { tail: Some(tail), ..log(&[(2, last)]) }
        };
        let voter =
            Running { voters: Some(3), leads_in: None, floor: None, has_accepted_loss: false };
        let accepted = Running { has_accepted_loss: true, ..voter };
        let runs =
            |last, running| Some(Report { outline: log(&[(2, last)]), running: Some(running) });
        let leads = |term| runs(12, Running { leads_in: Some(Term::new(term)), ..voter });
        let stopped = |outline| Some(Report { outline, running: None });
        let drop_to = |index| TailPlan::Drop { floor: at(2, index) };
        let wait_for = |node| TailPlan::Wait(vec![NodeId(node)]);
        let lost = |durable| TailPlan::Lost { durable: Index::new(durable) };
        for (others, expected) in [
            (vec![], lost(10)),
            (vec![leads(2), None], drop_to(12)),
            (vec![leads(1), None], wait_for(3)),
            (vec![runs(12, voter), stopped(log(&[(2, 12)]))], wait_for(3)),
            (vec![runs(7, voter), runs(8, voter)], drop_to(8)),
            (vec![runs(10, voter), stopped(cut(3, 11))], wait_for(2)),
            (vec![runs(10, accepted), stopped(cut(3, 11))], drop_to(10)),
            (vec![runs(9, accepted), stopped(cut(3, 11))], wait_for(2)),
            (
                vec![runs(9, voter), runs(3, Running { floor: Some(at(2, 11)), ..voter })],
                wait_for(2),
            ),
            (vec![runs(12, Running { voters: None, ..voter })], wait_for(2)),
            (vec![runs(5, voter), stopped(cut(3, 11))], wait_for(2)),
            (vec![stopped(cut(5, 6)), stopped(cut(3, 11))], lost(11)),
        ] {
            let reports: Vec<_> = (2..).map(NodeId).zip(others).collect();
            assert_eq!(plan_tail(&cut(5, 10), Term::new(2), &reports), expected, "{reports:?}");
        }
    }
}
