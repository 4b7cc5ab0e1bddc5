//! Restores a backup: checks it and the target, reports a plan, and only then changes anything.

use super::diverged::{self, Baseline};
use super::ends::{self, StoredEnd};
use super::reader::{SavedLog, open_topic};
use super::restore_guards as guards;
use super::safe_offsets::{self, Fallback};
use super::snapshot::{GroupOffsets, RECORDS_DIR, SavedFile, Snapshot};
use super::tier_source::TierSource;
use super::trimmed::Trimmed;
use super::verify::{check_missing_files, select_snapshot, topic_names};
use super::{earlier, holes, lost_schemas, tier_catalog, tier_merge, tier_moments};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::{Size, pluralize};
use crate::transfer::cluster_state::{
    ClusterStateKind, ClusterWideState, ClusterWideStatePlan, quotas_by_entity, skipped_warning,
};
use crate::transfer::lineage::{self, Lineage};
use crate::transfer::log::{Log, RemoteLog};
use crate::transfer::moment::format_time;
use crate::transfer::offsets::{self, CommittedPosition, GroupPartitionKey};
use crate::transfer::partition::PartitionCopy;
use crate::transfer::plan::{Planner, TopicPlan};
use crate::transfer::queue_plan::{QueueCopyMode, QueuePlan, QueuePlanner};
use crate::transfer::queue_progress::ProgressKey;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::transfer::session::{Session, SessionOptions};
use crate::transfer::source::{SourceTopic, with_topic_name};
use crate::transfer::{schemas, tiering};
use bucket::Storage;
use client::{Client, Commit, TopicName};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{CopyKind, ImportMode, Inventory, InventoryTopic};
use schema::SchemaId;
use serde::Serialize;
use server_core::maps::CollectMap;
use server_core::metadata::Settings;
use server_core::metadata::settings::SCHEMA_REGISTRY_BUILTIN;
use server_core::registry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

/// The maximum number of partitions that are restored concurrently. Each holds up to two files in
/// memory.
const CONCURRENT_PARTITIONS_MAX: usize = 4;
/// The maximum number of topics that are planned concurrently. Checking a non-empty partition holds
/// up to two files in memory.
const CONCURRENT_PLANS_MAX: usize = 2;
/// The maximum number of groups, and of rejected topics, that are listed individually.
const LISTED_MAX: usize = 20;

/// What a restore takes from a backup.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct RestoreOptions {
    /// The name of the backup; `None` selects the newest complete one.
    pub snapshot: Option<String>,
    /// The tier location that has the records which the backup has left to it.
    pub tier_location: Option<Storage>,
    /// The topics to restore; an empty list selects all.
    pub topics: Vec<TopicName>,
    /// The name of the restored topic. `topics` must then list exactly one.
    pub new_name: Option<TopicName>,
    /// The record timestamp at which each partition ends, in milliseconds since the Unix epoch.
    pub until: Option<i64>,
    /// The cluster-wide state that is restored even if the target is in use.
    pub include: Vec<ClusterStateKind>,
    /// Whether the offsets of consumer groups and queues may move backwards.
    pub rewind_groups: bool,
    /// Whether the groups and queues that have diverged keep their positions. Without this or
    /// `rewind_groups`, they fail the restore. It also lets restored broker settings expire the
    /// offsets of groups with unread records.
    pub may_lose_offsets: bool,
    /// The groups that get their latest offsets even if transactions are left out.
    pub latest_offsets: Vec<String>,
    /// Whether an incomplete backup is accepted.
    pub allow_incomplete: bool,
    /// Whether each partition may end on its own, although that can split a transaction.
    pub may_split_transactions: bool,
    /// Whether `until` may end a partition within its compacted range, where keys may lack the
    /// values that they had at that time.
    pub may_lose_records: bool,
    /// Whether files are verified only when they are copied, instead of before the first change.
    pub skip_verify: bool,
    /// Whether the restore ends after it has reported its plan.
    pub dry_run: bool,
    /// How the topics are claimed.
    pub session: SessionOptions,
}

/// How a restore ended.
#[derive(Debug)]
pub enum RestoreOutcome {
    /// The plan was applied.
    Restored(RestoreSummary),
    /// A dry run passed all checks.
    Planned(RestoreDryRun),
}

/// The result of a restore.
#[derive(Debug, Serialize)]
pub struct RestoreSummary {
    /// The name of the backup.
    pub snapshot: String,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of records that were written.
    pub records: u64,
    /// The size of those records.
    pub bytes: u64,
    /// The partitions that come from a tier location.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tiered_partitions: Vec<StoredEnd>,
    /// The ids in their records whose schemas were not found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_schemas: Vec<SchemaId>,
}

/// The result of a dry run.
#[derive(Debug, Serialize)]
pub struct RestoreDryRun {
    /// The name of the backup.
    pub snapshot: String,
    dry_run: bool,
    /// The total size of the files that contain records missing from the target.
    pub bytes_max: u64,
    /// The partitions that come from a tier location.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tiered_partitions: Vec<StoredEnd>,
    /// The ids in their records whose schemas were not found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_schemas: Vec<SchemaId>,
}

/// A restore that is being planned.
struct Restore<'a> {
    options: &'a RestoreOptions,
    snapshot: &'a Snapshot,
    /// The time at which the partitions end, unless the restore has gone back to a moment.
    until: Option<i64>,
    has_gone_back: bool,
    session: &'a Session<'a>,
    inventory: Inventory,
}

