//! A single pass over the records that the source has when the mirror starts, and its dry run.

use super::engine::Mirror;
use super::offsets::{cuts, describe_waiting, start_offsets};
use super::progress::Totals;
use super::queues::{CopiedTopics, copy_queues, plan_queues};
use super::sync::{copied_ends, pending_commits, plan_cluster_state, sync_offsets};
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::cluster_state::ClusterWideState;
use crate::transfer::cut;
use crate::transfer::log::{Log, RemoteLog, await_stable};
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::partition::PartitionCopy;
use crate::transfer::plan::TopicPlan;
use crate::transfer::queues::ClusterQueues;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, is_deleted};
use crate::transfer::source::{SourceTopic, with_topic_name};
use futures::future::join_all;
use futures::{StreamExt, stream};
use protocol::api::{ImportMode, InventoryTopic, PartitionEnds};
use serde::Serialize;
use server_core::registry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// The maximum number of topics that are copied concurrently.
const CONCURRENT_TOPICS_MAX: usize = 64;
/// The maximum number of failures that the final error lists.
const FAILURES_MAX: usize = 20;
/// The refresh interval of the progress display.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The result of a dry run.
#[derive(Debug, Serialize)]
pub struct MirrorDryRun {
    dry_run: bool,
    /// The number of topics that can be mirrored.
    pub topics: usize,
}

/// Copies the source up to its current high watermarks, or up to a transaction that stays open. A topic that fails does
/// not stop the others.
pub(super) async fn catch_up(mirror: &Mirror<'_>) -> Result<Totals, Error> {
    // Read the committed offsets before the high watermarks, so that no group's offset is past the end of a copy.
    let start = Instant::now();
    let committed = offsets::read(mirror.source).await?;
    let topics = mirror.initial_poll().await?.topics;
    let target = mirror.poll_target(start).await?;
    let (state_plan, _) = plan_cluster_state(mirror, &target, &ClusterWideState::default()).await?;
    mirror.reporter.plan(&state_plan.lines)?;
    state_plan.apply(mirror.session.target()).await?;
    if committed.hidden_groups > 0 {
        let groups = pluralize(committed.hidden_groups, "consumer group");
        mirror.reporter.warn(&format!("skipped {groups}: this user lacks the describe permission"));
    }

    let display = mirror.reporter.progress("copying");
    let show_progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            display.set_message(mirror.progress().totals().summary());
        }
    };
    let mut failures: Vec<Error> = tokio::select! {
        failures = Box::pin(copy_topics(mirror, &topics, start)) => failures,
        never = show_progress => never,
    };
    drop(display);

    failures.extend(Box::pin(copy_offsets(mirror, committed, &topics)).await.err());
    failures.extend(Box::pin(copy_queues(mirror)).await.unwrap_or_else(|failure| vec![failure]));
    mirror.progress().offsets_synced = start;
    combine_failures(failures)?;
    Ok(mirror.progress().totals())
}

/// Copies the topics, and returns the failures. The registry comes first, and again whenever a page of another topic
/// may name a schema that was registered since.
async fn copy_topics(mirror: &Mirror<'_>, topics: &[InventoryTopic], start: Instant) -> Vec<Error> {
    let mut failures = Vec::new();
    if let Some(registry) = topics.iter().find(|topic| topic.name == registry::TOPIC) {
        failures.extend(copy_topic(mirror, registry, start).await.err());
    }
    let (done, mut is_done) = oneshot::channel::<()>();
    let copy_others = async {
        let others = topics.iter().filter(|topic| topic.name != registry::TOPIC);
        let copies = stream::iter(others).map(|topic| copy_topic(mirror, topic, start));
        let results: Vec<_> = copies.buffer_unordered(CONCURRENT_TOPICS_MAX).collect().await;
        drop(done);
        results
    };
    let follow_registry = async {
        loop {
            tokio::select! {
                biased;
                _ = &mut is_done => return Ok(()),
                () = mirror.schemas.wanted.notified() => {}
            }
            let topics = mirror.source.inventory().await?.topics;
            if let Some(registry) = topics.iter().find(|topic| topic.name == registry::TOPIC) {
                copy_topic(mirror, registry, Instant::now()).await?;
            }
        }
    };
    let (results, followed) = tokio::join!(Box::pin(copy_others), Box::pin(follow_registry));
    failures.extend(results.into_iter().chain([followed]).filter_map(Result::err));
    failures
}

