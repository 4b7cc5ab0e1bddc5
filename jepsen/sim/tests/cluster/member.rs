//! A node of the simulated cluster: a machine, and the server process that runs on it.

use crate::bucket::Bucket;
use crate::scenario::MOVE_BYTES_PER_SECOND;
use futures::FutureExt;
use raft::transport::Endpoint;
use raft::{NodeId, Timing};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use server::{Endpoints, Failure, Server};
use server_core::config::{Config, InitialMember, KafkaListener};
use server_core::security::folder::ClusterFolder;
use simulation::{Machine, ProcessResources, SimNetwork, StoreSizes, Termination, address_of};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;
use storage::EngineKind;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

/// The HTTP port of every node.
const HTTP_PORT: u16 = 8080;
/// The Kafka port of every node.
pub const KAFKA_PORT: u16 = 9092;
/// Minimal segment and cache sizes, so that logs have many segments and most older records are read
/// from disk.
pub const SIZES: StoreSizes = StoreSizes { segment_bytes: 64 << 10, tail_cache_bytes: 64 << 10 };
/// The memory for reads on every other node, where they wait for each other and are cut short.
const SCARCE_READ_BYTES: usize = 32 << 10;
/// How long the tasks of a killed process may take to shut down in the background.
const BACKGROUND_SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a node that the cluster rejects may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The range of clock rates, as the length of a second in percent. The leader lease tolerates a
/// drift of one sixth.
const CLOCK_RATES: RangeInclusive<u32> = 93..=107;
/// The range of disk sizes, in GiB.
const DISK_GIB: RangeInclusive<u64> = 1..=8;
/// The environment variable that makes every node pace small batches.
const PACING_VARIABLE: &str = "SIM_PACING";
/// The environment variable that replaces the rounds of a run by the crossings.
const CROSSINGS_VARIABLE: &str = "SIM_CROSSINGS";
/// The environment variable that replaces the rounds of a run by a case of the corruption matrix.
pub const CORRUPTION_VARIABLE: &str = "SIM_CORRUPTION";
/// The variables that replace them by an operation after damage, or by a power cut.
pub const AFTERMATH_VARIABLE: &str = "SIM_AFTERMATH";
pub const POWER_CUT_VARIABLE: &str = "SIM_POWER_CUT";
/// The shared secret of an unsecured cluster.
pub const SECRET: &str = "the secret of the simulation";

/// A running server process.
pub struct Process {
    pub server: Server,
    pub life: ProcessResources,
}

/// A machine, and the process on it.
pub struct Member {
    pub machine: Machine,
    pub process: Option<Process>,
    /// The feature level of the version that is installed.
    pub level: u32,
    /// The length of a second on this node's clock, in percent. Only the Raft timeouts are scaled
    /// by it.
    clock_rate: u32,
}

/// The cluster layout that each node's configuration is derived from.
pub struct Topology {
    pub initial_members: Vec<NodeId>,
    /// The nodes that belong to the cluster now.
    pub nodes: Vec<NodeId>,
    /// The port of every node's peer listener.
    pub peer_port: u16,
    /// The CA that issues the node certificates, if the cluster is secured.
    pub security: Option<ClusterFolder>,
    /// The location of tiered storage, in the tiered mode.
    pub bucket: Option<Bucket>,
    /// The number of racks, to which the nodes belong in turn.
    pub racks: u64,
}

impl Topology {
    /// Returns a node's rack. The first is that of the clients, whose reads its followers serve.
    pub fn rack_of(&self, node: NodeId) -> String {
        match (node.0 - 1) % self.racks {
            0 => jepsen::cluster::RACK.to_owned(),
            number => format!("rack-{number}"),
        }
    }
}

/// Returns a node's HTTP address.
pub fn http_of(node: NodeId) -> SocketAddr {
    address_of(node, HTTP_PORT)
}

/// Returns a node's Kafka address.
pub fn kafka_of(node: NodeId) -> SocketAddr {
    address_of(node, KAFKA_PORT)
}

/// Returns whether the environment selects the crossings.
pub fn runs_crossings() -> bool {
    std::env::var(CROSSINGS_VARIABLE).is_ok_and(|value| value == "1")
}

/// Builds a node's configuration.
fn config(member: &Member, topology: &Topology) -> Config {
    let machine = &member.machine;
    let Topology { initial_members, nodes, peer_port, security, .. } = topology;
    let peer_of = |node: NodeId| address_of(node, *peer_port).to_string();
    let initial_member = |node: &NodeId| InitialMember { id: node.0, peer: peer_of(*node) };
    let (initial, join) = if initial_members.contains(&machine.id) {
        (initial_members.iter().map(initial_member).collect(), Vec::new())
    } else {
        (
            Vec::new(),
            nodes.iter().copied().filter(|node| *node != machine.id).map(peer_of).collect(),
        )
    };
    let hosts = [http_of(machine.id).ip().to_string()];
    let timing = Timing::default();
    let scaled = |time: Duration| time * member.clock_rate / 100;
    Config {
        node_id: machine.id.0,
        data: machine.dir(),
        http: http_of(machine.id).to_string(),
        kafka: vec![KafkaListener::new(&kafka_of(machine.id).to_string())],
        peer: peer_of(machine.id),
        initial,
        join,
        rack: Some(topology.rack_of(machine.id)),
        feature_level: member.level,
        heartbeat: scaled(timing.heartbeat),
        election_min: scaled(timing.election_min),
        election_max: scaled(timing.election_max),
        // Most faults end within this time, but some outlast it and trigger a repair.
        repair_after: Duration::from_secs(10),
        // Each process has a new certificate.
        secure: security.as_ref().map(|it| it.issue_node(machine.id, &hosts).unwrap()),
        insecure: security.is_none(),
        segment_bytes: SIZES.segment_bytes,
        tail_cache_bytes: SIZES.tail_cache_bytes,
        // Check often, so that compaction and retention run within a round.
        retention_check: Duration::from_millis(500),
        coordinators: 2,
        // Disable automatic balancing, so that replicas stay in place once the cluster has settled.
        balance_every: Duration::ZERO,
        ..Config::default()
    }
}

