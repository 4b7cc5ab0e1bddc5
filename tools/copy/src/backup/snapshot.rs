//! The manifest of one backup, called a snapshot: the cluster's configuration and the list of
//! record files.
//!
//! Format version 2 adds each partition's leader epochs and compaction state, the list of
//! omissions, and a checksum in each file name. Its files cover a partition without gaps.
//!
//! Format version 3 has the batches and commit markers of transactions in its files, or group
//! offsets that must not be restored. A backup without either stays at version 2, which earlier
//! releases can read.
//!
//! Format version 4 leaves the records of tiered topics to the tier location.
//!
//! Format version 5 ends at a moment with unfinished transactions, which a restore must abort.
//!
//! A manifest of any version may have a checksum, because earlier releases ignore that field.

use super::checksum;
use super::gap::Gap;
use crate::declaration::Declaration;
use crate::error::{Error, ErrorKind};
use crate::text::first_names;
use bucket::{Listing, Storage};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use protocol::api::{CompactionMark, EpochStart, TransactionSpans, UserCredentials};
use serde::{Deserialize, Serialize};
use server_core::registry;
use server_core::tier::Object;
use std::collections::BTreeMap;
use tokio::time::sleep;
use uuid::Uuid;

/// The current format version. Snapshots with a higher version are rejected.
const VERSION: u32 = 5;
const VERSION_WITHOUT_TIERED: u32 = 4;
const VERSION_WITH_TRANSACTIONS: u32 = 3;
/// The first version that records leader epochs.
pub(super) const VERSION_WITH_EPOCHS: u32 = 2;
/// The directory of the snapshots.
pub(super) const SNAPSHOTS_DIR: &str = "snapshots";
/// The directory of the records.
pub(super) const RECORDS_DIR: &str = "records";
/// The maximum number of omissions that a snapshot lists.
const OMITTED_MAX: usize = 100;
/// The resolution of snapshot names.
const NAME_RESOLUTION: SignedDuration = SignedDuration::from_secs(1);

/// Offsets by group, topic and partition.
pub(super) type GroupOffsets = BTreeMap<String, BTreeMap<String, BTreeMap<u32, u64>>>;

/// The manifest of one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) version: u32,
    pub(super) cluster_id: Uuid,
    /// The start time of the backup, in RFC 3339 format.
    pub(super) begun: String,
    /// Whether the backup finished without omissions.
    pub(super) is_complete: bool,
    /// The time of the moment at which the partitions end and the group offsets were read, in
    /// milliseconds since the Unix epoch. Without one, each partition ends on its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) moment_ms: Option<i64>,
    /// The value of `--topics`, for a backup of a subset of the topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) selection: Option<String>,
    /// Whether the backup was created with `--without-tiered-records`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) without_tiered_records: bool,
    /// The topic id of the built-in registry, according to the manifests in a tier location.
    #[serde(skip)]
    pub(super) registry_id: Option<Uuid>,
    /// Names the selected topics that a tier location has, but marks as deleted.
    #[serde(skip)]
    pub(super) deleted_warning: Option<String>,
    /// What is missing from a finished but incomplete backup, with the reason for each item.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) omitted: Vec<String>,
    /// The configuration of the cluster and the committed offsets of its consumer groups.
    pub(super) cluster: Declaration,
    /// The offsets that replace those in `cluster` which may be ahead of the saved output. `None`
    /// if that was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replaced_offsets: Option<GroupOffsets>,
    /// The warnings about transactions, which a restore repeats.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) caveats: Vec<String>,
    /// The password verifiers and token hashes by user. Present only with `--include users`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) credentials: Option<BTreeMap<String, UserCredentials>>,
    /// The whole progress of the queues in `cluster`. Empty for a cluster below feature level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) queue_progress: Vec<SavedProgress>,
    /// The records, by topic.
    pub(super) topics: BTreeMap<String, SavedTopic>,
}

/// The progress of a queue in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedProgress {
    pub(super) queue: String,
    pub(super) topic_id: Uuid,
    pub(super) partition: u32,
    pub(super) version: String,
    /// What the cluster has exported, in base64.
    pub(super) content: String,
    /// The CRC-32C of the content before it was encoded.
    pub(super) checksum: u32,
}

/// The records of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedTopic {
    pub(super) id: Uuid,
    /// Whether the records are in the tier location.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_in_location: bool,
    /// The partitions, by number.
    pub(super) partitions: Vec<SavedPartition>,
}

