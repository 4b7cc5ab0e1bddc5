//! The recent events that a snapshot cannot show.
//!
//! Every broker records those that it can observe, so a new controller knows most of them. None is
//! needed for safety: a broker that restarts may only start a move earlier, or finish a needless
//! repair. There is at most one entry per group and four per broker.

use super::outcome::MovePlan;
use super::snapshot::Snapshot;
use raft::{GroupId, NodeId};
use server_core::metadata::{Image, MoveCause};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long an operator's placement is left alone if `repair-after-ms` is 0.
const HOLD_DEFAULT: Duration = Duration::from_mins(15);
/// The longest time before a move to a broker that failed, or a relief without effect, is repeated.
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// Free space counts as unchanged within 1/N of the low threshold.
const UNCHANGED_DIVISOR: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// When an operator last placed each group, or its move was last in progress.
    placed_at: BTreeMap<GroupId, Instant>,
    failed_at: BTreeMap<NodeId, Instant>,
    /// When each broker was last relieved, and its free space then. Removed replicas free their
    /// space gradually, so more moves at once could empty the broker.
    relieved_at: BTreeMap<NodeId, (Instant, u64)>,
    impaired_since: BTreeMap<NodeId, Instant>,
    /// The brokers that have been lost, with the revision at which they returned.
    returned_at: BTreeMap<NodeId, Option<u64>>,
}

impl History {
    /// Records the moves of operators, and forgets the events that have expired.
    pub(crate) fn observe_image(&mut self, image: &Image, repair_after: Duration, now: Instant) {
        let hold = if repair_after.is_zero() { HOLD_DEFAULT } else { repair_after };
        self.placed_at.retain(|group, at| now - *at < hold && image.placement(*group).is_some());
        self.failed_at.retain(|_, at| now - *at < hold.min(BACKOFF_MAX));
        self.relieved_at.retain(|_, (at, _)| now - *at < hold.min(BACKOFF_MAX));
        self.impaired_since.retain(|node, _| image.broker(*node).is_some());
        self.returned_at.retain(|node, _| image.broker(*node).is_some());
        let requested = image.moves().filter(|(_, pending)| pending.cause == MoveCause::Operator);
        self.hold(requested.map(|(group, _)| group), now);
    }

    pub(crate) fn observe_impairment(&mut self, broker: NodeId, is_impaired: bool, now: Instant) {
        if is_impaired {
            self.impaired_since.entry(broker).or_insert(now);
        } else {
            self.impaired_since.remove(&broker);
        }
    }

    pub(crate) fn observe_loss(&mut self, broker: NodeId, is_lost: bool, revision: u64) {
        if is_lost {
            self.returned_at.insert(broker, None);
        } else if let Some(returned_at) = self.returned_at.get_mut(&broker) {
            returned_at.get_or_insert(revision);
        }
    }

    /// Records that an operator has placed `groups`, or has cancelled their moves.
    pub(crate) fn hold(&mut self, groups: impl IntoIterator<Item = GroupId>, now: Instant) {
        self.placed_at.extend(groups.into_iter().map(|group| (group, now)));
    }

    /// Records the parts of a started plan that the next one must not repeat.
    pub(crate) fn observe_plan(&mut self, plan: &MovePlan, now: Instant) {
        self.failed_at.extend(plan.failed_targets.iter().map(|broker| (*broker, now)));
        self.relieved_at.extend(plan.relieved.iter().map(|(broker, free)| (*broker, (now, *free))));
    }

    pub(crate) fn impaired_for(&self, broker: NodeId, now: Instant) -> Duration {
        self.impaired_since.get(&broker).map_or(Duration::ZERO, |since| now - *since)
    }

    pub(crate) fn add_to(&mut self, snapshot: &mut Snapshot) {
        self.relieved_at.retain(|node, (_, free)| {
            let disk = snapshot.broker(*node).disk;
            disk.is_some_and(|disk| disk.free.abs_diff(*free) <= disk.low / UNCHANGED_DIVISOR)
        });
        snapshot.awaiting_relief = self.relieved_at.keys().copied().collect();
        snapshot.held = self.placed_at.keys().copied().collect();
        for (node, broker) in &mut snapshot.brokers {
            broker.is_avoided = self.failed_at.contains_key(node);
            broker.returned_at = self.returned_at.get(node).copied().flatten();
        }
    }
}
