//! All groups of a process: one transport, one ticker, one bound on the bytes in flight.

use crate::adapter::codec::Kind;
use crate::adapter::handle::RaftHandle;
use crate::adapter::log_store::{LogStore, blocking};
use crate::adapter::machine::{Raft, StateMachine};
use crate::adapter::network::Network;
use crate::adapter::replica::Replica;
use crate::adapter::service::{refuse, serve};
use crate::announcer::{self, Announcer};
use crate::group::Inner as GroupInner;
use crate::heartbeat::{self, Heartbeat};
use crate::loss::Loss;
use crate::merge::Merger;
use crate::offline::{found, take_over};
use crate::pace::CatchUpPaces;
use crate::proposal::ProposalBudget;
use crate::quiescence::{self, Quiescence};
use crate::succession;
use crate::supervisor::{START_AFTER, supervise};
use crate::tally::{GroupCounters, Tally};
use crate::transport::{
    Answer, ClusterSecret, Endpoint, Handler, Hello, Lane, Limits, PeerTls, Request, SIGN_OF_LIFE,
    Transport, TransportOptions,
};
use crate::{CallError, Group, GroupHealth, GroupSpec, Machine, Member, NodeId, Role, Timing};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use openraft::{Config, SnapshotPolicy};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, RwLock, Weak};
use std::time::Duration;
use storage::{Fault, GroupId, MemoryPart, Store, Term, planted};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// How long a shutdown waits for its leaderships to be taken over.
const HANDOVER: Duration = Duration::from_secs(2);
/// How long it waits until the calls of peers are answered: mostly they are sent on to the new leaders.
const CALLS_PATIENCE: Duration = Duration::from_secs(3);
/// Messages that wait for one group's core: proposals beyond it wait with their proposers.
const CORE_QUEUE: u64 = 1024;
/// Proposals the core appends in one go.
const CORE_BATCH: u64 = 256;
/// Notifications (votes, flushes, answers) that wait for one group's core.
const NOTIFICATION_QUEUE: u64 = 4096;
/// Commands that wait for one group's state machine.
const MACHINE_QUEUE: u64 = 128;
/// Entries of one AppendEntries; its bytes are bounded by the log store.
const APPEND_ENTRIES_MAX: u64 = 512;
/// How often a peer that cannot be reached is tried: soon, then every second.
const BACKOFF: &str = "50ms 100ms 200ms 400ms 800ms 1s";

/// How a node is started.
#[derive(Clone)]
pub struct NodeOptions {
    /// The id of this node.
    pub id: NodeId,
    /// The identity of its data directory.
    pub disk: Uuid,
    /// The cluster, nil before it belongs to one.
    pub cluster: Uuid,
    /// Where peers reach it.
    pub address: String,
    /// What the cluster's nodes prove to each other.
    pub secret: ClusterSecret,
    /// Whether known peers of a version that proves nothing are talked to, while a cluster is upgraded.
    pub takes_unproven: bool,
    /// What it shows its peers and asks of them, if connections between nodes are encrypted.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// The logs of this node.
    pub store: Store,
    /// The heartbeats and election timeouts.
    pub timing: Timing,
    /// The most payload bytes that wait to be committed over all groups; beyond it: `Busy`.
    pub proposal_bytes_max: usize,
    /// Bytes a second that replicas are sent, and are received, which are new to their groups; 0 for as fast as it goes.
    pub catch_up_bytes_per_second: u64,
}

/// The node; clones are the same node.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    options: NodeOptions,
    transport: Transport,
    registry: Arc<GroupRegistry>,
    room: ProposalBudget,
    tally: Arc<Tally>,
    announcer: Arc<Announcer>,
    paces: Arc<CatchUpPaces>,
    tasks: TaskTracker,
    closing: CancellationToken,
}

/// Why its locks are never poisoned.
const UNPOISONED: &str = "no one panics while holding the list of groups";

