//! Lists and checks backups, and selects the one to check or to restore.

use super::reader::{FileCheckResult, SavedLog, open_topic};
use super::restore_guards;
use super::snapshot::{RECORDS_DIR, SNAPSHOTS_DIR, SavedFile, Snapshot};
use super::tier_catalog::{self, Catalog, StateName};
use super::tier_source::TierSource;
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::{Size, pluralize};
use crate::transfer::log::Log;
use crate::transfer::plan::TopicPlan;
use bucket::Storage;
use client::TopicName;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use server_core::fan_out::FanOut;
use server_core::tier::Object;
use uuid::Uuid;

/// The maximum number of files that are verified concurrently. Each is held in memory.
const CONCURRENT_FILES_MAX: usize = 4;
/// The maximum number of problems that a verification names. It counts the others.
const PROBLEMS_MAX: usize = 100;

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
    /// Whether a restore needs the tier location too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_tiered_records: bool,
    /// The topics, if this is a state of a tier location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tiered_topics: Option<Vec<TieredTopicEntry>>,
}

/// A topic in a tier location.
#[derive(Debug, Serialize)]
pub struct TieredTopicEntry {
    /// The name of the topic.
    pub topic: String,
    /// The offset at which the objects of each partition end, or `None` without a manifest.
    pub end_offsets: Vec<Option<u64>>,
    /// The size of its objects.
    pub bytes: u64,
    /// When its last manifest was written, in milliseconds since the Unix epoch.
    pub updated_ms: i64,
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

/// Lists the backups, oldest first, and then the states of a tier location.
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
                let Snapshot { is_complete, selection, omitted, without_tiered_records, .. } =
                    manifest;
                BackupListEntry {
                    snapshot,
                    is_complete,
                    topics,
                    bytes,
                    selection,
                    omitted,
                    without_tiered_records,
                    ..BackupListEntry::default()
                }
            }
        });
    }
    for cluster in tier_catalog::clusters(storage).await? {
        let catalog = Catalog::read(storage, cluster).await?;
        entries.extend((0..catalog.depth()).map(|depth| state_entry(&catalog, depth)));
        if let Some(deleted) = catalog.into_deleted() {
            entries.extend((0..deleted.depth()).map(|depth| state_entry(&deleted, depth)));
        }
    }
    Ok(entries)
}

/// Describes a state of a tier location by its manifests alone.
fn state_entry(catalog: &Catalog, depth: usize) -> BackupListEntry {
    let undescribed = catalog.undescribed.iter().filter(|_| depth == 0);
    let mut omitted: Vec<String> = undescribed.cloned().collect();
    let mut topics = Vec::new();
    for (name, topic) in catalog.topics(depth) {
        let manifest = |number| topic.partitions.get(&number)?.as_ref().ok();
        let manifests: Vec<_> = (0..topic.partition_count).map(manifest).collect();
        omitted.extend(manifests.contains(&None).then(|| format!("a manifest of {name}")));
        let objects = manifests.iter().flatten().flat_map(|manifest| &manifest.tier.objects);
        topics.push(TieredTopicEntry {
            topic: name.clone(),
            end_offsets: manifests.iter().map(|manifest| manifest.map(|it| it.tier.end)).collect(),
            bytes: objects.map(Object::bytes).sum(),
            updated_ms: topic.newest.written_ms,
        });
    }
    BackupListEntry {
        snapshot: catalog.name(depth),
        is_complete: omitted.is_empty(),
        topics: topics.len(),
        bytes: topics.iter().map(|topic| topic.bytes).sum(),
        omitted,
        tiered_topics: Some(topics),
        ..BackupListEntry::default()
    }
}

