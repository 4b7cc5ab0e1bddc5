//! A cluster in this process: real stores in temporary directories, real TCP on loopback. Each node has
//! a runtime of its own, so that it can die like a process: all its tasks and sockets at once.

mod proxy;

use crate::invariants::History;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use protocol::batch::{Compression, HEADER_BYTES, Record, RecordBatch, summary};
use proxy::Proxy;
use raft::transport::{Answer, ClusterSecret, Handler, Hello, Request};
use raft::{
    Acks, Group, GroupId, GroupSpec, Machine, Membership, Node, NodeId, NodeOptions, Offset,
    Outcome, Payload, Position, Proposal, Role, Step, Timing,
};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage::disk::{Disk, RealDisk};
use storage::{EngineKind, FlushPolicy, Roll, Store, StoreOptions};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

/// What the nodes prove to each other.
pub const SECRET: &[u8] = b"the secret of the tests";

/// Nothing here takes longer, even on a machine that is busy with other things.
pub const PATIENCE: Duration = Duration::from_mins(5);

/// A deadline for one step.
pub fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// Waits for a condition that is looked at again whenever something may have changed.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = soon();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A machine that remembers its commands and counts the records it hears of.
#[derive(Debug, Default)]
pub struct Words {
    words: Vec<Vec<u8>>,
    records: u64,
}

/// A command that is answered with the records that the leader's machine has heard of.
pub const COUNT_RECORDS: &str = "how many records?";

impl Machine for Words {
    fn apply(&mut self, _at: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        self.words.push(command.to_vec());
        let answer = if command == COUNT_RECORDS.as_bytes() {
            self.records
        } else {
            u64::try_from(self.words.len()).unwrap()
        };
        Ok(answer.to_string().into_bytes())
    }
    fn data(&mut self, _at: Position, base_offset: Offset, batch_header: &[u8]) {
        assert_eq!(base_offset.get(), self.records, "it hears of each batch once, in order");
        assert_eq!(batch_header.len(), HEADER_BYTES);
        self.records += u64::from(summary(batch_header).unwrap().0);
    }
    fn checkpoint(&self) -> Vec<u8> {
        storage::codec::encode(&(&self.words, self.records))
    }
    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        (self.words, self.records) = storage::codec::decode(state)?;
        Ok(())
    }
}

struct Everyone;

impl Handler for Everyone {
    fn admit(&self, _hello: &Hello) -> Result<(), String> {
        Ok(())
    }
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Answer> {
        async move { Ok(vec![request.body]) }.boxed()
    }
}

struct Running {
    node: Node,
    store: Store,
    runtime: Option<Runtime>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

struct Member {
    dir: TempDir,
    running: Option<Running>,
    address: String,
}

pub struct Cluster {
    members: BTreeMap<NodeId, Member>,
    groups: BTreeMap<GroupId, GroupSpec>,
    /// Replicas that came to a group later.
    newcomers: BTreeMap<(NodeId, GroupId), GroupSpec>,
    recorders: JoinSet<()>,
    /// In front of a node (second) for a peer that dials it (first); none: they dial it directly.
    proxies: BTreeMap<(NodeId, NodeId), Proxy>,
    /// A disk of its own for a node; none: the real one.
    pub disks: BTreeMap<NodeId, Arc<dyn Disk>>,
    pub history: History,
    pub engine: EngineKind,
    pub timing: Timing,
    pub segment_bytes: u64,
    pub proposal_bytes_max: usize,
}

impl Cluster {
    pub fn new(count: u64) -> Self {
        let member =
            || Member { dir: tempfile::tempdir().unwrap(), running: None, address: String::new() };
        Self {
            members: (1..=count).map(|node| (NodeId(node), member())).collect(),
            groups: BTreeMap::new(),
            newcomers: BTreeMap::new(),
            recorders: JoinSet::new(),
            proxies: BTreeMap::new(),
            disks: BTreeMap::new(),
            history: History::default(),
            engine: EngineKind::Segment,
            timing: Timing::default(),
            segment_bytes: 1 << 20,
            proposal_bytes_max: 64 << 20,
        }
    }

    /// A cluster of three with one group, started.
    pub async fn three() -> Self {
        let mut cluster = Self::new(3);
        cluster.start_all().await;
        cluster.open(1, FlushPolicy::Always).await;
        cluster
    }

