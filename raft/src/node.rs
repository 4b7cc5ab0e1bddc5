//! All Raft groups of a process. They share one transport, one heartbeat ticker and one limit on
//! in-flight bytes.

use crate::adapter::codec::RpcKind;
use crate::adapter::differences::Differences;
use crate::adapter::generations::Generations;
use crate::adapter::handle::RaftHandle;
use crate::adapter::log_store::{CATCH_UP_READS_MAX, LogStore, blocking};
use crate::adapter::machine::{Raft, StateMachine};
use crate::adapter::network::Network;
use crate::adapter::pipeline::Links;
use crate::adapter::replica::Replica;
use crate::adapter::runtime::ReplicaTask;
use crate::counters::{GroupCounters, PipelineCounters, RaftCounters};
use crate::doubt;
use crate::fitness::{Unfit, UnfitNodes};
use crate::group::announcer::{self, LeadershipChangeLogger};
use crate::group::append_lock::AppendLock;
use crate::group::budget::ProposalBudget;
use crate::group::divergence::Divergence;
use crate::group::incomplete::receive_gap_report;
use crate::group::loss::LostEntries;
use crate::group::round;
use crate::group::service::{reject, serve};
use crate::group::stall::PendingAppends;
use crate::group::state::{ForcedPacing, Inner as GroupInner};
use crate::group::supervisor::{PREFERRED_LEADER_TIMEOUT, supervise};
use crate::liveness::heartbeat::Heartbeat;
use crate::liveness::quiescence::Quiescence;
use crate::liveness::replica::ReplicaLiveness;
use crate::liveness::{claims, failover, ticker};
use crate::offline::{bootstrap, take_over};
use crate::pacer::Pacer;
use crate::peer_log::{self, PeerLog};
use crate::throttle::CatchUpRateLimiters;
use crate::transport::{
    ClusterSecret, ConnectionClass, Endpoint, HEARTBEAT_INTERVAL, Handler, HandlerResult,
    HandshakeRejection, Hello, Limits, PeerTls, Request, Transport, TransportOptions,
};
use crate::transport::{DialError, Unreachable};
use crate::{CallError, Group, GroupHealth, GroupSpec, Machine, Member, NodeId, Role, Timing};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use openraft::{Config, SnapshotPolicy};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, RwLock, Weak};
use std::time::Duration;
use storage::{Fault, GroupId, MemoryPart, Store, Term, planted};
use thread_safe::ThreadSafe;
use tokio::sync::{OwnedMutexGuard, Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// How long a shutdown waits for leadership transfers.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a leadership transfer checks that its successor is still connected.
const SUCCESSOR_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// How long a shutdown waits for in-flight peer calls, most of which are forwarded to the new
/// leaders.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The capacity of a core's message queue. When it is full, proposers wait.
const CORE_QUEUE_CAPACITY: u64 = 1024;
/// The capacity of a core's notification queue (votes, flushes, responses).
const NOTIFICATION_QUEUE_CAPACITY: u64 = 4096;
/// The capacity of a state machine's command queue.
const MACHINE_QUEUE_CAPACITY: u64 = 128;
/// The maximum number of entries per AppendEntries request. The log store limits its size in bytes.
const APPEND_ENTRIES_MAX: u64 = 512;
/// The retry delays for an unreachable peer: short at first, then one second.
const BACKOFF: &str = "50ms 100ms 200ms 400ms 800ms 1s";

/// The options for starting a node.
#[derive(Clone)]
pub struct NodeOptions {
    /// The id of this node.
    pub id: NodeId,
    /// The identity of its data directory.
    pub disk: Uuid,
    /// The cluster id, or nil if the node has not joined a cluster yet.
    pub cluster: Uuid,
    /// The address at which peers reach this node.
    pub address: String,
    /// The shared secret with which the cluster's nodes authenticate each other.
    pub secret: ClusterSecret,
    /// The TLS configuration for peer connections, if they are encrypted.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// The logs of this node.
    pub store: Store,
    /// The heartbeats and election timeouts.
    pub timing: Timing,
    /// The maximum payload bytes awaiting commit across all groups. Further proposals fail with
    /// `Busy`.
    pub proposal_bytes_max: usize,
    /// The rate limit for sending and for receiving the logs of new replicas, in bytes per second;
    /// 0 disables it.
    pub catch_up_bytes_per_second: u64,
}

/// A handle to the Raft node of this process. Clones refer to the same node.
#[derive(Clone, ThreadSafe)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    options: NodeOptions,
    store: Arc<Store>,
    transport: Transport,
    registry: Arc<GroupRegistry>,
    proposal_budget: ProposalBudget,
    counters: Arc<RaftCounters>,
    leadership_logger: Arc<LeadershipChangeLogger>,
    rate_limiters: Arc<CatchUpRateLimiters>,
    links: Arc<Links>,
    unfit: Arc<UnfitNodes>,
    catch_up_reads: Arc<Semaphore>,
    pacer: Arc<Pacer<Weak<GroupInner>>>,
    forced_pacing: Arc<ForcedPacing>,
    tasks: TaskTracker,
    closing: CancellationToken,
}

