//! Reads the manifests in a tier location, and groups them into states that can be restored.
//!
//! The state `CLUSTER_ID` has the newest history of each topic. `CLUSTER_ID.1` has, for the topics
//! that have one, the history before it that a recovery or a snapshot has abandoned, and so on.
//! `CLUSTER_ID.deleted` and its numbered states have the topics that are marked as deleted.

use crate::error::{Error, ErrorKind};
use crate::text::first_names;
use bucket::Storage;
use futures::{StreamExt, TryStreamExt, stream};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use server_core::metadata::Settings;
use server_core::tier::{
    DELETED_FILE, MANIFESTS_DIR, Manifest, ManifestListing, Object, abandoned_file,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

pub(super) const CONCURRENT_READS_MAX: usize = 16;
/// How often the manifests of a partition are listed, because a running cluster replaces them.
const LISTINGS_MAX: usize = 5;
const DELETED_SUFFIX: &str = ".deleted";
const NO_MANIFEST: &str = "no manifest describes its objects, which needs feature level 6";

/// One history of a topic.
#[derive(Debug, Clone)]
pub(super) struct StoredTopic {
    pub(super) id: Uuid,
    /// The manifest that was written last, which has the newest definition of the topic.
    pub(super) newest: Arc<Manifest>,
    pub(super) partition_count: u32,
    /// The manifest of each partition, or the reason why it cannot be read.
    pub(super) partitions: BTreeMap<u32, Result<Arc<Manifest>, String>>,
}

/// The tiered topics of one cluster.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) cluster: Uuid,
    /// The histories of each topic name, newest first. In some, the topic may not be tiered.
    histories: BTreeMap<String, Vec<StoredTopic>>,
    /// The directories with objects that no readable manifest describes, each with the reason.
    pub(super) undescribed: Vec<String>,
    /// The histories of the topics that are marked as deleted. A snapshot may have undone that.
    deleted: BTreeMap<String, Vec<StoredTopic>>,
    /// The name of the newest state.
    name: String,
}

/// The manifests of a partition: the current one, and then those of abandoned histories.
type PartitionHistories = Vec<Result<Arc<Manifest>, String>>;

/// Returns the clusters that have used a location for tiered storage.
pub(super) async fn clusters(storage: &Storage) -> Result<Vec<Uuid>, Error> {
    let names = storage.children("").await?;
    let mut clusters: Vec<Uuid> = names.iter().filter_map(|name| name.parse().ok()).collect();
    clusters.sort_unstable();
    Ok(clusters)
}

/// Selects a state of a location.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StateName {
    pub(super) cluster: Uuid,
    pub(super) is_deleted: bool,
    pub(super) depth: usize,
}

/// Returns the state with this name, if it names one.
pub(super) fn parse_name(name: &str) -> Option<StateName> {
    let numbered =
        name.rsplit_once('.').and_then(|(name, suffix)| Some((name, suffix.parse().ok()?)));
    let (name, depth) = numbered.unwrap_or((name, 0));
    let deleted = name.strip_suffix(DELETED_SUFFIX);
    let cluster = deleted.unwrap_or(name).parse().ok()?;
    Some(StateName { cluster, is_deleted: deleted.is_some(), depth })
}

