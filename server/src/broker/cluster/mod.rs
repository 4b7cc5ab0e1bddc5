//! The cluster: its brokers, its topics and its health, from any node.
//!
//! ```text
//!   Cluster ── topics, settings, views ── from this node's copy of the metadata
//!     ├── changes ── planned and proposed by the leader of the metadata group, then awaited on every broker
//!     │     ├── topic_plans, assignment ── new topics, partitions and settings
//!     │     ├── relocation ── where replicas go that move
//!     │     └── room, capacity ── where new replicas may go
//!     ├── claims ── topics that mirrors and restores write
//!     ├── moves ── replicas that move: asked for, shown, called off
//!     ├── membership ── registers this node; founds the cluster, lets the metadata's voters grow
//!     ├── repair ── replicas leave brokers that are to be emptied, or are gone, and go to those that have least
//!     │     └── balance ── which replicas make it even
//!     ├── rebuild ── replicas whose logs are damaged are made anew
//!     ├── redundancy ── coordinators get three replicas once there are three brokers
//!     ├── safety ── whether a broker can be stopped
//!     ├── probe ── fresh evidence of which brokers are up
//!     ├── recovery ── groups that lost their majority for good
//!     ├── liveness ── which brokers answer, who leads the metadata with a majority
//!     ├── in_sync ── the in-sync replicas of partitions, from their leaders
//!     ├── clocks ── the time by which things are removed for their age
//!     ├── status ── health and descriptions: asks every broker
//!     ├── inventory ── all topics with their offsets, for backups and mirrors
//!     └── producer_ids ── ids that no idempotent producer had before
//! ```
//!
//! Settings are made canonical twice: by the node that receives the request, because the controller may run an older version, and
//! by the controller. Only the controller rejects them, because its metadata is current.

mod access_change;
mod assignment;
mod balance;
mod calls;
mod capacity;
mod changes;
mod claims;
mod clocks;
mod in_sync;
mod inventory;
mod liveness;
mod membership;
mod moves;
mod plan;
mod probe;
mod producer_ids;
mod rebuild;
mod recovery;
mod redundancy;
mod relocation;
mod repair;
mod request;
mod room;
mod safety;
mod status;
mod topic_plans;

pub(super) use access_change::AccessChange;
pub use assignment::ReplicaAssignment;
pub(super) use calls::{Change, GetEnds, GetStatus, Probe, Register, Settle};
pub(crate) use capacity::{connections_max, descriptors};
pub(super) use in_sync::GetInSync;
pub(super) use membership::VOTERS_MAX;
pub use recovery::note_recovery;
pub use relocation::{MoveRequest, PartitionMove};
pub use request::{Created, NewTopic};
pub use status::LedPartition;

use super::replicas::Replicas;
use super::routing::Router;
use crate::config::{Config, LiveConfig};
use crate::error::{Error, ErrorKind};
use crate::metadata::{Image, Listeners, Registration, Settings, Software, Topic};
use crate::security::{Password, UserName};
use in_sync::LaggingReplicas;
use liveness::Liveness;
use parking_lot::Mutex;
use protocol::TopicName;
use protocol::api::{BrokerView, ClusterView, SettingView, TopicSummary};
use raft::{Group, GroupHealth, NodeId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The cluster, as this node takes part in it.
pub struct Cluster {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    /// The Raft group of the metadata.
    metadata: Group,
    origin: Origin,
    plans: Plans,
    liveness: Liveness,
    lagging: LaggingReplicas,
    standing: Standing,
    /// Ids for producers that are left of the newest block.
    producer_ids: Mutex<Range<i64>>,
}

/// The replicas of the cluster's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataQuorum {
    /// Who leads them.
    pub leader: Option<NodeId>,
    /// The term of the newest entry that is known here.
    pub term: u64,
    /// The index of that entry.
    pub committed: u64,
    /// The replicas that vote, with the last entry that each has, as far as that is known here.
    pub voters: Vec<(NodeId, Option<u64>)>,
    /// The replicas that do not vote, each with its last entry, if known.
    pub observers: Vec<(NodeId, Option<u64>)>,
}

/// What this node was told at its start.
pub(super) struct Origin {
    /// This node, as it registers.
    pub(super) me: Registration,
    /// The version that it runs.
    pub(super) software: Software,
    /// Where clients of Kafka's protocol reach it.
    pub(super) listeners: Listeners,
    /// The founders of the cluster, if this node is one.
    pub(super) founders: Vec<NodeId>,
    /// Peer addresses of the cluster to join, if it is to join one.
    pub(super) join: Vec<String>,
    /// What the cluster gets when it is founded.
    pub(super) founding: Founding,
}