/// Where requests of peers come in: to a group, or to the floor above.
struct GroupRegistry {
    groups: RwLock<BTreeMap<GroupId, Group>>,
    /// Groups that could not be opened.
    unopened: Mutex<BTreeMap<GroupId, (String, Option<Fault>)>>,
    /// Who opens or removes a group goes before the next who would; gone when nobody does.
    turns: Mutex<BTreeMap<GroupId, Weak<Turn>>>,
    upper: Arc<dyn Handler>,
}

/// The right to open or remove one group.
type Turn = tokio::sync::Mutex<()>;

impl GroupRegistry {
    /// Waits until nobody else opens or removes the group: one log never has two cores.
    async fn turn(&self, id: GroupId) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock().expect(UNPOISONED);
            turns.retain(|_, turn| turn.strong_count() > 0);
            let known = turns.get(&id).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let turn = Arc::new(Turn::new(()));
                turns.insert(id, Arc::downgrade(&turn));
                turn
            })
        };
        turn.lock_owned().await
    }

    fn group(&self, id: GroupId) -> Option<Group> {
        self.groups.read().expect(UNPOISONED).get(&id).cloned()
    }

    fn groups(&self) -> Vec<Group> {
        self.groups.read().expect(UNPOISONED).values().cloned().collect()
    }
}

impl Handler for GroupRegistry {
    fn admit(&self, hello: &Hello) -> Result<(), String> {
        self.upper.admit(hello)
    }

    fn may_replicate(&self, group: GroupId, node: NodeId) -> bool {
        self.upper.may_replicate(group, node)
    }

    fn name_of(&self, id: GroupId) -> String {
        self.group(id).map_or_else(|| self.upper.name_of(id), |group| group.name().to_owned())
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Answer> {
        if matches!(request.lane, Lane::Call | Lane::Read) {
            return Arc::clone(&self.upper).handle(request);
        }
        async move {
            if request.kind == Kind::CLAIMS {
                return quiescence::answer(request.from, &request.body, |id| self.group(id));
            }
            let Some(kind) = Kind::of(request.kind) else {
                return Ok(refuse(format!("unknown request {}", request.kind)));
            };
            let Request { from, group: id, body, .. } = request;
            match self.group(id) {
                Some(group) => {
                    let may_replicate = || self.may_replicate(id, from);
                    serve(&group.inner, from, may_replicate, kind, body).await
                }
                None => Ok(refuse(format!("group {id} is not open here"))),
            }
        }
        .boxed()
    }
}

// What is rarely called gives a boxed future: an `async fn` is compiled anew, with all that it awaits, in each crate
// that awaits it, and behind these stands the whole of openraft.
impl Node {
    /// Starts transport and ticker. `upper` admits peers and serves the `Call` lane.
    pub fn start(
        options: NodeOptions,
        listener: impl Into<Endpoint>,
        upper: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        Self::start_on(options, listener.into(), upper)
    }

    fn start_on(
        options: NodeOptions,
        endpoint: Endpoint,
        upper: Arc<dyn Handler>,
    ) -> io::Result<Self> {
        let registry = Arc::new(GroupRegistry {
            groups: RwLock::default(),
            unopened: Mutex::default(),
            turns: Mutex::default(),
            upper,
        });
        let us = TransportOptions {
            node: options.id,
            disk: options.disk,
            cluster: options.cluster,
            address: options.address.clone(),
            secret: options.secret.clone(),
            takes_unproven: options.takes_unproven,
            tls: options.tls.clone(),
        };
        let handler: Arc<GroupRegistry> = Arc::clone(&registry);
        // Two signs may be lost or late.
        let sign_of_life = options.timing.election_min / 3;
        let limits = Limits { sign_of_life, ..Limits::default() };
        let transport = Transport::start(limits, us, endpoint, handler)?;
        let node = Self {
            inner: Arc::new(Inner {
                room: ProposalBudget::new(options.proposal_bytes_max),
                paces: Arc::new(CatchUpPaces::new(options.catch_up_bytes_per_second)),
                options,
                transport,
                registry,
                tally: Arc::default(),
                announcer: Arc::default(),
                tasks: TaskTracker::new(),
                closing: CancellationToken::new(),
            }),
        };
        let registry = Arc::clone(&node.inner.registry);
        node.inner.tasks.spawn(heartbeat::run(
            move || registry.groups(),
            node.inner.options.timing,
            Arc::clone(&node.inner.tally),
            (node.inner.transport.clone(), node.inner.tasks.clone()),
            node.inner.closing.clone(),
        ));
        let registry = Arc::clone(&node.inner.registry);
        node.inner.tasks.spawn(succession::watch(
            node.inner.transport.peer_events(),
            move || registry.groups(),
            node.inner.tasks.clone(),
            node.inner.closing.clone(),
        ));
        let (announcer, id) = (Arc::clone(&node.inner.announcer), node.id());
        let closing = node.inner.closing.clone();
        node.inner.tasks.spawn(async move { announcer::run(&announcer, id, closing).await });
        Ok(node)
    }