/// Why its locks are never poisoned.
const UNPOISONED: &str = "no one panics while holding the list of groups";

/// The open groups. Routes each peer request to a group or to the upper layer.
struct GroupRegistry {
    groups: RwLock<BTreeMap<GroupId, Group>>,
    generations: Arc<Generations>,
    /// Groups that could not be opened.
    open_failures: Mutex<BTreeMap<GroupId, (String, Option<Fault>)>>,
    /// Per-group locks that serialize opening and removal. A lock is freed when no task uses it.
    lifecycle_locks: Mutex<BTreeMap<GroupId, Weak<GroupLifecycleLock>>>,
    /// The logs, which peers read to heal their own. Connections may outlive the node, and must not
    /// keep its directory locked.
    store: Weak<Store>,
    upper_layer: Arc<dyn Handler>,
}

/// The lock for opening or removing one group.
type GroupLifecycleLock = tokio::sync::Mutex<()>;

impl GroupRegistry {
    /// Acquires the lock for opening or removing a group, so that a log never has two cores.
    async fn lock_group(&self, id: GroupId) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.lifecycle_locks.lock().expect(UNPOISONED);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let existing = locks.get(&id).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                let lock = Arc::new(GroupLifecycleLock::new(()));
                locks.insert(id, Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }

    fn group(&self, id: GroupId) -> Option<Group> {
        self.groups.read().expect(UNPOISONED).get(&id).cloned()
    }

    fn groups(&self) -> Vec<Group> {
        self.groups.read().expect(UNPOISONED).values().cloned().collect()
    }

    fn liveness(&self, id: GroupId) -> Option<Arc<ReplicaLiveness>> {
        let groups = self.groups.read().expect(UNPOISONED);
        groups.get(&id).map(|group| Arc::clone(&group.inner.liveness))
    }

    fn liveness_of_all(&self) -> Vec<Arc<ReplicaLiveness>> {
        let groups = self.groups.read().expect(UNPOISONED);
        groups.values().map(|group| Arc::clone(&group.inner.liveness)).collect()
    }
}

impl Handler for GroupRegistry {
    fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        self.upper_layer.admit(hello)
    }

    fn may_replicate(&self, group: GroupId, node: NodeId) -> bool {
        self.upper_layer.may_replicate(group, node)
    }

    fn name_of(&self, id: GroupId) -> String {
        self.group(id).map_or_else(|| self.upper_layer.name_of(id), |group| group.name().to_owned())
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult> {
        if matches!(request.lane, ConnectionClass::Call | ConnectionClass::Read) {
            return Arc::clone(&self.upper_layer).handle(request);
        }
        async move {
            if request.kind == RpcKind::CLAIMS {
                return claims::handle_claims(request.from, &request.body, |id| self.liveness(id));
            }
            if request.kind == RpcKind::PROMPT_COMMITS {
                if let Some(group) = self.group(request.group)
                    && group.inner.replica.prompt_commits.subscribe(request.from)
                    && !group.is_quiescent()
                {
                    // Send a heartbeat now, because the follower may be waiting for its commit
                    // index.
                    group.inner.liveness.send_heartbeat();
                }
                return Ok(Vec::new());
            }
            if request.kind == RpcKind::GENERATION {
                return self.generations.receive(request.from, &request.body);
            }
            if request.kind == RpcKind::GAP_REPORT {
                return receive_gap_report(self.group(request.group), request.from, &request.body);
            }
            if request.kind == RpcKind::HEAL {
                let Request { from, group: id, body, .. } = request;
                return match self.store.upgrade().filter(|_| self.may_replicate(id, from)) {
                    Some(store) => {
                        Box::pin(peer_log::serve(&store, id, self.group(id), &body)).await
                    }
                    None => Ok(reject(format!("node {from} has no replica of group {id}"))),
                };
            }
            let Some(kind) = RpcKind::from_byte(request.kind) else {
                return Ok(reject(format!("unknown request {}", request.kind)));
            };
            let Request { from, group: id, body, .. } = request;
            match self.group(id) {
                Some(group) => serve(&group.inner, from, &*self.upper_layer, kind, body).await,
                None => Ok(reject(format!("group {id} is not open on this node"))),
            }
        }
        .boxed()
    }
}

