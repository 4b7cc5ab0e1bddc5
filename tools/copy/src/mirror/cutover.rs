//! Prepares copies of Kafka topics for their promotion.
//!
//! A cutover compares the two clusters itself and commits the last offsets. It does not rely on the
//! reports of a running mirror, whose other topics may be hours behind.

use super::activity::{Snapshot, end_offsets};
use super::diverged::{LaterOffsets, delete_offsets, later_offsets_failure, rewind_plan};
use super::engine::{Mode, Options};
use super::failures::combine_failures;
use super::losses::Account;
use super::queues::{plan_share_groups, queues_on};
use super::run::run;
use super::source::Source;
use super::status::status;
use super::sync::{CopiedEnds, check_rejected, desired_commits};
use crate::error::{Error, ErrorKind};
use crate::kafka::KafkaCluster;
use crate::report::Reporter;
use crate::text::{first_names, pluralize};
use crate::transfer::offsets::{self, CommittedPosition, GroupPartitionKey};
use crate::transfer::plan::Planner;
use crate::transfer::queue_plan::QueueCopyMode;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::transfer::session::SessionOptions;
use crate::transfer::source::TopicPattern;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{CopyKind, ImportMode, InventoryTopic, MirrorState};
use server_core::maps::CollectMap;
use server_core::registry;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the source must receive no new records before a promotion.
pub(super) const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// The interval between two checks of the copies.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The cutover of some topics.
pub(super) struct Cutover<'a> {
    pub(super) source: &'a Source,
    pub(super) kafka: &'a KafkaCluster,
    pub(super) target: &'a RemoteCluster,
    pub(super) reporter: &'a dyn Reporter,
    /// The topics to promote.
    pub(super) names: BTreeSet<&'a str>,
    /// The value of `--topics`.
    pub(super) pattern: Option<&'a TopicPattern>,
    pub(super) later_offsets: LaterOffsets,
    pub(super) may_repeat_jobs: bool,
    pub(super) dry_run: bool,
}

