//! Which groups read a topic, and which of its records they still need.
//!
//! A group *holds* a partition from its committed offset on, so that default retention waits for
//! it:
//!
//! | the group | holds the partition |
//! |---|---|
//! | has members that subscribe to the topic | yes |
//! | has only other members | if it has committed there within the period |
//! | has no members | if it has committed there, or its last member has left, within the period |
//!
//! Without a committed offset, the group holds the whole partition while it is assigned to a member
//! that starts at the first record.

use super::group::Group;
use super::groups::Groups;
use super::member::MemberSpec;
use super::name::GroupName;
use super::offsets::Committed;
use super::subscription::{Resolver, Subscription};
use super::target::Topics;
use protocol::{TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The position of a group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHold {
    pub offset: u64,
    pub group: GroupName,
    /// The last time at which the group used the partition, or `None` if it does now.
    pub idle_since_ms: Option<i64>,
}

impl GroupHold {
    /// Returns whether this hold keeps more than `other`, or the same records for longer.
    pub fn precedes(&self, other: &Self) -> bool {
        let rank = |it: &Self| (it.offset, Reverse(it.idle_since_ms.unwrap_or(i64::MAX)));
        rank(self) < rank(other)
    }
}

/// The lowest hold in each partition.
pub type Holds = BTreeMap<TopicPartition, GroupHold>;

/// Some partitions, each with the id of its topic and the start of its period.
pub type HoldQuery = BTreeMap<TopicPartition, (Uuid, i64)>;

/// Returns the holds in `partitions`.
pub fn holds(
    groups: &Groups,
    topics: &Topics,
    partitions: &HoldQuery,
    starts_at_earliest: impl Fn(&MemberSpec) -> bool,
) -> Holds {
    let mut holds = Holds::new();
    for (name, group, offsets) in groups.iter() {
        let mut hold = |at: &TopicPartition, offset: u64, idle_since_ms: Option<i64>| {
            let hold = GroupHold { offset, group: name.clone(), idle_since_ms };
            if holds.get(at).is_none_or(|lowest| hold.precedes(lowest)) {
                holds.insert(at.clone(), hold);
            }
        };
        let rows = offsets.iter().filter_map(|(at, stored)| {
            let (id, period_start_ms) = partitions.get(at)?;
            (*id == stored.topic_id).then_some((at, stored, *period_start_ms))
        });
        let mut rows = rows.peekable();
        if rows.peek().is_some() {
            let classic = groups.classic(name).ok();
            let has_members =
                group.members().len() > 0 || classic.is_some_and(|it| !it.members.is_empty());
            let left_at_ms = group.emptied_at_ms().max(classic.and_then(|it| it.emptied_at_ms));
            let in_use = topics_in_use(groups, name, topics);
            for (at, stored, period_start_ms) in rows {
                let committed_ms = stored.committed_at_ms;
                let idle_since_ms = match &in_use {
                    Some(in_use) if in_use.contains(at.topic.as_str()) => None,
                    Some(_) => Some(committed_ms),
                    None if has_members => None,
                    None => left_at_ms.max(Some(committed_ms)),
                };
                if idle_since_ms.is_none_or(|since_ms| since_ms >= period_start_ms) {
                    hold(at, stored.offset.get(), idle_since_ms);
                }
            }
        }
        for (_, member) in group.members().filter(|(_, it)| starts_at_earliest(it.spec())) {
            let assigned = member.target().iter().filter_map(|at| partitions.get_key_value(at));
            for (at, (id, _)) in assigned {
                if offsets.get(at).is_none_or(|stored| stored.topic_id != *id) {
                    hold(at, 0, None);
                }
            }
        }
    }
    holds
}

/// Returns the offsets that expire if nobody uses them, under a retention that reaches those last
/// used at `used_by_ms`. It errs towards expiry, because it ignores when the last subscriber of a
/// topic left a group that still has members.
pub fn expiring<'a>(
    groups: &'a Groups,
    topics: &Topics,
    used_by_ms: i64,
) -> Vec<(&'a GroupName, &'a TopicPartition, &'a Committed)> {
    let mut rows = Vec::new();
    for (name, _, offsets) in groups.iter() {
        let is_abandoned = groups.idle_since_ms(name).is_some_and(|since| since <= used_by_ms);
        let in_use = topics_in_use(groups, name, topics);
        for (at, stored) in offsets.iter() {
            let is_unused = in_use.as_ref().is_some_and(|it| !it.contains(at.topic.as_str()));
            if is_abandoned || (is_unused && stored.committed_at_ms <= used_by_ms) {
                rows.push((name, at, stored));
            }
        }
    }
    rows
}

/// Returns the groups that have committed in a topic or subscribe to it.
pub fn readers_of(groups: &Groups, topics: &Topics, topic: &TopicName, id: Uuid) -> Vec<GroupName> {
    let readers = groups.iter().filter(|(name, _, offsets)| {
        offsets.iter().any(|(at, stored)| at.topic == *topic && stored.topic_id == id)
            || topics_in_use(groups, name, topics)
                .is_some_and(|in_use| in_use.contains(topic.as_str()))
    });
    readers.map(|(name, ..)| name.clone()).collect()
}

