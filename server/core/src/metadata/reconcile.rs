//! Compares a node's replicas with those that the image assigns to it, and plans the changes, as a
//! pure function.
//!
//! | on this node | in the image | action |
//! |---|---|---|
//! | not open | hosted here | open |
//! | open with outdated log settings | hosted here | update the log settings |
//! | an earlier incarnation (see [`raft::Member`]) | hosted here | remove, then open |
//! | an earlier incarnation, in a group that lost its quorum | the only survivor | close, then open with its files |
//! | open or on disk | hosted elsewhere | remove |
//! | open or on disk | deleted | remove |
//! | on disk | unknown, or placed as before a move, because the image is stale | none |
//! | on disk | not hosted here, because a recovery abandoned its creation or its move | none |

use super::identity::Arrival;
use super::image::{Image, Placement, Topic};
use super::settings::Tuning;
use raft::{GroupId, GroupSpec, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage::planted;

/// The state of a group's replica on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalReplicaState {
    /// The replica is on disk but not open, because it predates this start or has failed.
    Closed,
    /// The replica is open with these log settings.
    Open(Tuning),
    /// The replica could not be opened and needs an operator's attention.
    Broken,
}

/// The replicas on a node.
#[derive(Debug, Clone, Default)]
pub struct LocalReplicas {
    /// The state of each replica.
    pub held: BTreeMap<GroupId, LocalReplicaState>,
    /// The arrival records of the replicas that were added by a move.
    pub arrivals: BTreeMap<GroupId, Arrival>,
}

/// The actions that bring a node's replicas in line with the image.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Groups to open.
    pub open: Vec<GroupSpec>,
    /// Groups to remove with their files and then reopen empty.
    pub replace: Vec<GroupSpec>,
    /// Groups to close and reopen with their existing files, as the only survivor of a recovery.
    pub take_over: Vec<GroupSpec>,
    /// Groups to remove with their files.
    pub remove: Vec<GroupId>,
    /// Groups whose log settings must change, with the new settings.
    pub tune: Vec<(GroupId, Tuning)>,
}

impl Plan {
    /// Compares the replicas on `node` with those that the image assigns to it. `command_tuning`
    /// holds the log settings for coordinators.
    pub fn new(image: &Image, node: NodeId, local: &LocalReplicas, command_tuning: Tuning) -> Self {
        let partitions = image.hosted_by(node).map(|(_, placement)| placement.group);
        let groups = partitions.chain(local.held.keys().copied()).collect();
        Self::for_groups(groups, image, node, local, command_tuning)
    }

    /// Returns the same plan as [`Plan::new`], provided that the plan for `previous` was carried
    /// out in full. It skips the open replicas of unchanged topics.
    pub fn since(
        previous: &Image,
        image: &Image,
        node: NodeId,
        local: &LocalReplicas,
        command_tuning: Tuning,
    ) -> Self {
        let partitions =
            changed_topics(previous, image).into_iter().flat_map(|topic| &topic.partitions);
        // Include the previous coordinators, because a recreated coordinator has a new group id.
        let placements = partitions.chain(&previous.coordinators);
        let not_open =
            local.held.iter().filter(|(_, it)| !matches!(it, LocalReplicaState::Open(_)));
        let groups =
            placements.map(|it| it.group).chain(not_open.map(|(group, _)| *group)).collect();
        Self::for_groups(groups, image, node, local, command_tuning)
    }

    /// Plans the actions for the coordinators and for `groups`.
    fn for_groups(
        mut groups: BTreeSet<GroupId>,
        image: &Image,
        node: NodeId,
        local: &LocalReplicas,
        command_tuning: Tuning,
    ) -> Self {
        let mut plan = Self::default();
        for (_, _, topic, placement) in groups.iter().filter_map(|group| image.group(*group)) {
            if placement.is_on(node) {
                plan.plan_hosted(image, node, local, placement, topic.settings.tuning());
            }
        }
        for placement in image.coordinators_on(node) {
            plan.plan_hosted(image, node, local, placement, command_tuning);
        }
        groups.extend(image.coordinators.iter().map(|placement| placement.group));
        groups.retain(|group| local.held.contains_key(group));
        groups.retain(|group| !image.is_abandoned(*group, local.arrival(*group).revision));
        let has_moved_away = |group: GroupId| {
            let is_image_current = local.arrival(group).revision <= image.revision();
            let is_elsewhere = |placement: &Placement| {
                if planted!(MoveDropsSource) {
                    let is_leaving =
                        image.move_of(group).is_some_and(|pending| !pending.target.contains(&node));
                    return is_leaving || !placement.is_on(node);
                }
                !placement.is_on(node)
            };
            is_image_current && image.placement(group).is_some_and(is_elsewhere)
        };
        let is_obsolete = |group: &GroupId| image.is_deleted(*group) || has_moved_away(*group);
        plan.remove = groups.into_iter().filter(is_obsolete).collect();
        plan
    }

