//! Pipelined replication: sends AppendEntries requests to a follower without waiting for the
//! earlier responses.
//!
//! ```text
//!   openraft's requests ──▶ window ──▶ follower ──▶ responses, in request order ──▶ openraft
//! ```
//!
//! Invariants:
//! - A request is taken from openraft only when it can be sent, so entries that wait for the window
//!   share one request.
//! - A conflict is reported only if no entries were in flight before the request. Otherwise the
//!   request may have overtaken them, so the stream ends and openraft starts another after the last
//!   acknowledged entry.

mod link;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use link::{Link, Links};
pub(crate) use window::{ServiceTime, Window};

use crate::adapter::append::{catch_up_bytes, has_only_records, last_log_id, request_bytes};
use crate::adapter::config::{LogId, Types};
use crate::adapter::messages::AppendReply;
use crate::counters::RaftCounters;
use crate::transport::ConnectionClass;
use futures::future::BoxFuture;
use futures::stream::{self, Fuse, FuturesOrdered};
use futures::{Stream, StreamExt};
use link::Reservation;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Duration;
use storage::planted;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use window::{WINDOW_BYTES_MAX, WINDOW_REQUESTS_MAX};

/// How long a commit index update waits to be piggybacked on the next entries before it is sent on
/// its own.
const COMMIT_DELAY: Duration = Duration::from_millis(10);
/// The payload from which a request counts only towards the window's fixed limits. Waiting for more
/// entries would not make such a request cheaper, and the follower can receive the next one while
/// it flushes this one.
const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// The lag, in requests, beyond which a follower leaves the connection of live entries. A change of
/// connection empties the window, so a brief lag does not cause one.
const LAG_REQUESTS_MAX: usize = 8;

type Request = AppendEntriesRequest<Types>;
/// The response to one request.
pub(crate) type AppendResult = Result<AppendReply, RPCError<Types>>;
/// A response in the form that openraft expects from a stream.
pub(crate) type StreamItem = Result<openraft::raft::AppendResult<Types>, RPCError<Types>>;

/// The receiver of a pipeline's requests.
pub(crate) trait Follower: Sync {
    /// Sends a request. It is queued on its connection when the future is first polled.
    fn send(&self, request: Request, route: Route) -> BoxFuture<'_, AppendResult>;

    /// Returns the current window, or `None` if requests must be sent one at a time.
    fn window(&self) -> Option<Window>;

    /// Records that a request has overtaken another one.
    fn record_reordering(&self);

    /// Returns whether the follower has asked to learn of commits without delay.
    fn wants_prompt_commits(&self) -> bool;

    /// Returns the path to the follower's node.
    fn link(&self) -> &Link;
}

/// How a request travels.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub(crate) class: ConnectionClass,
    /// The payload in flight before the request, or `None` if no entries are.
    pub(crate) bytes_ahead: Option<usize>,
}

impl Route {
    /// Returns the route of a request that follows no other.
    pub(crate) fn of(request: &Request) -> Self {
        let class = match catch_up_bytes(request) {
            Some(_) => ConnectionClass::CatchUp,
            None if request.entries.is_empty() => ConnectionClass::Control,
            None => ConnectionClass::Data,
        };
        Self { class, bytes_ahead: None }
    }
}

/// Sends `requests` to a follower and returns the responses. `log_end` is the index after the
/// leader's last entry.
pub(crate) fn run<'a>(
    follower: &'a dyn Follower,
    requests: impl Stream<Item = Request> + Send + Unpin + 'a,
    log_end: watch::Receiver<u64>,
    counters: &'a RaftCounters,
) -> impl Stream<Item = StreamItem> + Send + 'a {
    let pipeline = Pipeline {
        follower,
        counters,
        requests: requests.fuse(),
        log_end,
        held: None,
        in_flight: VecDeque::new(),
        responses: FuturesOrdered::new(),
        follows_records: false,
    };
    stream::unfold(Some(Box::new(pipeline)), |pipeline| async move {
        let mut pipeline = pipeline?;
        let response = pipeline.next_response().await?;
        match pipeline.report(response) {
            ControlFlow::Continue(item) => Some((item, Some(pipeline))),
            ControlFlow::Break(last) => Some((last?, None)),
        }
    })
}

struct Pipeline<'a, S> {
    follower: &'a dyn Follower,
    counters: &'a RaftCounters,
    requests: Fuse<S>,
    log_end: watch::Receiver<u64>,
    /// A request that waits until nothing is in flight, and then until the given time.
    held: Option<(Request, Instant)>,
    in_flight: VecDeque<InFlight<'a>>,
    /// The responses to `in_flight`.
    responses: FuturesOrdered<BoxFuture<'a, AppendResult>>,
    /// Whether the last request had only record batches.
    follows_records: bool,
}

/// A request that awaits its response.
struct InFlight<'a> {
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    route: Route,
    sent_at: Instant,
    _reservation: Option<Reservation<'a>>,
}

impl InFlight<'_> {
    fn has_entries(&self) -> bool {
        self.previous != self.last
    }
}