/// Reports what the copies lack, and commits the group offsets that are safe for them.
async fn copy_offsets(
    mirror: &Mirror<'_>,
    mut committed: Offsets,
    topics: &[InventoryTopic],
) -> Result<(), Error> {
    let copies = copied_ends(mirror);
    let (healthy, failed): (Vec<_>, Vec<_>) =
        topics.iter().cloned().partition(|topic| copies.contains_key(&topic.id));
    let mut report = cut::check(mirror.source, &cuts(mirror, &healthy)).await?;
    for warning in report.left_out.iter().chain(&report.caveats) {
        mirror.reporter.warn(warning);
    }
    if committed.rows.is_empty() {
        return Ok(());
    }
    for cut in cuts(mirror, &failed) {
        // The failure of the topic is reported already. If it cannot be checked either, it may lack output.
        if cut.lacks_output().await.unwrap_or(true) {
            report.lacking_output.push(cut);
        }
    }
    let mut target = offsets::read(mirror.session.target()).await?;
    if !report.lacking_output.is_empty() {
        if !pending_commits(committed.clone(), &target, &copies).is_empty() {
            let names: Vec<_> = report.lacking_output.iter().map(|it| it.source.name()).collect();
            mirror.reporter.warn(&describe_waiting(&names));
        }
        committed = start_offsets(committed, topics, &target, &copies);
    }
    sync_offsets(mirror, committed, &mut target).await
}

fn combine_failures(failures: Vec<Error>) -> Result<(), Error> {
    let unlisted = failures.len().saturating_sub(FAILURES_MAX);
    let Some(mut combined) = failures.into_iter().take(FAILURES_MAX).reduce(Error::and) else {
        return Ok(());
    };
    if unlisted > 0 {
        combined.message =
            format!("{}\nand {}", combined.message, pluralize(unlisted, "more failure"));
    }
    Err(combined)
}

async fn copy_topic(
    mirror: &Mirror<'_>,
    topic: &InventoryTopic,
    start: Instant,
) -> Result<(), Error> {
    let mut result = try_copy_topic(mirror, topic, start).await;
    if result.as_ref().is_err_and(|failure| failure.kind == ErrorKind::Conflict) {
        // The view of the target may be stale, so retry once with a fresh one. A real conflict fails again.
        result = try_copy_topic(mirror, topic, Instant::now()).await;
    }
    let Err(failure) = result else { return Ok(()) };
    if is_deleted(&failure) && is_deleted_in_source(mirror, topic).await {
        mirror.progress().topics.remove(&topic.name);
        mirror.reporter.note(&format!("topic {} was deleted in the source", topic.name));
        return Ok(());
    }
    let mut progress = mirror.progress();
    let topic_progress = progress.topic(&topic.name);
    topic_progress.ids = None;
    topic_progress.errors.insert(None, failure.message.clone());
    Err(with_topic_name(&topic.name, failure))
}

/// Returns whether the source no longer has a topic.
async fn is_deleted_in_source(mirror: &Mirror<'_>, topic: &InventoryTopic) -> bool {
    let Ok(name) = client::TopicName::new(&topic.name) else { return false };
    match mirror.source.client().describe(&name).await {
        Ok(view) => view.id != topic.id,
        Err(error) => is_deleted(&error.into()),
    }
}

async fn try_copy_topic(
    mirror: &Mirror<'_>,
    topic: &InventoryTopic,
    since: Instant,
) -> Result<(), Error> {
    let topic = SourceTopic::from_inventory(mirror.source.cluster_id(), topic.clone())?;
    let logs = RemoteLog::all(mirror.source, &topic);
    let target = mirror.poll_target(since).await?;
    let plan = mirror.plan(topic, &logs, &target, &mirror.options.session.adopt).await?;
    let copies = mirror.start_copies(&plan, &logs).await?;
    mirror.reporter.plan(&plan.lines)?;
    let partitions = copies.into_iter().zip(&plan.source.partitions);
    let results =
        join_all(partitions.map(|(copy, ends)| copy_partition(mirror, copy, *ends, since))).await;
    results.into_iter().collect()
}

