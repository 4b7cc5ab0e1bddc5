//! The cluster's metadata as of one committed command: a pure fold over commands.
//!
//! Invariants:
//!
//! - `revision` grows by one with each command that changed something;
//! - every group id in use is below `next_group`, and `next_group` only grows. So a group that is
//!   below it and not in the image was deleted: a node that slept through the deletion sees that when
//!   it wakes, and no list of deleted groups has to be kept;
//! - the replicas of a partition, or of a coordinator, are distinct brokers, the preferred leader first;
//! - its encoding is at most [`IMAGE_BYTES_MAX`](super::IMAGE_BYTES_MAX) bytes;
//! - there are no coordinators or, from one command on, as many as that command made: never others.

mod features;
mod forms;
mod moves;

pub use moves::Move;

use super::access::AccessTable;
use super::command::{Answer, Command, Refusal};
use super::level::Software;
use super::origin::Origins;
use super::registration::{BrokerState, Listeners, Registration};
use super::settings::Settings;
use crate::config::{COORDINATORS_MAX, ClusterSettings};
use crate::error::{Error, ErrorKind};
use moves::Relocation;
use protocol::partitioner::murmur2;
use protocol::{PARTITIONS_MAX, PartitionId, TopicName};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::{GroupId, planted};
use uuid::Uuid;

/// The place of a partition, or of a coordinator of consumer groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Its Raft group.
    pub group: GroupId,
    /// Its replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas that come with a move; follows from the image's moves.
    #[serde(skip)]
    pub joining: Vec<NodeId>,
}

impl Placement {
    /// How many replicas the group should have. That is an odd number: it has one fewer while a damaged one is rebuilt.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len() | 1
    }

    /// A group whose replicas stay where they are.
    pub fn new(group: GroupId, replicas: Vec<NodeId>) -> Self {
        Self { group, replicas, joining: Vec::new() }
    }

    /// Whether a replica is on the node, or comes to it.
    pub fn is_on(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.joining.contains(&node)
    }

    /// The nodes that may lead it: those with a replica, or with one that comes.
    pub fn candidates(&self) -> Vec<NodeId> {
        self.replicas.iter().chain(&self.joining).copied().collect()
    }
}

/// A topic with its partitions and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The identity of the topic.
    pub id: Uuid,
    /// What was set on it.
    pub settings: Settings,
    /// Its partitions, by number.
    pub partitions: Vec<Placement>,
}

/// All there is to know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    revision: u64,
    cluster: Uuid,
    brokers: BTreeMap<NodeId, Registration>,
    pub(super) topics: BTreeMap<TopicName, Arc<Topic>>,
    next_group: GroupId,
    pub(super) coordinators: Vec<Placement>,
    /// The oldest version that understands this image.
    software: Software,
    /// The versions that the brokers run, as far as they have told.
    versions: BTreeMap<NodeId, Software>,
    /// Where clients of Kafka's protocol reach the brokers.
    listeners: BTreeMap<NodeId, Listeners>,
    /// The groups whose replicas have moved, or are to.
    pub(super) relocations: BTreeMap<GroupId, Relocation>,
    /// The brokers that are not as usual.
    states: BTreeMap<NodeId, BrokerState>,
    /// The brokers that left for good, with the disk that each had.
    removed: BTreeMap<NodeId, Uuid>,
    /// Users and access rules.
    access: Arc<AccessTable>,
    /// What is set for all brokers.
    settings: ClusterSettings,
    /// Of groups that move the replicas that came with an earlier move, which was not over: their groups may have them.
    given_up: BTreeMap<GroupId, Vec<NodeId>>,
    /// The sources of the topics that are copies. [`Image::encode`] writes them separately.
    #[serde(skip)]
    origins: Arc<Origins>,
    /// Whose each group is; follows from `topics` and `coordinators`.
    #[serde(skip)]
    pub(super) groups: BTreeMap<GroupId, Owner>,
    /// The name of each topic by its identity; follows from `topics`.
    #[serde(skip)]
    names: BTreeMap<Uuid, TopicName>,
}

