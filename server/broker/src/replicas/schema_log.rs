//! Replays the topic `_schemas` into this node's copy of the registry's catalog.
//!
//! One task reads the topic from its leader, so a node needs no replica of it. The task publishes a
//! catalog only at a high watermark, and therefore never shows part of a change. A request that
//! must not be stale asks the leader for the end of the log, and waits for the task to get there.

use super::{Fetch, Fetched, GetTail, Replicas};
use crate::routing::Target;
use protocol::PartitionId;
use protocol::api::{CopyKind, RECOVERY_EPOCH_STEP};
use protocol::batch::{BatchError, RecordBatch};
use raft::{GroupId, Member};
use server_core::error::{Error, ErrorKind};
use server_core::memory::decompression;
use server_core::metadata::Image;
use server_core::partition::{FetchFrom, Freshness};
use server_core::registry::limits::LOADED_BYTES_MAX;
use server_core::registry::{Catalog, ROLLBACK_HEADER, TOPIC, topic_name};
use server_core::tasks::blocking;
use std::collections::BTreeSet;
use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

/// The size of one read.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// How long one read waits for new records.
const POLL_WAIT: Duration = Duration::from_secs(20);
/// The pause after a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of skipped records that one replay logs.
const LOGGED_SKIPS_MAX: u64 = 10;
/// The length of the gap that restarts all replays. Concurrent changes may fill a part of it.
const RELOAD_GAP: u64 = 1000;
/// The maximum number of rollbacks that a replay keeps. The ids suffice for fewer skips.
const ROLLBACKS_MAX: usize = 10_000;

/// This node's copy of the registry.
#[derive(Default)]
pub(super) struct SchemaLog {
    published: watch::Sender<Published>,
    /// Signals that a request waits for the task.
    wanted: Notify,
}

#[derive(Default)]
struct Published {
    replay: Option<Replay>,
    /// Why the last read failed.
    failure: Option<Error>,
}

/// A catalog, and the place in the log that it reflects.
#[derive(Clone)]
struct Replay {
    log: LogIdentity,
    end: u64,
    catalog: Catalog,
    /// The number of recoveries for which the catalog has skipped ids.
    recoveries: u64,
    /// Whether the replay has reached a high watermark.
    is_loaded: bool,
    records: u64,
    rollbacks: Arc<BTreeSet<String>>,
}

/// What a writer must know about the log behind a catalog.
#[derive(Default)]
pub(crate) struct SchemaLogState {
    pub end: u64,
    /// The number of offsets that have no record.
    pub(crate) lost_offsets: u64,
    /// The rollbacks for which ids were skipped.
    pub(crate) rollbacks: Arc<BTreeSet<String>>,
}

/// Distinguishes logs whose offsets may hold different records.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LogIdentity {
    topic: Uuid,
    /// A recovery may shorten the log.
    recovered_from: Option<Member>,
}

impl LogIdentity {
    fn of(image: &Image) -> Option<Self> {
        let topic = image.topic(&topic_name()).ok()?;
        let recovered_from = image.recovered_from(topic.partitions.first()?.group);
        Some(Self { topic: topic.id, recovered_from })
    }
}

impl Replicas {
    /// Returns the catalog as far as this node has read it, which may be not at all.
    pub(crate) fn cached_catalog(&self) -> Catalog {
        let log = LogIdentity::of(&self.router.image());
        let published = self.schema_log.published.borrow();
        let replay = published.replay.as_ref().filter(|replay| Some(replay.log) == log);
        replay.map_or_default(|replay| replay.catalog.clone())
    }

    /// Returns a catalog with every change that was acknowledged before the call, and the state of
    /// its log.
    pub(crate) async fn current_catalog(
        &self,
        deadline: Instant,
    ) -> Result<(Catalog, SchemaLogState), Error> {
        let mut image = self.router.image();
        if LogIdentity::of(&image).is_none() {
            // This node may not have learned of the topic yet.
            image = self.router.confirm_image(deadline).await?.into_image();
        }
        let Some(log) = LogIdentity::of(&image) else {
            return Ok((Catalog::default(), SchemaLogState::default()));
        };
        let [placement] = image.topic(&topic_name())?.partitions.as_slice() else {
            let message = format!("topic {TOPIC} has several partitions, so it is not a registry");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        };
        let target = Target::from_placement(format!("{TOPIC}-0"), placement);
        let call = GetTail { freshness: Freshness::Linearizable };
        let tail = self.router.route(self, &target, call, deadline).await;
        let tail = tail.map_err(|error| unavailable(&error.message))?;
        let mut replay = self.await_replay(log, tail.high_watermark, deadline).await?;
        replay.enter_epoch(tail.leader_epoch);
        let Replay { catalog, end, records, rollbacks, .. } = replay;
        Ok((catalog, SchemaLogState { end, lost_offsets: end.saturating_sub(records), rollbacks }))
    }

