//! Backs up a cluster, and reports everything that it had to omit.

use super::prune::prune;
use super::revoked;
use super::safe_offsets::{Fallback, LackingPartition};
use super::snapshot::{self, RECORDS_DIR, SavedPartition, SavedTopic, Snapshot};
use super::writer::{BackupWriter, PartitionSaveError, PartitionSaveJob};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::{Size, pluralize};
use crate::transfer::cluster_state::{ClusterStateKind, ClusterWideState};
use crate::transfer::cut::{self, PartitionCut};
use crate::transfer::log::{ClusterLog, Log, RemoteLog};
use crate::transfer::moment::Moment;
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::queues::ClusterQueues;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster, is_deleted};
use crate::transfer::schemas;
use crate::transfer::source::{SourceTopic, TopicPattern};
use bucket::{Listing, Storage};
use client::Client;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use protocol::api::Inventory;
use serde::Serialize;
use server_core::maps::CollectMap;
use server_core::registry;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::interval;
use uuid::Uuid;

/// The interval between checkpoints of the snapshot, from which an interrupted backup is resumed.
const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);
/// The refresh interval of the progress display.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of earlier snapshots that are searched for files to reuse.
const PREVIOUS_SNAPSHOTS_MAX: usize = 16;

/// How long a backup tries to take a moment that covers all its partitions.
const MOMENT_TIMEOUT: Duration = Duration::from_secs(10);
const MOMENT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The maximum number of passes of a backup. Another pass starts, with a new moment, if compaction
/// has overtaken the moment of the previous one.
const PASSES_MAX: usize = 3;

/// What a backup contains, and how it treats earlier ones.
#[derive(Debug)]
pub struct BackupOptions {
    /// The topics to back up; `None` selects the whole cluster.
    pub topics: Option<TopicPattern>,
    /// Whether the password verifiers and token hashes of users are saved.
    pub include_users: bool,
    /// Whether every file is written again, even if an earlier backup has it.
    pub full: bool,
    /// Whether the records of tiered topics are left to the tier location.
    pub without_tiered_records: bool,
    /// The number of complete backups to keep; `None` keeps all.
    pub keep: Option<u32>,
}

/// The result of a complete backup.
#[derive(Debug, Serialize)]
pub struct BackupSummary {
    /// The name of the backup.
    pub snapshot: String,
    /// The number of topics.
    pub topics: usize,
    /// The total size of the backup's files, including those reused from earlier backups.
    pub bytes: u64,
    /// The size of the files that this command wrote.
    pub bytes_written: u64,
    /// The backups that `--keep` removed.
    pub removed: Vec<String>,
    /// The time of its moment, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moment: Option<String>,
}

/// A backup that is being written.
struct Backup<'a> {
    storage: &'a Storage,
    /// The snapshot without the topics whose records are saved.
    snapshot: Snapshot,
    /// The id and the partitions of each topic.
    topics: BTreeMap<String, (Uuid, Vec<PartitionSaveJob<'a>>)>,
    /// The kind of the first omission.
    omission_kind: Option<ErrorKind>,
}

