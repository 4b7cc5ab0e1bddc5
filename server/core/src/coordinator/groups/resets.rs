//! Records, finds and stores the [resets](crate::coordinator::resets) of all groups.

use super::Groups;
use crate::coordinator::name::GroupName;
use crate::coordinator::offsets::{Committer, OffsetCommit};
use crate::coordinator::resets::{LaterResets, ResetMark, StoredResets};
use protocol::TopicPartition;
use storage::planted;

impl Groups {
    /// Returns the resets of `partitions` after the mark `seen`. An unknown group has none.
    pub fn resets_since(
        &self,
        name: &GroupName,
        seen: ResetMark,
        partitions: &[TopicPartition],
    ) -> LaterResets {
        let entry = self.entries.get(name);
        entry.map_or_default(|it| it.offsets.resets.since(seen, partitions))
    }

    /// Records the reset, if any, in an explicit commit that is about to be stored.
    pub(super) fn record_reset(
        &mut self,
        name: &GroupName,
        by: Option<&Committer>,
        commits: &[OffsetCommit],
        at_ms: i64,
    ) {
        if planted!(ResetNotRecorded) {
            return;
        }
        if !self.records_resets {
            return;
        }
        let is_outsider = matches!(by, Some(Committer::Nobody | Committer::Operator));
        let offsets = &mut self.entries.entry(name.clone()).or_default().offsets;
        let reset = commits.iter().filter(|it| is_outsider || offsets.is_rewind(it));
        let partitions = reset.map(|it| it.partition.clone()).collect();
        offsets.resets.record(partitions, at_ms);
    }

    /// Returns the resets of each group, in order.
    pub(in crate::coordinator) fn store_resets(&self) -> Vec<StoredResets> {
        self.entries.values().map(|entry| entry.offsets.store_resets()).collect()
    }

    pub(in crate::coordinator) fn load_resets(&mut self, stored: Vec<StoredResets>) {
        self.records_resets = true;
        for (entry, resets) in self.entries.values_mut().zip(stored) {
            entry.offsets.load_resets(resets);
        }
    }
}
