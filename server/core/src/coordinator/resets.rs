//! The resets of a group's offsets, by which a reader that keeps its own position learns that the
//! position is obsolete. They are recorded from feature level 7 on.
//!
//! A *reset* is an explicit commit by a non-member, or any commit that lowers an offset. Readers
//! remember the mark of the latest one. Marks are compared only for equality: a counter or a log
//! index would repeat in a recreated group or coordinator, and after a start from snapshots.
//!
//! Invariants:
//!
//! - A group has at most `RECENT_RESETS_MAX` recent marks.
//! - Only a partition with a committed offset has a mark.

use super::apply_limits::RECENT_RESETS_MAX;
use crate::invariants::{CheckResult, ensure};
use crate::maps::CollectMap;
use protocol::TopicPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies a reset of a group. The default stands for no reset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetMark(pub u32);

/// The resets that have followed a mark.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterResets {
    pub latest: ResetMark,
    /// The partitions whose offsets they have set, in order.
    pub partitions: Vec<TopicPartition>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Resets {
    /// Oldest first.
    recent: Vec<ResetMark>,
    /// The last reset of each partition.
    last: BTreeMap<TopicPartition, ResetMark>,
}

/// The form of [`Resets`] in a checkpoint, which has no room to repeat the names of topics.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredResets {
    recent: Vec<ResetMark>,
    /// One for each committed offset.
    last: Vec<ResetMark>,
}

impl Resets {
    fn latest(&self) -> ResetMark {
        self.recent.last().copied().unwrap_or_default()
    }