/// The records of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedPartition {
    /// The log start offset.
    pub(super) log_start: u64,
    /// The offset after the last saved one.
    pub(super) next: u64,
    /// Whether the partition was saved up to its end. Version 1 does not record this.
    #[serde(default)]
    pub(super) is_complete: bool,
    /// The leader epoch when the partition was last read.
    #[serde(default)]
    pub(super) leader_epoch: u64,
    /// The leader epochs of the saved offsets. Empty for a cluster below feature level 2.
    #[serde(default)]
    pub(super) epochs: Vec<EpochStart>,
    /// The compaction state that all files reflect; `None` if it is unknown or changed while they
    /// were read.
    #[serde(default)]
    pub(super) compaction: Option<CompactionMark>,
    /// The fingerprint of the last batch from which compaction had removed no records. The next
    /// backup uses it to detect a diverged log.
    #[serde(default)]
    pub(super) last_batch: Option<Fingerprint>,
    /// The high watermark after the group offsets were read. The output that was committed with
    /// them lies below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) offsets_end: Option<u64>,
    /// `None` if the files may have records of transactions without their boundaries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) transactions: Option<SavedTransactions>,
    /// Whether a record was found to name a schema while the registry could not be saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) names_schemas: bool,
    /// The files, by offset.
    pub(super) files: Vec<SavedFile>,
    /// The offsets that are lost, if the partition was read from a tier location.
    #[serde(skip)]
    pub(super) gaps: Option<Vec<Gap>>,
    /// The offset from which the location has other records than the backup's readers have seen.
    #[serde(skip)]
    pub(super) fork: Option<u64>,
    /// For a partition from a tier location, its end at the backup's moment.
    #[serde(skip)]
    pub(super) moment_end: Option<u64>,
}

impl SavedPartition {
    fn is_unfinished(&self) -> bool {
        let transactions = self.transactions.as_ref();
        transactions.is_some_and(|it| !it.unfinished.is_empty() || it.undecided.is_some())
    }

    /// Drops the files that were read behind an open transaction. It may have been aborted since.
    pub(super) fn drop_undecided(&mut self) {
        let Some(transactions) = &mut self.transactions else { return };
        let Some(Undecided { from, unfinished, settled_end }) = transactions.undecided.take()
        else {
            return;
        };
        (transactions.unfinished, transactions.settled_end) = (unfinished, settled_end);
        self.files.retain(|file| file.first < from);
        self.last_batch = self.last_batch.filter(|batch| batch.base_offset < from);
        self.next = from;
    }

    /// Returns the offset below which a restore shows all records.
    pub(super) fn stable_end(&self) -> u64 {
        let unfinished = self.transactions.as_ref().and_then(|it| it.unfinished.stable_offset());
        unfinished.unwrap_or(self.next)
    }
}

/// The transactions in the files of a partition. The source has committed all of them, except for
/// the unfinished ones in undecided files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedTransactions {
    /// Whether any file has batches or markers of transactions.
    pub(super) has_batches: bool,
    /// Below this offset markers may be missing, so all batches count as plain ones.
    pub(super) unmarked_below: u64,
    /// No committed transaction had a record at or after this offset when the partition was last
    /// read.
    pub(super) commits_end: u64,
    /// The transactions whose markers lie beyond the files.
    pub(super) unfinished: TransactionSpans,
    /// The offset after the last marker or plain record, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settled_end: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) undecided: Option<Undecided>,
}

/// The start of the files that were read behind an open transaction, and the state there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Undecided {
    pub(super) from: u64,
    pub(super) unfinished: TransactionSpans,
    pub(super) settled_end: Option<u64>,
}

/// Identifies a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    pub(super) base_offset: u64,
    /// The CRC-32C of the batch from its attributes on.
    pub(super) checksum: u32,
}

/// A file of record batches, in the format of a Kafka log segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedFile {
    /// The first offset that the file covers.
    pub(super) first: u64,
    /// The offset after the last one that it covers.
    pub(super) next: u64,
    pub(super) bytes: u64,
    /// The checksum of the file, as `sha256sum` prints it.
    pub(super) sha256: String,
    /// The file name within the partition's directory. In version 1 it is derived from the offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    /// Set if the file is an object in a tier location. `name` is then its whole path.
    #[serde(skip)]
    pub(super) object: Option<Object>,
}

impl Snapshot {
    /// Returns an empty, incomplete snapshot. [`Snapshot::reserve_name`] sets its start time.
    pub(super) fn new(cluster_id: Uuid, selection: Option<String>) -> Self {
        Self {
            version: VERSION_WITH_EPOCHS,
            cluster_id,
            begun: String::new(),
            is_complete: false,
            moment_ms: None,
            selection,
            without_tiered_records: false,
            registry_id: None,
            deleted_warning: None,
            omitted: Vec::new(),
            cluster: Declaration::default(),
            replaced_offsets: None,
            caveats: Vec::new(),
            credentials: None,
            queue_progress: Vec::new(),
            topics: BTreeMap::new(),
        }
    }

