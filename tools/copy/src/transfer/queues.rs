//! Reads what a copy keeps of a queue: its settings, its topics, its start offsets and the versions
//! of its progress.
//!
//! The start offsets serve where the whole progress cannot be copied. All records below one are
//! finished, so a queue that resumes there skips no unfinished record.

use super::queue_progress::{self, ProgressKey, SourceProgress, Statuses};
use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::error::Error;
use client::Backoff;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{QueuePartitionView, QueueView};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a read waits for unavailable partitions, which is enough for an election.
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// Start offsets by partition.
pub type StartOffsets = BTreeMap<u32, u64>;

/// A queue of a source cluster or of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceQueue {
    /// The settings that are set explicitly.
    pub config: BTreeMap<String, String>,
    /// The topics, with the start offsets that are known.
    pub topics: BTreeMap<String, StartOffsets>,
}

/// The queues of a cluster.
#[derive(Debug, Default)]
pub(crate) struct ClusterQueues {
    views: BTreeMap<String, QueueView>,
    /// The ids of the topics that existed throughout the read.
    topic_ids: BTreeMap<String, Uuid>,
    statuses: Statuses,
}

impl ClusterQueues {
    /// Reads the queues that the user may describe.
    pub(crate) async fn read(remote: &RemoteCluster) -> Result<Self, Error> {
        let listed = remote.retry(|| remote.client().queues()).await?;
        if listed.is_empty() {
            return Ok(Self::default());
        }
        // A view has only topic names, so read the ids before and after it to detect a topic that
        // was recreated in between.
        let earlier_ids = topic_ids(remote).await?;
        let names = listed.into_iter().map(|queue| queue.name).collect();
        let (views, statuses) = describe_with_statuses(remote, names).await?;
        let mut topic_ids = topic_ids(remote).await?;
        topic_ids.retain(|name, id| earlier_ids.get(name) == Some(&*id));
        Ok(Self { views, topic_ids, statuses })
    }

    /// Returns whether the cluster has no queues.
    pub(crate) fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// Returns whether a queue reads a topic.
    pub(crate) fn reads(&self, queue: &str, topic: &str) -> bool {
        self.views.get(queue).is_some_and(|view| view.summary.topics.iter().any(|it| it == topic))
    }

    /// Returns the progress that the cluster with this id can export.
    pub(crate) fn progress(&self, cluster_id: Uuid) -> BTreeMap<ProgressKey, SourceProgress> {
        let progress = rows(&self.views).filter_map(|(key, row)| {
            let progress = SourceProgress {
                cluster_id,
                topic_id: *self.topic_ids.get(&row.topic)?,
                version: self.statuses.get(&key)?.version.clone(),
                finished: row.counts.acknowledged_total + row.counts.dead_total,
                saved: None,
            };
            Some((key, progress))
        });
        progress.collect_map()
    }

    /// Returns the partitions that have a start offset, but whose progress is unknown.
    pub(crate) fn without_progress(&self) -> impl Iterator<Item = ProgressKey> {
        rows(&self.views).map(|(key, _)| key).filter(|key| {
            self.topic_ids.contains_key(&key.topic) && !self.statuses.contains_key(key)
        })
    }

    /// Removes the queues that read a topic for which `is_excluded` holds.
    pub(crate) fn exclude_readers(&mut self, is_excluded: impl Fn(&str) -> bool) {
        self.views.retain(|_, view| !view.summary.topics.iter().any(|topic| is_excluded(topic)));
    }

    /// Returns the queues that read one of `topics`, without their other topics, and the queues
    /// that have no topics.
    pub(crate) fn on_topics(
        &self,
        topics: &BTreeMap<String, Uuid>,
    ) -> BTreeMap<String, SourceQueue> {
        let queues = self.views.iter().filter_map(|(name, view)| {
            let selected = view.summary.topics.iter().filter(|topic| topics.contains_key(*topic));
            let mut starts: BTreeMap<_, _> =
                selected.map(|topic| (topic.clone(), StartOffsets::new())).collect_map();
            for row in &view.partitions {
                if let Some(starts) = starts.get_mut(&row.topic)
                    && self.topic_ids.get(&row.topic) == topics.get(&row.topic)
                {
                    starts.insert(row.partition, row.start_offset);
                }
            }
            let is_selected = !starts.is_empty() || view.summary.topics.is_empty();
            is_selected.then(|| {
                (name.clone(), SourceQueue { config: view.overrides.clone(), topics: starts })
            })
        });
        queues.collect_map()
    }
}

fn rows(
    views: &BTreeMap<String, QueueView>,
) -> impl Iterator<Item = (ProgressKey, &QueuePartitionView)> {
    views.iter().flat_map(|(queue, view)| {
        view.partitions.iter().map(move |row| {
            let key = ProgressKey {
                queue: queue.clone(),
                topic: row.topic.clone(),
                partition: row.partition,
            };
            (key, row)
        })
    })
}

