//! Fails over to the copies, after checking that they have caught up and that the source is idle.

use super::activity::missing_topic_failure;
use super::cutover::{Cutover, POLL_INTERVAL, QUIET_PERIOD};
use super::diverged::{self, LaterOffsets, later_offsets_failure};
use super::engine::{Mode, Options};
use super::hidden::Hidden;
use super::holds;
use super::losses::Account;
use super::promotion_guards as guards;
use super::queues::queues_on;
use super::run::{Outcome, run};
use super::source::{Cluster, LossKind, Source};
use super::status::status;
use super::wholeness;
use crate::error::{Error, ErrorKind};
use crate::held_back;
use crate::kafka::{KafkaCluster, is_kafka_cluster};
use crate::report::Reporter;
use crate::text::{first_names, pluralize};
use crate::transfer::queue_progress;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::transfer::session::SessionOptions;
use crate::transfer::source::{TopicPattern, parse_topic_name};
use client::{Client, PartitionId, TopicName};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use protocol::api::{MirrorState, MirrorView};
use protocol::guard::Verdict;
use serde::Serialize;
use server_core::fan_out::FanOut;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::{Instant, sleep};

/// The hint for a promotion whose checks cannot pass without the source.
pub const FORCE_HINT: &str =
    "if the source is lost, pass --force to promote the copies as they are";

/// Which copies are promoted, and with which checks.
#[derive(Debug)]
pub struct PromotionOptions {
    /// The topics to promote; `None` selects all copies.
    pub topics: Option<TopicPattern>,
    /// Whether the copies are promoted even if they lack records.
    pub force: bool,
    /// The policy for groups whose offsets in the target are ahead of the source.
    pub later_offsets: LaterOffsets,
    /// The kinds of loss that the user has accepted.
    pub accepted: Vec<LossKind>,
    /// Whether only the checks run.
    pub dry_run: bool,
}

impl PromotionOptions {
    /// Fails unless `verdict` is safe. A loss that the user has accepted is only reported.
    fn enforce(
        &self,
        kind: LossKind,
        verdict: Verdict,
        reporter: &dyn Reporter,
    ) -> Result<(), Error> {
        let Err(reason) = verdict.require_safe() else { return Ok(()) };
        if self.force || self.accepted.contains(&kind) {
            reporter.warn(&reason);
            return Ok(());
        }
        Err(Error::new(ErrorKind::Conflict, reason)
            .hint(format!("to promote anyway, pass --accept-loss {}", kind.name())))
    }
}

/// The result of a promotion.
#[derive(Debug, Serialize)]
pub struct PromotionSummary {
    /// Whether only the checks ran.
    pub dry_run: bool,
    /// The status of each topic immediately before the promotion.
    pub topics: Vec<MirrorView>,
}

/// The high watermarks of the partitions of topics.
type HighWatermarks = BTreeMap<String, Vec<Option<u64>>>;

/// A failover in progress.
pub struct Promotion<'a> {
    client: &'a Client,
    target: &'a RemoteCluster,
    options: &'a PromotionOptions,
    reporter: &'a dyn Reporter,
    /// The latest status of the selected topics.
    views: Vec<MirrorView>,
    /// Whether the copies have yet to be shown to be complete.
    needs_check: bool,
}

impl<'a> Promotion<'a> {
    /// Reads the status of the selected copies, and fails if there are none. `target` is the
    /// cluster of `client`.
    pub async fn begin(
        client: &'a Client,
        target: &'a RemoteCluster,
        options: &'a PromotionOptions,
        reporter: &'a dyn Reporter,
    ) -> Result<Self, Error> {
        let views = status(client, options.topics.as_ref()).await?;
        if views.is_empty() {
            return Err(Error::new(
                ErrorKind::NotFound,
                "no matching topic is mirrored into this cluster",
            ));
        }
        let needs_check = !options.force
            && views.iter().any(|view| !has_failed_over(view) || awaits_cutover(view));
        Ok(Self { client, target, options, reporter, views, needs_check })
    }

