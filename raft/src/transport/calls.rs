//! The pending calls on one connection to one peer: those waiting to be written and those waiting
//! for a reply.
//!
//! ```text
//! enqueue ─▶ waiting ──take──▶ written ──reply───▶ the caller
//!               │                 │
//!               ▼                 ▼
//!            NotSent          Unanswered      deadline, lost connection, shutdown
//! ```
//!
//! Until it completes, a call is in exactly one of the two maps, and every transition happens under
//! one lock. `NotSent` is therefore returned only for a call whose bytes were never passed to a
//! socket. The maps outlive connections, and correlation ids are never reused, so a late reply
//! cannot match another call. Invariant: the waiting bytes are within the connection's limit, or
//! only one call is waiting.

use super::call_error::CallError;
use super::frame::{
    FrameBuilder, MESSAGE_BYTES_MAX, MESSAGE_HEADER_BYTES, Message, MessageRole, body_bytes,
};
use super::node_id::NodeId;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use storage::GroupId;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

/// The result of a call.
pub(super) type CallResult = Result<Bytes, CallError>;

/// A request that is to be sent.
#[derive(Debug)]
pub(crate) struct OutboundRequest {
    pub(crate) kind: u8,
    pub(crate) group: GroupId,
    pub(crate) body: Vec<Bytes>,
    /// The number of buffers at the end of the body that each hold one verified record batch.
    pub(crate) batches: usize,
}

/// The calls of one connection class to one peer.
#[derive(Debug)]
pub(super) struct PendingCalls {
    to: NodeId,
    queue_bytes_max: usize,
    /// On a read connection, the limit on written calls. It equals the peer's concurrency limit, so
    /// that a cancellation is never queued behind a blocked request.
    written_max: Option<usize>,
    state: Mutex<State>,
    writer_wakeup: Notify,
}

#[derive(Debug)]
struct State {
    outlook: ConnectionOutlook,
    next_correlation: u64,
    waiting: BTreeMap<u64, QueuedCall>,
    waiting_bytes: usize,
    written: HashMap<u64, oneshot::Sender<CallResult>>,
    /// Cancelled calls that the peer may still be serving. The next frame notifies the peer.
    cancelled: Vec<u64>,
    /// The time since which the peer has sent nothing although a reply is outstanding.
    silent_since: Option<Instant>,
}

/// Whether queued calls can expect a connection.
#[derive(Debug)]
enum ConnectionOutlook {
    /// A connection is established or being established.
    Open,
    /// The last connection attempt failed and the next is not due yet, so calls fail immediately.
    Unavailable(String),
    /// The transport has shut down.
    Closed,
}

#[derive(Debug)]
struct QueuedCall {
    request: OutboundRequest,
    deadline: Instant,
    reply: oneshot::Sender<CallResult>,
}

impl QueuedCall {
    fn bytes(&self) -> usize {
        MESSAGE_HEADER_BYTES + body_bytes(&self.request.body)
    }
}

/// The state of a call when it was withdrawn.
#[derive(Debug, PartialEq, Eq)]
enum WithdrawnCallState {
    Waiting,
    Written,
    Completed,
}

impl PendingCalls {
    /// Creates an empty queue for a connection that is about to be established.
    pub(super) fn new(to: NodeId, queue_bytes_max: usize, written_max: Option<usize>) -> Self {
        let state = State {
            outlook: ConnectionOutlook::Open,
            next_correlation: 0,
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            written: HashMap::new(),
            cancelled: Vec::new(),
            silent_since: None,
        };
        Self {
            to,
            queue_bytes_max,
            written_max,
            state: Mutex::new(state),
            writer_wakeup: Notify::new(),
        }
    }

