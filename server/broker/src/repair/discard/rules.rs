//! Validates a discard, and determines its loss.
//!
//! | the planned stand-ins | without `--force` | with it |
//! |---|---|---|
//! | replace entries that a source may still have | refused | written |
//! | have no room for the markers of all transactions | refused | refused |
//! | abort a transaction whose outcome is unknown | refused | written |
//! | hide records that the tier has | refused | written |

use super::calls::{AcceptedLoss, DiscardEntries, Refusal};
use raft::EntryKind;
use server_core::loss::merged;
use server_core::partition::stand_ins::Planned;
use server_core::tier::Tier;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Returns `ignores_silence` and `accepts_doubts` for each pass over the replicas, so that a forced
/// discard loses as little as possible.
///
/// A replica that still waits for another may lack entries that the other has, so the replicas that
/// have confirmed their loss go first. No replica can confirm it while another does not respond.
/// One replica may also know the outcome of a transaction that another would have to abort.
pub(super) fn passes(force: bool, are_all_heard: bool) -> &'static [(bool, bool)] {
    match (force, are_all_heard) {
        (false, _) => &[(false, false)],
        (true, false) => &[(true, false), (true, true)],
        (true, true) => &[(false, false), (false, true), (true, false), (true, true)],
    }
}

/// Implements the first three rows of the table.
pub(super) fn check(
    planned: &[Planned],
    is_lost: bool,
    call: DiscardEntries,
) -> Result<(), Refusal> {
    let doubts = doubts(planned);
    if !is_lost && !call.ignores_silence {
        Err(Refusal::Unconfirmed)
    } else if planned.iter().any(|it| it.filling.is_overfull) {
        let reason = "more transactions may have ended in the damaged entries than these have \
                      room for, so a discard could expose aborted records; salvage the records \
                      with `ottla log dump`";
        Err(Refusal::Impossible(reason.to_owned()))
    } else if doubts.is_empty() || call.accepts_doubts {
        Ok(())
    } else {
        Err(Refusal::Risky(doubts.join("; ")))
    }
}

/// Implements the last row of the table, and returns the tier's object list if the stand-ins must
/// carry it. Holes whose records are uploaded are dropped from a plan that has other holes. The
/// returned list marks any remaining uploaded offsets as evicted, so they are read from the tier.
pub(super) fn spare_uploaded(
    planned: &mut Vec<Planned>,
    tier: Option<Arc<Tier>>,
    call: DiscardEntries,
) -> Result<Option<Arc<Tier>>, Refusal> {
    let stays = |hole: &Planned| {
        let (offsets, end) = (&hole.filling.offsets, tier.as_ref().map_or(0, |tier| tier.end));
        !offsets.is_empty()
            && offsets.end <= end
            && hole.filling.markers.is_empty()
            && !loses_commands(hole)
    };
    if !planned.iter().all(stays) {
        planned.retain(|it| !stays(it));
    }
    let Some(mut list) = tier.filter(|tier| tier.is_active) else { return Ok(None) };
    let holes = || planned.iter().map(|it| &it.filling);
    let ranges = merged(holes().flat_map(|it| it.packed.iter().chain([&it.offsets]).cloned()));
    let mut uploaded = ranges.iter().map(|it| it.start.max(list.evicted)..it.end.min(list.end));
    let uploaded = uploaded.rfind(|it| !it.is_empty());
    let has_bridge = |it: &Planned| !it.was_applied && it.filling.may_have(EntryKind::Command);
    // Do not carry an object list that ends inside a hole, because its end would not be a batch
    // boundary.
    let carries_list = planned.iter().any(has_bridge)
        && !holes().any(|it| it.offsets.start < list.end && list.end < it.offsets.end);
    match uploaded {
        Some(uploaded) if carries_list => Arc::make_mut(&mut list).evicted = uploaded.end,
        Some(Range { start, end }) if !call.ignores_silence => {
            return Err(Refusal::Risky(format!(
                "the tier has offsets {start} to {}, and a discard would hide them; they are \
                 readable once the partition runs, so discard its other damaged offsets",
                end - 1
            )));
        }
        Some(_) | None => {}
    }
    Ok(carries_list.then_some(list))
}

fn doubts(planned: &[Planned]) -> Vec<String> {
    Vec::from_iter(planned.iter().flat_map(|it| it.filling.doubts.clone()).collect::<BTreeSet<_>>())
}

fn loses_commands(planned: &Planned) -> bool {
    planned.filling.is_tail()
        || (!planned.was_applied && planned.filling.may_have(EntryKind::Command))
}

/// Returns the consequences of a discard, and the offsets that are known to have been in use.
pub(super) fn consequences(
    planned: &[Planned],
    evicted: u64,
    has_queues: bool,
) -> (AcceptedLoss, Vec<Range<u64>>) {
    let holes = || planned.iter().map(|it| &it.filling);
    let own = holes().filter(|it| !it.is_tail()).map(|it| it.offsets.clone());
    let used = merged(
        holes()
            .flat_map(|it| it.packed.clone())
            .chain(own)
            .map(|range| range.start.max(evicted)..range.end),
    );
    let tail = holes().find(|it| it.is_tail()).map(|it| it.offsets.clone());
    let mut notes = Vec::from_iter(tail.as_ref().map(|Range { start, end }| {
        format!(
            "the log's end after offset {start} is unknown; so that no offset is reused, the next \
             record gets offset {end}"
        )
    }));
    if has_queues && planned.iter().any(loses_commands) {
        notes.push(
            "commands may be lost: queues return to their progress before the damage, and deliver \
             later jobs again"
                .to_owned(),
        );
    }
    let loses_trim = |it: &Planned| !it.was_applied && it.filling.may_have(EntryKind::Trim);
    if tail.is_some() || planned.iter().any(loses_trim) {
        notes.push(
            "if you have trimmed the partition, check that its start has not moved back".to_owned(),
        );
    }
    notes.extend(doubts(planned));
    (AcceptedLoss { offsets: merged(used.iter().cloned().chain(tail)), notes }, used)
}
