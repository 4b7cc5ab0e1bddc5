//! The start offsets of a group that starts at `latest`: the log end offsets at the time of
//! joining. The coordinator's leader stores them immediately, so that a crash before the first
//! commit cannot move them.
//!
//! For a partition without a committed offset whose subscribers all start at `latest`:
//!
//! | condition | start position |
//! |---|---|
//! | the group has never had an assignment | log end |
//! | the partition existed at the group's last assignment | log end |
//! | its topic existed then, but with fewer partitions or a different id | log start |
//! | its topic was not part of that assignment, and an existing member subscribes to it | log start |
//! | its topic was not part of that assignment, and only the joining or resubscribing member does | log end |
//!
//! A partition or topic that is created after the group joined is therefore consumed in full.

use super::group::Group;
use super::member::{Member, MemberSpec};
use super::name::MemberId;
use super::offsets::Offsets;
use super::partitions::Partitions;
use super::subscription::{Resolver, Subscription};
use super::target::{TopicShape, Topics};
use super::visibility::{Catalog, Visibility, remove_hidden};
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::BTreeSet;

/// The partitions for which a group needs a start offset.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Starts {
    /// The partitions that start at the first record.
    pub first: Partitions,
    /// The partitions that start at the current log end.
    pub end: Partitions,
}

/// A member's subscription, resolved to topics and manually claimed partitions.
struct MemberSubscription<'a> {
    topics: BTreeSet<TopicName>,
    claims: Option<&'a Partitions>,
}

impl<'a> MemberSubscription<'a> {
    fn resolve(
        member: &'a Member,
        resolver: &mut Resolver<'a, TopicShape>,
        visibility: &dyn Visibility,
    ) -> Self {
        let subscription = &member.spec().subscription;
        let claims = match subscription {
            Subscription::Manual(claims) => Some(claims),
            Subscription::Topics(_)
            | Subscription::Pattern(_)
            | Subscription::PatternExcept(..)
            | Subscription::TopicsAndPattern(..) => None,
        };
        let mut topics = resolver.resolve(subscription);
        remove_hidden(visibility, member.spec(), &mut topics);
        Self { topics, claims }
    }

    fn contains(&self, partition: &TopicPartition) -> bool {
        self.topics.contains(&partition.topic)
            || self.claims.is_some_and(|claims| claims.contains(partition))
    }

    /// Returns the existing partitions that the subscription covers.
    fn partitions(&self, topics: &Topics) -> Partitions {
        let subscribed = self.topics.iter().filter_map(|name| topics.shapes.get_key_value(name));
        let subscribed = subscribed.flat_map(|(name, shape)| {
            (0..shape.partitions)
                .map(|number| TopicPartition::new(name.clone(), PartitionId(number)))
        });
        let claims =
            self.claims.into_iter().flatten().filter(|claim| topics.contains(claim)).cloned();
        subscribed.chain(claims).collect()
    }
}

/// Returns the partitions that need a start offset, for a `joining_member` that has just joined or
/// resubscribed, or for all members if it is `None`. `starts_at_latest` returns whether a member
/// starts at `latest`.
pub fn due(
    group: &Group,
    offsets: &Offsets,
    topics: &Topics,
    joining_member: Option<&MemberId>,
    starts_at_latest: impl Fn(&MemberSpec) -> bool,
) -> Starts {
    due_within(group, offsets, Catalog::unrestricted(topics), joining_member, starts_at_latest)
}

