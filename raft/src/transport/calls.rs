//! The pending calls on one lane to one peer: those waiting to be written and those waiting for a reply.
//!
//! ```text
//! enqueue ─▶ waiting ──take──▶ written ──answer──▶ the caller
//!               │                 │
//!               ▼                 ▼
//!            NotSent          Unanswered      deadline, lost connection, shutdown
//! ```
//!
//! Until it completes, a call is in exactly one of the two maps, and every transition happens under one lock. `NotSent`
//! is therefore returned only for a call whose bytes were never passed to a socket. The maps outlive connections, and
//! correlation ids are never reused, so a late reply cannot match another call. Invariant: the waiting bytes are within
//! the lane's limit, or only one call is waiting.

use super::call_error::CallError;
use super::frame::{
    MESSAGE_BYTES_MAX, MESSAGE_HEADER_BYTES, Message, MessageRole, Packer, body_bytes,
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
pub(super) struct OutboundRequest {
    pub(super) kind: u8,
    pub(super) group: GroupId,
    pub(super) body: Vec<Bytes>,
}

/// The calls of one lane to one peer.
#[derive(Debug)]
pub(super) struct Calls {
    to: NodeId,
    queue_bytes_max: usize,
    /// On the read lane, the limit on written calls. It equals the peer's concurrency limit, so that a cancellation is
    /// never queued behind a blocked request.
    written_max: Option<usize>,
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Debug)]
struct State {
    prospect: ConnectionOutlook,
    next: u64,
    waiting: BTreeMap<u64, QueuedCall>,
    waiting_bytes: usize,
    written: HashMap<u64, oneshot::Sender<CallResult>>,
    /// Cancelled calls that the peer may still be serving. The next frame notifies the peer.
    given_up: Vec<u64>,
    /// The time since which the peer has sent nothing although a reply is outstanding.
    owed_since: Option<Instant>,
}

/// Whether queued calls can expect a connection.
#[derive(Debug)]
enum ConnectionOutlook {
    /// A connection is established or being established.
    Open,
    /// The last connection attempt failed and the next is not due yet, so calls fail immediately.
    Away(String),
    /// The transport has shut down.
    Closed,
}

#[derive(Debug)]
struct QueuedCall {
    ask: OutboundRequest,
    deadline: Instant,
    answer: oneshot::Sender<CallResult>,
}

impl QueuedCall {
    fn bytes(&self) -> usize {
        MESSAGE_HEADER_BYTES + body_bytes(&self.ask.body)
    }
}

/// The state of a call when it was withdrawn.
#[derive(Debug, PartialEq, Eq)]
enum WithdrawnCallState {
    Waiting,
    Written,
    Settled,
}

impl Calls {
    /// Creates an empty queue for a lane that is about to connect.
    pub(super) fn new(to: NodeId, queue_bytes_max: usize, written_max: Option<usize>) -> Self {
        let state = State {
            prospect: ConnectionOutlook::Open,
            next: 0,
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            written: HashMap::new(),
            given_up: Vec::new(),
            owed_since: None,
        };
        Self { to, queue_bytes_max, written_max, state: Mutex::new(state), filled: Notify::new() }
    }

