//! A node of the simulated cluster: a machine and the process that currently runs on it.

use futures::future::{BoxFuture, FutureExt};
use raft::transport::HandshakeRejection;
use raft::transport::{Endpoint, Handler, HandlerResult, Hello, Request};
use raft::{ClusterSecret, Group, GroupSpec, Node, NodeId, NodeOptions, PipelineCounters, Timing};
use raft_testkit::invariants::History;
use simulation::{
    Machine, PEER_PORT, ProcessResources, SimNetwork, StoreSizes, Termination, Trace, address_of,
};
use std::io;
use std::sync::Arc;
use storage::EngineKind;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// Small sizes, so that logs have many segments and lagging followers are served from disk.
const SIZES: StoreSizes = StoreSizes { segment_bytes: 32 << 10, tail_cache_bytes: 64 << 10 };

/// The environment shared by all nodes.
#[derive(Clone)]
pub struct Environment {
    pub trace: Arc<Trace>,
    pub wires: SimNetwork,
    pub history: History,
    pub tasks: TaskTracker,
    pub nodes: Vec<NodeId>,
    pub engine: EngineKind,
}

/// A running node process.
pub struct Process {
    pub node: Node,
    pub life: ProcessResources,
}

/// A machine, and the process on it.
pub struct SimNode {
    pub machine: Machine,
    pub process: Option<Process>,
    /// The final counters of earlier processes.
    past_counters: Vec<PipelineCounters>,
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

impl SimNode {
    pub fn new(id: NodeId, engine: EngineKind, seed: u64) -> Self {
        Self { machine: Machine::new(id, engine, seed), process: None, past_counters: Vec::new() }
    }

    /// Returns the counters of every process that has run on this machine.
    pub fn pipeline_counters(&self) -> impl Iterator<Item = PipelineCounters> {
        let current = self.process.as_ref().map(|process| process.node.pipeline_counters());
        self.past_counters.iter().copied().chain(current)
    }

    /// Starts a process, without groups.
    pub fn start(&mut self, env: &Environment) -> io::Result<()> {
        let id = self.machine.id;
        assert!(self.process.is_none(), "node {id} is already running");
        let life = self.machine.start_process(SIZES, &env.tasks)?;
        let address = |node| address_of(node, PEER_PORT).to_string();
        let options = NodeOptions {
            id,
            disk: Uuid::from_u128(u128::from(id.0)),
            cluster: Uuid::nil(),
            address: address(id),
            secret: ClusterSecret::new(b"the secret of the simulation"),
            tls: None,
            store: life.store.clone(),
            timing: Timing::default(),
            proposal_bytes_max: 1 << 20,
            catch_up_bytes_per_second: 0,
        };
        env.wires.join(id, &life.death);
        let network = env.wires.listen(id, PEER_PORT);
        let node = Node::start(options, Endpoint::Simulated(network), Arc::new(EchoHandler))?;
        for peer in env.nodes.iter().filter(|peer| **peer != id) {
            node.set_peer(*peer, &address(*peer));
        }
        self.process = Some(Process { node, life });
        Ok(())
    }

    /// Opens a group that is not open, or has stopped.
    pub async fn open(&self, spec: GroupSpec, env: &Environment) -> io::Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        let machine = Box::<raft_testkit::workload::RecordingMachine>::default();
        let group = process.node.open(spec, machine).await?;
        record_history(self.machine.id, &group, &process.life.death, env);
        Ok(())
    }

    /// Kills the process. If `is_flushed` is set, its writes to the state store since the last
    /// flush survive.
    pub fn terminate(&mut self, end: Termination, is_flushed: bool, env: &Environment) {
        let Some(Process { node, life }) = self.process.take() else { return };
        self.past_counters.push(node.pipeline_counters());
        self.machine.terminate_process(&life, end, is_flushed);
        env.wires.leave(self.machine.id, end == Termination::Killed);
        env.tasks.spawn(async move {
            node.shutdown().await;
            let ProcessResources { store, ended, .. } = life;
            drop((node, store));
            ended.cancel();
        });
    }

    /// Stops the process gracefully.
    pub async fn stop(&mut self, env: &Environment) -> io::Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        process.node.shutdown().await;
        let closed = process.life.store.close();
        self.terminate(Termination::Killed, false, env);
        closed
    }
}

/// Records a replica's roles and watermarks until its process dies.
fn record_history(node: NodeId, group: &Group, killed: &CancellationToken, env: &Environment) {
    let mut roles = group.watch_role();
    let id = group.id();
    let history = env.history.clone();
    let trace = Arc::clone(&env.trace);
    let token = killed.clone();
    env.tasks.spawn(async move {
        loop {
            let role = *roles.borrow_and_update();
            trace.record(format_args!("{node}, group {id}: {role:?}"));
            history.record_role(id, node, role);
            if !matches!(token.run_until_cancelled(roles.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    });
    let history = env.history.clone();
    let token = killed.clone();
    let mut watermarks = group.watch_watermark();
    let run = history.new_run();
    env.tasks.spawn(async move {
        loop {
            let watermark = *watermarks.borrow_and_update();
            history.record_watermark(id, node, run, watermark);
            if !matches!(token.run_until_cancelled(watermarks.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    });
}