/// Describes those of the named queues that exist, and reads the statuses of their partitions.
/// Either response may omit a partition without a leader, so the requests are repeated for up to
/// [`LEADER_WAIT`] until every described partition has a status.
pub(crate) async fn describe_with_statuses(
    remote: &RemoteCluster,
    names: Vec<String>,
) -> Result<(BTreeMap<String, QueueView>, Statuses), client::Error> {
    let mut deadline = None;
    let mut backoff = Backoff::default();
    loop {
        let views = describe_all(remote, names.clone()).await?;
        let statuses = all_statuses(remote, views.keys().cloned().collect()).await?;
        if rows(&views).all(|(key, _)| statuses.contains_key(&key))
            || *deadline.get_or_insert_with(|| Instant::now() + LEADER_WAIT) <= Instant::now()
        {
            return Ok((views, statuses));
        }
        sleep(backoff.next(None)).await;
    }
}

async fn all_statuses(
    remote: &RemoteCluster,
    queues: Vec<String>,
) -> Result<Statuses, client::Error> {
    let statuses = stream::iter(queues)
        .map(|queue| async move { queue_progress::statuses(remote, &queue).await });
    statuses
        .in_any_order(CONCURRENT_REQUESTS_MAX)
        .map_ok(Vec::from_iter)
        .try_concat()
        .await
        .map(Statuses::from_iter)
}

pub(crate) async fn topic_ids(
    remote: &RemoteCluster,
) -> Result<BTreeMap<String, Uuid>, client::Error> {
    let topics = remote.retry(|| remote.client().topics()).await?;
    Ok(topics.into_iter().map(|topic| (topic.name, topic.id)).collect_map())
}

/// Describes those of the named queues that exist.
pub(crate) async fn describe_all(
    remote: &RemoteCluster,
    names: Vec<String>,
) -> Result<BTreeMap<String, QueueView>, client::Error> {
    let deadline = Instant::now() + LEADER_WAIT;
    let views = stream::iter(names).map(|name| describe(remote, name, deadline));
    let views: Vec<_> = views.in_any_order(CONCURRENT_REQUESTS_MAX).try_collect().await?;
    Ok(views.into_iter().flatten().map(|view| (view.summary.name.clone(), view)).collect_map())
}

async fn describe(
    remote: &RemoteCluster,
    name: String,
    deadline: Instant,
) -> Result<Option<QueueView>, client::Error> {
    let queue = remote.client().queue(name);
    let mut backoff = Backoff::default();
    loop {
        match remote.retry(|| queue.describe()).await {
            Err(client::Error::Refused { status: 404, .. }) => return Ok(None),
            Ok(view) if view.summary.unavailable_partitions > 0 && Instant::now() < deadline => {
                sleep(backoff.next(None)).await;
            }
            result => return result.map(Some),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use protocol::api::{ProgressStatus, QueueConfig, QueueCounts, QueueSummary};

    /// Returns queue `q` on topic `t`, which has one partition of 100 records.
    pub(in crate::transfer) fn view(start_offset: u64, counts: QueueCounts) -> QueueView {
        let name = "q".to_owned();
        let topic = "t".to_owned();
        let config = QueueConfig::default();
        QueueView {
            summary: QueueSummary {
                name,
                topics: vec![topic.clone()],
                config,
                counts,
                unavailable_partitions: 0,
            },
            overrides: BTreeMap::new(),
            partitions: vec![QueuePartitionView {
                topic,
                partition: 0,
                leader: 1,
                leader_epoch: 1,
                start_offset,
                end_offset: 100,
                counts,
                oldest_timestamp: None,
                at_limit: false,
                dead_letter_error: None,
            }],
        }
    }

    #[test]
    fn start_offsets_do_not_apply_to_a_recreated_topic() {
        let ids = |name: &str, id| BTreeMap::from([(name.to_owned(), Uuid::from_u128(id))]);
        let views = [("q".to_owned(), view(7, QueueCounts::default()))].into();
        let queues = ClusterQueues { views, topic_ids: ids("t", 1), statuses: Statuses::new() };
        assert_eq!(queues.on_topics(&ids("t", 1))["q"].topics["t"], StartOffsets::from([(0, 7)]));
        assert!(queues.on_topics(&ids("t", 2))["q"].topics["t"].is_empty());
        assert!(queues.on_topics(&ids("other", 3)).is_empty());
    }

    #[test]
    fn a_partition_without_a_status_is_reported() {
        let topic_ids = [("t".to_owned(), Uuid::nil())].into();
        let views = [("q".to_owned(), view(7, QueueCounts::default()))].into();
        let mut queues = ClusterQueues { views, topic_ids, statuses: Statuses::new() };
        let key = ProgressKey { queue: "q".to_owned(), topic: "t".to_owned(), partition: 0 };
        assert!(queues.without_progress().eq([key.clone()]));
        queues.statuses.insert(key, ProgressStatus::default());
        assert_eq!(queues.without_progress().count(), 0);
    }
}