impl Cutover<'_> {
    /// Succeeds if the source topics have no active producer or group, and the target has all their
    /// records and offsets.
    pub(super) async fn run(&self, stop: impl Future<Output = Error>) -> Result<(), Error> {
        let wait = self.reporter.wait("the source");
        wait.set_cause(&format!("it must be idle for {} s", QUIET_PERIOD.as_secs()));
        let first = Snapshot::read(self.kafka, &self.names).await?;
        sleep(QUIET_PERIOD).await;
        let mut idle = Snapshot::read(self.kafka, &self.names).await?;
        drop(wait);
        idle.check_idle(self.kafka, &first).await?;
        // Fail if any group cannot be read, because it may have offsets in these topics.
        combine_failures(std::mem::take(&mut idle.groups.denied))?;
        self.warn_about_selection().await?;
        self.warn_about_connect().await?;
        self.warn_about_queues(&idle).await?;
        self.check_share_groups(&idle)?;

        let copies = Box::pin(self.await_copies(&idle.topics, stop)).await;
        // Defer a failure of the copies until after the next idle check, because a producer that
        // has resumed is the more useful error.
        if let Ok(copies) = &copies {
            let mut account = Account::new(self.source, self.target);
            Box::pin(account.assess(&|name| self.names.contains(name), false)).await?;
            Box::pin(account.check_selection(self.pattern)).await?;
            account.settle(self.reporter)?;
            self.commit_offsets(&idle, copies).await?;
            Box::pin(self.copy_share_groups(&idle)).await?;
        }
        Snapshot::read(self.kafka, &self.names).await?.check_idle(self.kafka, &idle).await?;
        copies.map(drop)
    }

    /// Warns about the topics that the promotion leaves behind.
    async fn warn_about_selection(&self) -> Result<(), Error> {
        let views = status(self.target.client(), None).await?;
        let copies: BTreeSet<&str> = views.iter().map(|view| view.topic.as_str()).collect();
        let mut uncopied = self.kafka.topic_names();
        uncopied.retain(|name| {
            !copies.contains(name.as_str()) && self.pattern.is_none_or(|it| it.matches(name))
        });
        if !uncopied.is_empty() {
            let names = first_names(&uncopied);
            self.reporter.warn(&format!("these topics of the source are not mirrored: {names}"));
        }
        let mut remaining = views.iter().filter(|view| {
            view.source_cluster_id == Some(self.kafka.cluster_id())
                && !MirrorState::of(view).has_failed_over()
                && !self.names.contains(view.topic.as_str())
        });
        if self.names.contains(registry::TOPIC) && remaining.next().is_some() {
            self.reporter.warn(&format!(
                "{} is promoted before other topics, whose records with a schema id are then copied only with --without-schemas",
                registry::TOPIC
            ));
        }
        Ok(())
    }

    async fn warn_about_connect(&self) -> Result<(), Error> {
        for group in self.kafka.active_groups().await?.iter().filter(|group| group.is_connect) {
            self.reporter.warn(&format!(
                "the Kafka Connect cluster {:?} is running, and its connectors may use these topics",
                group.name
            ));
        }
        Ok(())
    }

    /// Warns about queues without a share group in Kafka. They are kept, because users may have
    /// created them in the target.
    async fn warn_about_queues(&self, source: &Snapshot) -> Result<(), Error> {
        for queue in queues_on(self.target, &self.names).await? {
            let name = &queue.name;
            if self.source.has_group(name) && !source.queues.contains_key(name) {
                self.reporter.warn(&format!(
                    "queue {name:?} is kept as it is, although Kafka shows no such share group on these topics"
                ));
            }
        }
        Ok(())
    }

    /// Fails if a share group may have finished records after its start offsets, unless the user
    /// accepts that. Kafka does not export which ones, so a queue would deliver them again.
    fn check_share_groups(&self, source: &Snapshot) -> Result<(), Error> {
        let mut failures = Vec::new();
        for (group, count) in &source.finished_ahead {
            let jobs = pluralize(*count, "finished job");
            let message =
                format!("share group {group:?} has a backlog, so its queue repeats up to {jobs}");
            if self.may_repeat_jobs {
                self.reporter.warn(&message);
            } else {
                failures.push(Error::new(ErrorKind::Conflict, message).hint(
                    "let its workers finish all jobs in the source, or pass --accept-loss offsets",
                ));
            }
        }
        combine_failures(failures)
    }

    /// Waits until every copy is complete. Topics without a running mirror are copied here.
    async fn await_copies(
        &self,
        topics: &[InventoryTopic],
        stop: impl Future<Output = Error>,
    ) -> Result<CopiedEnds, Error> {
        let mut stop = pin!(stop);
        let mut deadline = Instant::now() + self.target.client().timeout();
        let mut complete = CopiedEnds::new();
        let mut copied_here = BTreeSet::new();
        let wait = self.reporter.wait("the mirror to catch up");
        loop {
            let incomplete = self.check_copies(topics, &mut complete).await?;
            let Some((topic, reason)) = incomplete.first_key_value() else { return Ok(complete) };
            let views = status(self.target.client(), None).await?;
            // The registry's copy is needed too, because the remaining records may refer to new
            // schemas.
            let is_needed = |name: &str| incomplete.contains_key(name) || name == registry::TOPIC;
            let stopped = views
                .iter()
                .filter(|it| MirrorState::of(it) == MirrorState::Stopped && is_needed(&it.topic));
            let stopped: BTreeSet<String> = stopped.map(|it| it.topic.clone()).collect();
            if self.dry_run && incomplete.keys().all(|name| stopped.contains(name)) {
                return Ok(complete);
            }
            if !self.dry_run && !stopped.is_subset(&copied_here) {
                let session = SessionOptions::default();
                let is_selected = |name: &str| stopped.contains(name);
                let options = Options::for_promotion(&is_selected, Mode::Once, &session);
                Box::pin(run(self.source, self.target, options, self.reporter, &mut stop)).await?;
                copied_here.extend(stopped);
                deadline = Instant::now() + self.target.client().timeout();
                continue;
            }
            let error = views.iter().find(|it| it.topic == *topic).and_then(|it| it.error.as_ref());
            let cause = format!("topic {topic}: {}", error.unwrap_or(reason));
            if Instant::now() >= deadline {
                return Err(Error::new(ErrorKind::Conflict, cause)
                    .hint("wait until `ottla mirror status` shows no lag, and try again"));
            }
            wait.set_cause(&cause);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds the copies that have become complete to `complete`, and returns what each of the others
    /// lacks.
    async fn check_copies(
        &self,
        topics: &[InventoryTopic],
        complete: &mut CopiedEnds,
    ) -> Result<BTreeMap<String, String>, Error> {
        let inventory = self.target.inventory().await?;
        let copies: BTreeMap<_, _> = inventory.topics.iter().map(|it| (&it.name, it)).collect_map();
        let pending: Vec<_> = topics.iter().filter(|it| !complete.contains_key(&it.id)).collect();
        let checks = stream::iter(pending).map(async |topic| {
            let Some(copy) = copies.get(&topic.name) else {
                let message =
                    format!("topic {} has no copy; see `ottla mirror status`", topic.name);
                return Err(Error::new(ErrorKind::Conflict, message));
            };
            let lack = Box::pin(self.find_lack(topic, copy, inventory.brokers)).await?;
            Ok((topic, copy.id, lack))
        });
        let mut checks = checks.buffer_unordered(CONCURRENT_REQUESTS_MAX);
        let mut incomplete = BTreeMap::new();
        while let Some((topic, copy_id, lack)) = checks.try_next().await? {
            if let Some(lack) = lack {
                incomplete.insert(topic.name.clone(), lack);
            } else {
                complete.insert(topic.id, (copy_id, end_offsets(topic)));
            }
        }
        Ok(incomplete)
    }

    /// Returns what a copy lacks. Fails if it is not a copy of the topic.
    async fn find_lack(
        &self,
        topic: &InventoryTopic,
        copy: &InventoryTopic,
        brokers: u32,
    ) -> Result<Option<String>, Error> {
        let planner = Planner {
            target: self.target,
            brokers,
            kind: CopyKind::Mirror,
            adopt: &[],
            follows_trims: false,
        };
        let (source, logs) = self.source.open(topic.clone())?;
        let plan = planner.plan(source, &logs, Some(copy)).await?;
        let ends = end_offsets(topic).into_iter().zip(&plan.partitions);
        let behind: u64 = ends.map(|(end, copy)| end.saturating_sub(copy.stable_end())).sum();
        Ok(if behind > 0 {
            Some(format!("its copy is {} behind", pluralize(behind, "offset")))
        } else if !plan.settings.is_empty() || copy.partitions.len() < topic.partitions.len() {
            Some("its settings or partitions are not copied yet".to_owned())
        } else {
            None
        })
    }

    /// Gives the groups exactly the offsets that they have in the source.
    async fn commit_offsets(&self, source: &Snapshot, copies: &CopiedEnds) -> Result<(), Error> {
        let current = offsets::read(self.target).await?.rows;
        // Equal offsets are committed too, so that they expire no sooner than in the source.
        let commits = desired_commits(source.groups.offsets.clone(), copies);
        let deleted = self.deleted_offsets(&current, &commits, source, copies).await?;
        let later = commits.iter().filter(|(key, (offset, _))| {
            current.get(*key).is_some_and(|(current, _)| current > offset)
        });
        let rewound: BTreeSet<&String> = later.map(|((group, ..), _)| group).collect();
        if self.later_offsets == LaterOffsets::Rewind {
            self.reporter.plan(&rewind_plan(&rewound, &deleted.keys().collect()))?;
        }
        let later: BTreeSet<String> = rewound.into_iter().chain(deleted.keys()).cloned().collect();
        let mode = match self.later_offsets {
            LaterOffsets::Refuse if !later.is_empty() => {
                return Err(later_offsets_failure(later));
            }
            _ if self.dry_run => ImportMode::Validate,
            LaterOffsets::Rewind => ImportMode::Replace,
            LaterOffsets::Refuse | LaterOffsets::Keep => ImportMode::Forward,
        };
        let rejected = offsets::commit(self.target, &commits, mode).await?;
        for group in rejected.iter().filter(|it| offsets::is_active(it)) {
            let name = &group.group;
            self.reporter.warn(&format!(
                "group {name:?} has members in the target, and keeps their offsets"
            ));
        }
        check_rejected(&rejected)?;
        if mode == ImportMode::Replace {
            delete_offsets(self.target, &deleted).await?;
        }
        Ok(())
    }

    /// Returns the partitions, by group, in which only the target has an offset. A group with
    /// members in the target has committed its own, and one that Kafka hides may still exist.
    async fn deleted_offsets(
        &self,
        current: &BTreeMap<GroupPartitionKey, CommittedPosition>,
        desired: &BTreeMap<GroupPartitionKey, CommittedPosition>,
        source: &Snapshot,
        copies: &CopiedEnds,
    ) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let names = source.topics.iter().filter_map(|it| Some((copies.get(&it.id)?.0, &it.name)));
        let names: BTreeMap<_, _> = names.collect_map();
        let mut deleted = BTreeMap::<String, Vec<String>>::new();
        for (group, id, number) in current.keys().filter(|key| !desired.contains_key(key)) {
            if let Some(topic) = names.get(id).filter(|_| self.source.has_group(group)) {
                deleted.entry(group.clone()).or_default().push(format!("{topic}:{number}"));
            }
        }
        if !deleted.is_empty() {
            for active in
                self.target.client().groups().await?.iter().filter(|group| group.members > 0)
            {
                deleted.remove(active.group.as_str());
            }
        }
        for group in deleted.keys().cloned().collect::<Vec<String>>() {
            if Box::pin(self.kafka.hides_group(&group)).await? {
                deleted.remove(&group);
            }
        }
        Ok(deleted)
    }

    async fn copy_share_groups(&self, source: &Snapshot) -> Result<(), Error> {
        if source.queues.is_empty() {
            return Ok(());
        }
        let ends = source.topics.iter().map(|it| (it.name.clone(), end_offsets(it))).collect_map();
        let plan =
            plan_share_groups(QueueCopyMode::Cutover, &source.queues, ends, self.target).await?;
        self.reporter.plan(&plan.lines())?;
        if plan.is_incomplete {
            let message = "a partition of a queue is unavailable in the target";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        combine_failures(if self.dry_run {
            plan.conflicts
        } else {
            plan.apply(None, self.target).await
        })
    }
}
