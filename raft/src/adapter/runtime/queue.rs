//! A bounded channel with one receiver. Unlike tokio's, which keeps blocks of 32 messages, it uses
//! only as much memory as its messages need, and reuses the same few cache lines.
//!
//! Messages are dropped only while the channel is unlocked, because dropping one may send another.

use openraft::async_runtime::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use tokio::task::coop;

/// The capacity that an empty channel keeps after a burst.
const IDLE_CAPACITY_MAX: usize = 8;

pub(crate) struct Queue;

type Shared<T> = Arc<Mutex<State<T>>>;

struct State<T> {
    messages: VecDeque<T>,
    capacity: usize,
    senders: usize,
    has_receiver: bool,
    waiting_receiver: Option<Waker>,
    /// The senders that have found the channel full. Each removed message wakes them all.
    waiting_senders: Vec<Waker>,
}

pub(crate) struct Sender<T>(Shared<T>);
pub(crate) struct WeakSender<T>(Shared<T>);
pub(crate) struct Receiver<T>(Shared<T>);

impl Mpsc for Queue {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Mutex::new(State {
            messages: VecDeque::new(),
            capacity,
            senders: 1,
            has_receiver: true,
            waiting_receiver: None,
            waiting_senders: Vec::new(),
        }));
        (Sender(Arc::clone(&shared)), Receiver(shared))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=usize::MAX
    }
}

impl<T: Send> MpscSender<Queue, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut unsent = Some(message);
        poll_fn(move |context| {
            let mut state = self.0.lock();
            if state.has_receiver && state.messages.len() >= state.capacity {
                if !state.waiting_senders.iter().any(|known| known.will_wake(context.waker())) {
                    state.waiting_senders.push(context.waker().clone());
                }
                return Poll::Pending;
            }
            let message = unsent.take().expect("a future is not polled after completion");
            if !state.has_receiver {
                return Poll::Ready(Err(SendError(message)));
            }
            state.messages.push_back(message);
            let receiver = state.waiting_receiver.take();
            drop(state);
            receiver.into_iter().for_each(Waker::wake);
            Poll::Ready(Ok(()))
        })
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.senders -= 1;
        let receiver = if state.senders == 0 { state.waiting_receiver.take() } else { None };
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
    }
}

impl<T: Send> MpscWeakSender<Queue, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.lock();
        (state.senders > 0).then(|| {
            state.senders += 1;
            Sender(Arc::clone(&self.0))
        })
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Receiver<T> {
    /// Removes the next message. If there is none yet, `waker` is woken when that changes.
    fn pop(&self, waker: Option<&Waker>) -> Result<T, TryRecvError> {
        let mut state = self.0.lock();
        if let Some(message) = state.messages.pop_front() {
            let senders = std::mem::take(&mut state.waiting_senders);
            drop(state);
            senders.into_iter().for_each(Waker::wake);
            return Ok(message);
        }
        if state.senders == 0 {
            return Err(TryRecvError::Disconnected);
        }
        if let Some(waker) = waker {
            state.messages.shrink_to(IDLE_CAPACITY_MAX);
            state.waiting_receiver.get_or_insert_with(|| waker.clone()).clone_from(waker);
        }
        Err(TryRecvError::Empty)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            // A receiver that always finds a message must not starve the rest of its task.
            let budget = ready!(coop::poll_proceed(context));
            match self.pop(Some(context.waker())) {
                Err(TryRecvError::Empty) => Poll::Pending,
                result => {
                    budget.made_progress();
                    Poll::Ready(result.ok())
                }
            }
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.pop(None)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.has_receiver = false;
        let messages = std::mem::take(&mut state.messages);
        let senders = std::mem::take(&mut state.waiting_senders);
        drop(state);
        senders.into_iter().for_each(Waker::wake);
        drop(messages);
    }
}