    /// Plans the action for a group that is assigned to this node.
    fn plan_hosted(
        &mut self,
        image: &Image,
        node: NodeId,
        local: &LocalReplicas,
        placement: &Placement,
        tuning: Tuning,
    ) {
        let group = placement.group;
        let incarnation = image.member(group, node).incarnation;
        let spec = || GroupSpec {
            id: group,
            name: image.name_of(group),
            incarnation,
            takes_over: image.takes_over(group, node),
            // A group that has moved already has members, so none of its replicas may bootstrap it
            // again.
            voters: if image.has_moved(group) {
                Vec::new()
            } else {
                image.initial_voters(placement)
            },
            voters_are_common: true,
            flush: tuning.flush,
            roll: tuning.roll,
        };
        let local_incarnation = local.arrival(group).incarnation;
        if local_incarnation > incarnation {
            return;
        }
        match local.held.get(&group) {
            Some(_) if local_incarnation < incarnation && image.takes_over(group, node) => {
                self.take_over.push(spec());
            }
            Some(_) if local_incarnation < incarnation => self.replace.push(spec()),
            None | Some(LocalReplicaState::Closed) => self.open.push(spec()),
            Some(LocalReplicaState::Open(old)) if *old != tuning => self.tune.push((group, tuning)),
            Some(LocalReplicaState::Open(_) | LocalReplicaState::Broken) => {}
        }
    }
}

/// Returns the versions of topics that only one of the images has. Images share every topic that is
/// unchanged between them, and each change of a group's moves or incarnations also sets its
/// replicas.
fn changed_topics<'a>(previous: &'a Image, image: &'a Image) -> Vec<&'a Topic> {
    let mut changed = Vec::new();
    let mut earlier = previous.topics().peekable();
    for (name, topic) in image.topics() {
        let is_same = |(_, old): &(_, &Arc<Topic>)| Arc::ptr_eq(old, topic);
        while let Some((_, old)) = earlier.next_if(|entry| !is_same(entry) && entry.0 <= name) {
            changed.push(&**old);
        }
        if earlier.next_if(is_same).is_none() {
            changed.push(topic);
        }
    }
    changed.extend(earlier.map(|(_, old)| &**old));
    changed
}

impl LocalReplicas {
    /// Returns the arrival record of a replica, or the default for an initial member of the group.
    fn arrival(&self, group: GroupId) -> Arrival {
        self.arrivals.get(&group).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, MoveCause, NewPlacement, Registration, Settings, fixtures};
    use proptest::collection::vec;
    use protocol::TopicName;
    use raft::{FlushPolicy, Roll};
    use uuid::Uuid;

    /// Groups 1 and 2 on nodes 1 and 2; group 3 on node 2; group 4 deleted.
    fn image() -> Image {
        let mut image = Image::default();
        for id in 1..=2 {
            let broker = Registration {
                id: NodeId(id),
                http: String::new(),
                peer: String::new(),
                rack: None,
                disk: Uuid::nil(),
            };
            image.apply(Command::Register(broker)).unwrap();
        }
        for (name, placement) in [
            ("a", vec![vec![NodeId(1), NodeId(2)]; 2]),
            ("b", vec![vec![NodeId(2)]]),
            ("gone", vec![vec![NodeId(1)]]),
        ] {
            let command = Command::CreateTopic {
                name: TopicName::new(name).unwrap(),
                id: Uuid::nil(),
                placed_at: image.revision(),
                placement,
                settings: BTreeMap::new(),
            };
            image.apply(command).unwrap();
        }
        let name = TopicName::new("gone").unwrap();
        image.apply(Command::DeleteTopic { name, id: Uuid::nil() }).unwrap();
        image
    }

    /// Returns the plan for node 1.
    fn plan_of(image: &Image, held: &BTreeMap<GroupId, LocalReplicaState>) -> Plan {
        let local = LocalReplicas { held: held.clone(), arrivals: BTreeMap::new() };
        Plan::new(image, NodeId(1), &local, Tuning::of_commands(64 << 10))
    }

    fn plan(held: &[(u64, LocalReplicaState)]) -> (Vec<u64>, Vec<u64>, Vec<u64>) {
        let held = held.iter().map(|(id, held)| (GroupId::new(*id), *held)).collect();
        let plan = plan_of(&image(), &held);
        (
            plan.open.iter().map(|spec| spec.id.get()).collect(),
            plan.remove.iter().map(|id| id.get()).collect(),
            plan.tune.iter().map(|(id, _)| id.get()).collect(),
        )
    }