    /// Returns whether only [`Promotion::catch_up`] can check the copies, because no mirror is
    /// running or their source is Kafka.
    pub fn needs_source(&self) -> bool {
        let is_running = |view: &MirrorView| MirrorState::of(view).is_running();
        let was_from_kafka =
            self.views.iter().any(|it| it.source_cluster_id.is_some_and(is_kafka_cluster));
        (was_from_kafka && !self.options.force)
            || (self.needs_check && !self.views.iter().any(is_running))
    }

    fn is_from_kafka(&self) -> bool {
        self.views.iter().any(awaits_cutover)
    }

    /// Makes the checks of an Ottla source that do not depend on whether a mirror is running.
    pub async fn check_source(&self, source: &Source) -> Result<(), Error> {
        let Some(cluster) = source.ottla() else { return Ok(()) };
        let (failed_over, pending): (Vec<_>, Vec<_>) =
            self.views.iter().partition(|view| has_failed_over(view));
        for view in &pending {
            guards::same_source(view, cluster.cluster_id()).require_safe().map_err(|reason| {
                Error::new(ErrorKind::Conflict, reason).hint(format!(
                    "name its source, or select other topics with --topics; {FORCE_HINT}"
                ))
            })?;
        }
        let from_source =
            failed_over.iter().filter(|view| view.source_cluster_id == Some(cluster.cluster_id()));
        let mut account = Account::new(source, self.target);
        account.check_promoted(&from_source.map(|view| view.topic.as_str()).collect()).await?;
        account.settle(self.reporter)?;
        if pending.is_empty() {
            return Ok(());
        }
        // Fail only for hidden groups, which are known to read visible topics. Anything else that
        // is hidden may belong to other users.
        let hidden = Hidden::of(&source.poll(&|_| false).await?, &source.offsets().await?);
        if self.options.topics.is_none() {
            Hidden { groups: hidden.groups, ..Hidden::default() }.check(source)?;
        }
        if let Err(incomplete) = hidden.check(source) {
            self.reporter.warn(&incomplete.message);
        }
        Ok(())
    }

    /// Continues without an Ottla source that cannot be reached, if a running mirror can make all
    /// checks. `cause` is the failure of the connection.
    pub fn skip_source(&self, cause: &str) -> Result<(), Error> {
        self.reporter.warn(&format!("--from is not checked: {cause}"));
        self.options.enforce(LossKind::Records, guards::without_source(&self.views), self.reporter)
    }

    /// Completes the copies, and checks that the source is idle.
    ///
    /// `on_copied` gets the outcome of a copy from Ottla, which stands even if the check then
    /// fails.
    pub async fn catch_up(
        &mut self,
        source: &Source,
        stop: impl Future<Output = Error>,
        on_copied: impl FnOnce(Outcome) -> Result<(), Error>,
    ) -> Result<(), Error> {
        match &source.cluster {
            Cluster::Ottla(cluster) => self.copy_rest(source, cluster, stop, on_copied).await?,
            Cluster::Kafka(kafka) => Box::pin(self.cut_over(source, kafka, stop)).await?,
        }
        // Refresh the status, but drop topics that a running mirror has added, because they were
        // not checked.
        let mut views = status(self.target.client(), self.options.topics.as_ref()).await?;
        let checked: BTreeSet<&String> = self.views.iter().map(|view| &view.topic).collect();
        views.retain(|view| checked.contains(&view.topic));
        self.views = views;
        self.needs_check = false;
        Ok(())
    }

