//! Checks the invariants that the [image](super) lists.

use super::{Image, Placement, RaftGroupOwner, Topic, Totals};
use crate::invariants::{CheckResult, ensure, is_small};
use crate::metadata::METADATA_GROUP;
use crate::metadata::apply_limits::{COORDINATORS_MAX, PARTITIONS_MAX};
use crate::metadata::command::Command;
use crate::metadata::registration::BrokerState;
use protocol::{PartitionId, TopicName};
use storage::GroupId;

impl Image {
    /// Returns the first violated invariant, if there is one.
    pub(crate) fn check_invariants(&self) -> CheckResult {
        self.check_brokers()?;
        for (name, topic) in &self.topics {
            self.check_topic(name, topic)?;
        }
        self.check_coordinators()?;
        self.check_references()?;
        self.check_forks()?;
        self.check_reservations()?;
        self.check_holds()?;
        let mut deleted = self.tier_location.deleted_topics().iter();
        ensure!(!deleted.any(|id| self.names.contains_key(id)), "a topic exists and is deleted");
        for (id, homes) in &self.key_homes {
            let count = self.topic_of(*id).map_or(0, |(_, topic)| topic.partition_count());
            ensure!((1..count).contains(homes), "topic {id} has {homes} key homes of {count}");
        }
        for id in &self.single_replica_topics {
            self.check_single_replica_topic(*id)?;
        }
        self.access.check_invariants()?;
        let totals = Totals::of(self);
        ensure!(self.totals == totals, "the totals are {:?} instead of {totals:?}", self.totals);
        Ok(())
    }

    /// Checks the image after a command that has moved the groups in `moved` and created those from
    /// `first_new` on.
    pub(super) fn check_after_apply(&self, moved: &[GroupId], first_new: GroupId) -> CheckResult {
        if is_small(self.groups.size() + self.queues.len() + self.access.token_count()) {
            return self.check_invariants();
        }
        self.check_brokers()?;
        let created = self.groups.range(first_new..).map(|(group, _)| group);
        for placement in moved.iter().chain(created).filter_map(|group| self.placement(*group)) {
            self.check_replicas(placement)?;
        }
        Ok(())
    }

    fn check_brokers(&self) -> CheckResult {
        for (id, broker) in &self.brokers {
            ensure!(broker.id == *id, "broker {} is stored under the id {id}", broker.id);
            ensure!(!self.removed.contains_key(id), "broker {id} is both registered and removed");
        }
        for (id, state) in &self.states {
            ensure!(self.brokers.contains_key(id), "broker {id} has a state but no registration");
            ensure!(*state != BrokerState::Active, "broker {id} stores the default state");
        }
        Ok(())
    }

    fn check_topic(&self, name: &TopicName, topic: &Topic) -> CheckResult {
        let count = topic.partition_count();
        ensure!((1..=PARTITIONS_MAX).contains(&count), "topic {name} has {count} partitions");
        for (number, placement) in (0..).zip(&topic.partitions) {
            let owner = RaftGroupOwner::Partition(name.clone(), PartitionId(number));
            self.check_owner(placement.group, &owner)?;
            self.check_replicas(placement)?;
        }
        Ok(())
    }

    fn check_coordinators(&self) -> CheckResult {
        let count = self.coordinators.len();
        let is_within_limit = u32::try_from(count).is_ok_and(|count| count <= COORDINATORS_MAX);
        ensure!(is_within_limit, "the cluster has {count} coordinators");
        for (index, placement) in self.coordinators.iter().enumerate() {
            self.check_owner(placement.group, &RaftGroupOwner::Coordinator(index))?;
            self.check_replicas(placement)?;
        }
        Ok(())
    }

    fn check_owner(&self, group: GroupId, owner: &RaftGroupOwner) -> CheckResult {
        let indexed = self.groups.get(&group);
        ensure!(indexed == Some(owner), "group {group} of {owner:?} is indexed under {indexed:?}");
        Ok(())
    }

    fn check_replicas(&self, placement: &Placement) -> CheckResult {
        let group = placement.group;
        ensure!(
            METADATA_GROUP < group && group < self.next_group,
            "group {group} was never allocated"
        );
        ensure!(!placement.replicas.is_empty(), "group {group} has no replica");
        let mut nodes = placement.candidates();
        while let Some(node) = nodes.pop() {
            ensure!(!nodes.contains(&node), "group {group} has two replicas on broker {node}");
            // A recovery removes lost brokers before all their replicas have moved.
            let is_known = self.brokers.contains_key(&node) || self.removed.contains_key(&node);
            ensure!(is_known, "group {group} has a replica on the unknown broker {node}");
        }
        self.check_move(placement)
    }

    /// Checks that no entry outlives the object that it describes.
    fn check_references(&self) -> CheckResult {
        for group in self.groups.keys().chain(self.relocations.keys()) {
            let exists = self.placement(*group).is_some_and(|placement| placement.group == *group);
            ensure!(exists, "group {group} has state but no placement");
        }
        for group in self.given_up.keys() {
            ensure!(
                self.move_of(*group).is_some(),
                "group {group} has abandoned replicas but no move"
            );
        }
        for (id, name) in &self.names {
            let has_id = self.topics.get(name).is_some_and(|topic| topic.id == *id);
            ensure!(has_id, "topic {name} does not have its indexed id {id}");
        }
        for (id, _) in self.origins.iter() {
            ensure!(self.names.contains_key(&id), "the deleted topic {id} has an origin");
        }
        for (name, queue) in self.queues.iter() {
            ensure!(queue.name == *name, "queue {} is stored under the name {name}", queue.name);
        }
        Ok(())
    }
}

