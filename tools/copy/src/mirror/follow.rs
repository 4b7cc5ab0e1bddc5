//! The tasks of a running mirror.
//!
//! One task polls the source and publishes the results to one task per topic. A topic's task plans
//! the topic, and then runs one task per partition until the topic fails or its id, partition count
//! or settings change. Group offsets, queues and cluster-wide state have their own tasks. Each task
//! retries indefinitely, and does not stop the others.

use super::backlog::follow_backlogs;
use super::display::show_progress;
use super::engine::{Mirror, TargetView};
use super::hidden::Hidden;
use super::holds;
use super::losses::Account;
use super::offsets::OffsetFollower;
use super::queues::QueueFollower;
use super::rounds;
use super::source::SourceLog;
use super::sync::plan_cluster_state;
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::cluster_state::ClusterWideState;
use crate::transfer::log::{ClusterLog, Log};
use crate::transfer::moment::Moment;
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::partition::{CopyStepOutcome, PartitionCopy};
use crate::transfer::plan::{TopicPlan, copy_changes, is_promoted};
use crate::transfer::remote::is_deleted;
use client::Backoff;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use protocol::api::{CopyState, InventoryTopic, RoundState};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The minimum delay between polls of the source. It accounts for most of the lag of a mirror that
/// keeps up.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum delay between syncs of group offsets.
const OFFSET_SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// The number of attempts to take a moment, after which its failure is reported.
const MOMENT_ATTEMPTS_MAX: u32 = 3;
/// The factor by which `SOURCE_POLL_INTERVAL` and `OFFSET_SYNC_INTERVAL` are longer for Kafka,
/// where a round takes requests to every broker or for every group.
const KAFKA_INTERVAL_FACTOR: u32 = 4;
/// The minimum delay between syncs of queues.
const QUEUE_SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum delay between polls of the target, each of which also syncs the cluster-wide state.
const TARGET_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often the target's group offsets are read again, in case some have expired or were deleted.
const TARGET_OFFSETS_TTL: Duration = Duration::from_mins(1);
/// The interval at which the brokers of both clusters are rediscovered.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// The initial and maximum backoff before a failed topic is planned again.
const REPLAN_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// The newest state of a source topic; `None` once it is deleted.
type SourceTopicWatch = watch::Receiver<Option<InventoryTopic>>;

/// The sending sides of [`SourceTopicWatch`], by topic.
type SourceTopicSenders = BTreeMap<String, watch::Sender<Option<InventoryTopic>>>;

/// Mirrors until all topics are promoted.
pub(super) async fn run(mirror: &Mirror<'_>) -> Result<(), Error> {
    // Errors at startup are fatal, because they usually mean wrong arguments. Later errors are
    // reported and retried.
    let topics = mirror.initial_poll().await?.topics;
    let target = mirror.poll_target(Instant::now()).await?;
    Box::pin(check_promoted(mirror, &topics, &target)).await?;
    plan_cluster_state(mirror, &target, &ClusterWideState::default()).await?;
    mirror.rounds.hold_markers(has_rounds(mirror));
    tokio::select! {
        () = follow_topics(mirror, topics) => {}
        never = follow_offsets(mirror) => match never {},
        never = Box::pin(follow_queues(mirror)) => match never {},
        never = Box::pin(follow_backlogs(mirror)) => match never {},
        never = Box::pin(holds::keep_renewing(mirror)) => match never {},
        never = follow_target(mirror) => match never {},
        never = show_progress(mirror, "mirroring") => match never {},
        never = discover_brokers(mirror) => match never {},
    }
    mirror.reporter.note("all topics are promoted; stopping the mirror");
    Ok(())
}

/// Fails if the mirror would end at once although the source has new records, as in a second
/// failover without `--adopt`.
async fn check_promoted(
    mirror: &Mirror<'_>,
    topics: &[InventoryTopic],
    target: &TargetView,
) -> Result<(), Error> {
    let is_left_alone = |topic: &InventoryTopic| {
        target.topics.get(&topic.name).is_some_and(is_promoted)
            && !mirror.options.session.adopt.iter().any(|name| name.as_str() == topic.name)
    };
    if !topics.iter().all(is_left_alone) {
        return Ok(());
    }
    let mut account = Account::new(mirror.source, mirror.session.target());
    account.check_promoted(&topics.iter().map(|topic| topic.name.as_str()).collect()).await?;
    account.settle(mirror.reporter)
}