/// Runs all checks that a restore runs on the backup itself. Without a `name`, checks the newest
/// complete one. Damage does not end the checks, so the error names all of it.
pub async fn verify(
    storage: &Storage,
    name: Option<&str>,
    reporter: &dyn Reporter,
) -> Result<VerifySummary, Error> {
    let source = TierSource { storage, topics: &[], skips_damage: false };
    let snapshot = select_snapshot(&source, name, reporter).await?;
    if let Some(warning) = &snapshot.deleted_warning {
        reporter.warn(warning);
    }
    if snapshot.without_tiered_records {
        reporter.note("the records of tiered topics are in the tier location; verify that too");
    }
    let mut problems = Problems::default();
    if !snapshot.is_complete {
        problems.add(snapshot.incomplete_failure(ErrorKind::Other));
    }
    let listing = storage.list(RECORDS_DIR).await?;
    let mut logs = Vec::new();
    for name in topic_names(&snapshot) {
        match open_topic(storage, &snapshot, name) {
            Ok((_, opened)) => logs.extend(opened),
            Err(failure) if snapshot.is_complete => problems.add(failure),
            // An unfinished backup may lack any part of a topic.
            Err(_) => {}
        }
    }
    let failures = [snapshot.cluster.commits().err(), super::queues::load(&snapshot).err()];
    failures.into_iter().flatten().for_each(|failure| problems.add(failure));
    let files: Vec<_> =
        logs.iter().flat_map(|log| log.saved().files.iter().map(move |it| (log, it))).collect();
    let (mut listed, mut records) = (Vec::new(), 0);
    for &(log, file) in &files {
        match log.check_listed(file, &listing) {
            Ok(()) => listed.push((log, file)),
            Err(failure) => problems.add(failure),
        }
    }
    let checked = visit_files(&listed, None, reporter, |checked| {
        match checked {
            Ok(file) => records += file.records,
            // Stop if the location is unavailable, because every further read would wait for it in
            // vain.
            Err(failure) if failure.kind == ErrorKind::Unavailable => return Err(failure),
            Err(failure) => problems.add(failure),
        }
        Ok(())
    })
    .await;
    if let Err(failure) = checked {
        return Err(problems.into_failure().into_iter().fold(failure, Error::and));
    }
    if let Some(failure) = problems.into_failure() {
        return Err(failure);
    }
    Ok(VerifySummary {
        snapshot: snapshot.name(),
        files: files.len(),
        bytes: snapshot.bytes(),
        records,
    })
}

/// What a verification has found.
#[derive(Debug, Default)]
struct Problems {
    named: Vec<Error>,
    unnamed: usize,
}

impl Problems {
    fn add(&mut self, failure: Error) {
        if self.named.len() < PROBLEMS_MAX {
            self.named.push(failure);
        } else {
            self.unnamed += 1;
        }
    }