    async fn cut_over(
        &self,
        source: &Source,
        kafka: &KafkaCluster,
        stop: impl Future<Output = Error>,
    ) -> Result<(), Error> {
        let from_source =
            self.views.iter().filter(|it| it.source_cluster_id == Some(kafka.cluster_id()));
        let promoted = from_source.filter(|view| MirrorState::of(view) == MirrorState::Promoted);
        let mut account = Account::new(source, self.target);
        account.check_promoted(&promoted.map(|view| view.topic.as_str()).collect()).await?;
        account.settle(self.reporter)?;
        if self.views.iter().all(|view| MirrorState::of(view) == MirrorState::Promoted) {
            return Ok(());
        }
        let mut names = BTreeSet::new();
        for view in self.views.iter().filter(|view| MirrorState::of(view) != MirrorState::Promoted)
        {
            guards::cutover(view, kafka.cluster_id()).require_safe().map_err(|reason| {
                Error::new(ErrorKind::Conflict, format!("topic {}: {reason}", view.topic)).hint(
                    "exclude it with --exclude-topics, or pass --force to promote it as it is",
                )
            })?;
            names.insert(view.topic.as_str());
        }
        let cutover = Cutover {
            source,
            kafka,
            target: self.target,
            reporter: self.reporter,
            names,
            pattern: self.options.topics.as_ref(),
            later_offsets: self.options.later_offsets,
            may_repeat_jobs: self.options.accepted.contains(&LossKind::Offsets),
            dry_run: self.options.dry_run,
        };
        cutover.run(stop).await
    }

    /// Copies the records that a stopped mirror has not copied from `cluster`, and checks that it
    /// receives no new ones.
    async fn copy_rest(
        &self,
        source: &Source,
        cluster: &RemoteCluster,
        stop: impl Future<Output = Error>,
        on_copied: impl FnOnce(Outcome) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let pending = self.views.iter().filter(|view| !has_failed_over(view));
        let names: BTreeSet<&str> = pending.map(|view| view.topic.as_str()).collect();
        let before = high_watermarks(cluster, &names).await?;
        if let Some(missing) = names.iter().find(|name| !before.contains_key(**name)) {
            return Err(missing_topic_failure(missing));
        }
        let finished_before = finished_jobs(cluster, &names).await?;
        let wait = self.reporter.wait("the source");
        wait.set_cause(&format!("it must receive no records for {} s", QUIET_PERIOD.as_secs()));
        sleep(QUIET_PERIOD).await;
        drop(wait);
        check_stable(cluster, &before).await?;
        let is_selected = &|name: &str| names.contains(name);
        let mode = if self.options.dry_run { Mode::DryRun } else { Mode::Once };
        let session = SessionOptions::default();
        let options = Options::for_promotion(is_selected, mode, &session);
        on_copied(run(source, self.target, options, self.reporter, stop).await?)?;
        if high_watermarks(cluster, &names).await? != before
            || finished_jobs(cluster, &names).await? != finished_before
        {
            return Err(source_active_failure());
        }
        Ok(())
    }

