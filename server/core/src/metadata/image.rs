//! The metadata image: the cluster's metadata as of one committed command, computed as a pure fold
//! over commands.
//!
//! Invariants:
//!
//! - `revision` increases by one with each command that changes the image. A
//!   [fork](super::fork) skips revisions and group ids, whose logs are kept.
//! - Every Raft group id in use is below `next_group`, which only increases. A group id that is
//!   below it and not in the image has therefore been deleted. A node that was down during the
//!   deletion can detect this when it returns, without a list of deleted groups.
//! - Each Raft group belongs to one partition or coordinator. A topic has 1 to `PARTITIONS_MAX`
//!   partitions.
//! - A group has at least one replica. Its current and joining replicas are on distinct brokers,
//!   each of which is registered or removed. No broker is both.
//! - The joining replicas of a group are those that its move adds, and those that replaced moves
//!   have added. From its first move on, each of its replicas has an incarnation.
//! - No entry outlives its object: a move belongs to an existing group, an origin to an existing
//!   topic, a broker state to a registered broker, and a token to an existing user.
//! - Only the commands that manage brokers, restore redundancy or revoke access are accepted if
//!   they may grow the encoded image beyond [`IMAGE_BYTES_MAX`](super::IMAGE_BYTES_MAX).
//! - From feature level 6 on, the move state has a removed broker only while it has a replica
//!   there.
//! - From feature level 7 on, the number of a topic's key homes never changes.
//! - From feature level 7 on, a deletion of `_schemas` is never forgotten.
//! - A single replica is recorded as chosen only from feature level 8 on, for an existing topic.
//! - From feature level 9 on, a deleted topic's name is reserved until it is released, and no topic
//!   has a reserved name.
//! - The running totals equal those that are computed from the rest of the image.
//! - The coordinators are created by a single command, and their number never changes afterwards.
//!
//! The maps that grow with the partitions are persistent, so a copy of the image shares them, and a
//! change copies only the paths to its own entries.

mod features;
mod formats;
mod holds;
mod invariants;
mod moves;
#[path = "../history/image.rs"]
mod old_formats;
mod queues;
mod racks;
mod recovery;
mod reserved_names;
mod single_replicas;
mod totals;

pub(super) use holds::HOLD_VERSION;
pub use holds::{HoldChange, MirrorHold};
pub use moves::Move;
pub use recovery::Recreation;
pub use reserved_names::{NameRelease, Reservation};
pub(super) use single_replicas::CHOICE_VERSION;
pub use single_replicas::SingleReplicaChoice;
pub(super) use totals::{empty_topic_bytes, replica_list_bytes, string_bytes};

use super::access::AccessTable;
use super::apply_limits::COORDINATORS_MAX;
use super::command::{Command, CommandResult, Refusal};
use super::fork::Fork;
use super::level::Software;
use super::origin::Origins;
use super::queue::Queue;
use super::registration::{BrokerState, Listeners, Registration};
use super::settings::Settings;
use super::tier_location::{CHANGE_VERSION, LocationChange, TierLocation};
use crate::config::ClusterSettings;
use crate::error::{Error, ErrorKind};
use crate::history::rules::REPLICA_GROWTH_LEVEL;
use crate::history::rules::{LOST_SCHEMAS_LEVEL, REQUEST_KEYS_LEVEL, TIER_MANIFESTS_LEVEL};
use crate::invariants::enforce;
use holds::StoredHolds;
use moves::Relocation;
use protocol::partitioner::murmur2;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use rpds::{RedBlackTreeMapSync as PersistentMap, RedBlackTreeSetSync as PersistentSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::{GroupId, planted};
use totals::{KEY_HOMES_BYTES, Totals};
use uuid::Uuid;

/// The replica assignment of a partition or a group coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The id of the Raft group.
    pub group: GroupId,
    /// The replicas, preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas that a move in progress has added. They are derived from the image's moves.
    #[serde(skip)]
    pub joining: Vec<NodeId>,
}