/// Returns the existing groups whose replicas a command may change.
pub(super) fn moved_groups(command: &Command) -> Vec<GroupId> {
    if let Command::MoveReplicas { moves, .. } | Command::Recover { survivors: moves, .. } = command
    {
        moves.iter().map(|target| target.group).collect()
    } else if let Command::FinishMove { group, .. } = command {
        vec![*group]
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::assert_detects;
    use crate::metadata::NewPlacement;
    use crate::metadata::fixtures::{
        add_partitions, claim, create_coordinators, create_token, create_topic, create_user,
        move_group, nodes, set_queue, topic, topic_id, user,
    };
    use proptest::prelude::*;
    use raft::NodeId;
    use uuid::Uuid;

    /// Returns an image with a copied topic (group 1) and a coordinator (group 2) that is moving
    /// from broker 1 to 2.
    fn valid() -> Image {
        let mut image = Image::with_brokers(3);
        image.apply(create_topic(&image, 1, &[1])).unwrap();
        image.apply(claim(1)).unwrap();
        image.apply(create_coordinators(&image, 1)).unwrap();
        image.apply(move_group(&image, 2, &[2])).unwrap();
        image
    }

    #[test]
    fn a_corrupt_image_is_detected() {
        assert_detects(
            valid,
            Image::check_invariants,
            &[
                ("both registered and removed", |image| {
                    _ = image.removed.insert(NodeId(1), Uuid::nil());
                }),
                ("no registration", |image| {
                    _ = image.states.insert(NodeId(9), BrokerState::Leaving);
                }),
                ("is indexed under", |image| image.coordinators[0].group = GroupId::new(1)),
                ("never allocated", |image| image.next_group = GroupId::new(2)),
                ("has no replica", |image| image.coordinators[0].replicas.clear()),
                ("two replicas on broker 2", |image| image.coordinators[0].replicas = nodes(&[2])),
                ("unknown broker", |image| image.brokers.clear()),
                ("joining replicas", |image| image.coordinators[0].joining.clear()),
                ("no incarnation", |image| image.coordinators[0].replicas = nodes(&[3])),
                ("future revision", |image| image.revision = 0),
                ("no placement", |image| image.coordinators.clear()),
                ("but no move", |image| _ = image.given_up.insert(GroupId::new(1), nodes(&[3]))),
                ("indexed id", |image| image.names.insert_mut(topic_id(2), topic(1))),
                ("has an origin", |image| _ = image.names.remove_mut(&topic_id(1))),
                ("has a chosen factor", |image| {
                    image.single_replica_topics.insert_mut(topic_id(2));
                }),
                ("too early", |image| image.single_replica_topics.insert_mut(topic_id(1))),
                ("the totals are", |image| image.totals.placed_bytes += 1),
            ],
        );
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "has no replica")]
    fn an_apply_checks_the_groups_that_it_touches_in_a_large_image() {
        let mut image = valid();
        image.apply(add_partitions(&image, 1, 100)).unwrap();
        image.coordinators[0].replicas.clear();
        image.apply(move_group(&image, 2, &[3])).unwrap();
    }

    /// Returns a command for the topic, group, broker or user with this number.
    fn command(image: &Image, kind: u8, number: u64, replicas: &[u64]) -> Command {
        let group = GroupId::new(number);
        let broker = NodeId(number);
        let name = number.to_string();
        match kind {
            0 | 1 => create_topic(image, number, replicas),
            2 => add_partitions(image, number, 1),
            3 => Command::DeleteTopic { name: topic(number), id: topic_id(number) },
            4 => create_coordinators(image, 2),
            5 => Command::FinishMove {
                group,
                since: image.move_of(group).map_or(0, |current| current.since),
            },
            6 => Command::SetBrokerState { broker, state: BrokerState::Leaving },
            7 => Command::RemoveBroker { broker },
            8 => {
                let survivors = vec![NewPlacement { group, replicas: nodes(replicas) }];
                Command::Recover { lost: vec![broker], survivors }
            }
            9 => claim(number),
            10 => set_queue(image, number),
            11 => create_user(&name),
            12 => create_token(&name),
            13 => Command::DeleteUser { name: user(&name), at_ms: 0 },
            _ => move_group(image, number, replicas),
        }
    }

    fn replicas() -> impl Strategy<Value = Vec<u64>> {
        prop::sample::subsequence(vec![1, 2, 3, 4, 5], 0..=3).prop_shuffle()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn any_commands_keep_the_invariants_and_each_change_has_its_own_revision(
            steps in prop::collection::vec((0..18_u8, 1..5_u64, replicas()), 1..80),
        ) {
            let mut image = Image::with_brokers(5);
            for (kind, number, replicas) in steps {
                let before = image.clone();
                let result = image.apply(command(&image, kind, number, &replicas));
                prop_assert!(image == before || result == Ok(before.revision() + 1));
                prop_assert_eq!(image.check_invariants(), Ok(()));
                prop_assert_eq!(&Image::decode(&image.encode()).unwrap(), &image);
            }
        }
    }
}
