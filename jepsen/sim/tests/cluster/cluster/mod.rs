//! The simulated cluster: runs the nodes, injects and repairs faults, and checks that the cluster
//! recovers.

mod comparison;
mod crossings;
mod disasters;
mod drill;
mod late_calls;
mod operation;
mod placement;
mod queue_drill;
mod schedules;
mod stalls;
mod tier_drill;
mod tiering;
mod transaction_drill;

pub use drill::Drill;
pub use late_calls::runs_late_calls;
pub use operation::Operation;
pub use queue_drill::QueueDrill;
pub use schedules::runs_schedules;
pub use tier_drill::TierDrill;
pub use tiering::is_tiered;
pub use transaction_drill::TransactionDrill;

use crate::bucket::Bucket;
use crate::faults::{Fault, State};
use crate::member::{Member, Process, Topology, runs_crossings};
use crate::membership::Memberships;
use crate::outside::{ClientNetworks, SECURITY_DIR};
use operation::Agenda;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use raft::transport::Network;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use server_admin::{BLOCKING_AGE_MS, Broker};
use server_broker::{Created, MoveRequest, NewTopic, PartitionMove, Unready, UnreadyPart};
use server_core::config::FEATURE_LEVEL;
use server_core::security::folder::ClusterFolder;
use simulation::{
    Coverage, InfraFault, PEER_PORT, Repair, RepairAction, Run, Schedule, ScheduledEvent,
    ScheduledFault, SimNetwork, Termination, Trace, links_of,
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
/// The numbers of racks, which the seeds take in turn.
const RACK_COUNTS: [u64; 5] = [1, 3, 3, 2, 3];
/// How long the cluster may take to recover after all faults are repaired.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a node may have stopped or damaged replicas before it is restarted.
const STOPPED_MAX: Duration = Duration::from_secs(20);
/// The timeout for a metadata change while no fault is active.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time within which a node must report the loss of quorum.
const QUORUM_LOSS_DETECTION: Duration = Duration::from_secs(2);

/// The simulated cluster under test.
pub struct Cluster {
    pub trace: Arc<Trace>,
    topology: Topology,
    /// All nodes, including those that have left the cluster.
    members: BTreeMap<NodeId, Member>,
    wires: SimNetwork,
    tasks: TaskTracker,
    rng: StdRng,
    schedule: Schedule,
    agenda: Agenda,
    memberships: Memberships,
    /// The time since which each node has had stopped or damaged replicas.
    stopped: BTreeMap<NodeId, Instant>,
    /// The only node whose clock is skewed in this round, because a majority must have the correct
    /// time.
    skewed: Option<NodeId>,
    /// An upper bound of the largest shift of a wall clock in this round.
    pub clock_shift_ms: u64,
    /// The first offset of each tiered partition that is still on some disk.
    evicted: BTreeMap<(TopicName, u32), u64>,
    engine: EngineKind,
    outside: ClientNetworks,
    pub coverage: Coverage,
}

impl Cluster {
    pub fn new(seed: u64, nodes: Vec<NodeId>, run: &Run) -> Self {
        let trace = Arc::clone(&run.trace);
        let engine = run.engine;
        let schedule = Schedule::new(run, &nodes);
        // One seed in three uses TLS and authentication, and half of those use SASL.
        let create_ca = || ClusterFolder::create(SECURITY_DIR.as_ref(), Uuid::new_v4()).unwrap();
        let security = (run.seed % 3 == 1).then(create_ca);
        let mut rng = StdRng::seed_from_u64(seed);
        let machines: Vec<NodeId> = (1..=CLIENTS.0).map(NodeId).collect();
        let wires = SimNetwork::new(rng.random(), &machines, Arc::clone(&trace));
        wires.join(CLIENTS, &CancellationToken::new());
        let outside = ClientNetworks::new(wires.listen(CLIENTS, 0), security.as_ref());
        // The crossings read from every follower, so all must be in the clients' rack.
        let turn = usize::try_from(run.seed).unwrap() % RACK_COUNTS.len();
        let racks = if runs_crossings() { 1 } else { RACK_COUNTS[turn] };
        let member =
            |id: &NodeId| (*id, Member::new(*id, engine, seed ^ (id.0 << 48), FEATURE_LEVEL));
        Self {
            trace,
            members: nodes.iter().map(member).collect(),
            outside: if run.seed % 6 == 1 { outside.with_sasl() } else { outside },
            topology: Topology {
                initial_members: nodes.clone(),
                nodes,
                peer_port: PEER_PORT,
                security,
                bucket: (is_tiered() || runs_crossings()).then(|| Bucket::new(seed)),
                racks,
            },
            agenda: Agenda::default(),
            memberships: Memberships::default(),
            skewed: None,
            clock_shift_ms: 0,
            evicted: BTreeMap::new(),
            engine,
            wires,
            tasks: TaskTracker::new(),
            rng,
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
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let (_, broker) = self.brokers().next().unwrap();
        let created = broker.cluster().create_topic(topic, deadline).await.unwrap();
        assert!(matches!(created, Created::New(_)), "{created:?}");
        self.settle().await;
    }

    /// Deletes a topic from a healthy cluster.
    pub async fn delete_topic(&self, name: &TopicName) {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let (_, broker) = self.brokers().next().unwrap();
        broker.cluster().delete_topic(name, deadline).await.unwrap();
    }

    /// Injects faults for `time`, then repairs all of them.
    pub async fn inject_faults(&mut self, time: Duration) {
        self.rng = StdRng::seed_from_u64(self.schedule.begin_round());
        self.clock_shift_ms = 0;
        let until = Instant::now() + time;
        while let Some(due) = self.schedule.next(until).await {
            match due {
                ScheduledEvent::Repair(repair) => self.repair(repair).await,
                ScheduledEvent::Fault(planned) => self.fault(planned).await,
                ScheduledEvent::Care => self.supervise().await,
            }
        }
        self.repair_all().await;
    }

    /// Schedules a repair after a random delay from `within`, in milliseconds.
    fn schedule(&mut self, repair: Repair, within: Range<u64>) {
        self.schedule.schedule_repair(within, repair, &mut self.rng);
    }

    async fn fault(&mut self, ScheduledFault { node, seed }: ScheduledFault) {
        self.rng = StdRng::seed_from_u64(seed);
        let fault = Fault::draw(&mut self.rng).with(self.engine);
        let names: Vec<&str> = self.states().await.iter().map(|state| state.name()).collect();
        self.schedule.record_fault(fault.name(), &names);
        self.coverage.record(fault.name(), &names);
        self.inject_bucket_fault(node, &names);
        match fault {
            Fault::Kill => self.kill_midway(node, Termination::Killed).await,
            Fault::PowerCut => self.kill_midway(node, Termination::PowerCut).await,
            Fault::Blackout => self.blackout(),
            Fault::Restart => self.restart(node).await,
            Fault::Reset => self.wires.reset(),
            Fault::ClientCut => {
                let [outbound, inbound] = links_of(CLIENTS, &[node]);
                let both = || [outbound.clone(), inbound.clone()].concat();
                let choices = [outbound.clone(), inbound.clone(), both()];
                let links = choices.into_iter().choose(&mut self.rng).unwrap();
                for (from, to) in &links {
                    self.wires.cut(*from, *to, true);
                }
                self.schedule(Repair::Mend(RepairAction::Join(links)), 100..8000);
            }
            Fault::ClockJump => self.jump_clocks(),
            Fault::ClockSkew => self.skew_clock(node),
            Fault::Move => self.begin_move(),
            Fault::Isolate => self.inject_breakage(node, InfraFault::Isolate),
            Fault::OneWay => self.inject_breakage(node, InfraFault::OneWay),
            Fault::PairCut => self.inject_breakage(node, InfraFault::PairCut),
            Fault::SlowLinks => self.inject_breakage(node, InfraFault::SlowLinks),
            Fault::SlowDisk => self.inject_breakage(node, InfraFault::SlowDisk),
            Fault::StalledDisk => self.stall_disk(node),
            Fault::FailedSync => self.inject_breakage(node, InfraFault::FailedSync),
            Fault::FailedWrite => self.inject_breakage(node, InfraFault::FailedWrite),
            Fault::FailedRead => self.inject_breakage(node, InfraFault::FailedRead),
            Fault::FullDisk => self.inject_breakage(node, InfraFault::FullDisk),
        }
    }

    /// Sets the clocks of all machines to within ten minutes of the true time.
    fn jump_clocks(&mut self) {
        simulation::set_wall_clock_offset(self.rng.random_range(-600..600));
        self.clock_shift_ms = self.clock_shift_ms.max(2 * 600_000);
    }

    /// Skews the clock of one process: up to ten minutes back, or up to a month ahead, which
    /// exceeds every retention time.
    fn skew_clock(&mut self, node: NodeId) {
        let Some(process) = &self.members[self.skewed.get_or_insert(node)].process else { return };
        let skew_max = [600_000, 30 * 86_400_000][self.rng.random_range(0..2)];
        let skew_ms: i64 = self.rng.random_range(-600_000..skew_max);
        process.life.store.clock().set_skew(skew_ms);
        self.clock_shift_ms = self.clock_shift_ms.max(skew_ms.unsigned_abs());
    }

    /// Stalls a disk. The stall also ends by itself, because no repair runs while the simulator
    /// waits for a process to start or to stop.
    fn stall_disk(&mut self, node: NodeId) {
        const STALL_MS: Range<u64> = 1000..30_000;
        self.members[&node].machine.stall_disk(Duration::from_millis(STALL_MS.end));
        self.schedule(Repair::Mend(RepairAction::Disk(node)), STALL_MS);
    }

    /// Injects a link or disk fault, and schedules its repair.
    fn inject_breakage(&mut self, node: NodeId, breakage: InfraFault) {
        let others: Vec<NodeId> =
            self.topology.nodes.iter().copied().filter(|other| *other != node).collect();
        let machine = &self.members[&node].machine;
        let (repair, within) = breakage.inject(machine, &others, &self.wires, &mut self.rng);
        self.schedule(Repair::Mend(repair), within);
    }

    /// Reassigns a random partition to one, three or five random nodes, even if it is already
    /// moving.
    fn begin_move(&mut self) {
        let brokers: Vec<Broker> = self.brokers().map(|(_, broker)| broker).collect();
        let Some(broker) = brokers.into_iter().choose(&mut self.rng) else { return };
        let image = broker.cluster().metadata();
        let partitions = image.topics().flat_map(|(name, topic)| {
            let indexed = (0..).map(PartitionId).zip(&topic.partitions);
            indexed.map(move |(id, _)| (name.clone(), id))
        });
        let Some((topic, partition)) = partitions.choose(&mut self.rng) else { return };
        let mut replicas = self.topology.nodes.clone();
        replicas.shuffle(&mut self.rng);
        let counts =
            self.agenda.replica_counts().iter().copied().filter(|count| *count <= replicas.len());
        let Some(count) = counts.choose(&mut self.rng) else { return };
        replicas.truncate(count);
        self.trace.record(format_args!("reassigning {topic}-{partition} to {replicas:?}"));
        let moves = MoveRequest::Partitions(vec![PartitionMove { topic, partition, replicas }]);
        let trace = Arc::clone(&self.trace);
        self.tasks.spawn(async move {
            let deadline = Instant::now() + Duration::from_secs(5);
            let outcome = broker.moves().move_replicas(moves, deadline).await;
            trace.record(format_args!("move result: {:?}", outcome.map(drop)));
        });
    }

    /// Kills a process, either immediately or partway through its next disk operations.
    async fn kill_midway(&mut self, node: NodeId, end: Termination) {
        let member = &self.members[&node];
        if member.process.is_some() {
            member.machine.stop_midway(&mut self.rng).await;
        }
        self.end_process(node, end);
    }

    /// Cuts the power of a random machine and returns its id. It stays off until the next `settle`.
    pub fn power_off_one(&mut self) -> NodeId {
        let node = self.topology.nodes.iter().copied().choose(&mut self.rng).unwrap();
        self.trace.record_node_event(node, "loses power".to_owned());
        self.end_process(node, Termination::PowerCut);
        node
    }

    /// Cuts the power of all machines but one, which must report in time that it is not ready.
    pub async fn lose_quorum(&mut self) {
        let survivor = self.topology.nodes.iter().copied().choose(&mut self.rng).unwrap();
        for node in self.topology.nodes.clone().into_iter().filter(|node| *node != survivor) {
            self.end_process(node, Termination::PowerCut);
        }
        sleep(QUORUM_LOSS_DETECTION).await;
        let (_, broker) = self.brokers().next().unwrap();
        assert!(
            broker.cluster().ready().is_err(),
            "node {survivor} has no quorum but reports that it is ready"
        );
    }

    /// Cuts the power of all machines at once.
    pub fn blackout(&mut self) {
        for node in self.topology.nodes.clone() {
            self.end_process(node, Termination::PowerCut);
        }
    }

    fn end_process(&mut self, node: NodeId, end: Termination) {
        self.assert_no_alarm();
        let is_flushed = self.rng.random_range(0..2) == 0;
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
            // A failed shutdown is not an error, because the node's disk may have failed.
            self.trace.record(format_args!("{node} did not shut down cleanly: {error}"));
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
            self.trace.record(format_args!("{node} failed to start: {error}"));
            self.schedule(Repair::Start(node), 500..1000);
        }
    }

    async fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Start(node) => self.start(node).await,
            Repair::Mend(mending) => {
                mending.apply(&self.wires, |node| &self.members[&node].machine);
            }
        }
    }

    /// Repairs all active faults.
    async fn repair_all(&mut self) {
        self.skewed = None;
        if let Some(bucket) = &self.topology.bucket {
            bucket.repair();
        }
        self.processes().for_each(|(_, process)| process.life.store.clock().set_skew(0));
        for repair in self.schedule.drain_repairs() {
            self.repair(repair).await;
        }
    }

    /// Acts as the operator: restarts nodes that have exited on their own, and nodes with replicas
    /// that a disk failure has stopped.
    async fn supervise(&mut self) {
        self.assert_no_alarm();
        for (_, broker) in self.brokers().collect::<Vec<_>>() {
            self.memberships.check(&broker);
        }
        self.operate().await;
        for node in self.topology.nodes.clone() {
            if let Some(failure) = self.members[&node].failure() {
                self.trace.record(format_args!("{node} exits on its own: {}", failure.why));
                self.end_process(node, Termination::Killed);
                continue;
            }
            let Some(process) = &self.members[&node].process else { continue };
            let reasons = process.server.broker().cluster().ready().err().unwrap_or_default();
            let is_stopped = |reason: &Unready| reason.part == UnreadyPart::FailedReplica;
            let Some(stop_reason) = reasons.iter().find(|reason| is_stopped(reason)) else {
                self.stopped.remove(&node);
                continue;
            };
            if self.stopped.entry(node).or_insert_with(Instant::now).elapsed() > STOPPED_MAX {
                self.trace.record(format_args!("restarting {node}: {stop_reason}"));
                self.end_process(node, Termination::Killed);
            }
        }
    }

    async fn states(&self) -> Vec<State> {
        let mut led = 0;
        let mut is_behind = false;
        let mut partitions = 0;
        let mut is_moving = false;
        let mut has_controller = false;
        for (_, broker) in self.brokers() {
            let led_here = broker.census().led_partitions().await;
            led += led_here.len();
            is_behind |= led_here.iter().any(|partition| partition.in_sync < partition.replicas);
            let image = broker.cluster().metadata();
            partitions = partitions.max(image.topics().map(|(_, it)| it.partitions.len()).sum());
            is_moving |= image.moves().next().is_some();
            has_controller |= broker.cluster().metadata_quorum().leader.is_some();
        }
        let conditions = [
            (State::OtherFault, self.schedule.has_repairs()),
            (State::NoController, !has_controller),
            (State::NoLeader, led < partitions),
            (State::CatchingUp, is_behind),
            (State::Moving, is_moving),
            (State::Operation, self.agenda.due().is_some()),
        ];
        let states: Vec<State> =
            conditions.iter().filter(|(_, holds)| *holds).map(|(state, _)| *state).collect();
        if states.is_empty() { vec![State::Calm] } else { states }
    }

    /// Repairs all faults, and waits until the cluster is healthy and spread over its racks.
    pub async fn settle(&mut self) {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            self.supervise().await;
            self.repair_all().await;
            let Some(reason) = self.unsettled_reason().await else { return };
            assert!(
                Instant::now() < deadline,
                "the cluster did not recover within {RECOVERY_TIMEOUT:?} of the last repair: {reason}"
            );
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns why the cluster has not recovered yet, or `None` if it has.
    async fn unsettled_reason(&self) -> Option<String> {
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
            let health = broker.health().health_report(BLOCKING_AGE_MS).await;
            if !health.healthy {
                return Some(format!("node {id} reports: {:?}", health.reasons));
            }
            let tier = broker.tiering().local_status();
            let has_failure =
                tier.partitions.iter().any(|it| it.error.is_some() || !it.unreadable.is_empty());
            if tier.error.is_some() || has_failure {
                return Some(format!("node {id} reports a failure of tiered storage: {tier:?}"));
            }
            let moves = broker.moves().moves().await;
            if !moves.is_empty() {
                return Some(format!("node {id} reports pending moves: {moves:?}"));
            }
            // A removed voter becomes an observer first, and a later step drops it.
            let observers = broker.cluster().metadata_quorum().observers;
            if let Some((gone, _)) =
                observers.iter().find(|observer| !self.nodes().contains(&observer.0))
            {
                return Some(format!("node {id} still has node {gone} in the metadata group"));
            }
        }
        let images = brokers.iter().map(|(_, broker)| broker.cluster().metadata());
        let images: Vec<_> = images.collect();
        if images.iter().any(|image| image.revision() != images[0].revision()) {
            return Some("the nodes have different metadata revisions".to_owned());
        }
        assert!(images.iter().all(|image| *image == images[0]), "metadata differs at one revision");
        brokers.iter().find_map(|(_, broker)| self.narrow_group(broker))
    }
}

/// Returns the drills that an environment variable selects, by a name or with `all`.
fn selected_drills<D: Copy>(variable: &str, all: &[D], name_of: fn(D) -> &'static str) -> Vec<D> {
    let Ok(name) = std::env::var(variable) else { return Vec::new() };
    let mut drills = all.to_vec();
    drills.retain(|drill| name == "all" || name == name_of(*drill));
    assert!(!drills.is_empty(), "{variable}: no drill {name:?}");
    drills
}
