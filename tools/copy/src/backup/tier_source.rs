//! Presents the tiered topics in a location as those of a backup, so that the same restore reads
//! both. Nothing here writes to the location.

use super::gap::Gap;
use super::snapshot::{SavedFile, SavedPartition, SavedTopic, SavedTransactions, Snapshot};
use super::tier_catalog::{CONCURRENT_READS_MAX, Catalog, StoredTopic};
use crate::declaration::TopicDeclaration;
use crate::error::{Error, ErrorKind};
use bucket::Storage;
use bytes::Bytes;
use client::TopicName;
use futures::{StreamExt, TryStreamExt, stream};
use server_core::tasks::blocking;
use server_core::tier::{CommittedBatches, Manifest, Object, Tier};
use std::ops::Range;

/// The maximum number of objects that are searched for damage at a time. Each is in memory.
const CONCURRENT_OBJECTS_MAX: usize = 4;

/// Reads the topics of one state of a location.
pub(super) struct TierSource<'a> {
    pub(super) storage: &'a Storage,
    /// The topics to read; an empty list selects all.
    pub(super) topics: &'a [TopicName],
    /// Whether damaged blocks and archived objects become gaps, which takes a further read of
    /// every object.
    pub(super) skips_damage: bool,
}

impl TierSource<'_> {
    /// Returns a state of the location as a backup.
    pub(super) async fn snapshot(
        &self,
        catalog: &Catalog,
        depth: usize,
    ) -> Result<Snapshot, Error> {
        let name = catalog.name(depth);
        if depth >= catalog.depth() {
            let message = format!("{} has no state {name}", self.storage.name());
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let mut snapshot = Snapshot::new(catalog.cluster, None);
        snapshot.begun = name;
        snapshot.deleted_warning = catalog.deleted_warning(|name| self.selects(name));
        snapshot.omitted.extend(catalog.undescribed.iter().filter(|_| depth == 0).cloned());
        for (name, topic) in catalog.topics(depth).filter(|(name, _)| self.selects(name)) {
            self.add_topic(&mut snapshot, name, topic).await?;
        }
        snapshot.is_complete = snapshot.omitted.is_empty();
        Ok(snapshot)
    }

    pub(super) fn selects(&self, name: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|it| it.as_str() == name)
    }

    pub(super) async fn add_topic(
        &self,
        snapshot: &mut Snapshot,
        name: &str,
        topic: &StoredTopic,
    ) -> Result<(), Error> {
        let definition = &topic.newest.topic;
        let mut partitions = Vec::new();
        for number in 0..topic.partition_count {
            let mut omissions = Vec::new();
            let manifest = topic.partitions.get(&number).cloned();
            let manifest = manifest
                .filter(|read| !read.as_ref().is_ok_and(|manifest| !manifest.tier.is_active));
            let mut partition = match manifest.unwrap_or_else(|| Err("it has no manifest".into())) {
                Ok(manifest) => self.partition(&manifest, &mut omissions).await?,
                Err(reason) => {
                    omissions.push(reason);
                    SavedPartition { gaps: Some(Vec::new()), ..SavedPartition::default() }
                }
            };
            partition.is_complete = omissions.is_empty();
            let saved = snapshot.partition(name, number);
            let saved = saved.filter(|_| snapshot.topic_id(name) == Some(topic.id));
            partition.offsets_end = saved.and_then(|it| it.offsets_end);
            for omission in omissions {
                snapshot.omit(format!("{name}-{number}: {omission}"));
            }
            partitions.push(partition);
        }
        let declared = TopicDeclaration {
            partitions: topic.partition_count,
            replication_factor: definition.replication_factor,
            config: definition.config.clone(),
        };
        snapshot.cluster.topics.insert(name.to_owned(), declared);
        let saved = SavedTopic { id: topic.id, is_in_location: true, partitions };
        snapshot.topics.insert(name.to_owned(), saved);
        snapshot.registry_id = snapshot.registry_id.or(topic.newest.registry);
        Ok(())
    }

    /// Lists the objects of a partition. `omissions` gets the losses that no operator has accepted.
    async fn partition(
        &self,
        manifest: &Manifest,
        omissions: &mut Vec<String>,
    ) -> Result<SavedPartition, Error> {
        let Manifest { tier, log_start, .. } = manifest;
        let mut gaps = Vec::new();
        let listing = self.storage.list(&tier.directory).await?;
        let mut files = Vec::new();
        for object in self.objects(tier, *log_start, &mut gaps).await? {
            let path = tier.path_of(&object);
            if listing.contains_key(&path) {
                files.push(SavedFile::of_object(object, path));
            } else {
                gaps.push(Gap::new(&object.offsets(), format!("the object {path} does not exist")));
            }
        }
        if self.skips_damage {
            gaps.extend(self.find_damage(&mut files).await?);
        }
        gaps.retain_mut(|gap| {
            gap.first_offset = gap.first_offset.max(*log_start);
            let is_accepted =
                |it: &Range<u64>| it.start <= gap.first_offset && gap.last_offset < it.end;
            gap.first_offset <= gap.last_offset && !tier.discarded.iter().any(is_accepted)
        });
        omissions.extend(gaps.iter().map(Gap::describe));
        let discarded = tier.discarded.iter().filter(|it| it.end > *log_start);
        gaps.extend(discarded.map(|offsets| Gap::new(offsets, "they were discarded".to_owned())));
        gaps.sort_by_key(|gap| gap.first_offset);
        // Treat everything below the last gap as unmarked, because a gap may have held the commit
        // marker of any earlier batch.
        let gaps_end = gaps.iter().map(|gap| gap.last_offset + 1).max().unwrap_or(0);
        let unmarked_below = manifest.unmarked_below.max(gaps_end);
        Ok(SavedPartition {
            log_start: *log_start,
            next: tier.end.max(*log_start),
            leader_epoch: tier.epochs.last().map_or(0, |it| it.epoch),
            epochs: tier.epochs.clone(),
            transactions: Some(SavedTransactions {
                unmarked_below,
                ..SavedTransactions::default()
            }),
            files,
            gaps: Some(gaps),
            ..SavedPartition::default()
        })
    }

    /// Returns the objects that end after `log_start`, with those of the pages.
    async fn objects(
        &self,
        tier: &Tier,
        log_start: u64,
        gaps: &mut Vec<Gap>,
    ) -> Result<Vec<Object>, Error> {
        let reads = stream::iter(tier.objects_from(log_start)).map(|entry| async move {
            if entry.page.is_none() {
                return Ok((entry, Ok(vec![*entry])));
            }
            let contents = read_stored(self.storage, &tier.path_of(entry)).await?;
            let listed = contents.and_then(|it| entry.objects_of_page(&it).ok_or("is damaged"));
            Ok::<_, Error>((entry, listed))
        });
        let mut reads = reads.buffered(CONCURRENT_READS_MAX);
        let mut objects = Vec::new();
        while let Some((entry, listed)) = reads.try_next().await? {
            if let Err(reason) = &listed {
                let reason = format!("the page {} {reason}", tier.path_of(entry));
                gaps.push(Gap::new(&entry.offsets(), reason));
            }
            let listed = listed.into_iter().flatten();
            objects.extend(listed.filter(|it| it.name.next > log_start && tier.needs(it)));
        }
        Ok(objects)
    }

    /// Returns the offsets that cannot be read, and removes the files that cannot be read at all.
    async fn find_damage(&self, files: &mut Vec<SavedFile>) -> Result<Vec<Gap>, Error> {
        let objects =
            std::mem::take(files).into_iter().filter_map(|file| file.object.zip(file.name));
        let reads = stream::iter(objects).map(|(object, path)| async move {
            let read = read_object(self.storage, &path, object).await?;
            Ok::<_, Error>((object, path, read.map(|it| it.damaged)))
        });
        let mut reads = reads.buffered(CONCURRENT_OBJECTS_MAX);
        let mut gaps = Vec::new();
        while let Some((object, path, read)) = reads.try_next().await? {
            let gap =
                |offsets: &_, reason| Gap::new(offsets, format!("the object {path} {reason}"));
            match read {
                Ok(damaged) => {
                    gaps.extend(damaged.iter().map(|offsets| gap(offsets, "is damaged")));
                    files.push(SavedFile::of_object(object, path));
                }
                Err(reason) => gaps.push(gap(&object.offsets(), reason)),
            }
        }
        Ok(gaps)
    }
}

/// The contents of an object, or why no further attempt would get them.
type Stored<T> = Result<T, &'static str>;

async fn read_stored(storage: &Storage, path: &str) -> Result<Stored<Bytes>, Error> {
    match storage.read(path).await {
        Err(error) if error.kind == bucket::ErrorKind::NotFound => Ok(Err("does not exist")),
        Err(error) if error.kind == bucket::ErrorKind::Archived => Ok(Err("is archived")),
        contents => Ok(Ok(contents?)),
    }
}

pub(super) async fn read_object(
    storage: &Storage,
    path: &str,
    object: Object,
) -> Result<Stored<CommittedBatches>, Error> {
    let contents = read_stored(storage, path).await?;
    let batches = blocking(move || contents.map(|it| object.committed_batches(&it))).await;
    batches.map_err(|error| Error::new(ErrorKind::Other, error.to_string()))
}
