//! Mirrors the settings, topics and progress of queues.

use super::engine::{Mirror, TargetView};
use super::source::Cluster;
use super::stale_queues::remove_stale;
use crate::error::{Error, ErrorKind};
use crate::kafka::KafkaCluster;
use crate::transfer::plan::is_promoted;
use crate::transfer::queue_plan::{QueueCopyMode, QueuePlan, QueuePlanner, QueueStep};
use crate::transfer::queues::{ClusterQueues, SourceQueue, topic_ids};
use crate::transfer::remote::RemoteCluster;
use protocol::api::QueueSummary;
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The minimum interval between two rounds that advance start offsets. Each advance of a queue is a
/// metadata change in the target.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(10);

/// The id of each copied topic in the source, and the end offsets of its copy.
pub(super) type CopiedTopics = BTreeMap<String, (Uuid, Vec<u64>)>;

/// Plans the queues that read the copied topics.
pub(super) async fn plan_queues(
    mirror: &Mirror<'_>,
    target: &TargetView,
    copied: CopiedTopics,
) -> Result<QueuePlan, Error> {
    match &mirror.source.cluster {
        Cluster::Ottla(source) => {
            plan_from_ottla(mirror, ClusterQueues::read(source).await?, target, copied).await
        }
        Cluster::Kafka(source) => {
            Ok(plan_from_kafka(mirror, source, copied).await?.unwrap_or_default())
        }
    }
}

/// Plans the share groups, or returns `None` if there are none. Each topic of a group follows the
/// source until it is promoted.
async fn plan_from_kafka(
    mirror: &Mirror<'_>,
    source: &KafkaCluster,
    copied: CopiedTopics,
) -> Result<Option<QueuePlan>, Error> {
    let groups = source.share_groups(&copied).await?;
    if groups.queues.is_empty() && groups.denied.is_empty() {
        return Ok(None);
    }
    let ends = copied.into_iter().map(|(name, (_, ends))| (name, ends)).collect_map();
    let target = mirror.session.target();
    let mut plan =
        plan_share_groups(QueueCopyMode::ShareGroup, &groups.queues, ends, target).await?;
    plan.notes.extend(groups.warnings);
    plan.conflicts.extend(groups.denied);
    Ok(Some(plan))
}

/// Plans share groups as queues. `ends` has the end offsets of the copied topics.
pub(super) async fn plan_share_groups(
    mode: QueueCopyMode,
    groups: &BTreeMap<String, SourceQueue>,
    ends: BTreeMap<String, Vec<u64>>,
    target: &RemoteCluster,
) -> Result<QueuePlan, Error> {
    let target_topics = topic_ids(target).await?.into_keys().collect();
    let planner = QueuePlanner {
        mode,
        is_whole_cluster: false,
        ends,
        target_topics,
        progress: BTreeMap::new(),
    };
    planner.plan(groups, target).await
}

/// Plans the queues of an Ottla source. A queue no longer follows the source once one of its topics
/// has failed over.
async fn plan_from_ottla(
    mirror: &Mirror<'_>,
    mut source: ClusterQueues,
    target: &TargetView,
    copied: CopiedTopics,
) -> Result<QueuePlan, Error> {
    source.exclude_readers(|topic| target.topics.get(topic).is_some_and(is_promoted));
    let mut progress = source.progress(mirror.source.cluster_id());
    progress.retain(|key, it| copied.get(&key.topic).is_some_and(|(id, _)| *id == it.topic_id));
    let lacks_progress = mirror.source.ottla().is_some()
        && source.without_progress().any(|key| copied.contains_key(&key.topic));
    let source =
        source.on_topics(&copied.iter().map(|(name, (id, _))| (name.clone(), *id)).collect());
    let planner = QueuePlanner {
        mode: QueueCopyMode::Mirror,
        is_whole_cluster: mirror.options.is_whole_cluster,
        ends: copied.into_iter().map(|(name, (_, ends))| (name, ends)).collect(),
        target_topics: target.topics.keys().cloned().collect(),
        progress,
    };
    let mut plan = planner.plan(&source, mirror.session.target()).await?;
    plan.is_incomplete |= lacks_progress;
    Ok(plan)
}