    /// Sets the lowest format version that can hold the content.
    pub(super) fn with_required_version(self) -> Self {
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        let has_batches = partitions
            .any(|partition| partition.transactions.as_ref().is_some_and(|it| it.has_batches));
        let has_replaced = self.replaced_offsets.as_ref().is_some_and(|it| !it.is_empty());
        let mut partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        let version = if self.moment_ms.is_some() && partitions.any(SavedPartition::is_unfinished) {
            VERSION
        } else if self.without_tiered_records {
            VERSION_WITHOUT_TIERED
        } else if has_batches || has_replaced {
            VERSION_WITH_TRANSACTIONS
        } else {
            VERSION_WITH_EPOCHS
        };
        Self { version, ..self }
    }

    /// Records something that is missing.
    pub(super) fn omit(&mut self, omission: String) {
        match self.omitted.len() {
            ..OMITTED_MAX => self.omitted.push(omission),
            OMITTED_MAX => self.omitted.push("and more".to_owned()),
            _ => {}
        }
    }

    /// Returns the id of a topic, if the backup has it.
    pub(super) fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.topics.get(name).map(|topic| topic.id)
    }

    /// Returns a partition of a topic, if the backup has it.
    pub(super) fn partition(&self, topic: &str, number: u32) -> Option<&SavedPartition> {
        self.topics.get(topic)?.partitions.get(usize::try_from(number).ok()?)
    }

    /// Returns the name: the start time without colons, which some file systems reject.
    pub(super) fn name(&self) -> String {
        self.begun.replace(':', "-")
    }

    /// Writes the snapshot for the first time, under a name that is unused and later than `newest`.
    pub(super) async fn reserve_name(
        &mut self,
        storage: &Storage,
        newest: Option<&str>,
    ) -> Result<(), Error> {
        let newest = newest.and_then(|name| {
            let (date, time) = name.split_once('T')?;
            format!("{date}T{}", time.replace('-', ":")).parse::<Timestamp>().ok()
        });
        let mut earliest = newest.and_then(|newest| newest.checked_add(NAME_RESOLUTION).ok());
        loop {
            let now = Timestamp::now();
            let start = earliest.map_or(now, |earliest| earliest.max(now));
            // Wait at most one second. A longer wait means that a clock was set back; the name is
            // then in the future, so that names still sort chronologically.
            sleep(now.duration_until(start).min(NAME_RESOLUTION).unsigned_abs()).await;
            self.begun = start.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            if storage.create(&path(&self.name()), self.encode()).await? {
                return Ok(());
            }
            earliest = Timestamp::from_second(start.as_second() + 1).ok();
        }
    }

    /// Replaces the stored snapshot.
    pub(super) async fn write(&self, storage: &Storage) -> Result<(), Error> {
        Ok(storage.write(&path(&self.name()), vec![self.encode()]).await?)
    }

    fn encode(&self) -> Bytes {
        checksum::add(&serde_json::to_vec_pretty(self).expect("keys are strings")).into()
    }

    /// Reads the snapshot called `name`. Fails with [`ErrorKind::Corrupt`] if it is damaged or
    /// has a later format.
    pub(super) async fn read(storage: &Storage, name: &str) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let bytes = storage.read(&path(name)).await?;
        let unreadable = |reason: String| {
            Error::new(
                ErrorKind::Corrupt,
                format!("snapshot {name} of {}: {reason}", storage.name()),
            )
        };
        checksum::check(&bytes).map_err(|damage| unreadable(format!("it is damaged: {damage}")))?;
        let Versioned { version } =
            serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
        if version > VERSION {
            return Err(unreadable(format!(
                "unsupported format version {version}; this release reads versions up to {VERSION}"
            )));
        }
        serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))
    }

    /// Returns the names of all snapshots, oldest first.
    pub(super) async fn names(storage: &Storage) -> Result<Vec<String>, Error> {
        let name = |path: &str| Some(path.rsplit_once('/')?.1.strip_suffix(".json")?.to_owned());
        Ok(storage.list(SNAPSHOTS_DIR).await?.keys().filter_map(|path| name(path)).collect())
    }

    /// Removes a snapshot, but not its files.
    pub(super) async fn remove(storage: &Storage, name: &str) -> Result<(), Error> {
        Ok(storage.remove(&path(name)).await?)
    }

    /// Returns whether every partition of a topic was saved completely.
    pub(super) fn is_topic_complete(&self, topic: &SavedTopic) -> bool {
        self.is_complete || topic.partitions.iter().all(|partition| partition.is_complete)
    }

    /// Returns what is missing from a topic, with at least one item for each incomplete partition.
    pub(super) fn omissions_of(&self, name: &str) -> Vec<String> {
        let about = |subject: String| {
            self.omitted.iter().filter(move |it| it.starts_with(&subject)).cloned()
        };
        let mut omissions: Vec<String> = about(format!("topic {name}: ")).collect();
        let topic = self.topics.get(name).filter(|_| !self.is_complete && omissions.is_empty());
        for (number, partition) in topic.iter().flat_map(|it| it.partitions.iter().enumerate()) {
            let count = omissions.len();
            omissions.extend(about(format!("{name}-{number}: ")));
            if !partition.is_complete && omissions.len() == count {
                omissions.push(format!("{name}-{number}: it may lack records"));
            }
        }
        omissions
    }

    /// Returns the error for a command that requires a complete backup.
    pub(super) fn incomplete_failure(&self, kind: ErrorKind) -> Error {
        let name = self.name();
        let message = match self.omitted.as_slice() {
            [] => format!("backup {name} is incomplete: it was interrupted, or is still running"),
            omitted => {
                format!("backup {name} is incomplete. Missing:\n  {}", omitted.join("\n  "))
            }
        };
        Error::new(kind, message)
    }

    /// Returns a warning if records name schemas, and the backup lacks the registry.
    pub(super) fn missing_schemas_warning(&self) -> Option<String> {
        let names_schemas = |topic: &SavedTopic| topic.partitions.iter().any(|it| it.names_schemas);
        let topics = self.topics.iter().filter(|(_, topic)| names_schemas(topic));
        let names: Vec<String> = topics.map(|(name, _)| name.clone()).collect();
        (!names.is_empty() && !self.topics.contains_key(registry::TOPIC)).then(|| {
            format!(
                "backup {} has no schemas, but records of {} name some; if they use the built-in registry, \
                 let the backup's user read topic {} and its settings, and back up again",
                self.name(),
                first_names(&names),
                registry::TOPIC
            )
        })
    }

    /// Returns each file with its path.
    pub(super) fn files(&self) -> impl Iterator<Item = (String, &SavedFile)> {
        self.topics.iter().flat_map(|(name, topic)| topic.files(name))
    }

    /// Returns the total size of the files.
    pub(super) fn bytes(&self) -> u64 {
        self.files().map(|(_, file)| file.bytes).sum()
    }
}