    /// Queues a call, or fails immediately if it cannot be sent.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        ask: OutboundRequest,
        deadline: Instant,
    ) -> Result<InFlightCall, CallError> {
        let body_bytes = body_bytes(&ask.body);
        if body_bytes > MESSAGE_BYTES_MAX {
            let why = format!("body is {body_bytes} bytes, the limit is {MESSAGE_BYTES_MAX}");
            return Err(self.not_sent(why));
        }
        let (answer, receiver) = oneshot::channel();
        let waiting = QueuedCall { ask, deadline, answer };
        let mut state = self.lock();
        match &state.prospect {
            ConnectionOutlook::Open => {}
            ConnectionOutlook::Away(why) => return Err(self.not_sent(why.clone())),
            ConnectionOutlook::Closed => {
                return Err(self.not_sent("this node is shutting down".into()));
            }
        }
        let queued = state.waiting_bytes + waiting.bytes();
        if queued > self.queue_bytes_max && !state.waiting.is_empty() {
            let (held, max) = (state.waiting_bytes, self.queue_bytes_max);
            let why =
                format!("queue full: {held} of {max} bytes used, this call needs {body_bytes}");
            return Err(self.not_sent(why));
        }
        let correlation = state.next;
        state.next += 1;
        state.waiting_bytes = queued;
        state.waiting.insert(correlation, waiting);
        drop(state);
        self.filled.notify_one();
        Ok(InFlightCall { calls: Arc::clone(self), correlation, answer: receiver })
    }

    /// Waits for queued calls and packs them into the next frame, after which they count as written. Expired calls fail
    /// instead.
    pub(super) async fn take_frame(&self) -> Packer {
        loop {
            let frame = self.pack(Instant::now());
            if frame.messages() > 0 {
                return frame;
            }
            self.filled.notified().await;
            // Yield so that other runnable groups can add their calls to the same frame.
            tokio::task::yield_now().await;
        }
    }

    fn pack(&self, now: Instant) -> Packer {
        let mut frame = Packer::default();
        let mut state = self.lock();
        for correlation in std::mem::take(&mut state.given_up) {
            let (kind, group, body) = (0, GroupId::ZERO, Vec::new());
            frame.push(&Message { class: MessageRole::GivenUp, kind, group, correlation, body });
        }
        while self.written_max.is_none_or(|most| state.written.len() < most) {
            let Some(first) = state.waiting.first_entry() else { break };
            if first.get().deadline <= now {
                if let Some((_, waiting)) = state.pop() {
                    self.settle(waiting.answer, Err(self.not_sent(EXPIRED.into())));
                }
                continue;
            }
            if !frame.takes(body_bytes(&first.get().ask.body)) {
                break;
            }
            let Some((correlation, waiting)) = state.pop() else { break };
            let OutboundRequest { kind, group, body } = waiting.ask;
            frame.push(&Message { class: MessageRole::Request, kind, group, correlation, body });
            state.written.insert(correlation, waiting.answer);
            state.owed_since.get_or_insert(now);
        }
        frame
    }

    /// Completes a call with the peer's reply. A reply to a cancelled call is ignored.
    pub(super) fn answer(&self, correlation: u64, answer: Result<Bytes, String>) {
        let mut state = self.lock();
        if let Some(sender) = state.written.remove(&correlation) {
            self.settle(sender, answer.map_err(|why| self.unanswered(why)));
        }
        if self.written_max.is_some() {
            self.filled.notify_one();
        }
        if state.written.is_empty() {
            // `heard` restarted the timer when these bytes arrived, because the reply was still outstanding then.
            state.owed_since = None;
        }
    }

    /// Records that data arrived from the peer, which shows that it is alive.
    pub(super) fn heard(&self, now: Instant) {
        let mut state = self.lock();
        state.owed_since = if state.written.is_empty() { None } else { Some(now) };
    }

    /// Returns the time since which the peer has been silent with a reply outstanding.
    pub(super) fn owed_since(&self) -> Option<Instant> {
        self.lock().owed_since
    }

    /// Returns the size of the calls waiting to be written.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.lock().waiting_bytes
    }

    /// Returns whether every written call has received its reply.
    pub(super) fn are_answered(&self) -> bool {
        self.lock().written.is_empty()
    }

    /// Lets new calls queue, because a connection attempt is about to start.
    pub(super) fn open(&self) {
        let mut state = self.lock();
        if !matches!(state.prospect, ConnectionOutlook::Closed) {
            state.prospect = ConnectionOutlook::Open;
        }
    }

    /// Fails all written calls as unanswered after the connection was lost. Queued calls wait for the next connection.
    pub(super) fn lost(&self, why: &str) {
        let mut state = self.lock();
        state.owed_since = None;
        state.given_up.clear();
        for (_, sender) in state.written.drain() {
            self.settle(sender, Err(self.unanswered(why.to_owned())));
        }
    }

    /// Fails queued and future calls, because there is no connection and no attempt is due.
    pub(super) fn away(&self, why: &str) {
        self.give_up(why, ConnectionOutlook::Away(why.to_owned()));
    }

    /// Fails all current and future calls, because the node is shutting down.
    pub(super) fn close(&self) {
        let why = "this node is shutting down";
        self.lost(why);
        self.give_up(why, ConnectionOutlook::Closed);
    }

    fn give_up(&self, why: &str, prospect: ConnectionOutlook) {
        let mut state = self.lock();
        while let Some((_, waiting)) = state.pop() {
            self.settle(waiting.answer, Err(self.not_sent(why.to_owned())));
        }
        state.prospect = prospect;
    }

    /// Removes a call from whichever map contains it.
    fn withdraw(&self, correlation: u64) -> WithdrawnCallState {
        let mut state = self.lock();
        if let Some(waiting) = state.waiting.remove(&correlation) {
            state.waiting_bytes -= waiting.bytes();
            WithdrawnCallState::Waiting
        } else if state.written.remove(&correlation).is_some() {
            if self.written_max.is_some() {
                state.given_up.push(correlation);
                if state.written.is_empty() {
                    state.owed_since = None;
                }
                self.filled.notify_one();
            }
            WithdrawnCallState::Written
        } else {
            WithdrawnCallState::Settled
        }
    }

    /// Delivers a call's result. It runs under the lock, so a call that is in neither map always has its result.
    #[expect(clippy::unused_self, reason = "it is called with the lock of self held")]
    fn settle(&self, sender: oneshot::Sender<CallResult>, answer: CallResult) {
        // The caller may have stopped waiting.
        drop(sender.send(answer));
    }

    fn not_sent(&self, why: String) -> CallError {
        CallError::NotSent { to: self.to, why }
    }

    fn unanswered(&self, why: String) -> CallError {
        CallError::Unanswered { to: self.to, why }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under this lock")
    }
}

