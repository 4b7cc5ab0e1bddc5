//! Mirrors consumer group offsets and, with `--include`, users, ACLs, quotas and broker settings.

use super::engine::{Mirror, TargetView};
use crate::cli::failure::Failure;
use crate::commands::copy::cluster_state::{ClusterWideState, ClusterWideStatePlan};
use crate::commands::copy::offsets::{self, CommittedPosition, GroupPartitionKey, Offsets};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Returns the commits that advance the target's groups to their offsets in the source.
///
/// `copies` maps the id of each source topic to the id and end offsets of its copy. Offsets are clamped to those end
/// offsets.
pub(super) fn due_commits(
    source: Offsets,
    target: &Offsets,
    copies: &BTreeMap<Uuid, (Uuid, Vec<u64>)>,
) -> BTreeMap<GroupPartitionKey, CommittedPosition> {
    let due =
        source.rows.into_iter().filter_map(|((group, topic, partition), (offset, metadata))| {
            let (id, ends) = copies.get(&topic)?;
            let end = *ends.get(usize::try_from(partition).ok()?)?;
            let (key, wanted) = ((group, *id, partition), (offset.min(end), metadata));
            offsets::changes(target.rows.get(&key), &wanted, offsets::mode(false))
                .then_some((key, wanted))
        });
    due.collect()
}

/// Commits the source's group offsets for the topics being copied, and updates the cached offsets in `target`.
pub(super) async fn sync_offsets(
    mirror: &Mirror<'_>,
    source: Offsets,
    target: &mut Offsets,
) -> Result<(), Failure> {
    let copies = {
        let progress = mirror.progress();
        let copied = progress.topics.values().filter_map(|it| Some((it.ids?, it.ends.clone())));
        copied.map(|((source, target), ends)| (source, (target, ends))).collect()
    };
    let mut due = due_commits(source, target, &copies);
    let refused = offsets::commit(mirror.session.target(), &due, offsets::mode(false)).await?;
    let groups: BTreeSet<&str> = refused.iter().map(|refused| refused.group.as_str()).collect();
    due.retain(|(group, ..), _| !groups.contains(group.as_str()));
    target.rows.extend(due);
    offsets::check(&refused)
}

/// Plans the cluster-wide state selected by `--include`. Returns the plan and the source's current state.
///
/// Without `--prune`, an entry is removed from the target only if it is in `before`, the source's state at the previous
/// sync.
pub(super) async fn plan_access(
    mirror: &Mirror<'_>,
    target: &TargetView,
    before: &ClusterWideState,
) -> Result<(ClusterWideStatePlan, ClusterWideState), Failure> {
    let parts = mirror.options.include;
    let wanted = ClusterWideState::read(mirror.source, parts).await?;
    let found = ClusterWideState::read(mirror.session.target(), parts).await?;
    let removable = if mirror.options.prune { &found } else { before };
    Ok((ClusterWideStatePlan::new(&target.cluster, &found, removable, &wanted)?, wanted))
}
