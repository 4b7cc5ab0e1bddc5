//! Exports request traces to an OpenTelemetry collector. Each traced request becomes a span, with a
//! child span for each stage that it waited for and for each follower that stored its records.
//! Spans pass through a bounded queue, so requests never wait for the collector.

mod otlp;

use super::slow::RequestView;
use jiff::Timestamp;
use parking_lot::Mutex;
use raft::{FollowerObserver, GroupId, NodeId, StoredBy};
use reqwest::{Client, header};
use server_core::config::LiveConfig;
use server_core::error::with_causes;
use server_core::security::tls::{NoRootCertificates, client_for};
use server_core::stages::{StageInterval, Stages, Trace};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The capacity of the export queue, in requests and follower writes. Spans are dropped while it is
/// full.
const QUEUE_MAX: usize = 1_024;
/// The maximum number of queue entries in one export request.
const BATCH_MAX: usize = 256;
/// How long the exporter waits to fill a batch.
const LINGER: Duration = Duration::from_secs(1);
/// The timeout for a request to the collector.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping node keeps exporting the remaining spans.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum interval between warnings about a failing collector.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// An entry of the export queue.
#[derive(Debug)]
enum TraceExportItem {
    Request(Box<TracedRequest>),
    Follower(TracedFollower),
}

/// A completed, traced request.
#[derive(Debug)]
struct TracedRequest {
    trace: Trace,
    view: RequestView,
    /// When the request ended, in nanoseconds since the Unix epoch.
    ended_ns: u64,
    took: Duration,
    intervals: Vec<StageInterval>,
}

/// A follower's write of a traced request's records, which may finish long after the response.
#[derive(Debug)]
struct TracedFollower {
    trace: u128,
    /// The ID of the leader's span.
    parent: u64,
    group: GroupId,
    follower: NodeId,
    /// When the write ended, in nanoseconds since the Unix epoch.
    ended_ns: u64,
    took: Duration,
}

/// Queues a span for each follower that stores the records of a request.
#[derive(Debug)]
struct FollowerSpanRecorder {
    trace: u128,
    parent: u64,
    queue: mpsc::Sender<TraceExportItem>,
}

impl FollowerObserver for FollowerSpanRecorder {
    fn stored(&self, group: GroupId, stored: StoredBy) {
        let StoredBy { follower, began: started, took } = stored;
        let ended_ns = now_ns().saturating_sub(nanoseconds((started + took).elapsed()));
        let Self { trace, parent, .. } = *self;
        let traced = TracedFollower { trace, parent, group, follower, ended_ns, took };
        // The span is dropped if the queue is full.
        self.queue.try_send(TraceExportItem::Follower(traced)).ok();
    }
}

/// Samples requests for tracing, and exports their spans.
#[derive(Debug)]
pub(super) struct Traces {
    node: NodeId,
    live: LiveConfig,
    queue: mpsc::Sender<TraceExportItem>,
    receiver: Mutex<Option<mpsc::Receiver<TraceExportItem>>>,
    sent: AtomicU64,
    dropped: AtomicU64,
    /// The last export failure, until it is reported as an event.
    last_failure: Mutex<Option<String>>,
}

