//! The simulated nodes of a case. Unlike in a round, nothing restarts a node that has failed.

use crate::bucket::Bucket;
use crate::matrix::case::{Engine, Stop};
use crate::matrix::files;
use crate::matrix::stage::{Stage, json_output};
use crate::member::{Member, SIZES, Topology};
use crate::outside::ClientNetworks;
use futures::FutureExt;
use raft::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;
use server_core::config::FEATURE_LEVEL;
use simulation::{PEER_PORT, Run, SimNetwork, Termination};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use storage::disk::{Disk, FaultyDisk, RealDisk};
use storage::{EngineKind, GroupId};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const SUCCESSOR: NodeId = NodeId(4);
const CLIENTS: NodeId = NodeId(5);
/// A machine without power does not refuse connections.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// The parts of a data directory that are on the simulated disk, and hold data.
const SIMULATED_FILES: [&str; 2] = ["segments", "journal"];

pub struct Nodes {
    topology: Topology,
    members: BTreeMap<u64, Member>,
    exits: BTreeMap<u64, String>,
    wires: SimNetwork,
    outside: ClientNetworks,
    tasks: TaskTracker,
}

pub fn engine_of(run: &Run) -> Engine {
    if run.engine == EngineKind::Sled { Engine::Sled } else { Engine::Segment }
}

impl Nodes {
    /// Starts a cluster of `count` nodes.
    pub async fn of(count: u64, engine: Engine, has_tier: bool, run: &Run) -> Self {
        let machines: Vec<NodeId> = (1..=CLIENTS.0).map(NodeId).collect();
        let wires = SimNetwork::new(run.seed, &machines, Arc::clone(&run.trace));
        wires.join(CLIENTS, &CancellationToken::new());
        let engine = match engine {
            Engine::Segment => EngineKind::Segment,
            Engine::Sled => EngineKind::Sled,
        };
        let member =
            |id| (id, Member::new(NodeId(id), engine, run.seed ^ (id << 48), FEATURE_LEVEL));
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let mut nodes = Self {
            topology: Topology {
                initial_members: ids.clone(),
                nodes: ids,
                peer_port: PEER_PORT,
                security: None,
                bucket: has_tier.then(|| Bucket::new(run.seed)),
                racks: 1,
            },
            members: (1..=SUCCESSOR.0).map(member).collect(),
            exits: BTreeMap::new(),
            outside: ClientNetworks::new(wires.listen(CLIENTS, 0), None),
            wires,
            tasks: TaskTracker::new(),
        };
        nodes.start(&nodes.nodes()).await;
        assert!(nodes.exits.is_empty(), "new nodes do not start: {:?}", nodes.exits);
        nodes
    }

    /// Removes the checkpoints of a log on a stopped node, apart from the `kept` newest ones.
    pub fn thin_checkpoints(&mut self, node: u64, group: GroupId, kept: usize) {
        let machine = &mut self.members.get_mut(&node).unwrap().machine;
        let life = machine.start_process(SIZES, &self.tasks).unwrap();
        let log = life.store.log(group).unwrap();
        for (position, _) in log.checkpoint_sizes().unwrap().into_iter().rev().skip(kept) {
            log.drop_checkpoint(position.index).unwrap();
        }
        life.store.close().unwrap();
        machine.terminate_process(&life, Termination::Killed, false);
        life.ended.cancel();
    }

    /// Removes an entry from the database of a stopped node with the sled engine.
    pub fn remove_rows(&self, node: u64, group: GroupId, index: u64) {
        let path = self.members[&node].machine.dir().join("entries");
        let database = sled::Config::new().path(path).flush_every_ms(None).open().unwrap();
        let tree = database.open_tree("entries").unwrap();
        for row in tree.scan_prefix([group.get(), index].map(u64::to_be_bytes).concat()) {
            tree.remove(row.unwrap().0).unwrap();
        }
        tree.flush().unwrap();
    }

    /// Lets all disks stop in the middle of their next operations.
    pub async fn stop_disks_midway(&self, rng: &mut StdRng) {
        let disks = || self.topology.nodes.iter().map(|node| &self.members[&node.0].machine.disk);
        disks().for_each(|disk| disk.stop_after(rng.random_range(0..8)));
        for _ in (0..100).take_while(|_| disks().any(FaultyDisk::is_on)) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn bucket(&self) -> &Bucket {
        self.topology.bucket.as_ref().unwrap()
    }
}

impl Stage for Nodes {
    /// One case can need four commands in turn, the first after a start has waited for 30 seconds.
    const TIMEOUT: Duration = Duration::from_mins(3);

