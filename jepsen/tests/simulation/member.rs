//! A node of the simulated cluster: the server that runs on a machine for a while.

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

/// Where nodes serve HTTP.
const HTTP_PORT: u16 = 8080;
/// Where they serve Kafka's protocol.
pub const KAFKA_PORT: u16 = 9092;
/// The smallest segments, so that logs have many, and most of what is behind is read from disk.
const SIZES: StoreSizes = StoreSizes { segment_bytes: 64 << 10, tail_cache_bytes: 64 << 10 };
/// How long a process that is dead may take to end behind the scenes.
const AFTERLIFE: Duration = Duration::from_mins(1);
/// How long a node that its cluster does not take may need to see that.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(30);
/// How long a second lasts on the fastest machine and on the slowest, in hundredths: a leader's lease allows for a sixth.
const SECONDS: RangeInclusive<u32> = 93..=107;
/// The secret of an open cluster.
pub const SECRET: &str = "the secret of the simulation";

/// A process that runs.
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
    /// How long a second of its clock lasts, in hundredths. Only the timeouts of Raft go by that clock.
    second: u32,
}

/// What the settings of each node say of the others.
pub struct Topology {
    pub founders: Vec<NodeId>,
    /// The nodes that belong to the cluster now.
    pub nodes: Vec<NodeId>,
    /// Where they listen to each other.
    pub peer_port: u16,
    /// Who issues their certificates, if the cluster is closed.
    pub security: Option<ClusterFolder>,
}

/// Where a node is reached by HTTP.
pub fn http_of(node: NodeId) -> SocketAddr {
    address_of(node, HTTP_PORT)
}

/// Where a node is reached by Kafka's protocol.
pub fn kafka_of(node: NodeId) -> SocketAddr {
    address_of(node, KAFKA_PORT)
}

/// The settings of a node.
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
        // Most faults are over before, and some are not.
        repair_after: Duration::from_secs(10),
        // Each process has a new certificate.
        secure: security.as_ref().map(|it| it.issue_node(machine.id, &hosts).unwrap()),
        insecure: security.is_none(),
        segment_bytes: SIZES.segment_bytes,
        tail_cache_bytes: SIZES.tail_cache_bytes,
        // What is sealed is compacted, and what is too old goes, while a round lasts.
        retention_check: Duration::from_millis(500),
        coordinators: 2,
        // Replicas move when a fault moves them.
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
        assert!(self.process.is_none(), "node {id} runs");
        let config = config(self, topology);
        config.check().unwrap();
        let life = self.machine.begin(SIZES, tasks)?;
        // As the node left it there at its first start.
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

    /// Starts a process for a while, and returns whether it ended by itself.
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

    /// Why the process cannot go on, if that is so: then it would end by itself.
    pub fn failure(&self) -> Option<Failure> {
        self.process.as_ref()?.server.failure().now_or_never()
    }

    /// Ends the process at once.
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

    /// Stops the process in order.
    pub async fn stop(&mut self, wires: &Wires) -> io::Result<()> {
        let Some(Process { server, life }) = self.process.take() else { return Ok(()) };
        let stopped = server.shutdown().await;
        self.machine.end(&life, End::Killed, false);
        wires.leave(self.machine.id, true);
        life.ended.cancel();
        stopped
    }
}
