//! Lists and describes queues. The counts are those of the leaders, and may include changes that
//! are being replicated.

use super::calls::{GetQueueDetails, PartitionDetails};
use super::leader::{QueueLeader, RecordTimes};
use super::{Queues, placements};
use crate::routing::{NotServed, Serve, Target};
use futures::{StreamExt, stream};
use protocol::api::{ProgressStatus, QueuePartitionView, QueueSummary, QueueTiming, QueueView};
use raft::NodeId;
use server_core::error::Error;
use server_core::fan_out::join_all;
use server_core::metadata::{Image, Queue};
use server_core::tasks::boxed;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

const STATS_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a broker spends on counting unread records.
const COUNTS_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of partitions that are counted concurrently.
const COUNTS_IN_FLIGHT_MAX: usize = 16;
/// The time that a broker spends on reading the timestamps of the oldest records.
const TIMESTAMPS_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a count waits for one partition's scheduled records to be read.
const SCHEDULE_TIMEOUT: Duration = Duration::from_secs(1);

impl Queues {
    /// Lists all queues with their totals and timing, sorted by name.
    #[boxed]
    pub async fn list_with_timing(
        &self,
        sees: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<(QueueSummary, QueueTiming)>, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        if image.queues().next().is_none() {
            return Ok(Vec::new());
        }
        let mut details = self.gather_details(&image, None).await;
        let describe = |queue: &Arc<Queue>| {
            let mut partitions = details.remove(&queue.id).unwrap_or_default();
            partitions.retain(|it| sees(&it.view.topic));
            (summary(&image, queue, &partitions, sees), partitions.iter().map(|it| it.timing).sum())
        };
        Ok(image.queues().map(describe).collect())
    }

    /// Describes a queue with those of its partitions whose leader responds.
    #[boxed]
    pub async fn describe(&self, queue: &Queue) -> QueueView {
        self.describe_with_details(queue, &|_| true).await.0
    }

    /// Describes a queue without the topics that `sees` leaves out, and without their jobs.
    #[boxed]
    pub async fn describe_with_details(
        &self,
        queue: &Queue,
        sees: &(dyn Fn(&str) -> bool + Sync),
    ) -> (QueueView, Vec<PartitionDetails>) {
        let image = self.router.image();
        let mut details = self
            .gather_details(&image, Some(&queue.name))
            .await
            .remove(&queue.id)
            .unwrap_or_default();
        details.retain(|it| sees(&it.view.topic));
        let mut overrides = queue.settings.overrides().clone();
        if queue.settings.dead_letter_topic.as_ref().is_some_and(|it| !sees(it.as_str())) {
            overrides.remove(server_core::queue::names::DEAD_LETTER_TOPIC);
        }
        let view = QueueView {
            summary: summary(&image, queue, &details, sees),
            overrides,
            partitions: details.iter().map(|it| it.view.clone()).collect(),
        };
        (view, details)
    }

    /// Returns the state of a queue in the partitions that this node leads.
    pub fn local_details(&self, queue: &Queue) -> Vec<PartitionDetails> {
        self.local_leaders(queue).iter().map(|leader| self.details(leader)).collect()
    }

    /// Counts the backlogs in the partitions that this node leads, and reads the times of their
    /// first ready records. Until then, [`Self::local_details`] takes each new offset for a
    /// record.
    #[boxed]
    pub async fn count_backlogs(&self) {
        let image = self.router.image();
        self.measure(image.queues().flat_map(|queue| self.local_leaders(queue)).collect()).await;
    }

    async fn measure(&self, leaders: Vec<Arc<QueueLeader>>) {
        let measure = |leader: Arc<QueueLeader>| async move {
            drop(self.count_expired(&leader).await);
            drop(timeout(SCHEDULE_TIMEOUT, Box::pin(self.update_schedule(&leader))).await);
            let deadline = Instant::now() + SCHEDULE_TIMEOUT;
            let scheduled = Box::pin(self.count_unread_scheduled(&leader, deadline)).await;
            leader.count_backlog(scheduled).await;
            Box::pin(self.read_first_ready(&leader)).await;
        };
        let measured = stream::iter(leaders).for_each_concurrent(COUNTS_IN_FLIGHT_MAX, measure);
        // A count that is cut short still fills the replica's cache for the next one.
        drop(timeout(COUNTS_TIMEOUT, measured).await);
    }

    async fn read_first_ready(&self, leader: &QueueLeader) {
        let mut first_ready = BTreeMap::new();
        for offset in
            leader.update(|dispatcher, end| dispatcher.first_ready(end)).into_iter().flatten()
        {
            let known = leader.state.lock().first_ready.get(&offset).copied();
            let times = if known.is_some() { known } else { self.times_from(leader, offset).await };
            first_ready.extend(times.map(|times| (offset, times)));
        }
        leader.state.lock().first_ready = first_ready;
    }

    /// Returns the times of the first record at or shortly after an offset.
    async fn times_from(&self, leader: &QueueLeader, offset: u64) -> Option<RecordTimes> {
        let chunk = self.inspect(leader, offset).await.ok()?;
        let arrival = chunk.get(offset).or_else(|gap| chunk.get(gap.end)).ok()?.arrival();
        Some(RecordTimes { timestamp: arrival.timestamp, due_ms: arrival.due_ms })
    }

