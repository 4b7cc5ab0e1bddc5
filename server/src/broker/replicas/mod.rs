//! The partitions of the cluster, seen from one node: append, read and trim any of them, and keep the replicas that
//! are here.
//!
//! ```text
//!   Replicas ── produce, fetch, tail, trim ── of any partition: through the router to its leader
//!     ├── append ── the records of a request: each to its partition, in batches
//!     │     └── idempotence ── how the log recognizes what is sent again
//!     ├── copy ── batches of another log, at the offsets that they have there
//!     ├── history ── leader epochs and compaction, by which a copy recognizes its source
//!     ├── calls, serve ── what the leader answers from its own log
//!     ├── here ── the same for clients that find leaders by themselves
//!     ├── traffic ── what was written to each topic and read from it here
//!     ├── normalize ── the batch as the topic's settings want it
//!     ├── admission, disks ── how much is taken at once, and whether there is room for it
//!     └── hosted ── the replicas of this node: which are open, and how far they follow the metadata
//! ```

mod admission;
mod append;
mod calls;
mod copy;
mod disks;
mod here;
mod history;
mod hosted;
mod idempotence;
mod normalize;
mod request;
mod serve;
mod traffic;
mod turns;

pub(super) use admission::Admission;
pub use append::{Append, AppendResult, AppendTerms, NewRecord, RecordResult};
pub(super) use calls::{AppendBatch, FetchBatches, GetTail, NoteDisk, TrimLog};
pub(super) use copy::CopyBatches;
pub(super) use disks::describe;
pub use here::{AppendedHere, PartitionHere, ProduceHere, ReadHere, ReadLimits};
pub(super) use history::GetHistory;
pub use idempotence::Idempotence;
pub use request::{Durability, Fetch, Fetched, Produce, Produced};
pub(super) use traffic::TopicTraffic;

use super::copies::Copies;
use super::routing::{Router, Target};
use crate::error::{Error, ErrorKind};
use crate::metadata::Topic;
use crate::partition::{Freshness, LogEnds, Replicated};
use disks::Disks;
use hosted::Hosted;
use parking_lot::{Mutex, MutexGuard};
use protocol::batch::{Compression, RecordBatch};
use protocol::{PartitionId, TopicName};
use raft::{Acks, GroupId};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::{MemoryPart, Store};
use tokio::time::Instant;
use traffic::Traffic;
use turns::Turns;
use uuid::Uuid;

/// How long a read looks for a leader, beyond the wait asked for.
pub(super) const READ_DEADLINE: Duration = Duration::from_secs(5);
/// The most bytes of batches in a fetch response, which must fit into one message between brokers together with their lengths.
const FETCH_BYTES_MAX: usize = raft::transport::MESSAGE_BYTES_MAX / 16 * 15;

/// The partitions of the cluster, and the replicas on this node.
pub struct Replicas {
    router: Arc<Router>,
    store: Store,
    admission: Admission,
    copies: Copies,
    /// How full the disks of other brokers are.
    disks: Disks,
    hosted: Hosted,
    /// What the state machines of the partitions that are open here keep.
    replicated: Mutex<BTreeMap<GroupId, Replicated>>,
    /// The partitions that records without a key go to.
    turns: Turns,
    traffic: Traffic,
}

impl Replicas {
    /// Begins with the replicas that are on the disk.
    pub(super) fn new(
        router: Arc<Router>,
        store: Store,
        admission: Admission,
        copies: Copies,
    ) -> io::Result<Self> {
        Ok(Self {
            hosted: Hosted::on_disk(&store)?,
            router,
            store,
            admission,
            copies,
            disks: Disks::default(),
            replicated: Mutex::default(),
            turns: Turns::default(),
            traffic: Traffic::default(),
        })
    }

