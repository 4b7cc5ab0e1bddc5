//! Tests of the invariants shared by all assignors, and of each assignor's specific behavior.

use super::*;
use crate::coordinator::fixtures::{member, partitions, topic, tp};
use proptest::prelude::*;

/// An owned version of `AssignorInput`.
#[derive(Debug, Clone, Default)]
struct OwnedInput {
    members: BTreeMap<MemberId, BTreeSet<TopicName>>,
    topics: BTreeMap<TopicName, Vec<PartitionId>>,
    prior: BTreeMap<TopicPartition, MemberId>,
}

impl OwnedInput {
    fn new(members: &[(&str, &[&str])], topics: &[(&str, u32)]) -> Self {
        let subscription = |names: &[&str]| names.iter().map(|name| topic(name)).collect();
        let numbers = |count| (0..count).map(PartitionId).collect();
        Self {
            members: members.iter().map(|(id, names)| (member(id), subscription(names))).collect(),
            topics: topics.iter().map(|(name, count)| (topic(name), numbers(*count))).collect(),
            prior: BTreeMap::new(),
        }
    }

    fn assign(&self, assignor: Assignor) -> Assignment {
        let Self { members, topics, prior } = self;
        assign(assignor, AssignorInput { members, topics, prior })
    }

    /// Returns a copy that uses `assignment` as the previous assignment.
    fn with_prior(&self, assignment: &Assignment) -> Self {
        let owners = assignment
            .iter()
            .flat_map(|(id, set)| set.iter().map(move |partition| (partition.clone(), id.clone())));
        Self { prior: owners.collect(), ..self.clone() }
    }

    /// Returns the number of partitions that stay with their previous owner.
    fn retained_count(&self, assignment: &Assignment) -> usize {
        let is_kept = |(partition, id): (&TopicPartition, &MemberId)| {
            assignment.get(id).is_some_and(|set| set.contains(partition))
        };
        self.prior.iter().filter(|row| is_kept(*row)).count()
    }
}

/// Formats an assignment as `a: t-0 t-1, b: t-2`.
fn format_assignment(assignment: &Assignment) -> String {
    let row = |(id, set): (&MemberId, &Partitions)| {
        let set: Vec<_> = set.iter().map(ToString::to_string).collect();
        format!("{id}: {}", set.join(" "))
    };
    assignment.iter().map(row).collect::<Vec<_>>().join(", ")
}

#[test]
fn range_splits_equal_sized_topics_identically() {
    let input = OwnedInput::new(&[("a", &["t", "u"]), ("b", &["t", "u"])], &[("t", 3), ("u", 3)]);
    assert_eq!(format_assignment(&input.assign(Assignor::Range)), "a: t-0 t-1 u-0 u-1, b: t-2 u-2");
}

#[test]
fn round_robin_alternates_members_across_topics() {
    let input = OwnedInput::new(&[("a", &["t", "u"]), ("b", &["t", "u"])], &[("t", 3), ("u", 3)]);
    assert_eq!(
        format_assignment(&input.assign(Assignor::RoundRobin)),
        "a: t-0 t-2 u-1, b: t-1 u-0 u-2"
    );
}

#[test]
fn round_robin_skips_members_not_subscribed_to_a_topic() {
    // The example of Kafka's RoundRobinAssignor.
    let input = OwnedInput::new(
        &[("c0", &["t0"]), ("c1", &["t0", "t1"]), ("c2", &["t0", "t1", "t2"])],
        &[("t0", 1), ("t1", 2), ("t2", 3)],
    );
    let expected = "c0: t0-0, c1: t1-0, c2: t1-1 t2-0 t2-1 t2-2";
    assert_eq!(format_assignment(&input.assign(Assignor::RoundRobin)), expected);
}

