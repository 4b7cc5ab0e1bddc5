//! Lists and checks backups, and selects the one to check or to restore.

use super::reader::{FileCheckResult, SavedLog, open_topic};
use super::snapshot::{RECORDS_DIR, SavedFile, Snapshot};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::Size;
use bucket::Storage;
use client::TopicName;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

/// The maximum number of files that are verified concurrently. Each is held in memory.
const CONCURRENT_FILES_MAX: usize = 4;

/// A backup in the list.
#[derive(Debug, Default, Serialize)]
pub struct BackupListEntry {
    /// The name of the backup.
    pub snapshot: String,
    /// Whether the backup finished without omissions.
    pub is_complete: bool,
    /// The number of topics.
    pub topics: usize,
    /// The total size of the files.
    pub bytes: u64,
    /// The value of `--topics`, if the backup is of a subset.
    pub selection: Option<String>,
    /// What an incomplete backup lacks.
    pub omitted: Vec<String>,
    /// The reason why the snapshot cannot be read.
    pub error: Option<String>,
}

/// The result of a successful check.
#[derive(Debug, Serialize)]
pub struct VerifySummary {
    /// The name of the backup.
    pub snapshot: String,
    /// The number of record files.
    pub files: usize,
    /// The total size of the files.
    pub bytes: u64,
    /// The number of records in the files.
    pub records: u64,
}

/// Lists the backups, oldest first.
pub async fn list(storage: &Storage) -> Result<Vec<BackupListEntry>, Error> {
    let mut entries = Vec::new();
    for snapshot in Snapshot::names(storage).await? {
        entries.push(match Snapshot::read(storage, &snapshot).await {
            Err(failure) if failure.kind == ErrorKind::Corrupt => BackupListEntry {
                snapshot,
                error: Some(failure.message),
                ..BackupListEntry::default()
            },
            manifest => {
                let manifest = manifest?;
                let topics = manifest.topics.len();
                let bytes = manifest.bytes();
                let Snapshot { is_complete, selection, omitted, .. } = manifest;
                BackupListEntry {
                    snapshot,
                    is_complete,
                    topics,
                    bytes,
                    selection,
                    omitted,
                    error: None,
                }
            }
        });
    }
    Ok(entries)
}

/// Runs all checks that a restore runs on the backup itself. Without a `name`, checks the newest
/// complete one.
pub async fn verify(
    storage: &Storage,
    name: Option<&str>,
    reporter: &dyn Reporter,
) -> Result<VerifySummary, Error> {
    let snapshot = select_snapshot(storage, name, &[], reporter).await?;
    if !snapshot.is_complete {
        return Err(snapshot.incomplete_failure(ErrorKind::Other));
    }
    let listing = storage.list(RECORDS_DIR).await?;
    let mut logs = Vec::new();
    for name in topic_names(&snapshot) {
        logs.extend(open_topic(storage, &listing, &snapshot, name)?.1);
    }
    snapshot.cluster.commits()?;
    super::queues::load(&snapshot)?;
    let files: Vec<_> =
        logs.iter().flat_map(|log| log.saved().files.iter().map(move |it| (log, it))).collect();
    let mut records = 0;
    check_files(&files, None, reporter, |file| records += file.records).await?;
    Ok(VerifySummary {
        snapshot: snapshot.name(),
        files: files.len(),
        bytes: snapshot.bytes(),
        records,
    })
}

/// Returns the names of the topics in a backup. Topics that a version 1 snapshot declares without
/// records are ignored, because they were deleted during the backup.
pub(super) fn topic_names(snapshot: &Snapshot) -> Vec<&str> {
    let declared = snapshot.cluster.topics.keys().filter(|_| snapshot.version > 1);
    let mut names: Vec<&str> = declared.chain(snapshot.topics.keys()).map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Reads and verifies files, and passes the result of each to `visit`, in order.
pub(super) async fn check_files(
    files: &[(&SavedLog<'_>, &SavedFile)],
    until: Option<i64>,
    reporter: &dyn Reporter,
    mut visit: impl FnMut(FileCheckResult),
) -> Result<(), Error> {
    let total_bytes = files.iter().map(|(_, file)| file.bytes).sum();
    let mut checked_bytes = 0;
    let display = reporter.progress("checking");
    let checks = stream::iter(files).map(|(log, file)| async move {
        log.check(file, until).await.map(|checked| (checked, file.bytes))
    });
    let checked = checks.buffered(CONCURRENT_FILES_MAX).map_ok(|(checked, bytes)| {
        checked_bytes += bytes;
        display.set_message(format!("checked {} of {}", Size(checked_bytes), Size(total_bytes)));
        visit(checked);
    });
    checked.try_collect().await
}

/// Returns the backup called `name`, or else the newest complete one.
///
/// A backup created with `--topics` is selected only if it contains all of `topics`, or if there is
/// no complete backup of the whole cluster.
pub(super) async fn select_snapshot(
    storage: &Storage,
    name: Option<&str>,
    topics: &[TopicName],
    reporter: &dyn Reporter,
) -> Result<Snapshot, Error> {
    let snapshot = match name {
        Some(name) => Snapshot::read(storage, name).await?,
        None => newest_complete(storage, topics, reporter).await?,
    };
    if snapshot.version == 1 {
        reporter.warn(&format!(
            "backup {} has format 1, so it may contain deleted keys or records that `ottla recover` \
             replaced, and topics may be missing from it",
            snapshot.name()
        ));
    }
    if let Some(warning) = snapshot.missing_schemas_warning() {
        reporter.warn(&warning);
    }
    if let Some(pattern) = snapshot.selection.as_ref().filter(|_| topics.is_empty()) {
        reporter.note(&format!(
            "backup {} contains only the topics that match {pattern}",
            snapshot.name()
        ));
    }
    Ok(snapshot)
}

async fn newest_complete(
    storage: &Storage,
    topics: &[TopicName],
    reporter: &dyn Reporter,
) -> Result<Snapshot, Error> {
    let mut subset = None;
    for name in Snapshot::names(storage).await?.iter().rev() {
        let add_hint = |failure: Error| failure.hint("select an earlier backup with --snapshot");
        let snapshot = Snapshot::read(storage, name).await.map_err(add_hint)?;
        let has_topics = topics.iter().all(|topic| snapshot.topics.contains_key(topic.as_str()));
        if !snapshot.is_complete {
            reporter.warn(&format!("skipped the newer backup {name}, which is incomplete"));
        } else if snapshot.selection.is_none() || (has_topics && !topics.is_empty()) {
            return Ok(snapshot);
        } else {
            subset.get_or_insert(snapshot);
        }
    }
    subset.ok_or_else(|| {
        Error::new(ErrorKind::NotFound, format!("{} has no complete backup", storage.name()))
    })
}
