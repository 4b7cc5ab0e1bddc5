//! The next step for a damaged log. The first row that applies decides.
//!
//! | facts | step |
//! |---|---|
//! | no damage is left | done |
//! | the other replicas have not been queried | copy from them |
//! | the leader has purged or replaced a hole, and a cut there deletes no record | cut |
//! | the tail is lost, and a floor protects its committed entries | cut |
//! | the tier has not been searched | copy from it |
//! | the replicas that had the entries have purged them | wait for a rebuild or, without a quorum, for consent |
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

use super::sources::common_end;
use raft::NodeId;
use raft::peer_log::{Report, Running};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use storage::damage::{Damage, LostTail, Outline};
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
    /// The other replicas have purged the entries, and too few of them run to rebuild this one.
    ConsentToSkip,
    Tier,
    Controller,
    /// No source has been found so far.
    Consent,
}

/// Implements the first table in the module documentation.
pub(super) fn plan(facts: &Facts) -> Step {
    if facts.damage.is_empty() {
        return Step::Done;
    }
    let Some(mut holders) = facts.holders.clone() else { return Step::CopyFromReplicas };
    if let Some(cut) = cut_for_leader(facts, !holders.is_empty()) {
        return cut;
    }
    if let Some(tail) = facts.damage.tail {
        match step_for_tail(facts, tail) {
            Ok(step) => return step,
            Err(awaited) => holders.extend(awaited),
        }
    }
    if facts.tier == Answer::NotAsked {
        return Step::CopyFromTier;
    }
    if !holders.is_empty() && have_purged_all(facts, &holders) {
        let is_stopped_partition = facts.cut == Cut::AtEnd;
        let is_stuck = is_stopped_partition && !others_are_quorum(facts);
        return Step::Wait(if is_stuck { Awaited::ConsentToSkip } else { Awaited::Rebuild });
    }
    if !holders.is_empty() {
        return Step::Wait(Awaited::Replicas(holders.into_iter().collect()));
    }
    if facts.tier == Answer::Silent {
        return Step::Wait(Awaited::Tier);
    }
    match facts.controller {
        Answer::NotAsked => Step::AskController,
        Answer::Silent => Step::Wait(Awaited::Controller),
        Answer::NoSource => Step::Wait(Awaited::Consent),
    }
}

/// Returns the first entry of the hole that no intact entry follows.
fn last_hole(facts: &Facts) -> Option<Index> {
    facts.damage.at_end(&facts.own).map(|hole| hole.entries.start)
}

/// Returns a cut at a hole that the leader cannot fill, because it has other entries there or none.
fn cut_for_leader(facts: &Facts, has_holders: bool) -> Option<Step> {
    let from = match facts.cut {
        Cut::AtEnd if has_holders => last_hole(facts)?,
        // Without a holder the entries are lost, which must be reported.
        Cut::AtEnd | Cut::Never => return None,
        Cut::Anywhere => facts.damage.holes.first()?.entries.start,
    };
    let (node, leader) = leader(facts)?;
    let floor = leader.last()?;
    let shared_end = common_end(&facts.own, leader);
    let is_purged = has_purged(leader, from);
    let is_overwritten = from >= shared_end;
    let is_discarded = facts.is_end_replaced && last_hole(facts) == Some(from);
    if !(is_purged || is_overwritten || is_discarded) {
        return None;
    }
    let first_kept = leader.purged.map_or(from, |purged| purged.index.next().max(from));
    Some(Step::Cut { from, floor, kept: Some((node, first_kept..shared_end)) })
}

/// Returns the step for a lost tail, or the replicas to wait for, which are none if it is lost.
fn step_for_tail(facts: &Facts, tail: LostTail) -> Result<Step, Vec<NodeId>> {
    let from = match last_hole(facts) {
        Some(discarded) if facts.is_end_replaced => discarded,
        Some(_) | None => tail.from,
    };
    let tails = facts.reports.iter().filter_map(|(_, report)| report.as_ref()?.outline.tail);
    let durable = tails.map(|it| it.durable).fold(tail.durable, Index::max);
    let awaited = match floor_of_tail(facts, durable) {
        Ok(floor) => return Ok(Step::Cut { from, floor, kept: None }),
        Err(awaited) => awaited,
    };
    if planted!(VotesBelowFloor) && !awaited.is_empty() {
        return Ok(Step::Cut { from, floor: Position::new(Term::ZERO, Index::ZERO), kept: None });
    }
    let has_longer_tail_elsewhere = durable > tail.durable;
    if awaited.is_empty() && has_longer_tail_elsewhere {
        return Ok(Step::ExtendTail(durable));
    }
    Err(awaited)
}

/// Returns whether every one of `holders` has purged every hole.
fn have_purged_all(facts: &Facts, holders: &BTreeSet<NodeId>) -> bool {
    let (Some(last), None) = (facts.damage.holes.last(), facts.damage.tail) else { return false };
    let mut reports = facts.reports.iter().filter(|(node, _)| holders.contains(node));
    reports.all(|(_, report)| {
        report.as_ref().is_some_and(|report| has_purged(&report.outline, last.entries.start))
    })
}

/// Returns whether the other running replicas can elect a leader without this one.
fn others_are_quorum(facts: &Facts) -> bool {
    let running = facts.reports.iter().filter_map(|(_, report)| report.as_ref()?.running);
    let voter_counts: Vec<usize> = running.filter_map(|running| running.voters).collect();
    voter_counts.iter().any(|voters| 2 * voter_counts.len() > *voters)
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
    let is_damaged_from =
        |from| [last_hole(facts), facts.damage.tail.map(|it| it.from)].contains(&Some(from));
    if *step == Step::Wait(Awaited::Consent) && !is_searched {
        return Err(Violation::LossReportedDuringSearch);
    }
    let Step::Cut { from, kept, .. } = step else { return Ok(()) };
    let is_safe = is_damaged_from(*from) || (kept.is_some() && facts.cut == Cut::Anywhere);
    if is_safe { Ok(()) } else { Err(Violation::CutOfIntactEntries) }
}