impl<'a, S: Stream<Item = Request> + Unpin> Pipeline<'a, S> {
    /// Sends requests until the oldest one has its response. Returns `None` once all requests have
    /// theirs.
    async fn next_response(&mut self) -> Option<AppendResult> {
        loop {
            let now = Instant::now();
            let request = if let Some(newest) = self.in_flight.back() {
                let sent_end = newest.last.map_or(0, |last| last.index + 1);
                let Some(send_at) = self.next_send_time() else {
                    return self.responses.next().await;
                };
                let entries = async {
                    self.log_end.wait_for(|end| *end > sent_end).await.map(drop).ok()?;
                    if send_at > Instant::now() {
                        sleep_until(send_at).await;
                    }
                    Some(self.requests.next().await)
                };
                tokio::select! {
                    biased;
                    response = self.responses.next() => return response,
                    Some(request) = entries => request,
                }
            } else if let Some((request, _)) =
                self.held.take_if(|(_, due)| *due <= now || self.requests.is_done())
            {
                self.send(request);
                continue;
            } else if let Some((_, due)) = self.held {
                tokio::time::timeout_at(due, self.requests.next()).await.unwrap_or(None)
            } else {
                Some(self.requests.next().await?)
            };
            if let Some(request) = request {
                self.accept(request);
            }
        }
    }

    /// Returns when another request may follow those in flight, or `None` if it has to wait for a
    /// response.
    fn next_send_time(&self) -> Option<Instant> {
        let holds_entries = self.held.as_ref().is_some_and(|(held, _)| !held.entries.is_empty());
        if holds_entries || self.requests.is_done() {
            return None;
        }
        let window = self.follower.window()?;
        let sent_at = self.in_flight.back()?.sent_at;
        let mut all = 0;
        let mut small = 0;
        let mut bytes = 0;
        for request in self.entries_in_flight() {
            all += 1;
            small += u32::from(request.bytes < LARGE_REQUEST_BYTES);
            bytes += request.bytes;
        }
        let has_room = small < window.requests
            && all < WINDOW_REQUESTS_MAX
            && bytes < WINDOW_BYTES_MAX
            && (all == 0 || self.follower.link().has_room());
        has_room.then(|| if small < window.burst() { sent_at } else { sent_at + window.interval })
    }

    /// Sends, holds or drops a request. It supersedes a held commit update, because it carries a
    /// later commit index.
    fn accept(&mut self, request: Request) {
        let now = Instant::now();
        let superseded = self.held.take();
        if request.entries.is_empty() {
            let is_urgent = !self.in_flight.is_empty() || self.follower.wants_prompt_commits();
            let delayed = superseded.map_or(now + COMMIT_DELAY, |(_, due)| due);
            // Drop a commit update that follows records unless it is urgent, because only a
            // follower that serves consumers waits for it. The next heartbeat carries the commit
            // index, in a frame that many groups share.
            if is_urgent || !self.follows_records {
                self.held = Some((request, if is_urgent { now } else { delayed }));
            }
        } else if self.class_in_use().is_some_and(|class| leaves_connection(class, &request)) {
            // Hold the request, because it needs the other connection, where it could overtake the
            // requests in flight.
            self.held = Some((request, now));
        } else {
            self.send(request);
        }
    }

    fn send(&mut self, request: Request) {
        let bytes = request_bytes(&request);
        let route = match self.class_in_use() {
            Some(class) => {
                self.counters.pipelined_appends.increment();
                Route { class, bytes_ahead: Some(self.in_flight.iter().map(|it| it.bytes).sum()) }
            }
            None => Route::of(&request),
        };
        self.follows_records = has_only_records(&request);
        self.in_flight.push_back(InFlight {
            previous: request.prev_log_id,
            last: last_log_id(&request),
            bytes,
            route,
            sent_at: Instant::now(),
            _reservation: route.bytes_ahead.map(|_| self.follower.link().reserve(bytes)),
        });
        self.responses.push_back(self.follower.send(request, route));
        if route.bytes_ahead.is_some() && self.next_send_time().is_none() {
            self.counters.full_windows.increment();
        }
    }

    /// Returns what openraft is told about the response to the oldest request, and whether the
    /// stream continues.
    fn report(&mut self, response: AppendResult) -> ControlFlow<Option<StreamItem>, StreamItem> {
        let request = self.in_flight.pop_front().expect("each response has a request");
        match response {
            Ok(AppendReply::Success) => {
                if planted!(AckWholeWindow)
                    && let Some(newest) = self.in_flight.back()
                {
                    return ControlFlow::Continue(Ok(Ok(newest.last)));
                }
                ControlFlow::Continue(Ok(Ok(request.last)))
            }
            Ok(AppendReply::Conflict) if request.route.bytes_ahead.is_some() => {
                self.counters.reordered_appends.increment();
                self.follower.record_reordering();
                ControlFlow::Break(None)
            }
            Ok(response) => {
                ControlFlow::Break(Some(Ok(response.into_result(request.previous, request.last))))
            }
            Err(error) => ControlFlow::Break(Some(Err(error))),
        }
    }

    fn entries_in_flight(&self) -> impl Iterator<Item = &InFlight<'a>> {
        self.in_flight.iter().filter(|request| request.has_entries())
    }

    /// Returns the connection of the entries in flight. They all use the same one, which keeps them
    /// in order.
    fn class_in_use(&self) -> Option<ConnectionClass> {
        self.entries_in_flight().next().map(|request| request.route.class)
    }
}

/// Returns whether a follower whose entries use the connection `class` has caught up, or has fallen
/// far behind.
fn leaves_connection(class: ConnectionClass, request: &Request) -> bool {
    let ends = request.leader_commit.zip(last_log_id(request));
    let lag = ends.map_or(0, |(committed, last)| committed.index.saturating_sub(last.index));
    if class == ConnectionClass::CatchUp {
        return lag == 0;
    }
    usize::try_from(lag).unwrap_or(usize::MAX) > LAG_REQUESTS_MAX * request.entries.len()
}