impl Placement {
    /// Returns the intended number of replicas, which is always odd. The group has one replica
    /// fewer while a damaged one is rebuilt.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len() | 1
    }

    /// Creates a placement with no move in progress.
    pub fn new(group: GroupId, replicas: Vec<NodeId>) -> Self {
        Self { group, replicas, joining: Vec::new() }
    }

    /// Returns whether `node` has a current or joining replica.
    pub fn is_on(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.joining.contains(&node)
    }

    /// Returns the nodes that may lead the group: those with a current or joining replica.
    pub fn candidates(&self) -> Vec<NodeId> {
        self.replicas.iter().chain(&self.joining).copied().collect()
    }
}

/// A topic with its partitions and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The id of the topic.
    pub id: Uuid,
    /// The settings of the topic.
    pub settings: Settings,
    /// The placement of each partition, indexed by partition number.
    pub partitions: Vec<Placement>,
}

/// The complete cluster metadata at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    revision: u64,
    cluster: Uuid,
    brokers: BTreeMap<NodeId, Registration>,
    pub(super) topics: PersistentMap<TopicName, Arc<Topic>>,
    next_group: GroupId,
    pub(super) coordinators: Vec<Placement>,
    /// The cluster's feature level, with the oldest version that can read this image.
    software: Software,
    /// The version that each broker last reported.
    versions: BTreeMap<NodeId, Software>,
    /// The advertised Kafka listeners of each broker.
    listeners: BTreeMap<NodeId, Listeners>,
    /// The move state of each group that has been or is being reassigned.
    pub(super) relocations: PersistentMap<GroupId, Arc<Relocation>>,
    /// The state of each broker that is not active.
    states: BTreeMap<NodeId, BrokerState>,
    /// The permanently removed brokers, with their disk ids.
    removed: BTreeMap<NodeId, Uuid>,
    /// Users, tokens, ACLs and quotas.
    access: Arc<AccessTable>,
    /// The cluster-wide broker settings.
    settings: ClusterSettings,
    /// For each moving group, the replicas added by an earlier move that was replaced before it
    /// finished. They may still be members of the group.
    given_up: BTreeMap<GroupId, Vec<NodeId>>,
    /// The sources of the topics that are copies. [`Image::encode`] writes them separately.
    #[serde(skip)]
    origins: Arc<Origins>,
    /// The queues by name. [`Image::encode`] writes them separately.
    #[serde(skip)]
    queues: Arc<BTreeMap<String, Arc<Queue>>>,
    /// What is recorded about the tier location. [`Image::encode`] writes it separately.
    #[serde(skip)]
    tier_location: Arc<TierLocation>,
    /// The [key homes](Self::key_homes) of the topics that have more partitions than homes.
    /// [`Image::encode`] writes them separately.
    #[serde(skip)]
    key_homes: PersistentMap<Uuid, u32>,
    /// [`Image::encode`] writes it separately.
    #[serde(skip)]
    has_deleted_registry: bool,
    /// The recoveries of the metadata. [`Image::encode`] writes them separately.
    #[serde(skip)]
    forks: Vec<Fork>,
    /// The topics whose single replica was chosen. [`Image::encode`] writes them separately.
    #[serde(skip)]
    pub(super) single_replica_topics: PersistentSet<Uuid>,
    /// The names of deleted topics that cannot be used yet. [`Image::encode`] writes them
    /// separately.
    #[serde(skip)]
    reserved_names: PersistentMap<TopicName, Reservation>,
    /// The holds of mirrors, and the running time. [`Image::encode`] writes them separately.
    #[serde(skip)]
    holds: Arc<StoredHolds>,
    /// The owner of each Raft group, derived from `topics` and `coordinators`.
    #[serde(skip)]
    pub(super) groups: PersistentMap<GroupId, RaftGroupOwner>,
    /// The name of each topic by id, derived from `topics`.
    #[serde(skip)]
    names: PersistentMap<Uuid, TopicName>,
    #[serde(skip)]
    pub(super) totals: Totals,
}

