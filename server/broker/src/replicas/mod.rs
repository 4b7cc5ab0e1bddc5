//! The data path: appends to, reads from and trims any partition of the cluster, and manages this
//! node's replicas.
//!
//! ```text
//!   Replicas ── produce, fetch, tail, trim ── for any partition, routed to its leader
//!     ├── append ── partitions and batches the records of a request
//!     │     └── idempotence, keys ── deduplication of retries
//!     ├── conditional ── appends that depend on the versions of keys
//!     ├── key_queries ── the records of a key, from the leaders' indexes
//!     ├── copy ── appends batches of another log at their original offsets
//!     ├── counts ── the number of records in a range of offsets
//!     ├── copied_transactions ── copies transactions with their markers, and ends unfinished ones
//!     ├── copied_batches ── validates their batches and markers
//!     ├── held_back ── the partitions in which an open transaction hides records
//!     ├── history ── leader epochs and compaction, by which a copy recognizes its source
//!     ├── calls, serve ── requests that a leader serves from its own log
//!     ├── leader_local ── requests that are not forwarded, for clients that locate leaders
//!     │                   themselves
//!     ├── local_fetch ── their fetches from many partitions, within one reservation
//!     ├── quiet ── the partitions that have nothing to read, in one call for each leader
//!     ├── damaged_reads ── reads that the leader cannot serve from its damaged log
//!     ├── forwarded ── the memory of reads that another broker serves
//!     ├── nearest, follower_leases ── reads from the replica in the reader's rack
//!     ├── transactions ── markers, and the open transactions of the local replicas
//!     ├── traffic ── produced and fetched totals per topic on this node
//!     ├── schema_log, schema_ids ── this node's copy of the schema registry, and the check of
//!     │                             records against it
//!     ├── normalize, decoding ── validates and converts batches according to the topic's settings
//!     ├── admission ── concurrency limits
//!     └── hosted ── which local replicas are open, and which metadata revision they reflect
//! ```

mod admission;
mod append;
mod calls;
mod conditional;
mod copied_batches;
mod copied_transactions;
mod copy;
mod counts;
mod damaged_reads;
mod decoding;
mod expiry;
mod follower_leases;
mod forwarded;
mod held_back;
mod history;
mod hosted;
mod idempotence;
mod idempotency_keys;
mod key_queries;
mod leader_append;
mod leader_local;
mod letters;
mod local_fetch;
mod nearest;
mod normalize;
mod oldest;
mod quiet;
mod request;
mod schema_ids;
mod schema_log;
mod serve;
mod sticky_partitioner;
mod traffic;
mod transactions;

pub use admission::Admission;
pub(super) use append::PartitionBatches;
pub use append::{Append, AppendOptions, AppendResult, NewRecord, RecordResult};
pub use calls::{
    AppendBatch, FetchBatches, GetStableEnds, GetTail, ReadBatches, ReadReplica, TrimLog,
};
pub(super) use conditional::Appending;
pub use conditional::Conditional;
pub use copied_transactions::{CopyTransactions, EndCopied, ReadUndecided, ReadWithMarkers};
pub use copy::CopyBatches;
pub(super) use counts::Counted;
pub use counts::{CountRecords, SkipRecords};
pub use damaged_reads::ReadForLeader;
pub use expiry::GetExpiryEnd;
pub(super) use expiry::removals_of;
pub use follower_leases::ConfirmFollower;
pub use held_back::GetHeldBack;
pub use history::{GetHistory, GetTransactionHistory};
pub use idempotence::Idempotence;
pub use idempotency_keys::{
    AppendIdempotent, ClaimIdempotencyKey, FindIdempotencyKey, IdempotentRequest,
};
pub(super) use key_queries::{Confirmation, KEY_WAIT_MAX, page_of, undecided_key};
pub use key_queries::{Purpose, QueryKey};
pub use leader_append::{LocalAppendResult, StartedAppend};
pub use leader_local::{LocalPartition, LocalProduce, LocalRead, ReadLimits};
pub(super) use letters::Letters;
pub use letters::{AppendLetter, BulkLetters};
pub use local_fetch::{Backlog, LocalFetched};
pub use oldest::{FindOldest, OLDEST_STARTS_MAX, TimedRecord};
pub use quiet::AwaitReadable;
pub(super) use quiet::SharedFetch;
pub use request::{Durability, Fetch, Fetched, Produce, Produced, ReadSource};
pub(super) use schema_log::SchemaFollower;
pub use traffic::TopicTraffic;

