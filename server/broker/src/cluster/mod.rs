//! Cluster administration: brokers, topics and health, available from any node.
//!
//! ```text
//!   Cluster ── topics, settings, views ── served from this node's copy of the metadata
//!     ├── changes ── planned and proposed by the controller, then awaited on every broker
//!     │     ├── topic_plans, assignment ── new topics, partitions and settings
//!     │     ├── single_replicas ── the requests that keep a topic from growing with the cluster
//!     │     └── capacity ── the limit that open files put on replicas
//!     ├── freshness ── checks that the local metadata is not stale
//!     ├── snapshots ── the brokers, disks and logs, as input for the planner
//!     ├── claims ── topics that mirrors and restores write
//!     ├── moves ── starts, lists and cancels replica moves
//!     ├── membership ── registers this node, bootstraps the cluster, chooses the metadata voters
//!     ├── listeners ── matches Kafka listeners whose names differ between brokers
//!     ├── mismatches ── settings that must agree between brokers, but do not
//!     ├── automatic_moves ── runs the planner on the controller, and starts its moves
//!     ├── differences ── reports and keeps replicas that differ
//!     ├── redundancy ── warnings about placements, and predictions of failures
//!     ├── safety ── whether a broker can be stopped
//!     ├── certificates ── the TLS files of every broker, and whether new ones are safe to load
//!     ├── restart ── whether this node has caught up after a start, and when it may stop
//!     ├── probe ── fresh evidence of which brokers are up
//!     ├── recreation ── empty coordinators in place of lost ones
//!     ├── halt ── stops a node that would begin or continue a second history
//!     ├── log_ends ── the positions of replicas, with or without a leader
//!     ├── liveness ── which brokers respond, and whether the controller has a quorum
//!     ├── condition ── which brokers are stopping, stalled or starved
//!     ├── in_sync ── the in-sync replicas of partitions, from their leaders
//!     ├── clocks ── the skew-tolerant time for time-based deletion
//!     ├── status ── the state of every replica, gathered from all brokers
//!     ├── health ── the health report
//!     │     └── blocked ── partitions that an old open transaction blocks
//!     ├── inventory ── all topics with their offsets, for backups and mirrors
//!     └── producer_ids ── unique IDs for idempotent producers
//! ```
//!
//! Settings are made canonical twice: by the node that receives the request, because the controller
//! may run an older version, and by the controller. Only the controller rejects them, because its
//! metadata is current.

mod access_change;
mod assignment;
mod automatic_moves;
mod blocked;
mod calls;
mod capacity;
mod certificates;
mod changes;
mod claims;
mod clocks;
mod condition;
mod declared;
mod differences;
mod event_clock;
mod floor;
mod freshness;
mod generations;
mod halt;
mod health;
mod in_sync;
mod inventory;
mod listeners;
mod liveness;
mod log_ends;
mod membership;
mod mismatches;
mod moves;
mod name_release;
mod plan;
mod probe;
mod producer_ids;
mod queue_plans;
mod recreation;
mod redundancy;
mod request;
mod restart;
mod safety;
mod single_replicas;
mod snapshots;
mod status;
mod tier_probe;
mod topic_plans;

