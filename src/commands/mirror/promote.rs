//! `ottla mirror promote`: fails over to the copies, after checking that they have caught up and that the source is
//! idle.

use super::engine::{Mirror, Options, connect_source};
use super::{once, status};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Output, first_names};
use crate::cli::size::pluralize;
use crate::cli::wait::Wait;
use crate::commands::copy::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::commands::copy::session::{Session, SessionArgs};
use crate::commands::copy::source::{TopicPattern, parse_topic_name};
use crate::commands::copy::{cut, queue_progress};
use crate::commands::held_back;
use clap::Args;
use client::{Client, PartitionId, TopicName};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use protocol::api::{CopyKind, MirrorView, QueueSummary};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the source must receive no new records before a promotion.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// The interval between two checks of a running mirror.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const FORCE_HINT: &str = "if the source is lost, pass --force to promote the copies as they are";

/// Flags of `ottla mirror promote`.
#[derive(Debug, Args)]
pub(super) struct PromoteArgs {
    /// Promote only the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
    /// The source cluster, from which the remaining records are copied if no mirror is running
    #[arg(long, value_name = "HOST:PORT,…|CONTEXT", conflicts_with = "force")]
    from: Option<String>,
    /// Promote without checks; records that have not been mirrored yet will be missing
    #[arg(long)]
    force: bool,
    /// Run the checks without copying or promoting anything
    #[arg(long)]
    dry_run: bool,
}

/// The result of a promotion.
#[derive(Debug, Serialize)]
struct PromotionSummary {
    dry_run: bool,
    /// The status of each topic immediately before the promotion.
    topics: Vec<MirrorView>,
}

/// The high watermarks of the partitions of topics.
type HighWatermarks = BTreeMap<String, Vec<Option<u64>>>;

/// Promotes the selected copies.
pub(super) async fn run(
    args: &PromoteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let target = RemoteCluster::connect(client).await?;
    let views = status::read(client, args.topics.as_ref()).await?;
    if views.is_empty() {
        return Err(Failure::new(
            Exit::NotFound,
            "no matching topic is mirrored into this cluster",
        ));
    }
    let is_stopped =
        views.iter().all(|view| !matches!(view.state.as_str(), "mirroring" | "failing"));
    let mut views = match &args.from {
        _ if args.force || views.iter().all(has_failed_over) => views,
        Some(from) if is_stopped => catch_up(args, from, &target, &views, output).await?,
        Some(_) | None => {
            output.with_spinner("waiting for the mirror", await_mirror(args, &target)).await?
        }
    };
    if args.force {
        views
            .iter()
            .filter(|view| !has_failed_over(view))
            .for_each(|view| output.warn(describe_loss(view)));
        warn_about_transactions(&target, &views, output).await;
    }
    warn_about_queues(&target, &views, args.force, output).await;
    views.retain(|view| view.source_cluster_id.is_some() && view.state != "promoted");
    if !args.dry_run {
        let names: Result<Vec<TopicName>, _> =
            views.iter().map(|view| parse_topic_name(&view.topic)).collect();
        client.promote(&names?).await?;
    }
    output.done(&PromotionSummary { dry_run: args.dry_run, topics: views }, |promoted| {
        let topics = pluralize(promoted.topics.len(), "topic");
        if promoted.dry_run {
            return format!("{topics} can be promoted; nothing was changed");
        }
        format!("promoted {topics}; producers and consumers can now use this cluster")
    })?;
    Ok(Exit::Done)
}

/// Tells what a promotion without checks does to transactions.
async fn warn_about_transactions(target: &RemoteCluster, views: &[MirrorView], output: &Output) {
    let topics = views.iter().filter(|view| !has_failed_over(view)).map(|it| it.topic.as_str());
    let topics: Vec<&str> = topics.collect();
    if topics.is_empty() {
        return;
    }
    if !target.supports_copied_transactions() {
        output.warn(cut::describe_old_target());
    }
    let mut held = held_back::in_topics(target.client(), topics).await;
    held.retain(|partition| partition.is_unfinished_copy);
    if !held.is_empty() {
        let names: Vec<String> =
            held.iter().map(|it| format!("{}-{}", it.topic, it.partition)).collect();
        output.warn(format!(
            "the promotion aborts the transactions that were copied only in part to {}",
            first_names(&names)
        ));
    }
    output.warn(
        "the cut may not be consistent across partitions: if transactions are used, one may be in only some of its partitions, or \
         incomplete where the source compacted it before it was copied",
    );
}

