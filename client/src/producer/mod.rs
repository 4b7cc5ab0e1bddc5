//! A producer that batches records and sends them directly to the partition leaders, without
//! duplicates.
//!
//! ```text
//!   send ── buffer space ── partitioner ── queue (one per partition) ── send task ── leader
//!                                          batches by size and linger       │
//!                                                               window: at most 5 in flight
//! ```
//!
//! Invariants:
//! - Unacknowledged records take at most [`ProducerBuilder::buffer_bytes`] in total. When the
//!   buffer is full, `send` waits. A [`TopicWriter`] also accepts a larger record, which then has
//!   the buffer to itself.
//! - The records of a partition are appended in the order in which they were passed to the
//!   producer, except that failed records are missing.
//! - With idempotence, a record is appended at most once, regardless of retries. Without it, a
//!   record that may have been appended is retried only with [`ProducerBuilder::retry_unknown`].
//! - Every failure reports the outcome of the record: not appended, or unknown.

mod builder;
mod delivery;
mod queue;
mod record;
mod sender;
mod topic;
mod window;
mod writer;

pub use builder::{IN_FLIGHT_MAX, ProducerBuilder};
pub use delivery::{Delivery, SendError, Sent};
pub use record::NewRecord;
pub use writer::TopicWriter;

use super::leaders::{METADATA_AGE_MAX, MetadataCache};
use super::{Client, Error};
use crate::bootstrap::Bootstrap;
use crate::tasks::Tasks;
use futures::future::join_all;
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use protocol::partitioner::Partitioner;
use protocol::{PartitionId, TopicName};
use queue::{Limits, Queue};
use sender::{PartitionSender, SendSettings, SenderContext};
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use topic::Topic;
use window::Session;

/// The buffer space charged for each record in addition to its contents.
const RECORD_OVERHEAD_BYTES: usize = 64;
/// How long closing the producer waits for its partition tasks to stop after the flush.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A client that sends records to topics. Clones share the same buffer and connections.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let data = tempfile::tempdir()?;
/// # let server = server::Server::start_alone(data.path()).await?;
/// # let address = server.http_address().to_string();
/// # let client = client::Client::new(&[address.clone()], std::time::Duration::from_secs(10));
/// # let new = client::NewTopic { partitions: Some(3), ..Default::default() };
/// # client.create(&client::TopicName::new("orders")?, &new).await?;
/// use client::Producer;
/// use client::producer::NewRecord;
///
/// let producer = Producer::builder([address]).build()?;
///
/// // The first await waits for space in the producer's buffer, the second for the acknowledgement.
/// let sent = producer.send("orders", "ada", "tea").await?.await?;
/// println!("partition {} offset {}", sent.partition, sent.offset);
///
/// // Omit the second await to let the producer batch the records.
/// for cups in 1..=3_u8 {
///     let count = cups.to_string();
///     let record = NewRecord::to("orders").key("ada").value(&count).header("source", "web");
///     producer.send_record(record).await?;
/// }
/// producer.flush().await?;
/// # producer.close().await?;
/// # server.shutdown().await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<SenderContext>,
    partitioner: Arc<dyn Partitioner>,
    limits: Limits,
    buffer_bytes: usize,
    buffer_permits: Arc<Semaphore>,
    topics: RwLock<HashMap<String, Arc<Topic>>>,
    idempotent: bool,
    /// The producer ID and epoch, requested before the first record is accepted.
    identity: OnceCell<(i64, i16)>,
    tasks: Tasks,
}

impl Producer {
    /// Returns a builder for a producer. `servers` lists one or more brokers of the cluster as
    /// `host:port`.
    pub fn builder(servers: impl IntoIterator<Item = impl Into<String>>) -> ProducerBuilder {
        ProducerBuilder::new(Bootstrap::servers(servers.into_iter().map(Into::into).collect()))
    }

