//! `ottla mirror promote`: fails over to the copies, after checking that they have caught up and that the source is
//! idle.

use super::engine::{Mirror, Options, connect_source};
use super::{once, status};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::counted;
use crate::commands::copy::remote::RemoteCluster;
use crate::commands::copy::session::{Session, SessionArgs};
use crate::commands::copy::source::{TopicPattern, topic_name};
use clap::Args;
use client::{Client, TopicName};
use protocol::api::{CopyKind, MirrorView};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the source must receive no new records before a promotion.
const QUIET: Duration = Duration::from_secs(2);
/// The interval between two checks of a running mirror.
const CHECK_EVERY: Duration = Duration::from_millis(250);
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
            output.waiting("waiting for the mirror", await_mirror(args, &target)).await?
        }
    };
    if args.force {
        views.iter().filter(|view| !has_failed_over(view)).for_each(|view| output.warn(loss(view)));
    }
    views.retain(|view| view.source_cluster_id.is_some() && view.state != "promoted");
    if !args.dry_run {
        let names: Result<Vec<TopicName>, _> =
            views.iter().map(|view| topic_name(&view.topic)).collect();
        client.promote(&names?).await?;
    }
    output.done(&PromotionSummary { dry_run: args.dry_run, topics: views }, |promoted| {
        let topics = counted(promoted.topics.len(), "topic");
        if promoted.dry_run {
            return format!("{topics} can be promoted; nothing was changed");
        }
        format!("promoted {topics}; producers and consumers can now use this cluster")
    })?;
    Ok(Exit::Done)
}

fn has_failed_over(view: &MirrorView) -> bool {
    matches!(view.state.as_str(), "written" | "promoted")
}

/// Describes the records that a topic may lose if it is promoted now.
fn loss(view: &MirrorView) -> String {
    let topic = &view.topic;
    match (view.source_cluster_id, view.lag_records.zip(view.lag_seconds)) {
        (None, _) => format!("{topic} is not a copy, so it is not promoted"),
        (Some(_), None) => format!("{topic} may be missing records: its lag is unknown"),
        (Some(_), Some((records, seconds))) => format!(
            "{topic} may be missing records that the source accepted in the last {seconds:.1} s; {} known to be missing",
            counted(records, "record")
        ),
    }
}

/// Waits until the running mirror has caught up and the source has received no records for [`QUIET`].
async fn await_mirror(
    args: &PromoteArgs,
    target: &RemoteCluster,
) -> Result<Vec<MirrorView>, Failure> {
    let deadline = Instant::now() + QUIET + target.client().timeout();
    let (mut known, mut since, mut changes) = (HighWatermarks::new(), Instant::now(), 0);
    loop {
        let asked = Instant::now();
        let views = status::read(target.client(), args.topics.as_ref()).await?;
        let open: Vec<&MirrorView> = views.iter().filter(|view| !has_failed_over(view)).collect();
        if let Some(stopped) = open.iter().find(|view| view.state == "stopped") {
            let message = format!(
                "no mirror is running for topic {}, so it cannot be checked",
                stopped.topic
            );
            return Err(Failure::new(Exit::Conflict, message)
                .hint(format!("specify the source with --from; {FORCE_HINT}")));
        }
        let now = ends(target, &open.iter().map(|view| view.topic.as_str()).collect()).await?;
        if now != known {
            (known, since, changes) = (now, Instant::now(), changes + 1);
        }
        // The mirror must have caught up with a poll of the source that started at least `QUIET` after the copies last
        // grew.
        let allowed = asked.saturating_duration_since(since + QUIET).as_secs_f64();
        let is_current = |seconds: Option<f64>| seconds.is_some_and(|seconds| seconds < allowed);
        let is_complete = |view: &MirrorView| {
            view.state == "mirroring"
                && is_current(view.lag_seconds)
                && is_current(view.offsets_lag_seconds)
        };
        let Some(behind) = open.into_iter().find(|view| !is_complete(view)) else {
            return Ok(views);
        };
        if Instant::now() >= deadline {
            return Err(match &behind.error {
                Some(error) => {
                    Failure::new(Exit::Conflict, format!("topic {}: {error}", behind.topic))
                        .hint(FORCE_HINT)
                }
                None if changes > 1 && since.elapsed() < 2 * QUIET => still_written(),
                None => Failure::new(Exit::Conflict, loss(behind)).hint(FORCE_HINT),
            });
        }
        sleep(CHECK_EVERY).await;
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
    let open = views.iter().filter(|view| !has_failed_over(view));
    let names: BTreeSet<&str> = open.map(|view| view.topic.as_str()).collect();
    let before = ends(&source, &names).await?;
    if let Some(missing) = names.iter().find(|name| !before.contains_key(**name)) {
        return Err(Failure::new(Exit::Conflict, format!("the source has no topic {missing}"))
            .hint("exclude it with --topics, or pass --force to promote it as it is"));
    }
    sleep(QUIET).await;
    let session_args = SessionArgs::default();
    let session = Session::new(target, CopyKind::Mirror, &session_args);
    let selects = &|name: &str| names.contains(name);
    let options = Options {
        selects,
        pattern: None,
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
    if ends(&source, &names).await? != before {
        return Err(still_written());
    }
    status::read(target.client(), args.topics.as_ref()).await
}

async fn ends(cluster: &RemoteCluster, names: &BTreeSet<&str>) -> Result<HighWatermarks, Failure> {
    let topics = cluster.inventory().await?.topics.into_iter();
    let wanted = topics.filter(|topic| names.contains(topic.name.as_str()));
    let ends = wanted.map(|it| {
        (it.name, it.partitions.iter().map(|ends| ends.map(|it| it.high_watermark)).collect())
    });
    Ok(ends.collect())
}

fn still_written() -> Failure {
    Failure::new(
        Exit::Conflict,
        "the source is still receiving records, which would be missing from the copies",
    )
    .hint("stop its producers first")
}