    pub(super) fn local_leaders(&self, queue: &Queue) -> Vec<Arc<QueueLeader>> {
        let image = self.router.image();
        let mut leaders = self
            .leaders_among(&queue.name, placements(&image, queue).map(|placement| placement.group));
        leaders.retain(|leader| leader.replica.has_quorum());
        leaders
    }

    fn details(&self, leader: &QueueLeader) -> PartitionDetails {
        let end = leader.update(|_, end| end);
        let wall_ms = leader.wall_ms();
        let state = leader.state.lock();
        let dispatcher = &state.dispatcher;
        let view = QueuePartitionView {
            topic: leader.partition.topic.to_string(),
            partition: leader.partition.partition.0,
            leader: self.router.id().0,
            leader_epoch: leader.term.get(),
            start_offset: dispatcher.start_offset(),
            end_offset: end,
            counts: dispatcher.counts(end),
            oldest_timestamp: None,
            at_limit: dispatcher.is_at_limit(),
            dead_letter_error: state.dead_letter_error.clone(),
        };

        let age_ms = |times: &RecordTimes| {
            let delayed_until =
                times.timestamp.saturating_add_unsigned(dispatcher.settings.delay_ms);
            let since_ms = times.due_ms.map_or(delayed_until, |due_ms| due_ms.max(delayed_until));
            u64::try_from(wall_ms.saturating_sub(since_ms)).unwrap_or(0)
        };
        let mut timing = QueueTiming::default();
        timing.oldest_ready_age_ms =
            state.first_ready.values().map(age_ms).max().filter(|_| view.counts.ready > 0);
        timing.scheduled = dispatcher.scheduled();

        let mut progress = ProgressStatus::default();
        progress.topic.clone_from(&view.topic);
        progress.partition = view.partition;
        progress.version = format!("{}.{}.{}", leader.cursor, leader.term, state.changes);
        if let Some(source) = dispatcher.copied_from() {
            progress.copied_from = Some(source.cluster);
            progress.copied_version.clone_from(&source.version);
            progress.interrupted = source.interrupted;
        }
        progress.is_used = dispatcher.is_used();
        PartitionDetails { queue_id: leader.queue_id, view, timing, progress }
    }

    /// Returns the partitions of each queue by its id, sorted and each from its latest leader.
    async fn gather_details(
        &self,
        image: &Image,
        queue: Option<&String>,
    ) -> BTreeMap<u64, Vec<PartitionDetails>> {
        let calls: Vec<_> =
            image.brokers().map(|broker| self.details_of(broker.id, queue.cloned())).collect();
        let mut details: BTreeMap<u64, Vec<PartitionDetails>> = BTreeMap::new();
        for partition in join_all(calls).await.into_iter().flatten().flatten() {
            details.entry(partition.queue_id).or_default().push(partition);
        }
        for partitions in details.values_mut() {
            partitions.sort_by_cached_key(|detail| {
                (
                    detail.view.topic.clone(),
                    detail.view.partition,
                    Reverse(detail.view.leader_epoch),
                )
            });
            partitions.dedup_by(|a, b| {
                a.view.topic == b.view.topic && a.view.partition == b.view.partition
            });
        }
        details
    }

    async fn details_of(
        &self,
        broker: NodeId,
        queue: Option<String>,
    ) -> Result<Vec<PartitionDetails>, Error> {
        let deadline = Instant::now() + STATS_TIMEOUT;
        self.call_broker(broker, GetQueueDetails { queue }, deadline).await
    }
}

impl Serve<GetQueueDetails> for Queues {
    async fn serve(
        &self,
        _: &Target,
        call: GetQueueDetails,
        _: Instant,
    ) -> Result<Vec<PartitionDetails>, NotServed> {
        let image = self.router.image();
        let Some(name) = call.queue else {
            self.count_backlogs().await;
            return Ok(image.queues().flat_map(|queue| self.local_details(queue)).collect());
        };
        let leaders = self.local_leaders(image.queue(&name)?);
        self.measure(leaders.clone()).await;
        let deadline = Instant::now() + TIMESTAMPS_TIMEOUT;
        let mut partitions = Vec::new();
        for leader in leaders {
            let mut details = self.details(&leader);
            let view = &mut details.view;
            if view.start_offset < view.end_offset && Instant::now() < deadline {
                let times = timeout_at(deadline, self.times_from(&leader, view.start_offset)).await;
                view.oldest_timestamp = times.ok().flatten().map(|times| times.timestamp);
            }
            partitions.push(details);
        }
        Ok(partitions)
    }
}

fn summary(
    image: &Image,
    queue: &Queue,
    partitions: &[PartitionDetails],
    sees: &(dyn Fn(&str) -> bool + Sync),
) -> QueueSummary {
    let topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
    let visible: Vec<_> = topics.filter(|(name, _)| sees(name.as_str())).collect();
    let count: usize = visible.iter().map(|(_, topic)| topic.partitions.len()).sum();
    let unavailable = count.saturating_sub(partitions.len());
    let mut topics: Vec<String> = visible.iter().map(|(name, _)| name.to_string()).collect();
    topics.sort_unstable();
    let mut config = queue.settings.config();
    config.dead_letter_topic.take_if(|topic| !sees(topic));
    QueueSummary {
        name: queue.name.clone(),
        topics,
        config,
        counts: partitions.iter().map(|partition| partition.view.counts).sum(),
        unavailable_partitions: unavailable.try_into().unwrap_or(u64::MAX),
    }
}
