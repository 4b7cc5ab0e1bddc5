//! The commit markers that the rounds of a mirror have released to the tasks of its partitions.

use super::source::Place;
use parking_lot::Mutex;
use protocol::api::MirrorRound;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// For each partition, the offset up to which the current round copies it.
pub(super) type Goals = BTreeMap<Place, u64>;

/// What the rounds share with the tasks of the partitions.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The offsets below which commit markers may be copied, or `None` if all may.
    pub(super) released: watch::Sender<Option<Goals>>,
    /// The end of each copy.
    ends: Mutex<BTreeMap<Place, u64>>,
    /// The last report to the target.
    pub(super) report: Mutex<MirrorRound>,
}

impl Rounds {
    /// Holds back all commit markers that are not copied yet if `holds` is set, and releases all
    /// otherwise.
    pub(super) fn hold_markers(&self, holds: bool) {
        self.released.send_if_modified(|released| {
            let is_changed = released.is_some() != holds;
            if is_changed {
                *released = holds.then(Goals::new);
            }
            is_changed
        });
    }

    /// Returns the offset from which a partition's commit markers must not be copied.
    pub(super) fn held_from(&self, place: Place) -> u64 {
        self.released.borrow().as_ref().map_or(u64::MAX, |it| it.get(&place).copied().unwrap_or(0))
    }

    /// Waits until a round releases `offset`.
    pub(super) async fn await_release(&self, place: Place, offset: u64) {
        let is_released = |released: &Option<Goals>| {
            released.as_ref().is_none_or(|it| it.get(&place).is_some_and(|goal| offset < *goal))
        };
        drop(self.released.subscribe().wait_for(is_released).await);
    }

    pub(super) fn record_end(&self, place: Place, end: u64) {
        self.ends.lock().insert(place, end);
    }

    pub(super) fn end(&self, place: Place) -> u64 {
        self.ends.lock().get(&place).copied().unwrap_or(0)
    }
}
