//! A client for the source or target cluster of a copy.

use super::batch::{span, total_bytes};
use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use client::{Backoff, Call, Client, OffsetRange, PartitionId, TopicName};
use planted::planted;
use protocol::api::{CompactionMark, Inventory, PartitionHistory, TransactionHistory};
use protocol::batch::RecordBatch;
use protocol::levels::{FLOOR_LEVEL, FLOOR_VERSION};
use reqwest::Method;
use serde::Deserialize;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The maximum number of small requests that a command has in flight.
pub const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The placeholder compaction state of a compacted partition in a backup that lacks it.
pub(crate) const UNKNOWN_COMPACTION: CompactionMark =
    CompactionMark { compacted_below: u64::MAX, tombstones_removed_below: u64::MAX };

/// The minimum and maximum page size, which limits the batches in one request. A single batch may
/// be larger.
const PAGE_BYTES_RANGE: (u64, u64) = (64 << 10, 4 << 20);
/// The target duration of one request. The page size adapts to it, so that requests do not time out
/// on a slow link.
const TARGET_REQUEST_TIME: Duration = Duration::from_secs(2);
/// The lowest supported transfer rate. A request's timeout is extended by the time that its data
/// takes at this rate.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;
/// How long one request may wait for a partition's leader. It is short because the request holds a
/// concurrency permit that other partitions may need.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a liveness probe, long enough for a saturated link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The media type of record batches.
const BATCH_MEDIA_TYPE: &str = "application/vnd.kafka.recordbatch.v2";

/// The history of a partition, with its transactions.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct History {
    #[serde(flatten)]
    pub(crate) partition: PartitionHistory,
    /// `None` for a log of Kafka.
    #[serde(default)]
    pub(crate) transactions: Option<TransactionHistory>,
}

impl Deref for History {
    type Target = PartitionHistory;

    fn deref(&self) -> &PartitionHistory {
        &self.partition
    }
}

/// The response to a fetch.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) batches: Bytes,
    pub(super) log_start: u64,
    pub(super) next: u64,
    pub(super) last_stable_offset: u64,
}

/// A connection to one cluster.
#[derive(Debug)]
pub struct RemoteCluster {
    client: Client,
    /// The same client without consent to losses, for changes that reach beyond the copied topics.
    guarded_client: Client,
    cluster_id: Uuid,
    page_bytes: AtomicU64,
    body_bytes_max: AtomicU64,
    /// How long transient errors are retried.
    retry_timeout: Duration,
}

impl RemoteCluster {
    /// Connects to a cluster and discovers all its brokers, so that the command survives the
    /// failure of the bootstrap broker.
    pub async fn connect(client: &Client) -> Result<Self, Error> {
        let cluster = client.cluster().await?;
        // Skip the check for a node without a cluster id, because it has no feature level yet.
        if cluster.feature_level < FLOOR_LEVEL && !cluster.cluster_id.is_nil() {
            let message = format!(
                "cluster {} is at feature level {}, and this version needs level {FLOOR_LEVEL}",
                cluster.cluster_id, cluster.feature_level
            );
            return Err(Error::new(ErrorKind::Conflict, message).hint(format!(
                "use the `ottla` of that cluster, or upgrade it to {FLOOR_VERSION} and run `ottla cluster finalize`"
            )));
        }
        client.add_brokers(cluster.brokers.into_iter().map(|broker| broker.http));
        let guarded_client = client.with_probe_timeout(PROBE_TIMEOUT);
        Ok(Self {
            // Bypass the broker's loss guards: a copy must follow its source, and has its own
            // guards for unfinished work in the target.
            client: guarded_client.accepting_loss(),
            guarded_client,
            cluster_id: cluster.cluster_id,
            page_bytes: (4 * PAGE_BYTES_RANGE.0).into(),
            body_bytes_max: u64::MAX.into(),
            retry_timeout: client.timeout(),
        })
    }

    /// Disables retries of transient errors, for a caller that has its own retry loop.
    pub fn without_retries(self) -> Self {
        Self { retry_timeout: Duration::ZERO, ..self }
    }

