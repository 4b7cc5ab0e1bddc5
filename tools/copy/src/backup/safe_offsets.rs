//! The group offsets that a restore may commit without skipping input whose output it lacks.
//!
//! If a backup or a restore leaves out committed transactions, the groups' latest offsets may
//! belong to them. Each group then falls back to its offset in an earlier backup whose output is
//! complete, or else to the log start offset.

use super::snapshot::{GroupOffsets, SavedPartition, Snapshot};
use crate::error::{Error, ErrorKind};
use crate::text::{first_names, pluralize};
use bucket::Storage;
use client::Commit;
use std::collections::BTreeMap;

/// The maximum number of earlier snapshots that are searched for safe offsets.
const EARLIER_SNAPSHOTS_MAX: usize = 256;

/// A partition that lacks committed transactions.
#[derive(Debug)]
pub(super) struct LackingPartition {
    pub(super) topic: String,
    pub(super) number: u32,
    /// The offset below which it has all records.
    pub(super) stable_end: u64,
}

/// The offsets that replace later ones.
#[derive(Debug, Default)]
pub(super) struct Fallback {
    pub(super) offsets: GroupOffsets,
    /// The backup that they come from, if any.
    earlier: Option<String>,
    /// The names of the partitions that lack output.
    lacking: Vec<String>,
}

impl Fallback {
    /// Takes the offsets from the newest backup before `snapshot` whose output the `lacking`
    /// partitions have.
    pub(super) async fn find(
        storage: &Storage,
        snapshot: &Snapshot,
        lacking: &[LackingPartition],
    ) -> Result<Self, Error> {
        if lacking.is_empty() {
            return Ok(Self::default());
        }
        let commits = snapshot.cluster.commits()?;
        if commits.is_empty() {
            return Ok(Self::default());
        }
        let earlier = find_earlier(storage, snapshot, lacking).await?;
        let known = earlier.as_ref().map(|it| safe_by_partition(it, snapshot)).transpose()?;
        let known = known.unwrap_or_default();
        let mut offsets = GroupOffsets::new();
        for (group, commits) in commits {
            for Commit { at, offset, .. } in commits {
                let topic = at.topic.to_string();
                let number = at.partition.0;
                let log_start =
                    snapshot.partition(&topic, number).map_or(0, |saved| saved.log_start);
                let known = known.get(&(group.to_owned(), topic.clone(), number));
                let safe = log_start.max(known.copied().unwrap_or(0));
                if safe < offset {
                    let topics = offsets.entry(group.to_owned()).or_default();
                    topics.entry(topic).or_default().insert(number, safe);
                }
            }
        }
        let lacking = lacking.iter().map(|it| format!("{}-{}", it.topic, it.number)).collect();
        Ok(Self { offsets, earlier: earlier.as_ref().map(Snapshot::name), lacking })
    }

    /// Returns the warning that explains the fallback, if it changes any offset.
    pub(super) fn warning(&self) -> Option<String> {
        let groups: Vec<String> = self.offsets.keys().cloned().collect();
        let place = match &self.earlier {
            Some(name) => format!("the offsets of backup {name}"),
            None => "the log start offsets".to_owned(),
        };
        (!groups.is_empty()).then(|| {
            format!(
                "committed transactions are left out of {}, and group offsets may have been committed with them, so a \
                 restore moves {} ({}) back to {place}; restore with --latest-offsets GROUP if a group uses no transactions",
                first_names(&self.lacking),
                pluralize(groups.len(), "group"),
                first_names(&groups)
            )
        })
    }
}

/// Lowers a commit to the offset that replaces it, if there is one.
pub(super) fn lower(commit: &mut Commit, group: &str, replaced: &GroupOffsets) {
    let partitions = replaced.get(group).and_then(|topics| topics.get(commit.at.topic.as_str()));
    let safe = partitions.and_then(|partitions| partitions.get(&commit.at.partition.0));
    if let Some(safe) = safe.filter(|safe| **safe < commit.offset) {
        commit.offset = *safe;
        // Clear the metadata, because it describes the offset that was replaced.
        commit.metadata.clear();
    }
}

/// Returns the newest earlier backup with offsets whose output the `lacking` partitions have.
async fn find_earlier(
    storage: &Storage,
    snapshot: &Snapshot,
    lacking: &[LackingPartition],
) -> Result<Option<Snapshot>, Error> {
    let mut names = Snapshot::names(storage).await?;
    names.retain(|name| *name < snapshot.name());
    for name in names.iter().rev().take(EARLIER_SNAPSHOTS_MAX) {
        let earlier = match Snapshot::read(storage, name).await {
            Err(failure) if matches!(failure.kind, ErrorKind::Corrupt | ErrorKind::NotFound) => {
                continue;
            }
            earlier => earlier?,
        };
        // Skip a backup with another selection, because its offsets were checked only against its
        // own topics.
        let has_topics = earlier.selection.is_none() || earlier.selection == snapshot.selection;
        if earlier.replaced_offsets.is_none() || !has_topics {
            continue;
        }
        let is_covered = |needed: fn(&SavedPartition) -> u64| {
            lacking.iter().all(|partition| {
                let saved = earlier.partition(&partition.topic, partition.number);
                earlier.topic_id(&partition.topic) != snapshot.topic_id(&partition.topic)
                    || saved.is_none_or(|saved| needed(saved) <= partition.stable_end)
            })
        };
        // Offsets that were ahead of their own backup are safe once a later one has their output.
        // Otherwise producers that always have a transaction open would keep the groups at the same
        // offsets forever.
        if is_covered(|saved| saved.offsets_end.unwrap_or(u64::MAX)) {
            return Ok(Some(Snapshot { replaced_offsets: None, ..earlier }));
        }
        // Only a backup without a moment has lowered its offsets to what precedes its open
        // transactions. At a moment, output can be committed behind one.
        if earlier.moment_ms.is_none() && is_covered(SavedPartition::stable_end) {
            return Ok(Some(earlier));
        }
    }
    Ok(None)
}

/// Returns the safe offsets of `earlier` by group, topic and partition, for the topics that `later`
/// still has.
fn safe_by_partition(
    earlier: &Snapshot,
    later: &Snapshot,
) -> Result<BTreeMap<(String, String, u32), u64>, Error> {
    let replaced = earlier.replaced_offsets.clone().unwrap_or_default();
    let mut safe = BTreeMap::new();
    for (group, commits) in earlier.cluster.commits()? {
        for mut commit in commits {
            lower(&mut commit, group, &replaced);
            let topic = commit.at.topic.to_string();
            if earlier.topic_id(&topic) == later.topic_id(&topic) {
                safe.insert((group.to_owned(), topic, commit.at.partition.0), commit.offset);
            }
        }
    }
    Ok(safe)
}
