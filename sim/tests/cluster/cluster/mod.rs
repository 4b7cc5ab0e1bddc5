//! The simulated cluster: runs the nodes, injects and repairs faults, and checks that the cluster recovers.

mod drill;
mod operation;

pub use operation::Operation;

use crate::faults::{Fault, State};
use crate::member::{Member, Process, Topology};
use crate::membership::Memberships;
use crate::outside::{Outside, SECURITY};
use operation::Agenda;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use raft::transport::Network;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use server::broker::{Broker, Created, MoveRequest, NewTopic, PartitionMove};
use server::config::FEATURE_LEVEL;
use server::security::folder::ClusterFolder;
use simulation::{
    Breakage, Coverage, Due, End, Mending, PEER_PORT, Repair, Run, Schedule, Strike, Trace, Wires,
    links_of,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage::EngineKind;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// The machine that hosts all clients. Lower ids are for nodes.
const CLIENTS: NodeId = NodeId(100);
/// How long the cluster may take to recover after all faults are repaired.
const PATIENCE: Duration = Duration::from_mins(5);
/// How long a node may have stopped or damaged replicas before it is restarted.
const STOPPED_MAX: Duration = Duration::from_secs(20);
/// The timeout for a metadata change while no fault is active.
const CHANGE_PATIENCE: Duration = Duration::from_secs(30);
/// The time within which a node must report the loss of quorum.
const QUORUM_LOSS_TOLD: Duration = Duration::from_secs(2);

/// The simulated cluster under test.
pub struct Cluster {
    pub trace: Arc<Trace>,
    topology: Topology,
    /// All nodes, including those that have left the cluster.
    members: BTreeMap<NodeId, Member>,
    wires: Wires,
    tasks: TaskTracker,
    chance: StdRng,
    schedule: Schedule,
    agenda: Agenda,
    memberships: Memberships,
    /// The time since which each node has had stopped or damaged replicas.
    stopped: BTreeMap<NodeId, Instant>,
    /// The only node whose clock is skewed in this round, because a majority must have the correct time.
    skewed: Option<NodeId>,
    engine: EngineKind,
    outside: Outside,
    pub coverage: Coverage,
}

impl Cluster {
    pub fn new(seed: u64, nodes: Vec<NodeId>, run: &Run) -> Self {
        let (trace, engine, schedule) =
            (Arc::clone(&run.trace), run.engine, Schedule::new(run, &nodes));
        // One seed in three uses TLS and authentication, and half of those use SASL.
        let close = || ClusterFolder::make(SECURITY.as_ref(), Uuid::new_v4()).unwrap();
        let security = (run.seed % 3 == 1).then(close);
        let mut chance = StdRng::seed_from_u64(seed);
        let machines: Vec<NodeId> = (1..=CLIENTS.0).map(NodeId).collect();
        let wires = Wires::new(chance.random(), &machines, Arc::clone(&trace));
        wires.join(CLIENTS, &CancellationToken::new());
        let outside = Outside::new(wires.listen(CLIENTS, 0), security.as_ref());
        let member =
            |id: &NodeId| (*id, Member::new(*id, engine, seed ^ (id.0 << 48), FEATURE_LEVEL));
        Self {
            trace,
            members: nodes.iter().map(member).collect(),
            outside: if run.seed % 6 == 1 { outside.with_sasl() } else { outside },
            topology: Topology { founders: nodes.clone(), nodes, peer_port: PEER_PORT, security },
            agenda: Agenda::default(),
            memberships: Memberships::default(),
            skewed: None,
            engine,
            wires,
            tasks: TaskTracker::new(),
            chance,
            schedule,
            stopped: BTreeMap::new(),
            coverage: Coverage::default(),
        }
    }

    pub fn nodes(&self) -> &[NodeId] {
        &self.topology.nodes
    }

    /// Returns the network that clients connect through.
    pub fn clients(&self) -> Arc<dyn Network> {
        Arc::clone(&self.outside.as_admin)
    }

    /// Returns the running processes.
    pub fn processes(&self) -> impl Iterator<Item = (NodeId, &Process)> {
        self.members.iter().filter_map(|(id, member)| Some((*id, member.process.as_ref()?)))
    }

    fn brokers(&self) -> impl Iterator<Item = (NodeId, Broker)> {
        self.processes().map(|(id, process)| (id, process.server.broker().clone()))
    }

    /// Starts every node that is not running.
    pub async fn start_all(&mut self) {
        for id in self.topology.nodes.clone() {
            self.start(id).await;
        }
    }

    /// Creates a topic in a healthy cluster, and waits until the cluster is healthy again.
    pub async fn create_topic(
        &mut self,
        name: &TopicName,
        partitions: u32,
        setting: Option<(&str, &str)>,
    ) {
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(partitions),
            replication_factor: None,
            config: setting.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
            validate_only: false,
        };
        let deadline = Instant::now() + CHANGE_PATIENCE;
        let (_, broker) = self.brokers().next().unwrap();
        let created = broker.cluster().create_topic(topic, deadline).await.unwrap();
        assert!(matches!(created, Created::New(_)), "{created:?}");
        self.settle().await;
    }

    /// Deletes a topic from a healthy cluster.
    pub async fn delete_topic(&self, name: &TopicName) {
        let deadline = Instant::now() + CHANGE_PATIENCE;
        let (_, broker) = self.brokers().next().unwrap();
        broker.cluster().delete_topic(name, deadline).await.unwrap();
    }

    /// Injects faults for `time`, then repairs all of them.
    pub async fn trouble(&mut self, time: Duration) {
        self.chance = StdRng::seed_from_u64(self.schedule.begin_round());
        let until = Instant::now() + time;
        while let Some(due) = self.schedule.next(until).await {
            match due {
                Due::Repair(repair) => self.repair(repair).await,
                Due::Fault(strike) => self.fault(strike).await,
                Due::Care => self.care().await,
            }
        }
        self.mend().await;
    }

    /// Schedules a repair after a random delay from `within`, in milliseconds.
    fn schedule(&mut self, repair: Repair, within: Range<u64>) {
        self.schedule.mend_within(within, repair, &mut self.chance);
    }

    async fn fault(&mut self, Strike { node, seed }: Strike) {
        self.chance = StdRng::seed_from_u64(seed);
        let fault = Fault::draw(&mut self.chance).with(self.engine);
        let names: Vec<&str> = self.states().await.iter().map(|state| state.name()).collect();
        self.schedule.note(fault.name(), &names);
        self.coverage.count(fault.name(), &names);
        match fault {
            Fault::Kill => self.strike(node, End::Killed).await,
            Fault::PowerCut => self.strike(node, End::PowerCut).await,
            Fault::Blackout => self.blackout(),
            Fault::Restart => self.restart(node).await,
            Fault::Reset => self.wires.reset(),
            Fault::ClientCut => {
                let [hear, are_heard] = links_of(CLIENTS, &[node]);
                let both = || [hear.clone(), are_heard.clone()].concat();
                let ways = [hear.clone(), are_heard.clone(), both()];
                let links = ways.into_iter().choose(&mut self.chance).unwrap();
                for (from, to) in &links {
                    self.wires.cut(*from, *to, true);
                }
                self.schedule(Repair::Mend(Mending::Join(links)), 100..8000);
            }
            Fault::ClockJump => simulation::set_time_of_day(self.chance.random_range(-600..600)),
            Fault::ClockSkew => self.skew_clock(node),
            Fault::Move => self.begin_move(),
            Fault::Isolate => self.break_down(node, Breakage::Isolate),
            Fault::OneWay => self.break_down(node, Breakage::OneWay),
            Fault::PairCut => self.break_down(node, Breakage::PairCut),
            Fault::SlowLinks => self.break_down(node, Breakage::SlowLinks),
            Fault::SlowDisk => self.break_down(node, Breakage::SlowDisk),
            Fault::FailedSync => self.break_down(node, Breakage::FailedSync),
            Fault::FailedWrite => self.break_down(node, Breakage::FailedWrite),
            Fault::FailedRead => self.break_down(node, Breakage::FailedRead),
            Fault::FullDisk => self.break_down(node, Breakage::FullDisk),
        }
    }

    /// Skews the clock of one process: up to ten minutes back, or up to a month ahead, which exceeds every retention
    /// time.
    fn skew_clock(&mut self, node: NodeId) {
        let Some(process) = &self.members[self.skewed.get_or_insert(node)].process else { return };
        let most = [600_000, 30 * 86_400_000][self.chance.random_range(0..2)];
        process.life.store.clock().set_skew(self.chance.random_range(-600_000..most));
    }

    /// Injects a link or disk fault, and schedules its repair.
    fn break_down(&mut self, node: NodeId, breakage: Breakage) {
        let others: Vec<NodeId> =
            self.topology.nodes.iter().copied().filter(|other| *other != node).collect();
        let machine = &self.members[&node].machine;
        let (mending, within) = breakage.strike(machine, &others, &self.wires, &mut self.chance);
        self.schedule(Repair::Mend(mending), within);
    }

    /// Reassigns a random partition to one, three or five random nodes, even if it is already moving.
    fn begin_move(&mut self) {
        let brokers: Vec<Broker> = self.brokers().map(|(_, broker)| broker).collect();
        let Some(broker) = brokers.into_iter().choose(&mut self.chance) else { return };
        let image = broker.cluster().metadata();
        let partitions = image.topics().flat_map(|(name, topic)| {
            let numbers = (0..).map(PartitionId).zip(&topic.partitions);
            numbers.map(move |(number, _)| (name.clone(), number))
        });
        let Some((topic, partition)) = partitions.choose(&mut self.chance) else { return };
        let mut replicas = self.topology.nodes.clone();
        replicas.shuffle(&mut self.chance);
        let counts =
            self.agenda.replica_counts().iter().copied().filter(|count| *count <= replicas.len());
        let Some(count) = counts.choose(&mut self.chance) else { return };
        replicas.truncate(count);
        self.trace.note(format_args!("reassigning {topic}-{partition} to {replicas:?}"));
        let moves = MoveRequest::Partitions(vec![PartitionMove { topic, partition, replicas }]);
        let trace = Arc::clone(&self.trace);
        self.tasks.spawn(async move {
            let deadline = Instant::now() + Duration::from_secs(5);
            let outcome = broker.cluster().move_replicas(moves, deadline).await;
            trace.note(format_args!("move result: {:?}", outcome.map(drop)));
        });
    }

    /// Kills a process, either immediately or partway through its next disk operations.
    async fn strike(&mut self, node: NodeId, end: End) {
        let member = &self.members[&node];
        if member.process.is_some() {
            member.machine.stop_midway(&mut self.chance).await;
        }
        self.end(node, end);
    }

    /// Cuts the power of a random machine and returns its id. It stays off until the next `settle`.
    pub fn power_off_one(&mut self) -> NodeId {
        let node = self.topology.nodes.iter().copied().choose(&mut self.chance).unwrap();
        self.trace.happens(node, "loses power".to_owned());
        self.end(node, End::PowerCut);
        node
    }

    /// Cuts the power of all machines but one, which must report in time that it is not ready.
    pub async fn lose_quorum(&mut self) {
        let left = self.topology.nodes.iter().copied().choose(&mut self.chance).unwrap();
        for node in self.topology.nodes.clone().into_iter().filter(|node| *node != left) {
            self.end(node, End::PowerCut);
        }
        sleep(QUORUM_LOSS_TOLD).await;
        let (_, broker) = self.brokers().next().unwrap();
        assert!(
            broker.cluster().ready().is_err(),
            "node {left} has no quorum but reports that it is ready"
        );
    }

    /// Cuts the power of all machines at once.
    pub fn blackout(&mut self) {
        for node in self.topology.nodes.clone() {
            self.end(node, End::PowerCut);
        }
    }

    fn end(&mut self, node: NodeId, end: End) {
        let is_flushed = self.chance.random_range(0..2) == 0;
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() {
            member.end(end, is_flushed, &self.wires, &self.tasks);
            self.stopped.remove(&node);
            self.schedule(Repair::Start(node), 0..8000);
        }
    }

    async fn restart(&mut self, node: NodeId) {
        if self.members[&node].process.is_none() {
            return;
        }
        let stopped = self.members.get_mut(&node).unwrap().stop(&self.wires).await;
        if let Err(error) = stopped {
            // Its disk may have failed.
            self.trace.note(format_args!("{node} did not shut down cleanly: {error}"));
        }
        self.stopped.remove(&node);
        self.schedule(Repair::Start(node), 0..3000);
    }

    async fn start(&mut self, node: NodeId) {
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() || !self.topology.nodes.contains(&node) {
            return;
        }
        if let Err(error) = member.start(&self.topology, &self.wires, &self.tasks).await {
            self.trace.note(format_args!("{node} failed to start: {error}"));
            self.schedule(Repair::Start(node), 500..1000);
        }
    }

    async fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Start(node) => self.start(node).await,
            Repair::Mend(mending) => {
                mending.carry_out(&self.wires, |node| &self.members[&node].machine);
            }
        }
    }

    /// Repairs all active faults.
    async fn mend(&mut self) {
        self.skewed = None;
        self.processes().for_each(|(_, process)| process.life.store.clock().set_skew(0));
        for repair in self.schedule.all_repairs() {
            self.repair(repair).await;
        }
    }

    /// Acts as the operator: restarts nodes that have exited on their own, and nodes with replicas that a disk failure
    /// has stopped.
    async fn care(&mut self) {
        for (_, broker) in self.brokers().collect::<Vec<_>>() {
            self.memberships.check(&broker);
        }
        self.operate().await;
        for node in self.topology.nodes.clone() {
            if let Some(failure) = self.members[&node].failure() {
                self.trace.note(format_args!("{node} exits on its own: {}", failure.why));
                self.end(node, End::Killed);
                continue;
            }
            let Some(process) = &self.members[&node].process else { continue };
            let reasons = process.server.broker().cluster().ready().err().unwrap_or_default();
            let is_stopped = |reason: &String| {
                reason.contains(" is stopped: ") || reason.contains(" is damaged on this node: ")
            };
            let Some(why) = reasons.iter().find(|reason| is_stopped(reason)) else {
                self.stopped.remove(&node);
                continue;
            };
            if self.stopped.entry(node).or_insert_with(Instant::now).elapsed() > STOPPED_MAX {
                self.trace.note(format_args!("restarting {node}: {why}"));
                self.end(node, End::Killed);
            }
        }
    }

    async fn states(&self) -> Vec<State> {
        let (mut led, mut is_behind) = (0, false);
        let (mut partitions, mut is_moving, mut has_controller) = (0, false, false);
        for (_, broker) in self.brokers() {
            let here = broker.cluster().led_here().await;
            led += here.len();
            is_behind |= here.iter().any(|partition| partition.in_sync < partition.replicas);
            let image = broker.cluster().metadata();
            partitions = partitions.max(image.topics().map(|(_, it)| it.partitions.len()).sum());
            is_moving |= image.moves().next().is_some();
            has_controller |= broker.cluster().metadata_quorum().leader.is_some();
        }
        let found = [
            (State::OtherFault, self.schedule.has_repairs()),
            (State::NoController, !has_controller),
            (State::NoLeader, led < partitions),
            (State::CatchingUp, is_behind),
            (State::Moving, is_moving),
            (State::Operation, self.agenda.due().is_some()),
        ];
        let states: Vec<State> =
            found.iter().filter(|(_, is)| *is).map(|(state, _)| *state).collect();
        if states.is_empty() { vec![State::Calm] } else { states }
    }

    /// Repairs all faults, and waits until the cluster reports that it is healthy.
    pub async fn settle(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.care().await;
            self.mend().await;
            let Some(why) = self.unsettled().await else { return };
            assert!(
                Instant::now() < deadline,
                "the cluster did not recover within {PATIENCE:?} of the last repair: {why}"
            );
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns why the cluster has not recovered yet, or `None` if it has.
    async fn unsettled(&self) -> Option<String> {
        if let Some(step) = self.agenda.due() {
            return Some(format!("an operation is stuck at {step:?}"));
        }
        let brokers: Vec<(NodeId, Broker)> = self.brokers().collect();
        if brokers.len() < self.topology.nodes.len() {
            return Some(format!("only {} nodes are running", brokers.len()));
        }
        for (id, broker) in &brokers {
            if let Err(reasons) = broker.cluster().ready() {
                return Some(format!("node {id} is not ready: {reasons:?}"));
            }
        }
        for (id, broker) in &brokers {
            let health = broker.cluster().health().await;
            if !health.healthy {
                return Some(format!("node {id} reports: {:?}", health.reasons));
            }
            let moves = broker.cluster().moves().await;
            if !moves.is_empty() {
                return Some(format!("node {id} reports pending moves: {moves:?}"));
            }
        }
        let images = brokers.iter().map(|(_, broker)| broker.cluster().metadata());
        let images: Vec<_> = images.collect();
        if images.iter().any(|image| image.revision() != images[0].revision()) {
            return Some("the nodes have different metadata revisions".to_owned());
        }
        assert!(images.iter().all(|image| *image == images[0]), "metadata differs at one revision");
        None
    }
}
