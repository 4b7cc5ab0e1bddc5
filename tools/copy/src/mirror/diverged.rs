//! The groups whose offsets in the copies are later than in an Ottla source, or exist only there.
//!
//! Either the source has rewound or deleted the group, or it has consumed in the target. A running
//! mirror knows the offsets that it has written, and follows the source where they are unchanged.
//! For all others, only the user knows which side is right.

use super::engine::Mirror;
use super::source::Source;
use super::sync::{CopiedEnds, check_rejected};
use crate::error::{Error, ErrorKind};
use crate::kafka::is_denied;
use crate::report::Reporter;
use crate::transfer::offsets::{self, CommittedPosition, GroupPartitionKey, Offsets};
use crate::transfer::plan::is_promoted;
use crate::transfer::remote::RemoteCluster;
use client::Call;
use protocol::api::{ImportMode, InventoryTopic};
use protocol::path::segment;
use reqwest::Method;
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The maximum number of partitions whose offsets one request deletes.
const DELETED_OFFSETS_MAX: usize = 20;

/// The policy for a group whose offsets in the target are later than those in the source, or no
/// longer exist there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaterOffsets {
    /// The promotion fails, because only the user knows which side is right.
    Refuse,
    /// The group was reset or deleted in the source, so it gets the source's offsets.
    Rewind,
    /// The group has consumed in the target, so it keeps its offsets.
    Keep,
}

type Rows = BTreeMap<GroupPartitionKey, CommittedPosition>;

/// The offsets in which the target is ahead of the source, each with the source's offset if there
/// is one.
pub(super) type Ahead = BTreeMap<GroupPartitionKey, Option<CommittedPosition>>;

/// The copies of the topics that a source still has, by the id of the copy: the name, and the id in
/// the source.
pub(super) struct Pairs(BTreeMap<Uuid, (String, Uuid)>);

impl Pairs {
    /// Pairs the copies that are not promoted.
    pub(super) fn of(source: &[InventoryTopic], target: &[InventoryTopic]) -> Self {
        let ids: BTreeSet<Uuid> = source.iter().map(|topic| topic.id).collect();
        let pair = |copy: &InventoryTopic| {
            let id = copy.origin.as_ref()?.source_topic_id;
            (ids.contains(&id) && !is_promoted(copy)).then(|| (copy.id, (copy.name.clone(), id)))
        };
        Self(target.iter().filter_map(pair).collect_map())
    }

    /// Pairs the topics that a mirror is copying, and the copies that it has yet to resume. `names`
    /// has the topics of the source.
    pub(super) fn of_copies(
        mirror: &Mirror<'_>,
        copies: &CopiedEnds,
        names: impl Fn(&Uuid) -> Option<String>,
    ) -> Self {
        let target = mirror.target.borrow().clone();
        let waiting = target.iter().flat_map(|view| view.topics.values()).filter_map(|copy| {
            let is_pending = (mirror.options.is_selected)(&copy.name) && !is_promoted(copy);
            Some((copy.id, copy.origin.as_ref().filter(|_| is_pending)?.source_topic_id))
        });
        let ids = waiting.chain(copies.iter().map(|(id, (copy, _))| (*copy, *id)));
        Self(ids.filter_map(|(copy, id)| Some((copy, (names(&id)?, id)))).collect())
    }

    /// Returns the source's offsets under the ids of the copies.
    pub(super) fn translate(&self, source: &Offsets) -> Rows {
        let copies: BTreeMap<Uuid, Uuid> =
            self.0.iter().map(|(copy, original)| (original.1, *copy)).collect_map();
        let rows = source.rows.iter().filter_map(|((group, id, number), position)| {
            Some(((group.clone(), *copies.get(id)?, *number), position.clone()))
        });
        rows.collect_map()
    }

    pub(super) fn ahead(&self, source: &Offsets, target: &Offsets) -> Ahead {
        let source = self.translate(source);
        let copied = target.rows.iter().filter(|((_, id, _), _)| self.0.contains_key(id));
        let ahead =
            copied.filter(|(key, (offset, _))| source.get(key).is_none_or(|row| row.0 < *offset));
        ahead.map(|(key, _)| (key.clone(), source.get(key).cloned())).collect_map()
    }

