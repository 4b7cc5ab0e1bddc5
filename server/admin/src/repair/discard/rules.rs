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

/// The risks that one pass over the replicas accepts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pass {
    pub(super) ignores_silence: bool,
    pub(super) accepts_doubts: bool,
}

const NO_RISK: Pass = Pass { ignores_silence: false, accepts_doubts: false };
const WITH_DOUBTS: Pass = Pass { ignores_silence: false, accepts_doubts: true };
const UNCONFIRMED: Pass = Pass { ignores_silence: true, accepts_doubts: false };
const UNCONFIRMED_WITH_DOUBTS: Pass = Pass { ignores_silence: true, accepts_doubts: true };

/// Returns the passes over the replicas, so that a forced discard loses as little as possible.
///
/// A replica that still waits for another may lack entries that the other has, so the replicas that
/// have confirmed their loss go first. No replica can confirm it while another does not respond.
/// One replica may also know the outcome of a transaction that another would have to abort.
pub(super) const fn passes(force: bool, are_all_heard: bool) -> &'static [Pass] {
    if !force {
        &[NO_RISK]
    } else if are_all_heard {
        &[NO_RISK, WITH_DOUBTS, UNCONFIRMED, UNCONFIRMED_WITH_DOUBTS]
    } else {
        &[UNCONFIRMED, UNCONFIRMED_WITH_DOUBTS]
    }
}

/// Implements the first three rows of the table.
pub(super) fn check(
    planned: &[Planned],
    is_lost: bool,
    call: DiscardEntries,
) -> Result<(), Refusal> {
    let may_have_source = !is_lost;
    if may_have_source && !call.ignores_silence {
        return Err(Refusal::Unconfirmed);
    }
    let lacks_room_for_markers = planned.iter().any(|it| it.filling.is_overfull);
    if lacks_room_for_markers {
        let reason = "more transactions may have ended in the damaged entries than these have \
                      room for, so a discard could expose aborted records; salvage the records \
                      with `ottla log dump`";
        return Err(Refusal::Impossible(reason.to_owned()));
    }
    let unknown_outcomes = doubts(planned);
    if !unknown_outcomes.is_empty() && !call.accepts_doubts {
        return Err(Refusal::Risky(unknown_outcomes.join("; ")));
    }
    Ok(())
}

/// Implements the last row of the table, and returns the tier's object list if the stand-ins must
/// carry it. Holes whose records are uploaded are dropped from a plan that has other holes. The
/// returned list marks any remaining uploaded offsets as evicted, so they are read from the tier.
pub(super) fn spare_uploaded(
    planned: &mut Vec<Planned>,
    tier: Option<Arc<Tier>>,
    call: DiscardEntries,
) -> Result<Option<Arc<Tier>>, Refusal> {
    let uploaded_end = tier.as_ref().map_or(0, |tier| tier.end);
    let has_other_holes = planned.iter().any(|hole| !is_replaced_by_tier(hole, uploaded_end));
    if has_other_holes {
        planned.retain(|hole| !is_replaced_by_tier(hole, uploaded_end));
    }
    let Some(mut list) = tier.filter(|tier| tier.is_active) else { return Ok(None) };
    let hidden = last_hidden_upload(planned, &list);
    if can_carry(planned, &list) {
        if let Some(hidden) = hidden {
            Arc::make_mut(&mut list).evicted = hidden.end;
        }
        return Ok(Some(list));
    }
    if let Some(Range { start, end }) = hidden
        && !call.ignores_silence
    {
        return Err(Refusal::Risky(format!(
            "the tier has offsets {start} to {}, and a discard would hide them; they are readable \
             once the partition runs, so discard its other damaged offsets",
            end - 1
        )));
    }
    Ok(None)
}

/// Returns whether the tier has everything that a hole held.
fn is_replaced_by_tier(hole: &Planned, uploaded_end: u64) -> bool {
    let offsets = &hole.filling.offsets;
    let has_only_records =
        !offsets.is_empty() && hole.filling.markers.is_empty() && !loses_commands(hole);
    has_only_records && offsets.end <= uploaded_end
}

/// Returns the last uploaded offsets that would still be read from the stand-ins.
fn last_hidden_upload(planned: &[Planned], list: &Tier) -> Option<Range<u64>> {
    let holes = planned.iter().map(|it| &it.filling);
    let ranges = merged(holes.flat_map(|it| it.packed.iter().chain([&it.offsets]).cloned()));
    let mut uploaded = ranges.iter().map(|it| it.start.max(list.evicted)..it.end.min(list.end));
    uploaded.rfind(|it| !it.is_empty())
}

/// Returns whether a stand-in can be a command that carries the object list.
fn can_carry(planned: &[Planned], list: &Tier) -> bool {
    let has_unapplied_command =
        planned.iter().any(|it| !it.was_applied && it.filling.may_have(EntryKind::Command));
    // The end of such a list would not be a batch boundary.
    let ends_inside_hole = planned
        .iter()
        .any(|it| it.filling.offsets.start < list.end && list.end < it.filling.offsets.end);
    has_unapplied_command && !ends_inside_hole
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