impl Catalog {
    pub(super) async fn read(storage: &Storage, cluster: Uuid) -> Result<Self, Error> {
        let mut catalog = Self { cluster, name: cluster.to_string(), ..Self::default() };
        let names = storage.children(&cluster.to_string()).await?;
        if names.is_empty() {
            let message = format!("{} has no tiered storage of cluster {cluster}", storage.name());
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let mut topics = Vec::new();
        for id in names.iter().filter_map(|name| name.parse::<Uuid>().ok()) {
            let directory = format!("{cluster}/{id}");
            let is_deleted =
                storage.children(&directory).await?.iter().any(|child| child == DELETED_FILE);
            let partitions = match read_partitions(storage, &directory).await {
                // A sweep is removing the topic.
                Err(error) if is_deleted && error.kind == ErrorKind::NotFound => continue,
                partitions => partitions?,
            };
            let histories = histories_of(id, &partitions);
            if histories.is_empty() && !is_deleted && !storage.list(&directory).await?.is_empty() {
                let damage =
                    partitions.values().flatten().find_map(|manifest| manifest.as_ref().err());
                let reason = damage.map_or(NO_MANIFEST, String::as_str);
                catalog.undescribed.push(format!("{directory}: {reason}"));
            }
            topics.push((histories, is_deleted));
        }
        // Sort the newest first, because a topic that was lost from the metadata and created again
        // appears twice under one name.
        topics.sort_by_key(|(histories, _)| {
            Reverse(histories.first().map(|it| it.newest.written_ms))
        });
        for (histories, is_deleted) in topics {
            let by_name = if is_deleted { &mut catalog.deleted } else { &mut catalog.histories };
            for topic in histories {
                by_name.entry(topic.newest.topic.name.clone()).or_default().push(topic);
            }
        }
        catalog.deleted.retain(|_, histories| histories.iter().any(StoredTopic::is_tiered));
        Ok(catalog)
    }

    /// Returns the catalog of the topics that are marked as deleted, if there are any.
    pub(super) fn into_deleted(self) -> Option<Self> {
        let Self { cluster, deleted: histories, .. } = self;
        let name = format!("{cluster}{DELETED_SUFFIX}");
        (!histories.is_empty()).then(|| Self { cluster, histories, name, ..Self::default() })
    }

    /// Returns a warning that names the selected topics which are marked as deleted.
    pub(super) fn deleted_warning(&self, selects: impl Fn(&str) -> bool) -> Option<String> {
        let names: Vec<String> = self.deleted.keys().filter(|it| selects(it)).cloned().collect();
        (!names.is_empty()).then(|| {
            format!(
                "topics that are marked as deleted are left out: {}; restore them from the tier \
                 location with --snapshot {}{DELETED_SUFFIX}",
                first_names(&names),
                self.cluster
            )
        })
    }

    /// Returns the number of states.
    pub(super) fn depth(&self) -> usize {
        let depth_of = |all: &Vec<StoredTopic>| all.iter().rposition(StoredTopic::is_tiered);
        self.histories.values().filter_map(depth_of).max().unwrap_or(0) + 1
    }

    pub(super) fn name(&self, depth: usize) -> String {
        if depth == 0 { self.name.clone() } else { format!("{}.{depth}", self.name) }
    }

    /// Returns the topics of a state, by name.
    pub(super) fn topics(&self, depth: usize) -> impl Iterator<Item = (&String, &StoredTopic)> {
        let topics =
            self.histories.iter().filter_map(move |(name, all)| Some((name, all.get(depth)?)));
        topics.filter(|(_, topic)| topic.is_tiered())
    }

    /// Returns the lowest offset from which a partition has replaced its records since `since_ms`,
    /// according to its abandoned histories.
    pub(super) fn fork(&self, name: &str, number: u32, since_ms: i64) -> Option<u64> {
        let (current, earlier) = self.histories.get(name)?.split_first()?;
        let manifest_of = |topic: &StoredTopic| topic.partitions.get(&number)?.clone().ok();
        let kept = manifest_of(current)?;
        let abandoned = earlier.iter().filter(|it| it.id == current.id).filter_map(manifest_of);
        let forks = abandoned.filter(|it| it.written_ms >= since_ms).filter_map(|abandoned| {
            let is_kept = |object: &&Object| {
                let listed = kept.tier.objects_from(object.name.first).first();
                listed.is_some_and(|it| it.name == object.name)
                    || object.name.next <= kept.log_start
            };
            abandoned.tier.objects.iter().find(|it| !is_kept(it)).map(|it| it.name.first)
        });
        forks.min()
    }
}

impl StoredTopic {
    fn is_tiered(&self) -> bool {
        Settings::of(self.newest.topic.config.clone()).is_tiered()
    }
}

/// Returns the histories of a topic. A partition with fewer histories than the others contributes
/// its current history in their place. A partition that the metadata has lost belongs only to the
/// earlier histories.
fn histories_of(id: Uuid, partitions: &BTreeMap<u32, PartitionHistories>) -> Vec<StoredTopic> {
    let history = |depth: usize| {
        let chosen = partitions.iter().filter_map(|(number, histories)| {
            Some((*number, histories.get(depth).or(histories.first())?.clone()))
        });
        let partitions: BTreeMap<_, _> = chosen.collect_map();
        let readable = partitions.values().flatten();
        // For an earlier history, prefer a manifest with active tiering, because the current
        // history may not be tiered.
        let is_tiered = |it: &Manifest| depth > 0 && it.tier.is_active;
        let newest = Arc::clone(readable.max_by_key(|it| (is_tiered(it), it.written_ms))?);
        let mut partition_count = newest.topic.partitions;
        if depth > 0 {
            partition_count = partition_count.max(partitions.keys().last()? + 1);
        }
        Some(StoredTopic { id, newest, partition_count, partitions })
    };
    let mut count = partitions.values().map(Vec::len).max().unwrap_or(0);
    if history(0)
        .is_some_and(|current| current.partitions.range(current.partition_count..).next().is_some())
    {
        count = count.max(2);
    }
    (0..count).filter_map(history).collect()
}

async fn read_partitions(
    storage: &Storage,
    topic_directory: &str,
) -> Result<BTreeMap<u32, PartitionHistories>, Error> {
    let root = &format!("{topic_directory}/{MANIFESTS_DIR}");
    let names = storage.children(root).await?;
    let numbers = names.iter().filter_map(|name| name.parse::<u32>().ok());
    let reads = stream::iter(numbers).map(|number| async move {
        Ok::<_, Error>((number, read_partition(storage, &format!("{root}/{number}")).await?))
    });
    reads.in_any_order(CONCURRENT_READS_MAX).try_collect().await
}

async fn read_partition(storage: &Storage, directory: &str) -> Result<PartitionHistories, Error> {
    let read = async |file: String| {
        let path = format!("{directory}/{file}");
        let manifest = match storage.read(&path).await {
            Err(error) if error.kind == bucket::ErrorKind::Archived => {
                return Ok(Err(format!("its manifest {path} is archived")));
            }
            contents => Manifest::decode(&contents?).map(Arc::new),
        };
        Ok::<_, Error>(
            manifest.map_err(|error| format!("its manifest {path} is unreadable: {error}")),
        )
    };
    let mut listings = 0;
    loop {
        listings += 1;
        let listing =
            ManifestListing::of(storage.list(directory).await?.keys().map(String::as_str));
        let mut histories = vec![match listing.names.last() {
            None => Err("it has no manifest".to_owned()),
            Some(name) => match read(name.to_string()).await {
                Err(error) if error.kind == ErrorKind::NotFound && listings < LISTINGS_MAX => {
                    continue;
                }
                current => current?,
            },
        }];
        for revisions in &listing.abandoned {
            histories.push(read(abandoned_file(revisions)).await?);
        }
        return Ok(histories);
    }
}