/// Creates a backup of the cluster.
pub async fn create(
    client: &Client,
    storage: &Storage,
    options: &BackupOptions,
    reporter: &dyn Reporter,
) -> Result<BackupSummary, Error> {
    let cluster = RemoteCluster::connect(client).await?;
    let names = Snapshot::names(storage).await?;
    let mut previous = previous_topics(storage, &names, cluster.cluster_id(), reporter).await?;
    if options.full {
        previous.clear();
    }
    let (mut begun, mut bytes_written, mut passes) = (None, 0, 0);
    let (mut backup, mut result) = loop {
        let is_fresh = options.full && passes == 0;
        let existing = if is_fresh { Listing::new() } else { storage.list(RECORDS_DIR).await? };
        let mut backup =
            Box::pin(Backup::plan(options, &cluster, storage, previous, reporter)).await?;
        if options.topics.is_some() {
            let revoked = Box::pin(revoked::find(&cluster, storage, &names, &backup.snapshot));
            for omission in revoked.await? {
                backup.omit(ErrorKind::Other, omission);
            }
        }
        if begun.is_none() {
            let mut first = backup.current_snapshot();
            first.reserve_name(storage, names.last().map(String::as_str)).await?;
            begun = Some(first.begun);
        }
        backup.snapshot.begun = begun.clone().unwrap_or_default();
        let writer = BackupWriter::new(storage, &existing, reporter);
        let result = backup.save(&writer, reporter).await;
        bytes_written += writer.bytes_written();
        passes += 1;
        let mut jobs = backup.topics.values().flat_map(|(_, jobs)| jobs);
        let overrun = jobs.find(|job| job.has_overrun()).map(|job| job.log.name());
        match overrun.filter(|_| result.is_ok()) {
            // Compaction has overtaken this pass, so run another. It reuses these files, and is
            // therefore shorter.
            Some(_) if passes < PASSES_MAX => {
                let topics = backup.current_snapshot().topics.into_values();
                previous =
                    topics.filter(|it| !it.is_in_location).map(|it| (it.id, it)).collect_map();
                continue;
            }
            Some(name) => {
                backup.snapshot.moment_ms = None;
                let reason = "compaction keeps passing the backup; raise min.compaction.lag.ms";
                backup.omit(
                    ErrorKind::Unavailable,
                    format!("whole transactions in {name}: {reason}"),
                );
            }
            None => {}
        }
        break (backup, result);
    };
    if result.is_ok() {
        Box::pin(backup.check_registry(&cluster, options)).await;
        result = Box::pin(backup.check_transactions(&cluster, reporter)).await;
    }
    let mut snapshot = backup.current_snapshot();
    if let Err(failure) = result {
        // Save the progress for the next backup to resume from. If this write fails too, report the
        // original failure.
        drop(snapshot.write(storage).await);
        return Err(failure);
    }
    // A concurrent `--keep` may have removed a file that this backup reuses.
    let listing = storage.list(RECORDS_DIR).await?;
    if let Some((path, _)) = snapshot.files().find(|(path, file)| !file.is_listed(&listing, path)) {
        let message = format!("{}/{path} was removed while the backup ran", storage.name());
        return Err(Error::new(ErrorKind::Other, message).hint("run the backup again"));
    }
    snapshot.is_complete = backup.omission_kind.is_none();
    snapshot.write(storage).await?;
    if let Some(kind) = backup.omission_kind {
        return Err(snapshot.incomplete_failure(kind).hint(
            "everything else was saved, and no earlier backup was removed; use --topics to back up a subset",
        ));
    }
    if let Some(warning) = snapshot.missing_schemas_warning() {
        reporter.warn(&warning);
    }
    let removed = match options.keep {
        Some(keep) => prune(storage, &snapshot, keep, reporter).await?,
        None => Vec::new(),
    };
    let topics = snapshot.topics.len();
    let bytes = snapshot.bytes();
    let moment = snapshot.moment_ms.map(crate::transfer::moment::format_time);
    Ok(BackupSummary { snapshot: snapshot.name(), topics, bytes, bytes_written, removed, moment })
}

/// Returns the newest saved state of each topic, by id, going back to the last complete backup of
/// the whole cluster.
async fn previous_topics(
    storage: &Storage,
    names: &[String],
    cluster_id: Uuid,
    reporter: &dyn Reporter,
) -> Result<BTreeMap<Uuid, SavedTopic>, Error> {
    let mut topics = BTreeMap::new();
    for name in names.iter().rev().take(PREVIOUS_SNAPSHOTS_MAX) {
        let snapshot = match Snapshot::read(storage, name).await {
            Err(failure) if matches!(failure.kind, ErrorKind::Corrupt | ErrorKind::NotFound) => {
                reporter.warn(&failure.message);
                continue;
            }
            snapshot => snapshot?,
        };
        if snapshot.cluster_id != cluster_id {
            let location = storage.name();
            let other = snapshot.cluster_id;
            let message = format!(
                "{location} contains backups of another cluster ({other}); this cluster is {cluster_id}"
            );
            return Err(Error::new(ErrorKind::Conflict, message)
                .hint("each cluster needs its own location"));
        }
        // Version 1 records no leader epochs, so its files cannot be checked against the log and
        // are not reused.
        if snapshot.version < snapshot::VERSION_WITH_EPOCHS {
            break;
        }
        let is_full_backup = snapshot.is_complete
            && snapshot.selection.is_none()
            && !snapshot.without_tiered_records;
        for topic in snapshot.topics.into_values().filter(|topic| !topic.is_in_location) {
            topics.entry(topic.id).or_insert(topic);
        }
        if is_full_backup {
            break;
        }
    }
    Ok(topics)
}

