//! Finds the moment to which a restore goes back, if its own ends would split a transaction or
//! leave group offsets ahead of their output.

use super::safe_offsets::LackingPartition;
use super::snapshot::Snapshot;
use crate::error::{Error, ErrorKind};
use bucket::Storage;

/// The maximum number of snapshots that are searched.
const SNAPSHOTS_MAX: usize = 256;

/// Returns the newest complete backup, up to `current`, whose moment the restore can reach: it is
/// not after `until`, and the `lacking` partitions of a tier location have its commits.
pub(super) async fn find(
    storage: &Storage,
    current: &Snapshot,
    topics: &[&str],
    until: Option<i64>,
    lacking: &[LackingPartition],
) -> Result<Option<Snapshot>, Error> {
    let mut names = Snapshot::names(storage).await?;
    // Skip `current` if it leaves records to a tier location, because those are cut by time even at
    // its moment.
    let own = current.name();
    names.retain(|name| *name < own || (*name == own && !current.without_tiered_records));
    for name in names.iter().rev().take(SNAPSHOTS_MAX) {
        let earlier = match Snapshot::read(storage, name).await {
            Err(failure) if matches!(failure.kind, ErrorKind::Corrupt | ErrorKind::NotFound) => {
                continue;
            }
            earlier => earlier?,
        };
        let is_alike = earlier.is_complete
            && earlier.without_tiered_records == current.without_tiered_records
            && (earlier.selection.is_none() || earlier.selection == current.selection)
            && topics.iter().all(|name| earlier.topic_id(name) == current.topic_id(name));
        let has_commits = |lacking: &LackingPartition| {
            let saved = earlier.topics.get(&lacking.topic).filter(|topic| topic.is_in_location);
            let needed =
                saved.and_then(|_| earlier.partition(&lacking.topic, lacking.number)?.offsets_end);
            needed.is_none_or(|needed| needed <= lacking.stable_end)
        };
        let is_in_time = earlier.moment_ms.is_some_and(|ms| until.is_none_or(|until| ms <= until));
        if is_alike && is_in_time && lacking.iter().all(has_commits) {
            return Ok(Some(earlier));
        }
    }
    Ok(None)
}
