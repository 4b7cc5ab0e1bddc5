//! Lists and counts the dead records of queues.

use super::Queues;
use super::calls::ListDead;
use super::settle::check_range;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{DeadRecord, QUEUE_RECORDS_MAX};
use protocol::{PartitionId, TopicPartition};
use serde::{Deserialize, Serialize};
use server_core::error::Error;
use server_core::fan_out::{FanOut, join_all};
use server_core::metadata::Queue;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of partitions that one page asks at the same time.
const LISTS_IN_FLIGHT_MAX: usize = 16;
/// The time that a broker has to respond to [`CountDead`].
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the dead jobs in the partitions that a broker leads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CountDead;

/// The dead jobs of a queue that have no copy in a dead letter.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct DeadJobs {
    pub count: u64,
    /// Whether they keep the queue from taking jobs in some partition.
    pub stop_queue: bool,
}

plain_messages!(CountDead);

declare_call!(CountDead => Vec<(String, DeadJobs)>, 145, Safe);

impl Queues {
    /// Returns the dead jobs of each queue that has any, from the brokers that respond.
    #[boxed]
    pub async fn dead_jobs(&self) -> BTreeMap<String, DeadJobs> {
        let image = self.router.image();
        let mut totals: BTreeMap<String, DeadJobs> = BTreeMap::new();
        if image.queues().next().is_none() {
            return totals;
        }
        let deadline = Instant::now() + COUNT_TIMEOUT;
        let calls: Vec<_> =
            image.brokers().map(|it| self.call_broker(it.id, CountDead, deadline)).collect();
        for (queue, dead) in join_all(calls).await.into_iter().flatten().flatten() {
            let total = totals.entry(queue).or_default();
            total.count += dead.count;
            total.stop_queue |= dead.stop_queue;
        }
        totals
    }

    /// Returns the offset of a queue's first dead record in a partition.
    #[boxed]
    pub async fn first_dead(
        &self,
        queue: &str,
        at: &TopicPartition,
        deadline: Instant,
    ) -> Result<Option<u64>, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = ListDead { queue: queue.to_owned(), from: 0, max: 1 };
        let dead = Box::pin(self.router.route(self, &target, call, deadline)).await?;
        Ok(dead.first().map(|record| record.offset))
    }

    /// Returns up to `max` dead records from a position on, ordered by topic, partition and offset,
    /// and the record after them.
    #[boxed]
    pub async fn list_dead(
        &self,
        queue: &Queue,
        from: Option<(TopicPartition, u64)>,
        max: usize,
        deadline: Instant,
    ) -> Result<(Vec<DeadRecord>, Option<DeadRecord>), Error> {
        check_range("max", Some(max), &(1..=QUEUE_RECORDS_MAX))?;
        let image = self.router.image();
        let mut starts = Vec::new();
        for (name, topic) in queue.topics.keys().filter_map(|id| image.topic_of(*id)) {
            for at in (0..topic.partition_count())
                .map(|number| TopicPartition::new(name.clone(), PartitionId(number)))
            {
                match &from {
                    Some((first, _)) if at < *first => {}
                    Some((first, offset)) if at == *first => starts.push((at, *offset)),
                    Some(_) | None => starts.push((at, 0)),
                }
            }
        }
        starts.sort_unstable();
        let lists = stream::iter(starts).map(|(at, from): (TopicPartition, u64)| async move {
            let target = self.router.partition(&at.topic, at.partition)?;
            let call = ListDead { queue: queue.name.clone(), from, max: max + 1 };
            Box::pin(self.router.route(self, &target, call, deadline)).await
        });
        let mut lists = lists.in_order(LISTS_IN_FLIGHT_MAX);
        let mut records = Vec::new();
        while records.len() <= max
            && let Some(list) = lists.try_next().await?
        {
            records.extend(list);
        }
        let next = records.get(max).cloned();
        records.truncate(max);
        Ok((records, next))
    }
}

impl Serve<ListDead> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: ListDead,
        _: Instant,
    ) -> Result<Vec<DeadRecord>, NotServed> {
        let leader = self.current_leader(&call.queue, target)?;
        Ok(leader.update(|dispatcher, _| {
            let dead = dispatcher.dead_from(call.from).take(call.max.min(QUEUE_RECORDS_MAX + 1));
            dead.map(|(offset, death)| {
                let mut record = DeadRecord::default();
                record.topic = leader.partition.topic.to_string();
                record.partition = leader.partition.partition.0;
                record.offset = offset;
                record.reason = death.map(|it| it.cause.to_string());
                record.delivery_count = death.map(|it| it.deliveries);
                record.died_at = death.map(|it| it.at_ms);
                record
            })
            .collect()
        }))
    }
}

impl Serve<CountDead> for Queues {
    async fn serve(
        &self,
        _: &Target,
        _: CountDead,
        _: Instant,
    ) -> Result<Vec<(String, DeadJobs)>, NotServed> {
        let image = self.router.image();
        let leaders = image.queues().flat_map(|queue| self.local_leaders(queue));
        let counts = leaders.filter_map(|leader| {
            let dead = leader.update(|dispatcher, _| DeadJobs {
                count: dispatcher.dead_without_letters(),
                stop_queue: dispatcher.has_too_many_dead(),
            });
            (dead.count > 0).then(|| (leader.queue_name.clone(), dead))
        });
        Ok(counts.collect())
    }
}
