//! Exports request traces to an OpenTelemetry collector. Each traced request becomes a span, with a child span for each
//! stage that it waited for and for each follower that stored its records. Spans pass through a bounded queue, so
//! requests never wait for the collector.

mod otlp;

use super::slow::RequestView;
use crate::config::LiveConfig;
use crate::security::tls::client_for;
use crate::stages::{StageInterval, Stages, Trace};
use jiff::Timestamp;
use parking_lot::Mutex;
use raft::{FollowerObserver, GroupId, NodeId, StoredBy};
use reqwest::{Client, header};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The capacity of the export queue, in requests and follower writes. Spans are dropped while it is full.
const QUEUE_MAX: usize = 1_024;
/// The maximum number of queue entries in one export request.
const TOGETHER_MAX: usize = 256;
/// How long the exporter waits to fill a batch.
const GATHER: Duration = Duration::from_secs(1);
/// The timeout for a request to the collector.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a stopping node keeps exporting the remaining spans.
const LAST_PATIENCE: Duration = Duration::from_secs(3);
/// The minimum interval between warnings about a failing collector.
const TELL_EVERY: Duration = Duration::from_mins(1);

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
    parts: Vec<StageInterval>,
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
        let StoredBy { follower, began, took } = stored;
        let ended_ns = now_ns().saturating_sub(nanoseconds((began + took).elapsed()));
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
    waiting: Mutex<Option<mpsc::Receiver<TraceExportItem>>>,
    sent: AtomicU64,
    dropped: AtomicU64,
    /// The last export failure, until it is reported as an event.
    refused: Mutex<Option<String>>,
}

impl Traces {
    pub(super) fn new(node: NodeId, live: LiveConfig) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_MAX);
        Self {
            node,
            live,
            queue,
            waiting: Mutex::new(Some(waiting)),
            sent: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            refused: Mutex::default(),
        }
    }

    /// Returns the trace of a new request: the one that the client passed, or a new one if the request is sampled.
    pub(super) fn begin(&self, named: Option<&str>) -> Option<Trace> {
        let config = self.live.now();
        config.trace_url.address()?;
        let trace = named.and_then(Trace::parse).or_else(|| {
            let every = config.trace_every;
            (every > 0 && rand::random_range(0..every) == 0).then(Trace::new)
        })?;
        Some(if trace.is_sampled { self.with_followers(trace) } else { trace })
    }

    /// Returns the trace context for work that this node does for another node's traced request.
    pub(super) fn part_of(&self, trace: u128) -> Trace {
        self.with_followers(Trace::part_of(trace))
    }

    fn with_followers(&self, trace: Trace) -> Trace {
        let queue = self.queue.clone();
        let followers = FollowerSpanRecorder { trace: trace.id, parent: trace.span, queue };
        Trace { followers: Some(Arc::new(followers)), ..trace }
    }

    /// Queues the spans of a completed request for export.
    pub(super) fn end(&self, stages: &Stages, describe: impl FnOnce() -> RequestView) {
        let Some(trace) = stages.recorded() else { return };
        let Ok(place) = self.queue.try_reserve() else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        };
        place.send(TraceExportItem::Request(Box::new(TracedRequest {
            trace: trace.clone(),
            view: describe(),
            ended_ns: now_ns(),
            took: stages.began().elapsed(),
            parts: stages.parts(),
        })));
    }

    /// Returns the number of requests whose spans were exported, and the number dropped because the collector was slow
    /// or unreachable.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.dropped.load(Ordering::Relaxed))
    }

    /// Returns the text of an event if an export has failed, at most once a minute.
    pub(super) fn look(&self) -> Option<String> {
        self.refused.lock().take()
    }

    /// Exports spans for the lifetime of the broker, and flushes the queue on shutdown.
    pub(super) async fn send(
        &self,
        stopping: &CancellationToken,
        name_of: impl Fn(GroupId) -> String,
    ) {
        let Some(waiting) = self.waiting.lock().take() else { return };
        let too_late = async {
            stopping.cancelled().await;
            sleep(LAST_PATIENCE).await;
        };
        tokio::select! {
            () = self.send_all(waiting, stopping, name_of) => {}
            () = too_late => tracing::warn!("dropping the last traces because the collector is too slow"),
        }
    }

    async fn send_all(
        &self,
        mut waiting: mpsc::Receiver<TraceExportItem>,
        stopping: &CancellationToken,
        name_of: impl Fn(GroupId) -> String,
    ) {
        let (mut http, mut told) = (None::<(String, Client)>, None::<Instant>);
        while let Some(together) = gather(&mut waiting, stopping).await {
            let to = self.live.now().trace_url.clone();
            // Tracing was disabled in the meantime.
            let Some(address) = to.address() else { continue };
            let requests =
                together.iter().filter(|traced| matches!(traced, TraceExportItem::Request(_)));
            let count = u64::try_from(requests.count()).unwrap_or(u64::MAX);
            let body = otlp::request(self.node, &together, &name_of);
            // The client is created lazily, because loading the system's root certificates is slow.
            let client = match http.take() {
                Some((created_for, client)) if created_for == address => Ok(client),
                Some(_) | None => client_for(address, PATIENCE),
            };
            let posted = match client {
                Ok(client) => {
                    post(&http.insert((address.to_owned(), client)).1, address, body).await
                }
                Err(why) => Err(why),
            };
            match posted {
                Ok(()) => self.sent.fetch_add(count, Ordering::Relaxed),
                Err(why) => {
                    if told.is_none_or(|told| told.elapsed() >= TELL_EVERY) {
                        let text = format!("cannot export traces to {address}: {why}");
                        tracing::warn!("{text}");
                        *self.refused.lock() = Some(text);
                        told = Some(Instant::now());
                    }
                    self.dropped.fetch_add(count, Ordering::Relaxed)
                }
            };
        }
    }
}

/// Returns the next batch to export, or `None` once the node is stopping and the queue is empty.
async fn gather(
    waiting: &mut mpsc::Receiver<TraceExportItem>,
    stopping: &CancellationToken,
) -> Option<Vec<TraceExportItem>> {
    let mut together = Vec::with_capacity(TOGETHER_MAX);
    let gathering = async {
        waiting.recv_many(&mut together, 1).await;
        let others = async {
            while together.len() < TOGETHER_MAX {
                let room = TOGETHER_MAX - together.len();
                waiting.recv_many(&mut together, room).await;
            }
        };
        // Send the batch when it is full or when the timeout expires.
        drop(timeout(GATHER, others).await);
    };
    stopping.run_until_cancelled(gathering).await;
    while together.len() < TOGETHER_MAX
        && let Ok(traced) = waiting.try_recv()
    {
        together.push(traced);
    }
    (!together.is_empty()).then_some(together)
}

async fn post(http: &Client, address: &str, body: Vec<u8>) -> Result<(), String> {
    let url = format!("{}/v1/traces", address.trim_end_matches('/'));
    let request = http.post(url).header(header::CONTENT_TYPE, "application/json").body(body);
    let answer = request.send().await.and_then(reqwest::Response::error_for_status);
    answer.map(drop).map_err(|error| {
        let error = error.without_url();
        let causes =
            std::iter::successors(std::error::Error::source(&error), |error| error.source());
        let mut why = causes.fold(error.to_string(), |why, cause| format!("{why}: {cause}"));
        why.truncate(why.floor_char_boundary(200));
        why
    })
}

fn now_ns() -> u64 {
    u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or(0)
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