impl Traces {
    pub(super) fn new(node: NodeId, live: LiveConfig) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        Self {
            node,
            live,
            queue,
            receiver: Mutex::new(Some(receiver)),
            sent: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            last_failure: Mutex::default(),
        }
    }

    /// Returns the trace of a new request: the one that the client passed, or a new one if the
    /// request is sampled.
    pub(super) fn begin(&self, traceparent: Option<&str>) -> Option<Trace> {
        let config = self.live.current();
        config.trace_url.address()?;
        let trace = traceparent.and_then(Trace::parse).or_else(|| {
            let one_in = config.trace_every;
            (one_in > 0 && rand::random_range(0..one_in) == 0).then(Trace::random)
        })?;
        Some(if trace.is_sampled { self.with_followers(trace) } else { trace })
    }

    /// Returns the trace context for work that this node does for another node's traced request.
    pub(super) fn remote_context(&self, trace: u128) -> Trace {
        self.with_followers(Trace::within_trace(trace))
    }

    fn with_followers(&self, trace: Trace) -> Trace {
        let queue = self.queue.clone();
        let followers = FollowerSpanRecorder { trace: trace.id, parent: trace.span, queue };
        Trace { followers: Some(Arc::new(followers)), ..trace }
    }

    /// Queues the spans of a completed request for export.
    pub(super) fn end(&self, stages: &Stages, describe: impl FnOnce() -> RequestView) {
        let Some(trace) = stages.sampled_trace() else { return };
        let Ok(permit) = self.queue.try_reserve() else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        permit.send(TraceExportItem::Request(Box::new(TracedRequest {
            trace: trace.clone(),
            view: describe(),
            ended_ns: now_ns(),
            took: stages.started().elapsed(),
            intervals: stages.parts(),
        })));
    }

    /// Returns the number of requests whose spans were exported, and the number dropped because the
    /// collector was slow or unreachable.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.dropped.load(Ordering::Relaxed))
    }

    /// Returns the text of an event if an export has failed, at most once a minute.
    pub(super) fn take_failure(&self) -> Option<String> {
        self.last_failure.lock().take()
    }

    /// Exports spans for the lifetime of the broker, and flushes the queue on shutdown.
    pub(super) async fn run_exporter(
        &self,
        stopping: &CancellationToken,
        name_of: impl Fn(GroupId) -> String,
    ) {
        let Some(receiver) = self.receiver.lock().take() else { return };
        let shutdown_timeout = async {
            stopping.cancelled().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            () = self.export_all(receiver, stopping, name_of) => {}
            () = shutdown_timeout => tracing::warn!("dropping the last traces because the collector is too slow"),
        }
    }

    async fn export_all(
        &self,
        mut receiver: mpsc::Receiver<TraceExportItem>,
        stopping: &CancellationToken,
        name_of: impl Fn(GroupId) -> String,
    ) {
        let mut http = None::<(String, Client)>;
        let mut warned_at = None::<Instant>;
        while let Some(batch) = next_batch(&mut receiver, stopping).await {
            let endpoint = self.live.current().trace_url.clone();
            // Tracing was disabled in the meantime.
            let Some(address) = endpoint.address() else { continue };
            let requests =
                batch.iter().filter(|traced| matches!(traced, TraceExportItem::Request(_)));
            let count = u64::try_from(requests.count()).unwrap_or(u64::MAX);
            let body = otlp::encode_request(self.node, &batch, &name_of);
            // The client is created lazily, because loading the system's root certificates is slow.
            let client = match http.take() {
                Some((created_for, client)) if created_for == address => Ok(client),
                Some(_) | None => client_for(address, EXPORT_TIMEOUT),
            };
            let result = match client {
                Ok(client) => {
                    post(&http.insert((address.to_owned(), client)).1, address, body).await
                }
                Err(error) => Err(ExportError::NoRoots(error)),
            };
            match result {
                Ok(()) => self.sent.fetch_add(count, Ordering::Relaxed),
                Err(reason) => {
                    if warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL) {
                        let text = format!("cannot export traces to {address}: {reason}");
                        tracing::warn!("{text}");
                        *self.last_failure.lock() = Some(text);
                        warned_at = Some(Instant::now());
                    }
                    self.dropped.fetch_add(count, Ordering::Relaxed)
                }
            };
        }
    }
}

/// Returns the next batch to export, or `None` once the node is stopping and the queue is empty.
async fn next_batch(
    receiver: &mut mpsc::Receiver<TraceExportItem>,
    stopping: &CancellationToken,
) -> Option<Vec<TraceExportItem>> {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    let filling = async {
        receiver.recv_many(&mut batch, 1).await;
        let others = async {
            while batch.len() < BATCH_MAX {
                let remaining = BATCH_MAX - batch.len();
                receiver.recv_many(&mut batch, remaining).await;
            }
        };
        // Send the batch when it is full or when the timeout expires.
        drop(timeout(LINGER, others).await);
    };
    stopping.run_until_cancelled(filling).await;
    while batch.len() < BATCH_MAX
        && let Ok(item) = receiver.try_recv()
    {
        batch.push(item);
    }
    (!batch.is_empty()).then_some(batch)
}

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    NoRoots(NoRootCertificates),
    #[error("{:.200}", with_causes(.0))]
    Request(reqwest::Error),
}

async fn post(http: &Client, address: &str, body: Vec<u8>) -> Result<(), ExportError> {
    let url = format!("{}/v1/traces", address.trim_end_matches('/'));
    let request = http.post(url).header(header::CONTENT_TYPE, "application/json").body(body);
    let response = request.send().await.and_then(reqwest::Response::error_for_status);
    response.map(drop).map_err(|error| ExportError::Request(error.without_url()))
}

fn now_ns() -> u64 {
    u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0)
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
