//! Clients that append unique values and read them back, each with at most one operation in flight.
//!
//! One client per partition is pinned: it uses only that partition and contacts its leader. The
//! other clients use all partitions and nodes, so a hung node soon blocks each of them on one
//! request. The pinned clients show how the other partitions behave in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::actor::Actor;
use super::pace::OperationSchedule;
use super::producer::Producer;
use crate::client::{Appended, Failure, FetchOptions, FetchedPage, ReportedState, payload};
use crate::cluster::name_of;
use crate::history::{
    Attempt, Detail, Key, Kind, Micro, Operation, ProducerStamp, ReadMode, SentRecord,
};

/// The maximum number of records per batch.
const BATCH_MAX: u32 = 4;
/// The maximum number of records per poll.
const POLL_MAX: u32 = 500;
/// The maximum time that a poll waits for its first record.
const POLL_WAIT_MS_MAX: u64 = 200;
/// How far before the known end a new reader may begin.
const TAIL_RECORDS: u64 = 200;
/// The maximum number of attempts for an idempotent batch.
const ATTEMPTS_MAX: u32 = 6;

/// A client that appends and reads.
pub(super) struct Writer {
    actor: Actor,
    /// The partitions that the client uses. A pinned client has exactly one.
    keys: Vec<Key>,
    positions: BTreeMap<Key, u64>,
    /// The highest end offset seen in each partition, kept when the client process is replaced.
    ends: BTreeMap<Key, u64>,
    /// The producer state, if sends are idempotent and retried.
    producer: Option<Producer>,
    values: Arc<AtomicU64>,
}

impl Writer {
    pub(super) fn new(
        actor: Actor,
        keys: Vec<Key>,
        idempotent: bool,
        values: &Arc<AtomicU64>,
    ) -> Self {
        let id = u64::from(actor.process());
        Self {
            actor,
            keys,
            positions: BTreeMap::new(),
            ends: BTreeMap::new(),
            producer: idempotent.then(|| Producer::new(id)),
            values: Arc::clone(values),
        }
    }

    pub(super) async fn run(mut self, mut pace: OperationSchedule) {
        while pace.next().await {
            if self.positions.is_empty() {
                self.assign();
            }
            match self.actor.rng.random_range(0..100) {
                0..60 => self.send().await,
                60..93 => self.poll().await,
                93..97 => self.latest().await,
                97..99 => self.assign(),
                _ => self.crash(),
            }
        }
    }

    fn is_pinned(&self) -> bool {
        self.keys.len() == 1
    }

    fn node(&mut self) -> u8 {
        match self.actor.last_responder {
            Some(leader) if self.is_pinned() => leader,
            _ => self.actor.node(),
        }
    }

    /// Sets the preferred node for the next request: `node`, or the reported leader for a pinned
    /// client.
    fn prefer_node(&mut self, node: u8, state: &ReportedState) {
        let leader = state.leader.filter(|_| self.is_pinned());
        self.actor.last_responder = Some(leader.unwrap_or(node));
    }

    fn key(&mut self) -> Key {
        self.keys.choose(&mut self.actor.rng).copied().unwrap_or_default()
    }

    /// Assigns a random set of partitions. Each is read from its previous position, from near the
    /// end or from the beginning.
    fn assign(&mut self) {
        let count = self.actor.rng.random_range(1..=self.keys.len());
        let mut keys = self.keys.iter().copied().sample(&mut self.actor.rng, count);
        keys.sort_unstable();
        // Only a client without positions may seek to the beginning. Otherwise the checks could not
        // distinguish the repeated records from an anomaly.
        let from_beginning = self.positions.is_empty() && self.actor.rng.random_ratio(1, 4);
        let start_position = |key: &Key| {
            let end = self.ends.get(key).copied().unwrap_or(0);
            let known = self.positions.get(key).copied();
            let from = known.unwrap_or_else(|| end.saturating_sub(TAIL_RECORDS));
            (*key, if from_beginning { 0 } else { from })
        };
        self.positions = keys.iter().map(start_position).collect();
        let detail = Detail { seek_to_beginning: from_beginning, ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Assign(keys.clone()), detail.clone());
        self.actor.record(Kind::Ok, Operation::Assign(keys), detail);
    }