    /// Records a reset. Its time only makes the mark differ from those of other histories.
    pub(super) fn record(&mut self, partitions: Vec<TopicPartition>, at_ms: i64) {
        if partitions.is_empty() {
            return;
        }
        let mark = ResetMark(crc32c::crc32c_append(self.latest().0, &at_ms.to_be_bytes()).max(1));
        self.recent.push(mark);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_RESETS_MAX));
        self.last.extend(partitions.into_iter().map(|partition| (partition, mark)));
    }

    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.last.remove(partition);
    }

    /// Returns the resets of `partitions` after `seen`. All count if that mark is unknown, which
    /// can repeat records but never misses a reset.
    pub(super) fn since(&self, seen: ResetMark, partitions: &[TopicPartition]) -> LaterResets {
        let position = self.recent.iter().position(|mark| *mark == seen);
        let later = position.and_then(|position| self.recent.get(position + 1..));
        let is_later = |mark| later.is_none_or(|later| later.contains(mark));
        let reset = partitions.iter().filter(|it| self.last.get(it).is_some_and(is_later));
        LaterResets { latest: self.latest(), partitions: reset.cloned().collect() }
    }

    pub(super) fn store<T>(&self, rows: &BTreeMap<TopicPartition, T>) -> StoredResets {
        let last = rows.keys().map(|it| self.last.get(it).copied().unwrap_or_default());
        StoredResets { recent: self.recent.clone(), last: last.collect() }
    }

    pub(super) fn load<T>(stored: StoredResets, rows: &BTreeMap<TopicPartition, T>) -> Self {
        let marks = rows.keys().cloned().zip(stored.last);
        let last = marks.filter(|(_, mark)| *mark != ResetMark::default()).collect_map();
        Self { recent: stored.recent, last }
    }

    pub(super) fn check_invariants<T>(&self, rows: &BTreeMap<TopicPartition, T>) -> CheckResult {
        ensure!(self.recent.len() <= RECENT_RESETS_MAX, "too many resets are kept");
        for partition in self.last.keys() {
            ensure!(rows.contains_key(partition), "{partition} has a reset but no offset");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{commit_offsets, commit_pending, group, tp, transaction};
    use crate::coordinator::machine::entry_with_resets;
    use crate::coordinator::{Command, CoordinatorMachine, GroupsReader};
    use protocol::batch::Decision;
    use raft::{Machine, Position};
    use std::ops::Range;
    use storage::{Index, Offset, Term};

    const POSITION: Position = Position::new(Term::ZERO, Index::ZERO);
    const DAY_MS: i64 = 86_400_000;

    fn apply(machine: &mut CoordinatorMachine, command: &Command) {
        machine.apply(POSITION, &entry_with_resets(storage::codec::encode(command))).unwrap();
    }

    /// Sets the offsets to 5.
    fn reset(numbers: Range<u32>, now_ms: i64) -> Command {
        let mut command = commit_offsets("g", numbers);
        if let Command::Commit { at_ms, offsets, .. } = &mut command {
            *at_ms = now_ms;
            for row in offsets {
                row.offset = Offset::new(5);
            }
        }
        command
    }

    fn since(reader: &GroupsReader, seen: ResetMark) -> (ResetMark, Vec<u32>) {
        let all = [tp("t", 0), tp("t", 1), tp("t", 2)];
        let resets = reader.with_groups(|groups| groups.resets_since(&group("g"), seen, &all));
        (resets.latest, resets.partitions.iter().map(|it| it.partition.0).collect())
    }

    #[test]
    fn only_later_resets_count_however_the_clocks_are_skewed() {
        for skew_ms in [-DAY_MS, 0, DAY_MS] {
            let (mut machine, reader) = CoordinatorMachine::new();
            apply(&mut machine, &reset(0..2, DAY_MS));
            let (seen, partitions) = since(&reader, ResetMark::default());
            assert_eq!(partitions, [0, 1]);
            assert_eq!(since(&reader, seen), (seen, vec![]));
            apply(&mut machine, &reset(1..2, DAY_MS + skew_ms));
            assert_eq!(since(&reader, seen).1, [1], "{skew_ms}");

            let (mut restarted, restored) = CoordinatorMachine::new();
            restarted.restore(&machine.checkpoint()).unwrap();
            assert_eq!(restored.with_groups(Clone::clone), reader.with_groups(Clone::clone));
            for _ in 0..RECENT_RESETS_MAX {
                apply(&mut restarted, &reset(2..3, DAY_MS));
            }
            assert_eq!(since(&restored, seen).1, [0, 1, 2]);
        }
    }

    #[test]
    fn a_reset_counts_in_a_recreated_group_or_coordinator() {
        let (mut machine, reader) = CoordinatorMachine::new();
        apply(&mut machine, &reset(0..2, DAY_MS));
        let (seen, _) = since(&reader, ResetMark::default());
        apply(&mut machine, &Command::DeleteGroup { group: group("g") });
        for (mut machine, reader) in [(machine, reader), CoordinatorMachine::new()] {
            assert_eq!(since(&reader, seen), (ResetMark::default(), vec![]));
            apply(&mut machine, &reset(0..1, 0));
            assert_eq!(since(&reader, seen).1, [0]);
        }
    }

    #[test]
    fn another_commit_is_a_reset_only_where_it_lowers_the_offset() {
        let (mut machine, reader) = CoordinatorMachine::new();
        apply(&mut machine, &reset(0..1, 0));
        let (seen, _) = since(&reader, ResetMark::default());
        apply(&mut machine, &commit_pending("g", 1, 0..2));
        let (key, decision) = (transaction(1), Decision::Commit);
        apply(&mut machine, &Command::ResolvePending { key, decision, at_ms: 0 });
        assert_eq!(since(&reader, seen).1, [0]);
    }

    #[test]
    fn entries_of_earlier_levels_keep_the_format_of_the_checkpoint() {
        let (mut machine, reader) = CoordinatorMachine::new();
        machine.apply(POSITION, &storage::codec::encode(&reset(0..1, 0))).unwrap();
        assert_eq!(since(&reader, ResetMark::default()), (ResetMark::default(), vec![]));
        assert_eq!(storage::codec::version_of(&machine.checkpoint()), 2);
    }
}
