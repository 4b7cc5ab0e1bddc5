//! Checks the invariants that the [groups](super) list.

use super::{Entry, Groups};
use crate::coordinator::apply_limits::Capacity;
use crate::coordinator::name::GroupName;
use crate::invariants::{CheckResult, Violation, ensure, is_small};

impl Groups {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.check_counts()?;
        for (name, entry) in &self.entries {
            entry.check_invariants(name)?;
        }
        let bytes: usize = self.entries.values().map(|entry| entry.bytes).sum();
        ensure!(self.bytes == bytes, "the groups count {} bytes instead of {bytes}", self.bytes);
        let offsets: usize = self.entries.values().map(|entry| entry.offsets.len()).sum();
        ensure!(
            self.offsets == offsets,
            "the groups count {} offsets instead of {offsets}",
            self.offsets
        );
        self.pending.check_invariants(|name| self.entries.contains_key(name))
    }

    /// Checks the state after a command for the group `touched`. A large group checks its own
    /// members when it assigns and moves their partitions.
    pub(super) fn check_after_apply(&self, touched: Option<&GroupName>) -> CheckResult {
        if self.is_small() {
            return self.check_invariants();
        }
        self.check_counts()?;
        match touched.and_then(|name| self.entries.get_key_value(name)) {
            Some((name, entry)) if is_small(entry.item_count()) => entry.check_invariants(name),
            Some((name, entry)) => entry.check_one_protocol(name),
            None => Ok(()),
        }
    }

    fn is_small(&self) -> bool {
        let (mut items, _) = self.pending.size();
        self.entries.values().all(|entry| {
            items += entry.item_count();
            is_small(items)
        })
    }

    fn check_counts(&self) -> CheckResult {
        let groups = self.entries.len();
        ensure!(groups <= Capacity::LARGE.groups, "the coordinator has {groups} groups");
        let offsets = self.offset_count();
        ensure!(offsets <= Capacity::LARGE.offsets, "the coordinator has {offsets} offsets");
        Ok(())
    }
}

impl Entry {
    fn check_invariants(&self, name: &GroupName) -> CheckResult {
        let in_group = |violation: Violation| violation.within(format_args!("group {name}"));
        self.group.check_invariants().map_err(in_group)?;
        self.offsets.check_invariants().map_err(in_group)?;
        self.check_one_protocol(name)?;
        let bytes = self.encoded_bytes_max(name);
        ensure!(self.bytes == bytes, "group {name} counts {} bytes instead of {bytes}", self.bytes);
        Ok(())
    }

    fn check_one_protocol(&self, name: &GroupName) -> CheckResult {
        ensure!(
            self.group.members().len() == 0 || self.classic.members.is_empty(),
            "group {name} has members of both protocols"
        );
        Ok(())
    }

    fn item_count(&self) -> usize {
        1 + self.group.item_count() + self.offsets.len() + self.classic.members.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::Command;
    use crate::coordinator::fencing::FencingCommand;
    use crate::coordinator::fixtures::{
        commit_offsets, commit_pending, group, join, member, partitions, spec, store_classic,
        transaction,
    };
    use crate::invariants::testing::assert_detects;
    use proptest::prelude::*;
    use protocol::batch::Decision;
    use std::sync::Arc;

    fn valid() -> Groups {
        let mut groups = Groups::default();
        groups.apply(join("g", spec("m", &["t"]))).unwrap();
        groups.apply(commit_offsets("g", 0..2)).unwrap();
        groups.apply(commit_pending("g", 1, 0..1)).unwrap();
        groups.apply(store_classic("c", 0)).unwrap();
        groups
    }

    fn entry<'a>(groups: &'a mut Groups, name: &str) -> &'a mut Entry {
        groups.entries.get_mut(&group(name)).unwrap()
    }

    #[test]
    fn corrupt_groups_are_detected() {
        assert_detects(
            valid,
            Groups::check_invariants,
            &[
                ("the groups count 0 bytes", |groups| groups.bytes = 0),
                ("the groups count 0 offsets", |groups| groups.offsets = 0),
                ("has 100001 offsets", |groups| groups.offsets = Capacity::LARGE.offsets),
                ("group g counts 0 bytes", |groups| entry(groups, "g").bytes = 0),
                ("both protocols", |groups| {
                    entry(groups, "c").group = Arc::clone(&entry(groups, "g").group);
                }),
                ("the deleted group g", |groups| groups.remove(&group("g"))),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "group c has members of both protocols")]
    fn an_apply_checks_the_group_that_it_touches_in_a_large_state() {
        let mut groups = valid();
        groups.apply(commit_offsets("large", 0..100)).unwrap();
        entry(&mut groups, "c").group = Arc::clone(&entry(&mut groups, "g").group);
        groups.apply(commit_pending("c", 2, 0..1)).unwrap();
    }

    /// Returns a command for a group, and for the partition or transaction with this number.
    fn command(kind: u8, name: &str, number: u32) -> Command {
        let group = group(name);
        let key = transaction(number.into());
        match kind {
            0 => join(name, spec("m", &["t"])),
            1 => Command::Leave { group, member: member("m"), at_ms: 0 },
            2 => store_classic(name, 1),
            3 => Command::ReplaceClassic {
                group,
                classic: crate::coordinator::ClassicGroup::default(),
            },
            4 => commit_offsets(name, number..3),
            5 => Command::ResolvePending { key, decision: Decision::Commit, at_ms: 0 },
            6 => Command::ResolvePending { key, decision: Decision::Abort, at_ms: 0 },
            7 => Command::DeleteOffsets { group, partitions: partitions("t", 0..number) },
            8 => Command::DeleteGroup { group },
            9 => Command::Abandon { group, idle_since_ms: 0 },
            _ => commit_pending(name, number.into(), 0..number),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn both_protocols_and_pending_offsets_keep_the_invariants(
            steps in prop::collection::vec((0..13_u8, prop::sample::select(vec!["a", "b"]), 0..4_u32), 1..80),
        ) {
            let mut groups = Groups::default();
            for (kind, name, number) in steps {
                let before = groups.clone();
                let result = match kind {
                    12 => groups.apply_fencing(Capacity::SMALL, FencingCommand::Fence { group: group(name), member: member("m") }),
                    _ => groups.apply(command(kind, name, number)),
                };
                prop_assert!(result.is_ok() || groups == before);
                prop_assert_eq!(groups.check_invariants(), Ok(()));
            }
        }
    }
}