async fn copy_partition(
    mirror: &Mirror<'_>,
    mut copy: PartitionCopy<'_, RemoteLog<'_>>,
    ends: Option<PartitionEnds>,
    since: Instant,
) -> Result<(), Error> {
    let ends = match ends {
        Some(ends) => ends,
        None => copy.source().history().await?.ends,
    };
    let mut target_end = ends.high_watermark;
    // A transaction that began below the end is copied up to its marker.
    while copy.is_behind(ends.log_start_offset..target_end) || copy.stable_end() < target_end {
        let outcome = mirror.step(&mut copy, false).await?;
        target_end = target_end.max(outcome.compacted_below);
        if outcome.is_at_head && copy.stable_end() < target_end {
            let history = await_stable(copy.source(), outcome.source_end + 1, since).await?;
            if history.last_stable_offset <= outcome.source_end {
                break;
            }
        }
    }
    Ok(())
}

/// Runs the same checks as a real mirror, and reports the changes that it would make.
pub(super) async fn dry_run(mirror: &Mirror<'_>) -> Result<MirrorDryRun, Error> {
    let start = Instant::now();
    let committed = offsets::read(mirror.source).await?;
    let topics = mirror.initial_poll().await?.topics;
    let target = mirror.poll_target(start).await?;
    mirror
        .reporter
        .plan(&plan_cluster_state(mirror, &target, &ClusterWideState::default()).await?.0.lines)?;
    let plans = stream::iter(topics).map(|topic| async {
        let topic = SourceTopic::from_inventory(mirror.source.cluster_id(), topic)?;
        let logs = RemoteLog::all(mirror.source, &topic);
        let plan = mirror.plan(topic, &logs, &target, &mirror.options.session.adopt).await?;
        mirror
            .session
            .validate(&plan)
            .await
            .map_err(|it| with_topic_name(plan.source.name.as_str(), it))?;
        Ok(plan)
    });
    let plans: Vec<Result<TopicPlan, Error>> =
        plans.buffered(CONCURRENT_REQUESTS_MAX).collect().await;
    let mut copies = BTreeMap::new();
    let mut failures = Vec::new();
    let mut ends_by_name = CopiedTopics::new();
    for plan in plans {
        let plan = match plan {
            Ok(plan) => plan,
            Err(failure) => {
                failures.extend(Some(failure).filter(|failure| !is_deleted(failure)));
                continue;
            }
        };
        mirror.reporter.plan(&[plan.lines.clone(), plan.record_lines()].concat())?;
        let ends =
            plan.source.partitions.iter().map(|it| it.map_or(u64::MAX, |it| it.high_watermark));
        ends_by_name.insert(plan.source.name.to_string(), (plan.source.id, ends.clone().collect()));
        // A topic that does not exist in the target yet has no id there. Use the source's id, under which the target
        // has no committed offsets either.
        copies.insert(
            plan.source.id,
            (plan.existing.map_or(plan.source.id, |(id, _)| id), ends.collect()),
        );
    }
    let commits =
        pending_commits(committed, &offsets::read(mirror.session.target()).await?, &copies);
    let rejected = offsets::commit(mirror.session.target(), &commits, ImportMode::Validate).await?;
    failures.extend(offsets::check_rejected(&rejected).err());
    let groups: BTreeSet<&String> = commits.keys().map(|(group, ..)| group).collect();
    if !groups.is_empty() {
        mirror
            .reporter
            .plan(&[format!("~ the offsets of {}", pluralize(groups.len(), "group"))])?;
    }
    let queues = ClusterQueues::read(mirror.source).await?;
    let queues = plan_queues(mirror, queues, &target, ends_by_name).await?;
    mirror.reporter.plan(&queues.lines())?;
    failures.extend(queues.conflicts);
    combine_failures(failures)?;
    Ok(MirrorDryRun { dry_run: true, topics: copies.len() })
}
