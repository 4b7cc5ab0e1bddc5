//! The last known leaders of groups that have no replica on this node.

use parking_lot::{Mutex, MutexGuard};
use raft::{GroupId, NodeId};
use std::collections::BTreeMap;

/// The maximum number of cached leaders. The cache is cleared when it is full.
const HINTS_MAX: usize = 16 * 1024;

/// The last known leader of each group.
#[derive(Debug, Default)]
pub(super) struct LeaderHints(Mutex<BTreeMap<GroupId, NodeId>>);

impl LeaderHints {
    pub(super) fn get(&self, group: GroupId) -> Option<NodeId> {
        self.leaders().get(&group).copied()
    }

    pub(super) fn insert(&self, group: GroupId, leader: NodeId) {
        let mut leaders = self.leaders();
        if leaders.len() >= HINTS_MAX && !leaders.contains_key(&group) {
            leaders.clear();
        }
        leaders.insert(group, leader);
    }

    pub(super) fn remove(&self, group: GroupId) {
        self.leaders().remove(&group);
    }

    fn leaders(&self) -> MutexGuard<'_, BTreeMap<GroupId, NodeId>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_bounded() {
        let hints = LeaderHints::default();
        let last = GroupId::new(u64::try_from(HINTS_MAX).unwrap());
        for group in 0..=last.get() {
            hints.insert(GroupId::new(group), NodeId(1));
        }
        assert!(hints.leaders().len() <= HINTS_MAX);
        assert_eq!(hints.get(last), Some(NodeId(1)));
    }
}