/// Removes what the source no longer has, and plans its queues for the records that are copied so
/// far. Returns `None` if it has none.
async fn plan_current(mirror: &Mirror<'_>) -> Result<Option<QueuePlan>, Error> {
    let cluster = match &mirror.source.cluster {
        Cluster::Ottla(cluster) => cluster,
        Cluster::Kafka(kafka) => {
            return plan_from_kafka(mirror, kafka, copied_topics(mirror)).await;
        }
    };
    let source = ClusterQueues::read(cluster).await?;
    let copied = copied_topics(mirror);
    let ids = copied.iter().map(|(name, (id, _))| (name.clone(), *id)).collect_map();
    Box::pin(remove_stale(mirror, cluster, &source, &ids)).await?;
    if source.is_empty() {
        return Ok(None);
    }
    let target = mirror.poll_target(Instant::now()).await?;
    plan_from_ottla(mirror, source, &target, copied).await.map(Some)
}

fn copied_topics(mirror: &Mirror<'_>) -> CopiedTopics {
    let progress = mirror.progress();
    let topics = progress.topics.iter().filter(|(_, topic)| !topic.is_promoted);
    topics.filter_map(|(name, it)| Some((name.clone(), (it.ids?.0, it.ends.clone())))).collect_map()
}

/// Copies the queues once, and returns the failures of individual queues.
pub(super) async fn copy_queues(mirror: &Mirror<'_>) -> Result<Vec<Error>, Error> {
    let plan = plan_current(mirror).await?.unwrap_or_default();
    mirror.reporter.plan(&plan.lines())?;
    let is_incomplete = plan.is_incomplete;
    let mut failures = plan.apply(mirror.source.ottla(), mirror.session.target()).await;
    // Incomplete progress is an error, because a promotion relies on it. A Kafka source is exempt,
    // because the cutover copies its share groups again.
    if is_incomplete && mirror.source.ottla().is_some() {
        let message =
            "the progress of a queue is not copied, because one of its partitions is unavailable";
        failures.push(
            Error::new(ErrorKind::Unavailable, message)
                .hint("check `ottla cluster health` in both clusters, and repeat the command"),
        );
    }
    Ok(failures)
}

/// What a running mirror remembers between its rounds.
#[derive(Debug, Default)]
pub(super) struct QueueFollower {
    advanced_at: Option<Instant>,
    /// The lines of the previous round, which are not reported again.
    printed: BTreeSet<String>,
}

impl QueueFollower {
    /// Copies changed definitions and progress, and start offsets if they are due.
    pub(super) async fn sync(&mut self, mirror: &Mirror<'_>) -> Result<(), Error> {
        let start = Instant::now();
        let Some(mut plan) = plan_current(mirror).await? else {
            mirror.progress().queues_synced = None;
            return Ok(());
        };
        mirror.progress().queues_synced.get_or_insert(start);
        if !plan.steps.iter().all(QueueStep::changes_definition) {
            if self.advanced_at.is_some_and(|at| at.elapsed() < ADVANCE_INTERVAL) {
                plan.steps.retain(QueueStep::changes_definition);
                plan.is_incomplete = true;
            } else {
                self.advanced_at = Some(Instant::now());
            }
        }
        let definitions =
            plan.steps.iter().filter(|step| step.changes_definition()).map(QueueStep::line);
        let lines: BTreeSet<String> = definitions.chain(plan.notes.iter().cloned()).collect();
        drop(mirror.reporter.plan(&lines.difference(&self.printed).cloned().collect::<Vec<_>>()));
        self.printed = lines;
        let is_complete = !plan.is_incomplete;
        if let Some(failure) =
            plan.apply(mirror.source.ottla(), mirror.session.target()).await.into_iter().next()
        {
            return Err(failure);
        }
        if is_complete {
            mirror.progress().queues_synced = Some(start);
        }
        Ok(())
    }
}

/// Returns the queues that read one of `topics`.
pub(super) async fn queues_on(
    cluster: &RemoteCluster,
    topics: &BTreeSet<&str>,
) -> Result<Vec<QueueSummary>, Error> {
    let mut queues = cluster.retry(|| cluster.client().queues()).await?;
    queues.retain(|queue| queue.topics.iter().any(|topic| topics.contains(topic.as_str())));
    Ok(queues)
}
