//! The second table: the next step for a damaged log. The first row that applies decides.
//!
//! | facts | step |
//! |---|---|
//! | no damage is left | done |
//! | the other replicas have not been queried | copy from them |
//! | the leader has purged or replaced a hole, and a cut there deletes no record | cut |
//! | the tail is lost, and a floor protects its committed entries | cut |
//! | the tier has not been searched | copy from it |
//! | a replica may have the entries, or the tier cannot be read | wait |
//! | the controller has not confirmed the placement | query it, or else wait |
//! | otherwise | wait for consent, and keep searching |
//!
//! A replica that waits for `repair-after-ms` is [rebuilt](is_due_for_rebuild) from intact ones.
//!
//! A replica may have acknowledged the entries of its lost tail. A *floor* is at least as recent as
//! every committed one of them. The replica votes for no log below it, so every leader sends them
//! again.
//!
//! | the other replicas | lost tail |
//! |---|---|
//! | one leads in the term of this replica's vote, or later | the floor is that leader's last entry |
//! | one does not respond, or is not running yet | wait |
//! | every quorum has a voter with its whole tail | the floor is the most recent of their logs |
//! | an operator has accepted the loss on the most complete one | the floor is its last entry |
//! | one has more entries, or as many and its whole tail | wait, because an operator continues from that one |
//! | otherwise | it is lost, up to the longest of all tails |

use super::standing::common_end;
use raft::NodeId;
use raft::peer_log::{Report, Running};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use storage::damage::{Damage, Outline};
use storage::{Index, Position, Term, planted};

/// The longest delay for a stopped replica whose damaged entries the others have purged. It cannot
/// be healed, so it only gets the time to reopen, which succeeds if a checkpoint covers the damage.
const UNHEALABLE_DELAY_MAX: Duration = Duration::from_secs(10);

/// The knowledge about one log during an attempt to heal it.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) damage: Damage,
    pub(super) own: Outline,
    /// The term of the replica's vote.
    pub(super) voted: Term,
    pub(super) cut: Cut,
    /// The reports of the other replicas, with `None` for each that did not respond.
    pub(super) reports: Vec<(NodeId, Option<Report>)>,
    /// The possible sources of the remaining holes, or `None` before the replicas are queried.
    pub(super) holders: Option<BTreeSet<NodeId>>,
    /// Whether another replica has stand-ins that do not fit the holes at the end of the log.
    pub(super) is_end_replaced: bool,
    pub(super) tier: Answer,
    pub(super) controller: Answer,
}

/// The holes at which a log may be cut.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Cut {
    #[default]
    Never,
    /// Only a hole that no intact entry follows, because such an entry may be the last copy of its
    /// records.
    AtEnd,
    /// Any hole. This suits a log of commands, which a snapshot can replace.
    Anywhere,
}

/// The result of asking the tier or the controller for a further source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Answer {
    #[default]
    NotAsked,
    Silent,
    NoSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Done,
    CopyFromReplicas,
    CopyFromTier,
    AskController,
    /// Removes the entries from `from` on. `kept` are those that a leader must first show to have
    /// intact.
    Cut {
        from: Index,
        floor: Position,
        kept: Option<(NodeId, Range<Index>)>,
    },
    /// Records that some replica had the entries below this index. Once the loss is accepted, this
    /// log then covers the tails of the others.
    ExtendTail(Index),
    Wait(Awaited),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Awaited {
    /// These replicas did not respond, or their entries cannot be used.
    Replicas(Vec<NodeId>),
    /// The other replicas have purged the entries, so none will provide them.
    Rebuild,
    Tier,
    Controller,
    /// No source has been found so far.
    Consent,
}

/// Implements the first table in the module documentation.
pub(super) fn plan(facts: &Facts) -> Step {
    let Facts { damage, own, reports, .. } = facts;
    if damage.is_empty() {
        return Step::Done;
    }
    let Some(mut holders) = facts.holders.clone() else { return Step::CopyFromReplicas };
    let end = damage.at_end(own).map(|end| end.entries.start);
    let replaced = end.filter(|_| facts.is_end_replaced);
    let hole = match facts.cut {
        Cut::Never => None,
        // Cut only if another replica holds the entries. Otherwise they are lost, which must be
        // reported.
        Cut::AtEnd => end.filter(|_| !holders.is_empty()),
        Cut::Anywhere => damage.holes.first().map(|hole| hole.entries.start),
    };
    if let Some((from, (node, leader))) = hole.zip(leader(facts))
        && let Some(floor) = leader.last()
        && (has_purged(leader, from) || from >= common_end(own, leader) || replaced == hole)
    {
        let first = leader.purged.map_or(from, |purged| purged.index.next().max(from));
        return Step::Cut { from, floor, kept: Some((node, first..common_end(own, leader))) };
    }
    if let Some(tail) = damage.tail {
        let from = replaced.unwrap_or(tail.from);
        let tails = reports.iter().filter_map(|(_, report)| report.as_ref()?.outline.tail);
        let durable = tails.map(|it| it.durable).fold(tail.durable, Index::max);
        match floor_of_tail(facts, durable) {
            Ok(floor) => return Step::Cut { from, floor, kept: None },
            Err(nodes) if planted!(VotesBelowFloor) && !nodes.is_empty() => {
                let floor = Position::new(Term::ZERO, Index::ZERO);
                return Step::Cut { from, floor, kept: None };
            }
            Err(nodes) if nodes.is_empty() && durable > tail.durable => {
                return Step::ExtendTail(durable);
            }
            Err(nodes) => holders.extend(nodes),
        }
    }
    let has_purged_all = |(node, report): &(NodeId, Option<Report>)| {
        let last = damage.holes.last().filter(|_| damage.tail.is_none());
        let log = report.as_ref().map(|report| &report.outline).zip(last);
        !holders.contains(node) || log.is_some_and(|(log, it)| has_purged(log, it.entries.start))
    };
    match (facts.tier, holders.is_empty(), facts.controller) {
        (Answer::NotAsked, ..) => Step::CopyFromTier,
        (_, false, _) if reports.iter().all(has_purged_all) => Step::Wait(Awaited::Rebuild),
        (_, false, _) => Step::Wait(Awaited::Replicas(holders.into_iter().collect())),
        (Answer::Silent, ..) => Step::Wait(Awaited::Tier),
        (.., Answer::NotAsked) => Step::AskController,
        (.., Answer::Silent) => Step::Wait(Awaited::Controller),
        (.., Answer::NoSource) => Step::Wait(Awaited::Consent),
    }
}

