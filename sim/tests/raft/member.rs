//! A node of the simulated cluster: a machine and the process that currently runs on it.

use futures::future::{BoxFuture, FutureExt};
use raft::transport::{Answer, Endpoint, Handler, Hello, Request};
use raft::{ClusterSecret, Group, GroupSpec, Node, NodeId, NodeOptions, Timing};
use raft_testkit::invariants::History;
use simulation::{End, Life, Machine, PEER_PORT, StoreSizes, Trace, Wires, address_of};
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
pub struct Surroundings {
    pub trace: Arc<Trace>,
    pub wires: Wires,
    pub history: History,
    pub tasks: TaskTracker,
    pub nodes: Vec<NodeId>,
    pub engine: EngineKind,
}

/// A running node process.
pub struct Process {
    pub node: Node,
    pub life: Life,
}

/// A machine, and the process on it.
pub struct Member {
    pub machine: Machine,
    pub process: Option<Process>,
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

impl Member {
    pub fn new(id: NodeId, engine: EngineKind, seed: u64) -> Self {
        Self { machine: Machine::new(id, engine, seed), process: None }
    }

    /// Starts a process, without groups.
    pub fn start(&mut self, around: &Surroundings) -> io::Result<()> {
        let id = self.machine.id;
        assert!(self.process.is_none(), "node {id} is already running");
        let life = self.machine.begin(SIZES, &around.tasks)?;
        let address = |node| address_of(node, PEER_PORT).to_string();
        let options = NodeOptions {
            id,
            disk: Uuid::from_u128(u128::from(id.0)),
            cluster: Uuid::nil(),
            address: address(id),
            secret: ClusterSecret::new(b"the secret of the simulation"),
            #[expect(deprecated, reason = "a struct literal must set every field")]
            takes_unproven: false,
            tls: None,
            store: life.store.clone(),
            timing: Timing::default(),
            proposal_bytes_max: 1 << 20,
            catch_up_bytes_per_second: 0,
        };
        around.wires.join(id, &life.death);
        let place = around.wires.listen(id, PEER_PORT);
        let node = Node::start(options, Endpoint::Simulated(place), Arc::new(Everyone))?;
        for peer in around.nodes.iter().filter(|peer| **peer != id) {
            node.set_peer(*peer, &address(*peer));
        }
        self.process = Some(Process { node, life });
        Ok(())
    }

    /// Opens a group that is not open, or has stopped.
    pub async fn open(&self, spec: GroupSpec, around: &Surroundings) -> io::Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        let machine = Box::<raft_testkit::workload::Words>::default();
        let group = process.node.open(spec, machine).await?;
        record(self.machine.id, &group, &process.life.death, around);
        Ok(())
    }

    /// Kills the process. If `is_flushed` is set, its writes to the state store since the last flush survive.
    pub fn end(&mut self, end: End, is_flushed: bool, around: &Surroundings) {
        let Some(Process { node, life }) = self.process.take() else { return };
        self.machine.end(&life, end, is_flushed);
        around.wires.leave(self.machine.id, end == End::Killed);
        around.tasks.spawn(async move {
            node.shutdown().await;
            let Life { store, ended, .. } = life;
            drop((node, store));
            ended.cancel();
        });
    }

    /// Stops the process gracefully.
    pub async fn stop(&mut self, around: &Surroundings) -> io::Result<()> {
        let Some(process) = &self.process else { return Ok(()) };
        process.node.shutdown().await;
        let closed = process.life.store.close();
        self.end(End::Killed, false, around);
        closed
    }
}

/// Records a replica's roles and watermarks until its process dies.
fn record(node: NodeId, group: &Group, death: &CancellationToken, around: &Surroundings) {
    let (mut roles, id) = (group.watch_role(), group.id());
    let (history, trace, dead) = (around.history.clone(), Arc::clone(&around.trace), death.clone());
    around.tasks.spawn(async move {
        loop {
            let role = *roles.borrow_and_update();
            trace.note(format_args!("{node}, group {id}: {role:?}"));
            history.role(id, node, role);
            if !matches!(dead.run_until_cancelled(roles.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    });
    let (history, dead) = (around.history.clone(), death.clone());
    let (mut watermarks, run) = (group.watch_watermark(), history.new_run());
    around.tasks.spawn(async move {
        loop {
            let watermark = *watermarks.borrow_and_update();
            history.watermark(id, node, run, watermark);
            if !matches!(dead.run_until_cancelled(watermarks.changed()).await, Some(Ok(()))) {
                return;
            }
        }
    });
}
