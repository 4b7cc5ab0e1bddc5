//! Deletes the objects of the topics whose deletion the metadata has recorded. The
//! [keeper](super::ownership) does this, because it is known to reach the location.
//!
//! A topic that the metadata merely lacks keeps its objects. A recovery or a snapshot may have lost
//! it, and they may be the only copy of its records.

use super::sweep::{LISTED_MAX, Leftovers, sweep_interval};
use super::{Tiering, check_interval};
use bytes::Bytes;
use server_core::metadata::tier_location::LocationChange;
use server_core::tier::{DELETED_FILE, MANIFESTS_DIR, ObjectError};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum number of topics that one command forgets.
const FORGOTTEN_MAX: usize = 10_000;
/// The maximum number of unknown topics that are reported.
const UNKNOWN_MAX: usize = 20;

impl Tiering {
    pub(super) async fn keep_removing_topics(&self) {
        // The time at which this node marked each deleted topic in the location.
        let mut marked = BTreeMap::<Uuid, Instant>::new();
        let mut swept_at = Instant::now();
        let mut has_listed = false;
        // Whether this node has looked for false marks since it became the keeper.
        let mut has_unmarked = false;
        loop {
            self.live.pause(check_interval).await;
            let is_due = swept_at.elapsed() >= sweep_interval(&self.live.current());
            let image = self.router.image();
            let deleted = image.tier_location().deleted_topics();
            marked.retain(|id, _| deleted.contains(id));
            let mut leftovers = Leftovers::default();
            let mut unknown = Vec::new();
            if (is_due || !has_listed)
                && self.is_location_usable()
                && let Ok(stored) = self.topic_directories().await
            {
                has_listed = true;
                self.deletions.lock().stored_topics = stored;
            }
            has_unmarked &= self.is_keeper();
            if self.is_keeper() {
                if is_due || !has_unmarked {
                    let unmarking = Box::pin(self.unmark_existing()).await;
                    has_unmarked = unmarking.is_ok();
                    leftovers.fail(unmarking.err());
                }
                // If this fails, the next check repeats it, and the sweep reports the cause.
                let marking = self.mark_deleted(deleted, &mut marked).await;
                if is_due {
                    leftovers.fail(marking.err());
                    let swept = Box::pin(self.sweep_topics(&marked, &mut leftovers)).await;
                    unknown =
                        swept.map_err(|error| leftovers.fail(Some(error))).unwrap_or_default();
                }
            }
            if is_due {
                swept_at = Instant::now();
                leftovers.log();
                let mut deletions = self.deletions.lock();
                deletions.of_topics = leftovers;
                deletions.unknown_topics = unknown;
            }
        }
    }

    async fn topic_directories(&self) -> Result<BTreeSet<Uuid>, ObjectError> {
        let names = self.remote().directories(&self.router.image().cluster().to_string()).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    fn directory_of(&self, topic: Uuid) -> String {
        format!("{}/{topic}", self.router.image().cluster())
    }

    /// Marks newly deleted topics in the location, so that a restore does not bring them back.
    async fn mark_deleted(
        &self,
        deleted: &BTreeSet<Uuid>,
        marked: &mut BTreeMap<Uuid, Instant>,
    ) -> Result<(), ObjectError> {
        let unmarked: Vec<Uuid> =
            deleted.iter().filter(|id| !marked.contains_key(id)).copied().collect();
        if unmarked.is_empty() {
            return Ok(());
        }
        let stored = self.topic_directories().await?;
        for id in unmarked {
            if stored.contains(&id) {
                let path = format!("{}/{DELETED_FILE}", self.directory_of(id));
                self.remote()
                    .put(&path, vec![Bytes::from_static(b"This topic was deleted.\n")])
                    .await?;
            }
            marked.insert(id, Instant::now());
        }
        Ok(())
    }

    /// Removes the marks of topics that exist, because a snapshot or a recovery has undone their
    /// deletion. If such a topic is being deleted again, the keeper marks it again.
    async fn unmark_existing(&self) -> Result<(), ObjectError> {
        for id in self.topic_directories().await? {
            if self.router.image().topic_of(id).is_none() {
                continue;
            }
            let path = format!("{}/{DELETED_FILE}", self.directory_of(id));
            if self.remote().exists(&path).await? && self.is_keeper() {
                self.remote().delete(&path).await?;
                tracing::warn!(path, "removed the deletion mark of a topic that exists");
            }
        }
        Ok(())
    }

    /// Deletes the objects of the topics that were marked a sweep ago, by when their leaders have
    /// stopped. Returns the directories of unknown topics.
    async fn sweep_topics(
        &self,
        marked: &BTreeMap<Uuid, Instant>,
        leftovers: &mut Leftovers,
    ) -> Result<Vec<String>, ObjectError> {
        let stored = self.topic_directories().await?;
        let interval = sweep_interval(&self.live.current());
        let mut gone = Vec::new();
        for (id, marked_at) in marked {
            let is_due = marked_at.elapsed() >= interval;
            if stored.contains(id) {
                self.remove_topic(&self.directory_of(*id), is_due, leftovers).await?;
            } else if is_due && gone.len() < FORGOTTEN_MAX {
                gone.push(*id);
            }
        }
        let mut partitions = Vec::new();
        for id in &stored {
            let manifests = format!("{}/{MANIFESTS_DIR}", self.directory_of(*id));
            let names = self.remote().directories(&manifests).await?;
            let last = names.iter().filter_map(|name| name.parse::<u32>().ok()).max();
            partitions.extend(last.map(|last| (*id, last, format!("{manifests}/{last}"))));
        }
        // Refresh the metadata after the listing, so that it has every listed topic or its
        // deletion.
        let Ok(image) = self.router.confirm_image(super::leader::deadline()).await else {
            return Ok(Vec::new());
        };
        if !gone.is_empty() {
            // If this fails, the next sweep repeats it.
            self.change_location(LocationChange::ForgetTopics(gone)).await.ok();
        }
        let deleted = image.tier_location().deleted_topics();
        let unknown =
            stored.into_iter().filter(|id| image.topic_of(*id).is_none() && !deleted.contains(id));
        let lost_partitions = partitions.into_iter().filter_map(|(id, last, directory)| {
            (last >= image.topic_of(id)?.1.partition_count()).then_some(directory)
        });
        Ok(unknown
            .map(|id| self.directory_of(id))
            .chain(lost_partitions)
            .take(UNKNOWN_MAX)
            .collect())
    }

    /// Deletes the mark last, because the objects would be a topic again without it.
    async fn remove_topic(
        &self,
        directory: &str,
        is_due: bool,
        leftovers: &mut Leftovers,
    ) -> Result<(), ObjectError> {
        let mark = format!("{directory}/{DELETED_FILE}");
        while self.is_location_usable() {
            let mut objects = self.remote().list(directory, LISTED_MAX).await?;
            objects.retain(|(path, _)| *path != mark);
            if !is_due {
                leftovers.bytes += objects.iter().map(|(_, bytes)| bytes).sum::<u64>();
                break;
            } else if objects.is_empty() {
                return self.remote().delete(&mark).await;
            } else if !self.delete_all(directory, objects, leftovers).await {
                break;
            }
        }
        Ok(())
    }
}
