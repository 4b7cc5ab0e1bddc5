//! Fetch sessions (KIP-227): the partitions that a consumer reads, so that requests and responses
//! list only changes.
//!
//! ```text
//!   epoch  0     lists all partitions, and opens a session
//!   epoch  1 …   lists the changes; each request has the next epoch
//!   epoch -1     lists all partitions, without a session
//! ```
//!
//! A connection has at most one session, which ends with it. No client can therefore use or evict
//! the session of another.
//!
//! Invariants:
//! - A partition is either *active*, and read by every request, or *parked*, and skipped. It is
//!   parked only while this node leads it, the consumer is at its end, and a watcher waits for any
//!   change of its offsets or its leader.
//! - The session caches no permission. Every read is authorized like one without a session.

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::{Partition, PartitionData, Request, Response, Topic};
use server_core::client_limits::{Budget, MemoryReservation};
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use uuid::Uuid;

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// The first version of `Fetch` that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;
/// The estimated memory of a partition with its watchers, in addition to its topic's name.
const PARTITION_BYTES: usize = 1024;
/// The interval at which parked partitions are read too, while they can change without a watcher
/// completing.
const FULL_READ_INTERVAL: Duration = Duration::from_secs(1);

/// Completes when a parked partition may have changed.
pub(super) type Watcher = BoxFuture<'static, ()>;

/// A partition, with either the name or the id of its topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PartitionKey {
    topic: Arc<str>,
    topic_id: Uuid,
    index: i32,
}

struct SessionPartition {
    request: Partition,
    /// The log start offset, the last stable offset and the high watermark that the client has last
    /// received.
    reported: Option<[i64; 3]>,
    is_parked: bool,
}

/// The conditions under which all partitions were last read.
struct FullRead {
    at: Instant,
    metadata_revision: u64,
    isolation: i8,
}

pub(super) struct FetchSession {
    id: i32,
    next_epoch: i32,
    uses_topic_ids: bool,
    partitions: BTreeMap<PartitionKey, SessionPartition>,
    /// The partitions that are not parked, in the order in which they are read.
    active: Vec<PartitionKey>,
    /// A watcher remains if its partition is activated for another reason. It then causes at most
    /// one needless read.
    watchers: FuturesUnordered<BoxFuture<'static, PartitionKey>>,
    last_full_read: Option<FullRead>,
    bytes: usize,
    reservation: MemoryReservation,
}

impl FetchSession {
    /// Applies a request to the connection's session, and takes the session out of `slot` until the
    /// response is complete. Returns `None` if the request is served without one.
    pub(super) fn begin(
        slot: &mut Option<Self>,
        version: i16,
        request: &Request,
        budget: &Budget,
    ) -> Result<Option<Self>, ErrorCode> {
        let uses_topic_ids = version >= TOPIC_ID_VERSION;
        let named = slot.take_if(|session| session.id == request.session_id);
        match request.session_epoch {
            ..=CLOSE_EPOCH => Ok(None),
            OPEN_EPOCH => {
                drop(named);
                *slot = None;
                Ok(Self::new(uses_topic_ids, budget).update(request))
            }
            // After each of these errors, the client lists all its partitions again.
            epoch => {
                let session = named.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
                if epoch != session.next_epoch {
                    // As in Kafka, a stale request leaves the session unchanged.
                    *slot = Some(session);
                    return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
                }
                if uses_topic_ids != session.uses_topic_ids {
                    return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
                }
                session.update(request).map(Some).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
            }
        }
    }

    fn new(uses_topic_ids: bool, budget: &Budget) -> Self {
        Self {
            id: rand::random_range(1..=i32::MAX),
            next_epoch: OPEN_EPOCH,
            uses_topic_ids,
            partitions: BTreeMap::new(),
            active: Vec::new(),
            watchers: FuturesUnordered::new(),
            last_full_read: None,
            bytes: 0,
            reservation: budget.reservation(),
        }
    }

    /// Adds, changes and removes partitions. Returns `None` if the node has no memory for the
    /// result.
    fn update(mut self, request: &Request) -> Option<Self> {
        for Topic { topic, topic_id, partitions } in &request.topics {
            let topic: Arc<str> = topic.as_str().into();
            for partition in partitions {
                let index = partition.partition;
                let key = PartitionKey { topic: Arc::clone(&topic), topic_id: *topic_id, index };
                self.insert(key, partition.clone());
                self.reservation.grow_to(self.bytes).ok()?;
            }
        }
        if request.session_epoch != OPEN_EPOCH && !request.forgotten_topics_data.is_empty() {
            self.forget(request);
        }
        self.next_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
        Some(self)
    }