/// The partition or coordinator that a Raft group belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RaftGroupOwner {
    Partition(TopicName, PartitionId),
    Coordinator(usize),
}

impl Default for Image {
    fn default() -> Self {
        Self {
            revision: 0,
            cluster: Uuid::nil(),
            brokers: BTreeMap::new(),
            topics: PersistentMap::default(),
            next_group: super::METADATA_GROUP.next(),
            coordinators: Vec::new(),
            software: Software { version: "0.1.0".to_owned(), level: 1 },
            versions: BTreeMap::new(),
            listeners: BTreeMap::new(),
            relocations: PersistentMap::default(),
            states: BTreeMap::new(),
            removed: BTreeMap::new(),
            access: Arc::default(),
            settings: ClusterSettings::new(),
            given_up: BTreeMap::new(),
            origins: Arc::default(),
            queues: Arc::default(),
            tier_location: Arc::default(),
            key_homes: PersistentMap::default(),
            has_deleted_registry: false,
            forks: Vec::new(),
            single_replica_topics: PersistentSet::default(),
            reserved_names: PersistentMap::default(),
            holds: Arc::default(),
            groups: PersistentMap::default(),
            names: PersistentMap::default(),
            totals: Totals::default(),
        }
    }
}

impl Topic {
    /// Returns the placement of a partition, if it exists.
    pub fn partition(&self, partition: PartitionId) -> Option<&Placement> {
        self.partitions.get(usize::try_from(partition.0).ok()?)
    }

    /// Returns the number of partitions, which is at least 1.
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("at most PARTITIONS_MAX")
    }

    /// Returns the number of replicas per partition.
    pub fn replication_factor(&self) -> u32 {
        let replicas = self.partitions.first().map_or(0, Placement::replication_factor);
        u32::try_from(replicas).expect("at most one replica per broker")
    }
}

impl Image {
    /// Returns the revision, which increases with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the cluster id, which is nil until the cluster has been bootstrapped.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Returns the feature level of the cluster, with the oldest version that supports it.
    pub fn software(&self) -> &Software {
        &self.software
    }

    /// Returns the version that a broker last reported.
    pub fn version_of(&self, broker: NodeId) -> Option<&Software> {
        self.versions.get(&broker)
    }

    /// Returns the advertised Kafka listeners of a broker.
    pub fn listeners_of(&self, broker: NodeId) -> Option<&Listeners> {
        self.listeners.get(&broker)
    }