pub use crate::planner::requests::{MoveRequest, PartitionMove, REPLICATION_FACTORS};
pub(super) use crate::planner::voters::VOTERS_MAX;
pub(super) use access_change::AccessChange;
pub use assignment::ReplicaAssignment;
pub use blocked::BLOCKING_AGE_MS;
pub(super) use blocked::GetBlockers;
pub(super) use calls::{
    AwaitReconciliation, Change, GetReplicaEnds, GetStatus, Probe, Register, ReplicaEnd,
};
pub(super) use capacity::open_replicas_max;
pub use capacity::{connections_max, descriptor_limit};
pub(super) use certificates::{CheckTlsFiles, GetCertificates};
pub(super) use condition::GetCondition;
pub use declared::{DeclaredSetting, SettingSource};
pub(super) use differences::{
    GetDifferences, GetDistrusted, METADATA_LOG, difference_view, move_obstacle,
};
pub(super) use floor::RollCall;
pub use halt::release_unused_directory;
pub(super) use halt::{GetForks, Halt, check_not_halted};
pub(super) use in_sync::GetInSync;
pub use membership::{Unready, UnreadyPart};
pub(super) use mismatches::GetSharedSettings;
pub(super) use name_release::ConfirmDeletions;
pub use queue_plans::QUEUE_TOPICS_MAX;
pub(super) use queue_plans::{QUEUE_PARTITIONS_MAX, QUEUES_MAX, QueueChange, QueueOffsets};
pub(super) use recreation::RecreateCoordinators;
pub(super) use redundancy::GetObstacles;
pub use request::{Created, NewTopic};
pub(super) use snapshots::{GetDisk, MEASURE_TIMEOUT};
pub use status::LedPartition;
pub(super) use status::{ClusterStatusReports, Diagnoses};
pub(super) use tier_probe::{ReadProbe, has_tiered_topic, marker_path};