    /// Simulates a client crash and replaces the client process.
    fn crash(&mut self) {
        self.actor.record(Kind::Invoke, Operation::Crash, Detail::default());
        self.actor.record(Kind::Info, Operation::Crash, Detail::default());
        self.replace_process();
    }

    fn replace_process(&mut self) {
        self.actor.replace_process();
        self.reset();
    }

    /// Resets the state that a replacement client does not inherit. The replacement may be the same
    /// producer with the next epoch.
    fn reset(&mut self) {
        self.positions.clear();
        if let Some(producer) = self.producer.take() {
            let same = self.actor.rng.random::<bool>();
            let another = || Producer::new(u64::from(self.actor.process()));
            self.producer = Some(if same { producer.with_next_epoch() } else { another() });
        }
    }

    async fn send(&mut self) {
        let key = self.key();
        let node = self.node();
        let count = self.actor.rng.random_range(1..=BATCH_MAX);
        let first = self.values.fetch_add(u64::from(count), Ordering::Relaxed);
        let values: Vec<u64> = (first..).take(usize::try_from(count).unwrap_or(1)).collect();
        let payloads: Vec<String> =
            values.iter().map(|value| payload::write(key, *value, &mut self.actor.rng)).collect();
        let sent = |offsets: Option<&[u64]>| {
            let micros = values.iter().zip(&payloads).enumerate().map(|(index, (value, text))| {
                let offset = offsets.and_then(|offsets| offsets.get(index).copied());
                Micro::Send(
                    key,
                    SentRecord { offset, value: *value, crc: Some(payload::crc(text)) },
                )
            });
            Operation::Send(micros.collect())
        };
        let zombie = self.maybe_zombie_stamp(key);
        let stamp = zombie.or_else(|| self.producer.as_ref().map(|producer| producer.stamp(key)));
        let pipelined =
            stamp.is_none() && self.actor.client.uses_kafka() && self.actor.rng.random_ratio(1, 3);
        let mut detail = Detail {
            node: Some(name_of(node)),
            batch: count > 1 && !pipelined,
            producer: stamp,
            ..Detail::default()
        };
        self.actor.record(Kind::Invoke, sent(None), detail.clone());
        let result = match stamp {
            None if pipelined => self.actor.client.append_pipelined(node, key, &payloads).await,
            None => self.actor.client.append(node, key, &payloads, None).await,
            Some(stamp) => {
                let (attempts, result) =
                    self.append_with_retries(node, key, &payloads, stamp).await;
                detail.attempts = attempts;
                result
            }
        };
        match result {
            Ok(appended) => {
                let detail = with_state(detail, key, &appended.told);
                self.actor.record(Kind::Ok, sent(Some(&appended.offsets)), detail);
                self.prefer_node(node, &appended.told);
                if let Some(producer) = self.producer.as_mut().filter(|_| zombie.is_none()) {
                    producer.advance(key, count);
                }
                let end = appended.offsets.last().map_or(0, |last| last + 1);
                self.update_end(key, end);
            }
            Err(failure) => self.record_failure(sent(None), detail, failure),
        }
    }

    /// Occasionally returns a stamp of the previous epoch, so that the next write must be fenced.
    fn maybe_zombie_stamp(&mut self, key: Key) -> Option<ProducerStamp> {
        let zombie = self.producer.as_ref()?.zombie_stamp(key)?;
        self.actor.rng.random_ratio(1, 8).then_some(zombie)
    }

    /// Retries a batch until it has a definite outcome or the attempts run out, and occasionally
    /// resends it after an acknowledgement. The batch must be appended once, and every
    /// acknowledgement must report the same offset. After one unknown outcome, only an
    /// acknowledgement makes the result definite.
    async fn append_with_retries(
        &mut self,
        first: u8,
        key: Key,
        payloads: &[String],
        stamp: ProducerStamp,
    ) -> (Vec<Attempt>, Result<Appended, Failure>) {
        let mut attempts = Vec::new();
        let mut node = first;
        let mut unknown = None;
        let mut acknowledged = None;
        for _ in 0..ATTEMPTS_MAX {
            let result = self.actor.client.append(node, key, payloads, Some(stamp)).await;
            let base = result.as_ref().ok().and_then(|appended| appended.offsets.first().copied());
            let kind = result.as_ref().map_or_else(Failure::kind, |_| Kind::Ok);
            let bases = base.map(|base| (key, base)).into_iter().collect();
            attempts.push(Attempt { node: name_of(node), kind, bases });
            match result {
                Ok(appended) => {
                    let resend = acknowledged.is_none() && self.actor.rng.random_ratio(1, 8);
                    acknowledged.get_or_insert(appended);
                    if !resend {
                        break;
                    }
                }
                Err(_) if acknowledged.is_some() => break,
                Err(Failure::Info(reason)) => unknown = Some(reason),
                Err(definite) if unknown.is_none() => return (attempts, Err(definite)),
                Err(_) => {}
            }
            node = self.actor.any_node();
        }
        (attempts, acknowledged.ok_or_else(|| Failure::Info(unknown.unwrap_or_default())))
    }

