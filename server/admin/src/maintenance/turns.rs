//! Shares the disk and the memory among the topics that a node compacts at the same time.

use super::throttle::throttle;
use server_core::compaction::keys_within;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage::MemoryPart;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A turn ends with the step that reaches this many bytes or steps. One step can read a whole
/// segment.
const TURN_BYTES: u64 = 16 << 20;
const TURN_STEPS: usize = 64;

/// One topic's access to the disk. The turn is held until its bytes are paid for, so all topics
/// together keep to the rate limit.
pub(super) struct Turn<'a> {
    /// Has one permit, which it grants in the order of the requests.
    disk: &'a Semaphore,
    permit: Option<SemaphorePermit<'a>>,
    bytes: u64,
    steps: usize,
}

impl<'a> Turn<'a> {
    pub(super) fn new(disk: &'a Semaphore) -> Self {
        Self { disk, permit: None, bytes: 0, steps: 0 }
    }

    /// Waits until this topic may take a step.
    pub(super) async fn wait(&mut self) {
        if self.bytes >= TURN_BYTES || self.steps >= TURN_STEPS {
            self.end().await;
        }
        if self.permit.is_none() {
            self.permit = self.disk.acquire().await.ok();
        }
    }

    pub(super) fn record_step(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.steps += 1;
    }

    /// Lets the next topic work.
    pub(super) async fn end(&mut self) {
        if self.permit.is_some() {
            throttle(self.bytes).await;
        }
        *self = Self::new(self.disk);
    }
}

/// The memory of the key maps of all running passes. Clones share the value.
#[derive(Debug, Clone)]
pub(crate) struct KeyMemory {
    used: Arc<AtomicUsize>,
    limit: usize,
}

impl KeyMemory {
    pub(crate) fn new(limit: usize) -> Self {
        Self { used: Arc::default(), limit }
    }

    pub(crate) fn usage(&self) -> MemoryPart {
        MemoryPart::new("compaction", self.used.load(Ordering::Relaxed), self.limit)
    }

    pub(super) fn share(&self) -> KeyMemoryShare<'_> {
        KeyMemoryShare { memory: self, bytes: 0 }
    }
}

/// The memory of one pass, which is given back on drop.
pub(super) struct KeyMemoryShare<'a> {
    memory: &'a KeyMemory,
    bytes: usize,
}

impl KeyMemoryShare<'_> {
    /// Returns the number of keys to which the map may grow. It gets half of what the other passes
    /// have left, so a pass that starts later never waits for memory.
    pub(super) fn keys_max(&self) -> usize {
        let others = self.memory.used.load(Ordering::Relaxed) - self.bytes;
        keys_within(self.bytes.max(self.memory.limit.saturating_sub(others) / 2))
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.memory.used.fetch_add(bytes, Ordering::Relaxed);
        self.memory.used.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Ordering::Relaxed);
    }
}

impl Drop for KeyMemoryShare<'_> {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use server_core::compaction::KEYS_BYTES_MAX;
    use server_core::compaction::KEYS_MAX;

    #[tokio::test]
    async fn a_small_topic_waits_for_one_turn_of_a_large_one() {
        let disk = Semaphore::new(1);
        let order = Mutex::new(String::new());
        let compact = async |name: char, steps: usize| {
            let mut turn = Turn::new(&disk);
            for _ in 0..steps {
                turn.wait().await;
                order.lock().push(name);
                turn.record_step(0);
                tokio::task::yield_now().await;
            }
            turn.end().await;
        };
        tokio::join!(biased; compact('l', 3 * TURN_STEPS), compact('s', 2));
        assert_eq!(order.lock().find("ss"), Some(TURN_STEPS));
    }

    #[test]
    fn each_pass_may_take_half_of_the_remaining_memory() {
        let memory = KeyMemory { used: Arc::default(), limit: 2 * KEYS_BYTES_MAX };
        let mut first = memory.share();
        assert_eq!(first.keys_max(), KEYS_MAX);
        first.set(KEYS_BYTES_MAX);
        let mut second = memory.share();
        assert_eq!(second.keys_max(), KEYS_MAX / 2);
        second.set(KEYS_BYTES_MAX / 2);
        assert_eq!(first.keys_max(), KEYS_MAX, "a table keeps its size");
        drop(first);
        assert_eq!(memory.used.load(Ordering::Relaxed), KEYS_BYTES_MAX / 2);
    }
}
