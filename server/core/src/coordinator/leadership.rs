//! The unreplicated state of a coordinator's leader: the members' last heartbeats, their
//! deliveries, and the rebalance timers. It is valid for one term. A new leader starts empty, so
//! every member gets a full session timeout and consumption resumes at the committed offsets.
//!
//! | condition of a group | command |
//! |---|---|
//! | its target has been out of date for `rebalance_delay` | `Assign` |
//! | it has offsets of deleted topics | `DropOffsets` |
//!
//! [`Sessions`] handles the timeouts of individual members, and [`retention`](super::retention)
//! expires offsets and groups.

pub use super::clock::Moment;
use super::clock::SessionClock;
use super::deliveries::Deliveries;
use super::planner::Planner;
use super::retention::Retention;
use super::share::ShareGroups;
use super::visibility::Catalog;
use super::{
    Command, Due, Group, GroupName, Groups, MemberId, MemberSpec, Sessions, Target, Topics,
};
use crate::removal::RunningTime;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The maximum number of orphaned offsets in one command.
pub const ORPHANS_MAX: usize = 1000;

/// The unreplicated state of the coordinator's leader during one term.
#[derive(Debug, Default)]
pub struct Leadership {
    term: u64,
    clock: SessionClock,
    sessions: Sessions,
    /// The members with server-side delivery.
    readers: BTreeMap<GroupName, BTreeMap<MemberId, MemberReader>>,
    /// The highest ticket of any reader that was dropped.
    retired_ticket: u64,
    target_trackers: BTreeMap<GroupName, TargetAssignmentTracker>,
    /// The last metadata revision at which no orphaned offsets were found.
    orphan_free_revision: Option<u64>,
    retention: Retention,
    offset_retention: Option<Duration>,
    /// The clock by which idle groups are evicted.
    pub running_time: RunningTime,
    pub share_groups: ShareGroups,
}

/// The leader's state for a member with server-side delivery.
#[derive(Debug)]
pub struct MemberReader {
    /// The join attempt. A different attempt with the same member id is a different member.
    attempt: Uuid,
    /// The member's positions and last delivery.
    pub deliveries: Deliveries,
    /// The time at which the member's received offsets were last committed.
    pub committed: Option<Instant>,
    /// The start of the member's last poll, in milliseconds since the Unix epoch.
    pub polled_at_ms: Option<i64>,
}

/// Tracks whether a group needs a new target assignment.
#[derive(Debug, Default)]
struct TargetAssignmentTracker {
    /// The group revision and metadata revision at which the target was last found to be up to
    /// date.
    up_to_date_at: Option<(u64, u64)>,
    /// The time since which the target has been out of date.
    outdated_since: Option<Instant>,
    planner: Planner,
}

/// Whether and when to install a new target assignment.
enum TargetAssignmentDecision {
    UpToDate,
    WaitUntil(Instant),
    Install(Target),
}

impl Leadership {
    /// Resets the state if `term` is newer than the term that it belongs to.
    pub fn enter_term(&mut self, term: u64) {
        if self.term < term {
            *self = Self { term, ..Self::default() };
        }
    }

    /// Records a heartbeat or other request from a member, which renews its session.
    pub fn renew_session(&mut self, group: &GroupName, member: &MemberId, now: Instant) {
        self.sessions.renew(group, member, self.clock.read(now));
    }

    /// Returns the `Expire` command that must be applied before a request of this member can
    /// succeed.
    pub fn pending_expulsion(&self, group: &GroupName, member: &MemberId) -> Option<Command> {
        self.sessions.pending_expulsion(group, member).cloned()
    }

    /// Returns the clock of the members' sessions.
    pub fn clock(&mut self) -> &mut SessionClock {
        &mut self.clock
    }

    /// Sets how long unused groups and offsets are kept from now on. Zero keeps them forever.
    pub fn set_retention(&mut self, retention: Duration) {
        self.offset_retention = Some(retention).filter(|duration| !duration.is_zero());
    }

    /// Returns the state of a member with server-side delivery, creating it for a new join attempt.
    pub fn reader(&mut self, group: &GroupName, spec: &MemberSpec) -> &mut MemberReader {
        let readers = self.readers.entry(group.clone()).or_default();
        if let Some(replaced) = readers.get(&spec.id).filter(|it| it.attempt != spec.attempt) {
            self.retired_ticket = self.retired_ticket.max(replaced.deliveries.ticket());
            readers.remove(&spec.id);
        }
        readers.entry(spec.id.clone()).or_insert_with(|| MemberReader {
            attempt: spec.attempt,
            deliveries: Deliveries::after(self.term, self.retired_ticket),
            committed: None,
            polled_at_ms: None,
        })
    }