    /// Queues a call, or fails immediately if it cannot be sent. `bytes_elsewhere` wait in other
    /// queues that share this one's limit.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        request: OutboundRequest,
        bytes_elsewhere: usize,
        deadline: Instant,
    ) -> Result<InFlightCall, CallError> {
        let body_bytes = body_bytes(&request.body);
        if body_bytes > MESSAGE_BYTES_MAX {
            let reason = format!("body is {body_bytes} bytes, the limit is {MESSAGE_BYTES_MAX}");
            return Err(self.not_sent(reason));
        }
        let (reply, receiver) = oneshot::channel();
        let call = QueuedCall { request, deadline, reply };
        let mut state = self.lock();
        match &state.outlook {
            ConnectionOutlook::Open => {}
            ConnectionOutlook::Unavailable(reason) => return Err(self.not_sent(reason.clone())),
            ConnectionOutlook::Closed => {
                return Err(self.not_sent("this node is shutting down".into()));
            }
        }
        let queued = state.waiting_bytes + call.bytes();
        if queued + bytes_elsewhere > self.queue_bytes_max && !state.waiting.is_empty() {
            let used = state.waiting_bytes + bytes_elsewhere;
            let max = self.queue_bytes_max;
            let reason =
                format!("queue full: {used} of {max} bytes used, this call needs {body_bytes}");
            return Err(self.not_sent(reason));
        }
        let correlation = state.next_correlation;
        state.next_correlation += 1;
        state.waiting_bytes = queued;
        state.waiting.insert(correlation, call);
        drop(state);
        self.writer_wakeup.notify_one();
        Ok(InFlightCall { calls: Arc::clone(self), correlation, receiver })
    }

    /// Waits for queued calls and packs them into the next frame, after which they count as
    /// written. Expired calls fail instead.
    pub(super) async fn take_frame(&self) -> FrameBuilder {
        loop {
            let frame = self.pack(Instant::now());
            if frame.message_count() > 0 {
                return frame;
            }
            self.writer_wakeup.notified().await;
            // Yield so that other runnable groups can add their calls to the same frame.
            tokio::task::yield_now().await;
        }
    }

    fn pack(&self, now: Instant) -> FrameBuilder {
        let mut frame = FrameBuilder::default();
        let mut state = self.lock();
        for correlation in std::mem::take(&mut state.cancelled) {
            let kind = 0;
            let group = GroupId::ZERO;
            let body = Vec::new();
            frame.push(&Message { role: MessageRole::Cancel, kind, group, correlation, body });
        }
        while self.written_max.is_none_or(|limit| state.written.len() < limit) {
            let Some(first) = state.waiting.first_entry() else { break };
            if first.get().deadline <= now {
                if let Some((_, call)) = state.pop() {
                    self.deliver(call.reply, Err(self.not_sent(EXPIRED.into())));
                }
                continue;
            }
            if !frame.fits(body_bytes(&first.get().request.body)) {
                break;
            }
            let Some((correlation, call)) = state.pop() else { break };
            let OutboundRequest { kind, group, body, batches } = call.request;
            let message = Message { role: MessageRole::Request, kind, group, correlation, body };
            frame.push_with_batches(&message, batches);
            state.written.insert(correlation, call.reply);
            state.silent_since.get_or_insert(now);
        }
        frame
    }

    /// Completes a call with the peer's reply. A reply to a cancelled call is ignored.
    pub(super) fn complete(&self, correlation: u64, result: Result<Bytes, CallError>) {
        let mut state = self.lock();
        if let Some(sender) = state.written.remove(&correlation) {
            self.deliver(sender, result);
        }
        if self.written_max.is_some() {
            self.writer_wakeup.notify_one();
        }
        if state.written.is_empty() {
            // `record_activity` restarted the timer when these bytes arrived, because the reply was
            // still outstanding then.
            state.silent_since = None;
        }
    }

    /// Records that data arrived from the peer, which shows that it is alive.
    pub(super) fn record_activity(&self, now: Instant) {
        let mut state = self.lock();
        state.silent_since = if state.written.is_empty() { None } else { Some(now) };
    }

    /// Returns the time since which the peer has been silent with a reply outstanding.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        self.lock().silent_since
    }

    /// Returns the size of the calls waiting to be written.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.lock().waiting_bytes
    }

    /// Returns whether every written call has received its reply.
    pub(super) fn is_drained(&self) -> bool {
        self.lock().written.is_empty()
    }

    /// Lets new calls queue, because a connection attempt is about to start.
    pub(super) fn open(&self) {
        let mut state = self.lock();
        if !matches!(state.outlook, ConnectionOutlook::Closed) {
            state.outlook = ConnectionOutlook::Open;
        }
    }

    /// Fails all written calls as unanswered after the connection was lost. Queued calls wait for
    /// the next connection.
    pub(super) fn fail_written(&self, reason: &str) {
        let mut state = self.lock();
        state.silent_since = None;
        state.cancelled.clear();
        for (_, sender) in state.written.drain() {
            self.deliver(sender, Err(self.unanswered(reason.to_owned())));
        }
    }

    /// Fails queued and future calls, because there is no connection and no attempt is due.
    pub(super) fn mark_unavailable(&self, reason: &str) {
        self.fail_queued(reason, ConnectionOutlook::Unavailable(reason.to_owned()));
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.lock().outlook, ConnectionOutlook::Open)
    }

    /// Returns why calls fail, if there is no connection and no attempt is due.
    pub(super) fn unavailability(&self) -> Option<String> {
        let ConnectionOutlook::Unavailable(reason) = &self.lock().outlook else { return None };
        Some(reason.clone())
    }

    /// Fails all current and future calls, because the node is shutting down.
    pub(super) fn close(&self) {
        let reason = "this node is shutting down";
        self.fail_written(reason);
        self.fail_queued(reason, ConnectionOutlook::Closed);
    }

    fn fail_queued(&self, reason: &str, outlook: ConnectionOutlook) {
        let mut state = self.lock();
        while let Some((_, call)) = state.pop() {
            self.deliver(call.reply, Err(self.not_sent(reason.to_owned())));
        }
        state.outlook = outlook;
    }

    /// Removes a call from whichever map contains it.
    fn withdraw(&self, correlation: u64) -> WithdrawnCallState {
        let mut state = self.lock();
        if let Some(call) = state.waiting.remove(&correlation) {
            state.waiting_bytes -= call.bytes();
            WithdrawnCallState::Waiting
        } else if state.written.remove(&correlation).is_some() {
            if self.written_max.is_some() {
                state.cancelled.push(correlation);
                if state.written.is_empty() {
                    state.silent_since = None;
                }
                self.writer_wakeup.notify_one();
            }
            WithdrawnCallState::Written
        } else {
            WithdrawnCallState::Completed
        }
    }

    /// Delivers a call's result. It runs under the lock, so a call that is in neither map always
    /// has its result.
    #[expect(clippy::unused_self, reason = "it is called with the lock of self held")]
    fn deliver(&self, sender: oneshot::Sender<CallResult>, result: CallResult) {
        // The caller may have stopped waiting.
        drop(sender.send(result));
    }

    fn not_sent(&self, reason: String) -> CallError {
        CallError::NotSent { to: self.to, why: reason }
    }

    pub(super) fn unanswered(&self, reason: String) -> CallError {
        CallError::Unanswered { to: self.to, why: reason }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under this lock")
    }
}