fn has_rounds(mirror: &Mirror<'_>) -> bool {
    mirror.source.ottla().is_some()
}

/// Takes the moment of the next round, unless the source has none.
async fn take_moment(mirror: &Mirror<'_>) -> Result<Option<Moment>, Error> {
    let Some(cluster) = mirror.source.ottla() else {
        return Ok(None);
    };
    mirror.rounds.hold_markers(true);
    let mut attempts = 0;
    loop {
        attempts += 1;
        match Moment::take(cluster).await {
            Ok(mut moment) => {
                moment.offsets.rows.retain(|(group, ..), _| mirror.source.has_group(group));
                return Ok(Some(moment));
            }
            // The source is itself a copy that has no moments.
            Err(failure) if failure.kind == ErrorKind::Conflict => {
                rounds::report(mirror, |round| round.state = RoundState::Unknown).await?;
                mirror.rounds.hold_markers(false);
                return Ok(None);
            }
            Err(_) if attempts < MOMENT_ATTEMPTS_MAX => sleep(SOURCE_POLL_INTERVAL).await,
            Err(failure) => {
                // A new controller of the target must still learn that the copies are whole.
                drop(rounds::report(mirror, |_| {}).await);
                return Err(failure);
            }
        }
    }
}

fn source_interval(mirror: &Mirror<'_>, interval: Duration) -> Duration {
    if mirror.source.kafka().is_some() { KAFKA_INTERVAL_FACTOR * interval } else { interval }
}

/// Sleeps for twice the time since `start`, but at least for `min_delay`, so that polling leaves
/// most of a slow link's bandwidth for records.
async fn pace(start: Instant, min_delay: Duration) {
    sleep(min_delay.max(2 * start.elapsed())).await;
}

/// Records the result of one iteration of a task. Reports a new error, or a note when the task
/// recovers.
fn report<T>(mirror: &Mirror<'_>, task: &'static str, result: Result<T, Error>) -> Option<T> {
    match result {
        Ok(value) => {
            if mirror.progress().errors.remove(task).is_some() {
                mirror.reporter.note(&format!("{task}: recovered"));
            }
            Some(value)
        }
        Err(failure) => {
            let message = format!("{task}: {}", failure.message);
            if mirror.progress().errors.insert(task, message.clone()).as_ref() != Some(&message) {
                mirror.reporter.warn(&message);
            }
            None
        }
    }
}

/// Records the error of a topic or partition, and reports it unless it repeats the previous one.
fn report_topic(mirror: &Mirror<'_>, name: &str, partition: Option<usize>, failure: &Error) {
    let previous = mirror.progress().topic(name).errors.insert(partition, failure.message.clone());
    if previous.as_ref() != Some(&failure.message) {
        let hint = failure.hint.as_ref().filter(|_| failure.kind == ErrorKind::Conflict);
        let hint = hint.map_or_default(|hint| format!(" ({hint})"));
        mirror
            .reporter
            .warn(&format!("topic {name} is not being copied: {}{hint}", failure.message));
    }
}

/// Polls the source and runs the task of each topic. Returns when all topics are promoted.
async fn follow_topics(mirror: &Mirror<'_>, first: Vec<InventoryTopic>) {
    let mut senders = SourceTopicSenders::new();
    let mut tasks = FuturesUnordered::new();
    let later = stream::unfold(Instant::now(), async |start| {
        pace(start, source_interval(mirror, SOURCE_POLL_INTERVAL)).await;
        let start = Instant::now();
        let polled = report(mirror, "the source", mirror.poll_source().await);
        if let Some(view) = &polled {
            report(mirror, "topics and queues", mirror.check_hidden(Hidden::in_view(view)));
        }
        Some((polled.map(|inventory| inventory.topics), start))
    });
    let mut polls = Box::pin(stream::iter([Some(first)]).chain(later));
    loop {
        tokio::select! {
            Some(topics) = polls.next() => {
                for (name, observed) in topics.map_or_default(|it| publish(&mut senders, it)) {
                    tasks.push(Box::pin(follow_topic(mirror, name, observed)));
                }
            }
            Some(name) = tasks.next() => {
                senders.remove(&name);
                mirror.progress().topics.remove(&name);
            }
        }
        let progress = mirror.progress();
        if !progress.topics.is_empty() && progress.topics.values().all(|topic| topic.is_promoted) {
            return;
        }
    }
}

