//! The keys of a partition that have a conditional write in flight.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::planted;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct KeyLocks {
    locked: Mutex<BTreeSet<Bytes>>,
    released: Notify,
}

/// Locked keys, which are released on drop.
pub(crate) struct KeyLock {
    locks: Arc<KeyLocks>,
    keys: Vec<Bytes>,
}

impl KeyLocks {
    /// Locks all keys at once, so that two writes never wait for each other.
    pub(crate) async fn lock(self: &Arc<Self>, mut keys: Vec<Bytes>) -> KeyLock {
        if planted!(ConditionIgnoresInFlight) {
            keys.clear();
        }
        loop {
            let released = self.released.notified();
            if self.try_lock(&keys) {
                return KeyLock { locks: Arc::clone(self), keys };
            }
            released.await;
        }
    }

    pub(crate) fn is_locked(&self, key: &[u8]) -> bool {
        self.locked.lock().contains(key)
    }

    fn try_lock(&self, keys: &[Bytes]) -> bool {
        let mut locked = self.locked.lock();
        let is_free = !keys.iter().any(|key| locked.contains(key));
        if is_free {
            locked.extend(keys.iter().cloned());
        }
        is_free
    }
}

impl Drop for KeyLock {
    fn drop(&mut self) {
        let mut locked = self.locks.locked.lock();
        for key in &self.keys {
            locked.remove(key);
        }
        drop(locked);
        self.locks.released.notify_waiters();
    }
}