impl Member {
    pub fn new(id: NodeId, engine: EngineKind, seed: u64, level: u32) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let clock_rate = rng.random_range(CLOCK_RATES);
        let machine = Machine::new(id, engine, seed);
        machine.disk.set_size(rng.random_range(DISK_GIB) << 30);
        Self { machine, process: None, level, clock_rate }
    }

    /// Starts a process.
    pub async fn start(
        &mut self,
        topology: &Topology,
        wires: &SimNetwork,
        tasks: &TaskTracker,
    ) -> io::Result<()> {
        let id = self.machine.id;
        assert!(self.process.is_none(), "node {id} is already running");
        let mut config = config(self, topology);
        if runs_crossings() {
            config.move_bytes_per_second = MOVE_BYTES_PER_SECOND;
        }
        let is_set = |variable| std::env::var_os(variable).is_some();
        let mut sizes = SIZES;
        if is_set(AFTERMATH_VARIABLE) {
            config.retention_check = Config::default().retention_check;
            // The journal is as large as a segment, and must outlast a compaction.
            (sizes.segment_bytes, config.segment_bytes) = (1 << 20, 1 << 20);
        }
        if [CORRUPTION_VARIABLE, AFTERMATH_VARIABLE, POWER_CUT_VARIABLE].into_iter().any(is_set) {
            config.coordinators = 1;
            // An early replacement of the replica would hide a failure to heal it.
            config.repair_after = Config::default().repair_after;
        }
        config.check().unwrap();
        let life = self.machine.start_process(sizes, tasks)?;
        // Provide the secret file that a node stores at its first start.
        fs::write(self.machine.dir().join("cluster.secret"), SECRET)?;
        wires.join(id, &life.death);
        let endpoint = |port| Endpoint::Simulated(wires.listen(id, port));
        let endpoints = Endpoints {
            http: endpoint(HTTP_PORT),
            peer: endpoint(topology.peer_port),
            kafka: vec![endpoint(KAFKA_PORT)],
        };
        let store = life.store.clone();
        let tier = topology.bucket.as_ref().map(|bucket| bucket.connect(&life.death));
        // Fix the limit, so that a seed's run does not depend on the machine's memory.
        config.memory_limit_bytes = Some(1 << 30);
        config.read_memory_bytes = id.0.is_multiple_of(2).then_some(SCARCE_READ_BYTES);
        let starting = Server::start_on(config, endpoints, async { Ok(store) }, tier);
        let started = Box::pin(starting).await;
        let server = match started {
            Ok(server) => server,
            Err(error) => {
                self.machine.terminate_process(&life, Termination::Killed, true);
                wires.leave(id, true);
                life.ended.cancel();
                return Err(error);
            }
        };
        if std::env::var(PACING_VARIABLE).is_ok_and(|value| value == "1") {
            server.broker().force_pacing();
        }
        self.process = Some(Process { server, life });
        Ok(())
    }

    /// Starts a process temporarily, and returns whether it failed to start or exited on its own.
    pub async fn is_rejected(
        &mut self,
        topology: &Topology,
        wires: &SimNetwork,
        tasks: &TaskTracker,
    ) -> bool {
        if self.start(topology, wires, tasks).await.is_err() {
            return true;
        }
        let exited = timeout(EXIT_TIMEOUT, self.process.as_ref().unwrap().server.failure()).await;
        self.end(Termination::PowerCut, false, wires, tasks);
        exited.is_ok()
    }

    /// Returns the fatal failure that would make a real process exit, if there is one.
    pub fn failure(&self) -> Option<Failure> {
        self.process.as_ref()?.server.failure().now_or_never()
    }

    /// Kills the process immediately.
    pub fn end(
        &mut self,
        end: Termination,
        is_flushed: bool,
        wires: &SimNetwork,
        tasks: &TaskTracker,
    ) {
        let Some(Process { server, life }) = self.process.take() else { return };
        self.machine.terminate_process(&life, end, is_flushed);
        wires.leave(self.machine.id, end == Termination::Killed);
        tasks.spawn(async move {
            drop(timeout(BACKGROUND_SHUTDOWN_TIMEOUT, server.shutdown()).await);
            let ProcessResources { store, ended, .. } = life;
            drop(store);
            ended.cancel();
        });
    }

    /// Shuts the process down gracefully.
    pub async fn stop(&mut self, wires: &SimNetwork) -> io::Result<()> {
        let Some(Process { server, life }) = self.process.take() else { return Ok(()) };
        let stopped = server.shutdown().await;
        self.machine.terminate_process(&life, Termination::Killed, false);
        wires.leave(self.machine.id, true);
        life.ended.cancel();
        stopped
    }
}
