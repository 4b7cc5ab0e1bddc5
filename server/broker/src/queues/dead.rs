//! Lists the dead records of a queue.

use super::Queues;
use super::calls::ListDead;
use super::settle::check_range;
use crate::routing::{NotServed, Serve, Target};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{DeadRecord, QUEUE_RECORDS_MAX};
use protocol::{PartitionId, TopicPartition};
use server_core::error::Error;
use server_core::fan_out::FanOut;
use server_core::metadata::Queue;
use server_core::tasks::boxed;
use tokio::time::Instant;

/// The maximum number of partitions that one page asks at the same time.
const LISTS_IN_FLIGHT_MAX: usize = 16;

impl Queues {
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