const EXPIRED: &str = "its deadline passed before it was written";

impl State {
    fn pop(&mut self) -> Option<(u64, QueuedCall)> {
        let (correlation, call) = self.waiting.pop_first()?;
        self.waiting_bytes -= call.bytes();
        Some((correlation, call))
    }
}

/// An in-flight call. Dropping it withdraws the call.
#[derive(Debug)]
pub(super) struct InFlightCall {
    calls: Arc<PendingCalls>,
    correlation: u64,
    receiver: oneshot::Receiver<CallResult>,
}

impl InFlightCall {
    /// Waits for the reply until `deadline`.
    pub(super) async fn wait(mut self, deadline: Instant) -> CallResult {
        if let Ok(Ok(result)) = timeout_at(deadline, &mut self.receiver).await {
            return result;
        }
        match self.calls.withdraw(self.correlation) {
            WithdrawnCallState::Waiting => Err(self.calls.not_sent(EXPIRED.into())),
            WithdrawnCallState::Written => {
                Err(self.calls.unanswered("no reply by its deadline".into()))
            }
            WithdrawnCallState::Completed => {
                self.receiver.try_recv().expect("a call that is in neither map has its result")
            }
        }
    }
}

impl Drop for InFlightCall {
    fn drop(&mut self) {
        self.calls.withdraw(self.correlation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use storage::GroupId;

    const PEER: NodeId = NodeId(2);

    fn enqueue_call(calls: &Arc<PendingCalls>) -> InFlightCall {
        let request =
            OutboundRequest { kind: 1, group: GroupId::ZERO, body: Vec::new(), batches: 0 };
        calls.enqueue(request, 0, Instant::now() + Duration::from_mins(1)).unwrap()
    }

    #[tokio::test]
    async fn peer_that_replied_to_every_call_has_no_outstanding_replies() {
        let calls = Arc::new(PendingCalls::new(PEER, 1 << 20, None));
        let in_flight = [enqueue_call(&calls), enqueue_call(&calls)];
        drop(calls.take_frame().await);
        assert!(calls.silent_since().is_some());
        // Both replies arrive in one read, before either is decoded.
        calls.record_activity(Instant::now());
        calls.complete(in_flight[0].correlation, Ok(Bytes::new()));
        assert!(calls.silent_since().is_some(), "one reply is still outstanding");
        calls.complete(in_flight[1].correlation, Ok(Bytes::new()));
        assert_eq!(calls.silent_since(), None);
    }
}