/// Tells how many jobs may run again after the promotion.
async fn warn_about_queues(
    target: &RemoteCluster,
    views: &[MirrorView],
    is_forced: bool,
    output: &Output,
) {
    let pending: Vec<&MirrorView> = views.iter().filter(|view| !has_failed_over(view)).collect();
    let names = pending.iter().map(|view| view.topic.as_str()).collect();
    for queue in queues_on(target, &names).await.unwrap_or_default() {
        let name = &queue.name;
        if is_forced {
            let age = pending.iter().filter_map(|view| view.offsets_lag_seconds).reduce(f64::max);
            let age = age
                .map_or("at an unknown time".to_owned(), |seconds| format!("{seconds:.1} s ago"));
            let jobs = pluralize(queue.counts.backlog(), "job");
            output.warn(format!("queue {name}: up to {jobs} may run again, because its progress was last copied {age}"));
            continue;
        }
        let statuses = queue_progress::statuses(target, name).await.unwrap_or_default();
        let interrupted: u64 = statuses.values().map(|status| status.interrupted).sum();
        if interrupted > 0 {
            let jobs = pluralize(interrupted, "job");
            output.warn(format!("queue {name}: {jobs} that workers of the source had not finished will be delivered again"));
        }
    }
}

/// Returns the queues that read one of `topics`.
async fn queues_on(
    cluster: &RemoteCluster,
    topics: &BTreeSet<&str>,
) -> Result<Vec<QueueSummary>, Failure> {
    if !cluster.supports_queues() {
        return Ok(Vec::new());
    }
    let mut queues = cluster.retry(|| cluster.client().queues()).await?;
    queues.retain(|queue| queue.topics.iter().any(|topic| topics.contains(topic.as_str())));
    Ok(queues)
}

/// Returns the number of jobs that the queues on `topics` have finished, which grows while their workers run.
async fn finished_jobs(cluster: &RemoteCluster, topics: &BTreeSet<&str>) -> Result<u64, Failure> {
    let queues = queues_on(cluster, topics).await?;
    Ok(queues.iter().map(|it| it.counts.acknowledged_total + it.counts.dead_total).sum())
}

fn has_failed_over(view: &MirrorView) -> bool {
    matches!(view.state.as_str(), "written" | "promoted")
}

/// Describes the records that a topic may lose if it is promoted now.
fn describe_loss(view: &MirrorView) -> String {
    let topic = &view.topic;
    match (view.source_cluster_id, view.lag_records.zip(view.lag_seconds)) {
        (None, _) => format!("{topic} is not a copy, so it is not promoted"),
        (Some(_), None) => format!("{topic} may be missing records: its lag is unknown"),
        (Some(_), Some((records, seconds))) => format!(
            "{topic} may be missing records that the source accepted in the last {seconds:.1} s; {} known to be missing",
            pluralize(records, "record")
        ),
    }
}