    /// Makes the copies writable. If they still need a check, first waits for the running mirror.
    /// `source` is the source, if it can be reached.
    pub async fn finish(self, source: Option<&Source>) -> Result<PromotionSummary, Error> {
        if self.needs_check && self.is_from_kafka() {
            let message = "copies of Kafka topics can only be checked against their source";
            return Err(Error::new(ErrorKind::InvalidInput, message)
                .hint(format!("pass --from kafka://HOST:PORT; {FORCE_HINT}")));
        }
        let Self { client, target, options, reporter, mut views, needs_check } = self;
        if needs_check {
            let _display = reporter.progress("waiting for the mirror");
            views = await_mirror(options, source, target, reporter).await?;
        }
        let pending = views.iter().filter(|view| !has_failed_over(view));
        let from_ottla =
            pending.filter(|it| it.source_cluster_id.is_some_and(|id| !is_kafka_cluster(id)));
        let names: BTreeSet<&str> = from_ottla.map(|view| view.topic.as_str()).collect();
        if !names.is_empty() {
            Box::pin(check_groups(
                source.filter(|_| !options.force),
                target,
                &names,
                options,
                reporter,
            ))
            .await?;
        }
        if options.force {
            for view in views.iter().filter(|view| !has_failed_over(view)) {
                reporter.warn(&guards::describe_lag(view));
            }
            let pending = views.iter().filter(|view| !has_failed_over(view));
            let ages = pending.map(|view| view.offsets_lag_seconds.unwrap_or(f64::INFINITY));
            if let Some(age) = ages.reduce(f64::max) {
                reporter.warn(&describe_offsets_age(age));
            }
            warn_about_transactions(target, &views, reporter).await;
        }
        if let Err(error) = warn_about_queues(target, &views, options.force, reporter).await {
            let reason = format!("the jobs that may run again cannot be counted: {error}");
            options.enforce(LossKind::Offsets, Verdict::Unknown(reason), reporter)?;
        }
        if options.force {
            // Run this check last, because it pauses the mirror only for a few seconds.
            let pending = views.iter().filter(|view| !has_failed_over(view));
            let names =
                pending.filter(|it| it.source_cluster_id.is_some()).map(|it| it.topic.as_str());
            Box::pin(wholeness::check(
                target,
                &names.collect(),
                (&options.accepted, options.dry_run),
                reporter,
            ))
            .await?;
        }
        views.retain(|view| {
            view.source_cluster_id.is_some() && MirrorState::of(view) != MirrorState::Promoted
        });
        if !options.dry_run {
            let names: Result<Vec<TopicName>, _> =
                views.iter().map(|view| parse_topic_name(&view.topic)).collect();
            client.promote(&names?).await?;
            if let Some(source) = source.and_then(Source::ottla) {
                for view in &views {
                    // The promotion stands in any case, and the hold expires by itself.
                    if let Err(error) =
                        holds::release(source, target.cluster_id(), &view.topic).await
                    {
                        reporter.warn(&format!(
                            "the source still holds records for this mirror: {error}"
                        ));
                        break;
                    }
                }
            }
        }
        Ok(PromotionSummary { dry_run: options.dry_run, topics: views })
    }
}

/// Describes the effect of offsets that were copied `seconds` ago, which is infinite if unknown.
fn describe_offsets_age(seconds: f64) -> String {
    let age = if seconds.is_finite() {
        format!("their offsets were last copied {seconds:.1} s ago")
    } else {
        "the age of their offsets is unknown".to_owned()
    };
    format!(
        "groups may read records again: {age}; a group that was rewound in the source since then \
         would skip records"
    )
}

/// Warns about the effect on transactions of a promotion without checks.
async fn warn_about_transactions(
    target: &RemoteCluster,
    views: &[MirrorView],
    reporter: &dyn Reporter,
) {
    let topics = views.iter().filter(|view| !has_failed_over(view)).map(|it| it.topic.as_str());
    let topics: Vec<&str> = topics.collect();
    if topics.is_empty() {
        return;
    }
    let mut held = held_back::in_topics(target.client(), topics).await;
    held.retain(|partition| partition.is_unfinished_copy);
    if !held.is_empty() {
        let names: Vec<String> =
            held.iter().map(|it| format!("{}-{}", it.topic, it.partition)).collect();
        reporter.warn(&format!(
            "the promotion aborts the transactions that were copied only in part to {}",
            first_names(&names)
        ));
    }
}

/// Fails if a group is ahead of the source, unless the user has decided which side is right.
async fn check_groups(
    source: Option<&Source>,
    target: &RemoteCluster,
    names: &BTreeSet<&str>,
    options: &PromotionOptions,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    if let Some(source) = source {
        let decision = (options.later_offsets, options.dry_run);
        return diverged::reconcile(source, target, names, decision, reporter).await;
    }
    if options.later_offsets == LaterOffsets::Keep {
        return Ok(());
    }
    let rounds = wholeness::rounds(target, names, false).await?;
    let groups: Option<Vec<_>> = rounds.into_iter().map(|round| round.diverged_groups).collect();
    match groups.map(|groups| groups.concat()) {
        Some(groups) if groups.is_empty() => Ok(()),
        Some(groups) => Err(later_offsets_failure(groups)),
        // With `--force`, continue: without the source or a report of its mirror, the offsets
        // cannot be compared.
        None if options.force => Ok(()),
        None => {
            let message = "the mirror has not reported whether groups are ahead of the source";
            Err(Error::new(ErrorKind::Conflict, message)
                .hint("pass --from to compare them, or --later-offsets keep"))
        }
    }
}