    /// Returns the client of the cluster.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a client whose changes fail if they would destroy unfinished work.
    pub(crate) fn guarded_client(&self) -> &Client {
        &self.guarded_client
    }

    /// Returns the id of the cluster.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    /// Returns whether the cluster has a location to tier a topic.
    pub(super) async fn can_tier(&self, topic: &TopicName) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct Tiering {
            has_location: bool,
        }
        let call = Call::get(format!("/v1/tiering?topic={topic}"));
        Ok(self.retry(|| self.client.call(&call)).await?.json::<Tiering>()?.has_location)
    }

    /// Retries an idempotent request after transient errors, until the retry timeout expires.
    pub(crate) async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, client::Error>
    where
        F: Future<Output = Result<T, client::Error>>,
    {
        let deadline = Instant::now() + self.retry_timeout;
        let mut backoff = Backoff::default();
        loop {
            match request().await {
                Err(error) if error.is_transient() && Instant::now() < deadline => {
                    sleep(backoff.next(error.retry_after())).await;
                }
                result => return result,
            }
        }
    }

    /// Makes a read to test a permission, and returns the error if the cluster denies it. A cluster
    /// checks permissions before it looks for the resource, so that need not exist.
    pub(crate) async fn denial(&self, call: &Call) -> Result<Option<Error>, Error> {
        match self.retry(|| self.client().call(call)).await {
            Ok(_) | Err(client::Error::Refused { status: 400 | 404, .. }) => Ok(None),
            Err(error @ client::Error::Refused { status: 403, .. }) => Ok(Some(error.into())),
            Err(error) => Err(error.into()),
        }
    }

    /// Describes all topics that the user may describe.
    pub(crate) async fn inventory(&self) -> Result<Inventory, Error> {
        let call = Call::get("/v1/inventory");
        let response = self.retry(|| self.client.call(&call)).await?;
        self.body_bytes_max.store(response.header_u64("body-bytes-max")?, Ordering::Relaxed);
        let inventory: Inventory = response.json()?;
        if inventory.cluster_id != self.cluster_id {
            let actual = inventory.cluster_id;
            let expected = self.cluster_id;
            let message =
                format!("the cluster id at this address changed from {expected} to {actual}");
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        Ok(inventory)
    }

    /// Returns the request limit of the node that sent the last inventory.
    pub(crate) fn body_bytes_max(&self) -> u64 {
        self.body_bytes_max.load(Ordering::Relaxed)
    }

    /// Returns the history of a partition. With `with_decisions`, commits count even if their
    /// marker is not written yet.
    pub(crate) async fn history(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        with_decisions: bool,
    ) -> Result<History, client::Error> {
        let client = self.client.with_timeout(self.client.timeout().min(LEADER_TIMEOUT));
        let query = if with_decisions { "?decided=true" } else { "" };
        let call = Call::get(format!("/v1/topics/{topic}/partitions/{partition}/history{query}"));
        self.retry(|| client.call(&call)).await?.json()
    }

    /// Fetches up to `bytes_max` bytes of committed records from an offset. `batch_bytes_max` is
    /// the topic's maximum batch size, which the timeout allows for.
    pub(super) async fn fetch(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        offset: u64,
        bytes_max: u64,
        batch_bytes_max: u64,
        has_undecided: bool,
    ) -> Result<Fetched, client::Error> {
        self.retry(|| async {
            let bytes_max = bytes_max.min(self.page_bytes.load(Ordering::Relaxed));
            let mut view = if has_undecided { "&markers=true&isolation=uncommitted" } else { "&markers=true" };
            if planted!(CopyTakesAborted) {
                view = "&isolation=uncommitted";
            }
            let call = Call::get(format!(
                "/v1/topics/{topic}/partitions/{partition}/records?offset={offset}&max_bytes={bytes_max}{view}"
            ));
            let call = call.accept(BATCH_MEDIA_TYPE);
            let start = Instant::now();
            let response = self.client.send(&call, self.deadline(bytes_max + batch_bytes_max)).await;
            let bytes = response.as_ref().map_or(0, |response| response.body().len());
            self.adapt_page_size(u64::try_from(bytes).unwrap_or(0), start);
            let response = response?;
            Ok(Fetched {
                batches: response.body().clone(),
                log_start: response.header_u64("log-start-offset")?,
                next: response.header_u64("next-offset")?,
                last_stable_offset: response.header_u64("last-stable-offset")?,
            })
        })
        .await
    }

    /// Appends batches at their offsets, and checks that the partition then ends with them.
    pub(crate) async fn append(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        session: Uuid,
        mut batches: &[RecordBatch],
    ) -> Result<(), Error> {
        let timeout_ms = LEADER_TIMEOUT.as_millis();
        let query = format!("session={session}&timeout_ms={timeout_ms}&transactions=true");
        let target = format!("/v1/topics/{topic}/partitions/{partition}/copy?{query}");
        while !batches.is_empty() {
            let page;
            (page, batches) = batches.split_at(self.page_length(batches));
            let body: Vec<&[u8]> = page.iter().map(|batch| batch.bytes().as_ref()).collect();
            let call =
                Call::new(Method::POST, &target).body(BATCH_MEDIA_TYPE, body.concat().into());
            let call = call.repeatable();
            let appended = self.retry(|| async {
                let start = Instant::now();
                let response = self.client.send(&call, self.deadline(total_bytes(page))).await;
                self.adapt_page_size(if response.is_ok() { total_bytes(page) } else { 0 }, start);
                response?.json::<OffsetRange>()
            });
            let end = appended.await?.high_watermark;
            if page.last().is_some_and(|last| span(last).end != end) {
                let message =
                    format!("{topic}-{partition} has another writer: its end offset is now {end}");
                return Err(Error::new(ErrorKind::Conflict, message));
            }
        }
        Ok(())
    }

    /// Ends the transactions that a copy has only in part: commits those that began below
    /// `commit_below`, or aborts all.
    pub(super) async fn end_transactions(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        session: Uuid,
        commit_below: Option<u64>,
    ) -> Result<(), client::Error> {
        let target = format!("/v1/topics/{topic}/partitions/{partition}/copy/end");
        let body = serde_json::json!({ "session": session, "commit_below": commit_below });
        let call = Call::new(Method::POST, target).json(&body).repeatable();
        self.retry(|| self.client.call(&call)).await.map(drop)
    }

    /// Returns how many of the batches go into the next request.
    fn page_length(&self, batches: &[RecordBatch]) -> usize {
        let bytes_max = self.page_bytes.load(Ordering::Relaxed).min(self.body_bytes_max());
        let mut remaining = usize::try_from(bytes_max).ok();
        let fits = |batch: &&RecordBatch| {
            remaining = remaining.and_then(|remaining| remaining.checked_sub(batch.bytes().len()));
            remaining.is_some()
        };
        batches.iter().take_while(fits).count().max(1)
    }

    fn deadline(&self, bytes: u64) -> Instant {
        Instant::now() + self.client.timeout() + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
    }

    /// Halves the page size after a slow request, and doubles it after a full page that was fast.
    fn adapt_page_size(&self, bytes: u64, start: Instant) {
        let page = self.page_bytes.load(Ordering::Relaxed);
        let elapsed = start.elapsed();
        let next = if elapsed > TARGET_REQUEST_TIME {
            page / 2
        } else if elapsed < TARGET_REQUEST_TIME / 2 && bytes >= page / 4 {
            page * 2
        } else {
            page
        };
        self.page_bytes
            .store(next.clamp(PAGE_BYTES_RANGE.0, PAGE_BYTES_RANGE.1), Ordering::Relaxed);
    }
}

/// Returns whether a request failed because its topic or partition no longer exists.
pub(crate) fn is_deleted(failure: &Error) -> bool {
    let codes = [protocol::ErrorKind::UnknownTopic, protocol::ErrorKind::UnknownPartition]
        .map(|kind| kind.row().code);
    failure.error_code.is_some_and(|code| codes.contains(&code))
}
