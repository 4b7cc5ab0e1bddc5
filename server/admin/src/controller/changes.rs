//! Plans the changes that brokers request, one at a time, and proposes them to the metadata group.

use super::topic_plans::{plan_copy, plan_create, plan_growth};
use super::{Controller, single_replicas};
use crate::census::{MEASURE_TIMEOUT, capacity, default_replication_factor};
use crate::planner::{Snapshot, creation, requests};
use futures::future::BoxFuture;
use protocol::levels::FLOOR_LEVEL;
use raft::{GroupId, NodeId, Proposal, Role};
use server_broker::cluster::{
    Change, ChangeResult, LocalController, MoveRequest, Plan, Register, cluster_settings, count,
    topic_changes,
};
use server_broker::routing::{Call, NotServed, Serve, Target};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::command::CommandResult;
use server_core::metadata::image::SingleReplicaChoice;
use server_core::metadata::settings::add_notes;
use server_core::metadata::{
    BrokerState, Command, Image, METADATA_GROUP, MoveCause, OriginChange, Refusal, Software,
};
use server_core::stages::{self, Stage};
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

/// The retry delay for a consumer group request that arrives before all initial members have
/// registered.
const COORDINATORS_RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long a change waits for enough responsive brokers. A broker that is starting or busy usually
/// responds soon.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval while a change waits for responsive brokers.
const BROKERS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay between lease renewal attempts. It prevents a busy loop, because a stopped Raft group
/// fails immediately.
const LEASE_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A call that changes the metadata.
#[derive(Debug, Clone, Copy)]
enum MetadataChangeCall<'a> {
    Registration(&'a Register),
    Change(&'a Change),
}

/// Returns when to stop waiting for brokers. It is before `deadline`, so that the caller still
/// learns which brokers are missing.
fn brokers_deadline(deadline: Instant) -> Instant {
    let now = Instant::now();
    let remaining = deadline.saturating_duration_since(now);
    now + BROKERS_TIMEOUT.min(remaining.mul_f32(0.8))
}

impl Serve<Register> for Controller {
    async fn serve(
        &self,
        _: &Target,
        call: Register,
        deadline: Instant,
    ) -> Result<ChangeResult, NotServed> {
        self.execute_change(MetadataChangeCall::Registration(&call), deadline).await
    }
}

impl LocalController for Controller {
    fn execute(
        &self,
        change: Change,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ChangeResult, NotServed>> {
        Box::pin(
            async move { self.execute_change(MetadataChangeCall::Change(&change), deadline).await },
        )
    }
}

impl Controller {
    /// Executes a change on the controller, and retries for a while if brokers that it needs are
    /// unavailable.
    async fn execute_change(
        &self,
        change: MetadataChangeCall<'_>,
        deadline: Instant,
    ) -> Result<ChangeResult, NotServed> {
        let retry_deadline = brokers_deadline(deadline);
        loop {
            match self.plan_and_propose(change, deadline).await {
                Err(NotServed::Failed(error))
                    if error.kind == ErrorKind::BrokerUnavailable
                        && Instant::now() < retry_deadline =>
                {
                    stages::record_cause(&error.message);
                    sleep(BROKERS_POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    async fn plan_and_propose(
        &self,
        change: MetadataChangeCall<'_>,
        deadline: Instant,
    ) -> Result<ChangeResult, NotServed> {
        if let MetadataChangeCall::Change(
            Change::CreateTopic(topic)
            | Change::CreateAssignedTopic { topic, .. }
            | Change::CreateCopy { topic, .. },
        ) = change
        {
            self.release_name(&topic.name).await?;
        }
        let snapshot = Box::pin(self.snapshot_for(change, deadline)).await;
        let _permit = self.lock_changes(deadline).await?;
        loop {
            self.confirm_leadership(deadline).await?;
            let image = self.router.image();
            let (command, created) = match self.plan(&image, &snapshot, change)? {
                Plan::Propose { command, created } => (command, created),
                Plan::Done { created, groups } => {
                    let mut revision = image.revision();
                    if let Some(entry) = choice_entry(&image, change, None) {
                        revision = self.propose_entry(entry, deadline).await?.unwrap_or(revision);
                    }
                    return Ok(ChangeResult { revision, groups, created });
                }
            };
            if let MetadataChangeCall::Registration(call) = change {
                self.liveness.polls().record_registration(call.broker.id);
            }
            let descriptors = |node| {
                self.liveness.polls().descriptors(node).unwrap_or_else(capacity::descriptor_limit)
            };
            capacity::check(&image, &command, descriptors)?;
            if matches!(change, MetadataChangeCall::Change(Change::CheckGrowth { .. })) {
                return Ok(ChangeResult {
                    revision: image.revision(),
                    groups: Vec::new(),
                    created,
                });
            }
            Box::pin(super::tier_probe::prepare_location(self, &command, deadline)).await?;

            let deleted = affected_groups(&image, &command);
            let entry = choice_entry(&image, change, Some(&command))
                .unwrap_or_else(|| storage::codec::encode(&command));
            match self.propose_entry(entry, deadline).await? {
                Ok(revision) => {
                    // A registration takes up to three commands, but is logged only once.
                    if !matches!(
                        command,
                        Command::NoteSoftware { .. } | Command::NoteListeners { .. }
                    ) {
                        log_change(change, revision);
                    }
                    let groups = if deleted.is_empty() {
                        affected_groups(&self.router.image(), &command)
                    } else {
                        deleted
                    };
                    if is_manual_placement(change) {
                        self.hold_placements(&groups);
                    }
                    return Ok(ChangeResult { revision, groups, created });
                }
                Err(Refusal::Stale) => {}
                Err(Refusal::Rejected(error)) => return Err(error.into()),
            }
        }
    }

    /// Returns a snapshot with the sizes that the plan of `change` needs. It is taken before the
    /// change lock, so that a slow broker does not delay other changes.
    async fn snapshot_for(&self, change: MetadataChangeCall<'_>, deadline: Instant) -> Snapshot {
        let image = self.router.image();
        let is_controller = matches!(self.metadata.role(), Role::Leading { .. });
        let MetadataChangeCall::Change(change) = change else {
            return self.census.snapshot(&image);
        };
        let copies_logs = matches!(
            change,
            Change::SetBrokerState { state: BrokerState::Leaving, .. }
        ) || matches!(change, Change::Move(request) if requests::needs_sizes(&image, request));
        let creates_logs = matches!(
            change,
            Change::CreateTopic(_)
                | Change::CreateCopy { .. }
                | Change::AddPartitions { .. }
                | Change::CheckGrowth { .. }
                | Change::CreateCoordinators
        );
        if is_controller && copies_logs {
            let remaining = deadline.saturating_duration_since(Instant::now());
            self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT.min(remaining / 4)).await
        } else if is_controller && creates_logs {
            self.census.snapshot_with_disks(&image).await
        } else {
            self.census.snapshot(&image)
        }
    }

    /// Serializes changes, so that each placement accounts for the previous ones.
    pub(crate) async fn lock_changes(
        &self,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>, NotServed> {
        let busy = |_elapsed| {
            Error::new(ErrorKind::NotReady, "timed out waiting for other metadata changes")
        };
        let permit = timeout_at(deadline, self.change_lock.acquire()).await.map_err(busy)?;
        permit.map_err(|_closed| NotServed::no_leader())
    }

    /// Waits until a quorum of the metadata group confirms this node's leadership. Otherwise an
    /// isolated controller would treat healthy brokers as down, or report that there is nothing to
    /// do based on metadata that its successor has changed.
    pub(crate) async fn confirm_leadership(&self, deadline: Instant) -> Result<(), NotServed> {
        let quorum_deadline = brokers_deadline(deadline);
        let _stage = stages::begin(Stage::Confirm, Some(METADATA_GROUP));
        loop {
            if !matches!(self.metadata.role(), Role::Leading { .. }) {
                return Err(self.router.not_leader(self.metadata.leader()));
            }
            if self.metadata.renew_lease(quorum_deadline).await.is_ok() {
                return Ok(());
            }
            if Instant::now() >= quorum_deadline {
                let reason = self.liveness.describe_quorum_loss(&self.router.image());
                return Err(Error::new(ErrorKind::NotReady, reason).into());
            }
            sleep(LEASE_RETRY_DELAY).await;
        }
    }

    /// Proposes a command to the metadata group.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        deadline: Instant,
    ) -> Result<CommandResult, NotServed> {
        self.propose_entry(storage::codec::encode(command), deadline).await
    }

    pub(crate) async fn propose_entry(
        &self,
        entry: Vec<u8>,
        deadline: Instant,
    ) -> Result<CommandResult, NotServed> {
        let proposal = Proposal::command(entry);
        let outcome = stages::propose(&self.metadata, proposal, None, deadline).await;
        let appended = self.router.check_appended(&Target::metadata(Vec::new()), outcome)?;
        storage::codec::decode(&appended.answer).map_err(|error| {
            Error::new(
                ErrorKind::Internal,
                format!("cannot decode the metadata group's response: {error}"),
            )
            .into()
        })
    }

    fn plan(
        &self,
        image: &Image,
        snapshot: &Snapshot,
        change: MetadataChangeCall<'_>,
    ) -> Result<Plan, Error> {
        let propose = |command| Ok(Plan::Propose { command, created: None });
        let change = match change {
            MetadataChangeCall::Registration(Register {
                broker,
                software,
                founders: initial_members,
                listeners,
            }) => {
                self.check_initial_member(image, broker.id, initial_members)?;
                if let Some(reason) = software.too_old_for(image.software()) {
                    return Err(Error::new(ErrorKind::InvalidRequest, reason));
                }
                // Each call records one fact. The broker registers repeatedly until all are
                // recorded.
                let id = broker.id;
                return propose(if image.broker(id) != Some(broker) {
                    Command::Register(broker.clone())
                } else if image.version_of(id) != Some(software) {
                    Command::NoteSoftware { broker: id, software: software.clone() }
                } else if *software == self.startup.software {
                    // Add the aliases here, because a starting broker may not have loaded its
                    // former listener names yet. A broker of another version gets none, because it
                    // might not expect them and would register forever.
                    let listeners =
                        server_broker::cluster::listeners::registration(image, id, listeners, &[]);
                    Command::NoteListeners { broker: id, listeners }
                } else {
                    Command::NoteListeners { broker: id, listeners: listeners.clone() }
                });
            }
            MetadataChangeCall::Change(change) => change,
        };
        if !change.is_served_below_floor() {
            image.check_floor()?;
        }
        let create = |topic, assignment| {
            plan_create(image, snapshot, &self.cluster.config(), topic, assignment)
        };
        match change {
            Change::CreateTopic(topic) => create(topic, None),
            Change::CreateAssignedTopic { topic, assignment } => create(topic, Some(assignment)),
            Change::CreateCopy { topic, origin } => {
                plan_copy(image, snapshot, &self.cluster.config(), topic, origin)
            }
            Change::Queue(change) => change.plan(image),
            Change::CreateQueue(change) => change.plan_creation(image),
            Change::DeleteQueue(name) => {
                propose(Command::DeleteQueue { name: image.queue(name)?.name.clone() })
            }
            Change::Origin(change) => propose(Command::ChangeOrigin(change.clone())),
            Change::DeleteTopic(name) => {
                let topic = image.topic(name)?;
                topic.settings.check_not_registry("delete")?;
                propose(Command::DeleteTopic { name: name.clone(), id: topic.id })
            }
            Change::AlterTopic { name, changes } => {
                let changes = topic_changes(image, &self.cluster.config(), name, changes)?;
                propose(Command::AlterTopic { name: name.clone(), changes })
            }
            Change::DeclareSettings { name, changes, given } => {
                let changes = topic_changes(image, &self.cluster.config(), name, changes)?;
                let changes = add_notes(changes, given)?;
                propose(Command::AlterTopic { name: name.clone(), changes })
            }
            Change::AlterCluster(changes) => {
                propose(Command::SetClusterSettings { changes: cluster_settings(image, changes)? })
            }
            Change::AddPartitions { name, count } => {
                plan_growth(image, snapshot, name, *count, None)
            }
            Change::AddAssignedPartitions { name, count, assignment } => {
                plan_growth(image, snapshot, name, *count, Some(assignment))
            }
            Change::CheckGrowth { name, count, assignment } => {
                plan_growth(image, snapshot, name, *count, assignment.as_ref())
            }
            Change::CreateCoordinators => self.plan_coordinators(image, snapshot),
            Change::ReserveProducerIds => propose(Command::ReserveProducerIds),
            Change::Finalize => plan_finalize(image),
            Change::Move(request) => {
                let moves = requests::plan(image, snapshot, request)?;
                if moves.is_empty() {
                    return Ok(Plan::Done { created: None, groups: Vec::new() });
                }
                let placed_at = image.revision();
                propose(Command::MoveReplicas { placed_at, moves, cause: request.cause() })
            }
            Change::FinishMove { group, since } => {
                propose(Command::FinishMove { group: *group, since: *since })
            }
            Change::SetBrokerState { broker, state } => {
                if *state == BrokerState::Leaving {
                    let brokers = vec![*broker];
                    let cause = MoveCause::Decommission;
                    let away = MoveRequest::Away { brokers, to: None, cause };
                    requests::plan(image, snapshot, &away)?;
                }
                propose(Command::SetBrokerState { broker: *broker, state: *state })
            }
            Change::RemoveBroker(broker) => propose(Command::RemoveBroker { broker: *broker }),
            Change::Access(change) => propose(change.command(image)?),
            Change::Recover { lost, survivors } => {
                propose(Command::Recover { lost: lost.clone(), survivors: survivors.clone() })
            }
        }
    }

    /// Plans the configured number of consumer group coordinators. Their number and placement are
    /// fixed at creation, so this fails until every initial member of the cluster has registered.
    fn plan_coordinators(&self, image: &Image, snapshot: &Snapshot) -> Result<Plan, Error> {
        if image.coordinators().next().is_some() {
            let groups = image.coordinators().map(|(_, placed)| placed.group).collect();
            return Ok(Plan::Done { created: None, groups });
        }
        if let Some(node) = self.census.unregistered_nodes(image).first() {
            let message =
                format!("group coordinators cannot be created until node {node} has registered");
            let error = Error::new(ErrorKind::NotReady, message);
            return Err(error.with_retry_after(COORDINATORS_RETRY_AFTER));
        }
        let coordinator_count = count(self.coordinators);
        let factor = default_replication_factor(snapshot.broker_count(image));
        let placement =
            creation::place_coordinators(image, snapshot, coordinator_count, count(factor))?;
        let command = Command::CreateCoordinators { placed_at: image.revision(), placement };
        Ok(Plan::Propose { command, created: None })
    }

    /// Rejects a node that was started as an initial member of another cluster: it has its own
    /// metadata log, so it must not join.
    fn check_initial_member(
        &self,
        image: &Image,
        node: NodeId,
        initial_members: &[NodeId],
    ) -> Result<(), Error> {
        image.check_not_removed(node)?;
        let (voters, learners) = self.metadata.members();
        if initial_members.is_empty() || voters.contains(&node) || learners.contains(&node) {
            return Ok(());
        }
        let message = format!(
            "node {node} was started as an initial member, but this cluster was bootstrapped without it: \
            start it with --join and an empty data directory"
        );
        Err(Error::new(ErrorKind::InvalidRequest, message))
    }
}

/// Returns the log entry with `command` and the single replicas that `change` chooses, if any.
fn choice_entry(
    image: &Image,
    change: MetadataChangeCall<'_>,
    command: Option<&Command>,
) -> Option<Vec<u8>> {
    let MetadataChangeCall::Change(change) = change else { return None };
    let topics = single_replicas::newly_chosen(image, change, command);
    (!topics.is_empty()).then(|| SingleReplicaChoice { topics, command: command.cloned() }.encode())
}

/// Returns whether an operator chose the brokers in `change`, or cancelled moves.
fn is_manual_placement(change: MetadataChangeCall<'_>) -> bool {
    let MetadataChangeCall::Change(change) = change else { return false };
    matches!(change, Change::Move(request) if request.cause() == MoveCause::Operator)
        || matches!(
            change,
            Change::CreateAssignedTopic { .. } | Change::AddAssignedPartitions { .. }
        )
}

fn plan_finalize(image: &Image) -> Result<Plan, Error> {
    let versions: Vec<(NodeId, Option<&Software>)> =
        image.brokers().map(|broker| (broker.id, image.version_of(broker.id))).collect();
    let level = |software: Option<&Software>| software.map_or(1, |software| software.level);
    let newest = versions.iter().map(|(_, software)| level(*software)).max().unwrap_or(1);
    let behind: Vec<String> = versions
        .iter()
        .filter(|(_, software)| level(*software) < newest)
        .map(|(id, software)| {
            let version = software.map_or("an unknown version", |software| &software.version);
            format!("broker {id} runs {version}")
        })
        .collect();
    if image.is_below_floor() && (!behind.is_empty() || newest < FLOOR_LEVEL) {
        // No broker of an older version runs beside this one, so the others are stopped. The floor
        // lets the cluster serve without them.
        let command = Command::Finalize { software: Software::floor() };
        return Ok(Plan::Propose { command, created: None });
    }
    if !behind.is_empty() {
        let message = format!(
            "not every broker supports feature level {newest} yet: {}; upgrade them first, or \
             decommission those that are gone",
            behind.join(", ")
        );
        return Err(Error::new(ErrorKind::PolicyViolation, message));
    }
    let known = versions.into_iter().filter_map(|(_, software)| software);
    let software = known.min_by_key(|software| software.numbers());
    match software.filter(|software| software.level > image.software().level) {
        Some(software) => {
            let command = Command::Finalize { software: software.clone() };
            Ok(Plan::Propose { command, created: None })
        }
        None => Ok(Plan::Done { created: None, groups: Vec::new() }),
    }
}

/// Returns the groups that a command creates or moves, or those of the topic that it grows or
/// deletes, according to `image`.
fn affected_groups(image: &Image, command: &Command) -> Vec<GroupId> {
    if matches!(command, Command::CreateCoordinators { .. }) {
        return image.coordinators().map(|(_, placed)| placed.group).collect();
    }
    if let Command::MoveReplicas { moves, .. } | Command::Recover { survivors: moves, .. } = command
    {
        return moves.iter().map(|target| target.group).collect();
    }
    let (Command::CreateTopic { name, .. }
    | Command::CreateCopy { name, .. }
    | Command::AddPartitions { name, .. }
    | Command::DeleteTopic { name, .. }) = command
    else {
        return Vec::new();
    };
    let topic = image.topic(name);
    topic.map_or_else(|_| Vec::new(), |topic| topic.partitions.iter().map(|p| p.group).collect())
}

/// Writes a log line for each change.
fn log_change(change: MetadataChangeCall<'_>, revision: u64) {
    let change = match change {
        MetadataChangeCall::Registration(Register { broker, .. }) => {
            tracing::info!(broker = %broker.id, http = broker.http, revision, "broker registered");
            return;
        }
        MetadataChangeCall::Change(change) => change,
    };
    match change {
        Change::CreateTopic(topic) | Change::CreateAssignedTopic { topic, .. } => {
            tracing::info!(topic = %topic.name, revision, "topic created");
        }
        Change::CreateCopy { topic, origin } => {
            let source = origin.source_cluster;
            tracing::info!(topic = %topic.name, %source, revision, "topic created as a copy");
        }
        Change::Origin(OriginChange::Promote { topics }) => {
            tracing::info!(topics = topics.len(), revision, "copies promoted");
        }
        Change::Queue(change) | Change::CreateQueue(change) => {
            tracing::info!(queue = change.name, revision, "queue changed");
        }
        Change::DeleteQueue(queue) => tracing::info!(queue, revision, "queue deleted"),
        Change::Origin(_) => tracing::debug!(revision, "origins of copies changed"),
        Change::DeleteTopic(topic) => tracing::info!(%topic, revision, "topic deleted"),
        Change::AlterTopic { name, .. } | Change::DeclareSettings { name, .. } => {
            tracing::info!(topic = %name, revision, "topic altered");
        }
        Change::AlterCluster(changes) => {
            tracing::info!(?changes, revision, "cluster settings changed");
        }
        Change::AddPartitions { name, count }
        | Change::AddAssignedPartitions { name, count, .. } => {
            tracing::info!(topic = %name, count, revision, "partitions added");
        }
        Change::CreateCoordinators => tracing::info!(revision, "coordinators created"),
        Change::ReserveProducerIds => tracing::debug!(revision, "producer ids reserved"),
        Change::CheckGrowth { .. } => {}
        Change::Finalize => tracing::info!(revision, "the cluster's feature level was raised"),
        Change::Move(request) => {
            let cause = request.cause().name();
            tracing::info!(cause, revision, "replica moves requested");
        }
        Change::FinishMove { group, .. } => {
            tracing::debug!(%group, revision, "replica move finished");
        }
        Change::SetBrokerState { broker, state } => {
            tracing::info!(%broker, state = state.name(), revision, "a broker's state was set");
        }
        Change::RemoveBroker(broker) => tracing::info!(%broker, revision, "a broker was removed"),
        Change::Access(change) => change.log_applied(revision),
        Change::Recover { lost, survivors } => {
            let groups = survivors.len();
            tracing::warn!(?lost, groups, revision, "lost brokers were removed");
        }
    }
}