use super::planner::History;
use super::replicas::Replicas;
use super::routing::Router;
use crate::routing::ConfirmedImage;
use in_sync::LaggingReplicas;
use liveness::Liveness;
use parking_lot::Mutex;
use protocol::TopicName;
use protocol::api::{BrokerView, ClusterView, SettingView, TopicSummary};
use protocol::levels::{DECLARED_SETTINGS_LEVEL, GROWTH_CHECK_LEVEL};
use raft::{Group, GroupHealth, NodeId};
use server_core::config::{Config, LiveConfig};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, Listeners, Registration, Settings, Software, Topic};
use server_core::security::{Password, Tls, UserName};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use thread_safe::ThreadSafe;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// This node's interface to the cluster's metadata and administration.
#[derive(ThreadSafe)]
pub struct Cluster {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    /// The Raft group of the metadata.
    metadata: Group,
    startup: NodeStartupOptions,
    planning: ControllerPlanning,
    liveness: Liveness,
    conditions: condition::Conditions,
    diagnoses: OnceLock<Weak<dyn Diagnoses>>,
    lagging: LaggingReplicas,
    membership: NodeMembershipState,
    /// The unused producer IDs of the most recently reserved block.
    producer_ids: Mutex<Range<i64>>,
    /// The TLS files of a secured node.
    tls: OnceLock<Arc<Tls>>,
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
pub(super) struct NodeStartupOptions {
    /// The registration that this node sends to the controller.
    pub(super) registration: Registration,
    /// The software version that this node runs.
    pub(super) software: Software,
    /// This node's addresses for Kafka clients.
    pub(super) listeners: Listeners,
    /// The initial members of the cluster, if this node is one of them.
    pub(super) initial_members: Vec<NodeId>,
    /// The peer addresses given with `--join`, if any.
    pub(super) join: Vec<String>,
    /// The initial state to use if this node bootstraps the cluster.
    pub(super) initial_state: ClusterBootstrap,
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
    pub(crate) fn check_cluster(&self, cluster: Uuid) -> std::io::Result<()> {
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

/// The settings and the lock that this node uses to plan changes while it is the controller.
pub(super) struct ControllerPlanning {
    /// The maximum number of replicas per broker.
    pub(super) replicas_max: usize,
    /// The number of consumer group coordinators to create.
    pub(super) coordinators: u32,
    /// The settings that can change at run time.
    pub(super) live: LiveConfig,
    /// Held while a change is planned and proposed.
    change_lock: Semaphore,
    /// The start of the current interval between balance checks.
    balanced_at: Mutex<Instant>,
    history: Mutex<History>,
    /// The obstacles of the last plan. Empty unless this node is the controller.
    obstacles: Mutex<Vec<String>>,
    /// Allows one prediction at a time, because each measures every log.
    prediction_lock: Semaphore,
}

/// This node's membership state.
struct NodeMembershipState {
    /// Whether this node has applied all metadata that was committed before it started. Until then,
    /// an object that it does not know may still exist.
    caught_up: watch::Sender<bool>,
    /// Whether the replicas on this node have caught up with their leaders since it started.
    replica_catch_up: restart::CatchUp,
    /// The reason why the cluster rejects this node, if it does.
    rejection: watch::Sender<Option<String>>,
    /// The reason why this node must stop at once and stay stopped, if it must.
    halt: OnceLock<String>,
    /// Cancelled when this node begins to shut down. It keeps serving, but reports that it is not
    /// ready.
    stopping: CancellationToken,
}

impl ControllerPlanning {
    pub(super) fn new(replicas_max: usize, coordinators: u32, live: LiveConfig) -> Self {
        let balanced_at = Instant::now().into();
        Self {
            replicas_max,
            coordinators,
            live,
            change_lock: Semaphore::new(1),
            balanced_at,
            history: Mutex::default(),
            obstacles: Mutex::default(),
            prediction_lock: Semaphore::new(1),
        }
    }
}

impl Cluster {
    pub(super) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        metadata: Group,
        startup: NodeStartupOptions,
        planning: ControllerPlanning,
    ) -> Self {
        let membership = NodeMembershipState {
            caught_up: watch::Sender::new(false),
            replica_catch_up: restart::CatchUp::new(),
            rejection: watch::Sender::new(None),
            halt: OnceLock::new(),
            stopping: CancellationToken::new(),
        };
        Self {
            diagnoses: OnceLock::new(),
            router,
            replicas,
            metadata,
            startup,
            planning,
            liveness: Liveness::default(),
            conditions: condition::Conditions::default(),
            lagging: LaggingReplicas::default(),
            membership,
            producer_ids: Mutex::new(0..0),
            tls: OnceLock::new(),
        }
    }

    /// Returns this node's view of the cluster and its brokers.
    pub fn view(&self) -> ClusterView {
        let image = self.image();
        let view = |broker: &Registration| BrokerView {
            id: broker.id.0,
            http: broker.http.clone(),
            kafka: image.listeners_of(broker.id).map_or_default(listeners::configured),
            peer: broker.peer.clone(),
            rack: broker.rack.clone(),
            alive: self.is_alive(broker.id),
            state: image.state_of(broker.id).name().to_owned(),
            replicas: image.replica_count(broker.id),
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

    /// Describes each currently unreachable node, with the address that was tried and the error.
    pub fn unreachable(&self) -> Vec<String> {
        let describe = |(node, reason)| match node {
            NodeId::WHOEVER => format!("the cluster to join ({reason})"),
            node => format!("node {node} ({reason})"),
        };
        self.unreachable_peers().into_iter().map(describe).collect()
    }

    /// Returns whether a peer is unreachable because it does not accept this node's cluster secret.
    pub fn is_secret_refused(&self) -> bool {
        self.unreachable_peers().iter().any(|(node, _)| self.router.node().refuses_secret(*node))
    }

    fn unreachable_peers(&self) -> Vec<(NodeId, String)> {
        let image = self.image();
        let has_joined = image.broker(self.router.id()).is_some();
        let removed: Vec<NodeId> = image.removed().collect();
        let failures = self.router.node().unreachable().into_iter();
        let failures = failures.filter(|(node, _)| !removed.contains(node));
        failures.filter(|(node, _)| !has_joined || *node != NodeId::WHOEVER).collect()
    }

    /// Returns whether this node has peers and all of them have authenticated with the cluster
    /// secret since it started.
    pub fn all_peers_authenticated(&self) -> bool {
        self.router.node().all_peers_authenticated()
    }

    /// Returns the ID of this node.
    pub fn node(&self) -> NodeId {
        self.router.id()
    }

    /// Returns this node's current copy of the metadata.
    pub fn metadata(&self) -> Arc<Image> {
        self.image()
    }

    /// Returns the address of a broker's HTTP interface.
    pub fn http_address(&self, node: NodeId) -> Option<String> {
        self.image().broker(node).map(|broker| broker.http.clone())
    }

    /// Returns all topics. Fails until this node has caught up with the metadata.
    pub fn topics(&self) -> Result<Vec<TopicSummary>, Error> {
        self.check_caught_up()?;
        Ok(self.image().topics().map(|(name, topic)| summary(name, topic)).collect())
    }

    /// Returns the summary of a topic.
    pub fn topic(&self, name: &TopicName) -> Result<TopicSummary, Error> {
        Ok(summary(name, self.image().topic(name)?))
    }

    /// Returns the settings of a topic.
    pub fn settings(&self, name: &TopicName) -> Result<Vec<SettingView>, Error> {
        let image = self.image();
        Ok(self.setting_views(&image, image.topic(name)?))
    }

    /// Returns the settings of a topic as Kafka reports them.
    pub fn declared_settings(&self, name: &TopicName) -> Result<Vec<DeclaredSetting>, Error> {
        let image = self.image();
        let topic = image.topic(name)?;
        Ok(declared::as_declared(&topic.settings, self.setting_views(&image, topic)))
    }

    fn setting_views(&self, image: &Image, topic: &Topic) -> Vec<SettingView> {
        // Ignore invalid defaults here, because resetting a setting reports them.
        let defaults = topic_plans::cluster_defaults(image, &self.config(), topic);
        status::setting_views(&topic.settings, &defaults.unwrap_or_default())
    }

    /// Returns the settings that a topic would have after `changes`.
    pub(crate) fn settings_after(
        &self,
        topic: &Topic,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Settings, Error> {
        let changes = topic_plans::stored_changes(&self.image(), &self.config(), topic, changes)?;
        Ok(topic.settings.with(&changes))
    }

    /// Returns the metadata of a topic.
    pub fn lookup(&self, name: &TopicName) -> Result<Arc<Topic>, Error> {
        self.image().topic(name).cloned()
    }

    /// Returns a retriable error to send in place of the not-found `error` if this node has not
    /// caught up with the metadata since it started, because the object may exist after all.
    pub fn stale_metadata_error(&self, error: &Error) -> Option<Error> {
        let is_unknown = error.row().status == 404 && error.kind != ErrorKind::NotFound;
        if is_unknown { self.check_caught_up().err() } else { None }
    }

    /// Returns the cluster-wide settings that can change at run time.
    pub fn live_settings(&self) -> Vec<SettingView> {
        self.planning.live.views()
    }

    /// Validates changes of the cluster-wide settings against this node's metadata, and returns the
    /// configuration that this node would have after them.
    pub(crate) fn config_after(
        &self,
        changes: &BTreeMap<String, Option<String>>,
    ) -> Result<Config, Error> {
        let image = self.image();
        let mut settings = image.settings().clone();
        for (name, value) in topic_plans::cluster_settings(&image, changes)? {
            match value {
                Some(value) => settings.insert(name, value),
                None => settings.remove(&name),
            };
        }
        Ok(self.planning.live.with_cluster(&settings))
    }

    /// Sets (`Some`) cluster-wide settings, or resets (`None`) them to each broker's own
    /// configuration.
    #[boxed]
    pub async fn alter_live_settings(
        &self,
        changes: BTreeMap<String, Option<String>>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let changes = topic_plans::cluster_settings(&self.image(), &changes).unwrap_or(changes);
        self.change_and_propagate(Change::AlterCluster(changes), deadline).await?;
        self.planning.live.set_cluster(self.image().settings());
        Ok(())
    }

    /// Returns this node's configuration with the cluster-wide settings of `image`.
    pub(crate) fn config_of(&self, image: &ConfirmedImage) -> Config {
        self.planning.live.with_cluster(image.settings())
    }

    /// Applies the cluster-wide settings to this node whenever they change. Runs for the lifetime
    /// of the broker.
    pub(crate) async fn follow_settings(self: Arc<Self>) {
        let mut images = self.router.images();
        let mut live_changes = self.planning.live.subscribe();
        loop {
            let settings = images.borrow_and_update().settings().clone();
            self.planning.live.set_cluster(&settings);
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
        self.planning.live.current()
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
        let image = self.image();
        if !image.has_level(DECLARED_SETTINGS_LEVEL) {
            // A controller of an older version may not know every setting that has no effect.
            topic.config =
                topic_plans::topic_settings(&image, &topic.config).unwrap_or(topic.config);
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
        let (image, name, given) = (self.image(), name.clone(), changes);
        // Resolve the resets here, so that they have the values that this node's guard has judged.
        let changes = topic_plans::topic_changes(&image, &self.config(), &name, &given)
            .unwrap_or_else(|_| given.clone());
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
        topic_plans::topic_changes(&self.image(), &self.config(), name, changes).map(drop)
    }

    /// Validates the growth of a topic against this node's metadata, and changes nothing.
    pub fn check_growth(&self, name: &TopicName, count: u32) -> Result<(), Error> {
        topic_plans::check_growth(&self.image(), name, count)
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
        if !self.image().has_level(GROWTH_CHECK_LEVEL) {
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
        let (image, config) = (self.image(), self.config());
        let settings = Settings::of(topic_plans::with_defaults(&image, &config, requested)?);
        let defaults = topic_plans::topic_settings(&image, &config.new_topic_settings.0)?;
        Ok(declared::as_declared(&settings, status::setting_views(&settings, &defaults)))
    }

    /// Returns the replication factor of a new topic that specifies none.
    pub fn default_replication_factor(&self) -> u32 {
        let image = self.image();
        topic_plans::default_replication_factor(self.snapshot(&image).broker_count(&image))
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
        self.change_and_propagate(change, deadline).await?;
        self.topic(name)
    }

    /// Returns the log fault and the reason if the local metadata replica has stopped. The node can
    /// then no longer follow its cluster.
    pub fn metadata_failure(&self) -> Option<(Option<raft::Fault>, String)> {
        match self.metadata.health() {
            GroupHealth::Broken(reason) => Some((self.metadata.fault(), reason)),
            GroupHealth::Running => None,
        }
    }

    /// Waits until the cluster rejects this node, and returns the reason. Never returns otherwise.
    #[boxed]
    pub async fn await_rejection(&self) -> String {
        let mut rejection = self.membership.rejection.subscribe();
        let reason = rejection.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(Some(reason)) => reason,
            Ok(None) | Err(_) => std::future::pending().await,
        }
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
            leader: self.controller(),
            term: watermark.term.get(),
            committed: watermark.applied.map_or(0, raft::Index::get),
            voters: with_position(voters),
            observers: with_position(learners),
        }
    }

    /// Returns whether `broker` responds. Always true for this broker.
    pub fn is_responsive(&self, broker: NodeId) -> bool {
        self.is_alive(broker)
    }

    /// Marks this node as not ready, so that clients move to other nodes.
    pub(super) fn begin_shutdown(&self) {
        self.membership.stopping.cancel();
    }

    /// Waits until this node has caught up with the metadata since it started.
    pub(crate) async fn caught_up(&self) {
        drop(self.membership.caught_up.subscribe().wait_for(|is_done| *is_done).await);
    }

    /// Fails if this node has not caught up with the metadata since it started.
    pub fn check_caught_up(&self) -> Result<(), Error> {
        if *self.membership.caught_up.borrow() {
            return Ok(());
        }
        let summary = "this node has not loaded the cluster metadata yet";
        let message = match self.controller() {
            Some(_) => format!("{summary}; retry"),
            None => format!("{summary}, because {}", self.describe_quorum_loss(&self.image())),
        };
        Err(Error::new(ErrorKind::NotReady, message))
    }

    /// Waits until this node has applied all metadata that was committed before it started.
    pub(crate) async fn await_caught_up(&self) {
        let mut caught_up = self.membership.caught_up.subscribe();
        // This cannot fail, because `self` owns the sender.
        drop(caught_up.wait_for(|is_caught_up| *is_caught_up).await);
    }

    fn image(&self) -> Arc<Image> {
        self.router.image()
    }
}

/// Returns the summary of a topic, as shown in topic lists.
fn summary(name: &TopicName, topic: &Topic) -> TopicSummary {
    TopicSummary {
        name: name.to_string(),
        id: topic.id,
        partitions: topic.partition_count(),
        replication_factor: topic.replication_factor(),
    }
}