/// Sends the result of a source poll to each topic's task. Returns the topics that have no task
/// yet.
fn publish(
    senders: &mut SourceTopicSenders,
    topics: Vec<InventoryTopic>,
) -> Vec<(String, SourceTopicWatch)> {
    let mut polled: BTreeMap<_, _> =
        topics.into_iter().map(|it| (it.name.clone(), it)).collect_map();
    for (name, sender) in senders.iter() {
        let topic = polled.remove(name);
        sender.send_if_modified(|current| std::mem::replace(current, topic) != *current);
    }
    let new_topics = polled.into_iter().map(|(name, topic)| {
        let (sender, observed) = watch::channel(Some(topic));
        senders.insert(name.clone(), sender);
        (name, observed)
    });
    new_topics.collect()
}

/// Copies one topic. Returns its name once the source has deleted it and no copy is left to report
/// on.
async fn follow_topic(mirror: &Mirror<'_>, name: String, mut observed: SourceTopicWatch) -> String {
    // `--adopt` applies only to the first claim, so that it cannot undo a later promotion.
    let mut adopt: Vec<_> =
        mirror.options.session.adopt.iter().filter(|it| it.as_str() == name).cloned().collect();
    let mut backoff = REPLAN_BACKOFF.0;
    let mut printed = Vec::new();
    let mut has_copied = false;
    loop {
        let start = Instant::now();
        let result = async {
            let target = mirror.poll_target(start).await?;
            let existing = target.topics.get(&name);
            mirror.progress().topic(&name).is_promoted =
                existing.is_some_and(is_promoted) && adopt.is_empty();
            let Some(topic) = observed.borrow_and_update().clone() else {
                let is_kept = has_copied && existing.is_some_and(|topic| !is_promoted(topic));
                let deleted = Error::new(
                    ErrorKind::Conflict,
                    "it was deleted in the source, or is hidden from this user; the copy is kept",
                );
                return if is_kept { Err(deleted) } else { Ok(false) };
            };
            let (topic, logs) = mirror.source.open(topic)?;
            let plan = mirror.plan(topic, &logs, &target, &adopt).await?;
            let copies = mirror.start_copies(&plan, &logs).await?;
            adopt = Vec::new();
            has_copied = true;
            // Do not repeat the warnings of the previous plan.
            let is_new = |line: &&String| !line.starts_with('!') || !printed.contains(*line);
            drop(
                mirror
                    .reporter
                    .plan(&plan.lines.iter().filter(is_new).cloned().collect::<Vec<_>>()),
            );
            printed.clone_from(&plan.lines);
            copy_until_changed(mirror, &plan, copies, &observed).await.map(|()| true)
        };
        let failure = match result.await {
            Ok(true) => continue,
            Ok(false) => return name,
            Err(failure) => failure,
        };
        let was_copying = mirror.progress().topic(&name).ids.take().is_some();
        backoff = if was_copying && start.elapsed() > backoff {
            REPLAN_BACKOFF.0
        } else {
            REPLAN_BACKOFF.1.min(2 * backoff)
        };
        // A deletion or promotion first surfaces as a less specific copy error. The next plan
        // reports the real cause, so report this error only if it persists.
        let is_explained_later =
            is_deleted(&failure) || (was_copying && failure.kind == ErrorKind::Conflict);
        if !is_explained_later || backoff > TARGET_POLL_INTERVAL {
            report_topic(mirror, &name, None, &failure);
        }
        let previous = observed.borrow().clone();
        drop(
            timeout(
                backoff,
                observed.wait_for(|current| !has_same_shape(previous.as_ref(), current.as_ref())),
            )
            .await,
        );
    }
}