/// Returns the topics that some member subscribes to, claims or owns. Returns `None` for a group
/// without members, or whose members are not consumers.
pub(super) fn topics_in_use(
    groups: &Groups,
    name: &GroupName,
    topics: &Topics,
) -> Option<BTreeSet<String>> {
    match groups.classic(name) {
        Ok(classic) if !classic.members.is_empty() => classic.topics_in_use(),
        Ok(_) | Err(_) => subscribed_topics(groups.group(name).ok()?, topics),
    }
}

fn subscribed_topics(group: &Group, topics: &Topics) -> Option<BTreeSet<String>> {
    let mut resolver = Resolver::new(&topics.shapes);
    let mut in_use = BTreeSet::new();
    for (_, member) in group.members() {
        let subscription = &member.spec().subscription;
        in_use.extend(resolver.resolve(subscription));
        in_use.extend(member.owned().iter().map(|partition| partition.topic.clone()));
        if let Subscription::Manual(claims) = subscription {
            in_use.extend(claims.iter().map(|partition| partition.topic.clone()));
        }
    }
    (group.members().len() > 0).then(|| in_use.iter().map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{commit_at, group, join, member, spec, topics, tp};
    use crate::coordinator::{Command, planner};

    const PERIOD_START_MS: i64 = 100;

    fn catalog() -> Topics {
        topics(1, &[("t", 1), ("u", 1)])
    }

    fn after(commands: Vec<Command>) -> Groups {
        let mut groups = Groups::default();
        for command in commands {
            groups.apply(command).unwrap();
        }
        groups
    }

    fn held(groups: &Groups, starts_at_earliest: bool) -> Option<(u64, String)> {
        let partitions = [(tp("t", 0), (Uuid::nil(), PERIOD_START_MS))].into();
        let all = holds(groups, &catalog(), &partitions, |_| starts_at_earliest);
        all.into_values().next().map(|hold| (hold.offset, hold.group.to_string()))
    }

    #[test]
    fn only_a_group_that_was_active_in_the_period_holds_a_partition() {
        let commit = |at_ms| commit_at("g", "t", 5, at_ms);
        let reader = |topic| join("g", spec("m", &[topic]));
        let leave = |at_ms| Command::Leave { group: group("g"), member: member("m"), at_ms };
        for (commands, holds) in [
            (vec![commit(99)], false),
            (vec![commit(100)], true),
            (vec![commit(0), reader("t")], true),
            (vec![commit(0), reader("u")], false),
            (vec![commit(100), reader("u")], true),
            (vec![commit(0), reader("t"), leave(99)], false),
            (vec![commit(0), reader("t"), leave(100)], true),
            (vec![commit(0), commit_at("g", "u", 1, 100)], false),
        ] {
            let expected = holds.then(|| (5, "g".to_owned()));
            assert_eq!(held(&after(commands.clone()), false), expected, "{commands:?}");
        }
    }

    #[test]
    fn only_offsets_that_nobody_has_used_since_are_expiring() {
        let commit = |at_ms| commit_at("g", "t", 5, at_ms);
        let reader = |topic| join("g", spec("m", &[topic]));
        let leave = |at_ms| Command::Leave { group: group("g"), member: member("m"), at_ms };
        for (commands, expected) in [
            (vec![commit(100)], 1),
            (vec![commit(101)], 0),
            (vec![commit(0), reader("t")], 0),
            (vec![commit(100), reader("u")], 1),
            (vec![commit(101), reader("u")], 0),
            (vec![commit(0), reader("t"), leave(100)], 1),
            (vec![commit(0), reader("t"), leave(101)], 0),
            (vec![commit(0), commit_at("g", "u", 1, 101)], 0),
        ] {
            let groups = after(commands.clone());
            assert_eq!(expiring(&groups, &catalog(), 100).len(), expected, "{commands:?}");
        }
    }

    #[test]
    fn the_slowest_active_group_holds_a_partition() {
        let commits = [("a", 7, 100), ("b", 3, 100), ("c", 5, 100), ("abandoned", 1, 0)];
        let commits = commits.map(|(name, offset, at_ms)| commit_at(name, "t", offset, at_ms));
        assert_eq!(held(&after(commits.into()), false), Some((3, "b".to_owned())));
    }

    #[test]
    fn a_member_without_an_offset_holds_the_log_only_if_it_starts_at_the_first_record() {
        let mut groups = after(vec![join("g", spec("m", &["t"]))]);
        let target = planner::due(groups.group(&group("g")).unwrap(), &catalog()).unwrap();
        groups.apply(Command::Assign { group: group("g"), target }).unwrap();
        assert_eq!(held(&groups, true), Some((0, "g".to_owned())));
        assert_eq!(held(&groups, false), None);
    }

    #[test]
    fn a_group_reads_the_topics_in_which_it_has_offsets_or_members() {
        let groups = after(vec![
            commit_at("stopped", "t", 1, 0),
            commit_at("other", "u", 1, 0),
            join("running", spec("m", &["t"])),
        ]);
        let readers = |id| readers_of(&groups, &catalog(), &tp("t", 0).topic, id);
        assert_eq!(readers(Uuid::nil()), [group("running"), group("stopped")]);
        assert_eq!(readers(Uuid::max()), [group("running")]);
    }
}
