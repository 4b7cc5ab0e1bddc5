//! Decides which markers and admissions the holes get.
//!
//! Invariants, for a replica that replays the stand-ins:
//! - No record of an aborted transaction becomes visible.
//! - No intact record of a committed transaction is hidden, unless a doubt names it.
//! - A transaction that is left open is ended by its coordinator, or as an orphan.

use super::crossings::{Crossing, End, Unfinished};
use super::filling::Filling;
use crate::partition::transactions::OpenTransaction;
use crate::transaction::TransactionalId;
use protocol::batch::Decision::{self, Abort, Commit};
use std::collections::BTreeMap;
use storage::EntryKind;

/// The id of a transaction whose admission is lost. With serial 0, no coordinator knows it.
const LOST_ID: &str = "__lost";

/// The effects that the lost entries have left on this replica.
#[derive(Default)]
pub(super) struct Evidence {
    /// The offset of the abort marker, by the offset of each aborted last batch before a hole.
    pub(super) aborted: BTreeMap<u64, u64>,
    /// The offset below which the index of aborts has every marker.
    pub(super) indexed_below: u64,
    /// The transactions that are open after the surveyed entries, if these were all applied.
    pub(super) still_open: Option<Vec<Unfinished>>,
}

/// The fate of a transaction that was open before some holes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The transaction needs no marker in the holes.
    Continues,
    /// The transaction has ended in the holes. `None` is an unknown decision.
    Ended(Option<Decision>),
    /// The transaction may have ended in the holes, and the producer's later entries must not share
    /// its outcome.
    MayHaveEnded(Option<Decision>),
    /// The transaction may have committed in the holes, but whatever ends it later cannot commit it
    /// wrongly.
    MayHaveCommitted,
}

fn fate(crossing: &Crossing, holes_end: u64, evidence: &Evidence) -> Fate {
    let Some(before) = &crossing.before else { return Fate::Continues };
    let end = crossing.after.map(|it| it.end);
    let is_open = evidence.still_open.as_ref().map(|all| all.iter().any(|it| is_same(before, it)));
    let has_ended =
        crossing.has_ended || (is_open == Some(false) && matches!(end, None | Some(End::Open)));
    let Some((_, last_batch)) = before.batches else {
        // The transaction has no records yet, so abort it if it may have ended. Its admission must
        // not be mistaken for that of a later transaction.
        return match end {
            _ if has_ended => Fate::Ended(Some(Abort)),
            Some(End::Open | End::Hidden) if is_open.is_none() => Fate::MayHaveEnded(Some(Abort)),
            _ => Fate::Continues,
        };
    };
    if let Some(marker) = evidence.aborted.get(&last_batch) {
        return if *marker < holes_end { Fate::Ended(Some(Abort)) } else { Fate::Continues };
    }
    // No abort is indexed, so a marker in holes that the index covers can only be a commit.
    let decision = (evidence.indexed_below >= holes_end).then_some(Commit);
    match end {
        _ if has_ended => Fate::Ended(decision),
        _ if is_open == Some(true) => Fate::Continues,
        // The index would list the earlier batch if this abort belonged to the same transaction.
        Some(End::Marker(Abort, at)) if at < evidence.indexed_below => Fate::Ended(Some(Commit)),
        None | Some(End::Marker(Abort, _)) => Fate::MayHaveCommitted,
        // The source of a copy has committed all its transactions.
        Some(_) if before.is_copied => Fate::Continues,
        Some(End::Marker(Commit, _)) if decision.is_some() => Fate::Continues,
        Some(_) => Fate::MayHaveEnded(is_open.map(|_| Commit)),
    }
}

fn is_same(earlier: &Unfinished, later: &Unfinished) -> bool {
    let serial = |it: &Unfinished| it.admission.as_ref().map(|open| open.serial);
    earlier.producer.id == later.producer.id
        && match earlier.batches {
            Some((_, last)) => later.batches.is_some_and(|(first, _)| first <= last),
            None => serial(earlier) == serial(later),
        }
}

/// Adds the markers, admissions and doubts of the crossings to the holes.
pub(super) fn decide(crossings: &[Crossing], evidence: &Evidence, holes: &mut [Filling]) {
    let fates = crossings.iter().map(|crossing| {
        let end = holes.get(crossing.holes.end - 1).map_or(0, |hole| hole.offsets.end);
        (crossing, fate(crossing, end, evidence))
    });
    let (located, mut others): (Vec<_>, Vec<_>) =
        fates.partition(|(it, fate)| it.holes.len() == 1 && matches!(fate, Fate::Ended(_)));
    for (crossing, fate) in located {
        fill(crossing, fate, evidence, holes);
    }
    // The space that the markers above leave in the holes shows whether the other transactions can
    // have ended there.
    for (crossing, fate) in &mut others {
        let between = holes.get(crossing.holes.clone()).unwrap_or_default();
        if !matches!(fate, Fate::Ended(_)) && !may_have_ended(crossing, between) {
            *fate = Fate::Continues;
        }
    }
    // The holes have limited space, so place proven ends first, and among equals those whose holes
    // end earliest.
    others.sort_by_key(|(it, fate)| (!matches!(fate, Fate::Ended(_)), it.holes.end));
    for (crossing, fate) in others {
        fill(crossing, fate, evidence, holes);
    }
}