enum Planned<'a> {
    Ready(Box<Plan<'a>>),
    /// The restore must go back to the moment of this backup, or of this state of a tier location.
    Earlier(Box<Snapshot>),
}

/// Everything that a restore will do.
struct Plan<'a> {
    cluster_state: ClusterWideStatePlan,
    topics: Vec<(TopicPlan, Vec<SavedLog<'a>>)>,
    /// The offsets to commit, keyed by the topic ids in the backup.
    offsets: BTreeMap<GroupPartitionKey, CommittedPosition>,
    /// Maps a topic's id in the backup to its id in the target, for the topics that exist there.
    target_ids: BTreeMap<Uuid, Uuid>,
    /// The topics whose group offsets and queues are restored.
    offset_topics: Vec<SourceTopic>,
    baseline: Baseline,
    stored: Vec<StoredEnd>,
    missing_schemas: Vec<SchemaId>,
    lines: Vec<String>,
}

/// Restores a backup into the cluster. If `stop` resolves first, releases the topics and fails with
/// its error.
pub async fn restore(
    storage: &Storage,
    client: &Client,
    options: &RestoreOptions,
    reporter: &dyn Reporter,
    stop: impl Future<Output = Error>,
) -> Result<RestoreOutcome, Error> {
    let name = options.snapshot.as_deref();
    let mut snapshot = Box::pin(open_snapshot(storage, name, options, reporter)).await?;
    let target = RemoteCluster::connect(client).await?;
    let session = Session::new(&target, CopyKind::Restore, &options.session);
    let work = async {
        let (mut until, mut has_gone_back) = (options.until, false);
        loop {
            let inventory = target.inventory().await?;
            let restore = Restore {
                options,
                snapshot: &snapshot,
                until,
                has_gone_back,
                session: &session,
                inventory,
            };
            let earlier = match Box::pin(restore.plan(storage, reporter)).await? {
                Planned::Ready(plan) => return Box::pin(restore.finish(*plan, reporter)).await,
                Planned::Earlier(earlier) => earlier,
            };
            drop(restore);
            let name = earlier.name();
            snapshot = if is_location(&earlier) {
                *earlier
            } else {
                Box::pin(open_snapshot(storage, Some(&name), options, reporter)).await?
            };
            // Keep the time limit only for a tier location, which unlike a backup has records after
            // its moment.
            let goes_on = snapshot.without_tiered_records || is_location(&snapshot);
            (until, has_gone_back) = (until.filter(|_| goes_on), true);
        }
    };
    session.run(Box::pin(work), || None, stop).await
}

/// Selects the backup, and adds the records that it has left to the tier location.
async fn open_snapshot(
    storage: &Storage,
    name: Option<&str>,
    options: &RestoreOptions,
    reporter: &dyn Reporter,
) -> Result<Snapshot, Error> {
    let source =
        TierSource { storage, topics: &options.topics, skips_damage: options.allow_incomplete };
    let mut snapshot = select_snapshot(&source, name, reporter).await?;
    let name = snapshot.name();
    let mut left_out = snapshot.topics.iter().filter(|(_, topic)| topic.is_in_location);
    match (&options.tier_location, snapshot.without_tiered_records) {
        (Some(storage), true) => {
            tier_merge::merge(&TierSource { storage, ..source }, &mut snapshot).await?;
            if options.may_split_transactions {
                let partitions = snapshot.topics.values_mut().flat_map(|it| &mut it.partitions);
                partitions.for_each(|partition| partition.moment_end = None);
            }
        }
        (Some(_), false) => {
            let message = format!("backup {name} was not created with --without-tiered-records");
            return Err(Error::new(ErrorKind::Conflict, message).hint(
                "restore it without --tier-location; a restore of the tier location then adds the later records",
            ));
        }
        (None, true) if left_out.any(|(name, _)| source.selects(name)) => {
            let message = format!("backup {name} does not have the records of its tiered topics");
            return Err(Error::new(ErrorKind::Conflict, message)
                .hint("pass the cluster's location with --tier-location"));
        }
        (None, _) => {}
    }
    if let Some(warning) = &snapshot.deleted_warning {
        reporter.warn(warning);
    }
    Ok(snapshot)
}

/// Returns whether a snapshot is a state of a tier location, and no backup.
fn is_location(snapshot: &Snapshot) -> bool {
    tier_catalog::parse_name(&snapshot.name()).is_some()
}

fn combine_failures(failures: Vec<Error>) -> Result<(), Error> {
    failures.into_iter().take(LISTED_MAX).reduce(Error::and).map_or(Ok(()), Err)
}

impl<'a> Restore<'a> {
    /// Reports a plan, and applies it unless this is a dry run.
    async fn finish(
        &self,
        plan: Plan<'a>,
        reporter: &dyn Reporter,
    ) -> Result<RestoreOutcome, Error> {
        reporter.plan(&plan.lines)?;
        if !self.options.dry_run {
            return self.apply(plan, reporter).await.map(RestoreOutcome::Restored);
        }
        let target = self.session.target();
        plan.cluster_state.check_settings(target, self.options.may_lose_offsets).await?;
        Ok(RestoreOutcome::Planned(RestoreDryRun {
            snapshot: self.snapshot.name(),
            dry_run: true,
            bytes_max: plan.missing_files().map(|(_, file)| file.bytes).sum(),
            tiered_partitions: plan.stored,
            missing_schemas: plan.missing_schemas,
        }))
    }

