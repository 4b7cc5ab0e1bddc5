//! A single pass over the records that the source has when the mirror starts.

use super::display::show_progress;
use super::diverged;
use super::engine::Mirror;
use super::failures::combine_failures;
use super::hidden::Hidden;
use super::holds;
use super::offsets::{cuts, describe_waiting, start_offsets};
use super::progress::Totals;
use super::queues::copy_queues;
use super::rounds;
use super::source::SourceLog;
use super::sync::{copied_ends, pending_commits, plan_cluster_state, sync_offsets};
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::cluster_state::ClusterWideState;
use crate::transfer::cut;
use crate::transfer::log::{Log, await_stable};
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::partition::PartitionCopy;
use crate::transfer::remote::is_deleted;
use crate::transfer::source::with_topic_name;
use futures::future::join_all;
use futures::{StreamExt, stream};
use protocol::api::{DIVERGED_GROUPS_MAX, InventoryTopic, PartitionEnds};
use server_core::registry;
use std::collections::BTreeSet;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The maximum number of topics that are copied concurrently.
const CONCURRENT_TOPICS_MAX: usize = 64;

/// Copies the source up to its current high watermarks, or up to a transaction that stays open. A
/// topic that fails does not stop the others.
pub(super) async fn catch_up(mirror: &Mirror<'_>) -> Result<Totals, Error> {
    // Read the committed offsets before the high watermarks, so that no group's offset is past the
    // end of a copy.
    let start = Instant::now();
    let committed = mirror.source.offsets().await?;
    let view = mirror.initial_poll().await?;
    let hidden = Hidden::of(&view, &committed);
    let topics = view.topics;
    let target = mirror.poll_target(start).await?;
    let (state_plan, _) = plan_cluster_state(mirror, &target, &ClusterWideState::default()).await?;
    mirror.reporter.plan(&state_plan.lines)?;
    state_plan.apply_settings(mirror.session.target(), mirror.source.may_lose_offsets()).await?;
    state_plan.apply_access(mirror.session.target()).await?;
    if committed.hidden_groups > 0 {
        let groups = pluralize(committed.hidden_groups, "consumer group");
        mirror.reporter.warn(&format!("skipped {groups}: this user lacks the describe permission"));
    }

    let mut failures: Vec<Error> = tokio::select! {
        failures = Box::pin(copy_topics(mirror, &topics, start)) => failures,
        never = show_progress(mirror, "copying") => match never {},
    };

    failures.extend(Box::pin(copy_offsets(mirror, committed, &topics)).await.err());
    failures.extend(Box::pin(report_diverged(mirror, &topics)).await.err());
    failures.extend(Box::pin(copy_queues(mirror)).await.unwrap_or_else(|failure| vec![failure]));
    failures.extend(mirror.check_hidden(hidden).err());
    Box::pin(holds::renew(mirror)).await;
    mirror.progress().offsets_synced = start;
    combine_failures(failures)?;
    Ok(mirror.progress().totals())
}

/// Copies the topics, and returns the failures. The registry comes first, and again whenever a page
/// of another topic may name a schema that was registered since.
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
            let topics = mirror.source.poll(&|name| name == registry::TOPIC).await?.topics;
            if let Some(registry) = topics.first() {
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
    let mut ends = cuts(mirror, &healthy);
    if mirror.source.kafka().is_some() {
        // Check only incomplete partitions, because Kafka reports nothing useful about a complete
        // one.
        ends.retain(|cut| cut.stable_end < cut.source_end);
    }
    let mut report = cut::check(mirror.source.ottla(), &ends).await?;
    for warning in report.left_out.iter().chain(&report.caveats) {
        mirror.reporter.warn(warning);
    }
    for cut in cuts(mirror, &failed) {
        // The topic's failure is already reported. If this check fails too, assume that the copy
        // lacks output.
        if cut.lacks_output().await.unwrap_or(true) {
            report.lacking_output.push(cut);
        }
    }
    let is_whole = report.caveats.is_empty() && report.lacking_output.is_empty();
    let mut target = Offsets::default();
    if !committed.rows.is_empty() {
        target = offsets::read(mirror.session.target()).await?;
    }
    if !report.lacking_output.is_empty() {
        if !pending_commits(committed.clone(), &target, &copies).is_empty() {
            let names: Vec<_> = report.lacking_output.iter().map(|it| it.source.name()).collect();
            mirror.reporter.warn(&describe_waiting(&names));
        }
        committed = start_offsets(committed, topics, &target, &copies);
    }
    sync_offsets(mirror, committed, &mut target).await?;
    if is_whole && mirror.source.ottla().is_some() {
        rounds::report(mirror, |round| round.state = protocol::api::RoundState::Whole).await?;
    }
    Ok(())
}

/// Tells the user and the target which groups are ahead of an Ottla source. A single pass cannot
/// tell a rewind in the source from progress in the target, and a forced promotion knows only the
/// groups that were reported.
async fn report_diverged(mirror: &Mirror<'_>, topics: &[InventoryTopic]) -> Result<(), Error> {
    if mirror.source.ottla().is_none() {
        return Ok(());
    }
    let names: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let (_, ahead) = diverged::find(mirror.source, mirror.session.target(), &names).await?;
    let groups: Vec<String> =
        diverged::groups(&ahead).into_iter().take(DIVERGED_GROUPS_MAX).collect();
    if !groups.is_empty() {
        mirror.reporter.warn(&diverged::later_offsets_warning(groups.iter().cloned()));
    }
    rounds::report(mirror, |round| round.diverged_groups = Some(groups)).await
}

async fn copy_topic(
    mirror: &Mirror<'_>,
    topic: &InventoryTopic,
    start: Instant,
) -> Result<(), Error> {
    let mut result = try_copy_topic(mirror, topic, start).await;
    if result.as_ref().is_err_and(|failure| failure.kind == ErrorKind::Conflict) {
        // The view of the target may be stale, so retry once with a fresh one. A real conflict
        // fails again.
        result = try_copy_topic(mirror, topic, Instant::now()).await;
    }
    let Err(failure) = result else { return Ok(()) };
    if is_deleted(&failure) && mirror.source.has_deleted(topic).await {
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

async fn try_copy_topic(
    mirror: &Mirror<'_>,
    topic: &InventoryTopic,
    since: Instant,
) -> Result<(), Error> {
    let (topic, logs) = mirror.source.open(topic.clone())?;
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
    mut copy: PartitionCopy<'_, SourceLog<'_>>,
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