/// What a cluster gets when it is founded.
#[derive(Debug, Clone, Default)]
pub struct Founding {
    /// Its identity, if certificates have it already.
    pub cluster: Option<Uuid>,
    /// Its first administrator. A cluster that has no users gets him later, too.
    pub admin: Option<(UserName, Password)>,
}

/// How changes are planned while this node leads the metadata group.
pub(super) struct Plans {
    /// The most replicas that a broker is given.
    pub(super) replicas_max: usize,
    /// How many coordinators of consumer groups are made.
    pub(super) coordinators: u32,
    /// The settings that can change while it runs.
    pub(super) live: LiveConfig,
    /// Held while a change is planned and proposed.
    turn: Semaphore,
}

/// How far this node belongs to its cluster.
struct Standing {
    /// Whether everything was known here once that was committed before this node started: until then what is
    /// unknown may still exist.
    caught_up: watch::Sender<bool>,
    /// Why the cluster refuses this node.
    refused: watch::Sender<Option<String>>,
    /// Cancelled when this node is to be left alone: it goes on to serve, but is not ready.
    leaving: CancellationToken,
}

impl Plans {
    pub(super) fn new(replicas_max: usize, coordinators: u32, live: LiveConfig) -> Self {
        Self { replicas_max, coordinators, live, turn: Semaphore::new(1) }
    }
}