// Rarely called methods return boxed futures. An `async fn` is recompiled, along with everything it
// awaits, in each crate that awaits it, and these methods pull in all of openraft.
impl Node {
    /// Starts the transport and the heartbeat ticker. `upper_layer` admits peers and serves `Call`
    /// and `Read` connections.
    pub fn start(
        options: NodeOptions,
        listener: impl Into<Endpoint>,
        upper_layer: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        Self::start_within(options, Limits::default(), 1, listener.into(), upper_layer)
    }

    /// Starts the node as [`Node::start`] does, with the given limits and cores for its transport.
    pub fn start_within(
        options: NodeOptions,
        limits: Limits,
        cores: usize,
        endpoint: Endpoint,
        upper_layer: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        let store = Arc::new(options.store.clone());
        let registry = Arc::new(GroupRegistry {
            store: Arc::downgrade(&store),
            groups: RwLock::default(),
            generations: Arc::default(),
            open_failures: Mutex::default(),
            lifecycle_locks: Mutex::default(),
            upper_layer,
        });
        let transport_options = TransportOptions {
            node: options.id,
            disk: options.disk,
            cluster: options.cluster,
            address: options.address.clone(),
            secret: options.secret.clone(),
            tls: options.tls.clone(),
        };
        let handler: Arc<GroupRegistry> = Arc::clone(&registry);
        // Allows two transport heartbeats to be lost or late.
        let heartbeat_interval = options.timing.election_min / 3;
        let limits = Limits { sign_of_life: heartbeat_interval, ..limits };
        let transport =
            Transport::start_with_cores(limits, cores, transport_options, endpoint, handler)?;
        let node = Self {
            inner: Arc::new(Inner {
                proposal_budget: ProposalBudget::new(options.proposal_bytes_max),
                rate_limiters: Arc::new(CatchUpRateLimiters::new(
                    options.catch_up_bytes_per_second,
                )),
                store,
                options,
                transport,
                registry,
                counters: Arc::default(),
                links: Arc::default(),
                unfit: Arc::default(),
                catch_up_reads: Arc::new(Semaphore::new(CATCH_UP_READS_MAX)),
                pacer: Arc::default(),
                forced_pacing: Arc::default(),
                leadership_logger: Arc::default(),
                tasks: TaskTracker::new(),
                closing: CancellationToken::new(),
            }),
        };
        let registry = Arc::clone(&node.inner.registry);
        node.inner.tasks.spawn(ticker::run(
            move || registry.liveness_of_all(),
            node.inner.options.timing,
            Arc::clone(&node.inner.counters),
            node.inner.transport.clone(),
            node.inner.tasks.clone(),
            node.inner.closing.clone(),
        ));
        let registry = Arc::clone(&node.inner.registry);
        node.inner.tasks.spawn(failover::watch_peer_exits(
            node.inner.transport.peer_events(),
            move || registry.liveness_of_all(),
            node.inner.tasks.clone(),
            node.inner.closing.clone(),
        ));
        let pacing = Arc::clone(&node.inner.pacer).run(|group| round::release(&group));
        node.inner.tasks.spawn(node.inner.closing.clone().run_until_cancelled_owned(pacing));
        let logger = Arc::clone(&node.inner.leadership_logger);
        let id = node.id();
        let closing = node.inner.closing.clone();
        node.inner.tasks.spawn(async move { announcer::run(&logger, id, closing).await });
        Ok(node)
    }

    /// Sets the rate limit for sending and receiving the logs of new replicas, in bytes per second.
    pub fn set_catch_up_bytes_per_second(&self, bytes_per_second: u64) {
        self.inner.rate_limiters.set_rate(bytes_per_second);
    }

    /// Delays every other round, so that tests find proposals in the inbox even without load.
    pub fn force_pacing(&self) {
        self.inner.forced_pacing.enable();
    }

