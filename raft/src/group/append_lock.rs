//! Decides which batches may be in flight together.
//!
//! | holder | runs together with |
//! |---|---|
//! | an ordinary batch | other ordinary batches |
//! | a batch with a [`Condition`] | other such batches |
//! | a batch that expects a log end offset | nothing |
//!
//! A holder keeps the lock until its entry is applied, or its term is over.

use super::outcome::NotAppended;
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::{Instant, timeout_at};

/// A condition on the records of the log, under which a batch is appended.
pub trait Condition: Send + Sync {
    /// Evaluates the condition once every earlier batch is applied, except those that have a
    /// condition too. Returns a guard if the condition holds. The guard is kept until the batch is
    /// applied, and must exclude every other batch whose condition overlaps.
    fn check(&self) -> BoxFuture<'_, Option<Arc<dyn Send + Sync>>>;
}

pub(super) type ExclusiveGuard = Arc<OwnedRwLockWriteGuard<()>>;

/// The append lock as a proposal holds it.
#[expect(dead_code, reason = "the guards are only held until dropped")]
pub(super) enum AppendLockGuard {
    Shared(OwnedRwLockReadGuard<()>),
    /// No other data is in flight, so the log end offset changes only as its holders expect.
    Exclusive(ExclusiveGuard),
    /// The lock of all conditional batches, and the guard of this one's condition.
    Conditional(ExclusiveGuard, Arc<dyn Send + Sync>),
}

#[derive(Default)]
pub(crate) struct AppendLock {
    lock: Arc<RwLock<()>>,
    /// The number of batches without a condition that wait.
    waiting: AtomicUsize,
    /// The guard that conditional batches share.
    joint: Mutex<Weak<OwnedRwLockWriteGuard<()>>>,
    /// The number of such guards so far.
    joint_serial: AtomicU64,
}

/// Counts a waiting batch until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl AppendLock {
    pub(super) async fn shared(&self, deadline: Instant) -> Result<AppendLockGuard, NotAppended> {
        let lock = || Arc::clone(&self.lock);
        let guard = match lock().try_read_owned() {
            Ok(guard) => Ok(guard),
            Err(_locked) => Box::pin(self.wait(lock().read_owned(), deadline)).await,
        };
        guard.map(AppendLockGuard::Shared)
    }

    pub(super) async fn exclusive(&self, deadline: Instant) -> Result<ExclusiveGuard, NotAppended> {
        self.wait(Arc::clone(&self.lock).write_owned(), deadline).await.map(Arc::new)
    }

    /// Returns the guard that conditional batches share. While batches without a condition wait,
    /// only the conditional batches that arrived before the guard was acquired may share it, so the
    /// two kinds alternate.
    pub(super) async fn joint(&self, deadline: Instant) -> Result<ExclusiveGuard, NotAppended> {
        let serial_at_arrival = self.joint_serial.load(Ordering::SeqCst);
        let acquire = async {
            let mut joint = self.joint.lock().await;
            let may_join = self.waiting.load(Ordering::SeqCst) == 0
                || self.joint_serial.load(Ordering::SeqCst) > serial_at_arrival;
            if may_join && let Some(guard) = joint.upgrade() {
                return guard;
            }
            let guard = Arc::new(Arc::clone(&self.lock).write_owned().await);
            *joint = Arc::downgrade(&guard);
            self.joint_serial.fetch_add(1, Ordering::SeqCst);
            guard
        };
        timeout_at(deadline, acquire).await.map_err(|_elapsed| NotAppended::Busy)
    }

    async fn wait<G>(
        &self,
        guard: impl Future<Output = G>,
        deadline: Instant,
    ) -> Result<G, NotAppended> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        let _waiting = Waiting(&self.waiting);
        timeout_at(deadline, guard).await.map_err(|_elapsed| NotAppended::Busy)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    #[tokio::test]
    async fn conditional_and_ordinary_batches_take_turns() {
        let lock = AppendLock::default();
        let deadline = Instant::now() + Duration::from_hours(1);
        let first = lock.joint(deadline).await.unwrap();
        let second = lock.joint(deadline).now_or_never().unwrap().unwrap();

        let mut ordinary = lock.shared(deadline).boxed();
        assert!((&mut ordinary).now_or_never().is_none());
        let mut late = [lock.joint(deadline).boxed(), lock.joint(deadline).boxed()];
        assert!(late.iter_mut().all(|it| it.now_or_never().is_none()));

        drop((first, second));
        let ordinary = ordinary.await.unwrap();
        assert!(late.iter_mut().all(|it| it.now_or_never().is_none()));
        let mut next_ordinary = lock.shared(deadline).boxed();
        assert!((&mut next_ordinary).now_or_never().is_none());

        drop(ordinary);
        let [third, fourth] = late;
        let guards = (third.await.unwrap(), fourth.await.unwrap());
        assert!(Arc::ptr_eq(&guards.0, &guards.1));
        drop(guards);
        assert!(next_ordinary.await.is_ok());
    }
}