    /// How many bytes a second replicas that are new get from now on, from this node and on it.
    pub fn set_catch_up_bytes_per_second(&self, bytes: u64) {
        self.inner.paces.set(bytes);
    }

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.inner.options.id
    }

    /// Opens a group: recovers its log, starts its Raft core. A corrupt log is an error here, and
    /// the group is listed as broken; other groups go on. Opening an open group gives its handle, unless it
    /// has stopped: then it is opened anew.
    pub fn open(
        &self,
        spec: GroupSpec,
        machine: Box<dyn Machine>,
    ) -> BoxFuture<'_, io::Result<Group>> {
        async move {
        let _turn = self.inner.registry.turn(spec.id).await;
        let (id, name) = (spec.id, spec.name.clone());
        if let Some(open) = self.group(id) {
            if open.health() == GroupHealth::Running {
                return Ok(open);
            }
            self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            close(&open).await;
        }
        match self.start_group(spec, machine).await {
            Ok(group) => {
                self.inner.registry.unopened.lock().expect(UNPOISONED).remove(&id);
                Ok(group)
            }
            Err(error) => {
                tracing::error!(group = %id, node = %self.id(), "{name} cannot be opened: {error}");
                let mut unopened = self.inner.registry.unopened.lock().expect(UNPOISONED);
                unopened.insert(id, (error.to_string(), storage::fault::of_storage(&error)));
                Err(error)
            }
        }
    }.boxed()
    }

    async fn start_group(&self, spec: GroupSpec, machine: Box<dyn Machine>) -> io::Result<Group> {
        let Inner { options, transport, registry, room, tasks, closing, .. } = &*self.inner;
        let (store, id, flush, roll) = (options.store.clone(), spec.id, spec.flush, spec.roll);
        let name = spec.name.clone();
        let member = Member { node: options.id, incarnation: spec.incarnation };
        let mut founders: Vec<Member> = spec.voters.iter().copied().map(Member::founder).collect();
        if founders.is_empty() && planted!(NewcomerFounds) {
            founders.push(member);
        }
        let founds = spec.voters_are_common && founders.contains(&member);
        let (replica, machine, loss, is_new) = blocking(move || {
            let log = store.named_log(id, &name)?;
            if spec.takes_over {
                take_over(&log, member, Vec::new())?;
            }
            log.set_flush(flush);
            log.set_roll(roll);
            let is_new = founds && found(&log, &founders)?;
            let replica = Arc::new(Replica::new(log));
            // Before openraft notes anew how far it is committed.
            let loss = Loss::of(&replica.log)?;
            let machine = StateMachine::recover(&replica, machine)?;
            Ok((replica, machine, loss, is_new))
        })
        .await?;
        if let Some(why) = loss.told() {
            tracing::warn!(group = %id, node = %options.id, "{}: {why}", spec.name);
        }
        let paces = Arc::clone(&self.inner.paces);
        let network = Network::new(transport.clone(), Arc::clone(&replica), options.timing, paces);
        let config = Arc::new(config(&spec.name, options.timing)?);
        let log_store = LogStore::new(Arc::clone(&replica));
        let raft = Raft::new(member.raft_id(), config, network, log_store, machine)
            .await
            .map_err(io::Error::other)?;
        let is_preferred = spec.voters.first() == Some(&options.id);
        let heartbeat = if is_new && !is_preferred {
            Heartbeat::waiting(START_AFTER)
        } else {
            Heartbeat::default()
        };
        let group = Group {
            inner: Arc::new(GroupInner {
                id,
                name: spec.name,
                is_preferred,
                node: options.id,
                member,
                timing: options.timing,
                log: replica.log.clone(),
                raft: RaftHandle::new(raft),
                replica,
                role: watch::Sender::new(Role::Following { term: Term::ZERO, leader: None }),
                broken: Mutex::default(),
                room: room.clone(),
                turns: Arc::default(),
                merger: Merger::default(),
                heartbeat,
                quiescence: Quiescence::default(),
                loss,
                tally: Arc::clone(&self.inner.tally),
                announcer: Arc::clone(&self.inner.announcer),
                paces: Arc::clone(&self.inner.paces),
                tasks: tasks.clone(),
                closing: closing.child_token(),
            }),
        };
        registry.groups.write().expect(UNPOISONED).insert(id, group.clone());
        tasks.spawn(supervise(group.clone(), spec.voters, is_new));
        Ok(group)
    }

    /// A group that is open here.
    pub fn group(&self, id: GroupId) -> Option<Group> {
        self.inner.registry.group(id)
    }

    /// All groups that are open here.
    pub fn groups(&self) -> Vec<Group> {
        self.inner.registry.groups()
    }

    /// The open groups whose log has a [`Fault`]. That costs nothing while none has ever had one.
    pub fn faulty_groups(&self) -> Vec<Group> {
        if !self.inner.options.store.has_had_faults() {
            return Vec::new();
        }
        self.groups().into_iter().filter(|group| group.log().fault().is_some()).collect()
    }

    /// Groups that could not be opened or stopped, with the reason.
    pub fn broken(&self) -> Vec<(GroupId, String)> {
        let unopened = self.inner.registry.unopened.lock().expect(UNPOISONED).clone();
        let mut broken: BTreeMap<GroupId, String> =
            unopened.into_iter().map(|(id, (why, _))| (id, why)).collect();
        for group in self.groups() {
            if let GroupHealth::Broken(why) = group.health() {
                broken.insert(group.id(), why);
            }
        }
        broken.into_iter().collect()
    }

    /// Groups that could not be opened or stopped over this sort of fault of their logs.
    pub fn stopped_by(&self, fault: Fault) -> Vec<GroupId> {
        let unopened = self.inner.registry.unopened.lock().expect(UNPOISONED).clone();
        let unopened = unopened.into_iter().map(|(id, (_, its))| (id, its));
        let all = unopened
            .chain(self.faulty_groups().into_iter().map(|group| (group.id(), group.fault())));
        all.filter_map(|(id, its)| (its == Some(fault)).then_some(id)).collect()
    }

    /// Groups that run although a part of their log cannot be read here any more, with the reason.
    pub fn damaged(&self) -> Vec<(GroupId, String)> {
        let running = |group: &Group| group.health() == GroupHealth::Running;
        let damage = |group: Group| Some((group.id(), group.log().damage()?));
        self.faulty_groups().into_iter().filter(running).filter_map(damage).collect()
    }

    /// Stops a replica whose log is damaged, if the others can do without it: one of them leads then. It
    /// stays stopped until the node starts again. Whether it is stopped.
    pub fn retire<'a>(&'a self, id: GroupId, why: &'a str) -> BoxFuture<'a, bool> {
        async move {
        let _turn = self.inner.registry.turn(id).await;
        let Some(group) = self.group(id) else { return false };
        if group.health() != GroupHealth::Running {
            return true;
        }
        if !group.is_dispensable() {
            return false;
        }
        drop(timeout(HANDOVER, hand_over(&group)).await);
        group.inner.stop(why);
        let name = group.name();
        tracing::error!(group = %id, node = %self.id(), "{name} stopped, its log is damaged: {why}");
        close(&group).await;
        true
    }.boxed()
    }

    /// Stops a group; its files stay.
    pub fn close(&self, id: GroupId) -> BoxFuture<'_, ()> {
        async move {
            let _turn = self.inner.registry.turn(id).await;
            let closed = self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            if let Some(group) = closed {
                close(&group).await;
            }
        }
        .boxed()
    }

    /// Stops a group and deletes its log; its disk space returns.
    pub fn remove(&self, id: GroupId) -> BoxFuture<'_, io::Result<()>> {
        async move {
            let _turn = self.inner.registry.turn(id).await;
            let removed = self.inner.registry.groups.write().expect(UNPOISONED).remove(&id);
            if let Some(group) = removed {
                close(&group).await;
            }
            self.inner.registry.unopened.lock().expect(UNPOISONED).remove(&id);
            let store = self.inner.options.store.clone();
            blocking(move || store.remove(id)).await
        }
        .boxed()
    }

    /// Tells where a peer is reached.
    pub fn set_peer(&self, node: NodeId, address: &str) {
        self.inner.transport.set_peer(node, address);
    }

    /// The same for a peer whose disk is known: from now on only a node with that disk is talked to.
    pub fn set_peer_with_disk(&self, node: NodeId, address: &str, disk: Uuid) {
        self.inner.transport.set_peer_with_disk(node, address, disk);
    }

    /// Tells where a known peer may be reached as well, should it not be where it was.
    pub fn also_at(&self, node: NodeId, address: &str) {
        self.inner.transport.also_at(node, address);
    }

    /// The peers that cannot be reached now, with where each was tried and what came of it.
    pub fn unreachable(&self) -> Vec<(NodeId, String)> {
        self.inner.transport.unreachable()
    }

    /// Whether there are peers, and each has proved the cluster's secret since the start.
    pub fn all_proved(&self) -> bool {
        self.inner.transport.all_proved()
    }

    /// From now on nobody is talked to who does not prove the cluster's secret.
    pub fn require_proof(&self) {
        self.inner.transport.require_proof();
    }

    /// Asks whoever listens at an address whether it takes this node; the inner error is its refusal.
    pub async fn probe(&self, address: &str) -> io::Result<Result<(), String>> {
        self.inner.transport.probe(address).await
    }

    /// From now on we say this cluster to peers.
    pub fn set_cluster(&self, cluster: Uuid) {
        self.inner.transport.set_cluster(cluster);
    }

    /// Whether the peer can be reached, with the last error if not.
    pub fn reachable(&self, node: NodeId) -> Result<(), String> {
        self.inner.transport.reachable(node)
    }

    /// Whether a peer that was heard has given no sign of life for as long as it takes to succeed it.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let silence = self.inner.options.timing.election_min.max(2 * SIGN_OF_LIFE);
        self.inner.transport.last_heard(node).is_some_and(|heard| heard.elapsed() > silence)
    }

    /// The peer's words, if it refused us when it was last dialled.
    pub fn refused_by(&self, node: NodeId) -> Option<String> {
        self.inner.transport.refused_by(node)
    }

    /// Which peer has dialled this node and expected another disk, if one has.
    pub fn known_with_another_disk(&self) -> Option<&(NodeId, String)> {
        self.inner.transport.known_with_another_disk()
    }

    /// What went over the wires to peers since the start.
    pub fn counters(&self) -> crate::transport::Counters {
        self.inner.transport.counters()
    }

    /// The memory that proposals, and the calls between nodes, take.
    pub fn memory(&self) -> Vec<MemoryPart> {
        let mut parts = vec![self.inner.room.memory()];
        parts.extend(self.inner.transport.memory());
        parts
    }

    /// What the groups here have done since the start.
    pub fn group_counters(&self) -> GroupCounters {
        self.inner.tally.read()
    }

    /// Calls the floor above on another node (its `Handler`), on the `Call` or the `Read` lane.
    #[expect(clippy::too_many_arguments, reason = "the shape of a call; each is used once")]
    pub async fn call(
        &self,
        to: NodeId,
        lane: Lane,
        kind: u8,
        group: GroupId,
        body: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        self.inner.transport.call(to, lane, kind, group, body, deadline).await
    }

    /// Hands leaderships over to followers that are in sync. All goes on to be served.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        async move {
            let groups = self.groups();
            // In vain if we are the last node up: then the bound ends it.
            drop(timeout(HANDOVER, join_all(groups.iter().map(hand_over))).await);
        }
        .boxed()
    }

    /// Hands leaderships over where it can, answers the calls of peers, stops every group, closes connections
    /// and joins tasks.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            self.hand_over().await;
            self.inner.transport.leave(CALLS_PATIENCE).await;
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