#[test]
fn sticky_is_more_balanced_when_subscriptions_differ() {
    let input = OwnedInput::new(
        &[("c0", &["t0"]), ("c1", &["t0", "t1"]), ("c2", &["t0", "t1", "t2"])],
        &[("t0", 1), ("t1", 2), ("t2", 3)],
    );
    let expected = "c0: t0-0, c1: t1-0 t1-1, c2: t2-0 t2-1 t2-2";
    assert_eq!(format_assignment(&input.assign(Assignor::Sticky)), expected);
}

#[test]
fn sticky_moves_only_the_partitions_a_joining_member_receives() {
    let two = OwnedInput::new(&[("a", &["t"]), ("b", &["t"])], &[("t", 6)]);
    let before = two.assign(Assignor::Sticky);
    let three = OwnedInput::new(&[("a", &["t"]), ("b", &["t"]), ("c", &["t"])], &[("t", 6)])
        .with_prior(&before);
    let after = three.assign(Assignor::Sticky);
    assert_eq!(three.retained_count(&after), 4);
    assert!(after.values().all(|set| set.len() == 2), "{}", format_assignment(&after));
}

#[test]
fn sticky_moves_only_the_partitions_of_a_leaving_member() {
    let three = OwnedInput::new(&[("a", &["t"]), ("b", &["t"]), ("c", &["t"])], &[("t", 6)]);
    let before = three.assign(Assignor::Sticky);
    let two = OwnedInput::new(&[("a", &["t"]), ("c", &["t"])], &[("t", 6)]).with_prior(&before);
    let after = two.assign(Assignor::Sticky);
    assert_eq!(two.retained_count(&after), 4);
    assert!(after.values().all(|set| set.len() == 3), "{}", format_assignment(&after));
}

#[test]
fn sticky_assigns_new_partitions_to_the_least_loaded_member() {
    let mut input = OwnedInput::new(&[("a", &["t"]), ("b", &["t"])], &[("t", 4)]);
    input.prior =
        partitions("t", 0..2).into_iter().map(|partition| (partition, member("a"))).collect();
    assert_eq!(format_assignment(&input.assign(Assignor::Sticky)), "a: t-0 t-1, b: t-2 t-3");
}

#[test]
fn a_member_loses_partitions_of_topics_it_unsubscribed_from() {
    let mut input = OwnedInput::new(&[("a", &["u"]), ("b", &["t"])], &[("t", 1), ("u", 1)]);
    input.prior = BTreeMap::from([(tp("t", 0), member("a")), (tp("u", 0), member("gone"))]);
    assert_eq!(format_assignment(&input.assign(Assignor::Sticky)), "a: u-0, b: t-0");
}

#[test]
fn excess_members_get_no_partitions() {
    for assignor in Assignor::ALL {
        let input = OwnedInput::new(&[("a", &["t"]), ("b", &["t"]), ("c", &["t"])], &[("t", 2)]);
        assert_eq!(
            format_assignment(&input.assign(*assignor)),
            "a: t-0, b: t-1, c: ",
            "{assignor}"
        );
    }
}

#[test]
fn the_assignor_with_the_most_votes_is_elected() {
    use Assignor::{Range, RoundRobin, Sticky};
    let rows: &[(&[Assignor], Assignor)] = &[
        (&[], Sticky),
        (&[Range], Range),
        (&[Range, RoundRobin, Range], Range),
        (&[RoundRobin, Range], RoundRobin),
        (&[Range, Sticky], Sticky),
    ];
    for (votes, expected) in rows {
        assert_eq!(elect_assignor(votes.iter().copied()), *expected, "{votes:?}");
    }
}

#[test]
fn an_assignor_is_found_by_its_name() {
    for assignor in Assignor::ALL {
        assert_eq!(assignor.name().parse::<Assignor>().unwrap(), *assignor);
    }
    let error = "cyclic".parse::<Assignor>().unwrap_err();
    assert_eq!(error.message, "no assignor \"cyclic\"; there are sticky, roundrobin, range");
}

