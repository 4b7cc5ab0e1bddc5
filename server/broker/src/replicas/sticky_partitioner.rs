//! The sticky partitioner: records without a key are assigned to a topic's partitions round-robin.
//!
//! A request that arrives alone gets the next round-robin slot. Small requests that arrive while it
//! is in flight share its slot, and therefore its replication round, like the records of one batch
//! in Kafka's producers (KIP-480, KIP-794).

use parking_lot::Mutex;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use uuid::Uuid;

/// The size at which a slot stops accepting requests. It equals the default of Kafka's
/// `batch.size`.
const SLOT_BYTES_MAX: usize = 16 << 10;

/// The latest round-robin slot of each topic, by topic ID.
#[derive(Debug, Default)]
pub(super) struct RoundRobinSlots(Mutex<BTreeMap<Uuid, LatestRoundRobinSlot>>);

#[derive(Debug, Default)]
struct LatestRoundRobinSlot {
    /// The number of slots started so far.
    count: u32,
    /// The bytes in the current slot, available while the request that started it is in flight.
    bytes: Weak<AtomicUsize>,
}

/// The round-robin slot assigned to a request.
#[derive(Debug)]
pub(super) struct RoundRobinSlot {
    pub number: u32,
    bytes: Weak<AtomicUsize>,
    /// Keeps the slot open, if this request started it.
    _open: Option<Arc<AtomicUsize>>,
}

impl RoundRobinSlots {
    /// Returns the slot for a request to `topic`. Entries of deleted topics are dropped once they
    /// outnumber the existing topics.
    pub(super) fn acquire(&self, topic: Uuid, image: &Image) -> RoundRobinSlot {
        let mut slots = self.0.lock();
        if slots.len() > 2 * image.topic_count() {
            let ids: Vec<Uuid> = image.topics().map(|(_, topic)| topic.id).collect();
            slots.retain(|id, _| ids.contains(id));
        }
        slots.entry(topic).or_default().acquire()
    }
}

impl LatestRoundRobinSlot {
    fn acquire(&mut self) -> RoundRobinSlot {
        // A slot with zero bytes is not shared, because its request is still being read and may be
        // large.
        let bytes = self.bytes.upgrade().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        let open = (!(1..SLOT_BYTES_MAX).contains(&bytes)).then(Arc::default);
        if let Some(open) = &open {
            *self = Self { count: self.count.wrapping_add(1), bytes: Arc::downgrade(open) };
        }
        RoundRobinSlot {
            number: self.count.wrapping_sub(1),
            bytes: Weak::clone(&self.bytes),
            _open: open,
        }
    }
}

impl RoundRobinSlot {
    /// Adds the request's bytes to the slot.
    pub(super) fn add_bytes(&self, added: usize) {
        if let Some(bytes) = self.bytes.upgrade() {
            bytes.fetch_add(added, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(last: &mut LatestRoundRobinSlot, bytes: usize) -> RoundRobinSlot {
        let slot = last.acquire();
        slot.add_bytes(bytes);
        slot
    }

    #[test]
    fn sequential_requests_each_get_a_new_round_robin_slot() {
        let mut last = LatestRoundRobinSlot::default();
        assert_eq!([(); 3].map(|()| request(&mut last, 100).number), [0, 1, 2]);
    }

    #[test]
    fn concurrent_requests_share_a_slot_up_to_the_byte_limit() {
        let mut last = LatestRoundRobinSlot::default();
        let slots = [(); 5].map(|()| request(&mut last, SLOT_BYTES_MAX / 2));
        assert_eq!(slots.map(|slot| slot.number), [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_new_slot_starts_when_the_first_request_of_a_slot_is_dropped() {
        let mut last = LatestRoundRobinSlot::default();
        let [first, second] = [(); 2].map(|()| request(&mut last, 100));
        drop(first);
        assert_eq!((second.number, request(&mut last, 100).number), (0, 1));
    }
}
