//! A limit on the number of bytes in use at the same time.

use crate::error::{Error, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage::MemoryPart;
use tokio::sync::Notify;

/// A memory pool. Clones share it.
#[derive(Debug, Clone)]
pub struct MemoryPool(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Exceeds `limit` only through [`MemoryPool::charge`].
    used: AtomicUsize,
    limit: usize,
    /// A description of the pool, for error messages.
    description: &'static str,
    released: Notify,
}

impl MemoryPool {
    /// Creates a pool of `limit` bytes.
    pub fn new(limit: usize, description: &'static str) -> Self {
        Self(Arc::new(Inner {
            used: AtomicUsize::new(0),
            limit,
            description,
            released: Notify::new(),
        }))
    }

    pub fn limit(&self) -> usize {
        self.0.limit
    }

    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::SeqCst)
    }

    pub fn free(&self) -> usize {
        self.limit().saturating_sub(self.used())
    }

    pub fn usage(&self, name: &'static str) -> MemoryPart {
        MemoryPart::new(name, self.used(), self.limit())
    }

    /// Returns how much one more reader may take, beyond the least with which it advances. The
    /// shares shrink and together fill a third of the pool, so a few slow clients cannot exhaust
    /// it.
    pub fn share(&self) -> usize {
        (self.limit() / 3).saturating_sub(self.used()) / 4
    }

    /// Takes `bytes` if they are free.
    pub(super) fn try_take(&self, bytes: usize) -> bool {
        let add = |used: usize| used.checked_add(bytes).filter(|used| *used <= self.limit());
        self.0.used.try_update(Ordering::SeqCst, Ordering::SeqCst, add).is_ok()
    }

    /// Takes `bytes` even if they are not free.
    pub(super) fn charge(&self, bytes: usize) {
        self.0.used.fetch_add(bytes, Ordering::SeqCst);
    }

    pub(super) fn release(&self, bytes: usize) {
        self.0.used.fetch_sub(bytes, Ordering::SeqCst);
        self.0.released.notify_one();
    }

    /// Waits until bytes were released since the last call. Only one task may wait at a time.
    pub(crate) async fn released(&self) {
        self.0.released.notified().await;
    }

    /// Returns the error for a reservation of `bytes` that does not fit.
    pub(super) fn refusal(&self, bytes: usize) -> Error {
        let Inner { limit, description, .. } = &*self.0;
        let message =
            format!("cannot reserve {bytes} bytes within the limit on {description}: {limit}");
        Error::new(ErrorKind::Busy, message)
    }
}

impl PartialEq for MemoryPool {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
