//! The state that the tasks of a mirror share, and the steps that are common to continuous
//! mirroring and `--once`.

use super::hidden::Hidden;
use super::markers::Rounds;
use super::progress::Progress;
use super::schemas::SchemaBarrier;
use super::source::{Source, SourceLog, SourceView};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::pluralize;
use crate::transfer::cluster_state::ClusterStateKind;
use crate::transfer::log::{ClusterLog, Log};
use crate::transfer::partition::{CopyStepOutcome, PartitionCopy};
use crate::transfer::plan::{self, PartitionPlan, Planner, TopicPlan};
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use crate::transfer::schemas;
use crate::transfer::session::{Session, SessionOptions};
use crate::transfer::source::SourceTopic;
use client::TopicName;
use parking_lot::{Mutex, MutexGuard};
use protocol::api::{CopyKind, CopyState, Inventory, InventoryTopic, MirrorState, MirrorView};
use server_core::maps::CollectMap;
use server_core::registry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// The maximum number of partitions that are copied concurrently. Each holds one page in memory.
const CONCURRENT_PARTITIONS_MAX: usize = 16;
/// The maximum number of partitions that are retried concurrently. Retries have their own permits,
/// so that failing partitions cannot starve healthy ones.
const CONCURRENT_RETRIES_MAX: usize = 4;

/// How long a mirror runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Follows the source until all topics are promoted. Its tasks retry by themselves, so pass
    /// both clusters [without retries](Source::without_retries).
    Continuous,
    /// Copies the records that the source has at the start.
    Once,
    /// Reports the plan and changes nothing.
    DryRun,
}

/// What a mirror copies.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Returns whether the topic with the given name is mirrored.
    pub is_selected: &'a (dyn Fn(&str) -> bool + Sync),
    /// The value of `--topics`, for messages.
    pub pattern: Option<&'a str>,
    /// Whether all topics of the source are selected.
    pub is_whole_cluster: bool,
    /// How long the mirror runs.
    pub mode: Mode,
    /// How the topics are claimed.
    pub session: &'a SessionOptions,
    /// The cluster-wide state that is mirrored as well.
    pub include: &'a [ClusterStateKind],
    /// Whether users, ACLs, quotas and settings that exist only in the target are removed, for the
    /// kinds in `include`.
    pub prune: bool,
    /// Whether a copy is trimmed when the log start offset of its source advances.
    pub follow_trims: bool,
}

impl<'a> Options<'a> {
    /// Returns the options with which a promotion copies the last records.
    pub(super) fn for_promotion(
        is_selected: &'a (dyn Fn(&str) -> bool + Sync),
        mode: Mode,
        session: &'a SessionOptions,
    ) -> Self {
        Self {
            is_selected,
            pattern: None,
            is_whole_cluster: false,
            mode,
            session,
            include: &[],
            prune: false,
            follow_trims: false,
        }
    }
}

/// The result of one poll of the target cluster's inventory.
#[derive(Debug)]
pub(super) struct TargetView {
    /// When the poll started.
    pub(super) polled_at: Instant,
    /// The inventory without its topics.
    pub(super) cluster: Inventory,
    pub(super) topics: BTreeMap<String, InventoryTopic>,
}

/// One run of a mirror.
pub(super) struct Mirror<'a> {
    pub(super) source: &'a Source,
    pub(super) session: &'a Session<'a>,
    pub(super) options: Options<'a>,
    /// The latest view of the target.
    pub(super) target: watch::Sender<Option<Arc<TargetView>>>,
    pub(super) reporter: &'a dyn Reporter,
    pub(super) schemas: SchemaBarrier,
    pub(super) rounds: Rounds,
    progress: Mutex<Progress>,
    /// The caveats that were reported: at most one per partition, group and cluster.
    caveats: Mutex<BTreeSet<String>>,
    poll_permits: Semaphore,
    plan_permits: Semaphore,
    copy_permits: Semaphore,
    retry_permits: Semaphore,
}

impl<'a> Mirror<'a> {
    /// Creates a mirror, without contacting either cluster.
    pub(super) fn new(
        source: &'a Source,
        session: &'a Session<'a>,
        options: Options<'a>,
        reporter: &'a dyn Reporter,
    ) -> Self {
        Self {
            source,
            session,
            options,
            target: watch::Sender::new(None),
            reporter,
            progress: Mutex::new(Progress::new(Instant::now())),
            schemas: SchemaBarrier::default(),
            rounds: Rounds::default(),
            caveats: Mutex::default(),
            poll_permits: Semaphore::new(1),
            plan_permits: Semaphore::new(CONCURRENT_REQUESTS_MAX),
            copy_permits: Semaphore::new(CONCURRENT_PARTITIONS_MAX),
            retry_permits: Semaphore::new(CONCURRENT_RETRIES_MAX),
        }
    }