/// Warns about the number of jobs that may run again after the promotion.
async fn warn_about_queues(
    target: &RemoteCluster,
    views: &[MirrorView],
    is_forced: bool,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let pending: Vec<&MirrorView> = views.iter().filter(|view| !has_failed_over(view)).collect();
    let names = pending.iter().map(|view| view.topic.as_str()).collect();
    for queue in queues_on(target, &names).await? {
        let name = &queue.name;
        if is_forced {
            let age = pending.iter().filter_map(|view| view.offsets_lag_seconds).reduce(f64::max);
            let age = age
                .map_or("at an unknown time".to_owned(), |seconds| format!("{seconds:.1} s ago"));
            let jobs = pluralize(queue.counts.backlog(), "job");
            reporter.warn(&format!("queue {name}: up to {jobs} may run again, because its progress was last copied {age}"));
            continue;
        }
        let statuses = queue_progress::statuses(target, name).await?;
        let interrupted: u64 = statuses.values().map(|status| status.interrupted).sum();
        if interrupted > 0 {
            let jobs = pluralize(interrupted, "job");
            reporter.warn(&format!("queue {name}: {jobs} that workers of the source had not finished will be delivered again"));
        }
    }
    Ok(())
}

/// Returns the number of jobs that the queues on `topics` have finished, which grows while their
/// workers run.
async fn finished_jobs(cluster: &RemoteCluster, topics: &BTreeSet<&str>) -> Result<u64, Error> {
    let queues = queues_on(cluster, topics).await?;
    Ok(queues.iter().map(|it| it.counts.acknowledged_total + it.counts.dead_total).sum())
}

/// Returns whether a topic is a copy from Kafka that was not promoted yet.
fn awaits_cutover(view: &MirrorView) -> bool {
    MirrorState::of(view) != MirrorState::Promoted
        && view.source_cluster_id.is_some_and(is_kafka_cluster)
}

fn has_failed_over(view: &MirrorView) -> bool {
    MirrorState::of(view).has_failed_over()
}

