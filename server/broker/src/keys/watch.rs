//! Reads the new records of a topic once, and notifies each stream of its matching offsets.
//!
//! The cost of a record therefore does not depend on the number of streams that do not want it.
//!
//! Invariant: from the offset at which a subscriber first saw a partition's watch, up to the
//! watch's next offset, all its records are within its `matches`.

use crate::replicas::{Fetch, Replicas};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::api::Isolation;
use protocol::batch::{BatchError, Compression, RecordBatch};
use protocol::{PartitionId, TopicName};
use server_core::memory::decompression;
use server_core::partition::{FetchFrom, Freshness};
use server_core::record_keys::KeySelector;
use server_core::tasks::{Tasks, blocking};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

/// The size of one read.
pub(super) const READ_BYTES: usize = 1 << 20;
/// The duration of one long poll.
const POLL_TIME: Duration = Duration::from_secs(10);

/// The watches of the topics that have subscribers on this node.
pub(super) struct Watches {
    replicas: Arc<Replicas>,
    tasks: Tasks,
    topics: Mutex<HashMap<Uuid, Weak<TopicWatch>>>,
}

/// The watch of one topic, which runs until its last subscription is dropped.
struct TopicWatch {
    name: TopicName,
    state: Arc<Mutex<State>>,
    stopped: CancellationToken,
    _stop: DropGuard,
}

#[derive(Default)]
struct State {
    /// The last number that a subscriber or a watch was given.
    serial: u64,
    /// The serial and the next offset of each partition's watch. A failed watch is removed.
    partitions: BTreeMap<u32, (u64, u64)>,
    subscribers: HashMap<u64, Subscriber>,
    by_key: HashMap<Bytes, Vec<u64>>,
    /// The subscribers of prefixes, by their length.
    by_prefix: BTreeMap<usize, HashMap<Bytes, Vec<u64>>>,
}

struct Subscriber {
    matches: BTreeMap<u32, Range<u64>>,
    woken: Arc<Notify>,
}

/// One stream's subscription, which ends on drop.
pub(super) struct Subscription {
    topic: Arc<TopicWatch>,
    id: u64,
    selector: KeySelector,
    /// Notified by a match, and when a watch fails.
    pub(super) woken: Arc<Notify>,
}

/// The state of a watch for one subscriber.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Watched {
    pub serial: u64,
    pub next: u64,
    pub matches: Option<Range<u64>>,
}

impl Watches {
    pub(super) fn new(replicas: Arc<Replicas>, tasks: Tasks) -> Self {
        Self { replicas, tasks, topics: Mutex::default() }
    }

    pub(super) fn subscribe(
        &self,
        name: &TopicName,
        id: Uuid,
        selector: KeySelector,
    ) -> Subscription {
        let mut topics = self.topics.lock();
        let topic = topics.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let stopped = CancellationToken::new();
            let topic = Arc::new(TopicWatch {
                name: name.clone(),
                state: Arc::default(),
                _stop: stopped.clone().drop_guard(),
                stopped,
            });
            topics.retain(|_, topic| topic.strong_count() > 0);
            topics.insert(id, Arc::downgrade(&topic));
            topic
        });
        let woken = Arc::new(Notify::new());
        let id = topic.state.lock().add(&selector, Arc::clone(&woken));
        Subscription { topic, id, selector, woken }
    }

    /// Returns the state of a partition's watch for a stream that has reached `position`. If the
    /// partition has no watch, one starts at `start`.
    pub(super) fn observe(
        &self,
        subscription: &Subscription,
        partition: u32,
        (position, start): (u64, u64),
    ) -> Watched {
        let Subscription { topic, id, .. } = subscription;
        let State { serial, partitions, subscribers, .. } = &mut *topic.state.lock();
        let (serial, next) = *partitions.entry(partition).or_insert_with(|| {
            let (replicas, state) = (Arc::clone(&self.replicas), Arc::clone(&topic.state));
            let watching = watch(replicas, state, topic.name.clone(), partition, start);
            let watching = topic.stopped.clone().run_until_cancelled_owned(Box::pin(watching));
            self.tasks.spawn("watch keys", async move {
                watching.await;
            });
            *serial += 1;
            (*serial, start)
        });
        let matches = subscribers.get_mut(id).and_then(|Subscriber { matches, .. }| {
            if matches.get(&partition)?.end <= position {
                matches.remove(&partition);
            }
            matches.get(&partition).cloned()
        });
        Watched { serial, next, matches }
    }
}

