//! The sticky assignor, which works in three steps:
//!
//! 1. Members keep their current partitions.
//! 2. Unowned partitions go to the least loaded members.
//! 3. Partitions move away from the most loaded members, but only while a move improves the
//!    balance.
//!
//! Topics with the same set of subscribers form a *class*, within which any member can own any
//! partition. Usually there is one class. Step 2 then never assigns to a member that must give up a
//! partition later, so step 3 makes the minimum number of moves. With several classes, a move in
//! one class can enable a move in another, so step 3 repeats over all classes until nothing moves.
//! It terminates because each move lowers the sum of the squared partition counts.

use super::{AssignorInput, PartitionOwnership};
use crate::coordinator::name::MemberId;
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// A partition being assigned.
type AssignablePartition<'a> = (&'a TopicName, PartitionId);

/// A member's index in id order.
type MemberIndex = usize;

/// A member's partitions within one class. The most recently assigned partition is the first to
/// move.
#[derive(Default)]
struct MemberPartitions<'a> {
    retained: Vec<AssignablePartition<'a>>,
    added: Vec<AssignablePartition<'a>>,
}

impl<'a> MemberPartitions<'a> {
    fn pop(&mut self) -> Option<AssignablePartition<'a>> {
        self.added.pop().or_else(|| self.retained.pop())
    }

    fn is_empty(&self) -> bool {
        self.retained.is_empty() && self.added.is_empty()
    }
}

/// A set of topics with the same subscribers.
#[derive(Default)]
struct SubscriptionClass<'a> {
    /// The subscribers of these topics.
    members: Vec<MemberIndex>,
    /// The partitions without an owner.
    unowned: Vec<AssignablePartition<'a>>,
    owned: BTreeMap<MemberIndex, MemberPartitions<'a>>,
}

/// The number of partitions that each member has across all classes.
struct Loads(Vec<usize>);

impl Loads {
    fn get(&self, member: MemberIndex) -> usize {
        self.0.get(member).copied().unwrap_or(0)
    }

    fn set(&mut self, member: MemberIndex, load: usize) {
        if let Some(slot) = self.0.get_mut(member) {
            *slot = load;
        }
    }
}

pub(super) fn assign(input: AssignorInput<'_>) -> Vec<PartitionOwnership<'_>> {
    let ids: Vec<&MemberId> = input.members.keys().collect();
    let mut loads = Loads(vec![0; ids.len()]);
    let mut classes = classes(input, &ids, &mut loads);
    // Classes with fewer subscribers have fewer options, so they are assigned first.
    classes.sort_by_key(|class| class.members.len());
    for class in &mut classes {
        class.assign_unowned(&mut loads);
    }
    while classes.iter_mut().fold(false, |moved, class| class.rebalance(&mut loads) | moved) {}

    let mut owners = Vec::new();
    for (index, owned) in classes.into_iter().flat_map(|class| class.owned) {
        let Some(id) = ids.get(index) else { continue };
        let partitions = owned.retained.into_iter().chain(owned.added);
        owners.extend(partitions.map(|(topic, partition)| (*id, topic, partition)));
    }
    owners
}

/// Groups the topics into classes and records which current partitions each member may keep.
fn classes<'a>(
    input: AssignorInput<'a>,
    ids: &[&'a MemberId],
    loads: &mut Loads,
) -> Vec<SubscriptionClass<'a>> {
    let member_indexes: BTreeMap<&MemberId, MemberIndex> = ids.iter().copied().zip(0..).collect();
    let mut by_members: BTreeMap<Vec<MemberIndex>, SubscriptionClass<'_>> = BTreeMap::new();
    for (topic, members) in input.subscribers() {
        let members: Vec<MemberIndex> =
            members.into_iter().filter_map(|id| member_indexes.get(id).copied()).collect();
        let class = by_members.entry(members.clone()).or_default();
        class.members = members;
        for partition in input.partitions(topic) {
            let key = TopicPartition::new(topic.clone(), *partition);
            let prior = input.prior.get(&key).and_then(|id| member_indexes.get(id).copied());
            match prior.filter(|index| class.members.binary_search(index).is_ok()) {
                Some(index) => {
                    class.owned.entry(index).or_default().retained.push((topic, *partition));
                    loads.set(index, loads.get(index) + 1);
                }
                None => class.unowned.push((topic, *partition)),
            }
        }
    }
    by_members.into_values().collect()
}

impl SubscriptionClass<'_> {
    /// Assigns the unowned partitions to the least loaded members.
    fn assign_unowned(&mut self, loads: &mut Loads) {
        let mut by_load = self.by_load(loads);
        for partition in std::mem::take(&mut self.unowned) {
            let Some((load, index)) = by_load.pop_first() else { return };
            self.owned.entry(index).or_default().added.push(partition);
            by_load.insert((load + 1, index));
            loads.set(index, load + 1);
        }
    }

    /// Moves partitions from the most loaded to the least loaded members while their counts differ
    /// by two or more. Returns whether any partition moved.
    fn rebalance(&mut self, loads: &mut Loads) -> bool {
        let mut recipients = self.by_load(loads);
        let mut donors: BTreeSet<(usize, MemberIndex)> = self
            .owned
            .iter()
            .filter(|(_, owned)| !owned.is_empty())
            .map(|(index, _)| (loads.get(*index), *index))
            .collect();
        let mut has_moved = false;
        while let (Some(heaviest), Some(lightest)) =
            (donors.last().copied(), recipients.first().copied())
        {
            if heaviest.0 < lightest.0 + 2 {
                break;
            }
            let Some(partition) = self.owned.get_mut(&heaviest.1).and_then(MemberPartitions::pop)
            else {
                break;
            };
            let owned = self.owned.entry(lightest.1).or_default();
            owned.added.push(partition);
            has_moved = true;

            let donor_after = (heaviest.0 - 1, heaviest.1);
            let recipient_after = (lightest.0 + 1, lightest.1);
            loads.set(donor_after.1, donor_after.0);
            loads.set(recipient_after.1, recipient_after.0);
            recipients.remove(&heaviest);
            recipients.remove(&lightest);
            recipients.extend([donor_after, recipient_after]);
            donors.remove(&heaviest);
            donors.remove(&lightest);
            donors.insert(recipient_after);
            if self.owned.get(&donor_after.1).is_some_and(|owned| !owned.is_empty()) {
                donors.insert(donor_after);
            }
        }
        has_moved
    }

    fn by_load(&self, loads: &Loads) -> BTreeSet<(usize, MemberIndex)> {
        self.members.iter().map(|index| (loads.get(*index), *index)).collect()
    }
}
