//! Mirrors consumer group offsets and, with `--include`, users, ACLs, quotas and broker settings.

use super::engine::{Mirror, Mode, TargetView};
use super::losses::Account;
use super::revocations;
use super::source::LossKind;
use crate::error::{Error, ErrorKind};
use crate::transfer::cluster_state::{ClusterStateKind, ClusterWideState, ClusterWideStatePlan};
use crate::transfer::offsets::{self, CommittedPosition, GroupPartitionKey, Offsets};
use protocol::api::RefusedGroup;
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const EXCLUSION_HINT: &str =
    "to go on without a group, pass --exclude-groups NAME; '' is the empty name";

/// Maps the id of each source topic to the id and the end offsets of its copy.
pub(super) type CopiedEnds = BTreeMap<Uuid, (Uuid, Vec<u64>)>;

/// Returns the ends of the topics that are being copied.
pub(super) fn copied_ends(mirror: &Mirror<'_>) -> CopiedEnds {
    let progress = mirror.progress();
    let copied = progress.topics.values().filter_map(|it| Some((it.ids?, it.ends.clone())));
    copied.map(|((source, target), ends)| (source, (target, ends))).collect_map()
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
    commits.collect_map()
}

/// Commits the source's group offsets for the topics being copied, and updates the cached offsets
/// in `target`.
pub(super) async fn sync_offsets(
    mirror: &Mirror<'_>,
    source: Offsets,
    target: &mut Offsets,
) -> Result<(), Error> {
    commit_offsets(mirror, pending_commits(source, target, &copied_ends(mirror)), target).await
}

/// Commits offsets that move groups forward, and updates the cached offsets in `target`.
pub(super) async fn commit_offsets(
    mirror: &Mirror<'_>,
    mut commits: BTreeMap<GroupPartitionKey, CommittedPosition>,
    target: &mut Offsets,
) -> Result<(), Error> {
    let rejected =
        offsets::commit(mirror.session.target(), &commits, offsets::import_mode(false)).await?;
    let groups: BTreeSet<&str> = rejected.iter().map(|rejected| rejected.group.as_str()).collect();
    commits.retain(|(group, ..), _| !groups.contains(group.as_str()));
    target.rows.extend(commits);
    // Only warn for a Kafka source, because the cutover checks every group itself. Any other
    // promotion relies on the mirror's status.
    if mirror.options.mode == Mode::Continuous && mirror.source.kafka().is_some() {
        for failure in rejected.chunks(1).filter_map(|group| check_rejected(group).err()) {
            mirror.warn_once(&format!("{}; {EXCLUSION_HINT}", failure.message));
        }
        return Ok(());
    }
    check_rejected(&rejected)
}

/// Fails if the target has rejected a group for another reason than its members.
pub(super) fn check_rejected(rejected: &[RefusedGroup]) -> Result<(), Error> {
    offsets::check_rejected(rejected).map_err(|failure| {
        // Report an invalid group as a conflict, like the other preconditions of a cutover that the
        // user can fix.
        let kind =
            if failure.kind == ErrorKind::Other { ErrorKind::Conflict } else { failure.kind };
        Error::new(kind, failure.message).hint(EXCLUSION_HINT)
    })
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
    let (mut desired, mut warnings) = mirror.source.state(kinds).await?;
    // Skip this in a dry run, which reports widened ACLs together with the other losses.
    if let Some(kafka) = mirror.source.kafka()
        && kinds.contains(&ClusterStateKind::Acls)
        && mirror.options.mode != Mode::DryRun
    {
        let mut account = Account::new(mirror.source, mirror.session.target());
        kafka.acls().await?.widenings.into_iter().for_each(|it| account.add(LossKind::Acls, it));
        account.check()?;
    }
    let current = ClusterWideState::read(mirror.session.target(), kinds).await?;
    if mirror.source.kafka().is_some() {
        warnings.extend(revocations::undo(
            &mut desired.acls,
            &current.acls,
            target.topics.values(),
        ));
    }
    let removable = if mirror.options.prune { &current } else { previous };
    let mut plan = ClusterWideStatePlan::new(&target.cluster, &current, removable, &desired)?;
    // Add informational lines only to a plan with changes, because a running mirror prints every
    // plan that has more than warnings.
    let has_changes = plan.lines.iter().any(|line| !line.starts_with('!'));
    plan.lines.extend(warnings.into_iter().filter(|line| has_changes || line.starts_with('!')));
    Ok((plan, desired))
}