    /// Returns a command on four topics and three brokers. The image may reject it.
    fn command(image: &Image, kind: u8, number: u64) -> Command {
        let topic = number % 4;
        let name = fixtures::topic(topic);
        let replicas = [1 + number % 3];
        let finish =
            image.moves().next().map(|(group, it)| Command::FinishMove { group, since: it.since });
        match kind {
            0 | 1 => fixtures::create_topic(image, topic, &replicas),
            2 => Command::DeleteTopic { name, id: fixtures::topic_id(topic) },
            3 => fixtures::add_partitions(image, topic, 1),
            4 => Command::AlterTopic {
                name,
                changes: [("flush.policy".into(), Some("os".into()))].into(),
            },
            5 | 6 => fixtures::move_group(image, 1 + number / 3, &replicas),
            _ => finish.unwrap_or_else(|| fixtures::create_coordinators(image, 1)),
        }
    }

    proptest::proptest! {
        #[test]
        fn an_incremental_plan_equals_the_full_one(passes in vec(vec((0..9_u8, 0..24_u64), 0..4), 0..30)) {
            let tuning = Tuning::of_commands(64 << 10);
            let mut image = Image::with_brokers(3);
            let mut local = LocalReplicas::default();
            for commands in passes {
                let previous = image.clone();
                for (kind, number) in commands {
                    drop(image.apply(command(&image, kind, number)));
                }
                let plan = Plan::since(&previous, &image, NodeId(1), &local, tuning);
                assert_eq!(format!("{plan:?}"), format!("{:?}", Plan::new(&image, NodeId(1), &local, tuning)));
                for spec in plan.open.iter().chain(&plan.replace) {
                    local.held.insert(spec.id, LocalReplicaState::Open(Tuning { flush: spec.flush, roll: spec.roll }));
                    local.arrivals.insert(spec.id, Arrival { incarnation: spec.incarnation, revision: image.revision() });
                }
                local.held.extend(plan.tune.iter().map(|(group, it)| (*group, LocalReplicaState::Open(*it))));
                local.held.retain(|group, _| !plan.remove.contains(group));
            }
        }
    }

    #[test]
    fn hosted_groups_are_opened_with_all_their_replicas() {
        assert_eq!(plan(&[(1, LocalReplicaState::Closed)]), (vec![1, 2], vec![], vec![]));
        let spec = plan_of(&image(), &BTreeMap::new()).open.remove(0);
        assert_eq!(spec.voters, [NodeId(1), NodeId(2)]);
    }

    #[test]
    fn hosted_coordinators_are_opened_and_kept_as_logs_of_commands() {
        let mut image = image();
        let placement = vec![vec![NodeId(1)], vec![NodeId(2)]];
        let placed_at = image.revision();
        image.apply(Command::CreateCoordinators { placed_at, placement }).unwrap();
        let open = plan_of(&image, &BTreeMap::new()).open;
        let coordinator = open.last().unwrap();
        assert_eq!(
            (open.len(), coordinator.id, &coordinator.voters[..]),
            (3, GroupId::new(5), &[NodeId(1)][..])
        );
        let tuning = |spec: &GroupSpec| Tuning { flush: spec.flush, roll: spec.roll };
        assert_eq!(tuning(coordinator), Tuning::of_commands(64 << 10));
        let held =
            open.iter().map(|spec| (spec.id, LocalReplicaState::Open(tuning(spec)))).collect();
        assert!(plan_of(&image, &held).open.is_empty());
    }

    #[test]
    fn a_log_is_reconfigured_when_its_settings_change() {
        let other = Tuning { flush: FlushPolicy::Os, ..default_tuning() };
        let held =
            [(1, LocalReplicaState::Open(other)), (2, LocalReplicaState::Open(default_tuning()))];
        assert_eq!(plan(&held), (vec![], vec![], vec![1]));
        let other = Tuning { roll: Roll { bytes: Some(1 << 20), ms: None }, ..default_tuning() };
        let held =
            [(1, LocalReplicaState::Open(default_tuning())), (2, LocalReplicaState::Open(other))];
        assert_eq!(plan(&held), (vec![], vec![], vec![2]));
    }

    /// Returns the log settings of a topic with default settings.
    fn default_tuning() -> Tuning {
        Settings::default().tuning()
    }

    #[test]
    fn a_log_with_unchanged_settings_is_not_reconfigured() {
        let held = [
            (1, LocalReplicaState::Open(default_tuning())),
            (2, LocalReplicaState::Open(default_tuning())),
        ];
        assert_eq!(plan(&held), (vec![], vec![], vec![]));
    }

    #[test]
    fn a_deleted_group_is_removed_open_or_not() {
        for state in [
            LocalReplicaState::Closed,
            LocalReplicaState::Open(default_tuning()),
            LocalReplicaState::Broken,
        ] {
            assert_eq!(plan(&[(4, state)]).1, [4]);
        }
    }