use crate::copies::Copies;
use crate::disks::Disks;
use crate::routing::{Router, Target};
use follower_leases::FollowerLeases;
use hosted::HostedReplicas;
use parking_lot::{Mutex, MutexGuard};
use protocol::api::Isolation;
use protocol::batch::{Compression, RecordBatch};
use protocol::{PartitionId, TopicName};
use raft::{Acks, GroupId};
use schema_log::SchemaLog;
use server_core::error::{Error, ErrorKind};
use server_core::memory::NodeMemory;
use server_core::metadata::Topic;
use server_core::partition::{Freshness, LogEnds, PartitionRead, PartitionState, StableEnds};
use server_core::record_keys::{KeyCondition, KeyIndexes};
use server_core::tasks::{Tasks, boxed};
use server_core::tier::RemoteTier;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use sticky_partitioner::RoundRobinSlots;
use storage::{MemoryPart, Store};
use thread_safe::ThreadSafe;
use tokio::time::Instant;
use traffic::Traffic;
use uuid::Uuid;

/// How long a read may take to find a leader, in addition to its requested wait.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of the batches in a fetch response, which must fit into one inter-broker
/// message together with their lengths.
const FETCH_BYTES_MAX: usize = raft::transport::MESSAGE_BYTES_MAX / 16 * 15;

/// The partitions of the cluster, and the replicas on this node.
#[derive(ThreadSafe)]
pub struct Replicas {
    router: Arc<Router>,
    store: Store,
    admission: Admission,
    memory: NodeMemory,
    /// When the local leaders were last examined, and whether all of them had a quorum.
    quorum_check: Mutex<Option<(Instant, bool)>>,
    copies: Copies,
    /// The low disks of the cluster, and the topics that fill them.
    disks: Disks,
    hosted: HostedReplicas,
    /// The replicated state of each partition that is open on this node.
    replicated: Mutex<BTreeMap<GroupId, Arc<PartitionState>>>,
    /// The sticky partitioner for records without a key.
    round_robin: RoundRobinSlots,
    traffic: Traffic,
    follower_leases: FollowerLeases,
    schema_log: SchemaLog,
    remote_tier: Arc<RemoteTier>,
    pub(crate) key_indexes: Arc<KeyIndexes>,
}

impl Replicas {
    /// Creates the component with the replicas that are on disk.
    pub fn new(
        router: Arc<Router>,
        store: Store,
        admission: Admission,
        memory: NodeMemory,
        copies: Copies,
        tasks: &Tasks,
    ) -> io::Result<Self> {
        Ok(Self {
            remote_tier: Arc::new(RemoteTier::new(tasks, memory.budgets.tier_caches)),
            key_indexes: Arc::new(KeyIndexes::open(store.dir(), Arc::clone(&memory.record_keys))?),
            hosted: HostedReplicas::on_disk(Arc::clone(&router), store.clone())?,
            disks: Disks::new(Arc::clone(&router), store.clone()),
            router,
            store,
            admission,
            memory,
            quorum_check: Mutex::default(),
            copies,
            replicated: Mutex::default(),
            round_robin: RoundRobinSlots::default(),
            traffic: Traffic::default(),
            follower_leases: FollowerLeases::default(),
            schema_log: SchemaLog::default(),
        })
    }

