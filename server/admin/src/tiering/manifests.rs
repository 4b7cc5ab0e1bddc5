//! Writes the [manifests](server_core::tier::Manifest) of the partitions that this node leads.

use super::Tiering;
use super::error::TieringError;
use super::leader::deadline;
use server_core::maps::CollectMap;
use server_core::partition::{Freshness, Partition};
use server_core::registry;
use server_core::tier::{
    Manifest, ManifestListing, ManifestName, ObjectError, TierChange, TopicDefinition,
    abandoned_file, manifest_directory,
};
use std::sync::Arc;

/// The maximum number of files in the manifest directory of a partition. It has more than a few
/// only while deletions fail.
const MANIFESTS_MAX: usize = 1_000_000;

/// What the location has about a partition, as its leader has found or written it.
#[derive(Debug, Clone)]
pub(super) struct Described {
    /// The term in which the location was compared with the list.
    term: u64,
    pub(super) directory: String,
    pub(super) newest: Option<(ManifestName, Arc<Manifest>)>,
    /// The number of abandoned histories.
    pub(super) abandoned: usize,
}

impl Tiering {
    /// Returns what the location has about a partition, if that was read in the current term.
    pub(super) fn described(&self, partition: &Partition) -> Option<Described> {
        let group = partition.raft_group();
        let described = self.manifests.lock().get(&group.id()).cloned();
        described.filter(|it| it.term == group.role().term().get())
    }

    pub(super) async fn list_manifests(
        &self,
        directory: &str,
    ) -> Result<ManifestListing, TieringError> {
        let files = self.remote().list(directory, MANIFESTS_MAX).await;
        let files = files.map_err(TieringError::Unavailable)?;
        Ok(ManifestListing::of(files.iter().map(|(path, _)| path.as_str())))
    }

    /// Returns a manifest, or `None` if it was replaced since it was listed.
    pub(super) async fn read_manifest(
        &self,
        directory: &str,
        name: ManifestName,
    ) -> Result<Option<Manifest>, TieringError> {
        let path = format!("{directory}/{name}");
        let read = self.remote().read_small(&path, Manifest::decode).await;
        read.map_err(|cause| TieringError::Unreadable { path, cause })
    }

    /// Compares the list of a partition with its newest manifest, once in each term, and returns
    /// whether the leader may upload. If the manifest is of another history, keeps it and moves
    /// past its revisions.
    pub(super) async fn inspect(&self, partition: &Partition) -> Result<bool, TieringError> {
        if self.described(partition).is_some() {
            return Ok(true);
        }
        let group = partition.raft_group();
        let image = self.router.image();
        let Some((_, number, topic, _)) = image.group(group.id()) else { return Ok(false) };
        let directory = manifest_directory(image.cluster(), topic.id, number.0);
        let mut listing = self.list_manifests(&directory).await?;
        let mut newest = None;
        if let Some(&name) = listing.names.last() {
            match self.read_manifest(&directory, name).await {
                Ok(Some(manifest)) => newest = Some((name, Arc::new(manifest))),
                Ok(None) => return Ok(false),
                Err(TieringError::Unreadable { path, cause: ObjectError::Damaged(_) }) => {
                    if name.revision > partition.tier().snapshot().revision {
                        return Err(TieringError::ForeignManifest { path });
                    }
                    tracing::warn!(path, "replacing a damaged manifest");
                    self.remote().delete(&path).await.map_err(TieringError::Upload)?;
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        // Confirm the leadership after reading the manifest, so that the tier state below is at
        // least as new as every manifest of its own history.
        let Ok(ends) = partition.log_ends(Freshness::Linearizable, deadline()).await else {
            return Ok(false);
        };
        let tier = partition.tier().snapshot();
        let mut skips_to = (tier.uploads_below == 0).then_some(0);
        if let Some((name, stored)) = &newest {
            let abandoned = tier.abandoned_by(&stored.tier);
            if name.revision > tier.revision || abandoned.is_some() {
                skips_to = Some(name.revision.saturating_add(1));
            }
            if let Some(revisions) = abandoned.filter(|it| !listing.abandoned.contains(it)) {
                let path = format!("{directory}/{}", abandoned_file(&revisions));
                // Record the current time, from which a restore learns which backups have the
                // offsets of the abandoned history.
                let kept = Manifest {
                    written_ms: self.cluster.liveness().now_ms(),
                    ..Manifest::clone(stored)
                };
                let written = self.remote().put(&path, vec![kept.encode()]).await;
                written.map_err(TieringError::Upload)?;
                listing.abandoned.push(revisions);
                let text = format!(
                    "{} has lost records below offset {} that the tier location still has; they are \
                     kept as an abandoned history",
                    group.name(),
                    stored.tier.end
                );
                tracing::warn!(path, "{text}");
                self.remote().add_event("tier-history-abandoned", text);
            }
        }
        if let Some(to) = skips_to
            && partition.change_tier(&tier, TierChange::Skip { to }, deadline()).await.is_err()
        {
            return Ok(false);
        }
        let abandoned = listing.abandoned.len();
        let described = Described { term: ends.leader_epoch, directory, newest, abandoned };
        self.manifests.lock().insert(group.id(), described);
        Ok(true)
    }

    /// Writes a new manifest, unless the last one still holds.
    pub(super) async fn describe(&self, partition: &Partition) -> Result<(), TieringError> {
        let (Some(described), Some(manifest)) =
            (self.described(partition), self.current_manifest(partition))
        else {
            return Ok(());
        };
        let previous = described.newest.as_ref();
        if previous.is_some_and(|(_, previous)| previous.is_equivalent(&manifest)) {
            return Ok(());
        }
        let serial = previous.map_or(0, |(name, _)| name.serial.saturating_add(1));
        let name = ManifestName { revision: manifest.tier.revision, serial, term: described.term };
        let path = |name: &ManifestName| format!("{}/{name}", described.directory);
        let written = self.remote().put(&path(&name), vec![manifest.encode()]).await;
        written.map_err(TieringError::Upload)?;
        if let Some(described) = self.manifests.lock().get_mut(&partition.raft_group().id()) {
            described.newest = Some((name, Arc::new(manifest)));
        }
        if let Some((previous, _)) = previous {
            // If this fails, the sweep tries again and reports it.
            drop(self.remote().delete(&path(previous)).await);
        }
        Ok(())
    }

    fn current_manifest(&self, partition: &Partition) -> Option<Manifest> {
        let group = partition.raft_group();
        let image = self.router.image();
        let (name, _, topic, _) = image.group(group.id())?;
        let state = self.replicas.replicated(group.id())?;
        // Read the log start after the object list, so that it is not below the start of the list.
        let tier = partition.tier().snapshot();
        let watermark = group.watermark();
        let transactions = state.transaction_history(watermark.high_watermark.get());
        let compacted_below = state.compactions.snapshot().goal().upto.get();
        let registry = image.topic(&registry::topic_name()).ok();
        Some(Manifest {
            topic: TopicDefinition {
                name: name.to_string(),
                partitions: topic.partition_count(),
                replication_factor: topic.replication_factor(),
                config: topic.settings.iter().map(|(k, v)| (k.clone(), v.clone())).collect_map(),
            },
            registry: registry.filter(|it| it.settings.is_registry()).map(|it| it.id),
            log_start: watermark.log_start.get(),
            unmarked_below: transactions.unmarked_below.max(compacted_below),
            written_ms: self.cluster.liveness().now_ms(),
            tier,
        })
    }
}