    async fn await_replay(
        &self,
        log: LogIdentity,
        end: u64,
        deadline: Instant,
    ) -> Result<Replay, Error> {
        let mut published = self.schema_log.published.subscribe();
        loop {
            if let Some(replay) = &published.borrow_and_update().replay
                && replay.log == log
                && replay.end >= end
            {
                return Ok(replay.clone());
            }
            if LogIdentity::of(&self.router.image()) != Some(log) {
                return Err(unavailable("its topic was replaced"));
            }
            self.schema_log.wanted.notify_one();
            if timeout_at(deadline, published.changed()).await.is_err() {
                let failure = published.borrow().failure.clone();
                let reason =
                    failure.as_ref().map_or("this node is still loading it", |it| &it.message);
                return Err(unavailable(reason));
            }
        }
    }

    /// Makes every node replay the registry again, if `group` is its log. A catalog that kept
    /// discarded schemas would hand out their ids, and acknowledge their import without a record.
    pub async fn reload_schemas(&self, group: GroupId, deadline: Instant) -> Result<(), Error> {
        let image = self.router.image();
        let Some((_, _, topic, placement)) = image.group(group) else { return Ok(()) };
        // Do not append the gap to a mirror, because its source assigns its offsets.
        let origin = image.origins().get(topic.id);
        let is_mirror = origin.is_some_and(|it| it.kind == CopyKind::Mirror && it.is_guarded());
        if !topic.settings.is_registry() || is_mirror {
            return Ok(());
        }
        let target = Target::from_placement(format!("{TOPIC}-0"), placement);
        let call = GetTail { freshness: Freshness::Linearizable };
        let end = self.router.route(self, &target, call, deadline).await?.high_watermark;
        let gap = RecordBatch::hole(i64::try_from(end + RELOAD_GAP).unwrap_or(i64::MAX), 1);
        self.copy_to(&target, vec![gap], identity, deadline).await.map(drop)
    }
}

/// The task that reads the topic.
pub(crate) struct SchemaFollower {
    pub replicas: Arc<Replicas>,
}

impl SchemaFollower {
    /// Keeps the catalog up to date. Runs for the lifetime of the broker.
    pub(crate) async fn run(self) {
        let mut images = self.replicas.router.images();
        // A topic with the registry's name may hold anything, so read it only if it is marked as
        // the registry or a request needs the catalog.
        let is_owned = |image: &Arc<Image>| {
            image.topic(&topic_name()).is_ok_and(|topic| topic.settings.is_registry())
        };
        tokio::select! {
            biased;
            _ = images.wait_for(is_owned) => {}
            () = self.replicas.schema_log.wanted.notified() => {}
        }
        loop {
            let log = LogIdentity::of(&images.borrow_and_update());
            self.replicas.schema_log.published.send_replace(Published::default());
            let following = async {
                match log {
                    Some(log) => self.follow_log(log).await,
                    None => std::future::pending().await,
                }
            };
            let is_running = tokio::select! {
                biased;
                changed = images.wait_for(|image| LogIdentity::of(image) != log) => changed.is_ok(),
                () = following => true,
            };
            if !is_running {
                return;
            }
        }
    }

    /// Replays a log from its start. Returns if the replay must start again.
    async fn follow_log(&self, log: LogIdentity) {
        let published = &self.replicas.schema_log.published;
        let mut replay = Replay {
            log,
            end: 0,
            catalog: Catalog::default(),
            recoveries: 0,
            is_loaded: false,
            records: 0,
            rollbacks: Arc::default(),
        };
        let mut is_at_end = false;
        loop {
            let advanced = match self.read_schemas(replay.end, is_at_end).await {
                Ok(page) if replay.has_missed_records(&page) => return,
                Ok(page) => replay.clone().advance(page).await,
                Err(error) if error.kind == ErrorKind::OffsetOutOfRange => return,
                Err(error) => Err(error),
            };
            match advanced {
                Ok(advanced) => (replay, is_at_end) = advanced,
                Err(error) => {
                    is_at_end = false;
                    let is_lasting = !error.row().retriable;
                    published.send_modify(|it| it.failure = Some(error));
                    sleep(RETRY_DELAY).await;
                    if is_lasting {
                        self.replicas.schema_log.wanted.notified().await;
                    }
                }
            }
            if is_at_end {
                published.send_replace(Published { replay: Some(replay.clone()), failure: None });
            }
        }
    }