/// Uses the maximum group size, at which superlinear running time would be noticeable.
#[test]
fn a_thousand_members_and_ten_thousand_partitions_are_assigned() {
    let ids: Vec<String> = (0..1000).map(|number| format!("m{number:04}")).collect();
    let names: Vec<String> = (0..10).map(|number| format!("t{number}")).collect();
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    let members: Vec<(&str, &[&str])> = ids.iter().map(|id| (id.as_str(), &*all)).collect();
    let topics: Vec<(&str, u32)> = all.iter().map(|name| (*name, 1000)).collect();
    let input = OwnedInput::new(&members, &topics);
    for assignor in Assignor::ALL {
        assert!(input.assign(*assignor).values().all(|set| set.len() == 10), "{assignor}");
    }
    // When one member leaves, only its ten partitions move.
    let mut input = input.with_prior(&input.assign(Assignor::Sticky));
    input.members.pop_first();
    assert_eq!(input.retained_count(&input.assign(Assignor::Sticky)), 9990);

    // Each member subscribes to two adjacent topics of a ring, which creates ten interdependent
    // classes.
    for (index, subscription) in input.members.values_mut().enumerate() {
        *subscription =
            [index % 10, (index + 1) % 10].iter().map(|position| topic(all[*position])).collect();
    }
    let ring = input.assign(Assignor::Sticky);
    assert_eq!(ring.values().map(Partitions::len).sum::<usize>(), 10_000);
    assert_eq!(input.movable_partition(&ring), None);
}

const NAMES: &[&str] = &["t", "u", "v", "w"];

fn arbitrary_input() -> impl Strategy<Value = OwnedInput> {
    let subscriptions =
        prop::collection::vec(prop::collection::vec(any::<bool>(), NAMES.len()), 1..8);
    let counts = prop::collection::vec(0..9_u32, NAMES.len());
    // A previous owner may have left the group: members 8 and 9 never exist.
    let prior = prop::collection::vec((0..NAMES.len(), 0..9_u32, 0..10_usize), 0..30);
    (subscriptions, counts, prior, any::<bool>()).prop_map(|(members, counts, prior, is_equal)| {
        let subscription = |flags: &Vec<bool>| {
            let chosen = NAMES.iter().zip(flags).filter(|(_, flag)| is_equal || **flag);
            chosen.map(|(name, _)| topic(name)).collect()
        };
        let members = members
            .iter()
            .zip(0..)
            .map(|(flags, id)| (member(&format!("m{id}")), subscription(flags)));
        let topics = NAMES.iter().zip(counts).filter(|(_, count)| *count > 0);
        let numbers = |count| (0..count).map(PartitionId).collect();
        OwnedInput {
            members: members.collect(),
            topics: topics.map(|(name, count)| (topic(name), numbers(count))).collect(),
            prior: prior
                .into_iter()
                .map(|(name, number, id)| (tp(NAMES[name], number), member(&format!("m{id}"))))
                .collect(),
        }
    })
}

impl OwnedInput {
    fn has_equal_subscriptions(&self) -> bool {
        self.members.values().all(|topics| Some(topics) == self.members.values().next())
    }

    /// Returns the partitions of all subscribed topics.
    fn subscribed_partitions(&self) -> Partitions {
        let subscribed: BTreeSet<_> = self.members.values().flatten().collect();
        let partitions_of = |(name, numbers): (&TopicName, &Vec<PartitionId>)| {
            let name = name.clone();
            numbers.clone().into_iter().map(move |number| TopicPartition::new(name.clone(), number))
        };
        self.topics
            .iter()
            .filter(|(name, _)| subscribed.contains(name))
            .flat_map(partitions_of)
            .collect()
    }
}

impl OwnedInput {
    /// Returns a partition that would improve the balance if it moved to another subscriber.
    fn movable_partition<'a>(&self, assignment: &'a Assignment) -> Option<&'a TopicPartition> {
        let mut min_load: BTreeMap<&TopicName, usize> = BTreeMap::new();
        for (id, subscription) in &self.members {
            for name in subscription {
                let count = min_load.entry(name).or_insert(usize::MAX);
                *count = assignment[id].len().min(*count);
            }
        }
        let mut assigned =
            assignment.values().flat_map(|set| set.iter().map(move |it| (it, set.len())));
        assigned
            .find(|(partition, count)| *count > min_load[&partition.topic] + 1)
            .map(|found| found.0)
    }
}