fn has_same_shape(left: Option<&InventoryTopic>, right: Option<&InventoryTopic>) -> bool {
    let [left, right] = [left, right]
        .map(|topic| topic.map(|topic| (topic.id, topic.partitions.len(), &topic.config)));
    left == right
}

/// Copies all partitions until one fails with a non-transient error, or the topic changes in either
/// cluster.
async fn copy_until_changed(
    mirror: &Mirror<'_>,
    plan: &TopicPlan,
    copies: Vec<PartitionCopy<'_, SourceLog<'_>>>,
    observed: &SourceTopicWatch,
) -> Result<(), Error> {
    let source = &plan.source;
    let applied_at = Instant::now();
    let partitions = copies.into_iter().enumerate();
    let mut partitions: FuturesUnordered<_> = partitions
        .map(|(number, copy)| follow_partition(mirror, number, copy, observed.clone()))
        .collect();
    let is_reshaped = |topic: &Option<InventoryTopic>| {
        topic.as_ref().is_none_or(|polled| {
            (polled.id, polled.partitions.len(), polled.config.as_ref())
                != (source.id, source.partitions.len(), Some(&source.config))
        })
    };
    let ids = mirror.progress().topic(source.name.as_str()).ids;
    let has_drifted = |view: &TargetView| {
        view.topics.get(source.name.as_str()).is_none_or(|topic| {
            Some((source.id, topic.id)) != ids
                || topic.origin.as_ref().is_some_and(|origin| origin.state != CopyState::Claimed)
                || topic
                    .config
                    .iter()
                    .any(|config| !copy_changes(config, &plan.shape.config).is_empty())
        })
    };
    let mut observed = observed.clone();
    let mut target = mirror.target.subscribe();
    tokio::select! {
        Some(failure) = partitions.next() => Err(failure),
        _ = observed.wait_for(is_reshaped) => Ok(()),
        _ = target.wait_for(|view| view.as_ref().is_some_and(|it| it.polled_at > applied_at && has_drifted(it))) => Ok(()),
    }
}

/// Copies a partition whenever the source has new records. Returns only on a non-transient error.
async fn follow_partition(
    mirror: &Mirror<'_>,
    number: usize,
    mut copy: PartitionCopy<'_, SourceLog<'_>>,
    mut observed: SourceTopicWatch,
) -> Error {
    let mut backoff: Option<Backoff> = None;
    loop {
        let needs_step = |topic: &Option<InventoryTopic>| {
            let ends = topic.as_ref().and_then(|topic| *topic.partitions.get(number)?);
            ends.is_some_and(|ends| {
                copy.is_behind(ends.log_start_offset..ends.high_watermark)
                    || !copy.is_checked_in_epoch(ends.leader_epoch)
                    || (ends.high_watermark < copy.end() && !copy.source().reports_replacement())
            })
        };
        if observed.wait_for(needs_step).await.is_err() {
            return Error::new(ErrorKind::Interrupted, "");
        }
        let previous_end = copy.end();
        let topic = copy.source().topic_partition().0.as_str();
        let is_failing =
            || mirror.progress().topics.get(topic).is_some_and(|it| !it.errors.is_empty());
        let was_failing = backoff.is_some() && is_failing();
        let result = mirror.step(&mut copy, backoff.is_some()).await;
        if was_failing && !is_failing() {
            mirror.reporter.note(&format!("topic {topic}: recovered"));
        }
        match result {
            Ok(CopyStepOutcome { held_marker: Some(_), .. }) => {
                backoff = None;
                mirror.rounds.await_release(copy.source().place, copy.end()).await;
            }
            Ok(_) if copy.end() > previous_end => backoff = None,
            // No records were copied, so the last poll of the source may be stale. Avoid a busy
            // loop.
            Ok(_) => sleep(source_interval(mirror, SOURCE_POLL_INTERVAL)).await,
            Err(failure) if failure.kind == ErrorKind::Unavailable => {
                // Report only repeated failures, because a leader election normally completes
                // before the second attempt.
                if backoff.is_some() {
                    report_topic(mirror, topic, Some(number), &failure);
                }
                sleep(backoff.get_or_insert_default().next(None)).await;
            }
            Err(failure) => return failure,
        }
    }
}