/// The form of an image with replicas that were given up; `forms` has those before it.
const FORM: u8 = 7;
/// [`FORM`] followed by the deleted users. It is written only if there are any, which requires feature level 2.
const FORM_WITH_DELETED_USERS: u8 = 8;
/// [`FORM_WITH_DELETED_USERS`] followed by the origins of copies. It is written only if there are any.
const FORM_WITH_ORIGINS: u8 = 9;

/// Whose log a group's is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Owner {
    Partition(TopicName, PartitionId),
    Coordinator(usize),
}

impl Default for Image {
    fn default() -> Self {
        Self {
            revision: 0,
            cluster: Uuid::nil(),
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            next_group: super::METADATA_GROUP.next(),
            coordinators: Vec::new(),
            software: Software { version: "0.1.0".to_owned(), level: 1 },
            versions: BTreeMap::new(),
            listeners: BTreeMap::new(),
            relocations: BTreeMap::new(),
            states: BTreeMap::new(),
            removed: BTreeMap::new(),
            access: Arc::default(),
            settings: ClusterSettings::new(),
            given_up: BTreeMap::new(),
            origins: Arc::default(),
            groups: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }
}

impl Topic {
    /// A partition's place.
    pub fn partition(&self, partition: PartitionId) -> Option<&Placement> {
        self.partitions.get(usize::try_from(partition.0).ok()?)
    }

    /// How many partitions it has; at least 1.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("at most PARTITIONS_MAX")
    }

    /// How many replicas each partition has.
    pub fn replication_factor(&self) -> u32 {
        let replicas = self.partitions.first().map_or(0, Placement::replication_factor);
        u32::try_from(replicas).expect("at most one replica a broker")
    }
}

impl Image {
    /// Grows with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The cluster's identity; nil before it was founded.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// The feature level of the cluster, with the oldest version that supports it.
    pub fn software(&self) -> &Software {
        &self.software
    }

    /// The version that a broker runs.
    pub fn version_of(&self, broker: NodeId) -> Option<&Software> {
        self.versions.get(&broker)
    }

    /// Where clients of Kafka's protocol reach a broker.
    pub fn listeners_of(&self, broker: NodeId) -> Option<&Listeners> {
        self.listeners.get(&broker)
    }