/// Returns the start offsets that are [`due`] when patterns match only the topics that their
/// members may describe.
pub fn due_within(
    group: &Group,
    offsets: &Offsets,
    Catalog { topics, visibility }: Catalog<'_>,
    joining_member: Option<&MemberId>,
    starts_at_latest: impl Fn(&MemberSpec) -> bool,
) -> Starts {
    let mut resolver = Resolver::new(&topics.shapes);
    let mut pending = Partitions::new();
    for (id, member) in group.members() {
        if joining_member.is_none_or(|joining_member| joining_member == id)
            && starts_at_latest(member.spec())
        {
            pending.extend(
                MemberSubscription::resolve(member, &mut resolver, visibility).partitions(topics),
            );
        }
    }
    pending.retain(|partition| {
        let stored = offsets.get(partition).map(|stored| stored.topic_id);
        stored.is_none() || stored != topics.shapes.get(&partition.topic).map(|shape| shape.id)
    });
    if pending.is_empty() {
        return Starts::default();
    }
    let mut already_subscribed = Partitions::new();
    for (id, member) in group.members() {
        let subscription = MemberSubscription::resolve(member, &mut resolver, visibility);
        if !starts_at_latest(member.spec()) {
            // A subscriber has a different reset policy, so the member that gets the partition
            // decides.
            pending.retain(|partition| !subscription.contains(partition));
        } else if Some(id) != joining_member {
            already_subscribed.extend(
                pending.iter().filter(|partition| subscription.contains(partition)).cloned(),
            );
        }
    }
    let (first, end) = pending.into_iter().partition(|partition| {
        let Some(basis) = group.basis() else { return false };
        let previous = basis.topics.shapes.get(&partition.topic);
        let current = topics.shapes.get(&partition.topic);
        match previous {
            Some(previous) => {
                current.is_some_and(|current| current.id != previous.id)
                    || partition.partition.0 >= previous.partitions
            }
            None => already_subscribed.contains(partition),
        }
    });
    Starts { first, end }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{member, partitions, spec, topics, tp};
    use crate::coordinator::{TopicPattern, planner};

    fn start_offsets(
        group: &Group,
        counts: &[(&str, u32)],
        joining_member: Option<&str>,
    ) -> (Vec<TopicPartition>, Vec<TopicPartition>) {
        let joining_member = joining_member.map(member);
        let starts_at_latest = |spec: &MemberSpec| !spec.settings.contains_key("early");
        let offsets = Offsets::default();
        let starts =
            due(group, &offsets, &topics(9, counts), joining_member.as_ref(), starts_at_latest);
        (starts.first.into_iter().collect(), starts.end.into_iter().collect())
    }

    fn pattern_spec(id: &str) -> MemberSpec {
        let subscription = Subscription::Pattern(TopicPattern::new("t.*").unwrap());
        MemberSpec { subscription, ..spec(id, &[]) }
    }

    /// Returns a group whose only member subscribes to `t.*` and is assigned the single partition
    /// of `t`.
    fn assigned() -> Group {
        let mut group = Group::default();
        group.join(pattern_spec("m"), 0).unwrap();
        let target = planner::due(&group, &topics(1, &[("t", 1)])).unwrap();
        group.assign(target).unwrap();
        group
    }

    #[test]
    fn the_first_member_starts_at_the_log_end() {
        let mut group = Group::default();
        group.join(pattern_spec("m"), 0).unwrap();
        let both: Vec<_> = partitions("t", 0..2).into_iter().collect();
        for joining_member in [Some("m"), None] {
            assert_eq!(
                start_offsets(&group, &[("t", 2)], joining_member),
                (Vec::new(), both.clone())
            );
        }
    }

    #[test]
    fn partitions_created_later_start_at_their_first_record() {
        let group = assigned();
        let (first, end) = start_offsets(&group, &[("t", 3), ("tt", 1)], None);
        assert_eq!(first, [tp("t", 1), tp("t", 2), tp("tt", 0)]);
        assert_eq!(end, [tp("t", 0)]);
        // A recreated `t` has different records.
        let mut recreated = topics(9, &[("t", 1)]);
        recreated.shapes.get_mut(&tp("t", 0).topic).unwrap().id = uuid::Uuid::from_u128(7);
        let starts = due(&group, &Offsets::default(), &recreated, None, |_| true);
        assert_eq!(starts, Starts { first: partitions("t", 0..1), end: Partitions::new() });
    }

    #[test]
    fn a_topic_that_only_a_new_member_subscribes_to_starts_at_the_log_end() {
        let mut group = assigned();
        group.join(spec("n", &["tt", "u"]), 0).unwrap();
        let existing = [("t", 1), ("tt", 1), ("u", 1)];
        let (first, end) = start_offsets(&group, &existing, Some("n"));
        assert_eq!((first, end), (vec![tp("tt", 0)], vec![tp("u", 0)]));
    }

    #[test]
    fn no_log_end_start_is_stored_if_members_have_different_reset_settings() {
        let mut group = assigned();
        let mut early = spec("n", &["t"]);
        early.settings.insert("early".into(), String::new());
        group.join(early, 0).unwrap();
        assert_eq!(
            start_offsets(&group, &[("t", 2), ("tt", 1)], None),
            (vec![tp("tt", 0)], vec![])
        );
    }

    #[test]
    fn manually_assigned_partitions_also_start_at_the_log_end() {
        let mut group = Group::default();
        let subscription = Subscription::Manual([tp("t", 1), tp("gone", 0)].into());
        group.join(MemberSpec { subscription, ..spec("m", &[]) }, 0).unwrap();
        assert_eq!(start_offsets(&group, &[("t", 3)], Some("m")), (vec![], vec![tp("t", 1)]));
    }
}
