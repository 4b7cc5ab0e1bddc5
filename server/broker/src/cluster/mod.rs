//! The cluster's metadata, and the requests that change it, from any node.
//!
//! ```text
//!   Cluster ── topics, settings, views ── served from this node's copy of the metadata
//!     ├── changes ── sent to the controller, then awaited on every broker
//!     │     └── calls, request, assignment, access_change, move_request, queue_plans, plan
//!     ├── settings, declared ── validation, defaults and spellings of settings
//!     ├── readiness ── whether this node can serve requests
//!     ├── freshness ── checks that the local metadata is not stale
//!     ├── claims ── topics that mirrors and restores write
//!     ├── listeners ── matches Kafka listeners whose names differ between brokers
//!     ├── in_sync ── the in-sync replicas of partitions, from their leaders
//!     └── producer_ids ── unique IDs for idempotent producers
//! ```
//!
//! Settings are made canonical twice: by the node that receives the request, because the controller
//! may run an older version, and by the controller. Only the controller rejects them, because its
//! metadata is current.

mod access_change;
mod assignment;
mod calls;
mod changes;
mod claims;
mod declared;
mod freshness;
mod in_sync;
pub mod listeners;
mod move_request;
mod plan;
mod producer_ids;
mod queue_plans;
mod readiness;
mod request;
mod settings;

pub(crate) use access_change::AccessChange;
pub use assignment::ReplicaAssignment;
pub use calls::{AwaitReconciliation, Change, ChangeResult, Register};
pub use changes::LocalController;
pub use declared::{DeclaredSetting, SettingSource};
pub use in_sync::GetInSync;
pub use move_request::{MoveRequest, PartitionMove};
pub use plan::Plan;
pub use queue_plans::{QUEUE_PARTITIONS_MAX, QUEUE_TOPICS_MAX, QUEUES_MAX};
pub(crate) use queue_plans::{QueueChange, QueueOffsets};
pub use readiness::{NOT_CAUGHT_UP, Unready, UnreadyPart};
pub use request::{Created, NewTopic, count};
pub use settings::{
    check_growth, check_keeps_dead_letters, check_partitions, check_registry, cluster_settings,
    topic_changes, topic_settings, with_defaults,
};

use crate::liveness::Liveness;
use crate::replicas::Replicas;
use crate::routing::ConfirmedImage;
use crate::routing::Router;
use crate::standing::Standing;
use in_sync::LaggingReplicas;
use parking_lot::Mutex;
use protocol::TopicName;
use protocol::api::{BrokerView, ClusterView, SettingView, TopicSummary};
use protocol::levels::{DECLARED_SETTINGS_LEVEL, GROWTH_CHECK_LEVEL};
use raft::{Group, NodeId};
use server_core::config::{Config, LiveConfig};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Listeners, Registration, Settings, Software, Topic};
use server_core::security::{Password, UserName};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use thread_safe::ThreadSafe;
use tokio::time::Instant;
use uuid::Uuid;

/// This node's copy of the cluster's metadata, and the requests that change it.
#[derive(ThreadSafe)]
pub struct Cluster {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    /// The Raft group of the metadata.
    metadata: Group,
    standing: Arc<Standing>,
    liveness: Arc<Liveness>,
    startup: Arc<NodeStartupOptions>,
    live: LiveConfig,
    local_controller: OnceLock<Weak<dyn LocalController>>,
    lagging: LaggingReplicas,
    /// The unused producer IDs of the most recently reserved block.
    producer_ids: Mutex<Range<i64>>,
}

/// The state of the metadata group's replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataQuorum {
    /// The controller, if one with a quorum is known.
    pub leader: Option<NodeId>,
    /// The term of the latest entry known to this node.
    pub term: u64,
    /// The index of the latest entry that this node has applied.
    pub committed: u64,
    /// The voting replicas, each with the index of its last entry, if known.
    pub voters: Vec<(NodeId, Option<u64>)>,
    /// The replicas that do not vote, each with its last entry, if known.
    pub observers: Vec<(NodeId, Option<u64>)>,
}

/// The identity and bootstrap options with which this node was started.
pub struct NodeStartupOptions {
    /// The registration that this node sends to the controller.
    pub registration: Registration,
    /// The software version that this node runs.
    pub software: Software,
    /// This node's addresses for Kafka clients.
    pub listeners: Listeners,
    /// The initial members of the cluster, if this node is one of them.
    pub initial_members: Vec<NodeId>,
    /// The peer addresses given with `--join`, if any.
    pub join: Vec<String>,
    /// The initial state to use if this node bootstraps the cluster.
    pub initial_state: ClusterBootstrap,
}

