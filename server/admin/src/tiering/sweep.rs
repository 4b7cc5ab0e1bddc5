//! Deletes the objects that a partition has dropped, and finds listed objects that the location
//! lacks.
//!
//! An object is garbage only if the list has moved past the revision for which it was uploaded, and
//! no abandoned history has used that revision. A sweep judges by the manifest that the previous
//! sweep has found. So no manifest lists a deleted object, and a survivor of a recovery that is a
//! little behind still finds its objects.

use super::Tiering;
use super::error::TieringError;
use futures::{StreamExt, stream};
use raft::GroupId;
use server_core::config::Config;
use server_core::fan_out::FanOut;
use server_core::partition::Partition;
use server_core::tier::{Object, ObjectError, ObjectName, Tier};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The interval between sweeps, in checks of retention. That is an hour by default.
const CHECKS_PER_SWEEP: u32 = 12;
/// The maximum number of objects in one listing.
pub(super) const LISTED_MAX: usize = 10_000;
/// The maximum number of objects of a partition whose absence one listing confirms.
const CONFIRMED_MAX: usize = 20;
const CONCURRENT_DELETES_MAX: usize = 8;

pub(super) fn sweep_interval(config: &Config) -> Duration {
    config.retention_check.saturating_mul(CHECKS_PER_SWEEP)
}

/// The totals of this node's deletions, and what its last sweeps have left.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    pub(super) objects: u64,
    pub(super) bytes: u64,
    pub(super) of_partitions: Leftovers,
    pub(super) of_topics: Leftovers,
    /// The directories of the topics and partitions that neither exist nor were recorded as
    /// deleted.
    pub(super) unknown_topics: Vec<String>,
    /// The topics that had a directory at the last sweep. The metadata may have lost that they were
    /// tiered.
    pub(super) stored_topics: BTreeSet<Uuid>,
}

/// What a sweep has not deleted.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    /// The size of the garbage that is not due yet, or whose deletion has failed.
    pub(super) bytes: u64,
    pub(super) error: Option<String>,
}

/// What a sweep of a partition leaves for the next one.
#[derive(Default)]
struct Progress {
    /// The list in the newest manifest.
    tier: Option<Arc<Tier>>,
    /// The path after which the listing of a long list continues.
    cursor: String,
}

/// The sweep of one partition.
struct Sweep<'a> {
    tiering: &'a Tiering,
    partition: &'a Partition,
    /// The list in the newest manifest, and in that of the previous sweep.
    tier: Arc<Tier>,
    previous: Option<Arc<Tier>>,
    abandoned: Vec<RangeInclusive<u64>>,
    leftovers: &'a mut Leftovers,
}

impl Tiering {
    pub(super) async fn keep_sweeping(&self) {
        let mut progress = BTreeMap::<GroupId, Progress>::new();
        loop {
            self.live.pause(sweep_interval).await;
            progress.retain(|group, _| self.replicas.local_replica(*group).is_some());
            let mut leftovers = Leftovers::default();
            for partition in self.led_partitions() {
                let progress = progress.entry(partition.raft_group().id()).or_default();
                let swept =
                    Box::pin(self.sweep_partition(&partition, progress, &mut leftovers)).await;
                leftovers.fail(swept.err());
            }
            leftovers.log();
            self.deletions.lock().of_partitions = leftovers;
        }
    }

    async fn sweep_partition(
        &self,
        partition: &Partition,
        progress: &mut Progress,
        leftovers: &mut Leftovers,
    ) -> Result<(), TieringError> {
        let described = self.described(partition).filter(|_| self.is_location_usable());
        let Some((directory, (name, manifest))) =
            described.and_then(|it| Some((it.directory, it.newest?)))
        else {
            return Ok(());
        };
        let listing = self.list_manifests(&directory).await?;
        let is_damaged = matches!(
            self.read_manifest(&directory, name).await,
            Err(TieringError::Unreadable { cause: ObjectError::Damaged(_), .. })
        );
        let group = partition.raft_group().id();
        {
            let mut manifests = self.manifests.lock();
            let Some(described) = manifests.get_mut(&group) else { return Ok(()) };
            described.abandoned = listing.abandoned.len();
            if is_damaged || listing.names.last() < Some(&name) {
                // Forget the damaged or missing manifest, so that the leader writes it again.
                manifests.remove(&group);
                return Ok(());
            }
        }
        for old in listing.names.iter().filter(|it| **it < name) {
            let deleted = self.remote().delete(&format!("{directory}/{old}")).await;
            if leftovers.fail(deleted.err()) {
                break;
            }
        }
        let tier = Arc::clone(&manifest.tier);
        if tier.directory.is_empty() {
            return Ok(());
        }
        let previous = progress.tier.replace(Arc::clone(&tier));
        let previous = previous.filter(|it| it.directory == tier.directory);
        let abandoned = listing.abandoned;
        let mut sweep = Sweep { tiering: self, partition, tier, previous, abandoned, leftovers };
        // Always list the start, where retention leaves its garbage. Of the rest, each sweep lists
        // one more part.
        let mut after = String::new();
        while let Some(last) = sweep.list_after(&after).await? {
            if ObjectName::parse(&last).is_some_and(|name| name.next > sweep.tier.start) {
                let cursor = last.max(std::mem::take(&mut progress.cursor));
                progress.cursor = sweep.list_after(&cursor).await?.unwrap_or_default();
                break;
            }
            after = last;
        }
        Ok(())
    }

