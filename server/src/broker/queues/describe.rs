//! Lists and describes queues. The counts are those of the leaders, and may include changes that are being replicated.

use super::calls::{GetQueueStats, QueueStats};
use super::leader::QueueLeader;
use super::reader::Chunk;
use super::{Queues, placements};
use crate::broker::routing::{NotServed, Serve, Target};
use crate::error::Error;
use crate::metadata::{Image, Queue};
use futures::future::join_all;
use futures::{StreamExt, stream};
use protocol::api::{QueuePartitionView, QueueSummary, QueueView};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const STATS_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a broker spends on counting unread records.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of partitions that are counted concurrently.
const COUNTS_IN_FLIGHT_MAX: usize = 16;
/// The time that a broker spends on reading the timestamps of the oldest records.
const TIMESTAMPS_TIMEOUT: Duration = Duration::from_secs(2);

impl Queues {
    /// Lists all queues with their totals, sorted by name.
    pub async fn list(&self) -> Result<Vec<QueueSummary>, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        if image.queues().next().is_none() {
            return Ok(Vec::new());
        }
        let mut stats = self.gather_stats(&image, None).await;
        Ok(image
            .queues()
            .map(|queue| summary(&image, queue, &stats.remove(&queue.id).unwrap_or_default()))
            .collect())
    }

    /// Describes a queue with those of its partitions whose leader responds.
    pub async fn describe(&self, queue: &Queue) -> QueueView {
        let image = self.router.image();
        let partitions = self
            .gather_stats(&image, Some(&queue.name))
            .await
            .remove(&queue.id)
            .unwrap_or_default();
        let overrides = queue.settings.overrides().clone();
        QueueView { summary: summary(&image, queue, &partitions), overrides, partitions }
    }

    /// Returns the state of a queue in the partitions that this node leads, without timestamps.
    pub fn local_partitions(&self, queue: &Queue) -> Vec<QueuePartitionView> {
        self.local_leaders(queue).iter().map(|leader| self.view(leader)).collect()
    }

    /// Counts the backlogs in the partitions that this node leads. Until then, [`Self::local_partitions`] takes each new
    /// offset for a record.
    pub(crate) async fn count_backlogs(&self) {
        let image = self.router.image();
        count_backlogs(image.queues().flat_map(|queue| self.local_leaders(queue)).collect()).await;
    }

    fn local_leaders(&self, queue: &Queue) -> Vec<Arc<QueueLeader>> {
        let image = self.router.image();
        let mut leaders =
            self.leaders_among(&queue.name, placements(&image, queue).map(|it| it.group));
        leaders.retain(|leader| leader.replica.has_quorum());
        leaders
    }

    fn view(&self, leader: &QueueLeader) -> QueuePartitionView {
        let dead_letter_error = leader.state.lock().dead_letter_error.clone();
        leader.update(|dispatcher, end| QueuePartitionView {
            topic: leader.partition.topic.to_string(),
            partition: leader.partition.partition.0,
            leader: self.router.id().0,
            leader_epoch: leader.term.get(),
            start_offset: dispatcher.start_offset(),
            end_offset: end,
            counts: dispatcher.counts(end),
            oldest_timestamp: None,
            at_limit: dispatcher.is_at_limit(),
            dead_letter_error,
        })
    }

    /// Returns the partitions of each queue by its id, sorted and each from its latest leader.
    async fn gather_stats(
        &self,
        image: &Image,
        queue: Option<&String>,
    ) -> BTreeMap<u64, Vec<QueuePartitionView>> {
        let (call, deadline) =
            (GetQueueStats { queue: queue.cloned() }, Instant::now() + STATS_TIMEOUT);
        let calls: Vec<_> = image
            .brokers()
            .map(|broker| self.call_broker(broker.id, call.clone(), deadline))
            .collect();
        let mut stats: BTreeMap<u64, Vec<QueuePartitionView>> = BTreeMap::new();
        for (queue, partition) in join_all(calls).await.into_iter().flatten().flatten() {
            stats.entry(queue).or_default().push(partition);
        }
        for partitions in stats.values_mut() {
            partitions.sort_by_cached_key(|it| {
                (it.topic.clone(), it.partition, Reverse(it.leader_epoch))
            });
            partitions.dedup_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
        }
        stats
    }
}

impl Serve<GetQueueStats> for Queues {
    async fn serve(
        &self,
        _: &Target,
        call: GetQueueStats,
        _: Instant,
    ) -> Result<QueueStats, NotServed> {
        let (image, mut stats) = (self.router.image(), Vec::new());
        let Some(name) = call.queue else {
            self.count_backlogs().await;
            for queue in image.queues() {
                stats.extend(self.local_partitions(queue).into_iter().map(|view| (queue.id, view)));
            }
            return Ok(stats);
        };
        let leaders = self.local_leaders(image.queue(&name)?);
        count_backlogs(leaders.clone()).await;
        let deadline = Instant::now() + TIMESTAMPS_TIMEOUT;
        for leader in leaders {
            let mut view = self.view(&leader);
            if view.start_offset < view.end_offset
                && Instant::now() < deadline
                && let Ok(chunk) =
                    Chunk::read(self, &leader.target, view.start_offset, deadline).await
            {
                let oldest = chunk.get(view.start_offset).or_else(|gap| chunk.get(gap.end));
                view.oldest_timestamp = oldest.ok().map(|it| it.record.timestamp);
            }
            stats.push((leader.queue_id, view));
        }
        Ok(stats)
    }
}

async fn count_backlogs(leaders: Vec<Arc<QueueLeader>>) {
    let count = |leader: Arc<QueueLeader>| async move { leader.count_backlog().await };
    let counts = stream::iter(leaders).for_each_concurrent(COUNTS_IN_FLIGHT_MAX, count);
    // A count that is cut short still fills the replica's cache for the next one.
    drop(timeout(COUNTS_TIMEOUT, counts).await);
}

fn summary(image: &Image, queue: &Queue, partitions: &[QueuePartitionView]) -> QueueSummary {
    let topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
    let mut topics: Vec<String> = topics.map(|(name, _)| name.to_string()).collect();
    topics.sort_unstable();
    let unavailable = placements(image, queue).count().saturating_sub(partitions.len());
    QueueSummary {
        name: queue.name.clone(),
        topics,
        config: queue.settings.config(),
        counts: partitions.iter().map(|partition| partition.counts).sum(),
        unavailable_partitions: unavailable.try_into().unwrap_or(u64::MAX),
    }
}