    /// Returns the moment to go back to, if `ends` split a transaction or separate it from its
    /// group offsets. Fails if a transaction is split and there is no such moment.
    async fn earlier_moment(
        &self,
        storage: &Storage,
        ends: &ends::Ends,
    ) -> Result<Option<Snapshot>, Error> {
        let (options, snapshot) = (self.options, self.snapshot);
        let has_groups = options.new_name.is_none()
            && snapshot
                .cluster
                .commits()?
                .keys()
                .any(|it| !options.latest_offsets.iter().any(|group| group == it));
        let is_whole = ends.split.is_none() && (ends.lacking.is_empty() || !has_groups);
        if is_whole || options.may_split_transactions {
            return Ok(None);
        }
        let (found, reason) = if is_location(snapshot) {
            let found = tier_moments::find(storage, snapshot, options.until, &ends.lacking).await?;
            (found, "the location has no moment that all partitions reach")
        } else if snapshot.moment_ms.is_none() {
            (None, "the backup has no moment at which all partitions were read together")
        } else {
            let named: Vec<&str> = options.topics.iter().map(TopicName::as_str).collect();
            let found =
                earlier::find(storage, snapshot, &named, options.until, &ends.lacking).await?;
            (found, "no backup has an earlier moment")
        };
        let (None, Some(split)) = (&found, &ends.split) else { return Ok(found) };
        Err(Error::new(ErrorKind::Conflict, format!("{split}, and {reason}"))
            .hint("to end each partition on its own, pass --accept-loss transactions"))
    }

