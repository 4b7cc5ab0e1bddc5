//! Serves the requests of one inbound connection.
//!
//! ```text
//! socket ─▶ reader ─▶ task per request (Handler) ─▶ reply queue ─▶ writer ─▶ socket
//!              ╰── waits for a permit: requests in flight, bytes in flight
//! ```
//!
//! On a read connection, a request is aborted and its permits are released when the dialler cancels
//! it.
//!
//! When permits run out, the reader stops reading, the socket buffer fills, and the dialler's queue
//! rejects new calls. A request holds its slot until its reply is written, but holds its byte
//! budget only until its handler finishes. A peer that does not read its replies therefore blocks
//! only itself, not its whole connection class.
//!
//! While requests are pending, the writer sends an empty frame whenever it has been idle for a
//! quarter of the idle timeout, so that the dialler can distinguish a slow handler from a hung
//! process.

use super::frame::{FrameBuilder, MESSAGE_BYTES_MAX, Message, MessageRole, body_bytes};
use super::handler::{Handler, Request};
use super::handshake::ReceivedHandshake;
use super::lane::ConnectionClass;
use super::local::LocalNodeContext;
use super::network::Socket;
use super::node_id::NodeId;
use super::peer::Peers;
use super::tls::Secured;
use super::wire::{self, FrameReader, FrameWriter, acquire_permits};
use bytes::Bytes;
use futures::FutureExt;
use std::collections::HashMap;
use std::future::ready;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use storage::GroupId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::coop::unconstrained;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The number of heartbeats sent per idle timeout.
const HEARTBEATS_PER_IDLE_TIMEOUT: u32 = 4;

/// Serves requests until the connection ends, and returns the cause.
pub(super) async fn run(
    local: &Arc<LocalNodeContext>,
    peers: &Arc<Peers>,
    handler: &Arc<dyn Handler>,
    handshake: &ReceivedHandshake,
    socket: Secured<Socket>,
) -> io::Error {
    let ReceivedHandshake { hello, class, .. } = handshake;
    let class = *class;
    let limits = &local.limits;
    let (read, write) = wire::split(socket);
    let reader = FrameReader::new(read, Arc::clone(&local.traffic));
    let reader = reader.with_limits(local.frame_bytes.of(class), limits);
    let writer = FrameWriter::new(write, limits.idle_timeout, Arc::clone(&local.traffic));
    // Each reply holds its request's permit, so this capacity is never exceeded.
    let (replies, queue) = mpsc::channel(limits.requests_in_flight_max);
    let pending = Arc::new(AtomicUsize::new(0));
    let (violations, mut first_violation) = mpsc::channel(1);
    let receiver = RequestReceiver {
        local: Arc::clone(local),
        peers: Arc::clone(peers),
        handler: Arc::clone(handler),
        from: hello.from,
        disk: hello.disk,
        class,
        cancellable: CancellableRequests::default(),
        violations,
        in_flight: Arc::new(Semaphore::new(limits.requests_in_flight_max)),
        reply_bytes: local.new_reply_budget(),
        pending: Arc::clone(&pending),
        replies,
    };
    let sends_go_away = class == ConnectionClass::Call;
    let result = tokio::select! {
        result = receiver.read_requests(reader) => result,
        result = write_replies(local, queue, &pending, writer, sends_go_away) => result,
        Some(reason) = first_violation.recv() => Err(wire::invalid(reason)),
    };
    match result {
        Err(cause) => cause,
        Ok(never) => match never {},
    }
}

/// A reply waiting to be written.
struct Reply {
    message: Message<Vec<Bytes>>,
    _slot: RequestSlot,
    _bytes: OwnedSemaphorePermit,
}

/// The slot of an in-flight request.
struct RequestSlot {
    _permit: OwnedSemaphorePermit,
    _pending: PendingReplyGuard,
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

/// The cancellation tokens of the in-flight requests on a read connection.
#[derive(Debug, Clone, Default)]
struct CancellableRequests(Arc<Mutex<HashMap<u64, CancellationToken>>>);

/// The registration of one cancellable request, removed on drop.
struct CancellationGuard {
    requests: CancellableRequests,
    correlation: u64,
    token: CancellationToken,
}

impl CancellableRequests {
    fn register(&self, correlation: u64) -> CancellationGuard {
        let token = CancellationToken::new();
        self.lock().insert(correlation, token.clone());
        CancellationGuard { requests: self.clone(), correlation, token }
    }

