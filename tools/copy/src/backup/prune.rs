//! Removes old backups, and the files that no remaining backup needs.

use super::snapshot::{RECORDS_DIR, Snapshot};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use bucket::Storage;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use server_core::fan_out::FanOut;
use std::collections::BTreeSet;

/// Files younger than this are kept if a backup that is still running may have written them.
const GRACE_PERIOD_MS: i64 = 24 * 60 * 60 * 1000;

/// Keeps the last `keep` complete backups with the same selection of topics as `newest`, and
/// returns the names of those removed.
///
/// Backups with a different `--topics` pattern, and those that started after `newest`, are never
/// removed.
pub(super) async fn prune(
    storage: &Storage,
    newest: &Snapshot,
    keep: u32,
    reporter: &dyn Reporter,
) -> Result<Vec<String>, Error> {
    let mut referenced = BTreeSet::new();
    let mut removed = Vec::new();
    // The files of the removed backups. They need no grace period unless a backup may be running.
    let mut released = BTreeSet::new();
    let mut is_any_unfinished = false;
    let mut kept = 0;
    let mut is_any_unreadable = false;
    for name in Snapshot::names(storage).await?.into_iter().rev() {
        let snapshot = match Snapshot::read(storage, &name).await {
            Err(failure) if failure.kind == ErrorKind::NotFound => continue,
            Err(failure) if failure.kind == ErrorKind::Corrupt => {
                reporter.warn(&format!(
                    "record files are not pruned while a snapshot is unreadable: {}",
                    failure.message
                ));
                is_any_unreadable = true;
                continue;
            }
            snapshot => snapshot?,
        };
        is_any_unfinished |= !snapshot.is_complete;
        let is_same_kind = snapshot.selection == newest.selection
            && snapshot.without_tiered_records == newest.without_tiered_records;
        if name <= newest.name() && is_same_kind {
            // An empty backup must not displace one with topics: the cluster may have lost them, or
            // the user may lack the permission to describe them.
            let is_spared =
                snapshot.is_complete && newest.topics.is_empty() && !snapshot.topics.is_empty();
            if snapshot.is_complete && kept < keep {
                kept += u32::from(!snapshot.topics.is_empty() || newest.topics.is_empty());
            } else if is_spared {
                reporter.warn(&format!("backup {name} is kept, because the new one has no topics"));
            } else {
                removed.push(name);
                released.extend(snapshot.files().map(|(path, _)| path));
                continue;
            }
        }
        referenced.extend(snapshot.files().map(|(path, _)| path));
    }
    // Delete the snapshots first, so that no snapshot refers to a deleted file.
    removed.reverse();
    for name in &removed {
        Snapshot::remove(storage, name).await?;
    }
    if is_any_unreadable {
        return Ok(removed);
    }
    let cutoff_ms = Timestamp::now().as_millisecond() - GRACE_PERIOD_MS;
    let mut files = storage.list(RECORDS_DIR).await?;
    files.retain(|path, file| {
        let is_released = !is_any_unfinished && released.contains(path);
        (is_released || file.modified_ms < cutoff_ms) && !referenced.contains(path)
    });
    let removals = stream::iter(files.keys()).map(|path| storage.remove(path));
    removals.in_any_order(CONCURRENT_REQUESTS_MAX).try_collect::<()>().await?;
    Ok(removed)
}