impl<'a> Backup<'a> {
    /// Reads the cluster's metadata and committed offsets, and lists the partitions to back up.
    async fn plan(
        options: &BackupOptions,
        cluster: &'a RemoteCluster,
        storage: &'a Storage,
        mut previous: BTreeMap<Uuid, SavedTopic>,
        reporter: &dyn Reporter,
    ) -> Result<Self, Error> {
        let selection = options.topics.as_ref().map(|pattern| pattern.as_str().to_owned());
        let mut snapshot = Snapshot::new(cluster.cluster_id(), selection);
        snapshot.without_tiered_records = options.without_tiered_records;
        let mut backup = Self { storage, snapshot, topics: BTreeMap::new(), omission_kind: None };
        if options.topics.is_none() {
            backup.snapshot.cluster.read_cluster_wide(cluster.client()).await?;
        }
        if options.include_users {
            backup.snapshot.credentials =
                Some(ClusterWideState::read(cluster, &[ClusterStateKind::Users]).await?.users);
        }
        let queues = Box::pin(ClusterQueues::read(cluster)).await.unwrap_or_else(|failure| {
            backup.omit(failure.kind, format!("the queues: {}", failure.message));
            ClusterQueues::default()
        });
        let is_selected =
            |topic: &str| options.topics.as_ref().is_none_or(|pattern| pattern.matches(topic));
        for exported in Box::pin(super::queues::export(cluster, &queues, is_selected)).await {
            match exported {
                Ok(progress) => backup.snapshot.queue_progress.push(progress),
                Err(failure) => backup.omit(failure.kind, failure.message),
            }
        }
        // The progress of queues and groups is read before the high watermarks, so that none is
        // past the end of the backup.
        let mut moment =
            take_moment(cluster, &|name| is_selected(name) || name == registry::TOPIC).await;
        backup.snapshot.moment_ms = moment.as_ref().map(|moment| moment.taken_at_ms);
        let committed = match &mut moment {
            Some(moment) => std::mem::take(&mut moment.offsets),
            None => offsets::read(cluster).await.unwrap_or_else(|failure| {
                let omission = format!("the offsets of consumer groups: {}", failure.message);
                backup.omit(failure.kind, omission);
                Offsets::default()
            }),
        };
        let mut inventory = cluster.inventory().await?;
        // A selection drops the registry if the user cannot read the setting that marks it.
        let sees_registry =
            inventory.topics.iter().any(|it| it.name == registry::TOPIC && it.config.is_none());
        backup.report_hidden(&inventory, &committed, reporter);
        if let Some(pattern) = &options.topics {
            // Records cannot be decoded without the built-in registry, so every selection includes
            // it.
            inventory.topics.retain(|it| pattern.matches(&it.name) || schemas::is_registry(it));
            if !inventory.topics.iter().any(|topic| pattern.matches(&topic.name)) {
                return Err(Error::new(
                    ErrorKind::NotFound,
                    format!("no topic matches {}", pattern.as_str()),
                ));
            }
        }
        inventory.topics.retain(|topic| {
            let added = backup.snapshot.cluster.add_topic(topic);
            added
                .map_err(|error| {
                    backup.omit(error.kind, format!("topic {}: {}", topic.name, error.message));
                })
                .is_ok()
        });
        backup.snapshot.cluster.add_offsets(&inventory.topics, committed);
        backup.snapshot.cluster.add_queues(&inventory.topics, &queues);
        for omission in backup.snapshot.cluster.missing_start_offsets() {
            backup.omit(ErrorKind::Unavailable, omission);
        }
        let may_lack_schemas = inventory.user.is_some()
            && (inventory.hidden_topics != Some(0) || sees_registry)
            && !inventory.topics.iter().any(|topic| topic.name == registry::TOPIC);
        for topic in inventory.topics {
            let topic = SourceTopic::from_inventory(cluster.cluster_id(), topic)?;
            let uploads = topic.settings().tier_policy().is_some_and(|policy| policy.uploads);
            if options.without_tiered_records && uploads {
                backup.add_tiered_topic(cluster, &topic, moment.as_ref()).await;
                continue;
            }
            let saved = previous.remove(&topic.id).map_or_default(|topic| topic.partitions);
            let jobs = partition_jobs(cluster, &topic, moment.as_ref(), saved, may_lack_schemas);
            backup.topics.insert(topic.name.to_string(), (topic.id, jobs));
        }
        Ok(backup)
    }

