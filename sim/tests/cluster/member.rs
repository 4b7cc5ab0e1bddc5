//! A node of the simulated cluster: a machine, and the server process that runs on it.

use futures::FutureExt;
use raft::transport::Endpoint;
use raft::{NodeId, Timing};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use server::config::{Config, Founder, KafkaListener};
use server::security::folder::ClusterFolder;
use server::{Endpoints, Failure, Server};
use simulation::{End, Life, Machine, StoreSizes, Wires, address_of};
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
/// Minimal segment and cache sizes, so that logs have many segments and most older records are read from disk.
const SIZES: StoreSizes = StoreSizes { segment_bytes: 64 << 10, tail_cache_bytes: 64 << 10 };
/// How long the tasks of a killed process may take to shut down in the background.
const AFTERLIFE: Duration = Duration::from_mins(1);
/// How long a node that the cluster rejects may take to exit.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(30);
/// The range of clock rates, as the length of a second in percent. The leader lease tolerates a drift of one sixth.
const SECONDS: RangeInclusive<u32> = 93..=107;
/// The shared secret of an unsecured cluster.
pub const SECRET: &str = "the secret of the simulation";

/// A running server process.
pub struct Process {
    pub server: Server,
    pub life: Life,
}

/// A machine, and the process on it.
pub struct Member {
    pub machine: Machine,
    pub process: Option<Process>,
    /// The feature level of the version that is installed.
    pub level: u32,
    /// The length of a second on this node's clock, in percent. Only the Raft timeouts are scaled by it.
    second: u32,
}

/// The cluster layout that each node's configuration is derived from.
pub struct Topology {
    pub founders: Vec<NodeId>,
    /// The nodes that belong to the cluster now.
    pub nodes: Vec<NodeId>,
    /// The port of every node's peer listener.
    pub peer_port: u16,
    /// The CA that issues the node certificates, if the cluster is secured.
    pub security: Option<ClusterFolder>,
}

/// Returns a node's HTTP address.
pub fn http_of(node: NodeId) -> SocketAddr {
    address_of(node, HTTP_PORT)
}

/// Returns a node's Kafka address.
pub fn kafka_of(node: NodeId) -> SocketAddr {
    address_of(node, KAFKA_PORT)
}

/// Builds a node's configuration.
fn config(member: &Member, topology: &Topology) -> Config {
    let (machine, Topology { founders, nodes, peer_port, security }) = (&member.machine, topology);
    let peer_of = |node: NodeId| address_of(node, *peer_port).to_string();
    let founder = |node: &NodeId| Founder { id: node.0, peer: peer_of(*node) };
    let (initial, join) = if founders.contains(&machine.id) {
        (founders.iter().map(founder).collect(), Vec::new())
    } else {
        (
            Vec::new(),
            nodes.iter().copied().filter(|node| *node != machine.id).map(peer_of).collect(),
        )
    };
    let hosts = [http_of(machine.id).ip().to_string()];
    let (timing, by_its_clock) = (Timing::default(), |time: Duration| time * member.second / 100);
    Config {
        node_id: machine.id.0,
        data: machine.dir(),
        http: http_of(machine.id).to_string(),
        kafka: vec![KafkaListener::new(&kafka_of(machine.id).to_string())],
        peer: peer_of(machine.id),
        initial,
        join,
        feature_level: member.level,
        heartbeat: by_its_clock(timing.heartbeat),
        election_min: by_its_clock(timing.election_min),
        election_max: by_its_clock(timing.election_max),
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
        // Disable automatic balancing, so that only faults move replicas.
        balance_every: Duration::ZERO,
        ..Config::default()
    }
}

impl Member {
    pub fn new(id: NodeId, engine: EngineKind, seed: u64, level: u32) -> Self {
        let second = StdRng::seed_from_u64(seed).random_range(SECONDS);
        Self { machine: Machine::new(id, engine, seed), process: None, level, second }
    }

    /// Starts a process.
    pub async fn start(
        &mut self,
        topology: &Topology,
        wires: &Wires,
        tasks: &TaskTracker,
    ) -> io::Result<()> {
        let id = self.machine.id;
        assert!(self.process.is_none(), "node {id} is already running");
        let config = config(self, topology);
        config.check().unwrap();
        let life = self.machine.begin(SIZES, tasks)?;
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
        let started = Box::pin(Server::start_on(config, endpoints, async { Ok(store) })).await;
        let server = match started {
            Ok(server) => server,
            Err(error) => {
                self.machine.end(&life, End::Killed, true);
                wires.leave(id, true);
                life.ended.cancel();
                return Err(error);
            }
        };
        self.process = Some(Process { server, life });
        Ok(())
    }

    /// Starts a process temporarily, and returns whether it failed to start or exited on its own.
    pub async fn is_refused(
        &mut self,
        topology: &Topology,
        wires: &Wires,
        tasks: &TaskTracker,
    ) -> bool {
        if self.start(topology, wires, tasks).await.is_err() {
            return true;
        }
        let ended =
            timeout(REFUSAL_PATIENCE, self.process.as_ref().unwrap().server.failure()).await;
        self.end(End::PowerCut, false, wires, tasks);
        ended.is_ok()
    }

    /// Returns the fatal failure that would make a real process exit, if there is one.
    pub fn failure(&self) -> Option<Failure> {
        self.process.as_ref()?.server.failure().now_or_never()
    }

    /// Kills the process immediately.
    pub fn end(&mut self, end: End, is_flushed: bool, wires: &Wires, tasks: &TaskTracker) {
        let Some(Process { server, life }) = self.process.take() else { return };
        self.machine.end(&life, end, is_flushed);
        wires.leave(self.machine.id, end == End::Killed);
        tasks.spawn(async move {
            drop(timeout(AFTERLIFE, server.shutdown()).await);
            let Life { store, ended, .. } = life;
            drop(store);
            ended.cancel();
        });
    }

    /// Shuts the process down gracefully.
    pub async fn stop(&mut self, wires: &Wires) -> io::Result<()> {
        let Some(Process { server, life }) = self.process.take() else { return Ok(()) };
        let stopped = server.shutdown().await;
        self.machine.end(&life, End::Killed, false);
        wires.leave(self.machine.id, true);
        life.ended.cancel();
        stopped
    }
}
