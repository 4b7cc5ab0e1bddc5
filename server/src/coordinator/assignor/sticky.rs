//! The sticky assignor, which works in three steps:
//!
//! 1. Members keep their current partitions.
//! 2. Unowned partitions go to the least loaded members.
//! 3. Partitions move away from the most loaded members, but only while a move improves the balance.
//!
//! Topics with the same set of subscribers form a *class*, within which any member can own any partition. Usually there
//! is one class. Step 2 then never assigns to a member that must give up a partition later, so step 3 makes the minimum
//! number of moves. With several classes, a move in one class can enable a move in another, so step 3 repeats over all
//! classes until nothing moves. It terminates because each move lowers the sum of the squared partition counts.

use super::{Demand, PartitionOwnership};
use crate::coordinator::name::MemberId;
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// A partition being assigned.
type AssignablePartition<'a> = (&'a TopicName, PartitionId);

/// A member's index in id order.
type MemberIndex = usize;

/// A member's partitions within one class. The most recently assigned partition is the first to move.
#[derive(Default)]
struct MemberPartitions<'a> {
    kept: Vec<AssignablePartition<'a>>,
    given: Vec<AssignablePartition<'a>>,
}

impl<'a> MemberPartitions<'a> {
    fn pop(&mut self) -> Option<AssignablePartition<'a>> {
        self.given.pop().or_else(|| self.kept.pop())
    }

    fn is_empty(&self) -> bool {
        self.kept.is_empty() && self.given.is_empty()
    }
}

/// A set of topics with the same subscribers.
#[derive(Default)]
struct SubscriptionClass<'a> {
    /// The subscribers of these topics.
    members: Vec<MemberIndex>,
    /// The partitions without an owner.
    open: Vec<AssignablePartition<'a>>,
    hands: BTreeMap<MemberIndex, MemberPartitions<'a>>,
}

/// The number of partitions that each member has across all classes.
struct Loads(Vec<usize>);

impl Loads {
    fn of(&self, member: MemberIndex) -> usize {
        self.0.get(member).copied().unwrap_or(0)
    }

    fn set(&mut self, member: MemberIndex, load: usize) {
        if let Some(slot) = self.0.get_mut(member) {
            *slot = load;
        }
    }
}

pub(super) fn share(demand: Demand<'_>) -> Vec<PartitionOwnership<'_>> {
    let ids: Vec<&MemberId> = demand.members.keys().collect();
    let mut loads = Loads(vec![0; ids.len()]);
    let mut classes = classes(demand, &ids, &mut loads);
    // Classes with fewer subscribers have fewer options, so they are assigned first.
    classes.sort_by_key(|class| class.members.len());
    for class in &mut classes {
        class.fill(&mut loads);
    }
    while classes.iter_mut().fold(false, |moved, class| class.even(&mut loads) | moved) {}

    let mut shares = Vec::new();
    for (place, hand) in classes.into_iter().flat_map(|class| class.hands) {
        let Some(id) = ids.get(place) else { continue };
        let pieces = hand.kept.into_iter().chain(hand.given);
        shares.extend(pieces.map(|(topic, partition)| (*id, topic, partition)));
    }
    shares
}

/// Groups the topics into classes and records which current partitions each member may keep.
fn classes<'a>(
    demand: Demand<'a>,
    ids: &[&'a MemberId],
    loads: &mut Loads,
) -> Vec<SubscriptionClass<'a>> {
    let places: BTreeMap<&MemberId, MemberIndex> = ids.iter().copied().zip(0..).collect();
    let mut by_members: BTreeMap<Vec<MemberIndex>, SubscriptionClass<'_>> = BTreeMap::new();
    for (topic, members) in demand.subscribers() {
        let members: Vec<MemberIndex> =
            members.into_iter().filter_map(|id| places.get(id).copied()).collect();
        let class = by_members.entry(members.clone()).or_default();
        class.members = members;
        for partition in demand.partitions(topic) {
            let key = TopicPartition::new(topic.clone(), *partition);
            let prior = demand.prior.get(&key).and_then(|id| places.get(id).copied());
            match prior.filter(|place| class.members.binary_search(place).is_ok()) {
                Some(place) => {
                    class.hands.entry(place).or_default().kept.push((topic, *partition));
                    loads.set(place, loads.of(place) + 1);
                }
                None => class.open.push((topic, *partition)),
            }
        }
    }
    by_members.into_values().collect()
}

impl SubscriptionClass<'_> {
    /// Assigns the unowned partitions to the least loaded members.
    fn fill(&mut self, loads: &mut Loads) {
        let mut by_load = self.by_load(loads);
        for piece in std::mem::take(&mut self.open) {
            let Some((load, place)) = by_load.pop_first() else { return };
            self.hands.entry(place).or_default().given.push(piece);
            by_load.insert((load + 1, place));
            loads.set(place, load + 1);
        }
    }

    /// Moves partitions from the most loaded to the least loaded members while their counts differ by two or more.
    /// Returns whether any partition moved.
    fn even(&mut self, loads: &mut Loads) -> bool {
        let mut takers = self.by_load(loads);
        let mut givers: BTreeSet<(usize, MemberIndex)> = self
            .hands
            .iter()
            .filter(|(_, hand)| !hand.is_empty())
            .map(|(place, _)| (loads.of(*place), *place))
            .collect();
        let mut has_moved = false;
        while let (Some(most), Some(least)) = (givers.last().copied(), takers.first().copied()) {
            if most.0 < least.0 + 2 {
                break;
            }
            let Some(piece) = self.hands.get_mut(&most.1).and_then(MemberPartitions::pop) else {
                break;
            };
            let hand = self.hands.entry(least.1).or_default();
            hand.given.push(piece);
            has_moved = true;

            let (less, more) = ((most.0 - 1, most.1), (least.0 + 1, least.1));
            loads.set(less.1, less.0);
            loads.set(more.1, more.0);
            takers.remove(&most);
            takers.remove(&least);
            takers.extend([less, more]);
            givers.remove(&most);
            givers.remove(&least);
            givers.insert(more);
            if self.hands.get(&less.1).is_some_and(|hand| !hand.is_empty()) {
                givers.insert(less);
            }
        }
        has_moved
    }

    fn by_load(&self, loads: &Loads) -> BTreeSet<(usize, MemberIndex)> {
        self.members.iter().map(|place| (loads.of(*place), *place)).collect()
    }
}