    /// Locks the progress.
    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    pub(super) fn warn_once(&self, caveat: &str) {
        if self.caveats.lock().insert(caveat.to_owned()) {
            self.reporter.warn(caveat);
        }
    }

    /// Polls the source, records the offsets of the selected topics for lag tracking, and returns
    /// those topics.
    pub(super) async fn poll_source(&self) -> Result<SourceView, Error> {
        let polled_at = Instant::now();
        let is_polled = |name: &str| name == registry::TOPIC || (self.options.is_selected)(name);
        let mut inventory = self.source.poll(&is_polled).await?;
        let registry = inventory.topics.iter().find(|topic| topic.name == registry::TOPIC);
        let is_built_in = registry.map(schemas::is_registry);
        self.schemas.is_foreign.store(is_built_in == Some(false), Ordering::Relaxed);
        inventory.topics.retain(|topic| (self.options.is_selected)(&topic.name));
        let mut progress = self.progress();
        for topic in &inventory.topics {
            progress.observe(&topic.name, &topic.partitions, polled_at);
        }
        drop(progress);
        Ok(inventory)
    }

    /// Polls the source for the first time. Fails if `--topics` matches nothing, and warns about
    /// hidden topics, hidden queues and a target that does not support claims.
    pub(super) async fn initial_poll(&self) -> Result<SourceView, Error> {
        let inventory = self.poll_source().await?;
        let mut warnings: Vec<String> = Vec::new();
        match (self.options.pattern, inventory.hidden_topics) {
            (Some(pattern), _) if inventory.topics.is_empty() => {
                let message = format!("no topic of the source matches {pattern}");
                return Err(Error::new(ErrorKind::NotFound, message));
            }
            (Some(_), _) | (None, 0) => {}
            (None, hidden) => warnings.push(format!(
                "! skipped {} of the source: this user lacks the describe permission",
                pluralize(hidden, "topic")
            )),
        }
        if inventory.hidden_queues > 0 {
            let queues = pluralize(inventory.hidden_queues, "queue");
            warnings.push(format!(
                "! skipped {queues} of the source: this user lacks the describe permission"
            ));
        }
        self.reporter.plan(&warnings)?;
        Ok(inventory)
    }

    /// Fails if the mirror should copy the whole cluster, but cannot see all of it.
    pub(super) fn check_hidden(&self, hidden: Hidden) -> Result<(), Error> {
        if self.options.is_whole_cluster { hidden.check(self.source) } else { Ok(()) }
    }

    /// Returns a view of the target from a poll that started at or after `since`. Concurrent
    /// callers share one request.
    pub(super) async fn poll_target(&self, since: Instant) -> Result<Arc<TargetView>, Error> {
        let _permit = self.poll_permits.acquire().await;
        if let Some(view) = self.target.borrow().clone().filter(|view| view.polled_at >= since) {
            return Ok(view);
        }
        let polled_at = Instant::now();
        let mut cluster = self.session.target().inventory().await?;
        let topics =
            cluster.topics.drain(..).map(|topic| (topic.name.clone(), topic)).collect_map();
        let view = Arc::new(TargetView { polled_at, cluster, topics });
        self.target.send_replace(Some(Arc::clone(&view)));
        Ok(view)
    }

