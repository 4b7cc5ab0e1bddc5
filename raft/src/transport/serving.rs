//! Serves the requests of one inbound connection.
//!
//! ```text
//! socket ─▶ reader ─▶ task per request (Handler) ─▶ reply queue ─▶ writer ─▶ socket
//!              ╰── waits for a permit: requests in flight, bytes in flight
//! ```
//!
//! On the read lane, a request is aborted and its permits are released when the dialler cancels it.
//!
//! When permits run out, the reader stops reading, the socket buffer fills, and the dialler's queue rejects new calls.
//! A request holds its slot until its reply is written, but holds its byte budget only until its handler finishes. A
//! peer that does not read its replies therefore blocks only itself, not the whole lane.
//!
//! While requests are pending, the writer sends an empty frame whenever it has been idle for a quarter of the idle
//! timeout, so that the dialler can distinguish a slow handler from a hung process.

use super::frame::{MESSAGE_BYTES_MAX, Message, MessageRole, Packer, body_bytes};
use super::handler::{Handler, Request};
use super::handshake::ReceivedHandshake;
use super::lane::Lane;
use super::local::LocalNodeContext;
use super::network::Socket;
use super::node_id::NodeId;
use super::peer::Peers;
use super::tls::Secured;
use super::wire::{self, FrameReader, FrameWriter, take};
use bytes::Bytes;
use futures::FutureExt;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use storage::GroupId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The number of heartbeats sent per idle timeout.
const PULSES_PER_IDLE_TIMEOUT: u32 = 4;

/// Serves requests until the connection ends, and returns the cause.
pub(super) async fn run(
    local: &Arc<LocalNodeContext>,
    peers: &Arc<Peers>,
    handler: &Arc<dyn Handler>,
    greeting: &ReceivedHandshake,
    socket: Secured<Socket>,
) -> io::Error {
    let ReceivedHandshake { hello, lane, .. } = greeting;
    let (lane, limits) = (*lane, &local.limits);
    let (read, write) = wire::split(socket);
    let reader = FrameReader::new(read, Arc::clone(&local.traffic));
    let reader = reader.bounded(local.frame_bytes.of(lane), limits);
    let writer = FrameWriter::new(write, limits.idle_timeout, Arc::clone(&local.traffic));
    // Each reply holds its request's permit, so this capacity is never exceeded.
    let (replies, queue) = mpsc::channel(limits.requests_in_flight_max);
    let unanswered = Arc::new(AtomicUsize::new(0));
    let (breaches, mut first_breach) = mpsc::channel(1);
    let intake = RequestReceiver {
        local: Arc::clone(local),
        peers: Arc::clone(peers),
        handler: Arc::clone(handler),
        from: hello.from,
        disk: hello.disk,
        lane,
        waited_for: CancellableRequests::default(),
        breaches,
        in_flight: Arc::new(Semaphore::new(limits.requests_in_flight_max)),
        reply_bytes: local.reply_room(),
        unanswered: Arc::clone(&unanswered),
        replies,
    };
    let says_leaving = lane == Lane::Call;
    let ended = tokio::select! {
        ended = intake.read_requests(reader) => ended,
        ended = write_replies(local, queue, &unanswered, writer, says_leaving) => ended,
        Some(why) = first_breach.recv() => Err(wire::invalid(why)),
    };
    match ended {
        Err(end) => end,
        Ok(never) => match never {},
    }
}

/// A reply waiting to be written.
struct Reply {
    message: Message<Vec<Bytes>>,
    _place: RequestSlot,
    _bytes: OwnedSemaphorePermit,
}

/// The slot of an in-flight request.
struct RequestSlot {
    _permit: OwnedSemaphorePermit,
    _unanswered: PendingReplyGuard,
}

/// A guard that counts a request as pending until its reply is written or abandoned.
struct PendingReplyGuard(Arc<AtomicUsize>);

impl PendingReplyGuard {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for PendingReplyGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The cancellation tokens of the in-flight read lane requests.
#[derive(Debug, Clone, Default)]
struct CancellableRequests(Arc<Mutex<HashMap<u64, CancellationToken>>>);

/// The registration of one cancellable request, removed on drop.
struct CancellationGuard {
    all: CancellableRequests,
    correlation: u64,
    given_up: CancellationToken,
}

impl CancellableRequests {
    fn begin(&self, correlation: u64) -> CancellationGuard {
        let given_up = CancellationToken::new();
        self.lock().insert(correlation, given_up.clone());
        CancellationGuard { all: self.clone(), correlation, given_up }
    }

