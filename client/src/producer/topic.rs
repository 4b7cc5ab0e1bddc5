//! A producer's state for one topic. Each partition has a queue, which is created for its first
//! record.

use super::queue::Queue;
use super::record::NewRecord;
use crate::Error;
use parking_lot::Mutex;
use protocol::partitioner::Partitioner;
use protocol::{PartitionId, TopicName};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::time::Instant;

/// A topic's cached partition count and its partition queues.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: TopicName,
    /// The time of the metadata lookup.
    pub(super) loaded_at: Instant,
    /// The number of partitions.
    pub(super) partitions: u32,
    /// The counter of the sticky partitioner, which sends each batch of keyless records to the next
    /// partition.
    sticky_counter: AtomicU32,
    /// Shared with the earlier and later states of this topic, so that a partition never has two
    /// queues.
    queues: Arc<Mutex<Vec<Option<Arc<Queue>>>>>,
}

impl Topic {
    /// Creates the state of a topic with at least one partition, keeping the queues of the previous
    /// state, `previous`.
    pub(super) fn new(name: TopicName, partitions: u32, previous: Option<&Self>) -> Self {
        let queues = previous.map_or_default(|previous| Arc::clone(&previous.queues));
        let sticky_counter = AtomicU32::new(rand::random_range(0..partitions.max(1)));
        Self { name, loaded_at: Instant::now(), partitions, sticky_counter, queues }
    }

    /// Chooses the partition for a record.
    pub(super) fn choose_partition(
        &self,
        record: &NewRecord<'_>,
        partitioner: &dyn Partitioner,
    ) -> Result<PartitionId, Error> {
        let partition = match (record.partition, record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partitioner.partition(key, self.partitions),
            (None, None) => self.sticky_partition(record.bytes()),
        };
        if partition.0 < self.partitions {
            return Ok(partition);
        }
        let name = &self.name;
        let count = self.partitions;
        Err(Error::Invalid(format!("topic {name} has no partition {partition}: it has {count}")))
    }

    /// Chooses the partition for a keyless record. Stays on one partition while its open batch has
    /// space, then moves to the next.
    fn sticky_partition(&self, bytes: usize) -> PartitionId {
        let partition_for = |counter: u32| PartitionId(counter % self.partitions.max(1));
        let counter = self.sticky_counter.load(Ordering::Relaxed);
        let queue = self.queues().get(queue_index(partition_for(counter))).cloned().flatten();
        if queue.is_none_or(|queue| queue.fits_open_batch(bytes)) {
            return partition_for(counter);
        }
        let next = counter.wrapping_add(1);
        // If two callers find the batch closed, only one advances the counter, and both use the
        // same partition.
        self.sticky_counter
            .compare_exchange(counter, next, Ordering::Relaxed, Ordering::Relaxed)
            .ok();
        partition_for(next)
    }

    /// Returns the partition's queue, creating it with `create` if necessary.
    pub(super) fn queue(
        &self,
        partition: PartitionId,
        create: impl FnOnce() -> Arc<Queue>,
    ) -> Arc<Queue> {
        let index = queue_index(partition);
        let mut queues = self.queues();
        if queues.len() <= index {
            queues.resize(index + 1, None);
        }
        let slot = queues.get_mut(index).expect("the vector was just resized");
        Arc::clone(slot.get_or_insert_with(create))
    }

    /// Returns all queues created so far.
    pub(super) fn all_queues(&self) -> Vec<Arc<Queue>> {
        self.queues().iter().flatten().cloned().collect()
    }

    fn queues(&self) -> parking_lot::MutexGuard<'_, Vec<Option<Arc<Queue>>>> {
        self.queues.lock()
    }
}

fn queue_index(partition: PartitionId) -> usize {
    usize::try_from(partition.0).expect("at most 1000")
}

#[cfg(test)]
mod tests {
    use super::super::queue::Limits;
    use super::*;
    use protocol::partitioner::Murmur2;
    use std::time::Duration;

    fn topic(partitions: u32) -> Topic {
        Topic::new(TopicName::new("t").unwrap(), partitions, None)
    }

    #[test]
    fn partitioner_prefers_explicit_partition_then_key_then_round_robin() {
        let topic = topic(3);
        let by_length = |key: &[u8], _: u32| PartitionId(u32::try_from(key.len()).unwrap());
        let keyed = NewRecord::to("t").key("ab");
        let choose = |record: &NewRecord<'_>| {
            topic.choose_partition(record, &by_length).map(|partition| partition.0)
        };
        assert_eq!(choose(&keyed), Ok(2));
        assert_eq!(choose(&keyed.clone().partition(PartitionId(1))), Ok(1));
        let first = choose(&NewRecord::to("t")).unwrap();
        assert_eq!(choose(&NewRecord::to("t")), Ok(first), "no batch was closed there");
        let limits = Limits { batch_bytes: 1000, batch_records: 100, linger: Duration::ZERO };
        let queue = |partition| Arc::new(Queue::new(partition, limits));
        topic.queue(PartitionId(first), || queue(PartitionId(first)));
        let next = (first + 1) % 3;
        assert_eq!(choose(&NewRecord::to("t")), Ok(next), "the batch was sent");
        assert_eq!(choose(&NewRecord::to("t")), Ok(next));
    }

    #[test]
    fn unknown_partition_is_named_in_the_error() {
        let record = NewRecord::to("t").partition(PartitionId(3));
        let error = topic(3).choose_partition(&record, &Murmur2).unwrap_err();
        assert_eq!(error, Error::Invalid("topic t has no partition 3: it has 3".to_owned()));
    }
}