    fn nodes(&self) -> Vec<u64> {
        self.topology.nodes.iter().map(|node| node.0).collect()
    }

    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        let request = self.outside.try_send(NodeId(node), line, idempotency_key, body);
        let response = timeout(REQUEST_TIMEOUT, request).await;
        response.unwrap_or_else(|_| Err(format!("node {node} does not respond to {line}")))
    }

    async fn stop(&mut self, node: u64, stop: Stop) {
        let member = self.members.get_mut(&node).unwrap();
        match stop {
            Stop::Running => {}
            // A damaged log may fail to close.
            Stop::Clean => drop(member.stop(&self.wires).await),
            Stop::Kill => member.end(Termination::Killed, false, &self.wires, &self.tasks),
            Stop::PowerCut => member.end(Termination::PowerCut, false, &self.wires, &self.tasks),
        }
    }

    /// The nodes start concurrently, because one may need the others to heal its metadata log.
    async fn start(&mut self, nodes: &[u64]) {
        let Self { topology, members, exits, wires, tasks, .. } = self;
        let stopped =
            members.iter_mut().filter(|(id, it)| nodes.contains(id) && it.process.is_none());
        let starts =
            stopped.map(|(id, it)| it.start(topology, wires, tasks).map(|result| (*id, result)));
        let results = timeout(Self::TIMEOUT, futures::future::join_all(starts)).await;
        for (node, result) in results.expect("a node neither starts nor exits") {
            exits.remove(&node);
            exits.extend(result.err().map(|error| (node, error.to_string())));
        }
    }

    fn exit_message(&mut self, node: u64) -> Option<String> {
        let member = self.members.get_mut(&node).unwrap();
        if let Some(failure) = member.failure() {
            member.end(Termination::Killed, true, &self.wires, &self.tasks);
            self.exits.insert(node, failure.why);
        }
        self.exits.get(&node).cloned()
    }

    async fn start_successor(&mut self, node: u64) -> u64 {
        self.topology.nodes.retain(|id| id.0 != node);
        self.topology.nodes.push(SUCCESSOR);
        self.start(&[SUCCESSOR.0]).await;
        SUCCESSOR.0
    }

    /// Runs the real program on a copy of the node's files, which then replaces them.
    fn run_offline(&mut self, node: u64, arguments: &[&str]) -> Result<Value, String> {
        let machine = &mut self.members.get_mut(&node).unwrap().machine;
        let dir = machine.dir();
        let copy = Path::new("offline");
        copy_tree((&RealDisk, &dir), (&RealDisk, copy));
        for name in SIMULATED_FILES {
            copy_tree((&machine.disk, &dir.join(name)), (&RealDisk, &copy.join(name)));
        }
        let flags = ["--engine", machine.engine.name(), "--data"];
        let result = json_output(Command::new(program()).args(arguments).args(flags).arg(copy));
        machine.disk = FaultyDisk::new(node);
        machine.disk.create_dir(&dir).unwrap();
        for name in SIMULATED_FILES {
            let path = copy.join(name);
            copy_tree((&RealDisk, &path), (&machine.disk, &dir.join(name)));
            drop(std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path)));
        }
        machine.disk.sync_filesystem(&dir).unwrap();
        std::fs::remove_dir_all(&dir).and_then(|()| std::fs::rename(copy, &dir)).unwrap();
        result
    }

    fn disk(&self, node: u64) -> (&dyn Disk, PathBuf) {
        let machine = &self.members[&node].machine;
        (&machine.disk, machine.dir())
    }

    fn objects(&self) -> Vec<(String, Vec<u8>)> {
        let contents = self.bucket().objects();
        let paths = self.bucket().record_objects().into_iter();
        paths.map(|(path, _)| (path.clone(), contents[&path].to_vec())).collect()
    }

    fn replace_object(&self, path: &str, bytes: Option<Vec<u8>>) {
        self.bucket().replace(path, bytes);
    }
}

/// Returns the program that `OTTLA` names, or the one in the directory of this build.
fn program() -> PathBuf {
    let built = || {
        let test = std::env::current_exe().unwrap();
        let mut programs = test.ancestors().map(|directory| directory.join("ottla"));
        programs.find(|program| program.is_file()).expect("`ottla` has been built")
    };
    std::env::var_os("OTTLA").map_or_else(built, PathBuf::from)
}

/// Copies a file or a directory, if it exists.
fn copy_tree((source, from): (&dyn Disk, &Path), (target, to): (&dyn Disk, &Path)) {
    if let Some(bytes) = files::read(source, from) {
        target.create(to).unwrap();
        files::write(target, to, 0, &bytes);
    } else if let Ok(children) = source.list(from) {
        target.create_dir(to).unwrap();
        for child in children {
            copy_tree((source, &child), (target, &to.join(child.file_name().unwrap())));
        }
    }
}