    #[test]
    fn a_group_the_image_does_not_know_yet_is_left_alone() {
        assert_eq!(plan(&[(5, LocalReplicaState::Closed)]), (vec![1, 2], vec![], vec![]));
    }

    #[test]
    fn the_metadata_group_is_never_removed() {
        assert_eq!(plan(&[(0, LocalReplicaState::Open(default_tuning()))]).1, [0; 0]);
    }

    #[test]
    fn a_broken_group_is_not_reopened_automatically() {
        assert_eq!(
            plan(&[(1, LocalReplicaState::Broken), (2, LocalReplicaState::Broken)]),
            (vec![], vec![], vec![])
        );
    }

    /// Returns the numbers of groups to open, replace and remove on a node that holds group 1 with
    /// this arrival record.
    fn plan_with(image: &Image, node: u64, arrival: Option<Arrival>) -> (usize, usize, usize) {
        let group = GroupId::new(1);
        let arrivals = arrival.map(|arrival| (group, arrival)).into_iter().collect();
        let local = LocalReplicas {
            held: BTreeMap::from([(group, LocalReplicaState::Open(default_tuning()))]),
            arrivals,
        };
        let plan = Plan::new(image, NodeId(node), &local, Tuning::of_commands(64 << 10));
        let count = |specs: &[GroupSpec]| specs.iter().filter(|spec| spec.id == group).count();
        (count(&plan.open), count(&plan.replace), plan.remove.len())
    }

    #[test]
    fn replica_reconciliation_follows_membership_and_only_the_newest_image() {
        let mut image = image();
        let third = Registration { id: NodeId(3), ..image.broker(NodeId(1)).unwrap().clone() };
        image.apply(Command::Register(third)).unwrap();
        let before = image.clone();
        let mut move_to = |replicas: &[u64]| {
            let group = GroupId::new(1);
            let replicas = replicas.iter().copied().map(NodeId).collect();
            let moves = vec![NewPlacement { group, replicas }];
            let cause = MoveCause::Operator;
            let since = image
                .apply(Command::MoveReplicas { placed_at: image.revision(), moves, cause })
                .unwrap();
            let moving = image.clone();
            image.apply(Command::FinishMove { group, since }).unwrap();
            (moving, image.clone())
        };
        let (moving, moved) = move_to(&[2, 3]);
        let none = BTreeMap::new();
        let local = LocalReplicas { held: none, arrivals: BTreeMap::new() };
        let added = Plan::new(&moving, NodeId(3), &local, Tuning::of_commands(1)).open.remove(0);
        assert_eq!((added.incarnation, added.voters.len()), (1, 0), "it must not bootstrap");
        assert_eq!(
            plan_with(&moving, 1, None),
            (0, 0, 0),
            "it is needed until the group has moved"
        );
        assert_eq!(plan_with(&moved, 1, None), (0, 0, 1));

        let arrival = Arrival { incarnation: 1, revision: moving.revision() };
        assert_eq!(plan_with(&moved, 3, Some(arrival)), (0, 0, 0));
        assert_eq!(plan_with(&before, 3, Some(arrival)), (0, 0, 0), "the image is behind");

        let (_, moved_back) = move_to(&[1, 2]);
        assert_eq!(plan_with(&moved_back, 1, None), (0, 1, 0), "the original replica is replaced");
        assert_eq!(plan_with(&moved_back, 3, Some(arrival)), (0, 0, 1));
        let arrival = Arrival { incarnation: 1, revision: moved_back.revision() };
        assert_eq!(plan_with(&moved_back, 1, Some(arrival)), (0, 0, 0));
        assert_eq!(plan_with(&moved, 1, Some(arrival)), (0, 0, 0), "the image is behind");
    }

    #[test]
    fn the_replica_in_the_leader_rack_campaigns_first_for_a_new_partition() {
        for (leader_rack, expected) in [("3", [3, 1, 2]), ("1", [1, 2, 3]), ("none", [1, 2, 3])] {
            let mut image = Image::default();
            for id in 1..=3 {
                let broker = Registration {
                    id: NodeId(id),
                    http: String::new(),
                    peer: String::new(),
                    rack: Some(id.to_string()),
                    disk: Uuid::nil(),
                };
                image.apply(Command::Register(broker)).unwrap();
            }
            let create = Command::CreateTopic {
                name: TopicName::new("t").unwrap(),
                id: Uuid::nil(),
                placed_at: image.revision(),
                placement: vec![[1, 2, 3].map(NodeId).into()],
                settings: [("leader.rack".to_owned(), leader_rack.to_owned())].into(),
            };
            image.apply(create).unwrap();
            let tuning = Settings::default().tuning();
            let plan = Plan::new(&image, NodeId(2), &LocalReplicas::default(), tuning);
            assert_eq!(plan.open[0].voters, expected.map(NodeId));
        }
    }
}
