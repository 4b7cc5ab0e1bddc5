//! Expiry of committed offsets and of unused groups. By default, offsets are kept until their group
//! or topic is deleted. With a retention time, they expire as Kafka's `offsets.retention.minutes`
//! defines it.
//!
//! | item | time of removal |
//! |---|---|
//! | a group without members and offsets | after `VACANT_MAX`, or the retention time if that is shorter |
//! | the start of a partition that was not added after all | after `VACANT_MAX` |
//! | the groups that have been idle the longest | when the coordinator is nearly full, after `EVICTION_IDLE_MIN` |
//! | a group without members | the retention time after its last member left and its last commit |
//! | an offset of a group with members | the retention time after its commit and after its topic's last subscriber left |
//!
//! Only the leader tracks how long a topic has had no subscriber. A new leader restarts that
//! period, so an offset may be kept longer than the retention time, but never shorter.

use super::clock::Moment;
use super::command::Command;
use super::groups::Groups;
use super::name::GroupName;
use super::offsets::Offsets;
use super::partitions::Partitions;
use super::readers::topics_in_use;
use super::sessions::Due;
use super::target::Topics;
use crate::maps::CollectMap;
use crate::removal::RunningTime;
use protocol::TopicName;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a group without members and offsets stays visible, as with Kafka's default check
/// interval.
const VACANT_MAX: Duration = Duration::from_mins(10);
/// The running time for which a group must have been idle before a nearly full coordinator evicts
/// it.
const EVICTION_IDLE_MIN: Duration = Duration::from_hours(7 * 24);
/// The longest time between two checks.
const CHECK_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// The leader's unreplicated state for expiring offsets.
#[derive(Debug, Default)]
pub(super) struct Retention {
    last_check: Option<Instant>,
    /// The topics with committed offsets that no member subscribes to, and since when.
    unsubscribed: BTreeMap<GroupName, BTreeMap<TopicName, Instant>>,
}

impl Retention {
    /// Checks for expired groups and offsets if it is time to, and returns the commands that remove
    /// them.
    pub(super) fn due(
        &mut self,
        groups: &Groups,
        topics: &Topics,
        Moment { now, ms }: Moment,
        retention: Option<Duration>,
        running_time: &RunningTime,
    ) -> Due {
        let mut due = Due { commands: Vec::new(), next: None };
        if groups.iter().len() == 0 {
            self.unsubscribed.clear();
            return due;
        }
        let interval = retention.map_or(CHECK_INTERVAL_MAX, |it| (it / 4).min(CHECK_INTERVAL_MAX));
        if let Some(next) = self.last_check.map(|last| last + interval).filter(|next| now < *next) {
            due.schedule_check(next);
            return due;
        }
        self.last_check = Some(now);
        due.schedule_check(now + interval);

        let retention_ms = retention.map_or(i64::MAX, milliseconds);
        due.commands = groups.abandoned(ms, retention_ms);
        if due.commands.is_empty() {
            due.commands =
                groups.evictions(running_time.before(milliseconds(EVICTION_IDLE_MIN), ms));
        }
        due.commands.extend(unused_starts(groups, topics, ms));
        let early_removal_ms = milliseconds(VACANT_MAX)..retention_ms;
        for (idle_since_ms, group) in groups.vacant() {
            if early_removal_ms.contains(&ms.saturating_sub(idle_since_ms)) {
                due.commands.push(Command::Abandon { group: group.clone(), idle_since_ms });
            }
        }

        let Some(retention) = retention else {
            self.unsubscribed.clear();
            return due;
        };
        self.track_unsubscribed(groups, topics, now);
        let committed_by_ms = ms.saturating_sub(retention_ms);
        for (name, unsubscribed) in &self.unsubscribed {
            let offsets = groups.offsets(name).into_iter().flat_map(Offsets::iter);
            let expired = offsets.filter(|(partition, stored)| {
                let is_old = |since: &Instant| now.duration_since(*since) >= retention;
                stored.committed_at_ms <= committed_by_ms
                    && unsubscribed.get(&partition.topic).is_some_and(is_old)
            });
            let partitions: Partitions = expired.map(|(partition, _)| partition.clone()).collect();
            if !partitions.is_empty() {
                let group = name.clone();
                due.commands.push(Command::ExpireOffsets { group, partitions, committed_by_ms });
            }
        }
        due
    }