const EXPIRED: &str = "its deadline passed before it was written";

impl State {
    fn pop(&mut self) -> Option<(u64, QueuedCall)> {
        let (correlation, waiting) = self.waiting.pop_first()?;
        self.waiting_bytes -= waiting.bytes();
        Some((correlation, waiting))
    }
}

/// An in-flight call. Dropping it withdraws the call.
#[derive(Debug)]
pub(super) struct InFlightCall {
    calls: Arc<Calls>,
    correlation: u64,
    answer: oneshot::Receiver<CallResult>,
}

impl InFlightCall {
    /// Waits for the reply until `deadline`.
    pub(super) async fn wait(mut self, deadline: Instant) -> CallResult {
        if let Ok(Ok(answer)) = timeout_at(deadline, &mut self.answer).await {
            return answer;
        }
        match self.calls.withdraw(self.correlation) {
            WithdrawnCallState::Waiting => Err(self.calls.not_sent(EXPIRED.into())),
            WithdrawnCallState::Written => {
                Err(self.calls.unanswered("no reply by its deadline".into()))
            }
            WithdrawnCallState::Settled => {
                self.answer.try_recv().expect("a call that is in neither map has its result")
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

    const TWO: NodeId = NodeId(2);

    fn asked(calls: &Arc<Calls>) -> InFlightCall {
        let ask = OutboundRequest { kind: 1, group: GroupId::ZERO, body: Vec::new() };
        calls.enqueue(ask, Instant::now() + Duration::from_mins(1)).unwrap()
    }

    #[tokio::test]
    async fn peer_that_replied_to_every_call_has_no_outstanding_replies() {
        let calls = Arc::new(Calls::new(TWO, 1 << 20, None));
        let tickets = [asked(&calls), asked(&calls)];
        drop(calls.take_frame().await);
        assert!(calls.owed_since().is_some());
        // Both replies arrive in one read, before either is decoded.
        calls.heard(Instant::now());
        calls.answer(tickets[0].correlation, Ok(Bytes::new()));
        assert!(calls.owed_since().is_some(), "one reply is still outstanding");
        calls.answer(tickets[1].correlation, Ok(Bytes::new()));
        assert_eq!(calls.owed_since(), None);
    }
}
