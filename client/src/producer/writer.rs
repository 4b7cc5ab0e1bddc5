//! A producer's handle for bulk loads into one topic.

use super::queue::Queue;
use super::topic::Topic;
use super::{Delivery, NewRecord, Producer, RECORD_OVERHEAD_BYTES, SendError};
use crate::Error;
use jiff::Timestamp;
use protocol::PartitionId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// A handle for loading many records into one topic, created by [`Producer::writer`].
///
/// It uses the producer's settings, buffer and batches, and differs from [`Producer::send_record`]
/// in three ways:
/// - It keeps the partition count that the topic had at the start, so a key stays in one partition
///   for the whole load.
/// - When the buffer is full, it sends the topic's open batches without waiting for their linger
///   period.
/// - It accepts a record that is larger than the buffer, once the buffer is empty.
pub struct TopicWriter {
    producer: Producer,
    topic: Arc<Topic>,
    /// The queues that this writer has corked, or `None` while the writer is not corked.
    corked: Option<BTreeMap<PartitionId, Arc<Queue>>>,
}

impl TopicWriter {
    pub(super) fn new(producer: Producer, topic: Arc<Topic>) -> Self {
        Self { producer, topic, corked: None }
    }

    /// Returns the number of partitions that the writer distributes records over.
    pub fn partitions(&self) -> u32 {
        self.topic.partitions
    }

    /// Waits until the record fits in the buffer, and then returns a future for its partition and
    /// offset.
    ///
    /// # Errors
    /// Fails without sending anything if the record names another topic or an unknown partition, or
    /// if the producer is closed.
    pub async fn send(&mut self, record: &NewRecord<'_>) -> Result<Delivery, SendError> {
        let Self { producer, topic, .. } = &*self;
        if record.topic != topic.name.as_str() {
            let reason =
                format!("the record is for {}, but the writer for {}", record.topic, topic.name);
            return Err(Error::Invalid(reason).into());
        }
        let bytes = (record.bytes() + RECORD_OVERHEAD_BYTES).min(producer.inner.buffer_bytes);
        let permit = if let Some(permit) = self.try_reserve(bytes) {
            permit
        } else {
            self.send_open_batches();
            producer.reserve(bytes).await?
        };
        let partition = topic.choose_partition(record, &*producer.inner.partitioner)?;
        let queue = topic.queue(partition, || producer.start_sender(&topic.name, partition));
        // Cork only a batch that this record starts. Steady input could otherwise keep an older
        // batch open forever.
        if let Some(corked) = &mut self.corked
            && !corked.contains_key(&partition)
            && !queue.fits_open_batch(record.bytes())
        {
            queue.cork();
            corked.insert(partition, Arc::clone(&queue));
        }
        let timestamp = record.timestamp.unwrap_or_else(|| Timestamp::now().as_millisecond());
        Ok(queue.push(record, timestamp, permit))
    }

    /// Keeps the batches that this writer starts from now on open until [`uncork`](Self::uncork),
    /// as `TCP_CORK` does for a socket.
    ///
    /// Use it around records that are available at once, so that a short linger period does not
    /// split them. Full and flushed batches are still sent. Dropping the writer uncorks it.
    pub fn cork(&mut self) {
        self.corked.get_or_insert_default();
    }

    /// Lets the linger period close batches again. The time spent corked counts towards that
    /// period.
    pub fn uncork(&mut self) {
        for queue in self.corked.take().unwrap_or_default().values() {
            queue.uncork();
        }
    }

    /// Ends the linger period of the topic's open batches. Unlike [`Producer::flush`], it does not
    /// wait for them.
    pub fn send_open_batches(&self) {
        for queue in self.topic.all_queues() {
            queue.end_linger();
        }
    }

    /// [Cancels](SendError::is_cancelled) the records in the topic's open batches. Closed batches
    /// are still sent.
    pub fn discard_open_batches(&self) {
        for queue in self.topic.all_queues() {
            queue.cancel_open();
        }
    }

    fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(bytes).ok()?;
        Arc::clone(&self.producer.inner.buffer_permits).try_acquire_many_owned(permits).ok()
    }
}

impl Drop for TopicWriter {
    fn drop(&mut self) {
        self.uncork();
    }
}

impl fmt::Debug for TopicWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicWriter")
            .field("topic", &self.topic.name)
            .field("partitions", &self.topic.partitions)
            .finish_non_exhaustive()
    }
}