/// Waits until the running mirror has caught up and the source has received no records for
/// [`QUIET_PERIOD`].
async fn await_mirror(
    options: &PromotionOptions,
    source: Option<&Source>,
    target: &RemoteCluster,
    reporter: &dyn Reporter,
) -> Result<Vec<MirrorView>, Error> {
    let deadline = Instant::now() + QUIET_PERIOD + target.client().timeout();
    let mut previous = None;
    let mut changed_at = Instant::now();
    let mut changes = 0;
    let wait = reporter.wait("the mirror to catch up");
    loop {
        let polled_at = Instant::now();
        let views = status(target.client(), options.topics.as_ref()).await?;
        let pending: Vec<&MirrorView> =
            views.iter().filter(|view| !has_failed_over(view)).collect();
        if let Some(stopped) =
            pending.iter().find(|view| MirrorState::of(view) == MirrorState::Stopped)
        {
            let message = format!(
                "no mirror is running for topic {}, so it cannot be checked",
                stopped.topic
            );
            return Err(Error::new(ErrorKind::Conflict, message)
                .hint(format!("specify the source with --from; {FORCE_HINT}")));
        }
        let names = pending.iter().map(|view| view.topic.as_str()).collect();
        let current =
            Some((high_watermarks(target, &names).await?, finished_jobs(target, &names).await?));
        if current != previous {
            previous = current;
            changed_at = Instant::now();
            changes += 1;
        }
        // The mirror must have caught up with a poll of the source that started at least
        // `QUIET_PERIOD` after the copies last grew.
        let lag_max = polled_at.saturating_duration_since(changed_at + QUIET_PERIOD).as_secs_f64();
        let objection = |view| Some((view, guards::caught_up(view, lag_max).require_safe().err()?));
        let Some((behind, reason)) = pending.into_iter().find_map(objection) else {
            return Ok(views);
        };
        wait.set_cause(&behind.error.clone().unwrap_or_else(|| {
            format!(
                "the source must receive no records for {} s, and all earlier ones must be copied",
                QUIET_PERIOD.as_secs()
            )
        }));
        if Instant::now() >= deadline {
            return Err(match &behind.error {
                Some(error) => {
                    Error::new(ErrorKind::Conflict, format!("topic {}: {error}", behind.topic))
                        .hint(FORCE_HINT)
                }
                None if changes > 1 && changed_at.elapsed() < 2 * QUIET_PERIOD => {
                    source_active_failure()
                }
                None => Box::pin(lag_failure(source, target, &behind.topic, reason)).await,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Explains why the copy of `topic` has not caught up with an idle source. `reason` describes its
/// lag.
async fn lag_failure(
    source: Option<&Source>,
    target: &RemoteCluster,
    topic: &str,
    reason: String,
) -> Error {
    // Prefer the source: the copy is held at the same offset, but only the source knows the
    // transactional id.
    let cluster = source.and_then(Source::ottla).unwrap_or(target);
    let held = held_back::in_topics(cluster.client(), [topic]).await;
    let Some(first) = held.first() else {
        return Error::new(ErrorKind::Conflict, reason).hint(format!(
            "check the source for open transactions, which hold a mirror back; {FORCE_HINT}"
        ));
    };
    let id = first.transactional_id.as_deref();
    open_transaction_failure(topic, first.partition, first.last_stable_offset, id)
}

fn open_transaction_failure(topic: &str, partition: u32, offset: u64, id: Option<&str>) -> Error {
    let id = id.map_or_default(|id| format!(" (transactional id {id:?})"));
    let message =
        format!("{topic}-{partition} has an open transaction at offset {offset} in the source{id}");
    Error::new(ErrorKind::Conflict, message)
        .hint("wait until it ends, or end it with `ottla transaction abort` in the source")
}

/// Fails if a transaction is open in the source. The copies would lack it, and all records that
/// follow its first one.
async fn check_stable(source: &RemoteCluster, topics: &HighWatermarks) -> Result<(), Error> {
    let partitions = topics
        .iter()
        .flat_map(|(name, ends)| (0..).take(ends.len()).map(move |number| (name, number)));
    let checks = stream::iter(partitions).map(|(name, number)| async move {
        let history = source.history(&parse_topic_name(name)?, PartitionId(number), false).await?;
        let offset = history.last_stable_offset;
        if offset >= history.ends.high_watermark {
            return Ok(());
        }
        let held =
            held_back::in_partitions(source.client(), [(name.as_str(), number)].into()).await;
        let id = held.first().and_then(|held| held.transactional_id.as_deref());
        Err(open_transaction_failure(name, number, offset, id))
    });
    checks.in_order(CONCURRENT_REQUESTS_MAX).try_collect().await
}

async fn high_watermarks(
    cluster: &RemoteCluster,
    names: &BTreeSet<&str>,
) -> Result<HighWatermarks, Error> {
    let topics = cluster.inventory().await?.topics.into_iter();
    let selected = topics.filter(|topic| names.contains(topic.name.as_str()));
    let ends = selected.map(|topic| {
        (topic.name, topic.partitions.iter().map(|ends| ends.map(|it| it.high_watermark)).collect())
    });
    Ok(ends.collect())
}

fn source_active_failure() -> Error {
    Error::new(
        ErrorKind::Conflict,
        "the source is still receiving records or finishing jobs, which would be missing from the copies",
    )
    .hint("stop its producers and workers first")
}