/// Follows a partition until a read fails. Each stream then reads the log directly, so only the
/// affected streams report the error.
async fn watch(
    replicas: Arc<Replicas>,
    state: Arc<Mutex<State>>,
    topic: TopicName,
    partition: u32,
    mut next: u64,
) {
    loop {
        let fetch = Fetch { wait: POLL_TIME, ..fetch_at(&topic, partition, next, READ_BYTES) };
        let Ok(read) = replicas.read(fetch, Isolation::Committed).await else { break };
        let batches = read.fetched.batches;
        let may_block = batches.iter().any(|batch| batch.compression() != Compression::None);
        let state = Arc::clone(&state);
        let scan = move || {
            batches.iter().try_fold(next, |from, batch| scan(&state, partition, from, batch)).ok()
        };
        let scanned = if may_block { blocking(scan).await.ok().flatten() } else { scan() };
        let Some(scanned) = scanned else { break };
        next = scanned;
    }
    let mut state = state.lock();
    state.partitions.remove(&partition);
    state.subscribers.values().for_each(|subscriber| subscriber.woken.notify_one());
}

/// Returns a fetch that does not wait.
pub(super) fn fetch_at(topic: &TopicName, partition: u32, offset: u64, bytes_max: usize) -> Fetch {
    Fetch {
        topic: topic.clone(),
        partition: PartitionId(partition),
        from: FetchFrom::Offset(offset),
        bytes_max,
        bytes_min: 1,
        wait: Duration::ZERO,
        freshness: Freshness::Leader,
    }
}

/// Notifies subscribers of the matching records in a batch, and returns the next offset.
fn scan(
    state: &Mutex<State>,
    partition: u32,
    from: u64,
    batch: &RecordBatch,
) -> Result<u64, BatchError> {
    let records = decompression::decode(batch)?;
    let State { partitions, subscribers, by_key, by_prefix, .. } = &mut *state.lock();
    for record in records.iter_from(from.cast_signed()) {
        let record = record?;
        let (Some(key), offset) = (record.key, record.offset.cast_unsigned()) else { continue };
        let of_prefixes = by_prefix.iter().filter_map(|(length, all)| all.get(key.get(..*length)?));
        for id in by_key.get(key).into_iter().chain(of_prefixes).flatten() {
            if let Some(Subscriber { matches, woken }) = subscribers.get_mut(id) {
                let range = matches.entry(partition).or_insert(offset..offset);
                *range = range.start.min(offset)..range.end.max(offset + 1);
                woken.notify_one();
            }
        }
    }
    let next = batch.next_offset().cast_unsigned().max(from);
    partitions.entry(partition).and_modify(|watch| watch.1 = next);
    Ok(next)
}

impl State {
    fn add(&mut self, selector: &KeySelector, woken: Arc<Notify>) -> u64 {
        self.serial += 1;
        let id = self.serial;
        self.subscribers.insert(id, Subscriber { matches: BTreeMap::new(), woken });
        let (table, bytes) = self.table(selector);
        table.entry(bytes).or_default().push(id);
        id
    }

    fn table(&mut self, selector: &KeySelector) -> (&mut HashMap<Bytes, Vec<u64>>, Bytes) {
        match selector {
            KeySelector::Key(key) => (&mut self.by_key, key.clone()),
            KeySelector::Prefix(prefix) => {
                (self.by_prefix.entry(prefix.len()).or_default(), prefix.clone())
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.topic.state.lock();
        state.subscribers.remove(&self.id);
        let (table, bytes) = state.table(&self.selector);
        let ids = table.entry(bytes.clone()).or_default();
        ids.retain(|id| *id != self.id);
        if ids.is_empty() {
            table.remove(&bytes);
        }
        state.by_prefix.retain(|_, table| !table.is_empty());
    }
}
