//! Deletes the objects that will never be read, and finds listed objects that the location lacks.
//!
//! Leaders sweep their partitions, and the controller the deleted topics. Garbage is deleted only
//! if the previous sweep has found it too, so a survivor of a recovery that is a little behind
//! still finds the objects that it lists.

use super::Tiering;
use super::leader::deadline;
use futures::{StreamExt, TryStreamExt, stream};
use server_core::partition::{Freshness, Partition};
use server_core::tier::{OBJECTS_MAX, ObjectError, ObjectName, Tier};
use std::collections::{BTreeMap, BTreeSet};
use storage::planted;
use uuid::Uuid;

/// The interval between sweeps, in checks of retention. That is an hour by default.
const CHECKS_PER_SWEEP: u32 = 12;
/// The maximum number of objects in one listing.
const LISTED_MAX: usize = 4 * OBJECTS_MAX;
/// The maximum number of objects and topics that a sweep remembers for the next one. Others wait
/// for later sweeps.
const MARKED_MAX: usize = 100_000;
/// The maximum number of objects of a partition whose absence one sweep confirms.
const CONFIRMED_MAX: usize = 20;
const CONCURRENT_DELETES_MAX: usize = 8;

/// The paths that two successive sweeps have found to be garbage.
#[derive(Default)]
struct Marks {
    previous: BTreeSet<String>,
    current: BTreeSet<String>,
}

impl Marks {
    /// Records garbage, and returns whether it is due for deletion.
    fn is_due(&mut self, path: &str) -> bool {
        let is_due = self.previous.contains(path);
        if !is_due && self.current.len() < MARKED_MAX {
            self.current.insert(path.to_owned());
        }
        is_due
    }
}

impl Tiering {
    pub(super) async fn keep_sweeping(&self) {
        let mut marks = Marks::default();
        loop {
            self.live.pause(|config| config.retention_check.saturating_mul(CHECKS_PER_SWEEP)).await;
            if self.check_location().await.is_err() {
                continue;
            }
            let mut result = self.sweep_deleted_topics(&mut marks).await;
            for partition in self.led_partitions() {
                result = result.and(self.sweep_partition(&partition, &mut marks).await);
            }
            if let Err(error) = result {
                tracing::warn!(%error, "cannot remove unused objects from the tier's location");
            }
            marks.previous = std::mem::take(&mut marks.current);
        }
    }

    async fn sweep_partition(
        &self,
        partition: &Partition,
        marks: &mut Marks,
    ) -> Result<(), ObjectError> {
        let before = partition.tier().snapshot();
        if before.directory.is_empty() {
            return Ok(());
        }
        let stored = self.remote().list(&before.directory, LISTED_MAX).await?;
        let stored: BTreeMap<String, u64> = stored.into_iter().collect();
        let Ok(ends) = partition.log_ends(Freshness::Linearizable, deadline()).await else {
            return Ok(());
        };
        let after = partition.tier().snapshot();
        let garbage_of = |tier: &Tier| -> Vec<String> {
            let is_garbage = |name| tier.is_garbage(&name, ends.leader_epoch, ends.log_start);
            stored
                .keys()
                .filter(|path| ObjectName::parse(path).is_some_and(is_garbage))
                .cloned()
                .collect()
        };
        if planted!(SweepStateFirst) {
            return self.delete_all(garbage_of(&before)).await;
        }

        // An object that is absent and not evicted yet is uploaded again before its eviction.
        let evicted =
            before.objects_from(ends.log_start).iter().filter(|it| it.name.first < before.evicted);
        let absent = evicted.filter(|it| stored.get(&before.path_of(it)) != Some(&it.bytes()));
        let mut suspects: Vec<u64> =
            absent.map(|it| after.needed_from(it)).take(CONFIRMED_MAX).collect();
        suspects
            .extend(partition.unreadable_offsets().into_iter().map(|(offsets, _)| offsets.start));
        for offset in suspects {
            drop(partition.find_loss(&after, offset).await);
        }

        let mut garbage = garbage_of(&after);
        garbage.retain(|path| marks.is_due(path));
        self.delete_all(garbage).await
    }

    async fn sweep_deleted_topics(&self, marks: &mut Marks) -> Result<(), ObjectError> {
        if self.cluster.controller() != Some(self.router.id()) {
            return Ok(());
        }
        let root = self.router.image().cluster().to_string();
        let directories = self.remote().directories(&root).await?;
        // In this order, the metadata has every topic that had an object during the listing, unless
        // it was deleted.
        if self.replicas.await_current_metadata(deadline()).await.is_err() {
            return Ok(());
        }
        let existing: BTreeSet<Uuid> =
            self.router.image().topics().map(|(_, topic)| topic.id).collect();
        for name in directories {
            let directory = format!("{root}/{name}");
            if name.parse().is_ok_and(|id: Uuid| !existing.contains(&id))
                && marks.is_due(&directory)
            {
                let stored = self.remote().list(&directory, LISTED_MAX).await?;
                self.delete_all(stored.into_iter().map(|(path, _)| path).collect()).await?;
            }
        }
        Ok(())
    }

    async fn delete_all(&self, paths: Vec<String>) -> Result<(), ObjectError> {
        let deletes =
            stream::iter(paths).map(|path| async move { self.remote().delete(&path).await });
        deletes.buffer_unordered(CONCURRENT_DELETES_MAX).try_collect().await
    }
}
