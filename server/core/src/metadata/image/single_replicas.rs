//! The topics for which someone has chosen a single replica.
//!
//! Any other partition has one replica only because the cluster was too small when it was created
//! or recovered, so the controller adds two when it can. Higher factors need no record, because
//! nothing raises them.

use super::{Image, Placement, Topic};
use crate::history::rules::REPLICA_GROWTH_LEVEL;
use crate::invariants::{CheckResult, enforce, ensure};
use crate::metadata::command::{Command, CommandResult};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The codec version that marks a [`SingleReplicaChoice`] in the log.
pub(in crate::metadata) const CHOICE_VERSION: u8 = 4;

/// The number of brokers from which a single replica is never the default. It decides how a command
/// is applied, so a change needs a new feature level.
const REPLICATED_BROKERS_MIN: usize = 3;

/// Records that these topics keep their single replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleReplicaChoice {
    /// The ids of the topics.
    pub topics: Vec<Uuid>,
    /// The command that creates or moves the replicas. It shares the entry, so that no controller
    /// sees the replicas without the choice.
    pub command: Option<Command>,
}

impl SingleReplicaChoice {
    /// Encodes the change as an entry of the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(CHOICE_VERSION, self)
    }
}

impl Image {
    /// Returns whether the partitions of a topic that have one replica should get more.
    pub fn grows_with_cluster(&self, topic: &Topic) -> bool {
        self.has_level(REPLICA_GROWTH_LEVEL) && !self.single_replica_topics.contains(&topic.id)
    }

    /// Returns whether a topic has a replication factor of 1 by default.
    pub fn has_unchosen_factor(&self, topic: &Topic) -> bool {
        self.grows_with_cluster(topic) && topic.replication_factor() == 1
    }

    /// Returns whether a single replica that has no recorded reason counts as chosen. A smaller
    /// cluster leaves no choice, and the registry creates its topic without a factor.
    pub fn presumes_single_replica_chosen(&self, topic: &str) -> bool {
        self.brokers.len() >= REPLICATED_BROKERS_MIN && topic != crate::registry::TOPIC
    }

    pub(in crate::metadata) fn apply_choice(
        &mut self,
        choice: SingleReplicaChoice,
    ) -> CommandResult {
        let revision = self.revision;
        if let Some(command) = choice.command {
            self.apply(command)?;
        }
        for id in choice.topics {
            if self.topic_of(id).is_some_and(|(_, topic)| self.grows_with_cluster(topic)) {
                self.single_replica_topics.insert_mut(id);
                self.revision = revision + 1;
                enforce(|| self.check_single_replica_topic(id));
            }
        }
        Ok(self.revision)
    }

    /// Decides for the topics of a lower feature level, which has recorded no choices.
    pub(super) fn presume_single_replica_choices(&mut self) {
        let is_single = |placement: &Placement| {
            let group = placement.group;
            let target = self.move_of(group).map_or(&placement.replicas, |ongoing| &ongoing.target);
            target.len() == 1 && self.recovered_from(group).is_none()
        };
        let mut chosen = Vec::new();
        for (name, topic) in &self.topics {
            if self.presumes_single_replica_chosen(name.as_str())
                && topic.partitions.iter().any(is_single)
            {
                chosen.push(topic.id);
            }
        }
        for id in chosen {
            self.single_replica_topics.insert_mut(id);
        }
    }

    /// Forgets the choice for the topic of a group that a recovery shrinks to one replica. The
    /// group had more, so a later change has replaced the choice.
    pub(super) fn forget_single_replica_choice(&mut self, group: GroupId) {
        if let Some(id) = self.group(group).map(|(_, _, topic, _)| topic.id) {
            self.single_replica_topics.remove_mut(&id);
        }
    }

    pub(super) fn check_single_replica_topic(&self, id: Uuid) -> CheckResult {
        ensure!(self.names.contains_key(&id), "the deleted topic {id} has a chosen factor");
        ensure!(self.has_level(REPLICA_GROWTH_LEVEL), "topic {id} has a chosen factor too early");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixtures::{create_topic, move_group, nodes, topic, topic_id};
    use crate::metadata::{NewPlacement, Refusal, Software};
    use raft::NodeId;

    fn finalize(image: &mut Image) {
        let software = Software::current(REPLICA_GROWTH_LEVEL);
        image.apply(Command::Finalize { software }).unwrap();
    }

    fn choose(image: &mut Image, command: Option<Command>) -> CommandResult {
        let entry = SingleReplicaChoice { topics: vec![topic_id(1)], command }.encode();
        image.apply_entry(&entry, |_| Ok(())).unwrap()
    }

    fn grows(image: &Image) -> bool {
        image.grows_with_cluster(image.topic(&topic(1)).unwrap())
    }

    #[test]
    fn a_choice_is_stored_with_its_command_and_ends_with_its_topic() {
        let mut image = Image::with_brokers(1);
        let stale = create_topic(&image, 1, &[1]);
        finalize(&mut image);
        assert_eq!(choose(&mut image, Some(stale)), Err(Refusal::Stale));

        let create = create_topic(&image, 1, &[1]);
        let revision = image.revision() + 1;
        assert_eq!(choose(&mut image, Some(create)), Ok(revision));
        assert_eq!(choose(&mut image, None), Ok(revision));
        assert!(!grows(&image));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);

        image.apply(Command::DeleteTopic { name: topic(1), id: topic_id(1) }).unwrap();
        image.apply(create_topic(&image, 1, &[1])).unwrap();
        assert!(grows(&image));
    }

    #[test]
    fn an_earlier_topic_grows_if_the_cluster_leaves_no_choice() {
        for (brokers, expected) in [(1, true), (2, true), (3, false)] {
            let mut image = Image::with_brokers(brokers);
            image.apply(create_topic(&image, 1, &[1])).unwrap();
            assert!(!grows(&image));
            finalize(&mut image);
            assert_eq!(grows(&image), expected, "{brokers} brokers");
            assert!(!image.presumes_single_replica_chosen(crate::registry::TOPIC));
        }
    }

    #[test]
    fn a_topic_grows_again_after_a_recovery_has_shrunk_it() {
        let group = GroupId::new(1);
        for (replicas, expected) in [(&[1][..], false), (&[1, 2, 3][..], true)] {
            let mut image = Image::with_brokers(3);
            finalize(&mut image);
            let create = create_topic(&image, 1, &[1]);
            choose(&mut image, Some(create)).unwrap();
            let since = image.apply(move_group(&image, 1, replicas)).unwrap();
            image.apply(Command::FinishMove { group, since }).unwrap();
            let survivors = vec![NewPlacement { group, replicas: nodes(&[1]) }];
            image.apply(Command::Recover { lost: vec![NodeId(2), NodeId(3)], survivors }).unwrap();
            assert_eq!(grows(&image), expected, "{replicas:?}");
        }
    }
}
