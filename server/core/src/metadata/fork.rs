//! The recoveries of the metadata. Each one continues from a prefix of the history, and abandons
//! the rest. Values from that rest live on in disks and clients, so no counter may repeat them.
//!
//! | counter | goes back with | protection |
//! |---|---|---|
//! | revisions, which number producer ids, queues, cursors and moves | the metadata | [`Fork::first_revision`] |
//! | indexes of the metadata log | the metadata | [`Fork::first_index`] |
//! | Raft group ids | the metadata | [`Fork::first_group`] |
//! | incarnations of replicas | the metadata | [`Fork::first_incarnation`] |
//! | producer ids | a restore, or disk snapshots | random high bits |
//! | generations of the tier location | the metadata | a takeover skips them; random tokens |
//! | terms, which are the leader epochs | any log | [`raft::take_over`] skips them |
//! | schema ids | `_schemas`, or the metadata that lists it | the registry skips them |
//! | offsets | a partition | reused only with consent, in a later leader epoch |
//! | producer epochs and group generations | a recreated coordinator | valid only with a random id |
//! | ids of topics, disks, members and transactional producers | nothing | random |
//!
//! The first four follow from the fork's number, which is a time. The clock advances faster than
//! a cluster uses them, so a fork also skips the values of earlier forks that it has never seen.
//!
//! Invariants:
//!
//! - The numbers of an image's forks rise.
//! - No revision or group of an image lies in a range that one of its forks has skipped.

use raft::{GroupId, Index, NodeId, Position};
use serde::{Deserialize, Serialize};

/// The maximum number of recoveries of one cluster's metadata.
pub const FORKS_MAX: usize = 1000;
/// The start of 2025, from which the numbers count milliseconds.
const ORIGIN_MS: i64 = 1_735_689_600_000;
/// The latest time that is believed, in 2059. It keeps producer ids exact in JavaScript.
const CLOCK_MAX: u64 = 1 << 40;
/// The least advance of a number, whatever the clock shows. It skips about a million revisions.
const STEP_MIN: u64 = 1 << 18;

// These rates decide how commands are applied, so a change needs a new feature level.
const REVISIONS_PER_MS: u64 = 4;
const GROUPS_PER_MS: u64 = 1024;
const MS_PER_INCARNATION: u64 = 1000;

/// One recovery of the metadata. Of two that do not know each other, the greater one prevails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fork {
    pub number: u64,
    /// The node from whose disk the metadata continues.
    pub survivor: NodeId,
    /// The last entry of the prefix, and the counters as of that entry.
    pub last: Option<Position>,
    pub revision: u64,
    pub next_group: GroupId,
}

impl Fork {
    /// Returns the number for a fork at the time `now_ms`, which prevails over the number `rival`.
    pub(super) fn next_number(now_ms: i64, revision: u64, next_group: GroupId, rival: u64) -> u64 {
        let clock = u64::try_from(now_ms.saturating_sub(ORIGIN_MS)).unwrap_or(0).min(CLOCK_MAX);
        let used = (revision / REVISIONS_PER_MS).max(next_group.get() / GROUPS_PER_MS).max(rival);
        clock.max(used + STEP_MIN)
    }

    /// Returns whether a recovery after `forks` can have this number.
    pub fn can_follow(forks: &[Self], number: u64) -> bool {
        number >= forks.last().map_or(0, |last| last.number) + STEP_MIN
    }

    pub fn first_revision(&self) -> u64 {
        self.number.saturating_mul(REVISIONS_PER_MS)
    }

    /// Returns the index of the checkpoint with which the log starts again.
    pub fn first_index(&self) -> Index {
        Index::new(self.first_group().get())
    }

    pub fn first_group(&self) -> GroupId {
        GroupId::new(self.number.saturating_mul(GROUPS_PER_MS))
    }

    pub fn first_incarnation(&self) -> u32 {
        u32::try_from(self.number / MS_PER_INCARNATION).unwrap_or(u32::MAX)
    }
}

/// The relation of a peer's history to the local one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lineage {
    /// The local replica can follow the peer.
    Shared,
    /// The peer lacks a recovery that prevails here.
    PeerOutdated,
    /// The local replica has entries that the peer's history, which ends in this fork, abandoned.
    Diverged(Fork),
}

/// Compares the forks of a local replica, whose log ends at `last`, with those of a peer.
pub fn lineage(local: &[Fork], last: Option<Position>, peer: &[Fork]) -> Lineage {
    let has_abandoned_entries = match peer.strip_prefix(local) {
        Some([]) => false,
        // A log that has reached the fork's first index is already being replaced by the peer's.
        Some([next, ..]) => {
            last > next.last && last.is_some_and(|it| it.index < next.first_index())
        }
        None if peer.last() < local.last() => return Lineage::PeerOutdated,
        None => true,
    };
    peer.last()
        .filter(|_| has_abandoned_entries)
        .map_or(Lineage::Shared, |it| Lineage::Diverged(*it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Term;

    fn at(term: u64, index: u64) -> Position {
        Position::new(Term::new(term), Index::new(index))
    }

    fn fork(number: u64, survivor: u64) -> Fork {
        let next_group = GroupId::new(3);
        Fork { number, survivor: NodeId(survivor), last: Some(at(2, 10)), revision: 8, next_group }
    }

    #[test]
    fn exactly_one_of_two_histories_yields() {
        use Lineage::{Diverged, PeerOutdated, Shared};
        let [early, twin, late] = [fork(100, 1), fork(100, 2), fork(200, 2)];
        for (local, last, peer, expected) in [
            (vec![], Some(at(2, 11)), vec![], Shared),
            (vec![], None, vec![early], Shared),
            (vec![], Some(at(2, 10)), vec![early], Shared),
            (vec![], Some(at(1, 12)), vec![early], Shared),
            (vec![], Some(at(9, early.first_index().get())), vec![early], Shared),
            (vec![], Some(at(2, 11)), vec![early], Diverged(early)),
            (vec![], Some(at(3, 9)), vec![early, late], Diverged(late)),
            (vec![early], None, vec![], PeerOutdated),
            (vec![early], None, vec![late], Diverged(late)),
            (vec![late], None, vec![early], PeerOutdated),
            (vec![early], None, vec![twin], Diverged(twin)),
            (vec![twin], None, vec![early], PeerOutdated),
        ] {
            assert_eq!(lineage(&local, last, &peer), expected, "{local:?} {last:?} {peer:?}");
        }
    }

    #[test]
    fn counters_skip_ahead_whatever_the_clock_shows() {
        for now_ms in [i64::MIN, 0, ORIGIN_MS + (1 << 36), i64::MAX] {
            let first = fork(Fork::next_number(now_ms, 8, GroupId::new(3), 0), 1);
            assert!(first.first_revision() > 1_000_000 && first.first_revision() * 1000 < 1 << 53);
            let next = Fork::next_number(0, first.first_revision(), first.first_group(), 0);
            let rival = Fork::next_number(0, 8, GroupId::new(3), first.number);
            for number in [next, rival] {
                assert!(Fork::can_follow(&[first], number));
                assert!(fork(number, 2).first_incarnation() > first.first_incarnation() + 200);
            }
        }
    }
}