async fn follow_offsets(mirror: &Mirror<'_>) -> ! {
    let mut target: Option<(Instant, Offsets)> = None;
    let mut hidden: u64 = 0;
    let mut follower = OffsetFollower::default();
    loop {
        let start = Instant::now();
        let round = async {
            let moment = take_moment(mirror).await?;
            let source = match &moment {
                Some(moment) => moment.offsets.clone(),
                None => mirror.source.offsets().await?,
            };
            if std::mem::replace(&mut hidden, source.hidden_groups) == 0 && hidden > 0 {
                let groups = pluralize(hidden, "consumer group");
                mirror
                    .reporter
                    .warn(&format!("skipped {groups}: this user lacks the describe permission"));
            }
            let groups = Hidden { groups: hidden, ..Hidden::default() };
            report(mirror, "groups", mirror.check_hidden(groups));
            let (_, committed) =
                match target.take().filter(|(read_at, _)| read_at.elapsed() < TARGET_OFFSETS_TTL) {
                    Some(cached) => target.insert(cached),
                    None => target.insert((start, offsets::read(mirror.session.target()).await?)),
                };
            match moment {
                Some(moment) => follower.sync_moment(mirror, moment, start, committed).await,
                None => follower.sync(mirror, source, start, committed).await,
            }
        };
        report(mirror, "group offsets", Box::pin(round).await);
        if has_rounds(mirror) {
            // Count the interval from the round's start, because held transactions wait for the
            // next round and a long round must not delay them further.
            tokio::time::sleep_until(start + OFFSET_SYNC_INTERVAL).await;
        } else {
            pace(start, source_interval(mirror, OFFSET_SYNC_INTERVAL)).await;
        }
    }
}

async fn follow_queues(mirror: &Mirror<'_>) -> ! {
    let mut follower = QueueFollower::default();
    let mut start = Instant::now();
    mirror.progress().queues_synced = Some(start);
    loop {
        // The first pause lets the tasks of the topics create their copies.
        pace(start, QUEUE_SYNC_INTERVAL).await;
        start = Instant::now();
        report(mirror, "queues", follower.sync(mirror).await);
    }
}

/// Polls the target for external changes, and syncs the cluster-wide state selected by `--include`.
async fn follow_target(mirror: &Mirror<'_>) -> ! {
    let mut previous = ClusterWideState::default();
    let mut printed = Vec::new();
    loop {
        let start = Instant::now();
        let round = async {
            let target = mirror.poll_target(start).await?;
            // After a failover, the target's users and ACLs no longer follow the source.
            let mut selected =
                target.topics.values().filter(|it| (mirror.options.is_selected)(&it.name));
            if mirror.options.include.is_empty() || selected.any(is_promoted) {
                return Ok(());
            }
            let (plan, source) = plan_cluster_state(mirror, &target, &previous).await?;
            let cluster = mirror.session.target();
            let applied = plan.apply_settings(cluster, mirror.source.may_lose_offsets()).await;
            // A refused setting must not hold back the revocation of a user or an ACL.
            plan.apply_access(cluster).await?;
            if let Err(error) = applied {
                let settings = std::mem::take(&mut previous.settings);
                previous = ClusterWideState { settings, ..source };
                return Err(error);
            }
            if plan.lines.iter().any(|line| !line.starts_with('!') || !printed.contains(line)) {
                drop(mirror.reporter.plan(&plan.lines));
            }
            previous = source;
            printed = plan.lines;
            Ok(())
        };
        report(mirror, "the target", round.await);
        pace(start, TARGET_POLL_INTERVAL).await;
    }
}

/// Discovers brokers that have joined either cluster. Every poll of a Kafka source does so by
/// itself.
async fn discover_brokers(mirror: &Mirror<'_>) -> ! {
    loop {
        sleep(DISCOVERY_INTERVAL).await;
        let clusters = mirror.source.ottla().into_iter().chain([mirror.session.target()]);
        drop(join_all(clusters.map(|it| it.client().discover())).await);
    }
}
