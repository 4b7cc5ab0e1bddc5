//! Finds the moment to which a restore from a tier location goes back, among those that the cluster
//! has stored there.

use super::safe_offsets::LackingPartition;
use super::snapshot::{SavedPartition, Snapshot};
use super::tier_catalog::{Catalog, StateName, parse_name};
use crate::declaration::Declaration;
use crate::error::Error;
use crate::transfer::offsets::Offsets;
use bucket::{ErrorKind, Storage};
use server_core::maps::CollectMap;
use server_core::tier::{
    MOMENTS_LISTED_MAX, StoredEnds, StoredMoment, decode_checked, moment_directory, moment_path,
    moment_times,
};
use std::collections::BTreeMap;

/// Returns the state `current` at the newest moment that the restore can reach: it is not after
/// `until`, and every partition has its commits. It precedes any moment that `current` has.
pub(super) async fn find(
    storage: &Storage,
    current: &Snapshot,
    until: Option<i64>,
    lacking: &[LackingPartition],
) -> Result<Option<Snapshot>, Error> {
    // Only the current history can use moments, because an abandoned one mixes partitions of
    // different times.
    let Some(StateName { cluster, is_deleted, depth: 0 }) = parse_name(&current.name()) else {
        return Ok(None);
    };
    let catalog = Catalog::read(storage, cluster).await?;
    let catalog = if is_deleted { catalog.into_deleted().unwrap_or_default() } else { catalog };
    let listing = storage.list(&moment_directory(cluster)).await?;
    let mut times = moment_times(listing.keys().map(String::as_str));
    times.retain(|time| {
        until.is_none_or(|until| *time <= until) && current.moment_ms.is_none_or(|own| *time < own)
    });
    times.reverse();
    times.truncate(MOMENTS_LISTED_MAX);
    for time in times {
        let bytes = match storage.read(&moment_path(cluster, time)).await {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Archived) => {
                continue;
            }
            bytes => bytes?,
        };
        let Ok(moment) = decode_checked::<StoredMoment>(&bytes) else { continue };
        if let Some(earlier) = at_moment(current, &catalog, (time, moment), lacking) {
            return Ok(Some(earlier));
        }
    }
    Ok(None)
}

/// Gives `current` the ends and the group offsets of a moment, if all its partitions can reach it.
fn at_moment(
    current: &Snapshot,
    catalog: &Catalog,
    (time, moment): (i64, StoredMoment),
    lacking: &[LackingPartition],
) -> Option<Snapshot> {
    let mut all_ends = Vec::new();
    for (name, topic) in &current.topics {
        let known = moment.topics.get(&topic.id);
        // A topic that the moment lacks counts as empty only if it is newer than the moment. An
        // older one was deleted or lost by then.
        if known.is_none() {
            let (_, stored) = catalog.topics(0).find(|(_, stored)| stored.id == topic.id)?;
            if stored.newest.written_ms < time {
                return None;
            }
        }
        let mut known = known.into_iter().flatten().copied();
        for (number, saved) in (0..).zip(&topic.partitions) {
            let ends = known.next().unwrap_or(Some(StoredEnds::default()))?;
            let cut = lacking.iter().find(|it| it.topic == *name && it.number == number);
            let end = cut.map_or(saved.next, |it| it.stable_end);
            if !can_reach(ends, saved, end, catalog.fork(name, number, time)) {
                return None;
            }
            all_ends.push(ends);
        }
    }
    let mut earlier = Snapshot { moment_ms: Some(time), ..current.clone() };
    let partitions = earlier.topics.values_mut().flat_map(|topic| &mut topic.partitions);
    for (saved, ends) in partitions.zip(all_ends) {
        saved.moment_end = Some(ends.high_watermark);
        saved.offsets_end = Some(ends.commits_end);
    }
    // Reset the declaration to drop the group offsets of a later moment.
    earlier.cluster = Declaration::default();
    earlier.cluster.topics.clone_from(&current.cluster.topics);
    let names: BTreeMap<_, _> =
        current.topics.iter().map(|(name, topic)| (topic.id, name)).collect_map();
    earlier.cluster.add_named_offsets(&names, Offsets { rows: moment.offsets, hidden_groups: 0 });
    Some(earlier)
}

/// Returns whether a partition that can be restored up to `end` shows exactly the commits of a
/// moment. From `fork` on, its records were replaced after that moment.
fn can_reach(moment: StoredEnds, saved: &SavedPartition, end: u64, fork: Option<u64>) -> bool {
    // Require the markers after the moment, because a later transaction without its marker looks
    // like plain records. Gaps are exempt, because the plan reports them as a loss.
    let unmarked_below = saved.transactions.as_ref().map_or(0, |it| it.unmarked_below);
    let has_markers = unmarked_below <= moment.last_stable_offset.max(saved.log_start)
        || saved.gaps.as_ref().is_some_and(|gaps| !gaps.is_empty());
    // Check the leader epochs too, because a recovery that loses only records which were not
    // uploaded leaves no abandoned history.
    let recovered = saved.epochs.iter().find(|start| start.epoch > moment.leader_epoch);
    let fork = fork.into_iter().chain(recovered.map(|start| start.start_offset)).min();
    moment.commits_end <= end && has_markers && fork.is_none_or(|it| it >= moment.high_watermark)
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::SavedTransactions;
    use super::*;
    use protocol::api::EpochStart;

    const MOMENT: StoredEnds =
        StoredEnds { high_watermark: 10, last_stable_offset: 8, commits_end: 6, leader_epoch: 3 };

    #[test]
    fn a_later_epoch_below_the_end_of_a_moment_has_replaced_its_records() {
        for (epoch, start_offset, expected) in [(3, 4, true), (4, 10, true), (131_075, 9, false)] {
            let epochs =
                vec![EpochStart { epoch: 1, start_offset: 0 }, EpochStart { epoch, start_offset }];
            let saved = SavedPartition { epochs, ..SavedPartition::default() };
            assert_eq!(can_reach(MOMENT, &saved, 20, None), expected, "{epoch} at {start_offset}");
        }
    }

    #[test]
    fn a_partition_needs_the_commits_of_a_moment_and_the_markers_after_it() {
        for (end, unmarked_below, fork, expected) in [
            (6, 0, None, true),
            (5, 0, None, false),
            (20, 8, None, true),
            (20, 9, None, false),
            (20, 0, Some(10), true),
            (20, 0, Some(9), false),
        ] {
            let transactions =
                Some(SavedTransactions { unmarked_below, ..SavedTransactions::default() });
            let saved = SavedPartition { transactions, ..SavedPartition::default() };
            let found = can_reach(MOMENT, &saved, end, fork);
            assert_eq!(found, expected, "{end} {unmarked_below} {fork:?}");
        }
    }
}