    /// Returns one error with a line for each problem, and the kind of the first.
    fn into_failure(self) -> Option<Error> {
        let mut failure = self.named.into_iter().reduce(Error::and)?;
        if self.unnamed > 0 {
            let more = pluralize(self.unnamed, "more problem");
            failure.message = format!("{}\nand {more}", failure.message);
        }
        Some(failure)
    }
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

/// Verifies the files that a restore will copy, and returns a failure for each with a batch of more
/// than `limit` bytes. `is_cut` is true for a restore with `--until`.
pub(super) async fn check_missing_files(
    topics: &[(TopicPlan, Vec<SavedLog<'_>>)],
    is_cut: bool,
    limit: u64,
    reporter: &dyn Reporter,
) -> Result<Vec<Error>, Error> {
    let mut files = Vec::new();
    let mut restored = Vec::new();
    for (topic, logs) in topics {
        let allowed = u64::try_from(topic.source.settings().batch_bytes_max()).unwrap_or(u64::MAX);
        for (log, planned) in logs.iter().zip(&topic.partitions) {
            // `ends::choose` has verified these files, so read one again only if it may contain an
            // oversized batch.
            let is_verified = is_cut || log.is_in_location();
            let ends = log.ends();
            for file in log.files_from(planned.end) {
                if !is_verified || file.bytes.min(allowed) > limit {
                    files.push((log, file));
                    restored
                        .push((log, planned.end.max(ends.log_start_offset)..ends.high_watermark));
                }
            }
        }
    }
    let mut restored = restored.into_iter();
    let mut failures = Vec::new();
    check_files(&files, None, reporter, |file| {
        let (log, offsets) = restored.next().expect("each file is visited once, in order");
        let verdict = restore_guards::batch_sizes(&log.name(), &file.sizes, &offsets, limit);
        failures.extend(verdict.require_safe().err());
    })
    .await?;
    Ok(failures)
}

/// Reads and verifies files, and passes the result of each to `visit`, in order.
pub(super) async fn check_files(
    files: &[(&SavedLog<'_>, &SavedFile)],
    until: Option<i64>,
    reporter: &dyn Reporter,
    mut visit: impl FnMut(FileCheckResult),
) -> Result<(), Error> {
    visit_files(files, until, reporter, |checked| checked.map(&mut visit)).await
}

/// Like [`check_files`], but `visit` also gets the failures, and ends the checks by returning one.
async fn visit_files(
    files: &[(&SavedLog<'_>, &SavedFile)],
    until: Option<i64>,
    reporter: &dyn Reporter,
    mut visit: impl FnMut(Result<FileCheckResult, Error>) -> Result<(), Error>,
) -> Result<(), Error> {
    let total_bytes = files.iter().map(|(_, file)| file.bytes).sum();
    let mut checked_bytes = 0;
    let display = reporter.progress("checking");
    let checks = stream::iter(files)
        .map(|(log, file)| async move { (log.check(file, until).await, file.bytes) });
    let checked = checks.in_order(CONCURRENT_FILES_MAX).map(|(checked, bytes)| {
        checked_bytes += bytes;
        display.set_message(format!("checked {} of {}", Size(checked_bytes), Size(total_bytes)));
        visit(checked)
    });
    checked.try_collect().await
}

/// Returns the backup called `name`, or else the newest complete one.
///
/// A backup created with `--topics` is selected only if it contains all of `topics`, or if there is
/// no complete backup of the whole cluster.
///
/// A location without backups may be a tier location, and `name` may be one of its states.
pub(super) async fn select_snapshot(
    source: &TierSource<'_>,
    name: Option<&str>,
    reporter: &dyn Reporter,
) -> Result<Snapshot, Error> {
    let TierSource { storage, topics, .. } = *source;
    let state = match name {
        Some(name) => tier_catalog::parse_name(name),
        None => only_cluster(storage)
            .await?
            .map(|cluster| StateName { cluster, ..StateName::default() }),
    };
    if let Some(StateName { cluster, is_deleted, depth }) = state {
        let mut catalog = Catalog::read(storage, cluster).await?;
        if is_deleted {
            let message = format!("{} has no deleted topics of cluster {cluster}", storage.name());
            catalog =
                catalog.into_deleted().ok_or_else(|| Error::new(ErrorKind::NotFound, message))?;
        }
        return Box::pin(source.snapshot(&catalog, depth)).await;
    }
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

/// Returns the cluster whose tier location this is, unless it has backups.
async fn only_cluster(storage: &Storage) -> Result<Option<Uuid>, Error> {
    if !Snapshot::names(storage).await?.is_empty() {
        return Ok(None);
    }
    let clusters = tier_catalog::clusters(storage).await?;
    if clusters.len() > 1 {
        let message =
            format!("{} is the tier location of {} clusters", storage.name(), clusters.len());
        return Err(Error::new(ErrorKind::Conflict, message)
            .hint("find the cluster with `ottla backup list`, and select it with --snapshot"));
    }
    Ok(clusters.first().copied())
}

async fn newest_complete(
    storage: &Storage,
    topics: &[TopicName],
    reporter: &dyn Reporter,
) -> Result<Snapshot, Error> {
    let mut subset: Option<Snapshot> = None;
    for name in Snapshot::names(storage).await?.iter().rev() {
        // An unreadable backup is never skipped. Even behind a newer subset it may be the backup of
        // the whole cluster, and a restore of the subset would then succeed with topics missing.
        let add_hint = |failure: Error| {
            let hint = unreadable_hint(storage, name, failure.kind, subset.as_ref());
            failure.hint(hint)
        };
        let snapshot = Snapshot::read(storage, name).await.map_err(add_hint)?;
        let has_topics = topics.iter().all(|topic| snapshot.topics.contains_key(topic.as_str()));
        if !snapshot.is_complete {
            reporter.warn(&format!(
                "skipped the newer backup {name}, which is incomplete; to restore it, add \
                 --snapshot {name} --allow-incomplete"
            ));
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

/// Returns the hint for the unreadable backup `name`. `subset` is the newest complete backup after
/// it, which was created with `--topics`.
fn unreadable_hint(
    storage: &Storage,
    name: &str,
    kind: ErrorKind,
    subset: Option<&Snapshot>,
) -> String {
    let Some(newest) = subset.map(Snapshot::name) else {
        return "select an earlier backup with --snapshot".to_owned();
    };
    let hint = format!(
        "this older backup may have the whole cluster, and the newest complete one has only some \
         topics; select that one with --snapshot {newest}"
    );
    if kind == ErrorKind::Corrupt {
        format!("{hint}, or move {SNAPSHOTS_DIR}/{name}.json out of {}", storage.name())
    } else {
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_beyond_the_limit_are_counted() {
        for (count, lines, last) in [
            (0, 0, None),
            (2, 2, Some("1")),
            (PROBLEMS_MAX, PROBLEMS_MAX, Some("99")),
            (PROBLEMS_MAX + 2, PROBLEMS_MAX + 1, Some("and 2 more problems")),
        ] {
            let mut problems = Problems::default();
            for number in 0..count {
                problems.add(Error::new(ErrorKind::Corrupt, number.to_string()));
            }
            let message = problems.into_failure().map_or_default(|it| it.message);
            assert_eq!((message.lines().count(), message.lines().last()), (lines, last));
        }
    }
}