    /// Replaces the set of unfit nodes, which may include this one.
    pub fn set_unfit(&self, nodes: BTreeMap<NodeId, Unfit>) {
        self.inner.unfit.replace(nodes);
    }

    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.inner.options.id
    }

    /// Opens a group by recovering its log and starting its Raft core. If the log is corrupt, this
    /// returns an error and lists the group as broken; other groups are unaffected. If the group is
    /// already open, this returns its handle, or reopens it if it has stopped.
    pub fn open(
        &self,
        spec: GroupSpec,
        machine: Box<dyn Machine>,
    ) -> BoxFuture<'_, io::Result<Group>> {
        async move {
        let _guard = self.inner.registry.lock_group(spec.id).await;
        let id = spec.id;
        let name = spec.name.clone();
        if let Some(existing) = self.group(id) {
            if existing.health() == GroupHealth::Running {
                return Ok(existing);
            }
            self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            close(&existing).await;
        }
        match self.start_group(spec, machine).await {
            Ok(group) => {
                self.inner.registry.open_failures.lock().expect(UNPOISONED).remove(&id);
                Ok(group)
            }
            Err(error) => {
                tracing::error!(group = %id, node = %self.id(), "{name} cannot be opened: {error}");
                let mut failures = self.inner.registry.open_failures.lock().expect(UNPOISONED);
                failures.insert(id, (error.to_string(), storage::fault::of_storage(&error)));
                Err(error)
            }
        }
    }.boxed()
    }

    async fn start_group(&self, spec: GroupSpec, machine: Box<dyn Machine>) -> io::Result<Group> {
        let Inner { options, transport, registry, tasks, .. } = &*self.inner;
        let store = options.store.clone();
        let id = spec.id;
        let flush = spec.flush;
        let roll = spec.roll;
        let name = spec.name.clone();
        let member = Member { node: options.id, incarnation: spec.incarnation };
        let mut initial_members: Vec<Member> =
            spec.voters.iter().copied().map(Member::initial).collect();
        if planted!(NewcomerFounds) && initial_members.is_empty() {
            initial_members.push(member);
        }
        let generations = Arc::clone(&registry.generations);
        let bootstraps = spec.voters_are_common && initial_members.contains(&member);
        let (replica, machine, lost_entries, doubt, is_new) = blocking(move || {
            let log = store.named_log(id, &name)?;
            if spec.takes_over {
                take_over(&log, member, Vec::new())?;
            }
            log.set_flush(flush);
            log.set_roll(roll);
            crate::vote_check::check_vote(&log)?;
            let is_new = bootstraps && bootstrap(&log, &initial_members)?;
            let replica = Arc::new(Replica::load(log, generations.watch())?);
            replica.differences.send_replace(Differences::load(&store, id)?);
            // Check for lost entries before openraft overwrites the recorded commit position.
            let lost_entries = LostEntries::detect(&replica.log)?;
            let doubt = doubt::detect(&replica.log)?;
            replica.set_doubt(doubt, Vec::new());
            let machine = StateMachine::recover(&replica, machine)?;
            replica.verify_unapplied()?;
            Ok((replica, machine, lost_entries, doubt, is_new))
        })
        .await?;
        if let Some(finding) = lost_entries.finding() {
            tracing::warn!(group = %id, node = %options.id, "{}: {finding}", spec.name);
        }
        let closing = self.inner.closing.child_token();
        let network = Network {
            transport: transport.clone(),
            generations: Arc::clone(&registry.generations),
            replica: Arc::clone(&replica),
            timing: options.timing,
            rate_limiters: Arc::clone(&self.inner.rate_limiters),
            links: Arc::clone(&self.inner.links),
            counters: Arc::clone(&self.inner.counters),
            closing: closing.clone(),
        };
        let config = Arc::new(config(&spec.name, options.timing)?);
        let log_store = LogStore::new(Arc::clone(&replica))
            .with_catch_up_reads(Arc::clone(&self.inner.catch_up_reads));
        let task = ReplicaTask::default();
        let raft = Raft::new(member.raft_id(), config, network, log_store, machine);
        // Restore the log's fault, because openraft keeps only the text of an error and the repair
        // of a replica depends on the fault.
        let raft = task.scope(raft).await.map_err(|error| match replica.log.fault() {
            Some(fault) => fault.error(&error.to_string()),
            None => io::Error::other(error),
        })?;
        let raft = RaftHandle::new(raft);
        let group = self.new_group(&spec, raft, replica, lost_entries, is_new, closing);
        registry.groups.write().expect(UNPOISONED).insert(id, group.clone());
        let resolving = doubt::resolve_continually(group.clone(), doubt).boxed();
        let supervisor = supervise(Arc::clone(&group.inner), spec.voters, is_new, resolving);
        task.start(Arc::clone(&self.inner.counters), tasks.track_future(supervisor));
        Ok(group)
    }

    /// Creates the handle of a group whose core has started.
    fn new_group(
        &self,
        spec: &GroupSpec,
        raft: RaftHandle,
        replica: Arc<Replica>,
        loss: LostEntries,
        is_new: bool,
        closing: CancellationToken,
    ) -> Group {
        let Inner {
            options,
            proposal_budget: budget,
            counters: tally,
            leadership_logger: announcer,
            rate_limiters: paces,
            tasks,
            ..
        } = &*self.inner;
        let member = Member { node: options.id, incarnation: spec.incarnation };
        let is_preferred = spec.voters.first() == Some(&options.id);
        let heartbeat = if is_new && !is_preferred {
            Heartbeat::deferred(PREFERRED_LEADER_TIMEOUT)
        } else {
            Heartbeat::default()
        };
        let role = watch::Sender::new(Role::Following { term: Term::ZERO, leader: None });
        let liveness = Arc::new(ReplicaLiveness {
            id: spec.id,
            member,
            is_preferred,
            timing: options.timing,
            raft: raft.clone(),
            replica: Arc::clone(&replica),
            role: role.subscribe(),
            heartbeat,
            quiescence: Quiescence::default(),
            counters: Arc::clone(tally),
            closing: closing.clone(),
        });
        Group::new(GroupInner {
            id: spec.id,
            name: spec.name.clone(),
            node: options.id,
            member,
            timing: options.timing,
            log: replica.log.clone(),
            transport: self.inner.transport.clone(),
            generations: Arc::clone(&self.inner.registry.generations),
            raft,
            replica,
            role,
            failure: Mutex::default(),
            proposal_budget: budget.clone(),
            inbox: parking_lot::Mutex::default(),
            gathering: parking_lot::Mutex::default(),
            pacer: Arc::clone(&self.inner.pacer),
            forced_pacing: Arc::clone(&self.inner.forced_pacing),
            append_lock: AppendLock::default(),
            command_lock: tokio::sync::RwLock::default(),
            liveness,
            loss,
            divergence: Divergence::default(),
            pending_appends: PendingAppends::default(),
            unfit: Arc::clone(&self.inner.unfit),
            counters: Arc::clone(tally),
            elected_at: parking_lot::Mutex::new(Instant::now()),
            leadership_logger: Arc::clone(announcer),
            rate_limiters: Arc::clone(paces),
            tasks: tasks.clone(),
            closing,
        })
    }

    /// Makes this node ask each peer whether its directory is an older copy, before they take part
    /// in an election together. It blocks, and must precede the opening of any group.
    pub fn load_generations(&self) -> io::Result<()> {
        self.inner.registry.generations.load(&self.inner.store)
    }

    /// Lets `peers` remember the current state of the directory, and waits until that is due again.
    pub fn advance_generations(&self, peers: Vec<NodeId>) -> BoxFuture<'_, ()> {
        let Inner { registry, transport, store, .. } = &*self.inner;
        async move { registry.generations.advance(transport, store, &peers).await }.boxed()
    }

    /// Returns whether the directory is an older copy, so that each log opens with a doubt.
    pub fn is_stale(&self) -> bool {
        self.inner.registry.generations.is_stale()
    }

    /// Ends that state unless a log is still in doubt. The caller has opened all of them.
    pub fn end_staleness(&self) {
        let registry = &self.inner.registry;
        let groups = self.groups();
        let has_closed_log = !registry.open_failures.lock().expect(UNPOISONED).is_empty();
        registry.generations.end_staleness_if(|| {
            !has_closed_log && groups.iter().all(|it| it.inner.replica.unreached_floor().is_none())
        });
    }

    /// Returns the group `id` if it is open on this node.
    pub fn group(&self, id: GroupId) -> Option<Group> {
        self.inner.registry.group(id)
    }

    /// Returns all groups that are open on this node.
    pub fn groups(&self) -> Vec<Group> {
        self.inner.registry.groups()
    }

    /// Returns the open groups whose log has a [`Fault`]. This is cheap as long as no log has ever
    /// had one.
    pub fn faulty_groups(&self) -> Vec<Group> {
        if !self.inner.options.store.has_had_faults() {
            return Vec::new();
        }
        self.groups().into_iter().filter(|group| group.log().fault().is_some()).collect()
    }

    /// Returns the groups that failed to open or have stopped, with the reason.
    pub fn broken(&self) -> Vec<(GroupId, String)> {
        let failures = self.inner.registry.open_failures.lock().expect(UNPOISONED).clone();
        let mut broken: BTreeMap<GroupId, String> =
            failures.into_iter().map(|(id, (reason, _))| (id, reason)).collect();
        for group in self.groups() {
            if let GroupHealth::Broken(reason) = group.health() {
                broken.insert(group.id(), reason);
            }
        }
        broken.into_iter().collect()
    }

    /// Returns the groups that failed to open or have stopped because their log had this kind of
    /// fault.
    pub fn stopped_by(&self, fault: Fault) -> Vec<GroupId> {
        let failures = self.inner.registry.open_failures.lock().expect(UNPOISONED).clone();
        let failures = failures.into_iter().map(|(id, (_, group_fault))| (id, group_fault));
        let all = failures
            .chain(self.faulty_groups().into_iter().map(|group| (group.id(), group.fault())));
        all.filter_map(|(id, group_fault)| (group_fault == Some(fault)).then_some(id)).collect()
    }

    /// Returns the groups that are still running although part of their local log is unreadable,
    /// with the reason.
    pub fn damaged(&self) -> Vec<(GroupId, String)> {
        let running = |group: &Group| group.health() == GroupHealth::Running;
        let damage = |group: Group| Some((group.id(), group.log().corruption()?));
        self.faulty_groups().into_iter().filter(running).filter_map(damage).collect()
    }

    /// Returns the groups whose log has damage, or that damage has stopped.
    pub fn in_need_of_healing(&self) -> Vec<GroupId> {
        let mut ids = self.stopped_by(Fault::Damaged);
        if self.inner.store.has_had_faults() {
            let is_affected = |group: &&Group| {
                group.log().fault() == Some(Fault::Damaged)
                    || group.inner.replica.is_stopped_by_damage.load(Ordering::Relaxed)
            };
            ids.extend(self.groups().iter().filter(is_affected).map(Group::id));
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Returns the reason why a group has failed to open or has stopped.
    pub fn failure(&self, id: GroupId) -> Option<String> {
        if let Some(GroupHealth::Broken(reason)) = self.group(id).map(|group| group.health()) {
            return Some(reason);
        }
        let failures = self.inner.registry.open_failures.lock().expect(UNPOISONED);
        failures.get(&id).map(|(reason, _)| reason.clone())
    }

    /// Returns the local replica of a group if it runs.
    pub fn running(&self, id: GroupId) -> Option<Group> {
        self.group(id).filter(|group| group.health() == GroupHealth::Running)
    }

    /// Returns the log of a group's replica on another node.
    pub fn peer_log(&self, id: GroupId, node: NodeId) -> PeerLog {
        PeerLog::new(self.inner.transport.clone(), node, id)
    }

    /// Keeps a replica from being opened or removed, so that its log can be cut. Returns `None` if
    /// it runs.
    pub async fn lock_stopped(&self, id: GroupId) -> Option<OwnedMutexGuard<()>> {
        let guard = self.inner.registry.lock_group(id).await;
        self.running(id).is_none().then_some(guard)
    }

    /// Stops a replica with a damaged log and transfers its leadership, provided that the other
    /// replicas form a quorum. It stays stopped until the node restarts. Returns whether the
    /// replica is stopped.
    pub fn retire<'a>(&'a self, id: GroupId, reason: &'a str) -> BoxFuture<'a, bool> {
        async move {
        let _guard = self.inner.registry.lock_group(id).await;
        let Some(group) = self.group(id) else { return false };
        if group.health() != GroupHealth::Running {
            return true;
        }
        if !group.has_quorum_without_leader() {
            return false;
        }
        drop(timeout(TRANSFER_TIMEOUT, transfer_leadership(&group)).await);
        group.inner.replica.is_stopped_by_damage.store(true, Ordering::Relaxed);
            group.inner.stop(reason);
        let name = group.name();
        tracing::error!(group = %id, node = %self.id(), "{name} stopped, its log is damaged: {reason}");
        close(&group).await;
        true
    }.boxed()
    }

    /// Stops a group and keeps its files.
    pub fn close(&self, id: GroupId) -> BoxFuture<'_, ()> {
        async move {
            let _guard = self.inner.registry.lock_group(id).await;
            let closed = self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            if let Some(group) = closed {
                close(&group).await;
            }
        }
        .boxed()
    }

    /// Stops a group and deletes its log, freeing its disk space.
    pub fn remove(&self, id: GroupId) -> BoxFuture<'_, io::Result<()>> {
        async move {
            let _guard = self.inner.registry.lock_group(id).await;
            let removed = self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            if let Some(group) = removed {
                close(&group).await;
            }
            self.inner.registry.open_failures.lock().expect(UNPOISONED).remove(&id);
            let store = self.inner.options.store.clone();
            blocking(move || store.remove(id)).await
        }
        .boxed()
    }

    /// Sets the address of a peer.
    pub fn set_peer(&self, node: NodeId, address: &str) {
        self.inner.transport.set_peer(node, address);
    }

    /// Sets the address and disk id of a peer. From then on, only a node with that disk id is
    /// accepted as this peer.
    pub fn set_peer_with_disk(&self, node: NodeId, address: &str, disk: Uuid) {
        self.inner.transport.set_peer_with_disk(node, address, disk);
    }

    /// Adds a fallback address for a known peer.
    pub fn add_fallback_address(&self, node: NodeId, address: &str) {
        self.inner.transport.add_fallback_address(node, address);
    }

    /// Returns the currently unreachable peers, with the addresses tried and the errors.
    pub fn unreachable(&self) -> Vec<(NodeId, String)> {
        self.inner.transport.unreachable()
    }

    /// Returns whether this node has peers and all of them have authenticated with the cluster
    /// secret since startup.
    pub fn all_peers_authenticated(&self) -> bool {
        self.inner.transport.all_peers_authenticated()
    }

    /// Checks whether the node at `address` accepts this node. The inner error is its reason for
    /// rejecting it.
    pub async fn probe(&self, address: &str) -> io::Result<Result<(), DialError>> {
        self.inner.transport.probe(address).await
    }

    /// Connects [`NodeId::WHOEVER`] to another node, if its name has several addresses.
    pub fn try_next_join_address(&self) {
        self.inner.transport.try_next_join_address();
    }

    /// Sets the cluster id sent in future handshakes.
    pub fn set_cluster(&self, cluster: Uuid) {
        self.inner.transport.set_cluster(cluster);
    }

    /// Returns `Ok` if the peer is reachable, and the last connection error otherwise.
    pub fn reachable(&self, node: NodeId) -> Result<(), Unreachable> {
        self.inner.transport.reachable(node)
    }

    /// Returns when the connection to the peer was last closed or reset, as it is when the peer
    /// exits. A timeout does not count.
    pub fn last_close(&self, node: NodeId) -> Option<Instant> {
        self.inner.transport.last_close(node)
    }

    /// Returns whether a previously seen peer has sent no heartbeat for long enough to trigger a
    /// failover.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let timeout = self.inner.options.timing.election_min.max(2 * HEARTBEAT_INTERVAL);
        self.inner.transport.last_contact(node).is_some_and(|contact| contact.elapsed() > timeout)
    }

    /// Returns an id that changes whenever a peer restarts.
    pub fn process_id(&self, node: NodeId) -> Uuid {
        self.inner.transport.process_id(node)
    }

    /// Returns the peer's rejection of the last connection attempt.
    pub fn rejection(&self, node: NodeId) -> Option<HandshakeRejection> {
        self.inner.transport.rejection(node)
    }

    /// Returns whether the first connection attempt to a peer has no outcome yet.
    pub fn is_first_dial_pending(&self, node: NodeId) -> bool {
        self.inner.transport.is_first_dial_pending(node)
    }

    /// Returns whether the peer aborted the last handshake, as it does if it has another secret.
    pub fn refuses_secret(&self, node: NodeId) -> bool {
        self.inner.transport.refuses_secret(node)
    }

    /// Returns the first peer that connected expecting this node to have a different disk id, if
    /// any.
    pub fn disk_mismatch(&self) -> Option<&(NodeId, String)> {
        self.inner.transport.disk_mismatch()
    }

    /// Returns the peer traffic counters since startup.
    pub fn counters(&self) -> crate::transport::Counters {
        self.inner.transport.counters()
    }

    /// Returns the memory used by proposals and by calls between nodes.
    pub fn memory(&self) -> Vec<MemoryPart> {
        let mut parts = vec![self.inner.proposal_budget.memory()];
        parts.extend(self.inner.transport.memory());
        parts
    }

    /// Returns the heartbeat and election counters of this node's groups since startup.
    pub fn group_counters(&self) -> GroupCounters {
        self.inner.counters.snapshot()
    }

    /// Returns the counters of pipelined replication since startup.
    pub fn pipeline_counters(&self) -> PipelineCounters {
        self.inner.counters.pipeline()
    }

    /// Calls the upper layer (the `Handler`) of another node, on the `Call` or the `Read`
    /// connection.
    pub async fn call(
        &self,
        to: NodeId,
        class: ConnectionClass,
        kind: u8,
        group: GroupId,
        body: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.inner.transport.call(to, class, kind, group, body, deadline).await
    }

    /// Transfers leadership of all groups to in-sync followers. The node keeps serving requests.
    pub fn transfer_leaderships(&self) -> BoxFuture<'_, ()> {
        async move {
            let groups = self.groups();
            drop(timeout(TRANSFER_TIMEOUT, join_all(groups.iter().map(transfer_leadership))).await);
        }
        .boxed()
    }

    /// Transfers leadership where possible, finishes in-flight peer calls, stops every group,
    /// closes connections and joins tasks.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            self.transfer_leaderships().await;
            self.inner.transport.drain(DRAIN_TIMEOUT).await;
            let groups = self.groups();
            self.inner.closing.cancel();
            join_all(groups.iter().map(close)).await;
            self.inner.registry.groups.write().expect(UNPOISONED).clear();
            self.inner.transport.shutdown().await;
            self.inner.tasks.close();
            self.inner.tasks.wait().await;
        }
        .boxed()
    }
}