    /// Begins an append of the records of one request to a topic, or to one of its partitions.
    pub fn append(
        &self,
        topic: TopicName,
        partition: Option<PartitionId>,
        compression: Compression,
        idempotence: Idempotence,
    ) -> Result<Append<'_>, Error> {
        Append::new(self, topic, partition, compression, idempotence)
    }

    /// Appends one batch to one partition, here or where its leader is. That of an idempotent producer is there once,
    /// however often it is sent; while its outcome is unknown it is asked for again.
    pub async fn produce(&self, produce: Produce) -> Result<Produced, Error> {
        let Produce { topic, partition, batch, acks, expected_end, deadline } = produce;
        let image = self.router.image();
        let (topic_now, placed) = image.partition(&topic, partition)?;
        let target = Target::placed(format!("{topic}-{partition}"), placed);
        let append = AppendBatch { batch, acks, expected_end };
        self.append_batch(topic_now, &target, append, deadline).await
    }

    /// The same for a partition whose topic was looked up.
    async fn append_batch(
        &self,
        topic: &Topic,
        target: &Target,
        append: AppendBatch,
        deadline: Instant,
    ) -> Result<Produced, Error> {
        check_acks(&append.batch, append.acks)?;
        let bytes = append.batch.bytes().len();
        check_batch_size(&target.name, bytes, topic.settings.batch_bytes_max())?;
        let _place = self.admission.produce(bytes)?;
        self.router.route(self, target, append, deadline).await
    }

    /// Reads one partition, here or where its leader is.
    pub async fn fetch(&self, fetch: Fetch) -> Result<Fetched, Error> {
        let Fetch { topic, partition, from, bytes_max, bytes_min, wait, freshness } = fetch;
        let target = self.router.partition(&topic, partition)?;
        // While the leader waits for `bytes_min`, it may add one more batch of the largest size.
        let (batch_bytes_max, transfer_time) = {
            let image = self.router.image();
            let settings = &image.topic(&topic)?.settings;
            (settings.batch_bytes_max(), settings.transfer_time())
        };
        let bytes_max = bytes_max.min(FETCH_BYTES_MAX);
        let bytes_min = bytes_min.min(FETCH_BYTES_MAX.saturating_sub(batch_bytes_max));
        let call = FetchBatches {
            from,
            bytes_max: bytes_max.try_into().unwrap_or(u64::MAX),
            bytes_min: bytes_min.try_into().unwrap_or(u64::MAX),
            wait,
            freshness,
        };
        let _place = self.admission.fetch()?;
        let deadline = Instant::now() + wait + READ_DEADLINE + transfer_time;
        self.router.route(self, &target, call, deadline).await
    }

    /// Counts what was fetched once as read by a further reader.
    pub fn count_further_reader(&self, topic: Uuid, fetched: &Fetched) {
        self.traffic.fetched(topic, &fetched.batches);
    }

    /// The ends of a partition.
    pub async fn tail(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
    ) -> Result<LogEnds, Error> {
        self.tail_by(topic, partition, freshness, Instant::now() + READ_DEADLINE).await
    }

    /// The ends of a partition, by a deadline.
    pub(super) async fn tail_by(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<LogEnds, Error> {
        let target = self.router.partition(topic, partition)?;
        self.router.route(self, &target, GetTail { freshness }, deadline).await
    }

    /// Moves the log start of a partition up to `offset`.
    pub async fn trim(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        offset: u64,
        deadline: Instant,
    ) -> Result<LogEnds, Error> {
        let target = self.router.partition(topic, partition)?;
        self.router.route(self, &target, TrimLog { offset }, deadline).await
    }

    /// What the state machine of a partition keeps whose replica is open here.
    pub(super) fn replicated(&self, group: GroupId) -> Option<Replicated> {
        self.all_replicated().get(&group).cloned()
    }

    /// The same of all partitions.
    pub(super) fn all_replicated(&self) -> MutexGuard<'_, BTreeMap<GroupId, Replicated>> {
        self.replicated.lock()
    }

    /// What was written to the topics and read from them through this node, since its start.
    pub(super) fn traffic(&self) -> HashMap<Uuid, TopicTraffic> {
        self.traffic.read(&self.router.image())
    }

    /// The time by the clock of this node, in milliseconds since 1970.
    pub(super) fn now_ms(&self) -> i64 {
        self.store.clock().now_ms()
    }

    /// Returns the sessions of mirrors and restores.
    pub(super) fn copies(&self) -> &Copies {
        &self.copies
    }

    /// The logs of this node.
    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// The bounds of what is worked on at once.
    pub(super) fn admission(&self) -> &Admission {
        &self.admission
    }

    /// The memory that batches take which are being produced.
    pub(super) fn memory(&self) -> MemoryPart {
        self.admission.memory()
    }
}

fn check_acks(batch: &RecordBatch, acks: Acks) -> Result<(), Error> {
    if batch.sequenced().is_none() || acks == Acks::Quorum {
        return Ok(());
    }
    let message = "an idempotent producer's batch is answered once a quorum has it: acks=quorum";
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

fn check_batch_size(name: &str, bytes: usize, bytes_max: usize) -> Result<(), Error> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message =
        format!("{name}: a batch of {bytes} bytes; max.message.bytes of the topic is {bytes_max}");
    Err(Error::new(ErrorKind::RecordTooLarge, message))
}