/// Gives a leadership to a follower that is in sync, and waits until it is gone.
async fn hand_over(group: &Group) {
    let Some(replicas) = group.replicas() else { return };
    let ready: Vec<NodeId> = replicas
        .iter()
        .filter(|replica| replica.voter && replica.in_sync)
        .map(|replica| replica.member.node)
        .collect();
    let count = u64::try_from(ready.len()).unwrap_or(1).max(1);
    // Spread over the followers by group.
    let at = usize::try_from(group.id().get() % count).unwrap_or(0);
    let Some(to) = ready.get(at) else { return };
    if group.transfer_leader(*to).await.is_ok() {
        let mut roles = group.watch_role();
        let gone = |role: &Role| !matches!(role, Role::Leading { .. } | Role::Taking { .. });
        // An error means the group is gone: so is its leadership.
        drop(roles.wait_for(gone).await);
    }
}

/// Stops a group's core and supervisor.
async fn close(group: &Group) {
    group.inner.closing.cancel();
    if let Err(error) = group.inner.raft.shutdown().await
        && group.health() == GroupHealth::Running
    {
        tracing::warn!(group = %group.id(), "{} ended badly: {error}", group.name());
    }
}

/// openraft's configuration of one group.
fn config(name: &str, timing: Timing) -> io::Result<Config> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let election_min = millis(timing.election_min);
    let config = Config {
        cluster_name: name.to_owned(),
        // The node's rounds say whose clock runs.
        enable_tick: false,
        // Heartbeats come with those of the node. Here it only paces the core's own clock (a fifth of it)
        // and bounds a heartbeat's answer.
        enable_heartbeat: false,
        heartbeat_interval: election_min * 5 / 6,
        election_timeout_min: election_min,
        election_timeout_max: millis(timing.election_max),
        enable_pre_vote: Some(true),
        // After a restart a leader stands for election like anyone else.
        enable_leader_restore: Some(false),
        // A follower may come back without what it had acknowledged: with a policy that counts entries before they are on
        // disk, and with any if its disk is an older copy. It gets them again; `Followers` tells of it.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        max_payload_entries: APPEND_ENTRIES_MAX,
        max_append_entries: Some(APPEND_ENTRIES_MAX),
        api_channel_size: Some(CORE_QUEUE),
        api_batch_capacity: CORE_BATCH,
        notification_channel_size: Some(NOTIFICATION_QUEUE),
        state_machine_channel_size: Some(MACHINE_QUEUE),
        log_stage_capacity: Some(16),
        backoff: BACKOFF.to_owned(),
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
    fn an_election_that_is_never_due_is_refused() {
        let timing = Timing { election_max: Duration::from_millis(100), ..Timing::default() };
        let error = config("t-0", timing).unwrap_err();
        assert!(error.to_string().contains("600"), "{error}");
    }
}