/// Transfers a group's leadership to an in-sync follower and waits until this replica has stepped
/// down. Returns early if no such follower is connected.
async fn transfer_leadership(group: &Group) {
    let mut roles = group.watch_role();
    let stepped_down = |role: &Role| !matches!(role, Role::Leading { .. } | Role::Taking { .. });
    // The successor may stop before it takes over, for example if the whole cluster is stopping.
    while let Some(successor) = choose_successor(group) {
        if group.transfer_leader(successor).await.is_err() {
            return;
        }
        while is_connected(group, successor) {
            // The wait also ends if the group is dropped, and this replica then no longer leads it.
            if timeout(SUCCESSOR_CHECK_INTERVAL, roles.wait_for(stepped_down)).await.is_ok() {
                return;
            }
        }
    }
}

fn choose_successor(group: &Group) -> Option<NodeId> {
    let candidates: Vec<NodeId> = group
        .replicas()?
        .iter()
        .filter(|replica| group.may_succeed(replica))
        .map(|replica| replica.member.node)
        // A follower that has stopped still counts as in sync for an election timeout.
        .filter(|node| is_connected(group, *node))
        .collect();
    // Spread the groups over the followers.
    let index = usize::try_from(group.id().get()).unwrap_or(0).checked_rem(candidates.len())?;
    candidates.get(index).copied()
}