pub(super) fn has_purged(log: &Outline, index: Index) -> bool {
    log.purged.is_some_and(|purged| purged.index >= index)
}

/// Returns a leader that has every committed entry which the replica can have acknowledged.
fn leader(facts: &Facts) -> Option<(NodeId, &Outline)> {
    let leaders = facts.reports.iter().filter_map(|(node, report)| {
        let Report { outline, running } = report.as_ref()?;
        Some((running.as_ref()?.leads_in?, *node, outline))
    });
    let (term, node, outline) = leaders.max_by_key(|(term, ..)| *term)?;
    (term >= facts.voted).then_some((node, outline))
}

/// Implements the second table in the module documentation. The error lists the replicas to wait
/// for. Some replica had the entries below `durable`.
fn floor_of_tail(facts: &Facts, durable: Index) -> Result<Position, Vec<NodeId>> {
    let Facts { own, reports, .. } = facts;
    if let Some(floor) = leader(facts).and_then(|(_, log)| log.last()) {
        return Ok(floor);
    }
    let silent_or = |is_listed: &dyn Fn(&Report) -> bool| -> Vec<NodeId> {
        let listed = reports.iter().filter(|(_, report)| report.as_ref().is_none_or(is_listed));
        listed.map(|(node, _)| *node).collect()
    };
    let absent = silent_or(&|report| report.running.is_none() && report.outline.tail.is_none());
    if !absent.is_empty() {
        return Err(absent);
    }
    let mut whole = Vec::new();
    let mut newest = own.last();
    for Report { outline, running } in reports.iter().filter_map(|(_, report)| report.as_ref()) {
        newest = newest.max(outline.last()).max(running.and_then(|running| running.floor));
        if let Some(Running { voters: Some(voters), floor: None, has_accepted_loss, .. }) = running
        {
            whole.extend(outline.last().map(|last| (last, *voters, *has_accepted_loss)));
        }
    }
    if let Some((floor, voters, has_accepted_loss)) = whole.iter().copied().max() {
        let meets_every_quorum = 2 * whole.len() >= voters;
        // Without a quorum of intact logs, require that the loss was accepted, because lost tails
        // may be longer than any replica knows.
        let is_accepted =
            has_accepted_loss && Some(floor) >= newest && floor.index.next() >= durable;
        if meets_every_quorum || is_accepted {
            return Ok(floor);
        }
    }
    let rank = |log: &Outline| (log.last(), log.tail.is_none());
    Err(silent_or(&|report| rank(&report.outline) > rank(own)))
}

/// Returns whether a replica has waited long enough to be replaced. A `delay` of zero is never.
pub(super) fn is_due_for_rebuild(is_unhealable: bool, waited: Duration, delay: Duration) -> bool {
    !delay.is_zero() && (waited >= delay || (is_unhealable && waited >= UNHEALABLE_DELAY_MAX))
}

/// A step that gives up something that a source may have.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    LossReportedDuringSearch,
    /// No leader has shown that it has the intact entries which a cut deletes.
    CutOfIntactEntries,
}

/// Checks that a step gives up nothing that a source may have.
pub(super) fn check_invariants(facts: &Facts, step: &Step) -> Result<(), Violation> {
    let is_searched = facts.reports.iter().all(|(_, report)| report.is_some())
        && facts.holders.as_ref().is_some_and(BTreeSet::is_empty)
        && (facts.tier, facts.controller) == (Answer::NoSource, Answer::NoSource);
    let end = facts.damage.at_end(&facts.own).map(|end| end.entries.start);
    let is_damaged_from = |from| [end, facts.damage.tail.map(|it| it.from)].contains(&Some(from));
    if *step == Step::Wait(Awaited::Consent) && !is_searched {
        return Err(Violation::LossReportedDuringSearch);
    }
    let Step::Cut { from, kept, .. } = step else { return Ok(()) };
    let is_safe = is_damaged_from(*from) || (kept.is_some() && facts.cut == Cut::Anywhere);
    is_safe.then_some(()).ok_or(Violation::CutOfIntactEntries)
}