fn path(name: &str) -> String {
    format!("{SNAPSHOTS_DIR}/{name}.json")
}

/// Returns the directory of a partition's files.
pub(super) fn directory(topic: &str, id: Uuid, partition: u32) -> String {
    format!("{RECORDS_DIR}/{topic}/{id}/{partition}")
}

impl SavedTopic {
    /// Returns each file of the topic `name` with its path.
    pub(super) fn files(&self, name: &str) -> impl Iterator<Item = (String, &SavedFile)> {
        self.partitions.iter().zip(0..).flat_map(move |(partition, number)| {
            let directory = directory(name, self.id, number);
            partition.files.iter().map(move |file| (file.path(&directory), file))
        })
    }
}

impl SavedFile {
    /// Describes a new file. The name starts with the base offset and a dot, as Kafka's tools
    /// expect of a segment file.
    pub(super) fn new(first: u64, next: u64, bytes: u64, sha256: String) -> Self {
        let name = format!("{first:020}.{next}.{}.log", sha256.get(..16).unwrap_or_default());
        Self { first, next, bytes, sha256, name: Some(name), object: None }
    }

    pub(super) fn of_object(object: Object, path: String) -> Self {
        let (first, next, bytes) = (object.name.first, object.name.next, object.bytes());
        Self { first, next, bytes, sha256: String::new(), name: Some(path), object: Some(object) }
    }

    /// Returns the path of the file.
    pub(super) fn path(&self, directory: &str) -> String {
        match &self.name {
            Some(path) if self.object.is_some() => path.clone(),
            Some(name) => format!("{directory}/{name}"),
            None => format!("{directory}/{:020}-{:020}.log", self.first, self.next),
        }
    }

    /// Returns whether the listing contains a file at `path` with the expected size.
    pub(super) fn is_listed(&self, listing: &Listing, path: &str) -> bool {
        listing.get(path).is_some_and(|listed| listed.bytes == self.bytes)
    }
}