fn is_connected(group: &Group, node: NodeId) -> bool {
    group.inner.transport.is_connected(node, ConnectionClass::Control)
}

/// Stops a group's core and supervisor.
async fn close(group: &Group) {
    group.inner.closing.cancel();
    if let Err(error) = group.inner.raft.shutdown().await
        && group.health() == GroupHealth::Running
    {
        tracing::warn!(group = %group.id(), "{} did not stop cleanly: {error}", group.name());
    }
}

/// Builds the openraft configuration for one group.
fn config(name: &str, timing: Timing) -> io::Result<Config> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let election_min = millis(timing.election_min);
    let config = Config {
        cluster_name: name.to_owned(),
        // The node's ticker triggers heartbeats, and decides which election timers run.
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        heartbeat_interval: millis(timing.lease()),
        election_timeout_min: election_min,
        election_timeout_max: millis(timing.election_max),
        enable_pre_vote: Some(true),
        // After a restart, a former leader must win an election like any other replica.
        enable_leader_restore: Some(false),
        // A follower may restart without entries it had acknowledged: if the flush policy
        // acknowledges entries before they are on disk, or if its disk was restored from an older
        // copy. The leader resends them, and `Followers` reports the loss.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        max_payload_entries: APPEND_ENTRIES_MAX,
        max_append_entries: Some(APPEND_ENTRIES_MAX),
        api_channel_size: Some(CORE_QUEUE_CAPACITY),
        // The inbox has batched the proposals already.
        api_batch_capacity: Some(1),
        notification_channel_size: Some(NOTIFICATION_QUEUE_CAPACITY),
        state_machine_channel_size: Some(MACHINE_QUEUE_CAPACITY),
        backoff: Some(BACKOFF.to_owned()),
        install_snapshot_timeout: 10_000,
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_timing_is_valid() {
        config("t-0", Timing::default()).unwrap();
    }

    #[test]
    fn election_timeout_max_below_min_is_rejected() {
        let timing = Timing { election_max: Duration::from_millis(100), ..Timing::default() };
        let error = config("t-0", timing).unwrap_err();
        assert!(error.to_string().contains("600"), "{error}");
    }
}