    /// Checks a topic and returns its plan. `adopt` lists the topics that the user declares to be
    /// copies.
    pub(super) async fn plan(
        &self,
        topic: SourceTopic,
        logs: &[SourceLog<'_>],
        target: &TargetView,
        adopt: &[TopicName],
    ) -> Result<TopicPlan, Error> {
        let _permit = self.plan_permits.acquire().await;
        let planner = Planner {
            target: self.session.target(),
            brokers: target.cluster.brokers,
            kind: CopyKind::Mirror,
            adopt,
            follows_trims: self.options.follow_trims,
        };
        let existing = target.topics.get(topic.name.as_str());
        if let Some(existing) = existing {
            self.check_direction(&topic, existing).await?;
        }
        let mut plan = planner.plan(topic, logs, existing).await?;
        if let Some(kafka) = self.source.kafka() {
            // Print the settings, because some come from the Kafka brokers' defaults and may be
            // unexpected.
            let settings: Vec<_> =
                plan.shape.config.iter().map(|(name, value)| format!("{name}={value}")).collect();
            if existing.is_none() && !settings.is_empty() {
                plan.lines.push(format!("+ topic {}: {}", plan.source.name, settings.join(" ")));
            }
            if existing.is_none() && plan.shape.replication_factor == 1 && planner.brokers >= 3 {
                plan.lines.push(format!(
                    "! topic {}: 1 replica, as in Kafka; raise it with `ottla topic alter`",
                    plan.source.name
                ));
            }
            // A dry run reports these warnings together with the losses instead.
            if self.options.mode != Mode::DryRun {
                plan.lines.extend(kafka.setting_warnings(plan.source.id));
            }
        }
        Ok(plan)
    }

    /// Fails if another mirror is still copying `existing` to `topic`. Claiming `existing` would
    /// then lock its producers out, and no client could write to either cluster.
    async fn check_direction(
        &self,
        topic: &SourceTopic,
        existing: &InventoryTopic,
    ) -> Result<(), Error> {
        let is_its_copy = topic.origin.as_ref().is_some_and(|origin| {
            origin.source_topic_id == existing.id && origin.state == CopyState::Claimed
        });
        let Some(source) = self.source.ottla().filter(|_| is_its_copy) else { return Ok(()) };
        // A killed mirror leaves its claim behind, and only the controller knows that it expired.
        let is_live =
            |view: &MirrorView| view.topic == existing.name && MirrorState::of(view).is_running();
        if !source.client().mirrors().await?.iter().any(is_live) {
            return Ok(());
        }
        let message = format!("topic {} is being mirrored in the opposite direction", topic.name);
        Err(Error::new(ErrorKind::Conflict, message)
            .hint("check --from and --server; to fail back, promote the copy first"))
    }

    /// Applies a plan and returns the copies of the topic's partitions.
    pub(super) async fn start_copies<'l>(
        &'l self,
        plan: &TopicPlan,
        logs: &'l [SourceLog<'l>],
    ) -> Result<Vec<PartitionCopy<'l, SourceLog<'l>>>, Error> {
        let _permit = self.plan_permits.acquire().await;
        let id = self.session.apply(plan).await?;
        for (number, partition) in (0..).zip(&plan.partitions) {
            self.rounds.record_end((plan.source.id, number), partition.end);
        }
        let ends = plan.partitions.iter().map(PartitionPlan::stable_end).collect();
        let log_ends = plan.partitions.iter().map(|partition| partition.end).collect();
        self.progress().topic(plan.source.name.as_str()).start(plan.source.id, id, ends, log_ends);
        Ok(PartitionCopy::all(self.session, plan, id, logs))
    }

    /// Checks that the target has the source's schemas although this mirror does not copy them.
    /// Another mirror may.
    async fn check_target_schemas(&self) -> Result<(), Error> {
        if self.schemas.is_foreign.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some((id, end)) = self.source.registry_end().await? else { return Ok(()) };
        let has_schemas = |view: &TargetView| {
            let topic = view.topics.get(registry::TOPIC);
            topic.is_some_and(|it| schemas::has_schemas(it, id, end))
        };
        let is_known = self.target.borrow().as_deref().is_some_and(has_schemas);
        if is_known || has_schemas(&*self.poll_target(Instant::now()).await?) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Unavailable, schemas::describe_missing()))
    }

    /// Copies one page of a partition, and records the progress.
    pub(super) async fn step(
        &self,
        copy: &mut PartitionCopy<'_, SourceLog<'_>>,
        is_retry: bool,
    ) -> Result<CopyStepOutcome, Error> {
        let (topic, partition) = copy.source().topic_partition();
        let is_registry = topic.as_str() == registry::TOPIC;
        let permits = if is_retry { &self.retry_permits } else { &self.copy_permits };
        // The registry takes no permit, because pages that wait for its schemas may hold all of
        // them.
        let permit = if is_registry { None } else { Some(permits.acquire().await) };
        let await_schemas = async {
            if is_registry || self.options.session.without_schemas {
                return Ok(());
            }
            if !(self.options.is_selected)(registry::TOPIC) {
                return Box::pin(self.check_target_schemas()).await;
            }
            Box::pin(self.schemas.wait(self.source, &self.progress)).await
        };
        let place = copy.source().place;
        copy.markers_held_from = self.rounds.held_from(place);
        let outcome = Box::pin(copy.step(await_schemas)).await?;
        drop(permit);
        let number = usize::try_from(partition.0).unwrap_or(usize::MAX);
        self.progress().advance(topic.as_str(), number, (copy.stable_end(), copy.end()), &outcome);
        self.rounds.record_end(place, copy.end());
        if let Some(caveat) = &outcome.caveat {
            self.warn_once(caveat);
        }
        if let Some(missed) = &outcome.missed {
            self.reporter.warn(&plan::describe_gap(
                &copy.source().name(),
                missed.start,
                missed.end,
            ));
        }
        outcome.pause().await;
        Ok(outcome)
    }
}
