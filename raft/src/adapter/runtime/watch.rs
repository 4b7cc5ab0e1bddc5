//! A channel that keeps the latest value. tokio's spreads its waiters over eight locks, and takes
//! all of them for every value. openraft sends about ten values per step, to a few waiters or none.

use openraft::async_runtime::watch::{self, RecvError, SendError};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

pub(crate) struct Watch;

struct Shared<T> {
    value: RwLock<T>,
    /// Increased while `value` is locked, so that a reader sees the two agree.
    version: AtomicU64,
    receivers: AtomicUsize,
    /// Locked after `value`.
    waiting: Mutex<Waiting<T>>,
}

struct Waiting<T> {
    senders: usize,
    next_key: u64,
    waiters: Vec<Waiter<T>>,
}

/// A pending [`Changed`].
struct Waiter<T> {
    key: u64,
    waker: Waker,
    filter: Option<Filter<T>>,
}

/// Returns whether a waiter is interested in a value.
type Filter<T> = Arc<dyn Fn(&T) -> bool + Send + Sync>;

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl watch::Watch for Watch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(value),
            version: AtomicU64::new(0),
            receivers: AtomicUsize::new(0),
            waiting: Mutex::new(Waiting { senders: 1, next_key: 0, waiters: Vec::new() }),
        });
        let receiver = Receiver::new(&shared, 0);
        (Sender(shared), receiver)
    }
}

impl<T> Shared<T> {
    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }
}

// Waking only schedules a task, so it may be done under the locks.
impl<T> Waiting<T> {
    fn wake_all(&mut self) {
        self.waiters.drain(..).for_each(|waiter| waiter.waker.wake());
    }

    fn wake_for(&mut self, value: &T) {
        let is_interested =
            |waiter: &mut Waiter<T>| waiter.filter.as_ref().is_none_or(|filter| filter(value));
        self.waiters.extract_if(.., is_interested).for_each(|waiter| waiter.waker.wake());
    }
}

impl<T: Send + Sync> watch::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        let is_modified = modify(&mut value);
        if is_modified {
            self.0.version.fetch_add(1, Ordering::Release);
            let value = RwLockWriteGuard::downgrade(value);
            self.0.waiting.lock().wake_for(&value);
        }
        is_modified
    }

    fn borrow_watched(&self) -> <Watch as watch::Watch>::Ref<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.waiting.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting.lock();
        waiting.senders -= 1;
        if waiting.senders == 0 {
            waiting.wake_all();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen }
    }

    /// Waits for an unseen value that passes `filter`. The sender calls the filter, so other values
    /// do not wake the task. The filter must not use this channel.
    pub(crate) fn changed_to(
        &mut self,
        filter: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> impl Future<Output = Result<(), RecvError>> {
        Changed { receiver: self, key: None, filter: Some(Arc::new(filter)) }
    }
}

impl<T: Send + Sync> watch::WatchReceiver<Watch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        Changed { receiver: self, key: None, filter: None }
    }

    fn borrow_watched(&self) -> <Watch as watch::Watch>::Ref<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> <Watch as watch::Watch>::Ref<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version();
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::Release);
    }
}

/// Waits for a value that its receiver has not seen.
struct Changed<'a, T> {
    receiver: &'a mut Receiver<T>,
    /// The key of its waker, once it has had to wait.
    key: Option<u64>,
    filter: Option<Filter<T>>,
}

impl<T> Future for Changed<'_, T> {
    type Output = Result<(), RecvError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { receiver: Receiver { shared, seen }, key, filter } = self.get_mut();
        // The value stays locked, so that the version below is that of the filtered value.
        let filtered = filter.as_ref().map(|filter| (filter, shared.value.read()));
        let is_interested = filtered.as_ref().is_none_or(|(filter, value)| filter(value));
        // A sender takes this lock after it has increased the version, so no change is missed.
        let mut waiting = shared.waiting.lock();
        let version = shared.version();
        if std::mem::replace(seen, version) != version && is_interested {
            return Poll::Ready(Ok(()));
        }
        if waiting.senders == 0 {
            return Poll::Ready(Err(RecvError(())));
        }
        let own = *key.get_or_insert_with(|| {
            waiting.next_key += 1;
            waiting.next_key
        });
        if let Some(waiter) = waiting.waiters.iter_mut().find(|waiter| waiter.key == own) {
            waiter.waker.clone_from(context.waker());
        } else {
            let waker = context.waker().clone();
            waiting.waiters.push(Waiter { key: own, waker, filter: filter.clone() });
        }
        Poll::Pending
    }
}

impl<T> Drop for Changed<'_, T> {
    fn drop(&mut self) {
        if let Some(own) = self.key {
            self.receiver.shared.waiting.lock().waiters.retain(|waiter| waiter.key != own);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::task::{ArcWake, waker};
    use watch::{Watch as _, WatchSender};

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl ArcWake for Wakes {
        fn wake_by_ref(wakes: &Arc<Self>) {
            wakes.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_a_value_that_passes_the_filter_or_the_last_sender_wakes_a_waiter() {
        let (sender, mut receiver) = Watch::channel(0);
        let counter = Arc::new(Wakes::default());
        let waker = waker(Arc::clone(&counter));
        let mut context = Context::from_waker(&waker);
        sender.send(1).unwrap();
        let mut changed = Box::pin(receiver.changed_to(|value| *value > 2));
        assert!(changed.poll_unpin(&mut context).is_pending());
        sender.send(2).unwrap();
        assert_eq!(counter.0.load(Ordering::Relaxed), 0);
        sender.send(3).unwrap();
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
        assert!(matches!(changed.poll_unpin(&mut context), Poll::Ready(Ok(()))));
        drop(changed);

        let mut changed = Box::pin(receiver.changed_to(|_| false));
        assert!(changed.poll_unpin(&mut context).is_pending());
        drop(sender);
        assert_eq!(counter.0.load(Ordering::Relaxed), 2);
        assert!(matches!(changed.poll_unpin(&mut context), Poll::Ready(Err(_))));
    }
}