    /// The same, on wires that can be cut.
    pub async fn three_on_wires() -> Self {
        let mut cluster = Self::new(3);
        cluster.wire().await;
        cluster.start_all().await;
        cluster.open(1, FlushPolicy::Always).await;
        cluster
    }

    pub async fn wire(&mut self) {
        for from in self.ids() {
            for to in self.ids().into_iter().filter(|to| *to != from) {
                self.proxies.insert((from, to), Proxy::start().await);
            }
        }
    }

    /// Cuts a node off from all others, or joins it again.
    pub fn isolate(&self, node: NodeId, cut: bool) {
        for ((from, to), proxy) in &self.proxies {
            if *from == node || *to == node {
                proxy.cut(cut);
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
        assert!(member.running.is_none(), "node {id} runs");
        // A killed node's tasks let go of the directory when their runtime has dropped them.
        let store = until("the data directory is free", async || {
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
            takes_unproven: false,
            tls: None,
            store: store.clone(),
            timing: self.timing,
            proposal_bytes_max: self.proposal_bytes_max,
            catch_up_bytes_per_second: 0,
        };
        let starting = runtime.spawn(async move {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            (Node::start(options, listener, Arc::new(Everyone)).unwrap(), address)
        });
        let (node, address) = starting.await.unwrap();
        member.address = address;
        member.running = Some(Running { node, store, runtime: Some(runtime) });
        self.introduce();
        let spec_here =
            |spec: &GroupSpec| self.newcomers.get(&(id, spec.id)).unwrap_or(spec).clone();
        for spec in self.groups.values().map(spec_here).collect::<Vec<_>>() {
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

    /// The store of a node that does not run.
    pub fn store(&self, id: NodeId) -> Store {
        Store::open(self.store_options(id)).unwrap()
    }

    fn introduce(&self) {
        for (id, member) in &self.members {
            for Running { node, runtime, .. } in
                self.members.values().filter_map(|member| member.running.as_ref())
            {
                // What it begins to do by that dies with it.
                let _of_its_process = runtime.as_ref().unwrap().enter();
                if node.id() == *id || member.address.is_empty() {
                    continue;
                }
                match self.proxies.get(&(node.id(), *id)) {
                    Some(proxy) => {
                        proxy.point(&member.address);
                        node.set_peer(*id, &proxy.address);
                    }
                    None => node.set_peer(*id, &member.address),
                }
            }
        }
    }

    async fn open_on(&mut self, id: NodeId, spec: GroupSpec) {
        let running = self.members[&id].running.as_ref().unwrap();
        let (id, group) = opened(id, running, spec).await;
        self.record(id, &group);
    }

    /// Opens a group that is not opened at a start by itself.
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
        runtime.spawn(async move { node.open(spec, Box::<Words>::default()).await }).await.unwrap()
    }

    /// From now on a group is not opened at a start.
    pub fn leave_closed(&mut self, group: u64) {
        self.groups.remove(&GroupId::new(group));
    }

    /// Where a node keeps its data.
    pub fn dir(&self, id: NodeId) -> &Path {
        self.members[&id].dir.path()
    }

    fn record(&mut self, id: NodeId, group: &Group) {
        let history = self.history.clone();
        let (mut roles, name) = (group.watch_role(), group.id());
        self.recorders.spawn(async move {
            loop {
                let role = *roles.borrow_and_update();
                history.role(name, id, role);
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
                history.watermark(name, id, run, watermark);
                if watermarks.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Opens a group on every running node; the voters are all nodes, the preferred leader by id.
    pub async fn open(&mut self, id: u64, flush: FlushPolicy) {
        let mut voters = self.ids();
        let at = usize::try_from(id).unwrap() % voters.len();
        voters.rotate_left(at);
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
            Some(opened(*id, running, spec.clone()))
        });
        for (id, group) in join_all(opening).await {
            self.record(id, &group);
        }
    }

    /// Has the members of a group changed, by whoever leads it, until they are these.
    pub async fn reach(&self, group: u64, wanted: &Membership) {
        until("the group has its new members", async || {
            let leader = self.group(self.leader(group).await, group);
            matches!(leader.approach(wanted, soon()).await, Ok(Step::Done)).then_some(())
        })
        .await;
    }

    /// Gives a node a new replica of a group, which waits for its leader.
    pub async fn open_newcomer(&mut self, node: NodeId, group: u64, incarnation: u32) {
        let known = self.groups[&GroupId::new(group)].clone();
        let spec = GroupSpec { incarnation, voters: Vec::new(), ..known };
        self.newcomers.insert((node, spec.id), spec.clone());
        self.open_on(node, spec).await;
    }

    /// Has the replica of a node that does not run go on alone, from the node's next start on.
    pub fn survive(&mut self, node: NodeId, group: u64) {
        let known = self.groups[&GroupId::new(group)].clone();
        let spec = GroupSpec { incarnation: 1, takes_over: true, voters: Vec::new(), ..known };
        self.newcomers.insert((node, spec.id), spec);
    }

    pub fn running(&self) -> Vec<NodeId> {
        let running = self.members.iter().filter(|(_, member)| member.running.is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// Where its peers reach a node.
    pub fn address(&self, id: NodeId) -> &str {
        &self.members[&id].address
    }

    pub fn node(&self, id: NodeId) -> Node {
        self.members[&id].running.as_ref().unwrap().node.clone()
    }

    pub fn group(&self, id: NodeId, group: u64) -> Group {
        self.node(id).group(GroupId::new(group)).unwrap()
    }

    /// Every running replica of a group.
    pub fn replicas(&self, group: u64) -> Vec<Group> {
        self.running().into_iter().map(|node| self.group(node, group)).collect()
    }

    /// Stops a node in order.
    pub async fn stop(&mut self, id: NodeId) {
        let running = self.members.get_mut(&id).unwrap().running.take().unwrap();
        running.node.shutdown().await;
        close(running).await;
    }

    /// Ends a node like a process that is killed: no word to anyone.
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

    /// The node that serves as leader of a group among `among`.
    pub async fn leader_among(&self, group: u64, among: &[NodeId]) -> NodeId {
        until(&format!("a leader of group {group}"), async || {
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

    /// Makes a node lead a group. A transfer is a request, not a promise: a candidate on a busy machine may
    /// lose its election, and then another leads, which is asked in its turn.
    pub async fn make_lead(&self, node: NodeId, group: u64) {
        until(&format!("node {node} leads group {group}"), async || {
            let leader = self.leader(group).await;
            if leader == node {
                return Some(());
            }
            // Refused while that node is not in sync.
            drop(self.group(leader, group).transfer_leader(node).await);
            None
        })
        .await;
    }

    /// Proposes records at whoever leads until one takes them.
    pub async fn produce(&self, group: u64, values: &[&str]) -> Offset {
        let deadline = soon();
        loop {
            let leader = self.leader(group).await;
            match self.group(leader, group).propose(records(values), deadline).await {
                Outcome::Appended(appended) => return appended.base_offset,
                Outcome::NotAppended(_) if Instant::now() < deadline => {}
                Outcome::NotAppended(why) => panic!("{why}"),
                Outcome::Unknown(why) => panic!("{why}"),
            }
        }
    }

    /// Waits until every running replica has applied what the leader has.
    pub async fn settle(&self, group: u64) {
        until("every replica has everything", async || {
            let leader = self.leader(group).await;
            let end = self.group(leader, group).linearize(soon()).await.ok()?;
            let all = self.replicas(group);
            all.iter().all(|replica| replica.watermark() == end).then_some(())
        })
        .await;
    }

    /// Everything a replica has committed, as record values.
    pub async fn values(&self, id: NodeId, group: u64) -> Vec<String> {
        values(&self.group(id, group)).await
    }
}

/// Opens a group on a node's own runtime.
async fn opened(id: NodeId, running: &Running, spec: GroupSpec) -> (NodeId, Group) {
    let node = running.node.clone();
    let runtime = running.runtime.as_ref().unwrap();
    let opening = runtime.spawn(async move { node.open(spec, Box::<Words>::default()).await });
    (id, opening.await.unwrap().unwrap())
}

async fn close(running: Running) {
    let store = running.store.clone();
    drop(running);
    tokio::task::spawn_blocking(move || store.close()).await.unwrap().unwrap();
}

/// A proposal of one batch.
pub fn records(values: &[&str]) -> Proposal {
    let records: Vec<Record> = values
        .iter()
        .map(|value| Record {
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Record::default()
        })
        .collect();
    let payload = Payload::Batch(RecordBatch::build(&records, Compression::None));
    Proposal { payload, acks: Acks::Quorum, expected_end: None, merged_bytes_max: 0 }
}

/// A proposal with this text as its command.
pub fn command(text: &str) -> Proposal {
    Proposal::command(text.as_bytes().to_vec())
}

/// Everything a replica has committed, as record values.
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