    /// Returns the state of a member with server-side delivery, if it has any in this term.
    pub fn find_reader(&self, group: &GroupName, spec: &MemberSpec) -> Option<&MemberReader> {
        self.readers.get(group)?.get(&spec.id).filter(|reader| reader.attempt == spec.attempt)
    }

    /// Returns the commands to propose and the time of the next check, for a cluster without ACLs.
    pub fn due(
        &mut self,
        groups: &Groups,
        topics: &Topics,
        at: Moment,
        rebalance_delay: Duration,
    ) -> Due {
        self.due_within(groups, Catalog::unrestricted(topics), at, rebalance_delay)
    }

    /// Returns the commands to propose and the time of the next check. Patterns match only topics
    /// that their members may describe.
    pub fn due_within(
        &mut self,
        groups: &Groups,
        catalog: Catalog<'_>,
        at: Moment,
        rebalance_delay: Duration,
    ) -> Due {
        self.prune(groups);
        let mut due = self.sessions.due(groups, self.clock.read(at.now), at.ms);
        due.next = due.next.map(|next| self.clock.wake_at(next, at.now));
        // Most groups of an old cluster have no members, and need no target.
        for (name, group, _) in groups.iter().filter(|(_, group, _)| group.members().len() > 0) {
            let tracker = self.target_trackers.entry(name.clone()).or_default();
            match tracker.decide(group, catalog, at.now, rebalance_delay) {
                TargetAssignmentDecision::UpToDate => {}
                TargetAssignmentDecision::WaitUntil(time) => due.schedule_check(time),
                TargetAssignmentDecision::Install(target) => {
                    due.commands.push(Command::Assign { group: name.clone(), target });
                    // Check again later in case the proposal fails.
                    due.schedule_check(at.now + rebalance_delay);
                }
            }
        }
        self.check_orphans(groups, catalog.topics, at.now, &mut due);
        let expired = self.retention.due(
            groups,
            catalog.topics,
            at,
            self.offset_retention,
            &self.running_time,
        );
        due.commands.extend(expired.commands);
        if let Some(next) = expired.next {
            due.schedule_check(next);
        }
        due
    }

    /// Drops the state of groups and members that no longer exist.
    fn prune(&mut self, groups: &Groups) {
        let has_members =
            |name: &_| groups.group(name).is_ok_and(|group| group.members().len() > 0);
        self.target_trackers.retain(|name, _| has_members(name));
        self.readers.retain(|name, readers| {
            let has_left =
                |id: &MemberId| groups.group(name).and_then(|group| group.member(id)).is_err();
            for (_, reader) in readers.extract_if(.., |id, _| has_left(id)) {
                self.retired_ticket = self.retired_ticket.max(reader.deliveries.ticket());
            }
            !readers.is_empty()
        });
    }

    fn check_orphans(&mut self, groups: &Groups, topics: &Topics, now: Instant, due: &mut Due) {
        if self.orphan_free_revision == Some(topics.revision) {
            return;
        }
        let orphans = groups.orphans(topics);
        if orphans.is_empty() {
            self.orphan_free_revision = Some(topics.revision);
        } else {
            // Check again until no orphans remain.
            due.schedule_check(now);
        }
        let chunks = orphans.chunks(ORPHANS_MAX);
        due.commands.extend(chunks.map(|chunk| Command::DropOffsets { orphans: chunk.to_vec() }));
    }
}