impl Cluster {
    pub(super) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        metadata: Group,
        origin: Origin,
        plans: Plans,
    ) -> Self {
        let standing = Standing {
            caught_up: watch::Sender::new(false),
            refused: watch::Sender::new(None),
            leaving: CancellationToken::new(),
        };
        Self {
            router,
            replicas,
            metadata,
            origin,
            plans,
            liveness: Liveness::default(),
            lagging: LaggingReplicas::default(),
            standing,
            producer_ids: Mutex::new(0..0),
        }
    }

    /// The cluster as this node knows it.
    pub fn view(&self) -> ClusterView {
        let image = self.image();
        let view = |broker: &Registration| BrokerView {
            id: broker.id.0,
            http: broker.http.clone(),
            kafka: image.listeners_of(broker.id).cloned().unwrap_or_default(),
            peer: broker.peer.clone(),
            rack: broker.rack.clone(),
            alive: self.is_alive(broker.id),
            state: image.state_of(broker.id).name().to_owned(),
            replicas: image.hosted_by(broker.id).count() + image.coordinators_on(broker.id).count(),
            version: image.version_of(broker.id).map(|software| software.version.clone()),
            feature_level: image.version_of(broker.id).map(|software| software.level),
        };
        ClusterView {
            cluster_id: image.cluster(),
            node: self.router.id().0,
            controller: self.controller().map(|controller| controller.0),
            feature_level: image.software().level,
            brokers: image.brokers().map(view).collect(),
        }
    }

    /// The nodes that cannot be reached now, with the addresses that were tried and what came of it.
    pub fn unreachable(&self) -> Vec<String> {
        let image = self.image();
        let has_joined = image.broker(self.router.id()).is_some();
        let removed: Vec<NodeId> = image.removed().collect();
        let failures = self.router.node().unreachable().into_iter();
        let failures = failures.filter(|(node, _)| !removed.contains(node));
        let shown = failures.filter(|(node, _)| !has_joined || *node != NodeId::WHOEVER);
        shown
            .map(|(node, why)| match node {
                NodeId::WHOEVER => format!("the cluster to join ({why})"),
                node => format!("node {node} ({why})"),
            })
            .collect()
    }

    /// Whether there are other nodes, and each has proved the cluster's secret since the start.
    pub fn peers_have_proved(&self) -> bool {
        self.router.node().all_proved()
    }

    /// From now on nodes are refused that do not prove the cluster's secret.
    pub fn require_proof(&self) {
        self.router.node().require_proof();
    }

    /// The id of this node.
    pub fn node(&self) -> NodeId {
        self.router.id()
    }

    /// The metadata as this node knows it.
    pub fn metadata(&self) -> Arc<Image> {
        self.image()
    }

    /// The address of a broker's HTTP interface.
    pub fn http_address(&self, node: NodeId) -> Option<String> {
        self.image().broker(node).map(|broker| broker.http.clone())
    }

    /// All topics; refused until this node knows them all.
    pub fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        self.check_caught_up()?;
        Ok(self.image().topics().map(|(name, topic)| summary(name, topic)).collect())
    }

    /// A topic's summary.
    pub fn topic(&self, name: &TopicName) -> Result<TopicSummary, Error> {
        Ok(summary(name, self.image().topic(name)?))
    }

    /// A topic's settings.
    pub fn settings(&self, name: &TopicName) -> Result<Vec<SettingView>, Error> {
        Ok(status::setting_views(&self.image().topic(name)?.settings))
    }

    /// A topic as the metadata has it.
    pub fn lookup(&self, name: &TopicName) -> Result<Arc<Topic>, Error> {
        self.image().topic(name).cloned()
    }

    /// The error to answer instead of one that says that something does not exist, while this node does not know
    /// everything: after a start it has to hear from the metadata group once.
    pub fn not_known_yet(&self, error: &Error) -> Option<Error> {
        let is_unknown = error.row().status == 404 && error.kind != ErrorKind::NotFound;
        if is_unknown { self.check_caught_up().err() } else { None }
    }

    /// The settings of all brokers that can change while they run.
    pub fn live_settings(&self) -> Vec<SettingView> {
        self.plans.live.views()
    }

    /// Sets such settings, or has each broker take its own again.
    pub async fn alter_live_settings(
        &self,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let changes = topic_plans::cluster_settings(&self.image(), &changes).unwrap_or(changes);
        self.change_and_settle(Change::AlterCluster(changes), deadline).await?;
        self.plans.live.set_cluster(self.image().settings());
        Ok(())
    }

    /// Follows what is set for the cluster, for as long as the broker runs.
    pub(in crate::broker) async fn follow_settings(self: Arc<Self>) {
        let (mut images, mut own) = (self.router.images(), self.plans.live.changes());
        loop {
            let settings = images.borrow_and_update().settings().clone();
            self.plans.live.set_cluster(&settings);
            let rate = own.borrow_and_update().move_bytes_per_second;
            self.router.node().set_catch_up_bytes_per_second(rate);
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                _ = own.changed() => {}
            }
        }
    }

    /// Raises the feature level of the cluster to the highest that all its brokers support, and ends an upgrade by that:
    /// older versions cannot come back. Refused while a broker runs an older version than others.
    pub async fn finalize(&self, deadline: Instant) -> Result<ClusterView, Error> {
        self.change_and_settle(Change::Finalize, deadline).await?;
        Ok(self.view())
    }

    /// The settings of this node as they are now.
    pub fn config(&self) -> Arc<Config> {
        self.plans.live.now()
    }

    /// Creates a topic; returns once every partition has a leader, or the deadline has come.
    pub async fn create_topic(&self, topic: NewTopic, deadline: Instant) -> Result<Created, Error> {
        self.create_assigned_topic(topic, None, deadline).await
    }

    /// Creates a topic like [`Cluster::create_topic`], on the brokers of `assignment` if there is one.
    ///
    /// An assignment determines the partition count and the replication factor. If `topic` specifies them, they must match.
    pub async fn create_assigned_topic(
        &self,
        mut topic: NewTopic,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let image = self.image();
        topic.config = topic_plans::topic_settings(&image, &topic.config).unwrap_or(topic.config);
        let change = match assignment {
            Some(assignment) => {
                let partitions = *topic.partitions.get_or_insert(assignment.partition_count());
                let factor =
                    *topic.replication_factor.get_or_insert(assignment.replication_factor());
                assignment.check(&image, 0..partitions, factor)?;
                Change::CreateAssignedTopic { topic, assignment }
            }
            None => Change::CreateTopic(topic),
        };
        let changed = self.change_and_settle(change, deadline).await?;
        changed.created.ok_or_else(|| {
            Error::new(ErrorKind::Internal, "the metadata's answer is not a create's")
        })
    }

    /// Deletes a topic; its disk space returns on every replica.
    pub async fn delete_topic(&self, name: &TopicName, deadline: Instant) -> Result<(), Error> {
        self.change_and_settle(Change::DeleteTopic(name.clone()), deadline).await.map(drop)
    }

    /// Sets (`Some`) or resets (`None`) settings.
    pub async fn alter_topic(
        &self,
        name: &TopicName,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let changes = topic_plans::topic_changes(&self.image(), name, &changes).unwrap_or(changes);
        let change = Change::AlterTopic { name: name.clone(), changes };
        self.change_and_settle(change, deadline).await.map(drop)
    }

    /// Validates changes of a topic's settings against this node's metadata, and changes nothing.
    pub fn check_topic_changes(
        &self,
        name: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), Error> {
        topic_plans::topic_changes(&self.image(), name, changes).map(drop)
    }

    /// Returns all settings that a new topic would have if it were created with `requested`.
    pub fn new_topic_settings(
        &self,
        requested: &BTreeMap<String, String>,
    ) -> Result<Vec<SettingView>, Error> {
        let settings = topic_plans::with_defaults(&self.image(), &self.config(), requested)?;
        Ok(status::setting_views(&Settings::of(settings)))
    }

    /// The replication factor of a new topic that specifies none.
    pub fn default_replication_factor(&self) -> u32 {
        let image = self.image();
        topic_plans::default_replication_factor(self.room(&image).brokers(&image))
    }

    /// Grows a topic to `count` partitions.
    pub async fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        self.add_assigned_partitions(name, count, None, deadline).await
    }

    /// Grows a topic to `count` partitions, with the new ones on the brokers of `assignment` if there is one.
    pub async fn add_assigned_partitions(
        &self,
        name: &TopicName,
        count: u32,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        let change = match assignment {
            Some(assignment) => {
                let image = self.image();
                let topic = image.topic(name)?;
                assignment.check(
                    &image,
                    topic.partition_count()..count,
                    topic.replication_factor(),
                )?;
                Change::AddAssignedPartitions { name: name.clone(), count, assignment }
            }
            None => Change::AddPartitions { name: name.clone(), count },
        };
        self.change_and_settle(change, deadline).await?;
        self.topic(name)
    }

    /// Why the replica of the metadata on this node stopped, if it did, and the kind of fault of its log: the node
    /// cannot follow its cluster any more.
    pub fn metadata_failure(&self) -> Option<(Option<raft::Fault>, String)> {
        match self.metadata.health() {
            GroupHealth::Broken(why) => Some((self.metadata.fault(), why)),
            GroupHealth::Running => None,
        }
    }

    /// Waits until the cluster refuses this node, and says why. Never returns while it does not.
    pub async fn refused(&self) -> String {
        let mut refused = self.standing.refused.subscribe();
        match refused.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(why)) => why.clone(),
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// The replicas of the metadata, as this node knows them.
    pub fn metadata_quorum(&self) -> MetadataQuorum {
        let watermark = self.metadata.watermark();
        let (voters, learners) = self.metadata.members();
        let progress = self.metadata.replicas().unwrap_or_default();
        let position = |node: NodeId| {
            if node == self.router.id() {
                return watermark.applied.map(raft::Index::get);
            }
            let found = progress.iter().find(|replica| replica.member.node == node)?;
            found.matching.map(raft::Index::get)
        };
        let with_position =
            |nodes: Vec<NodeId>| nodes.into_iter().map(|node| (node, position(node))).collect();
        MetadataQuorum {
            leader: self.controller(),
            term: watermark.term.get(),
            committed: watermark.applied.map_or(0, raft::Index::get),
            voters: with_position(voters),
            observers: with_position(learners),
        }
    }

    /// Whether a broker answers. This one does.
    pub fn answers(&self, broker: NodeId) -> bool {
        self.is_alive(broker)
    }

    /// From now on this node is not ready: callers find their way to others.
    pub(super) fn leave(&self) {
        self.standing.leaving.cancel();
    }

    /// Refuses what depends on knowing everything, while this node does not.
    pub(crate) fn check_caught_up(&self) -> Result<(), Error> {
        if *self.standing.caught_up.borrow() {
            return Ok(());
        }
        let message = "this node has started and does not know yet what there is; ask again";
        Err(Error::new(ErrorKind::NotReady, message))
    }

    /// Returns once everything is known here that was committed before this node started.
    pub(in crate::broker) async fn until_caught_up(&self) {
        let mut caught_up = self.standing.caught_up.subscribe();
        // It cannot fail: the sender is part of this.
        drop(caught_up.wait_for(|is_caught_up| *is_caught_up).await);
    }

    fn image(&self) -> Arc<Image> {
        self.router.image()
    }
}

/// A topic in a list.
fn summary(name: &TopicName, topic: &Topic) -> TopicSummary {
    TopicSummary {
        name: name.to_string(),
        id: topic.id,
        partitions: topic.partition_count(),
        replication_factor: topic.replication_factor(),
    }
}
