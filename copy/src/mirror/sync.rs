//! Mirrors consumer group offsets and, with `--include`, users, ACLs, quotas and broker settings.

use super::engine::{Mirror, TargetView};
use crate::error::Error;
use crate::transfer::cluster_state::{ClusterWideState, ClusterWideStatePlan};
use crate::transfer::offsets::{self, CommittedPosition, GroupPartitionKey, Offsets};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Maps the id of each source topic to the id and the end offsets of its copy.
pub(super) type CopiedEnds = BTreeMap<Uuid, (Uuid, Vec<u64>)>;

/// Returns the ends of the topics that are being copied.
pub(super) fn copied_ends(mirror: &Mirror<'_>) -> CopiedEnds {
    let progress = mirror.progress();
    let copied = progress.topics.values().filter_map(|it| Some((it.ids?, it.ends.clone())));
    copied.map(|((source, target), ends)| (source, (target, ends))).collect()
}

/// Returns the commits that advance the target's groups to their offsets in the source, clamped to
/// the ends of the copies.
pub(super) fn pending_commits(
    source: Offsets,
    target: &Offsets,
    copies: &CopiedEnds,
) -> BTreeMap<GroupPartitionKey, CommittedPosition> {
    let mut commits = desired_commits(source, copies);
    let mode = offsets::import_mode(false);
    commits.retain(|key, desired| offsets::would_change(target.rows.get(key), desired, mode));
    commits
}

/// Returns the source's offsets as commits in the target, clamped to the ends of the copies.
pub(super) fn desired_commits(
    source: Offsets,
    copies: &CopiedEnds,
) -> BTreeMap<GroupPartitionKey, CommittedPosition> {
    let commits =
        source.rows.into_iter().filter_map(|((group, topic, partition), (offset, metadata))| {
            let (id, ends) = copies.get(&topic)?;
            let end = *ends.get(usize::try_from(partition).ok()?)?;
            Some(((group, *id, partition), (offset.min(end), metadata)))
        });
    commits.collect()
}

/// Commits the source's group offsets for the topics being copied, and updates the cached offsets
/// in `target`.
pub(super) async fn sync_offsets(
    mirror: &Mirror<'_>,
    source: Offsets,
    target: &mut Offsets,
) -> Result<(), Error> {
    let mut commits = pending_commits(source, target, &copied_ends(mirror));
    let rejected =
        offsets::commit(mirror.session.target(), &commits, offsets::import_mode(false)).await?;
    let groups: BTreeSet<&str> = rejected.iter().map(|rejected| rejected.group.as_str()).collect();
    commits.retain(|(group, ..), _| !groups.contains(group.as_str()));
    target.rows.extend(commits);
    offsets::check_rejected(&rejected)
}

/// Plans the cluster-wide state selected by `--include`. Returns the plan and the source's current
/// state.
///
/// Without `--prune`, an entry is removed from the target only if it is in `previous`, the source's
/// state at the previous sync.
pub(super) async fn plan_cluster_state(
    mirror: &Mirror<'_>,
    target: &TargetView,
    previous: &ClusterWideState,
) -> Result<(ClusterWideStatePlan, ClusterWideState), Error> {
    let kinds = mirror.options.include;
    let (desired, warnings) = mirror.source.state(kinds).await?;
    let current = ClusterWideState::read(mirror.session.target(), kinds).await?;
    let removable = if mirror.options.prune { &current } else { previous };
    let mut plan = ClusterWideStatePlan::new(&target.cluster, &current, removable, &desired)?;
    plan.lines.extend(warnings);
    Ok((plan, desired))
}