    fn give_up(&self, correlation: u64) {
        if let Some(given_up) = self.lock().remove(&correlation) {
            given_up.cancel();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CancellationGuard {
    fn drop(&mut self) {
        self.all.lock().remove(&self.correlation);
    }
}

/// The receiving half.
struct RequestReceiver {
    local: Arc<LocalNodeContext>,
    peers: Arc<Peers>,
    handler: Arc<dyn Handler>,
    from: NodeId,
    disk: Uuid,
    lane: Lane,
    waited_for: CancellableRequests,
    /// Reports a protocol violation, which closes the connection.
    breaches: mpsc::Sender<String>,
    in_flight: Arc<Semaphore>,
    reply_bytes: Arc<Semaphore>,
    unanswered: Arc<AtomicUsize>,
    replies: mpsc::Sender<Reply>,
}

impl RequestReceiver {
    async fn read_requests(&self, mut reader: FrameReader) -> io::Result<Infallible> {
        loop {
            while let Some(messages) = reader.next_frame()? {
                for message in messages {
                    let message = message.map_err(wire::invalid)?;
                    self.local.traffic.received_message();
                    match message.class {
                        MessageRole::Request => self.start(message).await,
                        MessageRole::GivenUp if self.lane == Lane::Read => {
                            self.waited_for.give_up(message.correlation);
                        }
                        MessageRole::GivenUp
                        | MessageRole::Reply
                        | MessageRole::Failure
                        | MessageRole::Leaving => {
                            return Err(wire::invalid("expected a request, got a reply"));
                        }
                    }
                }
            }
            reader.fill().await?;
            if self.lane == Lane::Control
                && let Some(peer) = self.peers.get(self.from)
            {
                peer.hear();
            }
        }
    }

    /// Spawns a request's task once a slot and the byte budget for its body are available.
    async fn start(&self, message: Message<Bytes>) {
        let unanswered = PendingReplyGuard::new(&self.unanswered);
        let place =
            RequestSlot { _permit: take(&self.in_flight, 1, 1).await, _unanswered: unanswered };
        let room = self.local.request_bytes.of(self.lane);
        let max = *self.local.limits.request_bytes_max.of(self.lane);
        let bytes = take(room, message.body.len(), max).await;

        let Message { kind, group, correlation, body, .. } = message;
        let (from, disk, lane) = (self.from, self.disk, self.lane);
        let request = Request { from, disk, lane, kind, group, body };
        let wanted = (lane == Lane::Read).then(|| self.waited_for.begin(correlation));
        let breaches = self.breaches.clone();
        let (handler, namer) = (Arc::clone(&self.handler), Arc::clone(&self.handler));
        let reply_bytes = Arc::clone(&self.reply_bytes);
        let reply_bytes_max = self.local.limits.reply_bytes_max;
        let replies = self.replies.clone();
        self.local.tasks.spawn("request", async move {
            let serving = async { handler.handle(request).await };
            // The panic hook has already reported a panic. Catch it only so that the caller gets a response.
            let serving = AssertUnwindSafe(serving).catch_unwind();
            let served = match &wanted {
                Some(wanted) => match wanted.given_up.run_until_cancelled(serving).await {
                    Some(served) => served,
                    None => return,
                },
                None => serving.await,
            };
            drop(bytes);
            let (class, body) = match served {
                Ok(Ok(body)) => checked(body, || namer.name_of(group)),
                Ok(Err(breach)) => {
                    // The send fails only if a violation is already queued or the connection has already closed.
                    drop(breaches.try_send(breach.0));
                    return;
                }
                Err(_panic) => (MessageRole::Failure, vec!["the request handler panicked".into()]),
            };
            let message = Message { class, kind, group, correlation, body };
            let bytes = take(&reply_bytes, body_bytes(&message.body), reply_bytes_max).await;
            // If the connection has closed, the caller is no longer waiting.
            drop(replies.send(Reply { message, _place: place, _bytes: bytes }).await);
        });
    }
}

/// Returns the reply, or a failure message if it exceeds the size limit. `name` provides the group name for the log.
fn checked(body: Vec<Bytes>, name: impl FnOnce() -> String) -> (MessageRole, Vec<Bytes>) {
    let bytes = body_bytes(&body);
    if bytes <= MESSAGE_BYTES_MAX {
        return (MessageRole::Reply, body);
    }
    let why = format!("reply is {bytes} bytes, the limit is {MESSAGE_BYTES_MAX}");
    tracing::warn!("cannot send a response for {}: {why}", name());
    (MessageRole::Failure, vec![why.into()])
}

async fn write_replies(
    local: &LocalNodeContext,
    mut queue: mpsc::Receiver<Reply>,
    unanswered: &AtomicUsize,
    mut writer: FrameWriter,
    mut says_leaving: bool,
) -> io::Result<Infallible> {
    let heartbeat = local.limits.idle_timeout / PULSES_PER_IDLE_TIMEOUT;
    let mut held: Option<Reply> = None;
    loop {
        let first = if let Some(reply) = held.take() {
            reply
        } else {
            tokio::select! {
                reply = queue.recv() => {
                    // One disk flush completes the requests of many groups. Yield so that their replies share a frame.
                    if unanswered.load(Ordering::Relaxed) > queue.len() + 1 {
                        tokio::task::yield_now().await;
                    }
                    reply.expect("the connection's reader holds a sender")
                }
                () = local.leaving.cancelled(), if says_leaving => {
                    says_leaving = false;
                    let (kind, group, body) = (0, GroupId::ZERO, Vec::new());
                    let mut frame = Packer::default();
                    frame.push(&Message { class: MessageRole::Leaving, kind, group, correlation: 0, body });
                    writer.write(frame).await?;
                    continue;
                }
                () = sleep(heartbeat) => {
                    if unanswered.load(Ordering::Relaxed) > 0 {
                        writer.write(Packer::default()).await?;
                    }
                    continue;
                }
            }
        };
        let mut frame = Packer::default();
        frame.push(&first.message);
        let mut packed = vec![first];
        while let Ok(reply) = queue.try_recv() {
            if !frame.takes(body_bytes(&reply.message.body)) {
                held = Some(reply);
                break;
            }
            frame.push(&reply.message);
            packed.push(reply);
        }
        writer.write(frame).await?;
    }
}