/// The initial state of a newly bootstrapped cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterBootstrap {
    /// The cluster ID, if the certificates already specify one.
    pub cluster: Option<Uuid>,
    /// The first administrator. It is also created later if the cluster has no administrator.
    pub admin: Option<(UserName, Password)>,
}

impl ClusterBootstrap {
    /// Fails if the certificates are for another cluster than `cluster`, which is nil until it is
    /// known. Their CA and their administrator would otherwise get access to this cluster's data.
    pub fn check_cluster(&self, cluster: Uuid) -> std::io::Result<()> {
        let Some(other) = self.cluster.filter(|id| !cluster.is_nil() && *id != cluster) else {
            return Ok(());
        };
        let message = format!(
            "the certificates are for cluster {other}, but the data directory belongs to cluster \
             {cluster}: use that cluster's certificates, or create them with `ottla security init \
             --cluster {cluster}`"
        );
        Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, message))
    }
}

impl Cluster {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        metadata: Group,
        startup: NodeStartupOptions,
        live: LiveConfig,
    ) -> Self {
        let standing = Arc::new(Standing::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            metadata.clone(),
            startup.initial_members.clone(),
        ));
        let liveness = Arc::new(Liveness::new(
            Arc::clone(&router),
            Arc::clone(&replicas),
            metadata.clone(),
            Arc::clone(&standing),
        ));
        Self {
            router,
            replicas,
            metadata,
            standing,
            liveness,
            startup: Arc::new(startup),
            live,
            local_controller: OnceLock::new(),
            lagging: LaggingReplicas::default(),
            producer_ids: Mutex::new(0..0),
        }
    }

    /// Returns the liveness and the clocks of the brokers.
    pub fn liveness(&self) -> &Arc<Liveness> {
        &self.liveness
    }

    /// Returns the catch-up, shutdown and rejection state of this node.
    pub fn standing(&self) -> &Arc<Standing> {
        &self.standing
    }

    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    pub fn replicas(&self) -> &Arc<Replicas> {
        &self.replicas
    }

    pub fn metadata_group(&self) -> &Group {
        &self.metadata
    }

    pub fn startup(&self) -> &Arc<NodeStartupOptions> {
        &self.startup
    }

    /// Returns this node's view of the cluster and its brokers.
    pub fn view(&self) -> ClusterView {
        let image = self.router.image();
        let view = |broker: &Registration| BrokerView {
            id: broker.id.0,
            http: broker.http.clone(),
            kafka: image.listeners_of(broker.id).map_or_default(listeners::configured),
            peer: broker.peer.clone(),
            rack: broker.rack.clone(),
            alive: self.liveness.is_alive(broker.id),
            state: image.state_of(broker.id).name().to_owned(),
            replicas: image.replica_count(broker.id),
            version: image.version_of(broker.id).map(|software| software.version.clone()),
            feature_level: image.version_of(broker.id).map(|software| software.level),
        };
        ClusterView {
            cluster_id: image.cluster(),
            node: self.router.id().0,
            controller: self.liveness.controller().map(|controller| controller.0),
            feature_level: image.software().level,
            brokers: image.brokers().map(view).collect(),
        }
    }

    /// Returns the ID of this node.
    pub fn node(&self) -> NodeId {
        self.router.id()
    }

    /// Returns this node's current copy of the metadata.
    pub fn metadata(&self) -> Arc<Image> {
        self.router.image()
    }

    /// Returns the address of a broker's HTTP interface.
    pub fn http_address(&self, node: NodeId) -> Option<String> {
        self.router.image().broker(node).map(|broker| broker.http.clone())
    }

    /// Returns all topics. Fails until this node has caught up with the metadata.
    pub fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        self.check_caught_up()?;
        Ok(self.router.image().topics().map(|(name, topic)| summary(name, topic)).collect())
    }

    /// Returns the summary of a topic.
    pub fn topic(&self, name: &TopicName) -> Result<TopicSummary, Error> {
        Ok(summary(name, self.router.image().topic(name)?))
    }

    /// Returns the settings of a topic.
    pub fn settings(&self, name: &TopicName) -> Result<Vec<SettingView>, Error> {
        let image = self.router.image();
        Ok(self.setting_views(&image, image.topic(name)?))
    }

    /// Returns the settings of a topic as Kafka reports them.
    pub fn declared_settings(&self, name: &TopicName) -> Result<Vec<DeclaredSetting>, Error> {
        let image = self.router.image();
        let topic = image.topic(name)?;
        Ok(declared::as_declared(&topic.settings, self.setting_views(&image, topic)))
    }

    pub fn setting_views(&self, image: &Image, topic: &Topic) -> Vec<SettingView> {
        // Ignore invalid defaults here, because resetting a setting reports them.
        let defaults = settings::cluster_defaults(image, &self.config(), topic);
        settings::setting_views(&topic.settings, &defaults.unwrap_or_default())
    }

    /// Returns the settings that a topic would have after `changes`.
    pub fn settings_after(
        &self,
        topic: &Topic,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Settings, Error> {
        let changes =
            settings::stored_changes(&self.router.image(), &self.config(), topic, changes)?;
        Ok(topic.settings.with(&changes))
    }

    /// Returns the metadata of a topic.
    pub fn lookup(&self, name: &TopicName) -> Result<Arc<Topic>, Error> {
        self.router.image().topic(name).cloned()
    }

    /// Returns a retriable error to send in place of the not-found `error` if this node has not
    /// caught up with the metadata since it started, because the object may exist after all.
    pub fn stale_metadata_error(&self, error: &Error) -> Option<Error> {
        let is_unknown = error.row().status == 404 && error.kind != ErrorKind::NotFound;
        if is_unknown { self.check_caught_up().err() } else { None }
    }

    /// Returns the cluster-wide settings that can change at run time.
    pub fn live_settings(&self) -> Vec<SettingView> {
        self.live.views()
    }

    /// Validates changes of the cluster-wide settings against this node's metadata, and returns the
    /// configuration that this node would have after them.
    pub fn config_after(
        &self,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Config, Error> {
        let image = self.router.image();
        let mut settings = image.settings().clone();
        for (name, value) in cluster_settings(&image, changes)? {
            match value {
                Some(value) => settings.insert(name, value),
                None => settings.remove(&name),
            };
        }
        Ok(self.live.with_cluster(&settings))
    }

    /// Sets (`Some`) cluster-wide settings, or resets (`None`) them to each broker's own
    /// configuration.
    #[boxed]
    pub async fn alter_live_settings(
        &self,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let changes = cluster_settings(&self.router.image(), &changes).unwrap_or(changes);
        self.change_and_propagate(Change::AlterCluster(changes), deadline).await?;
        self.live.set_cluster(self.router.image().settings());
        Ok(())
    }

    /// Returns this node's configuration with the cluster-wide settings of `image`.
    pub(crate) fn config_of(&self, image: &ConfirmedImage) -> Config {
        self.live.with_cluster(image.settings())
    }

    /// Applies the cluster-wide settings to this node whenever they change. Runs for the lifetime
    /// of the broker.
    pub(crate) async fn follow_settings(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut live_changes = self.live.subscribe();
        loop {
            let settings = images.borrow_and_update().settings().clone();
            self.live.set_cluster(&settings);
            let rate = live_changes.borrow_and_update().move_bytes_per_second;
            self.router.node().set_catch_up_bytes_per_second(rate);
            tokio::select! {
                changed = images.changed() => if changed.is_err() { return },
                _ = live_changes.changed() => {}
            }
        }
    }

    /// Finalizes an upgrade by raising the cluster's feature level to the highest that all brokers
    /// support. Afterwards, brokers cannot be downgraded. Fails while any broker supports a lower
    /// level than the others.
    #[boxed]
    pub async fn finalize(&self, deadline: Instant) -> Result<ClusterView, Error> {
        self.change_and_propagate(Change::Finalize, deadline).await?;
        Ok(self.view())
    }

    /// Returns this node's current configuration.
    pub fn config(&self) -> Arc<Config> {
        self.live.current()
    }

    /// Creates a topic, and waits until every partition has a leader or the deadline passes.
    #[boxed]
    pub async fn create_topic(&self, topic: NewTopic, deadline: Instant) -> Result<Created, Error> {
        self.create_assigned_topic(topic, None, deadline).await
    }

    /// Creates a topic like [`Cluster::create_topic`], on the brokers of `assignment` if there is
    /// one.
    ///
    /// An assignment determines the partition count and the replication factor. If `topic`
    /// specifies them, they must match.
    #[boxed]
    pub async fn create_assigned_topic(
        &self,
        mut topic: NewTopic,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let image = self.router.image();
        if !image.has_level(DECLARED_SETTINGS_LEVEL) {
            // A controller of an older version may not know every setting that has no effect.
            topic.config = topic_settings(&image, &topic.config).unwrap_or(topic.config);
        }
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
        let result = self.change_and_propagate(change, deadline).await?;
        result.created.ok_or_else(|| {
            Error::new(
                ErrorKind::Internal,
                "the controller's response does not contain the created topic",
            )
        })
    }

    /// Deletes a topic and frees its disk space on every replica.
    #[boxed]
    pub async fn delete_topic(&self, name: &TopicName, deadline: Instant) -> Result<(), Error> {
        self.change_and_propagate(Change::DeleteTopic(name.clone()), deadline).await.map(drop)
    }

    /// Sets (`Some`) settings of a topic, or resets (`None`) them to what a new topic would get.
    #[boxed]
    pub async fn alter_topic(
        &self,
        name: &TopicName,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let (image, name, given) = (self.router.image(), name.clone(), changes);
        // Resolve the resets here, so that they have the values that this node's guard has judged.
        let changes =
            topic_changes(&image, &self.config(), &name, &given).unwrap_or_else(|_| given.clone());
        let change = if image.has_level(DECLARED_SETTINGS_LEVEL) {
            Change::DeclareSettings { name, changes, given }
        } else {
            Change::AlterTopic { name, changes }
        };
        self.change_and_propagate(change, deadline).await.map(drop)
    }

    /// Validates changes of a topic's settings against this node's metadata, and changes nothing.
    pub fn check_topic_changes(
        &self,
        name: &TopicName,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<(), Error> {
        topic_changes(&self.router.image(), &self.config(), name, changes).map(drop)
    }

    /// Validates the growth of a topic against this node's metadata, and changes nothing.
    pub fn check_growth(&self, name: &TopicName, count: u32) -> Result<(), Error> {
        check_growth(&self.router.image(), name, count)
    }

    /// Fails if the controller could not place the partitions that a topic gains, and changes
    /// nothing.
    #[boxed]
    pub async fn check_placement(
        &self,
        name: &TopicName,
        count: u32,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if !self.router.image().has_level(GROWTH_CHECK_LEVEL) {
            return Ok(());
        }
        let check = Change::CheckGrowth { name: name.clone(), count, assignment };
        self.change(check, deadline).await.map(drop)
    }

    /// Returns all settings that a new topic would have if it were created with `requested`.
    pub fn new_topic_settings(
        &self,
        requested: &BTreeMap<String, String>,
    ) -> Result<Vec<DeclaredSetting>, Error> {
        let (image, config) = (self.router.image(), self.config());
        let settings = Settings::of(with_defaults(&image, &config, requested)?);
        let defaults = topic_settings(&image, &config.new_topic_settings.0)?;
        Ok(declared::as_declared(&settings, settings::setting_views(&settings, &defaults)))
    }

    /// Grows a topic to `count` partitions.
    #[boxed]
    pub async fn add_partitions(
        &self,
        name: &TopicName,
        count: u32,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        self.add_assigned_partitions(name, count, None, deadline).await
    }

    /// Grows a topic to `count` partitions, with the new ones on the brokers of `assignment` if
    /// there is one.
    #[boxed]
    pub async fn add_assigned_partitions(
        &self,
        name: &TopicName,
        count: u32,
        assignment: Option<ReplicaAssignment>,
        deadline: Instant,
    ) -> Result<TopicSummary, Error> {
        let change = match assignment {
            Some(assignment) => {
                let image = self.router.image();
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
        self.change_and_propagate(change, deadline).await?;
        self.topic(name)
    }

    /// Returns this node's view of the metadata group's replicas.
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
            leader: self.liveness.controller(),
            term: watermark.term.get(),
            committed: watermark.applied.map_or(0, raft::Index::get),
            voters: with_position(voters),
            observers: with_position(learners),
        }
    }

    /// Fails if this node has not caught up with the metadata since it started.
    pub fn check_caught_up(&self) -> Result<(), Error> {
        if self.standing.is_caught_up() {
            return Ok(());
        }
        let summary = "this node has not loaded the cluster metadata yet";
        let message = match self.liveness.controller() {
            Some(_) => format!("{summary}; retry"),
            None => format!(
                "{summary}, because {}",
                self.liveness.describe_quorum_loss(&self.router.image())
            ),
        };
        Err(Error::new(ErrorKind::NotReady, message))
    }
}

/// Returns the summary of a topic, as shown in topic lists.
pub fn summary(name: &TopicName, topic: &Topic) -> TopicSummary {
    TopicSummary {
        name: name.to_string(),
        id: topic.id,
        partitions: topic.partition_count(),
        replication_factor: topic.replication_factor(),
    }
}