    /// Reads the page at `offset`. A waiting request ends a long poll, which may be held by a
    /// former leader.
    async fn read_schemas(&self, offset: u64, may_wait: bool) -> Result<Fetched, Error> {
        let fetch = |wait| {
            Box::pin(self.replicas.fetch(Fetch {
                topic: topic_name(),
                partition: PartitionId(0),
                from: if offset == 0 { FetchFrom::Earliest } else { FetchFrom::Offset(offset) },
                bytes_max: PAGE_BYTES_MAX,
                bytes_min: 1,
                wait,
                freshness: Freshness::Linearizable,
            }))
        };
        if may_wait {
            tokio::select! {
                biased;
                page = fetch(POLL_WAIT) => return page,
                () = self.replicas.schema_log.wanted.notified() => {}
            }
        }
        fetch(Duration::ZERO).await
    }
}

impl Replay {
    /// Returns whether records after the end of a loaded catalog are gone. Compaction of another
    /// registry's topic may have removed a tombstone, whose version the catalog would otherwise
    /// keep.
    fn has_missed_records(&self, page: &Fetched) -> bool {
        let records: u64 = page.batches.iter().map(|batch| u64::from(batch.record_count())).sum();
        self.is_loaded && self.end > 0 && self.end + records < end_of(page)
    }

    /// Applies a page. Also returns whether the page ends at the high watermark.
    async fn advance(mut self, page: Fetched) -> Result<(Self, bool), Error> {
        let is_at_end = end_of(&page) >= page.tail.high_watermark;
        if page.batches.is_empty() && !is_at_end {
            let message = format!("an open transaction holds back topic {TOPIC}");
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        let applying = blocking(move || {
            for batch in &page.batches {
                self.apply(batch)?;
            }
            self.end = end_of(&page);
            if is_at_end && !self.is_loaded {
                self.is_loaded = true;
                self.catalog.enforce_invariants();
            }
            Ok((self, is_at_end))
        });
        applying.await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?
    }

    /// Accounts for the recoveries before a leader epoch. Records in other topics may carry the ids
    /// of lost schemas, and would be decoded with the wrong schema if those ids were assigned
    /// again.
    fn enter_epoch(&mut self, epoch: u64) {
        let recoveries = self.recoveries.max(epoch / (2 * RECOVERY_EPOCH_STEP));
        self.catalog.skip_lost_ids(recoveries - self.recoveries);
        self.recoveries = recoveries;
    }

    fn apply(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        self.enter_epoch(u64::try_from(batch.leader_epoch()).unwrap_or(0));
        let corrupt =
            |error: BatchError| Error::new(ErrorKind::CorruptBatch, format!("{TOPIC}: {error}"));
        let records = decompression::decode(batch).map_err(corrupt)?;
        for record in records.iter_from(i64::try_from(self.end).unwrap_or(i64::MAX)) {
            let record = record.map_err(corrupt)?;
            self.records += 1;
            let named = record.headers().filter(|(name, _)| name == ROLLBACK_HEADER);
            let room = ROLLBACKS_MAX - self.rollbacks.len();
            for name in named.filter_map(|(_, value)| str::from_utf8(value?).ok()).take(room) {
                Arc::make_mut(&mut self.rollbacks).insert(name.to_owned());
            }
            if let Err(reason) = self.catalog.replay(record.key, record.value)
                && self.catalog.skipped_records() <= LOGGED_SKIPS_MAX
            {
                let reason = reason.to_string();
                tracing::warn!(offset = record.offset, ?reason, "skipped a record of {TOPIC}");
            }
            if self.catalog.bytes() > LOADED_BYTES_MAX {
                let message = format!("its schemas exceed the limit of {LOADED_BYTES_MAX} bytes");
                return Err(Error::new(ErrorKind::PolicyViolation, message));
            }
        }
        Ok(())
    }
}

fn end_of(page: &Fetched) -> u64 {
    let last = page.batches.last().and_then(|batch| u64::try_from(batch.next_offset()).ok());
    last.unwrap_or(page.from)
}

fn unavailable(reason: &str) -> Error {
    Error::new(ErrorKind::NotReady, format!("the schema registry is unavailable: {reason}"))
}