    async fn plan(
        &self,
        storage: &'a Storage,
        reporter: &dyn Reporter,
    ) -> Result<Planned<'a>, Error> {
        let listing = storage.list(RECORDS_DIR).await?;
        let mut sources = Vec::new();
        for name in self.selected_topics()? {
            let is_in_location = self.snapshot.topics.get(name).is_some_and(|it| it.is_in_location);
            let location = self.options.tier_location.as_ref().filter(|_| is_in_location);
            let (topic, logs) = open_topic(location.unwrap_or(storage), self.snapshot, name)?;
            for log in &logs {
                log.saved().files.iter().try_for_each(|file| log.check_listed(file, &listing))?;
            }
            sources.push((topic, logs));
        }
        // Producers choose timestamps, so a record from before `--until` can name a schema from
        // after it.
        let keeps_schemas = self.until.is_some() && sources.len() > 1;
        let mut uncut: Vec<_> = sources
            .extract_if(.., |(it, _)| keeps_schemas && it.settings().is_registry())
            .collect();
        let moment_ms = self.snapshot.moment_ms;
        let mut ends = ends::choose(&mut sources, self.until, self.snapshot, reporter).await?;
        if let Some(earlier) = Box::pin(self.earlier_moment(storage, &ends)).await? {
            return Ok(Planned::Earlier(Box::new(earlier)));
        }
        if let Some(reason) = ends.describe_compacted().filter(|_| !self.options.may_lose_records) {
            return Err(Error::new(ErrorKind::Conflict, reason).hint(
                "select an earlier backup with --snapshot, or other topics with --topic, or pass --accept-loss records",
            ));
        }
        let (cluster_state, mut lines) = self.plan_cluster_state().await?;
        if let Some(time) = moment_ms.filter(|_| self.has_gone_back).map(format_time) {
            let moment = if is_location(self.snapshot) {
                "a moment in the tier location".to_owned()
            } else {
                format!("the moment of backup {}", self.snapshot.name())
            };
            lines.push(format!(
                "! the restore goes back to {time}, {moment}, so that every transaction is whole; \
                 --accept-loss transactions ends each partition on its own"
            ));
        }
        if !uncut.is_empty() {
            // No timestamp reaches `i64::MAX`, so this call verifies the files and cuts nothing.
            ends::choose(&mut uncut, Some(i64::MAX), self.snapshot, reporter).await?;
            lines.push(format!(
                "= topic {} is restored whole, so that every record has its schema",
                registry::TOPIC
            ));
            sources.append(&mut uncut);
        }
        if self.lacks_schemas() {
            lines.push(format!("! the restore stops if {}", schemas::describe_missing()));
        }
        let target = self.session.target();
        let mut missing_schemas = Vec::new();
        if let Some(id) = self.snapshot.registry_id {
            let finding = lost_schemas::find(&ends.schemas, id, &sources, target, &self.inventory);
            missing_schemas = Box::pin(finding).await?;
        }
        lines.extend(lost_schemas::warning(&missing_schemas));
        let mut plan = Plan {
            cluster_state,
            topics: Vec::new(),
            offsets: BTreeMap::new(),
            target_ids: BTreeMap::new(),
            offset_topics: Vec::new(),
            baseline: Baseline::default(),
            stored: std::mem::take(&mut ends.stored),
            missing_schemas,
            lines,
        };
        let aborts = std::mem::take(&mut ends.aborts);
        if let Some(new_name) = &self.options.new_name {
            // Groups and queues stay with the original name. On the copy they would process its
            // records a second time.
            for (source, _) in &mut sources {
                source.name = new_name.clone();
                source.config.remove(SCHEMA_REGISTRY_BUILTIN);
            }
            self.plan_topics(sources, &mut plan).await?;
            plan.lines.extend(ends.lines);
            plan.lines.push(format!("= topic {new_name} gets no queues and no group offsets"));
        } else {
            let offset_topics = self.plan_topics(sources, &mut plan).await?;
            self.plan_readers(storage, offset_topics, ends, &mut plan).await?;
        }
        plan.lines.extend(ends::abort_warnings(aborts, &plan.topics));
        self.check_earlier_gaps(&plan).await?;
        plan.lines.extend(plan.stored.iter().flat_map(StoredEnd::lines));
        self.plan_omissions(&mut plan.lines)?;
        if !plan.stored.is_empty() && !self.snapshot.without_tiered_records {
            let offsets = if self.has_gone_back { "" } else { "group offsets, " };
            plan.lines.push(format!(
                "! a tier location has no {offsets}queues, schemas, ACLs or topics that are not tiered"
            ));
        }
        if !self.options.skip_verify {
            let limit = self.session.target().body_bytes_max();
            let is_cut = self.until.is_some();
            combine_failures(check_missing_files(&plan.topics, is_cut, limit, reporter).await?)?;
        }
        Ok(Planned::Ready(Box::new(plan)))
    }

    /// Adds a warning for everything that the backup lacks of the selection.
    fn plan_omissions(&self, lines: &mut Vec<String>) -> Result<(), Error> {
        let general = self.snapshot.omitted.iter().filter(|_| self.options.topics.is_empty());
        let topics = self.selected_topics()?.into_iter();
        let omissions =
            general.cloned().chain(topics.flat_map(|it| self.snapshot.omissions_of(it)));
        let mut listed: BTreeSet<String> = lines.iter().cloned().collect();
        lines.extend(
            omissions.map(|it| format!("! {it}")).filter(|line| listed.insert(line.clone())),
        );
        Ok(())
    }

    /// Fails if an earlier restore from a tier location has left a gap whose records exist now.
    async fn check_earlier_gaps(&self, plan: &Plan<'a>) -> Result<(), Error> {
        for (TopicPlan { source, .. }, logs) in &plan.topics {
            let Some(id) = plan.target_ids.get(&source.id).filter(|id| **id != source.id) else {
                continue;
            };
            let existing = self.inventory.topics.iter().find(|topic| topic.id == *id);
            let held = (0..).zip(logs).take(existing.map_or(0, |topic| topic.partitions.len()));
            for (number, log) in held.filter(|(_, log)| log.is_in_location()) {
                let name = log.name();
                let is_named = |it: &&StoredEnd| format!("{}-{}", it.topic, it.partition) == name;
                let end = plan.stored.iter().find(is_named).map_or(0, |it| it.stable_end);
                let copy = RemoteLog::new(self.session.target(), source, *id, number);
                tiering::check_no_gaps(source, log, &copy, end).await?;
            }
        }
        Ok(())
    }

    /// Plans the group offsets and the queues of `offset_topics`.
    async fn plan_readers(
        &self,
        storage: &Storage,
        mut offset_topics: Vec<SourceTopic>,
        ends: ends::Ends,
        plan: &mut Plan<'a>,
    ) -> Result<(), Error> {
        for topic in &mut offset_topics {
            for (number, ends) in (0..).zip(&mut topic.partitions) {
                let saved = self.snapshot.partition(topic.name.as_str(), number);
                if let Some((ends, fork)) = ends.as_mut().zip(saved.and_then(|it| it.fork)) {
                    ends.high_watermark = ends.high_watermark.min(fork);
                }
            }
        }
        let mut fallback = Box::pin(Fallback::find(storage, self.snapshot, &ends.lacking)).await?;
        fallback.offsets.retain(|group, _| !self.options.latest_offsets.contains(group));
        if !offset_topics.is_empty() {
            let warnings = self.snapshot.caveats.iter().cloned().chain(fallback.warning());
            plan.lines.extend(ends.lines.into_iter().chain(warnings.map(|it| format!("! {it}"))));
        }
        if !self.options.rewind_groups {
            plan.baseline = Box::pin(Baseline::find(storage, self.snapshot, &plan.topics)).await?;
        }
        let diverged_groups = self.plan_offsets(&offset_topics, &fallback.offsets, plan).await?;
        let (queues, diverged_queues) = self.plan_queues(&offset_topics, &plan.baseline).await?;
        plan.lines.extend(queues.lines());
        combine_failures(queues.conflicts)?;
        if !self.options.may_lose_offsets {
            diverged::refuse(&diverged_groups, &diverged_queues)?;
        }
        plan.offset_topics = offset_topics;
        Ok(())
    }

    /// Returns whether the backup has a built-in registry that the target neither has nor gets.
    fn lacks_schemas(&self) -> bool {
        let selected = &self.options.topics;
        let is_saved = self.snapshot.topics.contains_key(registry::TOPIC);
        let is_selected = selected.is_empty() || selected.contains(&registry::topic_name());
        if (is_saved && is_selected) || self.options.session.without_schemas {
            return false;
        }
        if let Some(id) = self.snapshot.registry_id.filter(|_| !is_saved) {
            return !self.inventory.topics.iter().any(|topic| schemas::has_schemas(topic, id, 0));
        }
        let declared = self.snapshot.cluster.topics.get(registry::TOPIC);
        let is_built_in = declared.is_some_and(|it| Settings::of(it.config.clone()).is_registry());
        let Some(saved) = self.snapshot.topics.get(registry::TOPIC).filter(|_| is_built_in) else {
            return false;
        };
        let end = saved.partitions.first().map_or(0, |partition| partition.next);
        !self.inventory.topics.iter().any(|topic| schemas::has_schemas(topic, saved.id, end))
    }

    fn selected_topics(&self) -> Result<Vec<&'a str>, Error> {
        let options = self.options;
        let snapshot = self.snapshot;
        let mut are_complete = Vec::new();
        for name in &options.topics {
            let Some(topic) = snapshot.topics.get(name.as_str()) else {
                let message = format!("backup {} has no topic {name}", snapshot.name());
                return Err(Error::new(ErrorKind::NotFound, message)
                    .hint("select an earlier backup with --snapshot"));
            };
            are_complete.push(snapshot.is_topic_complete(topic));
        }
        if !options.allow_incomplete {
            guards::completeness(snapshot.is_complete, &are_complete).require_safe().map_err(
                |()| {
                    let failure = snapshot.incomplete_failure(ErrorKind::Conflict);
                    failure.hint("pass --allow-incomplete to restore it anyway")
                },
            )?;
        }
        let mut names = topic_names(snapshot);
        names.retain(|name| {
            options.topics.is_empty() || options.topics.iter().any(|it| it.as_str() == *name)
        });
        Ok(names)
    }

    /// Plans the users, ACLs, quotas and broker settings. A cluster that is in use gets only the
    /// kinds listed in `--include`.
    async fn plan_cluster_state(&self) -> Result<(ClusterWideStatePlan, Vec<String>), Error> {
        let options = self.options;
        let snapshot = self.snapshot;
        let target = &self.inventory;
        if options.include.contains(&ClusterStateKind::Users) && snapshot.credentials.is_none() {
            let message = format!("backup {} was created without --include users", snapshot.name());
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let mut desired = ClusterWideState {
            users: snapshot.credentials.clone().unwrap_or_default(),
            acls: snapshot.cluster.access_rules.iter().cloned().collect(),
            quotas: quotas_by_entity(snapshot.cluster.quotas.clone()),
            settings: snapshot.cluster.settings.clone(),
        };
        desired.remove_expired_tokens();
        let mut kinds = vec![
            ClusterStateKind::Users,
            ClusterStateKind::Acls,
            ClusterStateKind::Quotas,
            ClusterStateKind::Settings,
        ];
        let is_selected = |kind: &ClusterStateKind| {
            options.include.contains(kind)
                || (options.topics.is_empty() && *kind != ClusterStateKind::Users)
        };
        kinds.extract_if(.., |kind| !is_selected(kind)).for_each(|kind| desired.clear(kind));
        kinds.retain(|kind| desired.len(*kind) > 0);
        let current = ClusterWideState::read(self.session.target(), &kinds).await?;
        let mut lines = Vec::new();
        let existing = desired.users.extract_if(.., |name, _| current.users.contains_key(name));
        let differing = existing.filter(|(name, user)| current.users.get(name) != Some(user));
        lines.extend(
            differing.map(|(name, _)| format!("= user {name} exists and keeps its credentials")),
        );
        let is_new = target.cluster_id != snapshot.cluster_id
            && target.topics.is_empty()
            && target.hidden_topics.unwrap_or(0) == 0;
        let missing = desired.differing_from(&current);
        for kind in kinds.into_iter().filter(|kind| !options.include.contains(kind)) {
            let reason = if kind == ClusterStateKind::Acls && target.user.is_none() {
                "the target cluster is unsecured".to_owned()
            } else if is_new {
                continue;
            } else {
                format!(
                    "the target cluster is in use; pass --include {} to restore them",
                    kind.name()
                )
            };
            lines.extend(
                (missing.len(kind) > 0).then(|| skipped_warning(kind, missing.len(kind), &reason)),
            );
            desired.clear(kind);
        }
        if is_new
            && options.topics.is_empty()
            && !options.include.contains(&ClusterStateKind::Users)
            && !snapshot.cluster.users.is_empty()
        {
            let reason = match snapshot.credentials {
                Some(_) => "pass --include users to restore them",
                None => "the backup has no credentials; create them with `ottla user create`",
            };
            let count = snapshot.cluster.users.len();
            lines.push(skipped_warning(ClusterStateKind::Users, count, reason));
        }
        let plan =
            ClusterWideStatePlan::new(target, &current, &ClusterWideState::default(), &desired)?;
        lines.splice(..0, plan.lines.clone());
        Ok((plan, lines))
    }

    /// Plans every topic, and returns those whose group offsets are to be restored. If any topics
    /// are rejected, fails with one error that lists them.
    async fn plan_topics(
        &self,
        sources: Vec<(SourceTopic, Vec<SavedLog<'a>>)>,
        plan: &mut Plan<'a>,
    ) -> Result<Vec<SourceTopic>, Error> {
        let existing: BTreeMap<&str, &InventoryTopic> =
            self.inventory.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect_map();
        let is_same_cluster = self.inventory.cluster_id == self.snapshot.cluster_id;
        let may_have_damage =
            is_same_cluster && Box::pin(holes::may_have_damage(self.session.target())).await;
        let planned = stream::iter(sources).map(|(source, logs)| {
            let existing = existing.get(source.name.as_str()).copied();
            async move {
                let planned = self.plan_topic(&source, &logs, existing, may_have_damage).await;
                let trimmed = Trimmed::find(self.session.target(), &source, &logs, existing).await;
                (source, logs, existing, planned, trimmed)
            }
        });
        let mut planned = planned.buffered(CONCURRENT_PLANS_MAX);
        let mut offset_topics = Vec::new();
        let mut conflicts = Vec::new();
        while let Some((source, logs, existing, planned, trimmed)) = planned.next().await {
            plan.target_ids.extend(existing.map(|topic| (source.id, topic.id)));
            let trimmed = trimmed?;
            let trimmed = trimmed.as_ref().map(Trimmed::warning);
            match planned.map_err(|failure| with_topic_name(source.name.as_str(), failure)) {
                Err(conflict) if conflict.kind == ErrorKind::Conflict => conflicts.push(conflict),
                Err(failure) => return Err(failure),
                Ok(None) => {
                    // In a compacted range, a discarded record looks like a superseded one.
                    let is_compacted = source.settings().cleaning().is_some();
                    let state =
                        if is_compacted { "is left as it is" } else { "has lost no records" };
                    plan.lines.push(trimmed.unwrap_or_else(|| {
                        format!(
                            "= topic {} is the topic that was backed up, and {state}",
                            source.name
                        )
                    }));
                    offset_topics.extend(self.options.rewind_groups.then_some(source));
                }
                Ok(Some(topic)) => {
                    plan.lines.extend([topic.lines.clone(), topic.record_lines()].concat());
                    plan.lines.extend(trimmed);
                    plan.topics.push((topic, logs));
                    offset_topics.push(source);
                }
            }
        }
        let Some(mut conflict) = conflicts.into_iter().take(LISTED_MAX).reduce(Error::and) else {
            return Ok(offset_topics);
        };
        conflict.message.push_str("\nnothing was changed");
        let remedy = conflict.hint.take().map_or_default(|hint| format!("{hint}; "));
        Err(conflict.hint(format!("{remedy}use --topic to restore only the other topics")))
    }

    /// Plans one topic. Returns `None` if the target still has the original topic and it has lost
    /// no records since the backup.
    async fn plan_topic(
        &self,
        source: &SourceTopic,
        logs: &[SavedLog<'_>],
        existing: Option<&InventoryTopic>,
        may_have_damage: bool,
    ) -> Result<Option<TopicPlan>, Error> {
        let target = self.session.target();
        let options = self.options;
        let mut is_intact = existing.is_some_and(|topic| topic.id == source.id)
            && ((self.until.is_none() && !self.has_gone_back)
                || (options.topics.is_empty() && source.settings().is_registry()))
            && (options.topics.is_empty() || options.rewind_groups);
        for (original, log) in RemoteLog::all(target, source).iter().zip(logs) {
            let saved = log.saved();
            is_intact = is_intact && {
                let lineage = lineage::compare(
                    &saved.epochs,
                    &original.history().await?.partition,
                    saved.next,
                );
                !matches!(lineage, Lineage::Shorter | Lineage::Diverged)
            };
        }
        if let Some(existing) = existing {
            tiering::check_no_losses(target, source, logs, existing).await?;
            if existing.id == source.id {
                Box::pin(holes::check(target, source, logs, may_have_damage)).await?;
            }
        }
        if is_intact {
            return Ok(None);
        }
        // A user who names the original topic expects its trimmed records back, so fail instead of
        // silently restoring none.
        if !options.topics.is_empty()
            && existing.is_some_and(|topic| topic.id == source.id)
            && let Some(trimmed) = Trimmed::find(target, source, logs, existing).await?
        {
            trimmed.verdict().require_safe()?;
        }
        let brokers = self.inventory.brokers;
        let adopt = options.session.adopt.as_slice();
        let planner =
            Planner { target, brokers, kind: CopyKind::Restore, adopt, follows_trims: true };
        let plan = planner.plan(source.clone(), logs, existing).await?;
        self.session.validate(&plan).await?;
        Ok(Some(plan))
    }

    /// Returns the commits of each group, lowered to those of `fallback` and those that the backup
    /// has replaced.
    fn safe_commits(
        &self,
        fallback: &GroupOffsets,
    ) -> Result<BTreeMap<&'a str, Vec<Commit>>, Error> {
        let mut commits = self.snapshot.cluster.commits()?;
        let exempt = &self.options.latest_offsets;
        if let Some(unknown) = exempt.iter().find(|group| !commits.contains_key(group.as_str())) {
            let message =
                format!("backup {} has no offsets of group {unknown:?}", self.snapshot.name());
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        for (group, commits) in
            commits.iter_mut().filter(|(group, _)| !exempt.iter().any(|it| it == **group))
        {
            for replaced in self.snapshot.replaced_offsets.iter().chain([fallback]) {
                for commit in commits.iter_mut() {
                    safe_offsets::lower(commit, group, replaced);
                }
            }
        }
        Ok(commits)
    }

    /// Plans the group offsets, and returns the groups that have diverged. Their offsets in those
    /// partitions are left out.
    async fn plan_offsets(
        &self,
        topics: &[SourceTopic],
        fallback: &GroupOffsets,
        plan: &mut Plan<'_>,
    ) -> Result<BTreeSet<String>, Error> {
        let (options, target) = (self.options, self.session.target());
        let commits = self.safe_commits(fallback)?;
        if commits.is_empty() && !self.has_gone_back {
            return Ok(BTreeSet::new());
        }
        let topics: BTreeMap<&TopicName, &SourceTopic> =
            topics.iter().map(|it| (&it.name, it)).collect();
        let existing = offsets::read(target).await?.rows;
        let mode = offsets::import_mode(self.options.rewind_groups);
        let mut changed = BTreeMap::<&str, usize>::new();
        let (mut ahead, mut diverged_groups) = (BTreeSet::new(), BTreeSet::new());
        let mut wanted = BTreeMap::new();
        if self.has_gone_back {
            // Default existing groups to the log start, because a group without an offset at the
            // moment had consumed nothing by then.
            let by_id: BTreeMap<Uuid, &SourceTopic> = topics
                .values()
                .filter_map(|topic| Some((*plan.target_ids.get(&topic.id)?, *topic)))
                .collect_map();
            for ((group, id, number), (offset, _)) in &existing {
                let Some(topic) = by_id.get(id) else { continue };
                let saved = self.snapshot.partition(topic.name.as_str(), *number);
                if let Some(start) = saved.map(|it| it.log_start).filter(|start| start < offset) {
                    let key = (group.as_str(), topic.name.clone(), *number);
                    wanted.insert(key, (start, String::new()));
                }
            }
        }
        for (group, commits) in commits {
            for Commit { at, offset, metadata } in commits {
                wanted.insert((group, at.topic, at.partition.0), (offset, metadata));
            }
        }
        let is_cut = options.until.is_some() || self.has_gone_back || !fallback.is_empty();
        for ((group, name, number), (offset, metadata)) in wanted {
            let Some(topic) = topics.get(&name) else { continue };
            let ends = topic.partitions.get(usize::try_from(number).unwrap_or(usize::MAX));
            let Some(Some(ends)) = ends else { continue };
            // Clamp the offset, because the group may have consumed records that `--until`
            // excludes.
            let desired = (offset.min(ends.high_watermark), metadata);
            let current = plan
                .target_ids
                .get(&topic.id)
                .and_then(|id| existing.get(&(group.to_owned(), *id, number)));
            let lacks_output = is_cut && !options.latest_offsets.iter().any(|it| it == group);
            let (baseline, name) = (&plan.baseline, name.as_str());
            let position = match current {
                Some((offset, _)) => Some(baseline.group(group, name, number, *offset)),
                None => baseline.deleted_group(
                    group,
                    name,
                    number,
                    ends.log_start_offset.min(desired.0),
                ),
            };
            let has_diverged = position.is_some_and(|it| it.has_diverged(desired.0, lacks_output));
            if has_diverged && !options.rewind_groups {
                diverged_groups.insert(group.to_owned());
            } else if offsets::would_change(current, &desired, mode) {
                plan.offsets.insert((group.to_owned(), topic.id, number), desired);
                *changed.entry(group).or_default() += 1;
            } else if current != Some(&desired) {
                ahead.insert(group);
            }
        }
        let committed: BTreeSet<_> = plan.offsets.keys().map(|(_, id, _)| id).collect();
        let new_topics = topics
            .values()
            .filter(|it| committed.contains(&it.id) && !plan.target_ids.contains_key(&it.id));
        offsets::check_readable(target, new_topics.map(|it| &it.name).collect::<Vec<_>>()).await?;
        offsets::check_rejected(
            &offsets::commit(target, &plan.offsets, ImportMode::Validate).await?,
        )?;
        if self.options.rewind_groups && !changed.is_empty() {
            let mut groups = target.client().groups().await?.into_iter();
            if let Some(active) =
                groups.find(|it| it.members > 0 && changed.contains_key(it.group.as_str()))
            {
                let message =
                    format!("group {:?} has members, so it cannot be rewound", active.group);
                return Err(
                    Error::new(ErrorKind::Conflict, message).hint("stop its consumers first")
                );
            }
        }
        let listed = changed.iter().take(LISTED_MAX);
        plan.lines.extend(
            listed
                .map(|(group, count)| format!("~ group {group}: {}", pluralize(*count, "offset"))),
        );
        if let Some(more) = changed.len().checked_sub(LISTED_MAX).filter(|more| *more > 0) {
            plan.lines.push(format!("~ the offsets of {}", pluralize(more, "more group")));
        }
        if !ahead.is_empty() {
            let groups = pluralize(ahead.len(), "group");
            plan.lines.push(format!(
                "= keeping the later offsets of {groups}; pass --rewind-groups to replace them"
            ));
        }
        let kept = diverged_groups.iter().take(LISTED_MAX);
        plan.lines.extend(kept.map(|group| diverged::kept_warning("group", group)));
        Ok(diverged_groups)
    }

    /// Plans the queues, and returns those that have diverged. The plan does not advance them.
    async fn plan_queues(
        &self,
        topics: &[SourceTopic],
        baseline: &Baseline,
    ) -> Result<(QueuePlan, BTreeSet<String>), Error> {
        let ends = topics.iter().map(|topic| {
            let ends = topic.partitions.iter().map(|ends| ends.map_or(0, |it| it.high_watermark));
            (topic.name.to_string(), ends.collect())
        });
        let planner = QueuePlanner {
            mode: if self.options.rewind_groups {
                QueueCopyMode::Rewind
            } else {
                QueueCopyMode::Restore
            },
            is_whole_cluster: self.options.topics.is_empty() && self.snapshot.selection.is_none(),
            ends: ends.collect(),
            target_topics: self.inventory.topics.iter().map(|topic| topic.name.clone()).collect(),
            progress: super::queues::load(self.snapshot)?,
        };
        let source = self.snapshot.cluster.source_queues()?;
        let target = self.session.target();
        let mut plan = Box::pin(planner.plan(&source, target)).await?;
        let withheld = Box::pin(baseline.withhold_queues(&mut plan, target)).await?;
        Ok((plan, withheld))
    }

    async fn apply(
        &self,
        mut plan: Plan<'_>,
        reporter: &dyn Reporter,
    ) -> Result<RestoreSummary, Error> {
        let session = self.session;
        let target = self.session.target();
        // Apply the cluster-wide state first: once a topic exists, a rerun of the restore considers
        // the cluster to be in use and skips that state.
        plan.cluster_state.apply_settings(target, self.options.may_lose_offsets).await?;
        plan.cluster_state.apply_access(target).await?;
        let applied = stream::iter(&plan.topics).map(|(topic, _)| session.apply(topic));
        let ids: Vec<Uuid> = applied.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await?;
        let mut registry = Vec::new();
        let mut others = Vec::new();
        for ((topic, logs), id) in plan.topics.iter().zip(ids) {
            plan.target_ids.insert(topic.source.id, id);
            let is_registry = topic.source.name.as_str() == registry::TOPIC;
            let copies = if is_registry { &mut registry } else { &mut others };
            copies.extend(PartitionCopy::all(session, topic, id, logs));
        }
        let partitions = registry.len() + others.len();
        let display = reporter.progress("writing");
        let records = AtomicU64::default();
        let bytes = AtomicU64::default();
        let lacks_schemas = self.lacks_schemas();
        let check_schemas = &async || {
            if lacks_schemas {
                return Err(Error::new(ErrorKind::Conflict, schemas::describe_missing()));
            }
            Ok(())
        };
        // The schemas come first, so that an interrupted restore leaves no record without its
        // schema.
        for copies in [registry, others] {
            let copying = stream::iter(copies).map(|mut copy| {
                let records = &records;
                let bytes = &bytes;
                let display = &display;
                let ends = copy.source().ends();
                async move {
                    while copy.is_behind(ends.log_start_offset..ends.high_watermark) {
                        let step = copy.step(check_schemas()).await?;
                        records.fetch_add(step.records, Ordering::Relaxed);
                        let written = bytes.fetch_add(step.bytes, Ordering::Relaxed) + step.bytes;
                        display.set_message(format!("{} written", Size(written)));
                    }
                    copy.abort_unfinished().await?;
                    copy.source().release();
                    Ok::<_, Error>(())
                }
            });
            copying.buffer_unordered(CONCURRENT_PARTITIONS_MAX).try_collect::<()>().await?;
        }
        drop(display);
        let rows = plan.offsets.into_iter().filter_map(|((group, id, partition), position)| {
            Some(((group, *plan.target_ids.get(&id)?, partition), position))
        });
        let rejected = offsets::commit(
            target,
            &rows.collect_map(),
            offsets::import_mode(self.options.rewind_groups),
        )
        .await?;
        offsets::check_rejected(&rejected)?;
        for rejected in rejected.iter().take(LISTED_MAX) {
            reporter.warn(&format!(
                "group {:?} has members, so its offsets were not restored; stop its consumers and restore \
                 again with --rewind-groups",
                rejected.group
            ));
        }
        // Plan the queues again, because workers may have advanced them while the records were
        // restored.
        let (queues, _) = self.plan_queues(&plan.offset_topics, &plan.baseline).await?;
        let new_notes = queues.notes.iter().filter(|note| !plan.lines.contains(note));
        new_notes.filter_map(|note| note.strip_prefix("! ")).for_each(|note| reporter.warn(note));
        let unavailable = queues.unavailable.first().map(ProgressKey::unavailable);
        combine_failures(queues.apply(None, target).await)?;
        if let Some(failure) = unavailable {
            return Err(failure.hint("restore again before the workers start"));
        }
        let records = records.into_inner();
        let bytes = bytes.into_inner();
        Ok(RestoreSummary {
            snapshot: self.snapshot.name(),
            topics: plan.topics.len(),
            partitions,
            records,
            bytes,
            tiered_partitions: plan.stored,
            missing_schemas: plan.missing_schemas,
        })
    }
}

impl<'a> Plan<'a> {
    /// Returns the files that contain records missing from the target.
    fn missing_files(&self) -> impl Iterator<Item = (&SavedLog<'a>, &'a SavedFile)> {
        let partitions =
            self.topics.iter().flat_map(|(topic, logs)| logs.iter().zip(&topic.partitions));
        partitions.flat_map(|(log, planned)| {
            log.files_from(planned.end).iter().map(move |file| (log, file))
        })
    }
}
