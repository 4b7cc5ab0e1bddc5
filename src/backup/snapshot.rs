//! What a backup has: the cluster as it was set up, and the files with its records.

use super::storage::Storage;
use crate::declaration::Declaration;
use crate::exit::Exit;
use crate::failure::Failure;
use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The version of the form. A reader refuses later ones.
const VERSION: u32 = 1;
/// The directory of the snapshots.
const SNAPSHOTS: &str = "snapshots";
/// The directory of the records.
pub(super) const RECORDS: &str = "records";

/// The description of one backup: the cluster's setup and the files with its records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    version: u32,
    /// Of which cluster it is.
    pub(super) cluster_id: Uuid,
    /// When it was begun, as RFC 3339 writes it.
    pub(super) begun: String,
    /// Whether it has all that there was when it was begun. One that was broken off has a part.
    pub(super) is_complete: bool,
    /// How the cluster was set up, with what its consumer groups had committed.
    pub(super) cluster: Declaration,
    /// The records, by topic.
    pub(super) topics: BTreeMap<String, SavedTopic>,
}

/// The records of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedTopic {
    /// Its identity: a topic that is made again under the same name has another.
    pub(super) id: Uuid,
    /// The saved partitions, in the order of their numbers.
    pub(super) partitions: Vec<SavedPartition>,
}

/// The records of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedPartition {
    /// The first offset that could be read.
    pub(super) log_start: u64,
    /// The offset after the last record.
    pub(super) next: u64,
    /// Its files, by offset.
    pub(super) files: Vec<SavedFile>,
}

/// A file with record batches, one after the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedFile {
    /// The first offset.
    pub(super) first: u64,
    /// The offset after the last.
    pub(super) next: u64,
    /// How long it is.
    pub(super) bytes: u64,
    /// The checksum of the whole file, as `sha256sum` prints it.
    pub(super) sha256: String,
}

impl Snapshot {
    /// One that begins now, with nothing in it yet.
    pub(super) fn begin(cluster_id: Uuid, cluster: Declaration) -> Self {
        let begun = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let topics = BTreeMap::new();
        Self { version: VERSION, cluster_id, begun, is_complete: false, cluster, topics }
    }

    /// What it is called: a time without colons, which some file systems do not have.
    pub(super) fn name(&self) -> String {
        self.begun.replace(':', "-")
    }

    /// Writes it; it replaces what was written of the same one.
    pub(super) async fn write(&self, to: &Storage) -> Result<(), Failure> {
        let text = serde_json::to_vec_pretty(self).expect("keys are strings");
        to.write(&path(&self.name()), vec![text.into()]).await
    }

    /// Reads the snapshot of this name from the storage.
    pub(super) async fn read(from: &Storage, name: &str) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let bytes = from.read(&path(name)).await?;
        let unreadable = |why: String| {
            Failure::new(Exit::DiskFailed, format!("snapshot {name} of {}: {why}", from.name()))
        };
        let Versioned { version } =
            serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
        if version > VERSION {
            let why =
                format!("it has version {version}, and this version of Ottla reads {VERSION}");
            return Err(unreadable(why));
        }
        serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))
    }

    /// The names of all, the oldest first.
    pub(super) async fn names(from: &Storage) -> Result<Vec<String>, Failure> {
        let files = from.list(SNAPSHOTS).await?;
        let name = |path: &str| Some(path.rsplit_once('/')?.1.strip_suffix(".json")?.to_owned());
        Ok(files.iter().filter_map(|file| name(&file.path)).collect())
    }

    /// The one of that name, or else the newest that is complete.
    pub(super) async fn choose(from: &Storage, name: Option<&str>) -> Result<Self, Failure> {
        if let Some(name) = name {
            return Self::read(from, name).await;
        }
        for name in Self::names(from).await?.iter().rev() {
            let snapshot = Self::read(from, name).await?;
            if snapshot.is_complete {
                return Ok(snapshot);
            }
        }
        let message = format!("{} has no complete backup", from.name());
        Err(Failure::new(Exit::NotFound, message))
    }

    /// Removes one; its files stay.
    pub(super) async fn remove(from: &Storage, name: &str) -> Result<(), Failure> {
        from.remove(&path(name)).await
    }

    /// All its files, with where each is.
    pub(super) fn files(&self) -> impl Iterator<Item = (String, &SavedFile)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic.partitions.iter().zip(0..).flat_map(move |(partition, number)| {
                let at = move |file: &SavedFile| file.path(name, topic.id, number);
                partition.files.iter().map(move |file| (at(file), file))
            })
        })
    }

    /// Bytes of all its files.
    pub(super) fn bytes(&self) -> u64 {
        self.files().map(|(_, file)| file.bytes).sum()
    }
}

fn path(name: &str) -> String {
    format!("{SNAPSHOTS}/{name}.json")
}

impl SavedFile {
    /// Where it is.
    pub(super) fn path(&self, topic: &str, id: Uuid, partition: u32) -> String {
        format!("{RECORDS}/{topic}/{id}/{partition}/{:020}-{:020}.log", self.first, self.next)
    }

    /// Reads it, and refuses what is not as it was written.
    pub(super) async fn read(&self, from: &Storage, path: &str) -> Result<Bytes, Failure> {
        let bytes = from.read(path).await?;
        if hex(Sha256::new_with_prefix(&bytes)) == self.sha256 {
            return Ok(bytes);
        }
        let message = format!("{}/{path} is damaged: its checksum is another", from.name());
        Err(Failure::new(Exit::DiskFailed, message))
    }
}

/// A checksum as `sha256sum` prints it.
pub(super) fn hex(sum: Sha256) -> String {
    format!("{:x}", sum.finalize())
}