    /// Returns the low disks of the cluster.
    pub fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Returns the state of this node's replicas.
    pub fn hosted(&self) -> &HostedReplicas {
        &self.hosted
    }

    /// Watches this node's disk for as long as the broker runs.
    pub(crate) async fn watch_disk(self: Arc<Self>) {
        self.disks.watch_disk(|| self.reopen_stopped()).await;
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

    /// Appends one batch to a partition through its leader. A batch from an idempotent producer is
    /// appended only once however often it is sent, so it is retried while its outcome is unknown.
    pub async fn produce(&self, produce: Produce) -> Result<Produced, Error> {
        let Produce { topic, partition, batch, acks, expected_end, deadline } = produce;
        let image = self.router.image();
        let (metadata, placement) = image.partition(&topic, partition)?;
        let target = Target::from_placement(format!("{topic}-{partition}"), placement);
        let append = AppendBatch { batch, acks, expected_end, check: None };
        self.append_batch(metadata, &target, (append, Vec::new()), None, deadline).await
    }

    /// Appends one batch to an already resolved partition through its leader.
    async fn append_batch(
        &self,
        topic: &Topic,
        target: &Target,
        (append, conditions): (AppendBatch, Vec<KeyCondition>),
        keyed: Option<&IdempotentRequest>,
        deadline: Instant,
    ) -> Result<Produced, Error> {
        check_acks(&append.batch, append.acks)?;
        let bytes = append.batch.bytes().len();
        if keyed.is_none_or(|request| !request.is_retry) {
            check_batch_size(&target.name, bytes, topic.settings.batch_bytes_max())?;
        }
        let _permit = self.admission.produce(bytes)?;
        if append.is_one_shot() {
            let bare_id = keyed.map_or(append.batch.producer_id(), IdempotentRequest::bare_id);
            let call = AppendIdempotent { append, bare_id };
            return Box::pin(self.append_idempotent(target, call, conditions, deadline)).await;
        }
        if !conditions.is_empty() {
            let call = Conditional { call: append, conditions };
            return Box::pin(self.router.route(self, target, call, deadline)).await;
        }
        self.router.route(self, target, append, deadline).await
    }

    /// Returns this node's access to the location of tiered storage.
    pub fn remote_tier(&self) -> &Arc<RemoteTier> {
        &self.remote_tier
    }

    /// Reads one partition from its leader, up to its last stable offset and without aborted
    /// records.
    pub async fn fetch(&self, fetch: Fetch) -> Result<Fetched, Error> {
        Ok(self.read(fetch, Isolation::Committed).await?.fetched)
    }

    /// Reads one partition from its leader. Markers, and the batches that `isolation` excludes, are
    /// returned as holes.
    pub async fn read(&self, fetch: Fetch, isolation: Isolation) -> Result<PartitionRead, Error> {
        self.read_from(ReadSource::Leader, fetch, isolation).await
    }

    /// Reads one partition as [`Replicas::read`] does, from a replica that `source` allows.
    pub async fn read_from(
        &self,
        source: ReadSource,
        fetch: Fetch,
        isolation: Isolation,
    ) -> Result<PartitionRead, Error> {
        self.route_read(source, Fetch { bytes_max: fetch.bytes_max.max(1), ..fetch }, isolation)
            .await
    }

    /// Returns the offset at which a read would start and the ends of the log, but no batches.
    #[boxed]
    pub async fn locate(
        &self,
        source: ReadSource,
        fetch: Fetch,
        isolation: Isolation,
    ) -> Result<PartitionRead, Error> {
        let fetch = Fetch { bytes_max: 0, bytes_min: 0, wait: Duration::ZERO, ..fetch };
        Box::pin(self.route_read(source, fetch, isolation)).await
    }

    async fn route_read(
        &self,
        source: ReadSource,
        fetch: Fetch,
        isolation: Isolation,
    ) -> Result<PartitionRead, Error> {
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
        let mut call = FetchBatches {
            from,
            bytes_max: bytes_max.try_into().unwrap_or(u64::MAX),
            bytes_min: bytes_min.try_into().unwrap_or(u64::MAX),
            wait,
            freshness,
        };
        let _permit = self.admission.fetch()?;
        if source == ReadSource::LocalRack {
            let wait_until = Instant::now() + wait;
            let nearby = ReadBatches { fetch: call, isolation };
            let deadline = wait_until + READ_TIMEOUT + transfer_time;
            if let Some(read) = Box::pin(self.read_in_rack(&target, nearby, deadline)).await {
                return Ok(read);
            }
            call.wait = wait_until.saturating_duration_since(Instant::now());
        }
        let deadline = Instant::now() + call.wait + READ_TIMEOUT + transfer_time;
        let target = &target;
        let send =
            |fetch| self.router.route(self, target, ReadBatches { fetch, isolation }, deadline);
        self.read_within_memory(target, call, deadline, send).await
    }

    /// Counts the fetched records below offset `next` as sent to a client.
    pub fn record_sent(&self, topic: &TopicName, fetched: &Fetched, next: u64) {
        self.record_sent_batches(topic, &fetched.batches, fetched.from..next);
    }

    /// Counts the records of `batches` within `offsets` as sent to a client.
    pub fn record_sent_batches(
        &self,
        topic: &TopicName,
        batches: &[RecordBatch],
        offsets: Range<u64>,
    ) {
        if let Ok(topic) = self.router.image().topic(topic) {
            self.traffic.record_fetched(topic.id, batches, offsets);
        }
    }

    /// Returns the memory budgets of this node.
    pub fn node_memory(&self) -> &NodeMemory {
        &self.memory
    }

    /// Returns the log start offset and the high watermark of a partition.
    #[boxed]
    pub async fn tail(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
    ) -> Result<LogEnds, Error> {
        let target = self.router.partition(topic, partition)?;
        self.router.route(self, &target, GetTail { freshness }, Instant::now() + READ_TIMEOUT).await
    }

    /// Returns the offset range and the last stable offset of a partition.
    #[boxed]
    pub async fn stable_ends(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
    ) -> Result<StableEnds, Error> {
        self.stable_ends_by(topic, partition, freshness, Instant::now() + READ_TIMEOUT).await
    }

    /// Returns the offset range and the last stable offset of a partition, or fails at `deadline`.
    pub(super) async fn stable_ends_by(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<StableEnds, Error> {
        let target = self.router.partition(topic, partition)?;
        self.router.route(self, &target, GetStableEnds { freshness }, deadline).await
    }

    /// Advances the log start offset of a partition to `offset`.
    #[boxed]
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

    /// Returns the replicated state of a partition, if its replica is open on this node.
    pub fn replicated(&self, group: GroupId) -> Option<Arc<PartitionState>> {
        self.all_replicated().get(&group).cloned()
    }

    /// Locks and returns the replicated state of all open partitions.
    pub fn all_replicated(&self) -> MutexGuard<'_, BTreeMap<GroupId, Arc<PartitionState>>> {
        self.replicated.lock()
    }

    /// Returns each topic's produced and fetched totals on this node since it started.
    pub fn traffic(&self) -> HashMap<Uuid, TopicTraffic> {
        self.traffic.read(&self.router.image())
    }

    /// Returns this node's wall clock in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        self.store.clock().now_ms()
    }

    /// Returns the sessions of mirrors and restores.
    pub fn copies(&self) -> &Copies {
        &self.copies
    }

    /// Returns this node's log store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the limits on concurrent work.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns the memory used by in-flight produce batches.
    pub fn memory(&self) -> MemoryPart {
        self.admission.memory()
    }
}

fn check_acks(batch: &RecordBatch, acks: Acks) -> Result<(), Error> {
    if batch.sequenced().is_none() || acks == Acks::Quorum {
        return Ok(());
    }
    let message = "an idempotent producer must use acks=quorum";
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