    fn track_unsubscribed(&mut self, groups: &Groups, topics: &Topics, now: Instant) {
        let mut previous = std::mem::take(&mut self.unsubscribed);
        for (name, _, offsets) in groups.iter().filter(|(.., offsets)| !offsets.is_empty()) {
            let Some(in_use) = topics_in_use(groups, name, topics) else { continue };
            let previous = previous.remove(name).unwrap_or_default();
            let unused = offsets.iter().map(|(partition, _)| &partition.topic);
            let unused = unused.filter(|topic| !in_use.contains(topic.as_str()));
            let since = |topic: &TopicName| (topic.clone(), *previous.get(topic).unwrap_or(&now));
            self.unsubscribed.insert(name.clone(), unused.map(since).collect_map());
        }
    }
}

/// Returns the commands that remove old offsets of partitions that their topic does not have.
fn unused_starts(groups: &Groups, topics: &Topics, now_ms: i64) -> impl Iterator<Item = Command> {
    let committed_by_ms = now_ms.saturating_sub(milliseconds(VACANT_MAX));
    groups.iter().filter_map(move |(name, _, offsets)| {
        let unused = offsets.iter().filter(|(partition, stored)| {
            stored.committed_at_ms <= committed_by_ms
                && stored.metadata_revision <= topics.revision
                && topics.shapes.get(&partition.topic).is_some_and(|shape| {
                    shape.id == stored.topic_id && partition.partition.0 >= shape.partitions
                })
        });
        let partitions: Partitions = unused.map(|(partition, _)| partition.clone()).collect();
        let expire = |partitions| Command::ExpireOffsets {
            group: name.clone(),
            partitions,
            committed_by_ms,
        };
        (!partitions.is_empty()).then(|| expire(partitions))
    })
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{group, join, member, spec, subscribe_to, topics, tp};
    use crate::coordinator::{CommitRule, Committer, OffsetCommit};
    use storage::Offset;

    const DAY: Duration = Duration::from_hours(24);
    const RETENTION: Duration = DAY.saturating_mul(7);

    struct Coordinator {
        groups: Groups,
        retention: Retention,
        start: Instant,
    }

    impl Coordinator {
        /// Returns a coordinator whose group `g` has one member, which subscribes to `t` and `u`.
        fn new() -> Self {
            let mut groups = Groups::default();
            groups.apply(join("g", spec("m", &["t", "u"]))).unwrap();
            Self { groups, retention: Retention::default(), start: Instant::now() }
        }

        fn commit(&mut self, topic: &str, at: Duration) {
            let offset_commit = OffsetCommit {
                partition: tp(topic, 0),
                topic_id: uuid::Uuid::nil(),
                offset: Offset::new(1),
                leader_epoch: None,
                metadata: String::new(),
            };
            let commit = Command::Commit {
                group: group("g"),
                by: Committer::Nobody,
                offsets: vec![offset_commit],
                rule: CommitRule::Explicit,
                metadata_revision: 1,
                at_ms: milliseconds(at),
            };
            self.groups.apply(commit).unwrap();
        }

        fn subscribe(&mut self, topics: &[&str]) {
            let group = group("g");
            let member = member("m");
            let subscription = subscribe_to(topics);
            self.groups.apply(Command::Subscribe { group, member, subscription }).unwrap();
        }

        fn due(&mut self, at: Duration, retention: Option<Duration>) -> Vec<Command> {
            let at = Moment { now: self.start + at, ms: milliseconds(at) };
            self.retention
                .due(
                    &self.groups,
                    &topics(1, &[("t", 1), ("u", 1)]),
                    at,
                    retention,
                    &RunningTime::default(),
                )
                .commands
        }

        /// Applies the pending expiry commands and returns the topics that still have offsets.
        fn retained_topics(&mut self, at: Duration) -> Vec<String> {
            for command in self.due(at, Some(RETENTION)) {
                self.groups.apply(command).unwrap();
            }
            let offsets = self.groups.offsets(&group("g")).into_iter().flat_map(Offsets::iter);
            offsets.map(|(at, _)| at.topic.to_string()).collect()
        }
    }

    #[test]
    fn an_offset_expires_the_retention_time_after_its_last_subscriber_left() {
        let mut coordinator = Coordinator::new();
        coordinator.commit("t", Duration::ZERO);
        coordinator.commit("u", Duration::ZERO);
        assert_eq!(coordinator.retained_topics(10 * DAY), ["t", "u"]);
        coordinator.subscribe(&["t"]);
        assert_eq!(coordinator.retained_topics(11 * DAY), ["t", "u"]);
        assert_eq!(coordinator.retained_topics(17 * DAY), ["t", "u"]);
        assert_eq!(coordinator.retained_topics(19 * DAY), ["t"]);
    }

    #[test]
    fn a_commit_applied_before_a_pending_expiry_is_kept() {
        let mut coordinator = Coordinator::new();
        coordinator.subscribe(&["t"]);
        coordinator.commit("u", Duration::ZERO);
        coordinator.retained_topics(Duration::ZERO);
        let [expire] = <[Command; 1]>::try_from(coordinator.due(7 * DAY, Some(RETENTION))).unwrap();
        coordinator.commit("u", 7 * DAY);
        coordinator.groups.apply(expire).unwrap();
        assert_eq!(coordinator.retained_topics(13 * DAY), ["u"]);
        assert!(coordinator.retained_topics(14 * DAY).is_empty());
    }

    #[test]
    fn an_empty_group_is_removed_early_only_if_it_has_no_offsets() {
        for (has_offsets, lifetime) in [(false, VACANT_MAX), (true, RETENTION)] {
            let mut coordinator = Coordinator::new();
            if has_offsets {
                coordinator.commit("t", Duration::ZERO);
            }
            let leave = Command::Leave { group: group("g"), member: member("m"), at_ms: 0 };
            coordinator.groups.apply(leave).unwrap();
            assert_eq!(
                coordinator.due(lifetime.saturating_sub(CHECK_INTERVAL_MAX), Some(RETENTION)),
                []
            );
            let abandon = Command::Abandon { group: group("g"), idle_since_ms: 0 };
            assert_eq!(coordinator.due(lifetime, Some(RETENTION)), [abandon]);
        }
    }

    #[test]
    fn without_a_retention_time_no_offset_expires() {
        let mut coordinator = Coordinator::new();
        coordinator.commit("u", Duration::ZERO);
        coordinator.subscribe(&["t"]);
        assert_eq!(coordinator.due(DAY, None), []);
        assert_eq!(coordinator.due(400 * DAY, None), []);
        let leave = Command::Leave { group: group("g"), member: member("m"), at_ms: 0 };
        coordinator.groups.apply(leave).unwrap();
        assert_eq!(coordinator.due(800 * DAY, None), []);
    }

    #[test]
    fn the_start_of_a_partition_that_was_never_added_is_removed() {
        let mut coordinator = Coordinator::new();
        coordinator.commit("t", Duration::ZERO);
        let count = |partitions, at| {
            let mut topics = topics(1, &[("t", partitions)]);
            topics.shapes.values_mut().for_each(|shape| shape.id = uuid::Uuid::nil());
            unused_starts(&coordinator.groups, &topics, milliseconds(at)).count()
        };
        assert_eq!([count(1, DAY), count(0, VACANT_MAX / 2), count(0, DAY)], [0, 0, 1]);
    }
}
