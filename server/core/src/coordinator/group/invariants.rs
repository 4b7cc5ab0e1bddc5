//! Checks the invariants that the [group](super) lists.

use super::Group;
use crate::coordinator::apply_limits::MEMBERS_MAX;
use crate::coordinator::name::MemberId;
use crate::invariants::{CheckResult, Violation, ensure, is_small};
use std::collections::BTreeSet;

impl Group {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        ensure!(self.members.len() <= MEMBERS_MAX, "the group has {} members", self.members.len());
        let based_on = self.basis.as_ref().map_or(0, |basis| basis.revision);
        ensure!(based_on <= self.revision, "the target is based on the future revision {based_on}");

        let mut instances = BTreeSet::new();
        let mut targets = BTreeSet::new();
        for (id, member) in &self.members {
            self.check_member(id)?;
            if let Some(instance) = &member.spec.instance {
                ensure!(instances.insert(instance), "two members have the instance id {instance}");
            }
            for partition in &member.target {
                ensure!(targets.insert(partition), "{partition} is in the targets of two members");
            }
        }

        let owned: usize = self.members.values().map(|member| member.owned.len()).sum();
        let indexed = self.owners.len();
        ensure!(
            owned == indexed,
            "the members own {owned} partitions, but {indexed} have an owner"
        );
        Ok(())
    }

    /// Returns the number of items that [`Self::check_invariants`] visits, or a lower bound if the
    /// group is not small.
    pub(in crate::coordinator) fn item_count(&self) -> usize {
        let mut items = self.members.len();
        for member in self.members.values() {
            if !is_small(items) {
                break;
            }
            let topics = member.spec.subscription.named().map_or(0, BTreeSet::len);
            items += topics + member.owned.len() + member.target.len();
        }
        items
    }

    pub(super) fn check_member(&self, id: &MemberId) -> CheckResult {
        let member = self
            .members
            .get(id)
            .ok_or_else(|| Violation::new(format!("member {id} is missing")))?;
        ensure!(member.spec.id == *id, "member {} is stored under the id {id}", member.spec.id);
        let epoch = member.epoch;
        ensure!(epoch <= self.generation, "member {id} is in the future generation {epoch}");
        ensure!(
            epoch < self.generation || !member.has_to_release(),
            "member {id} has acknowledged generation {epoch} but owns a revoked partition"
        );
        for partition in &member.owned {
            let owner = self.owners.get(partition);
            ensure!(owner == Some(id), "member {id} has {partition}, whose owner is {owner:?}");
        }
        let bytes = member.bytes_with(&member.target);
        ensure!(
            member.bytes == bytes,
            "member {id} counts {} bytes instead of {bytes}",
            member.bytes
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{member, partitions, spec, topics, tp};
    use crate::coordinator::{InstanceId, Member, planner};
    use crate::invariants::testing::assert_detects;

    /// Returns a group in which the static member `a` owns the only partition, and `b` has just
    /// joined.
    fn valid() -> Group {
        let mut group = Group::default();
        let mut first = spec("a", &["t"]);
        first.instance = InstanceId::new("i").ok();
        group.join(first, 0).unwrap();
        group.assign(planner::due(&group, &topics(1, &[("t", 1)])).unwrap()).unwrap();
        group.acknowledge(&member("a"), 1).unwrap();
        group.join(spec("b", &["t"]), 0).unwrap();
        group
    }

    fn edit(group: &mut Group, id: &str, change: fn(&mut Member)) {
        let member = group.members.get_mut(&member(id)).unwrap();
        change(member);
        member.update_size();
    }

    #[test]
    fn a_corrupt_group_is_detected() {
        assert_detects(
            valid,
            Group::check_invariants,
            &[
                ("future revision", |group| group.revision = 0),
                ("future generation", |group| group.generation = 0),
                ("revoked partition", |group| edit(group, "a", |a| a.target.clear())),
                ("targets of two", |group| edit(group, "b", |b| b.target = partitions("t", 0..1))),
                ("instance id i", |group| {
                    edit(group, "b", |b| b.spec.instance = InstanceId::new("i").ok());
                }),
                ("whose owner is", |group| _ = group.owners.insert(tp("t", 0), member("b"))),
                ("2 have an owner", |group| _ = group.owners.insert(tp("t", 1), member("b"))),
                ("counts 0 bytes", |group| group.members.get_mut(&member("a")).unwrap().bytes = 0),
            ],
        );
    }
}
