//! Distinguishes a replica that a move is still copying, which must not fill a low disk, from one
//! that commits may be waiting for.
//!
//! A learner can be promoted while it lags slightly. Its promotion is then behind the records that
//! it refuses, and joint consensus cannot be undone. The leader therefore responds to a refusal by
//! a voter with a `Promoted` message.

use crate::Member;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use storage::{DiskSpace, DiskState};

#[derive(Default)]
pub(crate) struct Promotions {
    /// The Raft ids of the voters in the log's newest membership, which may be uncommitted.
    voters: Mutex<Vec<u64>>,
    /// Whether a leader has reported that this replica is a voter.
    is_announced: AtomicBool,
}

impl Promotions {
    pub(crate) fn set_voters(&self, voters: impl Iterator<Item = u64>) {
        *self.voters.lock() = voters.collect();
    }

    pub(crate) fn record_announcement(&self) {
        self.is_announced.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_promoted(&self, member: Member) -> bool {
        self.voters.lock().contains(&member.raft_id())
    }

    /// Returns whether the local replica is a learner. An initial member votes even before it has
    /// received its first membership.
    pub(crate) fn is_learner(&self, local: Member) -> bool {
        local.incarnation > 0
            && !self.is_promoted(local)
            && !self.is_announced.load(Ordering::Relaxed)
    }
}

/// Returns whether a disk has space for `bytes` of a learner's records.
pub(crate) fn fits_learner(space: DiskSpace, bytes: usize) -> bool {
    let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
    space.state == DiskState::Ample && space.free.saturating_sub(bytes) >= space.least
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn a_learner_neither_uses_a_low_disk_nor_fills_an_ample_one() {
        for (state, bytes, expected) in [
            (DiskState::Ample, 60, true),
            (DiskState::Ample, 61, false),
            (DiskState::Low, 1, false),
            (DiskState::Full, 1, false),
        ] {
            let space = DiskSpace { state, free: 100, least: 40, ..DiskSpace::default() };
            assert_eq!(fits_learner(space, bytes), expected, "{state:?}, {bytes} bytes");
        }
    }

    #[test]
    fn an_added_replica_is_a_learner_until_its_log_or_its_leader_promotes_it() {
        let initial = Member::initial(NodeId(1));
        let added = initial.successor();
        let [by_log, by_leader] = <[Promotions; 2]>::default();
        assert!(!by_log.is_learner(initial) && by_log.is_learner(added));
        by_log.set_voters([added.raft_id()].into_iter());
        by_leader.record_announcement();
        assert!(!by_log.is_learner(added) && !by_leader.is_learner(added));
    }
}
