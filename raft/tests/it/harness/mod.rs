//! An in-process cluster with real stores in temporary directories and real TCP on loopback. Each
//! node has its own runtime, so it can be killed like a process, dropping all its tasks and sockets
//! at once.

use futures::future::{BoxFuture, FutureExt, join_all};
use raft::transport::HandshakeRejection;
use raft::transport::{ClusterSecret, Handler, HandlerResult, Hello, Request};
use raft::{
    Group, GroupId, GroupSpec, Membership, Node, NodeId, NodeOptions, Offset, Outcome, Role, Step,
    Timing,
};
use raft_testkit::invariants::{self, History};
use raft_testkit::workload::{RecordingMachine, records};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage::disk::{Disk, RealDisk};
use storage::{EngineKind, FlushPolicy, Roll, Store, StoreOptions};
use tempfile::TempDir;
use testbed::{Fault, Link};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

/// The cluster secret of the test nodes.
pub const SECRET: &[u8] = b"the secret of the tests";

/// The timeout for every step, generous enough for a heavily loaded machine.
pub const TIMEOUT: Duration = Duration::from_mins(5);

/// Returns the deadline for one step.
pub fn test_deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Polls `check` until it returns a value, and panics on timeout.
pub async fn wait_until<T>(condition: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = test_deadline();
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {condition}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

struct EchoHandler;

impl Handler for EchoHandler {
    fn admit(&self, _hello: &Hello) -> Result<(), HandshakeRejection> {
        Ok(())
    }
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult> {
        async move { Ok(vec![request.body]) }.boxed()
    }
}

struct RunningNode {
    node: Node,
    store: Store,
    runtime: Option<Runtime>,
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

struct TestNode {
    dir: TempDir,
    running: Option<RunningNode>,
    address: String,
}

pub struct Cluster {
    members: BTreeMap<NodeId, TestNode>,
    groups: BTreeMap<GroupId, GroupSpec>,
    /// Replicas that were added to a group after it was created.
    added_replicas: BTreeMap<(NodeId, GroupId), GroupSpec>,
    recorders: JoinSet<()>,
    /// The proxy for each (source, destination) pair. Without one, nodes connect directly.
    proxies: BTreeMap<(NodeId, NodeId), Link>,
    /// The delay that the proxies add in each direction.
    delay: Duration,
    /// Per-node disk overrides. Nodes without one use the real disk.
    pub disks: BTreeMap<NodeId, Arc<dyn Disk>>,
    pub history: History,
    pub engine: EngineKind,
    pub timing: Timing,
    pub segment_bytes: u64,
    pub proposal_bytes_max: usize,
}

impl Cluster {
    pub fn new(count: u64) -> Self {
        let member = || TestNode {
            dir: tempfile::tempdir().unwrap(),
            running: None,
            address: String::new(),
        };
        Self {
            members: (1..=count).map(|node| (NodeId(node), member())).collect(),
            groups: BTreeMap::new(),
            added_replicas: BTreeMap::new(),
            recorders: JoinSet::new(),
            proxies: BTreeMap::new(),
            delay: Duration::ZERO,
            disks: BTreeMap::new(),
            history: History::default(),
            engine: EngineKind::Segment,
            timing: Timing::default(),
            segment_bytes: 1 << 20,
            proposal_bytes_max: 64 << 20,
        }
    }

    /// Starts a three-node cluster with one group.
    pub async fn three_nodes() -> Self {
        let mut cluster = Self::new(3);
        cluster.start_all().await;
        cluster.open(1, FlushPolicy::Always).await;
        cluster
    }

    /// Starts a three-node cluster with one group, connected through proxies that can be cut.
    pub async fn three_nodes_proxied() -> Self {
        let mut cluster = Self::new(3);
        cluster.add_proxies();
        cluster.start_all().await;
        cluster.open(1, FlushPolicy::Always).await;
        cluster
    }

    pub fn add_proxies(&mut self) {
        self.add_delaying_proxies(Duration::ZERO);
    }

    /// Connects the nodes through proxies that add `delay` in each direction.
    pub fn add_delaying_proxies(&mut self, delay: Duration) {
        self.delay = delay;
        for from in self.ids() {
            for to in self.ids().into_iter().filter(|to| *to != from) {
                // The proxy gets its target address when the target node starts.
                self.proxies.insert((from, to), Link::start("", Fault::Delay(delay)).unwrap());
            }
        }
    }

    /// Disconnects a node from all others, or reconnects it.
    pub fn isolate(&self, node: NodeId, isolated: bool) {
        for ((from, to), proxy) in &self.proxies {
            if *from == node || *to == node {
                proxy.set(if isolated { Fault::Cut } else { Fault::Delay(self.delay) });
            }
        }
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    pub async fn start_all(&mut self) {
        for id in self.ids() {
            self.start(id).await;
        }
    }

    /// Starts a node that is not running, with every group.
    pub async fn start(&mut self, id: NodeId) {
        let options = self.store_options(id);
        let member = self.members.get_mut(&id).unwrap();
        assert!(member.running.is_none(), "node {id} is already running");
        // A killed node releases the directory lock only after its runtime has dropped its tasks.
        let store = wait_until("the data directory is free", async || {
            let options = options.clone();
            match tokio::task::spawn_blocking(move || Store::open(options)).await.unwrap() {
                Ok(store) => Some(store),
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => None,
                Err(error) => panic!("{error}"),
            }
        })
        .await;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let options = NodeOptions {
            id,
            disk: Uuid::from_u128(u128::from(id.0)),
            cluster: Uuid::nil(),
            address: String::new(),
            secret: ClusterSecret::new(SECRET),
            tls: None,
            store: store.clone(),
            timing: self.timing,
            proposal_bytes_max: self.proposal_bytes_max,
            catch_up_bytes_per_second: 0,
        };
        let starting = runtime.spawn(async move {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            (Node::start(options, listener, Arc::new(EchoHandler)).unwrap(), address)
        });
        let (node, address) = starting.await.unwrap();
        member.address = address;
        member.running = Some(RunningNode { node, store, runtime: Some(runtime) });
        self.set_peers();
        let local_spec =
            |spec: &GroupSpec| self.added_replicas.get(&(id, spec.id)).unwrap_or(spec).clone();
        for spec in self.groups.values().map(local_spec).collect::<Vec<_>>() {
            self.open_on(id, spec).await;
        }
    }

    fn store_options(&self, id: NodeId) -> StoreOptions {
        StoreOptions {
            dir: PathBuf::from(self.dir(id)),
            engine: self.engine,
            disk: self.disks.get(&id).cloned().unwrap_or_else(|| Arc::new(RealDisk)),
            segment_bytes: self.segment_bytes,
            tail_cache_bytes: 16 << 20,
        }
    }

    /// Opens the store of a stopped node.
    pub fn store(&self, id: NodeId) -> Store {
        Store::open(self.store_options(id)).unwrap()
    }

    fn set_peers(&self) {
        for (id, member) in &self.members {
            for RunningNode { node, runtime, .. } in
                self.members.values().filter_map(|member| member.running.as_ref())
            {
                // Enter the node's runtime, so that the tasks spawned here die with the node.
                let _runtime_guard = runtime.as_ref().unwrap().enter();
                if node.id() == *id || member.address.is_empty() {
                    continue;
                }
                match self.proxies.get(&(node.id(), *id)) {
                    Some(proxy) => {
                        proxy.set_target(&member.address);
                        node.set_peer(*id, &proxy.address());
                    }
                    None => node.set_peer(*id, &member.address),
                }
            }
        }
    }

    async fn open_on(&mut self, id: NodeId, spec: GroupSpec) {
        let running = self.members[&id].running.as_ref().unwrap();
        let (id, group) = open_group(id, running, spec).await;
        self.record_history(id, &group);
    }

    /// Opens a group that is not opened automatically at startup.
    pub async fn try_open(&self, id: NodeId, group: u64) -> io::Result<Group> {
        let spec = GroupSpec {
            id: GroupId::new(group),
            name: format!("group {group}"),
            incarnation: 0,
            takes_over: false,
            voters: self.ids(),
            voters_are_common: true,
            flush: FlushPolicy::Always,
            roll: Roll::default(),
        };
        let node = self.node(id);
        let runtime = self.members[&id].running.as_ref().unwrap().runtime.as_ref().unwrap();
        runtime
            .spawn(async move { node.open(spec, Box::<RecordingMachine>::default()).await })
            .await
            .unwrap()
    }

    /// Excludes a group from being opened at startup.
    pub fn skip_at_startup(&mut self, group: u64) {
        self.groups.remove(&GroupId::new(group));
    }

    /// Returns a node's data directory.
    pub fn dir(&self, id: NodeId) -> &Path {
        self.members[&id].dir.path()
    }

    fn record_history(&mut self, id: NodeId, group: &Group) {
        let history = self.history.clone();
        let mut roles = group.watch_role();
        let group_id = group.id();
        self.recorders.spawn(async move {
            loop {
                let role = *roles.borrow_and_update();
                history.record_role(group_id, id, role);
                if roles.changed().await.is_err() {
                    return;
                }
            }
        });
        let history = self.history.clone();
        let mut watermarks = group.watch_watermark();
        let run = history.new_run();
        self.recorders.spawn(async move {
            loop {
                let watermark = *watermarks.borrow_and_update();
                history.record_watermark(group_id, id, run, watermark);
                if watermarks.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Opens a group on every running node; the voters are all nodes, the preferred leader by id.
    pub async fn open(&mut self, id: u64, flush: FlushPolicy) {
        let mut voters = self.ids();
        let rotation = usize::try_from(id).unwrap() % voters.len();
        voters.rotate_left(rotation);
        self.open_spec(GroupSpec {
            id: GroupId::new(id),
            name: format!("group {id}"),
            incarnation: 0,
            takes_over: false,
            voters,
            voters_are_common: true,
            flush,
            roll: Roll::default(),
        })
        .await;
    }

    /// Opens a group on every running node, with these voters.
    pub async fn open_with(&mut self, id: u64, flush: FlushPolicy, voters: &[u64]) {
        let voters = voters.iter().copied().map(NodeId).collect();
        self.open_spec(GroupSpec {
            id: GroupId::new(id),
            name: format!("group {id}"),
            incarnation: 0,
            takes_over: false,
            voters,
            voters_are_common: true,
            flush,
            roll: Roll::default(),
        })
        .await;
    }

    async fn open_spec(&mut self, spec: GroupSpec) {
        self.groups.insert(spec.id, spec.clone());
        let opening = self.members.iter().filter_map(|(id, member)| {
            let running = member.running.as_ref()?;
            Some(open_group(*id, running, spec.clone()))
        });
        for (id, group) in join_all(opening).await {
            self.record_history(id, &group);
        }
    }

    /// Drives membership changes on the current leader until the group has the membership `target`.
    pub async fn reconfigure(&self, group: u64, target: &Membership) {
        wait_until("the group has its new members", async || {
            let leader = self.group(self.leader(group).await, group);
            matches!(leader.step_towards(target, test_deadline()).await, Ok(Step::Done))
                .then_some(())
        })
        .await;
    }

    /// Opens a new replica of a group on `node`. The replica waits for the leader to add it.
    pub async fn open_new_replica(&mut self, node: NodeId, group: u64, incarnation: u32) {
        let base = self.groups[&GroupId::new(group)].clone();
        let spec = GroupSpec { incarnation, voters: Vec::new(), ..base };
        self.added_replicas.insert((node, spec.id), spec.clone());
        self.open_on(node, spec).await;
    }

    /// Makes the replica on a stopped node take over as the only member when the node next starts.
    pub fn force_takeover(&mut self, node: NodeId, group: u64) {
        let base = self.groups[&GroupId::new(group)].clone();
        let spec = GroupSpec { incarnation: 1, takes_over: true, voters: Vec::new(), ..base };
        self.added_replicas.insert((node, spec.id), spec);
    }

    pub fn running(&self) -> Vec<NodeId> {
        let running = self.members.iter().filter(|(_, member)| member.running.is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// Returns a node's peer address.
    pub fn address(&self, id: NodeId) -> &str {
        &self.members[&id].address
    }

    pub fn node(&self, id: NodeId) -> Node {
        self.members[&id].running.as_ref().unwrap().node.clone()
    }

    pub fn group(&self, id: NodeId, group: u64) -> Group {
        self.node(id).group(GroupId::new(group)).unwrap()
    }

    /// Returns every running replica of a group.
    pub fn replicas(&self, group: u64) -> Vec<Group> {
        self.running().into_iter().map(|node| self.group(node, group)).collect()
    }

    /// Checks all invariants on the recorded history and on the logs of a group's running replicas.
    pub fn check_invariants(&self, group: u64) {
        invariants::check(&self.history, &self.replicas(group));
    }

    /// Stops a node gracefully.
    pub async fn stop(&mut self, id: NodeId) {
        let running = self.members.get_mut(&id).unwrap().running.take().unwrap();
        running.node.shutdown().await;
        close(running).await;
    }

    /// Stops a node abruptly, like a killed process, without notifying its peers.
    pub async fn kill(&mut self, id: NodeId) {
        let running = self.members.get_mut(&id).unwrap().running.take().unwrap();
        tokio::task::spawn_blocking(move || drop(running)).await.unwrap();
    }

    pub async fn kill_all(&mut self) {
        for id in self.running() {
            self.kill(id).await;
        }
    }

    /// Stops every node, all at the same time.
    pub async fn stop_all(&mut self) {
        let running: Vec<_> =
            self.members.values_mut().filter_map(|member| member.running.take()).collect();
        join_all(running.iter().map(|running| running.node.shutdown())).await;
        for running in running {
            close(running).await;
        }
    }

    /// Waits until one of the nodes in `among` is the group's serving leader, and returns it.
    pub async fn leader_among(&self, group: u64, among: &[NodeId]) -> NodeId {
        wait_until(&format!("a leader of group {group}"), async || {
            among
                .iter()
                .copied()
                .filter_map(|node| Some((node, self.node(node).group(GroupId::new(group))?.role())))
                .filter(|(_, role)| matches!(role, Role::Leading { .. }))
                .max_by_key(|(_, role)| role.term())
                .map(|(node, _)| node)
        })
        .await
    }

    pub async fn leader(&self, group: u64) -> NodeId {
        self.leader_among(group, &self.running()).await
    }

    /// Makes `node` the leader of a group. A transfer can fail, because a candidate on a busy
    /// machine may lose its election, so it is retried with each new leader.
    pub async fn make_leader(&self, node: NodeId, group: u64) {
        wait_until(&format!("node {node} leads group {group}"), async || {
            let leader = self.leader(group).await;
            if leader == node {
                return Some(());
            }
            // The transfer is rejected while the target is not in sync.
            drop(self.group(leader, group).transfer_leader(node).await);
            None
        })
        .await;
    }

    /// Proposes records to the current leader, retrying until they are appended.
    pub async fn produce(&self, group: u64, values: &[&str]) -> Offset {
        let deadline = test_deadline();
        loop {
            let leader = self.leader(group).await;
            match self.group(leader, group).propose(records(values), deadline).await {
                Outcome::Appended(appended) => return appended.base_offset,
                Outcome::NotAppended(_) if Instant::now() < deadline => {}
                Outcome::NotAppended(reason) => panic!("{reason}"),
                Outcome::Unknown(reason) => panic!("{reason}"),
            }
        }
    }

    /// Waits until every running replica has applied what the leader has.
    pub async fn wait_replicated(&self, group: u64) {
        wait_until("every replica has everything", async || {
            let leader = self.leader(group).await;
            let end = self.group(leader, group).linearize(test_deadline()).await.ok()?;
            let all = self.replicas(group);
            all.iter().all(|replica| replica.watermark() == end).then_some(())
        })
        .await;
    }

    /// Returns the values of all records that a replica has committed.
    pub async fn values(&self, id: NodeId, group: u64) -> Vec<String> {
        values(&self.group(id, group)).await
    }
}

/// Opens a group on a node's own runtime.
async fn open_group(id: NodeId, running: &RunningNode, spec: GroupSpec) -> (NodeId, Group) {
    let node = running.node.clone();
    let runtime = running.runtime.as_ref().unwrap();
    let opening =
        runtime.spawn(async move { node.open(spec, Box::<RecordingMachine>::default()).await });
    (id, opening.await.unwrap().unwrap())
}

async fn close(running: RunningNode) {
    let store = running.store.clone();
    drop(running);
    tokio::task::spawn_blocking(move || store.close()).await.unwrap().unwrap();
}

/// Returns the values of all records that a replica has committed.
pub async fn values(group: &Group) -> Vec<String> {
    let mut next = group.watermark().log_start;
    let mut values = Vec::new();
    loop {
        let batches = group.read(next, 1 << 20).await.unwrap();
        if batches.is_empty() {
            return values;
        }
        for batch in batches {
            for record in batch.records(1 << 20).unwrap() {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
            let base = u64::try_from(batch.base_offset()).unwrap();
            next = Offset::new(base + u64::from(batch.record_count()));
        }
    }
}