impl TargetAssignmentTracker {
    /// Returns a new target once the current one has been out of date for `delay`.
    fn decide(
        &mut self,
        group: &Group,
        catalog: Catalog<'_>,
        now: Instant,
        delay: Duration,
    ) -> TargetAssignmentDecision {
        let revisions = (group.revision(), catalog.topics.revision);
        if self.up_to_date_at == Some(revisions) {
            return TargetAssignmentDecision::UpToDate;
        }
        let Some(target) = self.planner.due(group, catalog) else {
            self.up_to_date_at = Some(revisions);
            self.outdated_since = None;
            return TargetAssignmentDecision::UpToDate;
        };
        let deadline = *self.outdated_since.get_or_insert(now) + delay;
        if now < deadline {
            return TargetAssignmentDecision::WaitUntil(deadline);
        }
        self.outdated_since = None;
        TargetAssignmentDecision::Install(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::clock::CONFIRM_INTERVAL;
    use crate::coordinator::{
        CommitRule, Committer, Delivery, OffsetCommit, Subscription, TopicPattern, TopicShape,
        Visibility,
    };
    use protocol::{PartitionId, TopicName, TopicPartition};
    use raft::Offset;
    use std::collections::BTreeSet;

    const DELAY: Duration = Duration::from_millis(50);

    fn group_name() -> GroupName {
        GroupName::new("g").unwrap()
    }

    fn topic() -> TopicName {
        TopicName::new("t").unwrap()
    }

    fn spec() -> MemberSpec {
        MemberSpec {
            id: MemberId::new("m").unwrap(),
            attempt: Uuid::from_u128(1),
            instance: None,
            client: String::new(),
            subscription: Subscription::Topics([topic()].into()),
            assignor: None,
            delivery: Delivery::Server,
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            settings: BTreeMap::new(),
        }
    }

    fn joined() -> Groups {
        let mut groups = Groups::default();
        groups.apply(Command::Join { group: group_name(), spec: spec(), at_ms: 0 }).unwrap();
        groups
    }

    fn topics(revision: u64, id: u128, partitions: u32) -> Topics {
        let shape = TopicShape { id: Uuid::from_u128(id), partitions };
        Topics { revision, shapes: [(topic(), shape)].into() }
    }

    /// Calls `Leadership::due` with the test's rebalance delay.
    fn due(leadership: &mut Leadership, groups: &Groups, topics: &Topics, now: Instant) -> Due {
        leadership.due(groups, topics, Moment { now, ms: 0 }, DELAY)
    }

    #[test]
    fn a_target_is_due_after_the_delay_and_again_when_topics_change() {
        let mut groups = joined();
        let mut leadership = Leadership::default();
        let now = Instant::now();
        let first = due(&mut leadership, &groups, &topics(1, 7, 2), now);
        assert_eq!((first.commands, first.next), (Vec::new(), Some(now + DELAY)));
        let mut commands = due(&mut leadership, &groups, &topics(1, 7, 2), now + DELAY).commands;
        let [assign @ Command::Assign { .. }] = &mut commands[..] else { panic!("{commands:?}") };
        groups.apply(assign.clone()).unwrap();
        let later = now + 2 * DELAY;
        assert!(due(&mut leadership, &groups, &topics(1, 7, 2), later).commands.is_empty());
        assert!(due(&mut leadership, &groups, &topics(2, 7, 2), later).commands.is_empty());

        due(&mut leadership, &groups, &topics(3, 7, 3), later);
        let grown = due(&mut leadership, &groups, &topics(3, 7, 3), later + DELAY).commands;
        assert!(matches!(&grown[..], [Command::Assign { .. }]), "{grown:?}");
    }

    #[test]
    fn a_target_whose_proposal_was_not_applied_is_due_again() {
        let groups = joined();
        let mut leadership = Leadership::default();
        let now = Instant::now();
        for round in 0..3 {
            let start = now + 2 * DELAY * round;
            assert!(due(&mut leadership, &groups, &topics(1, 7, 2), start).commands.is_empty());
            let after_delay = due(&mut leadership, &groups, &topics(1, 7, 2), start + DELAY);
            assert_eq!(after_delay.commands.len(), 1);
            assert!(after_delay.next.is_some_and(|next| next <= start + 2 * DELAY));
        }
    }

    #[test]
    fn offsets_of_a_recreated_topic_are_dropped() {
        let mut groups = Groups::default();
        let partition = TopicPartition::new(topic(), PartitionId(0));
        let offset_commit = OffsetCommit {
            partition,
            topic_id: Uuid::from_u128(7),
            offset: Offset::new(5),
            leader_epoch: None,
            metadata: String::new(),
        };
        let commit = Command::Commit {
            group: group_name(),
            by: Committer::Nobody,
            offsets: vec![offset_commit],
            rule: CommitRule::Explicit,
            metadata_revision: 1,
            at_ms: 0,
        };
        groups.apply(commit).unwrap();
        let mut leadership = Leadership::default();
        let now = Instant::now();
        assert!(due(&mut leadership, &groups, &topics(1, 7, 1), now).commands.is_empty());
        let commands = due(&mut leadership, &groups, &topics(2, 8, 1), now).commands;
        let [drop @ Command::DropOffsets { .. }] = &commands[..] else { panic!("{commands:?}") };
        groups.apply(drop.clone()).unwrap();
        assert!(groups.offsets(&group_name()).unwrap().is_empty());
        assert!(due(&mut leadership, &groups, &topics(2, 8, 1), now).commands.is_empty());
    }

    #[test]
    fn an_outage_of_the_coordinator_does_not_count_against_a_session() {
        let groups = joined();
        let mut leadership = Leadership::default();
        let expels = |leadership: &mut Leadership, now| {
            let commands = due(leadership, &groups, &topics(1, 7, 2), now).commands;
            commands.iter().any(|command| matches!(command, Command::Expire { .. }))
        };
        let start = Instant::now();
        leadership.clock().confirm(start);
        assert!(!expels(&mut leadership, start));
        let recovered = start + Duration::from_mins(1);
        assert!(!expels(&mut leadership, recovered));
        // The session of 10 s has 9.5 s left.
        for step in 0..=38 {
            let now = recovered + CONFIRM_INTERVAL * step;
            leadership.clock().confirm(now);
            assert_eq!(expels(&mut leadership, now), step == 38, "step {step}");
        }
    }

    /// Hides the topic from the members with these ids.
    struct HiddenFrom(&'static [&'static str]);

    impl Visibility for HiddenFrom {
        fn hidden(&self, member: &MemberSpec, topics: &BTreeSet<TopicName>) -> BTreeSet<TopicName> {
            if self.0.contains(&member.id.as_str()) { topics.clone() } else { BTreeSet::new() }
        }
    }

    #[test]
    fn targets_follow_the_acls_of_members_with_patterns() {
        let mut groups = Groups::default();
        for id in ["a", "b"] {
            let subscription = Subscription::Pattern(TopicPattern::new(".*").unwrap());
            let spec = MemberSpec { id: MemberId::new(id).unwrap(), subscription, ..spec() };
            groups.apply(Command::Join { group: group_name(), spec, at_ms: 0 }).unwrap();
        }
        let mut leadership = Leadership::default();
        let at = Moment { now: Instant::now(), ms: 0 };
        let steps: [(u64, &[&str], [usize; 2]); 5] = [
            (1, &["b"], [2, 0]),
            (1, &[], [1, 1]),
            (1, &["a"], [0, 2]),
            (2, &["b"], [2, 0]),
            (2, &["a", "b"], [0, 0]),
        ];
        for (revision, (term, hidden, expected)) in (1..).zip(steps) {
            leadership.enter_term(term);
            let topics = &topics(revision, 7, 2);
            let visibility = &HiddenFrom(hidden);
            let catalog = Catalog { topics, visibility };
            for command in leadership.due_within(&groups, catalog, at, Duration::ZERO).commands {
                groups.apply(command).unwrap();
            }
            let members = groups.group(&group_name()).unwrap().members();
            let counts: Vec<usize> = members.map(|(_, member)| member.target().len()).collect();
            assert_eq!(counts, expected, "hidden from {hidden:?}");
            assert_eq!(leadership.due_within(&groups, catalog, at, Duration::ZERO).commands, []);
        }
    }

    #[test]
    fn delivery_state_is_reset_in_a_new_term() {
        let mut leadership = Leadership::default();
        leadership.enter_term(2);
        let partition = TopicPartition::new(topic(), PartitionId(0));
        leadership.reader(&group_name(), &spec()).deliveries.seek([(partition.clone(), 9)]);
        leadership.enter_term(1);
        assert_eq!(
            leadership.reader(&group_name(), &spec()).deliveries.position(&partition),
            Some(9)
        );
        let rejoined = MemberSpec { attempt: Uuid::from_u128(2), ..spec() };
        assert_eq!(
            leadership.reader(&group_name(), &rejoined).deliveries.position(&partition),
            None
        );
        leadership.reader(&group_name(), &rejoined).deliveries.seek([(partition.clone(), 9)]);
        leadership.enter_term(3);
        assert_eq!(
            leadership.reader(&group_name(), &rejoined).deliveries.position(&partition),
            None
        );
    }
}