    async fn poll(&mut self) {
        let assigned = self.positions.iter().map(|(key, from)| (*key, *from));
        let Some((key, from)) = assigned.choose(&mut self.actor.rng) else { return };
        let node = self.node();
        let local = self.actor.rng.random_ratio(1, 5);
        let mode = if local { ReadMode::Local } else { ReadMode::Linearizable };
        let mode = self.actor.client.mode(mode);
        let wait = Duration::from_millis(self.actor.rng.random_range(0..=POLL_WAIT_MS_MAX));
        let request = Operation::Poll(vec![Micro::Poll(None)]);
        let detail = Detail { node: Some(name_of(node)), mode, ..Detail::default() };
        self.actor.record(Kind::Invoke, request.clone(), detail.clone());
        let options = FetchOptions { from, records_max: POLL_MAX, wait, mode };
        match self.actor.client.fetch(node, key, options).await {
            Ok(page) => {
                let mut detail = with_state(detail, key, &page.told);
                let operation = poll_operation(key, &page, &mut detail);
                self.actor.record(Kind::Ok, operation, detail);
                self.prefer_node(node, &page.told);
                self.positions.insert(key, page.next);
                self.update_end(key, page.next);
            }
            Err(Failure::OutOfRange { log_start, high_watermark }) => {
                let mut detail = detail;
                detail.out_of_range.insert(key, from);
                detail.high_watermarks.extend(high_watermark.map(|end| (key, end)));
                detail.log_starts.extend(log_start.map(|start| (key, start)));
                self.actor.record(Kind::Fail, request, detail);
                // Skip trimmed records, but retry an offset that does not exist yet.
                let next = log_start.map_or(from, |start| from.max(start));
                self.positions.insert(key, next);
            }
            Err(failure) => self.record_failure(request, detail, failure),
        }
    }

    async fn latest(&mut self) {
        let key = self.key();
        let node = self.node();
        let request = |end: u64| Operation::Latest(BTreeMap::from([(key, end)]));
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, request(0), detail.clone());
        match self.actor.client.latest(node, key).await {
            Ok(state) => {
                let end = state.high_watermark.unwrap_or(0);
                let detail = with_state(detail, key, &state);
                self.actor.record(Kind::Ok, request(end), detail);
            }
            Err(failure) => self.record_failure(request(0), detail, failure),
        }
    }

    fn record_failure(&mut self, operation: Operation, detail: Detail, failure: Failure) {
        if self.actor.record_failure(operation, detail, failure) == Kind::Info {
            self.reset();
        }
    }

    fn update_end(&mut self, key: Key, end: u64) {
        let known = self.ends.entry(key).or_default();
        *known = end.max(*known);
    }
}

/// Adds the leader, term and log offsets of a response to `detail`.
pub(crate) fn with_state(mut detail: Detail, key: Key, state: &ReportedState) -> Detail {
    detail.node = state.leader.map(name_of).or(detail.node);
    detail.term = state.term;
    detail.high_watermarks.extend(state.high_watermark.map(|end| (key, end)));
    detail.log_starts.extend(state.log_start.map(|start| (key, start)));
    detail
}

/// Converts a fetched page to a poll operation. Records that fail payload validation are added to
/// `detail` instead.
pub(super) fn poll_operation(key: Key, page: &FetchedPage, detail: &mut Detail) -> Operation {
    let mut records = Vec::with_capacity(page.records.len());
    for (offset, text) in &page.records {
        match payload::read(key, *offset, text) {
            Ok(record) => records.push(record),
            Err(alien) => detail.aliens.push(alien),
        }
    }
    Operation::Poll(vec![Micro::Poll(Some(BTreeMap::from([(key, records)])))])
}