fn may_have_ended(crossing: &Crossing, holes: &[Filling]) -> bool {
    if crossing.after.is_none_or(|it| it.is_copied) {
        return holes.iter().any(|hole| hole.is_tail() || hole.may_have_marker(0));
    }
    // The later entries need a new admission, so the holes must also fit a command after the
    // marker.
    let mut after_marker = holes.iter().skip_while(|hole| !hole.may_have_marker(0)).skip(1);
    holes.iter().any(|hole| hole.may_have_marker(1))
        || after_marker.any(|hole| hole.may_have(EntryKind::Command))
}

fn fill(crossing: &Crossing, fate: Fate, evidence: &Evidence, holes: &mut [Filling]) {
    let holes = holes.get_mut(crossing.holes.clone()).unwrap_or_default();
    let Some(before) = &crossing.before else {
        admit(crossing, evidence, holes);
        return;
    };
    let is_last = crossing.after.is_none() && !crossing.has_ended;
    if matches!(fate, Fate::Ended(None) | Fate::MayHaveEnded(None) | Fate::MayHaveCommitted)
        && let Some(((first, _), hole)) = before.batches.zip(holes.first())
    {
        let offsets = format!("{first} to {}", hole.offsets.start.saturating_sub(1));
        let unless = if is_last { ", unless its coordinator can still commit it" } else { "" };
        let text = doubt(before.producer.id, &offsets) + unless;
        for hole in holes.iter_mut() {
            hole.doubts.push(text.clone());
        }
    }
    let (Fate::Ended(decision) | Fate::MayHaveEnded(decision)) = fate else { return };
    // Prefer a hole that fits both the marker and the bridge command. A marker displaces the bridge
    // only if a proven end shows that the hole had no command.
    let keeps_bridge = |it: &Filling| it.may_have_marker(it.may_have(EntryKind::Command).into());
    let replaces_bridge = |hole: &Filling| {
        matches!(fate, Fate::Ended(_)) && hole.opened.is_empty() && hole.may_have_marker(0)
    };
    let at = holes.iter().position(keeps_bridge).or_else(|| holes.iter().position(replaces_bridge));
    let is_complete = match at.and_then(|at| holes.get_mut(at..)) {
        Some(rest) => {
            if let Some(hole) = rest.first_mut() {
                // An unknown decision becomes an abort, because a commit could expose aborted
                // records.
                hole.markers.push((before.producer, decision.unwrap_or(Abort)));
            }
            admit(crossing, evidence, rest)
        }
        // A command can commit a copied transaction, without any marker.
        None => is_last || (before.is_copied && decision == Some(Commit)),
    };
    for hole in holes {
        hole.is_overfull |= !is_complete;
    }
}

/// Admits the transaction that follows the holes. Returns `false` if it needs that, and they have
/// no room.
fn admit(crossing: &Crossing, evidence: &Evidence, holes: &mut [Filling]) -> bool {
    let Some(sequel) = crossing.after.filter(|it| !it.is_copied) else { return true };
    let Some(hole) = holes.iter_mut().rfind(|hole| hole.may_have(EntryKind::Command)) else {
        return matches!(sequel.end, End::Marker(Commit, _));
    };
    let producer = sequel.producer;
    let has_marker = matches!(sequel.end, End::Marker(..));
    if !has_marker && evidence.still_open.is_none() {
        let unless = if sequel.end == End::Open { "" } else { ", unless its marker is intact" };
        hole.doubts.push(doubt(producer.id, &format!("from {} on", sequel.offset)) + unless);
    }
    let mut known = evidence.still_open.iter().flatten().filter_map(|open| open.admission.clone());
    hole.opened.push(match known.find(|it| it.producer == producer && !has_marker) {
        Some(open) => OpenTransaction { first_offset: None, ..open },
        None => OpenTransaction {
            id: TransactionalId::new(LOST_ID).expect("the id is valid"),
            producer,
            serial: 0,
            opened_at_ms: 0,
            first_offset: None,
        },
    });
    true
}

fn doubt(producer_id: i64, offsets: &str) -> String {
    format!(
        "the outcome of the transaction of producer {producer_id} with records among offsets \
         {offsets} is unknown, so the discard aborts it"
    )
}