fn differ_by_one_at_most(counts: impl Iterator<Item = usize> + Clone) -> bool {
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0) <= 1
}

proptest! {
    #[test]
    fn every_subscribed_partition_is_assigned_to_exactly_one_subscriber(input in arbitrary_input()) {
        for assignor in Assignor::ALL {
            let assignment = input.assign(*assignor);
            prop_assert!(assignment.keys().eq(input.members.keys()));
            let total: usize = assignment.values().map(Partitions::len).sum();
            let distinct: Partitions = assignment.values().flatten().cloned().collect();
            prop_assert_eq!(total, distinct.len(), "{}: {}", assignor, format_assignment(&assignment));
            prop_assert_eq!(distinct, input.subscribed_partitions(), "{}", assignor);
            for (id, set) in &assignment {
                prop_assert!(set.iter().all(|it| input.members[id].contains(&it.topic)));
            }
        }
    }

    #[test]
    fn members_with_equal_subscriptions_get_balanced_assignments(input in arbitrary_input()) {
        prop_assume!(input.has_equal_subscriptions());
        for assignor in [Assignor::Sticky, Assignor::RoundRobin] {
            let assignment = input.assign(assignor);
            let counts = assignment.values().map(Partitions::len);
            prop_assert!(differ_by_one_at_most(counts), "{}: {}", assignor, format_assignment(&assignment));
        }
    }

    #[test]
    fn range_is_even_topic_by_topic_and_contiguous(input in arbitrary_input()) {
        let assignment = input.assign(Assignor::Range);
        for name in input.topics.keys() {
            let subscribers = input.members.iter().filter(|(_, topics)| topics.contains(name));
            let shares: Vec<Vec<u32>> = subscribers
                .map(|(id, _)| assignment[id].iter().filter(|it| it.topic == *name))
                .map(|share| share.map(|it| it.partition.0).collect())
                .collect();
            prop_assert!(differ_by_one_at_most(shares.iter().map(Vec::len)));
            let in_order: Vec<u32> = shares.concat();
            prop_assert!(in_order.is_sorted());
        }
    }

    #[test]
    fn no_single_move_improves_the_balance_of_a_sticky_assignment(input in arbitrary_input()) {
        let assignment = input.assign(Assignor::Sticky);
        prop_assert_eq!(input.movable_partition(&assignment), None, "{}", format_assignment(&assignment));
    }

    #[test]
    fn sticky_retains_as_many_partitions_as_balance_allows(input in arbitrary_input()) {
        prop_assume!(input.has_equal_subscriptions());
        let subscribed = input.subscribed_partitions();
        let mut prior_counts: Vec<usize> = input
            .members
            .keys()
            .map(|id| input.prior.iter().filter(|(it, owner)| *owner == id && subscribed.contains(it)).count())
            .collect();
        prior_counts.sort_unstable_by(|a, b| b.cmp(a));
        let base = subscribed.len() / prior_counts.len();
        let remainder = subscribed.len() % prior_counts.len();
        let expected: usize = prior_counts
            .iter()
            .enumerate()
            .map(|(index, prior_counts)| (*prior_counts).min(base + usize::from(index < remainder)))
            .sum();
        let assignment = input.assign(Assignor::Sticky);
        prop_assert_eq!(input.retained_count(&assignment), expected, "{}", format_assignment(&assignment));
    }

    #[test]
    fn reassigning_from_the_previous_result_changes_nothing(input in arbitrary_input()) {
        for assignor in Assignor::ALL {
            let assignment = input.assign(*assignor);
            prop_assert_eq!(input.with_prior(&assignment).assign(*assignor), assignment);
        }
    }
}