    fn new(
        client: Client,
        partitioner: Arc<dyn Partitioner>,
        limits: Limits,
        buffer_bytes: usize,
        settings: SendSettings,
        idempotent: bool,
    ) -> Self {
        let metadata = MetadataCache::new(client.clone());
        let context =
            Arc::new(SenderContext { client, metadata, settings, first_error: Mutex::default() });
        let inner = Inner {
            context,
            partitioner,
            limits,
            buffer_bytes,
            buffer_permits: Arc::new(Semaphore::new(buffer_bytes)),
            topics: RwLock::default(),
            idempotent,
            identity: OnceCell::new(),
            tasks: Tasks::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sends a record with a key and a value.
    ///
    /// Waits until the record fits in the producer's buffer of [`ProducerBuilder::buffer_bytes`],
    /// and then returns a future for its partition and offset. The records of a partition are
    /// appended in the order in which they were buffered.
    ///
    /// # Errors
    /// Fails without sending anything if the topic does not exist or cannot be looked up, or if the
    /// record is larger than the buffer.
    pub async fn send(
        &self,
        topic: &str,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Delivery, SendError> {
        let key = key.as_ref();
        let value = value.as_ref();
        self.send_record(NewRecord::to(topic).key(key).value(value)).await
    }

    /// Sends a record, as [`Producer::send`] does.
    ///
    /// # Errors
    /// Returns the same errors as [`Producer::send`].
    pub async fn send_record(&self, record: NewRecord<'_>) -> Result<Delivery, SendError> {
        let permit = self.reserve(record.bytes() + RECORD_OVERHEAD_BYTES).await?;
        let topic = self.topic(record.topic).await?;
        let partition = topic.choose_partition(&record, &*self.inner.partitioner)?;
        let queue = topic.queue(partition, || self.start_sender(&topic.name, partition));
        let timestamp = record.timestamp.unwrap_or_else(|| Timestamp::now().as_millisecond());
        Ok(queue.push(&record, timestamp, permit))
    }

    /// Returns a writer for loading many records into one topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist or cannot be looked up, or if no producer ID can be
    /// allocated.
    pub async fn writer(&self, topic: &str) -> Result<TopicWriter, Error> {
        Ok(TopicWriter::new(self.clone(), self.topic(topic).await?))
    }

    /// Sends all buffered records without waiting for the linger period, and waits until each of
    /// them is acknowledged or has failed.
    ///
    /// # Errors
    /// Returns the first delivery failure since the last flush.
    pub async fn flush(&self) -> Result<(), SendError> {
        let topics: Vec<Arc<Topic>> = {
            let topics = self.inner.topics.read();
            topics.values().cloned().collect()
        };
        let outcomes =
            topics.iter().flat_map(|topic| topic.all_queues()).flat_map(|queue| queue.flush());
        join_all(outcomes).await;
        let mut first_error = self.inner.context.first_error.lock();
        first_error.take().map_or(Ok(()), Err)
    }

    /// Stops accepting records, flushes the buffer, and stops the producer's tasks.
    ///
    /// # Errors
    /// Returns the first delivery failure since the last flush.
    pub async fn close(&self) -> Result<(), SendError> {
        self.inner.buffer_permits.close();
        let flushed = self.flush().await;
        self.inner.tasks.close(CLOSE_TIMEOUT).await;
        flushed
    }

    /// Reserves `bytes` in the buffer, waiting for free space if necessary.
    async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let capacity = self.inner.buffer_bytes;
        let permits = u32::try_from(bytes).ok().filter(|_| bytes <= capacity).ok_or_else(|| {
            Error::Invalid(format!(
                "the record needs {bytes} bytes, but the buffer has only {capacity}"
            ))
        })?;
        let permit = Arc::clone(&self.inner.buffer_permits).acquire_many_owned(permits).await;
        permit.map_err(|_closed| Error::Closed)
    }

    /// Returns the state of a topic, looking up its metadata if the topic is new or the cached
    /// entry is stale.
    async fn topic(&self, name: &str) -> Result<Arc<Topic>, Error> {
        let inner = &*self.inner;
        let cached = inner.topics.read().get(name).cloned();
        if let Some(cached) = &cached
            && cached.loaded_at.elapsed() < METADATA_AGE_MAX
        {
            return Ok(Arc::clone(cached));
        }
        if inner.idempotent {
            inner.identity.get_or_try_init(|| inner.context.client.new_producer()).await?;
        }
        let name = TopicName::new(name).map_err(|error| Error::Invalid(error.message))?;
        let partitions = match (inner.context.metadata.partitions(&name).await, cached) {
            (Ok(partitions), _) => partitions,
            // Use the stale entry for now. The next send repeats the lookup.
            (Err(_), Some(cached)) => return Ok(cached),
            (Err(error), None) => return Err(error),
        };
        let mut topics = inner.topics.write();
        let previous = topics.get(name.as_str()).cloned();
        if let Some(topic) = &previous
            && topic.loaded_at.elapsed() < METADATA_AGE_MAX
        {
            return Ok(Arc::clone(topic));
        }
        let topic = Arc::new(Topic::new(name.clone(), partitions, previous.as_deref()));
        topics.insert(name.into(), Arc::clone(&topic));
        Ok(topic)
    }

    /// Creates a partition's queue and spawns the task that drains it.
    fn start_sender(&self, topic: &TopicName, partition: PartitionId) -> Arc<Queue> {
        let queue = Arc::new(Queue::new(partition, self.inner.limits));
        let identity = self.inner.identity.get();
        let partition_sender = PartitionSender {
            context: Arc::clone(&self.inner.context),
            topic: topic.clone(),
            partition,
            queue: Arc::clone(&queue),
            session: identity.map(|(id, epoch)| Session::new(*id, *epoch)),
        };
        self.inner.tasks.spawn(partition_sender.run());
        queue
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.tasks.shutdown_token().cancel();
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("options", &self.inner.context.settings)
            .field("available_bytes", &self.inner.buffer_permits.available_permits())
            .finish_non_exhaustive()
    }
}
