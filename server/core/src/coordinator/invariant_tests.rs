//! Applies random sequences of operations to a group and checks the invariants after every step.

use super::fixtures::{group, join, member, spec, subscribe_to, topics, tp};
use super::planner;
use super::target::Topics;
use super::{
    Applied, Command, CommitRule, Committer, Group, GroupState, Groups, HeartbeatOutcome,
    InstanceId, MemberId, OffsetCommit, Partitions, Target,
};
use crate::error::Error;
use proptest::prelude::*;
use protocol::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::Offset;
use uuid::Uuid;

const MEMBERS: usize = 5;
const TOPIC_NAMES: &[&str] = &["t", "u"];

/// One operation. Members and topics are identified by index.
#[derive(Debug, Clone)]
enum Step {
    Join {
        member: usize,
        subscription_index: usize,
        is_static: bool,
    },
    Leave {
        member: usize,
    },
    Expire {
        member: usize,
    },
    Subscribe {
        member: usize,
        subscription_index: usize,
    },
    /// The leader computes the next target assignment, if one is needed.
    Compute,
    /// The last computed target is applied, even if it is outdated.
    Assign,
    /// A heartbeat whose generation lags the latest one by `lag`.
    Heartbeat {
        member: usize,
        lag: u32,
    },
    Revoke {
        member: usize,
    },
    Commit {
        member: Option<usize>,
        lag: Option<u32>,
        topic: usize,
        partition_index: u32,
        offset: u64,
        is_forward: bool,
    },
    AlterTopic {
        topic: usize,
        partitions: u32,
    },
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0..MEMBERS;
    let subscription_index = 0..TOPIC_NAMES.len() + 1;
    let commit = (
        prop::option::weighted(0.8, 0..MEMBERS),
        prop::option::of(0..3_u32),
        0..TOPIC_NAMES.len(),
        0..4_u32,
        0..10_u64,
        any::<bool>(),
    );
    prop_oneof![
        4 => (member.clone(), subscription_index.clone(), any::<bool>())
            .prop_map(|(member, subscription_index, is_static)| Step::Join { member, subscription_index, is_static }),
        1 => member.clone().prop_map(|member| Step::Leave { member }),
        1 => member.clone().prop_map(|member| Step::Expire { member }),
        1 => (member.clone(), subscription_index).prop_map(|(member, subscription_index)| Step::Subscribe { member, subscription_index }),
        4 => Just(Step::Compute),
        4 => Just(Step::Assign),
        12 => (member.clone(), prop_oneof![4 => Just(0), 1 => 1..3_u32])
            .prop_map(|(member, lag)| Step::Heartbeat { member, lag }),
        1 => member.prop_map(|member| Step::Revoke { member }),
        6 => commit.prop_map(|(member, lag, topic, partition_index, offset, is_forward)| Step::Commit {
            member, lag, topic, partition_index, offset, is_forward
        }),
        1 => (0..TOPIC_NAMES.len(), 0..5_u32)
            .prop_map(|(topic, partitions)| Step::AlterTopic { topic, partitions }),
        1 => Just(Step::Restart),
    ]
}

/// The groups, a replica that receives only the encoded commands, and the simulated environment.
struct GroupSimulation {
    groups: Groups,
    replica: Groups,
    partition_counts: BTreeMap<&'static str, u32>,
    revision: u64,
    attempts: u128,
    pending_target: Option<Target>,
    /// The expected committed offsets.
    expected_offsets: BTreeMap<TopicPartition, u64>,
}

impl GroupSimulation {
    fn new() -> Self {
        Self {
            groups: Groups::default(),
            replica: Groups::default(),
            partition_counts: BTreeMap::from([("t", 4), ("u", 2)]),
            revision: 1,
            attempts: 0,
            pending_target: None,
            expected_offsets: BTreeMap::new(),
        }
    }

    fn topics(&self) -> Topics {
        let counts: Vec<_> =
            self.partition_counts.iter().map(|(name, count)| (*name, *count)).collect();
        topics(self.revision, &counts)
    }

    fn group(&self) -> Arc<Group> {
        self.groups.group(&group("g")).map_or_default(Arc::clone)
    }

