//! Reads the manifests in a tier location, and groups them into states that can be restored.
//!
//! The state `CLUSTER_ID` has the newest history of each topic. `CLUSTER_ID.1` has, for the topics
//! that have one, the history before it that a recovery or a snapshot has abandoned, and so on.

use crate::error::{Error, ErrorKind};
use bucket::Storage;
use futures::{StreamExt, TryStreamExt, stream};
use server_core::metadata::Settings;
use server_core::tier::{
    DELETED_FILE, MANIFESTS_DIR, MARKER_FILE, Manifest, ManifestListing, abandoned_file,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

pub(super) const CONCURRENT_READS_MAX: usize = 16;
/// How often the manifests of a partition are listed, because a running cluster replaces them.
const LISTINGS_MAX: usize = 5;

/// One history of a topic.
#[derive(Debug, Clone)]
pub(super) struct StoredTopic {
    pub(super) id: Uuid,
    /// The manifest that was written last, which has the newest definition of the topic.
    pub(super) newest: Arc<Manifest>,
    /// The manifest of each partition, or the reason why it cannot be read.
    pub(super) partitions: BTreeMap<u32, Result<Arc<Manifest>, String>>,
}

/// The tiered topics of one cluster.
#[derive(Debug)]
pub(super) struct Catalog {
    pub(super) cluster: Uuid,
    /// The histories of each topic name, newest first.
    histories: BTreeMap<String, Vec<StoredTopic>>,
    /// The directories with objects that no manifest describes.
    pub(super) undescribed: Vec<String>,
}

/// The manifests of a partition: the current one, and then those of abandoned histories.
type PartitionHistories = Vec<Result<Arc<Manifest>, String>>;

/// Returns the clusters that have used a location for tiered storage.
pub(super) async fn clusters(storage: &Storage) -> Result<Vec<Uuid>, Error> {
    let mut clusters = Vec::new();
    for name in storage.children("").await? {
        if let Ok(id) = name.parse()
            && storage.children(&name).await?.iter().any(|it| it == MARKER_FILE)
        {
            clusters.push(id);
        }
    }
    clusters.sort_unstable();
    Ok(clusters)
}

/// Returns the cluster and the depth of the state with this name, if it names one.
pub(super) fn parse_name(name: &str) -> Option<(Uuid, usize)> {
    let (cluster, depth) = name.split_once('.').unwrap_or((name, "0"));
    Some((cluster.parse().ok()?, depth.parse().ok()?))
}

impl Catalog {
    pub(super) async fn read(storage: &Storage, cluster: Uuid) -> Result<Self, Error> {
        let mut catalog = Self { cluster, histories: BTreeMap::new(), undescribed: Vec::new() };
        let names = storage.children(&cluster.to_string()).await?;
        if names.is_empty() {
            let message = format!("{} has no tiered storage of cluster {cluster}", storage.name());
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let mut topics = Vec::new();
        for id in names.iter().filter_map(|name| name.parse::<Uuid>().ok()) {
            let directory = format!("{cluster}/{id}");
            if storage.children(&directory).await?.iter().any(|it| it == DELETED_FILE) {
                continue;
            }
            let histories = histories_of(id, &read_partitions(storage, &directory).await?);
            if histories.is_empty() && !storage.list(&directory).await?.is_empty() {
                catalog.undescribed.push(directory);
            }
            topics.push(histories);
        }
        // A topic that the metadata has lost shares its name with the one that was created again.
        topics.sort_by_key(|histories| Reverse(histories.first().map(|it| it.newest.written_ms)));
        for topic in topics.into_iter().flatten() {
            if Settings::of(topic.newest.topic.config.clone()).is_tiered() {
                catalog.histories.entry(topic.newest.topic.name.clone()).or_default().push(topic);
            }
        }
        Ok(catalog)
    }

    /// Returns the number of states.
    pub(super) fn depth(&self) -> usize {
        self.histories.values().map(Vec::len).max().unwrap_or(1)
    }

    pub(super) fn name(&self, depth: usize) -> String {
        if depth == 0 { self.cluster.to_string() } else { format!("{}.{depth}", self.cluster) }
    }

    /// Returns the topics of a state, by name.
    pub(super) fn topics(&self, depth: usize) -> impl Iterator<Item = (&String, &StoredTopic)> {
        self.histories.iter().filter_map(move |(name, all)| Some((name, all.get(depth)?)))
    }
}

/// Returns the histories of a topic. A partition with fewer histories than others takes part with
/// its current one.
fn histories_of(id: Uuid, partitions: &BTreeMap<u32, PartitionHistories>) -> Vec<StoredTopic> {
    let history = |depth: usize| {
        let chosen = partitions.iter().filter_map(|(number, histories)| {
            Some((*number, histories.get(depth).or(histories.first())?.clone()))
        });
        let partitions: BTreeMap<_, _> = chosen.collect();
        let newest = Arc::clone(partitions.values().flatten().max_by_key(|it| it.written_ms)?);
        Some(StoredTopic { id, newest, partitions })
    };
    (0..partitions.values().map(Vec::len).max().unwrap_or(0)).filter_map(history).collect()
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
    reads.buffer_unordered(CONCURRENT_READS_MAX).try_collect().await
}

async fn read_partition(storage: &Storage, directory: &str) -> Result<PartitionHistories, Error> {
    let read = async |file: String| {
        let path = format!("{directory}/{file}");
        let manifest = Manifest::decode(&storage.read(&path).await?).map(Arc::new);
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