    /// Deletes objects, given with their sizes, until a deletion fails. `owner` is what has dropped
    /// them.
    pub(super) async fn delete_all(
        &self,
        owner: &str,
        objects: Vec<(String, u64)>,
        leftovers: &mut Leftovers,
    ) -> bool {
        let total_bytes: u64 = objects.iter().map(|(_, bytes)| bytes).sum();
        let deletes = stream::iter(objects).map(|(path, bytes)| async move {
            self.remote().delete(&path).await?;
            tracing::debug!(path, "deleted an object");
            Ok::<_, ObjectError>(bytes)
        });
        let mut deletes = deletes.in_any_order(CONCURRENT_DELETES_MAX);
        let (mut objects, mut bytes, mut has_failed) = (0, 0, false);
        while !has_failed && let Some(deleted) = deletes.next().await {
            objects += u64::from(deleted.is_ok());
            bytes += deleted.as_ref().unwrap_or(&0);
            has_failed = leftovers.fail(deleted.err());
        }
        leftovers.bytes += total_bytes - bytes;
        if objects > 0 {
            tracing::info!(owner, objects, bytes, "deleted objects from the tier's location");
            let mut deletions = self.deletions.lock();
            deletions.objects += objects;
            deletions.bytes += bytes;
        }
        !has_failed
    }
}

impl Leftovers {
    /// Keeps the first error, and returns whether there is one.
    pub(super) fn fail(&mut self, error: Option<impl ToString>) -> bool {
        let has_failed = error.is_some();
        self.error = self.error.take().or(error.map(|error| error.to_string()));
        has_failed
    }

    pub(super) fn log(&self) {
        if let Some(error) = &self.error {
            tracing::warn!(%error, "cannot remove unused objects from the tier's location");
        }
    }
}

impl Sweep<'_> {
    /// Sweeps the next objects after a path. Returns the last of them, unless the listing has
    /// ended.
    async fn list_after(&mut self, after: &str) -> Result<Option<String>, TieringError> {
        let listed =
            self.tiering.remote().list_after(&self.tier.directory, after, LISTED_MAX).await;
        let stored = listed.map_err(TieringError::Unavailable)?;
        let last =
            stored.last().filter(|_| stored.len() == LISTED_MAX).map(|(path, _)| path.clone());
        self.find_missing(&stored, after, last.as_deref()).await;
        let mut due = Vec::new();
        for (path, bytes) in stored {
            let Some(name) = ObjectName::parse(&path) else { continue };
            if !self.is_garbage(&self.tier, &name).await {
                continue;
            }
            match &self.previous {
                Some(previous) if self.is_garbage(previous, &name).await => due.push((path, bytes)),
                Some(_) | None => self.leftovers.bytes += bytes,
            }
        }
        if !self.tiering.is_location_usable() {
            return Ok(None);
        }
        self.tiering.delete_all(self.partition.raft_group().name(), due, self.leftovers).await;
        Ok(last)
    }

    async fn is_garbage(&self, tier: &Tier, name: &ObjectName) -> bool {
        if self.abandoned.iter().any(|revisions| revisions.contains(&name.revision)) {
            return false;
        }
        let entry =
            tier.objects_from(name.first).first().filter(|object| object.name.first <= name.first);
        let paged = match entry.filter(|it| it.page.is_some() && it.name != *name) {
            Some(page) => self.objects_of(tier, page).await,
            None => Some(Arc::default()),
        };
        let term = self.partition.raft_group().role().term().get();
        paged.is_some_and(|paged| tier.is_garbage(name, &paged, term))
    }

    async fn objects_of(&self, tier: &Tier, page: &Object) -> Option<Arc<Vec<Object>>> {
        self.tiering.remote().page(&tier.path_of(page), page).await.ok()
    }

    /// Confirms the absence of the objects and pages that a listing from `after` to `last` lacks.
    async fn find_missing(&self, stored: &[(String, u64)], after: &str, last: Option<&str>) {
        let tier = &self.tier;
        let current = self.partition.tier().snapshot();
        let is_absent = |entry: &Object| {
            let path = tier.path_of(entry);
            let found = stored.binary_search_by(|(it, _)| it.cmp(&path)).ok();
            let size = found.and_then(|at| stored.get(at)).map(|(_, bytes)| *bytes);
            // Check only evicted objects, because eviction verifies the others and uploads them
            // again.
            after < path.as_str()
                && last.is_none_or(|last| path.as_str() <= last)
                && entry.name.first < current.evicted
                && current.needs(entry)
                && size != Some(entry.page.map_or(entry.bytes(), |page| page.bytes))
        };
        let first_of = |path: &str| ObjectName::parse(path).map(|name| name.first);
        let end = last.and_then(first_of).unwrap_or(u64::MAX);
        let entries = tier.objects_from(first_of(after).unwrap_or(0));
        let mut absent = Vec::new();
        for entry in entries.iter().take_while(|it| it.name.first <= end) {
            if is_absent(entry) {
                absent.push(*entry);
            } else if entry.page.is_some() {
                let paged = self.objects_of(tier, entry).await.unwrap_or_default();
                absent.extend(paged.iter().filter(|it| is_absent(it)));
            }
        }
        for entry in absent.iter().take(CONFIRMED_MAX) {
            self.partition.find_loss(&current, current.needed_from(entry)).await;
        }
    }
}