    /// Applies a command on both replicas and checks that a rejected command changes nothing.
    fn apply(&mut self, command: &Command) -> Result<Applied, Error> {
        let before = self.groups.clone();
        let result = self.groups.apply(command.clone());
        let bytes = storage::codec::encode(command);
        assert_eq!(self.replica.apply(storage::codec::decode(&bytes).unwrap()), result);
        assert_eq!(self.replica, self.groups);
        if matches!(result, Err(_) | Ok(Applied::Stale)) {
            assert_eq!(self.groups, before, "{command:?} was rejected with {result:?}");
        }
        result
    }

    fn run_step(&mut self, step: &Step) {
        let at_ms = 1;
        match *step {
            Step::Join { member, subscription_index, is_static } => {
                self.join(member, subscription_index, is_static);
            }
            Step::Leave { member } => {
                drop(self.apply(&Command::Leave { group: group("g"), member: id(member), at_ms }));
            }
            Step::Expire { member } => {
                if let Ok(existing) = self.group().member(&id(member)) {
                    let attempt = existing.spec().attempt;
                    let epoch = existing.epoch();
                    let group = group("g");
                    let member = id(member);
                    let expire = Command::Expire { group, member, attempt, epoch, at_ms };
                    assert_eq!(self.apply(&expire), Ok(Applied::Done));
                }
            }
            Step::Subscribe { member, subscription_index } => {
                let group = group("g");
                let member = id(member);
                let subscription = subscription_at(subscription_index);
                drop(self.apply(&Command::Subscribe { group, member, subscription }));
            }
            Step::Compute => self.pending_target = planner::due(&self.group(), &self.topics()),
            Step::Assign => {
                if let Some(target) = self.pending_target.clone() {
                    self.apply(&Command::Assign { group: group("g"), target })
                        .expect("a computed target is either installed or stale");
                }
            }
            Step::Heartbeat { member, lag } => self.heartbeat(&id(member), lag),
            Step::Revoke { member } => {
                let generation = self.group().generation();
                let group = group("g");
                let member = id(member);
                drop(self.apply(&Command::Revoke { group, member, generation }));
            }
            Step::Commit { .. } => self.commit(step),
            Step::AlterTopic { topic, partitions } => {
                self.revision += 1;
                if partitions == 0 {
                    self.partition_counts.remove(TOPIC_NAMES[topic]);
                } else {
                    let count = self.partition_counts.entry(TOPIC_NAMES[topic]).or_default();
                    *count = partitions.max(*count);
                }
            }
            Step::Restart => {
                let bytes = self.groups.encode();
                assert!(bytes.len() <= self.groups.encoded_bytes_max());
                let restored = Groups::decode(&bytes).unwrap();
                assert_eq!(restored, self.groups, "checkpoint and restore are the identity");
                self.groups = restored;
            }
        }
    }

    fn join(&mut self, index: usize, subscription_index: usize, is_static: bool) {
        self.attempts += 1;
        let mut joining = spec(id(index).as_str(), &[]);
        joining.subscription = subscription_at(subscription_index);
        joining.attempt = Uuid::from_u128(self.attempts);
        // Pairs of members share an instance id, so that one can replace the other.
        joining.instance = is_static.then(|| InstanceId::new(&format!("i{}", index / 2)).unwrap());
        drop(self.apply(&join("g", joining)));
    }

    fn heartbeat(&mut self, member: &MemberId, lag: u32) {
        let before = self.group();
        let Some(generation) = before.generation().checked_sub(lag) else { return };
        match before.heartbeat(member, Some(generation)) {
            Err(_) => assert!(
                before.member(member).is_err()
                    || generation < before.member(member).unwrap().epoch()
            ),
            Ok(HeartbeatOutcome::Steady(assignment)) => {
                assert_eq!(Ok(assignment), before.assignment(member));
            }
            Ok(HeartbeatOutcome::Acknowledge) => {
                let group = group("g");
                let id = member.clone();
                let result = self.apply(&Command::Acknowledge { group, member: id, generation });
                let Ok(Applied::Acknowledged(assignment)) = result else { panic!("{result:?}") };
                assert!(assignment.revoke.is_empty());
                // A partition that does not move is never released.
                let previous = before.member(member).unwrap();
                assert!(assignment.assigned.is_superset(&(previous.owned() & previous.target())));
            }
        }
    }