/// Waits until the running mirror has caught up and the source has received no records for [`QUIET_PERIOD`].
async fn await_mirror(
    args: &PromoteArgs,
    target: &RemoteCluster,
) -> Result<Vec<MirrorView>, Failure> {
    let deadline = Instant::now() + QUIET_PERIOD + target.client().timeout();
    let mut previous = None;
    let mut changed_at = Instant::now();
    let mut changes = 0;
    let wait = Wait::begin("the mirror to catch up");
    loop {
        let polled_at = Instant::now();
        let views = status::read(target.client(), args.topics.as_ref()).await?;
        let pending: Vec<&MirrorView> =
            views.iter().filter(|view| !has_failed_over(view)).collect();
        if let Some(stopped) = pending.iter().find(|view| view.state == "stopped") {
            let message = format!(
                "no mirror is running for topic {}, so it cannot be checked",
                stopped.topic
            );
            return Err(Failure::new(Exit::Conflict, message)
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
        // The mirror must have caught up with a poll of the source that started at least `QUIET_PERIOD` after the copies last
        // grew.
        let lag_max = polled_at.saturating_duration_since(changed_at + QUIET_PERIOD).as_secs_f64();
        let is_current = |seconds: Option<f64>| seconds.is_some_and(|seconds| seconds < lag_max);
        let is_caught_up = |view: &MirrorView| {
            view.state == "mirroring"
                && is_current(view.lag_seconds)
                && is_current(view.offsets_lag_seconds)
        };
        let Some(behind) = pending.into_iter().find(|view| !is_caught_up(view)) else {
            return Ok(views);
        };
        wait.set_cause(behind.error.clone().unwrap_or_else(|| {
            format!(
                "the source must receive no records for {} s, and all earlier ones must be copied",
                QUIET_PERIOD.as_secs()
            )
        }));
        if Instant::now() >= deadline {
            return Err(match &behind.error {
                Some(error) => {
                    Failure::new(Exit::Conflict, format!("topic {}: {error}", behind.topic))
                        .hint(FORCE_HINT)
                }
                None if changes > 1 && changed_at.elapsed() < 2 * QUIET_PERIOD => {
                    source_active_failure()
                }
                None => Failure::new(Exit::Conflict, describe_loss(behind)).hint(format!(
                    "check the source for open transactions, which hold a mirror back; {FORCE_HINT}"
                )),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Copies the records that a stopped mirror has not copied, and checks that the source receives no new ones.
async fn catch_up(
    args: &PromoteArgs,
    from: &str,
    target: &RemoteCluster,
    views: &[MirrorView],
    output: &mut Output,
) -> Result<Vec<MirrorView>, Failure> {
    let source = connect_source(from, target).await.map_err(|failure| failure.hint(FORCE_HINT))?;
    let pending = views.iter().filter(|view| !has_failed_over(view));
    let names: BTreeSet<&str> = pending.map(|view| view.topic.as_str()).collect();
    let before = high_watermarks(&source, &names).await?;
    if let Some(missing) = names.iter().find(|name| !before.contains_key(**name)) {
        return Err(Failure::new(Exit::Conflict, format!("the source has no topic {missing}"))
            .hint("exclude it with --topics, or pass --force to promote it as it is"));
    }
    let finished_before = finished_jobs(&source, &names).await?;
    let wait = Wait::begin("the source");
    wait.set_cause(format!("it must receive no records for {} s", QUIET_PERIOD.as_secs()));
    sleep(QUIET_PERIOD).await;
    drop(wait);
    check_stable(&source, &before).await?;
    let session_args = SessionArgs::default();
    let session = Session::new(target, CopyKind::Mirror, &session_args);
    let is_selected = &|name: &str| names.contains(name);
    let options = Options {
        is_selected,
        pattern: None,
        is_whole_cluster: false,
        adopt: &[],
        include: &[],
        prune: false,
        follow_trims: false,
    };
    let mirror = Mirror::new(&source, &session, options, output);
    let work = async {
        if args.dry_run {
            Box::pin(once::dry_run(&mirror)).await
        } else {
            Box::pin(once::catch_up(&mirror)).await
        }
    };
    let report = || (!args.dry_run).then(|| mirror.progress().report());
    session.run(work, report).await?.map_err(|_signal| Failure::interrupted())?;
    if high_watermarks(&source, &names).await? != before
        || finished_jobs(&source, &names).await? != finished_before
    {
        return Err(source_active_failure());
    }
    status::read(target.client(), args.topics.as_ref()).await
}

/// Fails if a transaction is open in the source. The copies would lack it, and all records that follow its first one.
async fn check_stable(source: &RemoteCluster, topics: &HighWatermarks) -> Result<(), Failure> {
    if !source.supports_copies() {
        return Ok(());
    }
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
        let id = held.first().and_then(|held| held.transactional_id.as_ref());
        let id = id.map(|id| format!(" (transactional id {id:?})")).unwrap_or_default();
        let message =
            format!("{name}-{number} has an open transaction at offset {offset} in the source{id}");
        Err(Failure::new(Exit::Conflict, message)
            .hint("wait until it ends, or end it with `ottla transaction abort` in the source"))
    });
    checks.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await
}

async fn high_watermarks(
    cluster: &RemoteCluster,
    names: &BTreeSet<&str>,
) -> Result<HighWatermarks, Failure> {
    let topics = cluster.inventory().await?.topics.into_iter();
    let selected = topics.filter(|topic| names.contains(topic.name.as_str()));
    let ends = selected.map(|it| {
        (it.name, it.partitions.iter().map(|ends| ends.map(|it| it.high_watermark)).collect())
    });
    Ok(ends.collect())
}

fn source_active_failure() -> Failure {
    Failure::new(
        Exit::Conflict,
        "the source is still receiving records or finishing jobs, which would be missing from the copies",
    )
    .hint("stop its producers and workers first")
}