    /// Adds a tiered topic without its records. Each partition gets the offset below which it has
    /// all output that transactions committed together with the saved group offsets.
    async fn add_tiered_topic(
        &mut self,
        cluster: &RemoteCluster,
        topic: &SourceTopic,
        moment: Option<&Moment>,
    ) {
        let reads = stream::iter(RemoteLog::all(cluster, topic))
            .map(|log| async move { (log.name(), log.history_with_decisions().await) });
        let mut partitions = Vec::new();
        let reads = reads.buffered(CONCURRENT_REQUESTS_MAX).collect::<Vec<_>>().await;
        for (number, (name, history)) in (0..).zip(reads) {
            let history = history.unwrap_or_else(|failure| {
                self.omit(failure.kind, format!("{name}: {}", failure.message));
                None
            });
            partitions.push(history.map_or_else(SavedPartition::default, |history| {
                let next = history.ends.high_watermark;
                let commits_end = history.transactions.as_ref().map_or(next, |it| it.commits_end);
                let at_moment = moment.map(|moment| moment.ends(topic.id, number));
                let (next, commits_end) =
                    at_moment.map_or((next, commits_end), |it| (it.high_watermark, it.commits_end));
                SavedPartition {
                    log_start: history.ends.log_start_offset,
                    next,
                    is_complete: true,
                    epochs: history.epochs.clone(),
                    offsets_end: Some(next.min(commits_end)),
                    ..SavedPartition::default()
                }
            }));
        }
        let saved = SavedTopic { id: topic.id, is_in_location: true, partitions };
        self.snapshot.topics.insert(topic.name.to_string(), saved);
    }

    /// Reports the topics, groups and queues that the user may not describe. They make a backup of
    /// the whole cluster incomplete, and only cause a warning with `--topics`.
    fn report_hidden(
        &mut self,
        inventory: &Inventory,
        committed: &Offsets,
        reporter: &dyn Reporter,
    ) {
        for (count, noun) in [
            (inventory.hidden_topics.unwrap_or(0), "topic"),
            (committed.hidden_groups, "consumer group"),
            (inventory.hidden_queues.unwrap_or(0), "queue"),
        ] {
            let omission =
                format!("{}: this user lacks the describe permission", pluralize(count, noun));
            match (count, self.snapshot.selection.is_some()) {
                (0, _) => {}
                (_, false) => self.omit(ErrorKind::Other, omission),
                (_, true) => reporter.warn(&format!("the backup omits {omission}")),
            }
        }
    }

    fn omit(&mut self, kind: ErrorKind, omission: String) {
        self.omission_kind.get_or_insert(kind);
        self.snapshot.omit(omission);
    }

