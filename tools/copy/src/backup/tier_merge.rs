//! Gives a backup the records that it has left to the tier location. The location may be newer or
//! older than the backup, and may have another history.

use super::snapshot::{SavedPartition, SavedTopic, Snapshot};
use super::tier_catalog::{Catalog, StoredTopic};
use super::tier_source::TierSource;
use crate::error::Error;
use crate::text::first_names;
use crate::transfer::lineage::epoch_at;
use jiff::Timestamp;

pub(super) async fn merge(source: &TierSource<'_>, backup: &mut Snapshot) -> Result<(), Error> {
    let catalog = Catalog::read(source.storage, backup.cluster_id).await?;
    let begun_ms = backup.begun.parse().map_or(0, Timestamp::as_millisecond);
    let mut missing = backup.topics.clone();
    missing.retain(|name, topic| topic.is_in_location && source.selects(name));
    let (mut shorter, mut forked, mut behind) = (Vec::new(), Vec::new(), Vec::new());
    for (name, stored) in catalog.topics(0).filter(|(name, _)| source.selects(name)) {
        let saved = backup.topics.get(name).cloned();
        let is_wanted = match &saved {
            None => backup.selection.is_none(),
            // The topic was recreated, so use the tier location's topic only if it was written
            // after the backup began.
            Some(saved) if saved.id != stored.id => stored.newest.written_ms >= begun_ms,
            Some(saved) if saved.is_in_location || covers(stored, saved) => true,
            Some(_) => {
                behind.push(name.clone());
                false
            }
        };
        if !is_wanted {
            continue;
        }
        missing.remove(name);
        source.add_topic(backup, name, stored).await?;
        if let (Some(_), Some(merged)) = (backup.moment_ms, backup.topics.get_mut(name)) {
            let mut old =
                saved.iter().filter(|it| it.id == stored.id).flat_map(|it| &it.partitions);
            for new in &mut merged.partitions {
                new.moment_end = Some(old.next().map_or(0, |old| old.next));
            }
        }
        let (Some(saved), Some(merged)) = (saved, backup.topics.get_mut(name)) else { continue };
        for ((number, old), new) in (0..).zip(&saved.partitions).zip(&mut merged.partitions) {
            let replaced = (saved.id != stored.id).then_some(new.log_start);
            let forks = [replaced, catalog.fork(name, number, begun_ms), epoch_fork(old, new)];
            new.fork = forks.into_iter().flatten().min().filter(|fork| *fork < old.next);
            if new.fork.is_some() {
                forked.push(format!("{name}-{number}"));
                backup
                    .queue_progress
                    .retain(|it| (it.topic_id, it.partition) != (saved.id, number));
            } else if saved.id == stored.id && new.next < old.next {
                shorter.push(format!("{name}-{number} (offsets {} to {})", new.next, old.next - 1));
            }
        }
    }
    for (name, topic) in missing {
        backup.omitted.push(format!(
            "topic {name}: the tier location does not have it; it may have been deleted since"
        ));
        let empty = SavedPartition { gaps: Some(Vec::new()), ..SavedPartition::default() };
        let partitions = vec![empty; topic.partitions.len()];
        backup.topics.insert(name, SavedTopic { partitions, ..topic });
    }
    if source.topics.is_empty() && backup.selection.is_none() {
        // Report unknown directories without a readable manifest as omissions, because they may be
        // topics created after the backup.
        let saved: Vec<String> = backup.topics.values().map(|it| it.id.to_string()).collect();
        let unknown =
            catalog.undescribed.iter().filter(|it| !saved.iter().any(|id| it.contains(id)));
        unknown.for_each(|directory| backup.omit(directory.clone()));
    }
    backup.deleted_warning = catalog.deleted_warning(|name| source.selects(name));
    backup.is_complete &= backup.omitted.is_empty();
    for (names, warning) in [
        (shorter, "records that were not uploaded yet are lost"),
        (
            forked,
            "records were replaced after the backup, so groups and queues move back to read them",
        ),
        (behind, "the records come from the backup, because the tier location lacks some of them"),
    ] {
        backup
            .caveats
            .extend((!names.is_empty()).then(|| format!("{warning}: {}", first_names(&names))));
    }
    Ok(())
}

/// Returns whether the location reaches the end of every partition that a backup has saved.
fn covers(stored: &StoredTopic, saved: &SavedTopic) -> bool {
    (0..).zip(&saved.partitions).all(|(number, saved)| {
        let manifest = stored.partitions.get(&number).and_then(|it| it.as_ref().ok());
        manifest.is_some_and(|it| it.tier.end.max(it.log_start) >= saved.next)
    })
}

/// Returns the first offset that has different leader epochs in two partitions.
fn epoch_fork(old: &SavedPartition, new: &SavedPartition) -> Option<u64> {
    let differs = |offset: &u64| {
        let epochs = epoch_at(&old.epochs, *offset).zip(epoch_at(&new.epochs, *offset));
        *offset < new.next && epochs.is_some_and(|(old, new)| old != new)
    };
    old.epochs.iter().chain(&new.epochs).map(|epoch| epoch.start_offset).filter(differs).min()
}