    /// Returns `TOPIC-PARTITION`.
    pub(super) fn name(&self, (_, id, number): &GroupPartitionKey) -> String {
        format!("{}-{number}", self.0.get(id).map_or("", |(name, _)| name))
    }

    /// Gives the target's groups the source's offsets, and returns the rows that have changed.
    pub(super) async fn rewind(
        &self,
        target: &RemoteCluster,
        ahead: Ahead,
    ) -> Result<Ahead, Error> {
        let rows = ahead.iter().filter_map(|(key, it)| Some((key.clone(), it.clone()?)));
        let rejected = offsets::commit(target, &rows.collect_map(), ImportMode::Replace).await?;
        check_rejected(&rejected)?;
        let mut deleted = BTreeMap::<String, Vec<String>>::new();
        for ((group, id, number), _) in ahead.iter().filter(|(_, it)| it.is_none()) {
            let names = self.0.get(id).map(|(name, _)| format!("{name}:{number}"));
            deleted.entry(group.clone()).or_default().extend(names);
        }
        delete_offsets(target, &deleted).await?;
        let is_changed =
            |(group, ..): &GroupPartitionKey| rejected.iter().all(|it| it.group != *group);
        Ok(ahead.into_iter().filter(|(key, _)| is_changed(key)).collect_map())
    }
}

/// Removes the groups that are excluded, or that consume in the target right now.
pub(super) async fn drop_unrelated(
    source: &Source,
    target: &RemoteCluster,
    ahead: &mut Ahead,
) -> Result<(), Error> {
    ahead.retain(|(group, ..), _| source.has_group(group));
    if !ahead.is_empty() {
        let groups = target.retry(|| target.client().groups()).await?;
        let active: BTreeSet<_> =
            groups.iter().filter(|it| it.members > 0).map(|it| &it.group).collect();
        ahead.retain(|(group, ..), _| !active.contains(group));
    }
    Ok(())
}

/// Removes the groups that lack offsets in the source only because this user may not describe them.
pub(super) async fn drop_hidden(source: &RemoteCluster, ahead: &mut Ahead) -> Result<(), Error> {
    let missing = ahead.iter().filter(|(_, it)| it.is_none()).map(|((group, ..), _)| group.clone());
    for group in missing.collect::<BTreeSet<_>>() {
        let call = Call::get(format!("/v1/groups/{}/offsets", segment(&group)));
        if source.denial(&call).await?.is_some_and(|error| is_denied(&error)) {
            ahead.retain(|(it, ..), _| *it != group);
        }
    }
    Ok(())
}

/// Deletes the offsets of each group in its partitions, which are written as `TOPIC:NUMBER`, and
/// then the groups that have no others.
pub(super) async fn delete_offsets(
    target: &RemoteCluster,
    groups: &BTreeMap<String, Vec<String>>,
) -> Result<(), Error> {
    for (group, partitions) in groups {
        for chunk in partitions.chunks(DELETED_OFFSETS_MAX) {
            let (group, partitions) = (segment(group), chunk.join(","));
            let path = format!("/v1/groups/{group}/offsets?partitions={partitions}");
            let call = Call::new(Method::DELETE, path).repeatable();
            target.retry(|| target.client().call_guarded(call.clone())).await?;
        }
    }
    Box::pin(delete_empty_groups(target, groups.keys().collect())).await
}