    fn insert(&mut self, key: PartitionKey, request: Partition) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.request = request;
            self.activate(key);
            return;
        }
        self.bytes += PARTITION_BYTES + key.topic.len();
        self.active.push(key.clone());
        self.partitions.insert(key, SessionPartition { request, reported: None, is_parked: false });
    }

    fn forget(&mut self, request: &Request) {
        for forgotten in &request.forgotten_topics_data {
            let topic = forgotten.topic.as_str().into();
            let mut key = PartitionKey { topic, topic_id: forgotten.topic_id, index: 0 };
            for index in &forgotten.partitions {
                key.index = *index;
                if self.partitions.remove(&key).is_some() {
                    self.bytes -= PARTITION_BYTES + key.topic.len();
                }
            }
        }
        self.active.retain(|key| self.partitions.contains_key(key));
    }

    fn activate(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.get_mut(&key)
            && std::mem::take(&mut partition.is_parked)
        {
            self.active.push(key);
        }
    }

    /// Replaces the partitions of the request with those that must be read now. `is_settled` is
    /// true if every change of a parked partition completes its watcher.
    pub(super) fn select_partitions(
        &mut self,
        request: &mut Request,
        metadata_revision: u64,
        is_settled: bool,
    ) {
        let isolation = request.isolation_level;
        // A change of the metadata may have deleted a topic or revoked a permission.
        let can_skip_parked = self.last_full_read.as_ref().is_some_and(|last| {
            (is_settled || last.at.elapsed() < FULL_READ_INTERVAL)
                && last.metadata_revision == metadata_revision
                && last.isolation == isolation
        });
        if !can_skip_parked || self.watchers.len() > 2 * self.partitions.len() {
            self.activate_all();
            self.last_full_read =
                Some(FullRead { at: Instant::now(), metadata_revision, isolation });
        }
        while let Some(Some(key)) = unconstrained(self.watchers.next()).now_or_never() {
            self.activate(key);
        }
        let runs = self.active.chunk_by(|a, b| a.topic_id == b.topic_id && a.topic == b.topic);
        let topics = runs.filter_map(|keys| {
            let PartitionKey { topic, topic_id, .. } = keys.first()?;
            let partitions = keys.iter().filter_map(|key| self.partitions.get(key));
            let partitions = partitions.map(|partition| partition.request.clone()).collect();
            Some(Topic { topic: topic.to_string(), topic_id: *topic_id, partitions })
        });
        request.topics = topics.collect();
    }

    fn activate_all(&mut self) {
        self.watchers.clear();
        for (key, partition) in &mut self.partitions {
            if std::mem::take(&mut partition.is_parked) {
                self.active.push(key.clone());
            }
        }
    }

    /// Waits until a parked partition may have changed. The partitions must then be selected again.
    pub(super) async fn changed(&mut self) {
        match self.watchers.next().await {
            Some(key) => self.activate(key),
            None => pending().await,
        }
    }

    /// Removes the unchanged partitions from the response, and parks those that have a watcher.
    /// Both arguments must follow the order of the last selection.
    pub(super) fn finish(&mut self, response: &mut Response, watchers: Vec<Option<Watcher>>) {
        let mut selected = std::mem::take(&mut self.active).into_iter().zip(watchers);
        let mut served = Vec::new();
        let mut is_reported = |data: &PartitionData| {
            let (key, watcher) = selected.next().expect("each selected partition has one result");
            let partition = self.partitions.get_mut(&key).expect("it is in the session");
            let has_records = data.records.bytes() > 0;
            if let Some(watcher) = watcher {
                partition.is_parked = true;
                self.watchers.push(watcher.map(|()| key).boxed());
            } else if has_records {
                served.push(key);
            } else {
                self.active.push(key);
            }
            let offsets = [data.log_start_offset, data.last_stable_offset, data.high_watermark];
            let has_moved = partition.reported.replace(offsets) != Some(offsets);
            has_moved || has_records || data.error_code != 0 || data.preferred_read_replica >= 0
        };
        for topic in &mut response.responses {
            topic.partitions.retain(&mut is_reported);
        }
        response.responses.retain(|topic| !topic.partitions.is_empty());
        response.session_id = self.id;
        // Move the served partitions to the back. The client cannot rotate a list that it does not
        // send, so a partition with a backlog would otherwise fill every response.
        self.active.append(&mut served);
    }
}
