//! Where records without a key go: the partitions of a topic take turns.
//!
//! A request that comes alone has a turn of its own. Small requests that come while it is under way share its turn, and so its round
//! of replication, as the records of one batch do with Kafka's producers (KIP-480, KIP-794).

use crate::metadata::Image;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use uuid::Uuid;

/// With so many bytes a turn is over: the default of Kafka's `batch.size`.
const TURN_BYTES_MAX: usize = 16 << 10;

/// The last turn of each topic, by topic id.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<Uuid, Last>>);

#[derive(Debug, Default)]
struct Last {
    /// How many turns there were.
    count: u32,
    /// The bytes of this one, while the request that began it is under way.
    bytes: Weak<AtomicUsize>,
}

/// The turn that a request has.
#[derive(Debug)]
pub(super) struct Turn {
    pub(super) number: u32,
    bytes: Weak<AtomicUsize>,
    /// Keeps the turn open, if this request began it.
    _open: Option<Arc<AtomicUsize>>,
}

impl Turns {
    /// The turn of a request to a topic. Deleted topics are forgotten once there are as many as topics.
    pub(super) fn take(&self, topic: Uuid, image: &Image) -> Turn {
        let mut turns = self.0.lock();
        if turns.len() > 2 * image.topic_count() {
            let ids: Vec<Uuid> = image.topics().map(|(_, topic)| topic.id).collect();
            turns.retain(|id, _| ids.contains(id));
        }
        turns.entry(topic).or_default().take()
    }
}

impl Last {
    fn take(&mut self) -> Turn {
        // Without bytes its request is still being read, and may be large.
        let bytes = self.bytes.upgrade().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        let open = (!(1..TURN_BYTES_MAX).contains(&bytes)).then(Arc::default);
        if let Some(open) = &open {
            *self = Self { count: self.count.wrapping_add(1), bytes: Arc::downgrade(open) };
        }
        Turn { number: self.count.wrapping_sub(1), bytes: Weak::clone(&self.bytes), _open: open }
    }
}

impl Turn {
    /// Counts the bytes of the request.
    pub(super) fn count(&self, more: usize) {
        if let Some(bytes) = self.bytes.upgrade() {
            bytes.fetch_add(more, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(last: &mut Last, bytes: usize) -> Turn {
        let turn = last.take();
        turn.count(bytes);
        turn
    }

    #[test]
    fn requests_one_after_the_other_have_a_turn_each() {
        let mut last = Last::default();
        assert_eq!([(); 3].map(|()| request(&mut last, 100).number), [0, 1, 2]);
    }

    #[test]
    fn requests_at_the_same_time_share_a_turn_until_it_is_full() {
        let mut last = Last::default();
        let turns = [(); 5].map(|()| request(&mut last, TURN_BYTES_MAX / 2));
        assert_eq!(turns.map(|turn| turn.number), [0, 0, 1, 1, 2]);
    }

    #[test]
    fn a_turn_ends_with_the_request_that_began_it() {
        let mut last = Last::default();
        let [first, second] = [(); 2].map(|()| request(&mut last, 100));
        drop(first);
        assert_eq!((second.number, request(&mut last, 100).number), (0, 1));
    }
}