/// Deletes those of `groups` that have no offsets in the target.
async fn delete_empty_groups(
    target: &RemoteCluster,
    mut groups: BTreeSet<&String>,
) -> Result<(), Error> {
    // Delete nothing if topics may be hidden from this user, because a group's offsets in them are
    // hidden too.
    if groups.is_empty() || target.inventory().await?.hidden_topics != Some(0) {
        return Ok(());
    }
    let remaining = offsets::read(target).await?;
    for (group, ..) in remaining.rows.keys() {
        groups.remove(group);
    }
    for group in groups {
        match target.retry(|| target.guarded_client().delete_group(group)).await {
            // The group is gone already, or a consumer of the target has begun to use it.
            Ok(()) | Err(client::Error::Refused { status: 404 | 409, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn describe(groups: impl IntoIterator<Item = String>) -> String {
    let groups: Vec<String> = groups.into_iter().map(|group| format!("{group:?}")).collect();
    format!(
        "these groups have offsets in the target that are later than in the source, or that the \
         source lacks: {}",
        groups.join(", ")
    )
}

/// Returns the warning of a mirror that leaves these groups as they are.
pub(super) fn later_offsets_warning(groups: impl IntoIterator<Item = String>) -> String {
    format!("{}; they may skip records, so a promotion needs --later-offsets", describe(groups))
}

pub(super) fn later_offsets_failure(groups: impl IntoIterator<Item = String>) -> Error {
    Error::new(ErrorKind::Conflict, describe(groups)).hint(
        "pass --later-offsets rewind with --from if they were reset or deleted in the source, or \
         --later-offsets keep if they have consumed in the target",
    )
}

pub(super) fn groups(ahead: &Ahead) -> BTreeSet<String> {
    ahead.keys().map(|(group, ..)| group.clone()).collect()
}

/// Returns the lines of a plan that moves the offsets of the `rewound` groups back, and deletes
/// offsets of the `deleted` ones.
pub(super) fn rewind_plan(rewound: &BTreeSet<&String>, deleted: &BTreeSet<&String>) -> Vec<String> {
    let rewinds =
        rewound.iter().map(|it| format!("~ group {it:?}: rewind to the offsets of the source"));
    let deletions = deleted
        .iter()
        .map(|it| format!("- group {it:?}: delete the offsets that the source lacks"));
    rewinds.chain(deletions).collect()
}

/// Reads both clusters, and returns the offsets that are ahead in the copies called `names`.
pub(super) async fn find(
    source: &Source,
    target: &RemoteCluster,
    names: &BTreeSet<&str>,
) -> Result<(Pairs, Ahead), Error> {
    // Read the target before the source, so that a commit between the reads does not look like a
    // rewind.
    let current = offsets::read(target).await?;
    let committed = source.offsets().await?;
    let topics = source.poll(&|name| names.contains(name)).await?.topics;
    let pairs = Pairs::of(&topics, &target.inventory().await?.topics);
    let mut ahead = pairs.ahead(&committed, &current);
    drop_unrelated(source, target, &mut ahead).await?;
    if let Some(cluster) = source.ottla() {
        drop_hidden(cluster, &mut ahead).await?;
    }
    Ok((pairs, ahead))
}

/// Applies the user's decision to the diverged groups of the copies called `names`.
pub(super) async fn reconcile(
    source: &Source,
    target: &RemoteCluster,
    names: &BTreeSet<&str>,
    (decision, dry_run): (LaterOffsets, bool),
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    if source.ottla().is_none() || decision == LaterOffsets::Keep {
        return Ok(());
    }
    let (pairs, ahead) = find(source, target, names).await?;
    if decision == LaterOffsets::Refuse && !ahead.is_empty() {
        return Err(later_offsets_failure(groups(&ahead)));
    }
    let rewound = ahead.iter().filter(|(_, it)| it.is_some()).map(|((group, ..), _)| group);
    let deleted = ahead.iter().filter(|(_, it)| it.is_none()).map(|((group, ..), _)| group);
    reporter.plan(&rewind_plan(&rewound.collect(), &deleted.collect()))?;
    if dry_run { Ok(()) } else { pairs.rewind(target, ahead).await.map(drop) }
}

/// What a running mirror knows about the target's offsets.
#[derive(Debug, Default)]
pub(super) struct Follower {
    /// The offsets that the mirror has written, or has seen to be equal in both clusters.
    own: BTreeMap<GroupPartitionKey, u64>,
}

impl Follower {
    /// Records the rows in which the target has the source's offset.
    pub(super) fn remember(&mut self, desired: &Rows, target: &Offsets) {
        self.own.retain(|key, _| target.rows.contains_key(key));
        for (key, (offset, _)) in desired {
            if target.rows.get(key).is_some_and(|row| row.0 == *offset) {
                self.own.insert(key.clone(), *offset);
            }
        }
    }

    /// Follows the source's rewinds and deletions, and returns the groups in which it cannot.
    pub(super) async fn follow(
        &mut self,
        (source, cluster): (&Source, &RemoteCluster),
        pairs: &Pairs,
        committed: &Offsets,
        target: &mut Offsets,
    ) -> Result<BTreeSet<String>, Error> {
        let mut ahead = pairs.ahead(committed, target);
        if ahead.keys().any(|key| self.is_own(key, target)) {
            // Read the target again, because the cached offsets may lack a commit by its own
            // consumers.
            *target = offsets::read(cluster).await?;
            ahead = pairs.ahead(committed, target);
        }
        drop_unrelated(source, cluster, &mut ahead).await?;
        if let Some(ottla) = source.ottla() {
            drop_hidden(ottla, &mut ahead).await?;
        }
        let foreign = ahead.keys().filter(|key| !self.is_own(key, target));
        let diverged: BTreeSet<String> = foreign.map(|(group, ..)| group.clone()).collect();
        ahead.retain(|(group, ..), _| !diverged.contains(group));
        for (key, position) in pairs.rewind(cluster, ahead).await? {
            match position {
                Some(position) => {
                    self.own.insert(key.clone(), position.0);
                    target.rows.insert(key, position);
                }
                None => drop(target.rows.remove(&key)),
            }
        }
        Ok(diverged)
    }

    fn is_own(&self, key: &GroupPartitionKey, target: &Offsets) -> bool {
        self.own.get(key).is_some_and(|own| target.rows.get(key).is_some_and(|row| row.0 == *own))
    }
}

/// Returns the rows in which the target has an offset that the source did not have at any time
/// between `before` and `after`, each with the offsets of the source and of the target.
pub(super) fn differences(
    pairs: &Pairs,
    [before, after]: [&Offsets; 2],
    target: &Offsets,
) -> BTreeMap<GroupPartitionKey, [Option<u64>; 2]> {
    let [before, after] = [before, after].map(|offsets| pairs.translate(offsets));
    let copied = target.rows.keys().filter(|(_, id, _)| pairs.0.contains_key(id));
    let differences = copied.chain(after.keys()).filter_map(|key| {
        let [first, last, copy] =
            [&before, &after, &target.rows].map(|rows| rows.get(key).map(|row| row.0));
        (!(first.min(last)..=first.max(last)).contains(&copy)).then(|| (key.clone(), [last, copy]))
    });
    differences.collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: Uuid = Uuid::from_u128(1);
    const COPY: Uuid = Uuid::from_u128(2);

    fn offsets(id: Uuid, offset: Option<u64>) -> Offsets {
        let rows = offset.map(|offset| (("g".to_owned(), id, 0), (offset, String::new())));
        Offsets { rows: rows.into_iter().collect(), hidden_groups: 0 }
    }

    fn pairs() -> Pairs {
        Pairs([(COPY, ("t".to_owned(), SOURCE))].into())
    }

    #[test]
    fn a_target_is_ahead_of_a_lower_or_missing_offset() {
        let rows = [
            (Some(100), Some(1000), true),
            (None, Some(0), true),
            (Some(5), Some(5), false),
            (Some(6), Some(5), false),
            (Some(6), None, false),
        ];
        for (source, target, is_ahead) in rows {
            let ahead = pairs().ahead(&offsets(SOURCE, source), &offsets(COPY, target));
            assert_eq!(!ahead.is_empty(), is_ahead, "{source:?} and {target:?}");
        }
        // The source has deleted the topic, and its copy keeps the offsets.
        let unpaired = Pairs(BTreeMap::new()).ahead(&Offsets::default(), &offsets(COPY, Some(5)));
        assert!(unpaired.is_empty());
    }

    #[test]
    fn an_offset_differs_unless_the_source_had_it_during_the_comparison() {
        let rows = [
            ([Some(5), Some(5)], Some(5), false),
            ([Some(5), Some(9)], Some(7), false),
            ([None, Some(9)], None, false),
            ([Some(5), Some(9)], Some(4), true),
            ([Some(100), Some(100)], Some(1000), true),
            ([Some(5), Some(5)], None, true),
            ([None, None], Some(5), true),
        ];
        for (source, target, differs) in rows {
            let [before, after] = source.map(|it| offsets(SOURCE, it));
            let found = differences(&pairs(), [&before, &after], &offsets(COPY, target));
            assert_eq!(!found.is_empty(), differs, "{source:?} and {target:?}");
        }
    }
}