    /// Returns the registered brokers that have not been removed, sorted by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Registration> {
        self.brokers.values()
    }

    /// Returns the registration of a broker.
    pub fn broker(&self, id: NodeId) -> Option<&Registration> {
        self.brokers.get(&id)
    }

    /// Returns whether a broker is active, draining or leaving.
    pub fn state_of(&self, broker: NodeId) -> BrokerState {
        self.states.get(&broker).copied().unwrap_or_default()
    }

    /// Returns the users, tokens, ACLs and quotas.
    pub fn access(&self) -> &Arc<AccessTable> {
        &self.access
    }

    /// Returns the sources of the topics that are copies.
    pub fn origins(&self) -> &Origins {
        &self.origins
    }

    /// Returns what is recorded about the tier location.
    pub fn tier_location(&self) -> &TierLocation {
        &self.tier_location
    }

    /// Returns how many of a topic's first partitions keep its idempotency keys: those that it had
    /// when it was created, or when feature level 7 was finalized.
    pub fn key_homes(&self, topic: &Topic) -> u32 {
        self.key_homes.get(&topic.id).copied().unwrap_or_else(|| topic.partition_count())
    }

    /// Returns whether a topic `_schemas` was ever deleted. Records may still carry its ids.
    pub fn has_deleted_registry(&self) -> bool {
        self.has_deleted_registry
    }

    /// Returns the cluster-wide broker settings.
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// Returns the ids of the permanently removed brokers.
    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.removed.keys().copied()
    }

    /// Rejects the id of a removed broker, which can never be reused.
    pub fn check_not_removed(&self, id: NodeId) -> Result<(), Error> {
        if planted!(RemovedReturns) {
            return Ok(());
        }
        if !self.removed.contains_key(&id) {
            return Ok(());
        }
        let message = format!(
            "node {id} was removed from the cluster: to join again, start it with a new, unused id and an \
             empty data directory; keep this one until the cluster is healthy"
        );
        Err(Error::new(ErrorKind::InvalidRequest, message))
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = (&TopicName, &Arc<Topic>)> {
        self.topics.iter()
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// Returns the topic with this name, or an `UnknownTopic` error.
    pub fn topic(&self, name: &TopicName) -> Result<&Arc<Topic>, Error> {
        self.topics
            .get(name)
            .ok_or_else(|| Error::new(ErrorKind::UnknownTopic, format!("no topic {name}")))
    }

    /// Returns the name and topic with this topic id, if it exists.
    pub fn topic_of(&self, id: Uuid) -> Option<(&TopicName, &Arc<Topic>)> {
        self.topics.get_key_value(self.names.get(&id)?)
    }

    /// Returns a partition's topic and placement, or an `UnknownTopic` or `UnknownPartition` error.
    pub fn partition(
        &self,
        name: &TopicName,
        partition: PartitionId,
    ) -> Result<(&Arc<Topic>, &Placement), Error> {
        let topic = self.topic(name)?;
        topic.partition(partition).map(|placement| (topic, placement)).ok_or_else(|| {
            let count = topic.partition_count();
            let message = format!("topic {name} has no partition {partition}; it has {count}");
            Error::new(ErrorKind::UnknownPartition, message)
        })
    }

    /// Returns the partition that a Raft group belongs to, or `None` if it is not a partition's
    /// group.
    pub fn group(
        &self,
        group: GroupId,
    ) -> Option<(&TopicName, PartitionId, &Arc<Topic>, &Placement)> {
        let RaftGroupOwner::Partition(name, partition) = self.groups.get(&group)? else {
            return None;
        };
        let topic = self.topics.get(name)?;
        Some((name, *partition, topic, topic.partition(*partition)?))
    }

    /// Returns the placement of a partition's or coordinator's Raft group.
    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        match self.groups.get(&group)? {
            RaftGroupOwner::Partition(..) => self.group(group).map(|(.., placement)| placement),
            RaftGroupOwner::Coordinator(index) => self.coordinators.get(*index),
        }
    }

    /// Returns the name of a Raft group for use in messages.
    pub fn name_of(&self, group: GroupId) -> String {
        match self.groups.get(&group) {
            _ if group == super::METADATA_GROUP => "the metadata".to_owned(),
            Some(RaftGroupOwner::Partition(name, partition)) => format!("{name}-{partition}"),
            Some(RaftGroupOwner::Coordinator(index)) => coordinator_name(*index),
            None => format!("group {group}"),
        }
    }

    /// Returns whether a Raft group belongs to a coordinator.
    pub fn is_coordinator(&self, group: GroupId) -> bool {
        matches!(self.groups.get(&group), Some(RaftGroupOwner::Coordinator(_)))
    }

    /// Returns the group coordinators with their names. There are none until a consumer group is
    /// first used.
    pub fn coordinators(&self) -> impl Iterator<Item = (String, &Placement)> {
        (0..).map(coordinator_name).zip(&self.coordinators)
    }

    /// Returns the name and placement of a consumer group's coordinator, or `None` if no
    /// coordinators exist yet.
    pub fn coordinator_of(&self, consumer_group: &str) -> Option<(String, &Placement)> {
        let count = u32::try_from(self.coordinators.len()).expect("at most COORDINATORS_MAX");
        let index = murmur2(consumer_group.as_bytes()).checked_rem(count)?;
        let index = usize::try_from(index).expect("usize has at least 32 bits");
        self.coordinators.get(index).map(|placement| (coordinator_name(index), placement))
    }

    /// Returns whether the Raft group has been deleted, or was abandoned by a recovery.
    pub fn is_deleted(&self, group: GroupId) -> bool {
        group != super::METADATA_GROUP
            && group < self.next_group
            && !self.groups.contains_key(&group)
    }

    /// Returns the partitions that have a current or joining replica on `node`.
    pub fn hosted_by(&self, node: NodeId) -> impl Iterator<Item = (&Topic, &Placement)> {
        self.topics.values().flat_map(move |topic| {
            let hosted = topic.partitions.iter().filter(move |p| p.is_on(node));
            hosted.map(move |placement| (&**topic, placement))
        })
    }

    /// Returns the number of current and joining replicas on `node`, including coordinators.
    pub fn replica_count(&self, node: NodeId) -> usize {
        let load = self.totals.load_of(node);
        load.replicas + load.joining
    }

    /// Returns the coordinators that have a current or joining replica on `node`.
    pub fn coordinators_on(&self, node: NodeId) -> impl Iterator<Item = &Placement> {
        self.coordinators.iter().filter(move |placement| placement.is_on(node))
    }

    /// Applies one command and returns the resulting revision.
    pub fn apply(&mut self, command: Command) -> CommandResult {
        let moved = invariants::moved_groups(&command);
        let first_new_group = self.next_group;
        let result = self.execute(command);
        enforce(|| self.check_after_apply(&moved, first_new_group));
        result
    }

    /// Applies an entry of the metadata log. `check` can reject a command before it is applied.
    pub fn apply_entry(
        &mut self,
        entry: &[u8],
        check: impl FnOnce(&Command) -> io::Result<()>,
    ) -> io::Result<CommandResult> {
        if storage::codec::version_of(entry) == CHANGE_VERSION {
            return Ok(self.change_location(storage::codec::decode(entry)?));
        }
        if storage::codec::version_of(entry) == recovery::RECREATION_VERSION {
            return Ok(self.recreate(storage::codec::decode(entry)?));
        }
        if storage::codec::version_of(entry) == CHOICE_VERSION {
            let choice: SingleReplicaChoice = storage::codec::decode(entry)?;
            choice.command.as_ref().map(check).transpose()?;
            return Ok(self.apply_choice(choice));
        }
        if storage::codec::version_of(entry) == reserved_names::RELEASE_VERSION {
            return Ok(Ok(self.release_names(storage::codec::decode(entry)?)));
        }
        if storage::codec::version_of(entry) == HOLD_VERSION {
            return Ok(self.change_holds(storage::codec::decode(entry)?));
        }
        let command = storage::codec::decode(entry)?;
        check(&command)?;
        Ok(self.apply(command))
    }

    fn change_location(&mut self, change: LocationChange) -> CommandResult {
        self.revision += u64::from(Arc::make_mut(&mut self.tier_location).apply(change)?);
        Ok(self.revision)
    }

    fn execute(&mut self, command: Command) -> CommandResult {
        self.check_size(&command)?;
        self.execute_unchecked(command)
    }

    /// Executes a command whatever the size of the result.
    pub(super) fn execute_unchecked(&mut self, command: Command) -> CommandResult {
        let changed = match command {
            Command::Found { cluster } => self.bootstrap(cluster),
            Command::Register(broker) => self.register(broker)?,
            Command::CreateTopic { name, id, placed_at, placement, settings } => {
                self.check_placement(placed_at, &placement, 0, self.partitions_max())?;
                self.create_topic(&name, id, placement, settings)?
            }
            Command::CreateCopy { name, id, placed_at, placement, settings, origin } => {
                self.check_placement(placed_at, &placement, 0, self.partitions_max())?;
                self.create_topic(&name, id, placement, settings)?;
                Arc::make_mut(&mut self.origins).insert(id, origin);
                true
            }
            Command::ChangeOrigin(change) => {
                let exists = |id| self.names.contains_key(&id);
                Arc::make_mut(&mut self.origins).apply(change, exists).map_err(Refusal::Rejected)?
            }
            Command::AddPartitions { name, placed_at, placement } => {
                let existing = self.topic(&name).map_err(Refusal::Rejected)?.partitions.len();
                self.check_placement(placed_at, &placement, existing, self.partitions_max())?;
                self.record_key_homes(&name);
                self.add_partitions(&name, placement)
            }
            Command::AlterTopic { name, changes } => self.alter_topic(&name, &changes)?,
            Command::DeleteTopic { name, id } => self.delete_topic(&name, id)?,
            Command::SetQueue { planned_at, .. } if planned_at != self.revision => {
                return Err(Refusal::Stale);
            }
            Command::SetQueue { queue, .. } => self.set_queue(queue),
            Command::DeleteQueue { name } => self.delete_queue(&name),
            Command::ReserveProducerIds => true,
            Command::NoteSoftware { broker, software } => {
                let previous = self.versions.insert(broker, software.clone());
                previous.as_ref() != Some(&software)
            }
            Command::NoteListeners { broker, listeners } => {
                let previous = self.listeners.insert(broker, listeners.clone());
                previous.as_ref() != Some(&listeners)
            }
            Command::Finalize { software } => {
                let is_raised = software.level > self.software.level;
                if is_raised {
                    let had_choices = self.has_level(REPLICA_GROWTH_LEVEL);
                    self.software = software;
                    self.forget_removed_brokers();
                    if !had_choices && self.has_level(REPLICA_GROWTH_LEVEL) {
                        self.presume_single_replica_choices();
                    }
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
                self.change_access(|access| access.set_user(name, user))?
            }
            Command::DeleteUser { name, at_ms } => {
                self.change_access(|access| access.delete_user(name, at_ms))?
            }
            Command::ChangeRules { add, remove } => {
                self.change_access(|access| Ok(access.change_rules(add, &remove)))?
            }
            Command::SetToken { hash, token } => {
                self.change_access(|access| access.set_token(hash, token))?
            }
            Command::SetQuota { owner, quota } => {
                self.change_access(|access| Ok(access.set_quota(owner, quota)))?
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

    /// Encodes the image for a checkpoint.
    pub fn encode(&self) -> Vec<u8> {
        formats::encode_image(self)
    }

    /// Decodes an image in the current format or an earlier one.
    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let mut image = formats::decode_image(bytes)?;
        for (name, topic) in &image.topics {
            image.names.insert_mut(topic.id, name.clone());
            for (number, placement) in (0..).zip(&topic.partitions) {
                let owner = RaftGroupOwner::Partition(name.clone(), PartitionId(number));
                image.groups.insert_mut(placement.group, owner);
            }
        }
        for (index, placement) in image.coordinators.iter().enumerate() {
            image.groups.insert_mut(placement.group, RaftGroupOwner::Coordinator(index));
        }
        image.totals = Totals::of(&image);
        image.restore_joining();
        Ok(image)
    }

    fn change_access(
        &mut self,
        change: impl FnOnce(&mut AccessTable) -> Result<bool, Error>,
    ) -> Result<bool, Refusal> {
        let result = change(Arc::make_mut(&mut self.access));
        self.totals.access_bytes = self.access.bytes_max();
        result.map_err(Refusal::Rejected)
    }

    fn bootstrap(&mut self, cluster: Uuid) -> bool {
        let is_new = self.cluster.is_nil();
        if is_new {
            self.cluster = cluster;
        }
        is_new
    }

    fn register(&mut self, broker: Registration) -> Result<bool, Refusal> {
        self.check_not_removed(broker.id).map_err(Refusal::Rejected)?;
        if let Some(existing) = self.brokers.get(&broker.id) {
            let mut is_wiped = existing.disk != broker.disk;
            if planted!(ReuseWipedId) {
                is_wiped = false;
            }
            if is_wiped {
                let message = wiped_disk_message(broker.id, existing.disk, broker.disk);
                return Err(Refusal::Rejected(Error::new(ErrorKind::InvalidRequest, message)));
            }
            if *existing == broker {
                return Ok(false);
            }
        }
        self.brokers.insert(broker.id, broker);
        Ok(true)
    }

    fn set_settings(&mut self, changes: BTreeMap<String, Option<String>>) -> bool {
        let previous = self.settings.clone();
        for (name, value) in changes {
            match value {
                Some(value) => self.settings.insert(name, value),
                None => self.settings.remove(&name),
            };
        }
        previous != self.settings
    }

    fn set_state(&mut self, broker: NodeId, state: BrokerState) -> Result<bool, Refusal> {
        self.check_registered(broker)?;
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
        self.check_registered(broker)?;
        let replicas = self.replica_count(broker);
        if replicas > 0 {
            let message = format!("broker {broker} still has {replicas} replicas");
            return Err(Refusal::Rejected(Error::new(ErrorKind::PolicyViolation, message)));
        }
        self.mark_removed(broker);
        self.forget_removed_brokers();
        Ok(true)
    }

    /// Removes a broker, keeping only its id and disk id in the list of removed brokers.
    pub(super) fn mark_removed(&mut self, broker: NodeId) {
        let registration = self.brokers.remove(&broker);
        self.removed.insert(broker, registration.map_or_default(|registration| registration.disk));
        self.versions.remove(&broker);
        self.listeners.remove(&broker);
        self.states.remove(&broker);
    }

    pub(super) fn check_registered(&self, broker: NodeId) -> Result<(), Refusal> {
        if self.brokers.contains_key(&broker) {
            return Ok(());
        }
        let error = Error::new(ErrorKind::UnknownBroker, format!("there is no broker {broker}"));
        Err(Refusal::Rejected(error))
    }

    /// Checks the structural invariants of a placement. Limits that can change between versions are
    /// checked by the proposer instead.
    pub(super) fn check_placement(
        &self,
        placed_at: u64,
        placement: &[Vec<NodeId>],
        existing: usize,
        limit: u32,
    ) -> Result<(), Refusal> {
        if placed_at != self.revision {
            return Err(Refusal::Stale);
        }
        let rejected = |message: String| {
            Err(Refusal::Rejected(Error::new(ErrorKind::InvalidSettings, message)))
        };
        let count = existing + placement.len();
        if placement.is_empty() || u32::try_from(count).is_ok_and(|count| count > limit) {
            return rejected(format!("{count} placements; 1 to {limit} are allowed"));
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
        self.check_not_reserved(name).map_err(Refusal::Rejected)?;
        if self.topics.contains_key(name) {
            let error = Error::new(ErrorKind::TopicExists, format!("topic {name} exists"));
            return Err(Refusal::Rejected(error));
        }
        let settings = Settings::of(settings);
        self.totals.placed_bytes += empty_topic_bytes(name, &settings);
        self.names.insert_mut(id, name.clone());
        if self.tier_location.deleted_topics().contains(&id) {
            Arc::make_mut(&mut self.tier_location).record_creation(id);
        }
        self.topics
            .insert_mut(name.clone(), Arc::new(Topic { id, settings, partitions: Vec::new() }));
        Ok(self.add_partitions(name, placement))
    }

    fn record_key_homes(&mut self, name: &TopicName) {
        let Some(topic) = self.topics.get(name) else { return };
        if self.has_level(REQUEST_KEYS_LEVEL) && !self.key_homes.contains_key(&topic.id) {
            self.key_homes.insert_mut(topic.id, topic.partition_count());
            self.totals.placed_bytes += KEY_HOMES_BYTES;
        }
    }

    fn add_partitions(&mut self, name: &TopicName, placement: Vec<Vec<NodeId>>) -> bool {
        let Some(topic) = self.topics.get_mut(name) else { return false };
        let topic = Arc::make_mut(topic);
        for replicas in placement {
            let group = self.next_group;
            self.next_group = group.next();
            let number = PartitionId(topic.partition_count());
            self.groups.insert_mut(group, RaftGroupOwner::Partition(name.clone(), number));
            let placement = Placement::new(group, replicas);
            self.totals.add(&placement);
            topic.partitions.push(placement);
        }
        true
    }

    fn create_coordinators(&mut self, placement: Vec<Vec<NodeId>>) {
        for replicas in placement {
            let group = self.next_group;
            self.next_group = group.next();
            self.groups.insert_mut(group, RaftGroupOwner::Coordinator(self.coordinators.len()));
            let placement = Placement::new(group, replicas);
            self.totals.add(&placement);
            self.coordinators.push(placement);
        }
    }

    fn alter_topic(
        &mut self,
        name: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<bool, Refusal> {
        let settings = self.topic(name).map_err(Refusal::Rejected)?.settings.with(changes);
        let Some(topic) = self.topics.get_mut(name) else { return Ok(false) };
        let is_changed = topic.settings != settings;
        if is_changed {
            self.totals.placed_bytes += empty_topic_bytes(name, &settings);
            self.totals.placed_bytes -= empty_topic_bytes(name, &topic.settings);
            Arc::make_mut(topic).settings = settings;
        }
        Ok(is_changed)
    }

    fn delete_topic(&mut self, name: &TopicName, id: Uuid) -> Result<bool, Refusal> {
        let topic = Arc::clone(self.topic(name).map_err(Refusal::Rejected)?);
        if topic.id != id {
            let message = format!("topic {name} was recreated in the meantime");
            return Err(Refusal::Rejected(Error::new(ErrorKind::UnknownTopic, message)));
        }
        self.reserve_name(name, &topic);
        self.totals.placed_bytes -= empty_topic_bytes(name, &topic.settings);
        for placement in &topic.partitions {
            self.totals.remove(placement);
            self.groups.remove_mut(&placement.group);
            self.remove_relocation(placement.group);
            self.given_up.remove(&placement.group);
        }
        if self.origins.get(id).is_some() {
            Arc::make_mut(&mut self.origins).remove(id);
        }
        if self.key_homes.remove_mut(&id) {
            self.totals.placed_bytes -= KEY_HOMES_BYTES;
        }
        self.single_replica_topics.remove_mut(&id);
        self.unsubscribe_queues(id);
        self.remove_holds(id);
        self.has_deleted_registry |=
            self.has_level(LOST_SCHEMAS_LEVEL) && name.as_str() == crate::registry::TOPIC;
        if self.has_level(TIER_MANIFESTS_LEVEL) {
            Arc::make_mut(&mut self.tier_location).record_deletion(id, topic.settings.is_tiered());
        }
        self.names.remove_mut(&id);
        self.topics.remove_mut(name);
        Ok(true)
    }
}

fn coordinator_name(index: usize) -> String {
    format!("coordinator {index}")
}

/// Returns the error message for a node whose id is registered with a different disk.
pub fn wiped_disk_message(id: NodeId, expected: Uuid, actual: Uuid) -> String {
    format!(
        "node {id} is registered with disk {expected} but started with disk {actual}: \
         give the wiped node a new id, or restore its original disk"
    )
}

impl Image {
    /// Creates an image with brokers 1 to `count`, for the tests of this crate and of the broker.
    pub fn with_brokers(count: u64) -> Self {
        let mut image = Self::default();
        for id in 1..=count {
            let http = String::new();
            let peer = String::new();
            let broker = Registration { id: NodeId(id), http, peer, rack: None, disk: Uuid::nil() };
            image.apply(Command::Register(broker)).expect("each broker has its own id");
        }
        image
    }
}

#[cfg(test)]
#[path = "image_tests.rs"]
mod tests;