    /// Every broker that ever registered, by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Registration> {
        self.brokers.values()
    }

    /// The broker of that id.
    pub fn broker(&self, id: NodeId) -> Option<&Registration> {
        self.brokers.get(&id)
    }

    /// What a broker is to do.
    pub fn state_of(&self, broker: NodeId) -> BrokerState {
        self.states.get(&broker).copied().unwrap_or_default()
    }

    /// Users and access rules.
    pub fn access(&self) -> &Arc<AccessTable> {
        &self.access
    }

    /// Returns the sources of the topics that are copies.
    pub fn origins(&self) -> &Origins {
        &self.origins
    }

    /// What is set for all brokers.
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// The brokers that left for good.
    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.removed.keys().copied()
    }

    /// An id that was removed is never used again.
    pub fn check_not_removed(&self, id: NodeId) -> Result<(), Error> {
        if !self.removed.contains_key(&id) || planted!(RemovedReturns) {
            return Ok(());
        }
        let message = format!(
            "node {id} was removed from the cluster: to join again, start it with an id that no node ever had and an \
             empty data directory"
        );
        Err(Error::new(ErrorKind::InvalidRequest, message))
    }

    /// Every topic, by name.
    pub fn topics(&self) -> impl Iterator<Item = (&TopicName, &Arc<Topic>)> {
        self.topics.iter()
    }

    /// The number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// A topic, or the error that says it is unknown.
    pub fn topic(&self, name: &TopicName) -> Result<&Arc<Topic>, Error> {
        self.topics
            .get(name)
            .ok_or_else(|| Error::new(ErrorKind::UnknownTopic, format!("no topic {name}")))
    }

    /// The topic of an identity, if there is one.
    pub fn topic_of(&self, id: Uuid) -> Option<(&TopicName, &Arc<Topic>)> {
        self.topics.get_key_value(self.names.get(&id)?)
    }

    /// A partition's place, or the error that says what is unknown.
    pub fn partition(
        &self,
        name: &TopicName,
        partition: PartitionId,
    ) -> Result<(&Arc<Topic>, &Placement), Error> {
        let topic = self.topic(name)?;
        topic.partition(partition).map(|placed| (topic, placed)).ok_or_else(|| {
            let count = topic.partition_count();
            let message = format!("topic {name} has no partition {partition}; it has {count}");
            Error::new(ErrorKind::UnknownPartition, message)
        })
    }

    /// Which partition's group this is, if it is a partition's.
    pub fn group(
        &self,
        group: GroupId,
    ) -> Option<(&TopicName, PartitionId, &Arc<Topic>, &Placement)> {
        let Owner::Partition(name, partition) = self.groups.get(&group)? else { return None };
        let topic = self.topics.get(name)?;
        Some((name, *partition, topic, topic.partition(*partition)?))
    }

    /// Where a group's replicas are, be it a partition's or a coordinator's.
    pub fn placed(&self, group: GroupId) -> Option<&Placement> {
        match self.groups.get(&group)? {
            Owner::Partition(..) => self.group(group).map(|(.., placed)| placed),
            Owner::Coordinator(at) => self.coordinators.get(*at),
        }
    }

    /// What a group is called in messages.
    pub fn name_of(&self, group: GroupId) -> String {
        match self.groups.get(&group) {
            _ if group == super::METADATA_GROUP => "the metadata".to_owned(),
            Some(Owner::Partition(name, partition)) => format!("{name}-{partition}"),
            Some(Owner::Coordinator(at)) => coordinator_name(*at),
            None => format!("group {group}"),
        }
    }

    /// Whether a group's log is a coordinator's.
    pub fn is_coordinator(&self, group: GroupId) -> bool {
        matches!(self.groups.get(&group), Some(Owner::Coordinator(_)))
    }

    /// The coordinators of consumer groups, with what they are called; none before the first use.
    pub fn coordinators(&self) -> impl Iterator<Item = (String, &Placement)> {
        (0..).map(coordinator_name).zip(&self.coordinators)
    }

    /// The coordinator of a consumer group, with what it is called, once there are any.
    pub fn coordinator_of(&self, consumer_group: &str) -> Option<(String, &Placement)> {
        let count = u32::try_from(self.coordinators.len()).expect("at most COORDINATORS_MAX");
        let at = murmur2(consumer_group.as_bytes()).checked_rem(count)?;
        let at = usize::try_from(at).expect("usize has at least 32 bits");
        self.coordinators.get(at).map(|placed| (coordinator_name(at), placed))
    }

    /// Whether the group existed and is no more.
    pub fn is_deleted(&self, group: GroupId) -> bool {
        group != super::METADATA_GROUP
            && group < self.next_group
            && !self.groups.contains_key(&group)
    }

    /// The partitions that have a replica on `node`.
    pub fn hosted_by(&self, node: NodeId) -> impl Iterator<Item = (&Topic, &Placement)> {
        self.topics.values().flat_map(move |topic| {
            let here = topic.partitions.iter().filter(move |p| p.is_on(node));
            here.map(move |placed| (&**topic, placed))
        })
    }

    /// The coordinators that have a replica on `node`.
    pub fn coordinators_on(&self, node: NodeId) -> impl Iterator<Item = &Placement> {
        self.coordinators.iter().filter(move |placed| placed.is_on(node))
    }

    /// Folds one command in.
    #[expect(clippy::too_many_lines, reason = "one match lists all commands")]
    pub fn apply(&mut self, command: Command) -> Answer {
        self.check_size(&command)?;
        let changed = match command {
            Command::Found { cluster } => self.found(cluster),
            Command::Register(broker) => self.register(broker)?,
            Command::CreateTopic { name, id, placed_at, placement, settings } => {
                self.check_placement(placed_at, &placement, 0, PARTITIONS_MAX)?;
                self.create_topic(&name, id, placement, settings)?
            }
            Command::CreateCopy { name, id, placed_at, placement, settings, origin } => {
                self.check_placement(placed_at, &placement, 0, PARTITIONS_MAX)?;
                self.create_topic(&name, id, placement, settings)?;
                Arc::make_mut(&mut self.origins).insert(id, origin);
                true
            }
            Command::ChangeOrigin(change) => {
                let exists = |id| self.names.contains_key(&id);
                Arc::make_mut(&mut self.origins).apply(change, exists).map_err(Refusal::Rejected)?
            }
            Command::AddPartitions { name, placed_at, placement } => {
                let have = self.topic(&name).map_err(Refusal::Rejected)?.partitions.len();
                self.check_placement(placed_at, &placement, have, PARTITIONS_MAX)?;
                self.add_partitions(&name, placement)
            }
            Command::AlterTopic { name, changes } => self.alter_topic(&name, &changes)?,
            Command::DeleteTopic { name, id } => self.delete_topic(&name, id)?,
            Command::ReserveProducerIds => true,
            Command::NoteSoftware { broker, software } => {
                let before = self.versions.insert(broker, software.clone());
                before.as_ref() != Some(&software)
            }
            Command::NoteListeners { broker, listeners } => {
                let before = self.listeners.insert(broker, listeners.clone());
                before.as_ref() != Some(&listeners)
            }
            Command::Finalize { software } => {
                let is_raised = software.level > self.software.level;
                if is_raised {
                    self.software = software;
                }
                is_raised
            }
            Command::MoveReplicas { placed_at, moves, cause } => {
                self.move_replicas(placed_at, moves, cause)?
            }
            Command::FinishMove { group, since } => self.finish_move(group, since),
            Command::SetBrokerState { broker, state } => self.set_state(broker, state)?,
            Command::RemoveBroker { broker } => self.remove_broker(broker)?,
            Command::Recover { lost, survivors } => self.recover(&lost, survivors)?,
            Command::SetUser { name, user } => {
                Arc::make_mut(&mut self.access).set_user(name, user).map_err(Refusal::Rejected)?
            }
            Command::DeleteUser { name, at_ms } => {
                let access = Arc::make_mut(&mut self.access);
                access.delete_user(name, at_ms).map_err(Refusal::Rejected)?
            }
            Command::ChangeRules { add, remove } => {
                Arc::make_mut(&mut self.access).change_rules(add, &remove)
            }
            Command::SetToken { hash, token } => {
                let access = Arc::make_mut(&mut self.access);
                access.set_token(hash, token).map_err(Refusal::Rejected)?
            }
            Command::SetQuota { owner, quota } => {
                Arc::make_mut(&mut self.access).set_quota(owner, quota)
            }
            Command::SetClusterSettings { changes } => self.set_settings(changes),
            Command::CreateCoordinators { .. } if !self.coordinators.is_empty() => false,
            Command::CreateCoordinators { placed_at, placement } => {
                self.check_placement(placed_at, &placement, 0, COORDINATORS_MAX)?;
                self.create_coordinators(placement);
                true
            }
        };
        if changed {
            self.revision += 1;
        }
        Ok(self.revision)
    }

    /// The image as it stands in checkpoints.
    pub fn encode(&self) -> Vec<u8> {
        match self.access.deleted_users() {
            deleted if !self.origins.is_empty() && !planted!(OriginNotStored) => {
                storage::codec::encode_versioned(FORM_WITH_ORIGINS, &(self, deleted, &self.origins))
            }
            none if none.is_empty() => storage::codec::encode_versioned(FORM, self),
            deleted => storage::codec::encode_versioned(FORM_WITH_DELETED_USERS, &(self, deleted)),
        }
    }

    /// Reads an image of this form or of an earlier one.
    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let form = storage::codec::version_of(bytes);
        let mut image = match Self::decode_earlier(form, bytes)? {
            Some(image) => image,
            None if form == FORM => storage::codec::decode(bytes)?,
            None if form == FORM_WITH_DELETED_USERS => {
                let (mut image, deleted): (Self, _) = storage::codec::decode(bytes)?;
                Arc::make_mut(&mut image.access).restore_deleted_users(deleted);
                image
            }
            None if form == FORM_WITH_ORIGINS => {
                let (mut image, deleted, origins): (Self, _, _) = storage::codec::decode(bytes)?;
                Arc::make_mut(&mut image.access).restore_deleted_users(deleted);
                Self { origins, ..image }
            }
            None => {
                let why = format!(
                    "the metadata has form {form}; this version knows forms up to {FORM_WITH_ORIGINS}"
                );
                return Err(io::Error::new(io::ErrorKind::Unsupported, why));
            }
        };
        for (name, topic) in &image.topics {
            image.names.insert(topic.id, name.clone());
            for (number, placed) in (0..).zip(&topic.partitions) {
                let owner = Owner::Partition(name.clone(), PartitionId(number));
                image.groups.insert(placed.group, owner);
            }
        }
        for (at, placed) in image.coordinators.iter().enumerate() {
            image.groups.insert(placed.group, Owner::Coordinator(at));
        }
        image.restore_joining();
        Ok(image)
    }

    fn found(&mut self, cluster: Uuid) -> bool {
        let new = self.cluster.is_nil();
        if new {
            self.cluster = cluster;
        }
        new
    }

    fn register(&mut self, broker: Registration) -> Result<bool, Refusal> {
        self.check_not_removed(broker.id).map_err(Refusal::Rejected)?;
        if let Some(known) = self.brokers.get(&broker.id) {
            if known.disk != broker.disk && !planted!(ReuseWipedId) {
                let message = wiped_disk(broker.id, known.disk, broker.disk);
                return Err(Refusal::Rejected(Error::new(ErrorKind::InvalidRequest, message)));
            }
            if *known == broker {
                return Ok(false);
            }
        }
        self.brokers.insert(broker.id, broker);
        Ok(true)
    }

    fn set_settings(&mut self, changes: BTreeMap<String, Option<String>>) -> bool {
        let before = self.settings.clone();
        for (name, value) in changes {
            match value {
                Some(value) => self.settings.insert(name, value),
                None => self.settings.remove(&name),
            };
        }
        before != self.settings
    }

    fn set_state(&mut self, broker: NodeId, state: BrokerState) -> Result<bool, Refusal> {
        self.check_known(broker)?;
        if self.state_of(broker) == state {
            return Ok(false);
        }
        match state {
            BrokerState::Active => self.states.remove(&broker),
            BrokerState::Draining | BrokerState::Leaving => self.states.insert(broker, state),
        };
        Ok(true)
    }

    fn remove_broker(&mut self, broker: NodeId) -> Result<bool, Refusal> {
        if self.removed.contains_key(&broker) {
            return Ok(false);
        }
        self.check_known(broker)?;
        let replicas = self.hosted_by(broker).count() + self.coordinators_on(broker).count();
        if replicas > 0 {
            let message = format!("broker {broker} still has {replicas} replicas");
            return Err(Refusal::Rejected(Error::new(ErrorKind::PolicyViolation, message)));
        }
        self.strike_out(broker);
        Ok(true)
    }

    /// Forgets a broker but for its id and its disk.
    pub(super) fn strike_out(&mut self, broker: NodeId) {
        let known = self.brokers.remove(&broker);
        self.removed.insert(broker, known.map(|known| known.disk).unwrap_or_default());
        self.versions.remove(&broker);
        self.listeners.remove(&broker);
        self.states.remove(&broker);
    }

    pub(super) fn check_known(&self, broker: NodeId) -> Result<(), Refusal> {
        if self.brokers.contains_key(&broker) {
            return Ok(());
        }
        let error = Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}"));
        Err(Refusal::Rejected(error))
    }

    /// The structure that no proposer may get wrong; bounds that can change between versions are the
    /// proposer's to check.
    pub(super) fn check_placement(
        &self,
        placed_at: u64,
        placement: &[Vec<NodeId>],
        have: usize,
        most: u32,
    ) -> Result<(), Refusal> {
        if placed_at != self.revision {
            return Err(Refusal::Stale);
        }
        let rejected = |message: String| {
            Err(Refusal::Rejected(Error::new(ErrorKind::InvalidSettings, message)))
        };
        let count = have + placement.len();
        if placement.is_empty() || u32::try_from(count).is_ok_and(|count| count > most) {
            return rejected(format!("{count} placements; 1 to {most} are allowed"));
        }
        for (number, replicas) in placement.iter().enumerate() {
            let mut distinct = replicas.clone();
            distinct.sort_unstable();
            distinct.dedup();
            if replicas.is_empty()
                || distinct.len() != replicas.len()
                || distinct.iter().any(|node| !self.brokers.contains_key(node))
            {
                return rejected(format!("placement {number} is not a set of known brokers"));
            }
        }
        Ok(())
    }

    fn create_topic(
        &mut self,
        name: &TopicName,
        id: Uuid,
        placement: Vec<Vec<NodeId>>,
        settings: BTreeMap<String, String>,
    ) -> Result<bool, Refusal> {
        if self.topics.contains_key(name) {
            let error = Error::new(ErrorKind::TopicExists, format!("topic {name} exists"));
            return Err(Refusal::Rejected(error));
        }
        let settings = Settings::of(settings);
        self.names.insert(id, name.clone());
        self.topics.insert(name.clone(), Arc::new(Topic { id, settings, partitions: Vec::new() }));
        Ok(self.add_partitions(name, placement))
    }

    fn add_partitions(&mut self, name: &TopicName, placement: Vec<Vec<NodeId>>) -> bool {
        let Some(topic) = self.topics.get_mut(name) else { return false };
        let topic = Arc::make_mut(topic);
        for replicas in placement {
            let group = self.next_group;
            self.next_group = group.next();
            let number = PartitionId(topic.partition_count());
            self.groups.insert(group, Owner::Partition(name.clone(), number));
            topic.partitions.push(Placement::new(group, replicas));
        }
        true
    }

    fn create_coordinators(&mut self, placement: Vec<Vec<NodeId>>) {
        for replicas in placement {
            let group = self.next_group;
            self.next_group = group.next();
            self.groups.insert(group, Owner::Coordinator(self.coordinators.len()));
            self.coordinators.push(Placement::new(group, replicas));
        }
    }

    fn alter_topic(
        &mut self,
        name: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<bool, Refusal> {
        let settings = self.topic(name).map_err(Refusal::Rejected)?.settings.with(changes);
        let Some(topic) = self.topics.get_mut(name) else { return Ok(false) };
        let is_news = topic.settings != settings;
        if is_news {
            Arc::make_mut(topic).settings = settings;
        }
        Ok(is_news)
    }

    fn delete_topic(&mut self, name: &TopicName, id: Uuid) -> Result<bool, Refusal> {
        let topic = Arc::clone(self.topic(name).map_err(Refusal::Rejected)?);
        if topic.id != id {
            let message = format!("topic {name} was made anew meanwhile");
            return Err(Refusal::Rejected(Error::new(ErrorKind::UnknownTopic, message)));
        }
        for placed in &topic.partitions {
            self.groups.remove(&placed.group);
            self.relocations.remove(&placed.group);
            self.given_up.remove(&placed.group);
        }
        if self.origins.get(id).is_some() {
            Arc::make_mut(&mut self.origins).remove(id);
        }
        self.names.remove(&id);
        self.topics.remove(name);
        Ok(true)
    }
}

fn coordinator_name(at: usize) -> String {
    format!("coordinator {at}")
}

/// What a node is told whose id belongs to another disk.
pub fn wiped_disk(id: NodeId, known: Uuid, came: Uuid) -> String {
    format!(
        "node {id} is registered with disk {known} but came with disk {came}: \
         give the wiped node a new id, or give it its disk back"
    )
}

#[cfg(test)]
impl Image {
    /// So many brokers, from 1 on, for tests.
    pub(crate) fn with_brokers(count: u64) -> Self {
        let mut image = Self::default();
        for id in 1..=count {
            let (http, peer) = (String::new(), String::new());
            let broker = Registration { id: NodeId(id), http, peer, rack: None, disk: Uuid::nil() };
            image.apply(Command::Register(broker)).unwrap();
        }
        image
    }
}

#[cfg(test)]
#[path = "image_tests.rs"]
mod tests;