    /// Returns the snapshot with everything that is saved so far.
    fn current_snapshot(&self) -> Snapshot {
        let topic = |(name, (id, partitions)): (&String, &(Uuid, Vec<PartitionSaveJob<'_>>))| {
            let partitions = partitions.iter().map(|job| job.saved.lock().clone()).collect();
            (name.clone(), SavedTopic { id: *id, is_in_location: false, partitions })
        };
        let mut snapshot = self.snapshot.clone();
        snapshot.topics.extend(self.topics.iter().map(topic));
        snapshot.with_required_version()
    }

    /// Marks the backup as incomplete if the first schema was registered while it ran.
    async fn check_registry(&mut self, cluster: &RemoteCluster, options: &BackupOptions) {
        let is_selected = options.topics.as_ref().is_none_or(|it| it.matches(registry::TOPIC));
        if !is_selected || self.omission_kind.is_some() || self.topics.contains_key(registry::TOPIC)
        {
            return;
        }
        let reason = match schemas::history(cluster).await {
            Ok(None) => return,
            Ok(Some(_)) => "it was created during the backup; run the backup again".to_owned(),
            Err(failure) => failure.message,
        };
        self.omit(ErrorKind::Unavailable, format!("topic {}: {reason}", registry::TOPIC));
    }

    /// For a backup without a moment, reports what open transactions keep out of it, and replaces
    /// the group offsets that may be ahead of it.
    async fn check_transactions(
        &mut self,
        cluster: &RemoteCluster,
        reporter: &dyn Reporter,
    ) -> Result<(), Error> {
        if self.snapshot.moment_ms.is_some() {
            self.snapshot.replaced_offsets = self.omission_kind.is_none().then(Default::default);
            return Ok(());
        }
        let jobs = self.topics.values().flat_map(|(_, jobs)| jobs);
        let cuts = jobs.filter(|job| job.saved.lock().is_complete).map(|job| {
            let saved = job.saved.lock();
            let source_end = job.target_end.or(saved.offsets_end).unwrap_or(u64::MAX);
            PartitionCut { source: job.log.clone(), stable_end: saved.stable_end(), source_end }
        });
        let mut report = match cut::check(Some(cluster), &cuts.collect::<Vec<_>>()).await {
            Ok(report) => report,
            Err(failure) => {
                self.omit(failure.kind, format!("the check of transactions: {}", failure.message));
                return Ok(());
            }
        };
        let is_whole = report.caveats.is_empty() && report.left_out.is_empty();
        if !is_whole && self.omission_kind.is_none() {
            let omission = "whole transactions: the cluster could not take a moment";
            self.omission_kind = Some(ErrorKind::Unavailable);
            self.snapshot.omit(omission.to_owned());
        }
        let lacking = report.lacking_output.iter().map(|cut| {
            let (topic, partition) = cut.source.topic_partition();
            LackingPartition {
                topic: topic.to_string(),
                number: partition.0,
                stable_end: cut.stable_end,
            }
        });
        let lacking: Vec<_> = lacking.collect();
        let fallback = Fallback::find(self.storage, &self.current_snapshot(), &lacking).await?;
        report.caveats.extend(fallback.warning());
        report.left_out.iter().chain(&report.caveats).for_each(|warning| reporter.warn(warning));
        self.snapshot.caveats = report.caveats;
        // If a partition is missing and there are no fallback offsets, mark the offsets as
        // unchecked.
        let is_checked = self.omission_kind.is_none() || !fallback.offsets.is_empty();
        self.snapshot.replaced_offsets = is_checked.then_some(fallback.offsets);
        Ok(())
    }

    /// Saves all partitions. A topic that cannot be read is recorded as an omission, and one that
    /// was deleted is dropped.
    async fn save(
        &mut self,
        writer: &BackupWriter<'_>,
        reporter: &dyn Reporter,
    ) -> Result<(), Error> {
        let display = reporter.progress("reading");
        let failed = {
            let jobs = self
                .topics
                .iter()
                .flat_map(|(name, (_, jobs))| jobs.iter().map(move |it| (name, it)));
            let (registry, others): (Vec<_>, Vec<_>) =
                jobs.partition(|(topic, _)| *topic == registry::TOPIC);
            let mut saving = stream::iter([others, registry]).flat_map(|jobs| {
                let saving = stream::iter(jobs).map(|(topic, job)| async move {
                    (topic.clone(), job.log.name(), writer.save(job).await)
                });
                saving.buffer_unordered(CONCURRENT_REQUESTS_MAX)
            });
            let mut progress = interval(PROGRESS_INTERVAL);
            let mut failed = Vec::new();
            let mut checkpoints = Box::pin(self.write_checkpoints());
            loop {
                tokio::select! {
                    next = saving.next() => match next {
                        Some((_, _, Err(PartitionSaveError::Storage(failure)))) => return Err(failure),
                        Some((topic, name, Err(error))) => failed.push((topic, name, error)),
                        Some((_, _, Ok(()))) => {}
                        None => break failed,
                    },
                    failure = &mut checkpoints => return Err(failure),
                    _ = progress.tick() => display.set_message(format!("{} written", Size(writer.bytes_written()))),
                }
            }
        };
        drop(display);
        writer.take_warnings().iter().for_each(|warning| reporter.warn(warning));
        for (topic, _, error) in &failed {
            if matches!(error, PartitionSaveError::Source(it) if is_deleted(it))
                && self.topics.remove(topic).is_some()
            {
                self.snapshot.cluster.remove_topic(topic);
                reporter
                    .note(&format!("topic {topic} was deleted during the backup and was skipped"));
            }
        }
        self.omit_lost_offsets();
        for (topic, name, error) in failed {
            match error {
                _ if !self.topics.contains_key(&topic) => {}
                PartitionSaveError::Source(cause) | PartitionSaveError::Storage(cause) => {
                    self.omit(cause.kind, format!("{name}: {}", cause.message));
                }
                PartitionSaveError::Stale => self.omit(
                    ErrorKind::Unavailable,
                    format!("{name}: tombstones expire before the backup can read them; raise delete.retention.ms"),
                ),
            }
        }
        Ok(())
    }

    fn omit_lost_offsets(&mut self) {
        let mut omissions = Vec::new();
        for job in self.topics.values().flat_map(|(_, jobs)| jobs) {
            for offsets in job.lost.lock().drain(..) {
                let (name, first, last) = (job.log.name(), offsets.start, offsets.end - 1);
                omissions
                    .push(format!("{name}: offsets {first} to {last} were damaged in the source"));
            }
        }
        for omission in omissions {
            self.omit(ErrorKind::Other, omission);
        }
    }

    /// Writes a checkpoint of the snapshot periodically. Returns only if a write fails.
    async fn write_checkpoints(&self) -> Error {
        loop {
            tokio::time::sleep(CHECKPOINT_INTERVAL).await;
            if let Err(failure) = self.current_snapshot().write(self.storage).await {
                return failure;
            }
        }
    }
}

/// Takes a moment that has the ends of all selected partitions, if the cluster can.
async fn take_moment(
    cluster: &RemoteCluster,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Option<Moment> {
    let deadline = tokio::time::Instant::now() + MOMENT_TIMEOUT.min(cluster.client().timeout());
    while tokio::time::Instant::now() < deadline {
        match Moment::take(cluster).await {
            Ok(moment) if moment.first_missing(is_selected).is_none() => return Some(moment),
            Err(failure) if failure.kind != ErrorKind::Unavailable => break,
            Ok(_) | Err(_) => tokio::time::sleep(MOMENT_RETRY_DELAY).await,
        }
    }
    None
}

/// Returns one job for each partition of a topic, starting from the partition's state in an earlier
/// backup.
fn partition_jobs<'a>(
    cluster: &'a RemoteCluster,
    topic: &SourceTopic,
    moment: Option<&Moment>,
    saved: Vec<SavedPartition>,
    may_lack_schemas: bool,
) -> Vec<PartitionSaveJob<'a>> {
    let mut saved = saved.into_iter();
    let partitions = (0..).zip(RemoteLog::all(cluster, topic)).zip(&topic.partitions);
    // The registry is saved last and up to its end at that time, so that it covers all saved
    // records.
    let is_registry = topic.name.as_str() == registry::TOPIC;
    let at_moment = |number| Some(moment.filter(|_| !is_registry)?.ends(topic.id, number));
    let jobs = partitions.map(|((number, log), ends)| PartitionSaveJob {
        log,
        directory: snapshot::directory(topic.name.as_str(), topic.id, number),
        target_end: at_moment(number)
            .map(|ends| ends.high_watermark)
            .or(ends.filter(|_| !is_registry).map(|ends| ends.high_watermark)),
        moment: at_moment(number),
        created_at: tokio::time::Instant::now(),
        is_compacted_only: topic.settings().is_compacted_only(),
        may_lack_schemas,
        lost: Mutex::default(),
        saved: Mutex::new(SavedPartition {
            is_complete: false,
            ..saved.next().unwrap_or_default()
        }),
    });
    jobs.collect()
}