    /// Checks that a commit is accepted exactly when the rules allow it, and updates the expected
    /// offsets.
    fn commit(&mut self, step: &Step) {
        let Step::Commit { member, lag, topic, partition_index, offset, is_forward } = *step else {
            return;
        };
        let before = self.group();
        let generation = lag.and_then(|lag| before.generation().checked_sub(lag));
        let partition = tp(TOPIC_NAMES[topic], partition_index);
        let owner = before.owner(&partition);
        let is_allowed = match member.map(id) {
            None => owner.is_none(),
            Some(id) => before.member(&id).is_ok_and(|member| {
                owner == Some(&id) && generation.is_none_or(|reported| reported >= member.epoch())
            }),
        };
        let by = member.map_or(Committer::Nobody, |partition_index| Committer::Member {
            id: id(partition_index),
            generation,
        });
        let command = Command::Commit {
            group: group("g"),
            by,
            offsets: vec![OffsetCommit {
                partition: partition.clone(),
                topic_id: Uuid::nil(),
                offset: Offset::new(offset),
                leader_epoch: None,
                metadata: "m".repeat(usize::try_from(offset).unwrap()),
            }],
            rule: if is_forward { CommitRule::Forward } else { CommitRule::Explicit },
            metadata_revision: self.revision,
            at_ms: 1,
        };
        assert_eq!(self.apply(&command).is_ok(), is_allowed, "{step:?}");
        if is_allowed {
            let stored = self.expected_offsets.entry(partition).or_insert(offset);
            *stored = if is_forward { offset.max(*stored) } else { offset };
        }
    }

    /// Checks the invariants that must hold after every step.
    fn check_invariants(&self) {
        assert_eq!(self.groups.check_invariants(), Ok(()));
        let offsets: BTreeMap<_, _> = self
            .groups
            .offsets(&group("g"))
            .into_iter()
            .flat_map(super::Offsets::iter)
            .map(|(partition, stored)| (partition.clone(), stored.offset.get()))
            .collect();
        assert_eq!(offsets, self.expected_offsets, "only commits change offsets");
    }

    /// Checks that the group converges: after all members send heartbeats, every subscribed
    /// partition has its target owner.
    fn check_convergence(&mut self) {
        for step in [Step::Compute, Step::Assign] {
            self.run_step(&step);
        }
        for _round in 0..2 {
            for member in 0..MEMBERS {
                self.run_step(&Step::Heartbeat { member, lag: 0 });
            }
        }
        let group = self.group();
        let topics = self.topics();
        assert_eq!(planner::due(&group, &topics), None);
        assert!(matches!(group.state(), GroupState::Stable | GroupState::Empty), "{group:?}");
        let mut subscribed = Partitions::new();
        for (_, member) in group.members() {
            let super::Subscription::Topics(names) = &member.spec().subscription else { continue };
            for name in names {
                let count = topics.shapes.get(name).map_or(0, |shape| shape.partitions);
                subscribed.extend((0..count).map(|number| tp(name.as_str(), number)));
            }
        }
        let owned: Partitions = group.owners().map(|(partition, _)| partition.clone()).collect();
        assert_eq!(owned, subscribed);
    }
}

fn id(index: usize) -> MemberId {
    member(&format!("m{index}"))
}

fn subscription_at(index: usize) -> super::Subscription {
    subscribe_to(TOPIC_NAMES.get(index).map_or(TOPIC_NAMES, std::slice::from_ref))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_partition_always_has_at_most_one_owner_and_only_the_owner_commits(
        steps in prop::collection::vec(step(), 1..80)
    ) {
        let mut simulation = GroupSimulation::new();
        for step in &steps {
            simulation.run_step(step);
            simulation.check_invariants();
        }
        simulation.check_convergence();
        simulation.check_invariants();
    }
}