    fn cancel(&self, correlation: u64) {
        if let Some(token) = self.lock().remove(&correlation) {
            token.cancel();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CancellationGuard {
    fn drop(&mut self) {
        self.requests.lock().remove(&self.correlation);
    }
}

/// The receiving half.
struct RequestReceiver {
    local: Arc<LocalNodeContext>,
    peers: Arc<Peers>,
    handler: Arc<dyn Handler>,
    from: NodeId,
    disk: Uuid,
    class: ConnectionClass,
    cancellable: CancellableRequests,
    /// Reports a protocol violation, which closes the connection.
    violations: mpsc::Sender<String>,
    in_flight: Arc<Semaphore>,
    reply_bytes: Arc<Semaphore>,
    pending: Arc<AtomicUsize>,
    replies: mpsc::Sender<Reply>,
}

impl RequestReceiver {
    async fn read_requests(&self, mut reader: FrameReader) -> io::Result<!> {
        loop {
            while let Some(messages) = reader.next_frame()? {
                for message in messages {
                    let message = message.map_err(wire::invalid)?;
                    self.local.traffic.received_message();
                    match message.role {
                        MessageRole::Request => self.start(message).await,
                        MessageRole::Cancel if self.class == ConnectionClass::Read => {
                            self.cancellable.cancel(message.correlation);
                        }
                        MessageRole::Cancel
                        | MessageRole::Reply
                        | MessageRole::Failure
                        | MessageRole::GoAway => {
                            return Err(wire::invalid("expected a request, got a reply"));
                        }
                    }
                }
            }
            reader.fill().await?;
            if self.class == ConnectionClass::Control
                && let Some(peer) = self.peers.get(self.from)
            {
                peer.record_contact();
            }
        }
    }

    /// Spawns a request's task once a slot and the byte budget for its body are available.
    async fn start(&self, message: Message<Bytes>) {
        let pending = PendingReplyGuard::new(&self.pending);
        let slot = RequestSlot {
            _permit: acquire_permits(&self.in_flight, 1, 1).await,
            _pending: pending,
        };
        let budget = self.local.request_bytes.of(self.class);
        let max = *self.local.limits.request_bytes_max.of(self.class);
        let bytes_permit = acquire_permits(budget, message.body.len(), max).await;

        let Message { kind, group, correlation, body, .. } = message;
        let from = self.from;
        let disk = self.disk;
        let connection_class = self.class;
        let request = Request { from, disk, lane: connection_class, kind, group, body };
        let cancellation = (connection_class == ConnectionClass::Read)
            .then(|| self.cancellable.register(correlation));
        let violations = self.violations.clone();
        let handler = Arc::clone(&self.handler);
        let name_source = Arc::clone(&self.handler);
        let reply_bytes = Arc::clone(&self.reply_bytes);
        let reply_bytes_max = self.local.limits.reply_bytes_max;
        let replies = self.replies.clone();
        // The panic hook has already reported a panic. Catch it only so that the caller gets a
        // response.
        let serving = AssertUnwindSafe(async move { handler.handle(request).await }).catch_unwind();
        let mut serving = serving.map(|result| result.map_err(drop)).boxed();
        // Tasks start in any order, so pipelined entries are passed to their group before the task
        // is spawned.
        let is_ordered = matches!(self.class, ConnectionClass::Data | ConnectionClass::CatchUp);
        let finished = is_ordered.then(|| unconstrained(&mut serving).now_or_never()).flatten();
        let serving = finished.map_or(serving.left_future(), |result| ready(result).right_future());
        self.local.tasks.spawn("request", async move {
            let result = match &cancellation {
                Some(cancellation) => match cancellation.token.run_until_cancelled(serving).await {
                    Some(result) => result,
                    None => return,
                },
                None => serving.await,
            };
            drop(bytes_permit);
            let (role, body) = match result {
                Ok(Ok(body)) => limit_reply_size(body, || name_source.name_of(group)),
                Ok(Err(violation)) => {
                    // The send fails only if a violation is already queued or the connection has
                    // already closed.
                    drop(violations.try_send(violation.0));
                    return;
                }
                Err(()) => (MessageRole::Failure, vec!["the request handler panicked".into()]),
            };
            let message = Message { role, kind, group, correlation, body };
            let bytes_permit =
                acquire_permits(&reply_bytes, body_bytes(&message.body), reply_bytes_max).await;
            // If the connection has closed, the caller is no longer waiting.
            drop(replies.send(Reply { message, _slot: slot, _bytes: bytes_permit }).await);
        });
    }
}

/// Returns the reply, or a failure message if it exceeds the size limit. `name` provides the group
/// name for the log.
fn limit_reply_size(body: Vec<Bytes>, name: impl FnOnce() -> String) -> (MessageRole, Vec<Bytes>) {
    let bytes = body_bytes(&body);
    if bytes <= MESSAGE_BYTES_MAX {
        return (MessageRole::Reply, body);
    }
    let reason = format!("reply is {bytes} bytes, the limit is {MESSAGE_BYTES_MAX}");
    tracing::warn!("cannot send a response for {}: {reason}", name());
    (MessageRole::Failure, vec![reason.into()])
}

async fn write_replies(
    local: &LocalNodeContext,
    mut queue: mpsc::Receiver<Reply>,
    pending: &AtomicUsize,
    mut writer: FrameWriter,
    mut sends_go_away: bool,
) -> io::Result<!> {
    let heartbeat = local.limits.idle_timeout / HEARTBEATS_PER_IDLE_TIMEOUT;
    let mut carried_over: Option<Reply> = None;
    loop {
        let first = if let Some(reply) = carried_over.take() {
            reply
        } else {
            tokio::select! {
                reply = queue.recv() => {
                    // One disk flush completes the requests of many groups. Yield so that their
                    // replies share a frame.
                    if pending.load(Ordering::Relaxed) > queue.len() + 1 {
                        tokio::task::yield_now().await;
                    }
                    reply.expect("the connection's reader holds a sender")
                }
                () = local.draining.cancelled(), if sends_go_away => {
                    sends_go_away = false;
                    let kind = 0;
                    let group = GroupId::ZERO;
                    let body = Vec::new();
                    let mut frame = FrameBuilder::default();
                    frame.push(&Message { role: MessageRole::GoAway, kind, group, correlation: 0, body });
                    writer.write(frame).await?;
                    continue;
                }
                () = sleep(heartbeat) => {
                    if pending.load(Ordering::Relaxed) > 0 {
                        writer.write(FrameBuilder::default()).await?;
                    }
                    continue;
                }
            }
        };
        let mut frame = FrameBuilder::default();
        frame.push(&first.message);
        let mut packed = vec![first];
        while let Ok(reply) = queue.try_recv() {
            if !frame.fits(body_bytes(&reply.message.body)) {
                carried_over = Some(reply);
                break;
            }
            frame.push(&reply.message);
            packed.push(reply);
        }
        writer.write(frame).await?;
    }
}
