//! The simulated cluster: runs its nodes, injects and repairs faults, and checks that the replicas
//! converge.

mod pipeline;

use crate::clients::{Client, ClientContext};
use crate::faults::{Fault, State};
use crate::ledger::read_all;
use crate::member::{Environment, SimNode};
use crate::placement::{Change, Placement};
use raft::{Group, GroupHealth, GroupId, GroupSpec, Index, NodeId, Role, Step};
use raft_testkit::invariants::{dense_offsets, election_safety, log_matching, watermark_order};
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use simulation::{
    Coverage, InfraFault, Repair, Schedule, ScheduledEvent, ScheduledFault, Termination,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The time allowed after all faults are repaired for the cluster to serve again with every replica
/// up to date.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(5);
/// The timeout for one reassignment step, kept short so that other maintenance is not delayed.
const REASSIGN_STEP_TIMEOUT: Duration = Duration::from_millis(500);
/// Long enough for groups to become quiescent, and for any election to be over.
const IDLE_PERIOD: Duration = Duration::from_secs(15);
/// The number of concurrent clients.
const CLIENTS: usize = 5;

/// The simulated cluster under test.
pub struct Cluster {
    env: Environment,
    members: BTreeMap<NodeId, SimNode>,
    groups: Vec<Placement>,
    context: Arc<ClientContext>,
    /// The clients of the current round, including those that faults have added.
    clients: JoinSet<()>,
    rng: StdRng,
    schedule: Schedule,
    /// The purge point of each replica at the last maintenance pass.
    purged: BTreeMap<(NodeId, GroupId), Option<Index>>,
    pub coverage: Coverage,
}

/// Creates `count` groups, numbered from 1, with `voters` voters each and preferred leaders
/// rotating over the nodes.
pub fn groups(nodes: &[NodeId], count: u64, voters: usize) -> Vec<Placement> {
    let placement = |id: u64| {
        let first = usize::try_from(id).unwrap() % nodes.len();
        let mut nodes = nodes.to_vec();
        nodes.rotate_left(first);
        nodes.truncate(voters);
        Placement::new(id, nodes)
    };
    (1..=count).map(placement).collect()
}

fn is_leader(group: &Group) -> bool {
    matches!(group.role(), Role::Leading { .. })
}

impl Cluster {
    pub fn new(
        seed: u64,
        groups: Vec<Placement>,
        context: Arc<ClientContext>,
        env: Environment,
        schedule: Schedule,
    ) -> Self {
        let member = |id: &NodeId| (*id, SimNode::new(*id, env.engine, seed ^ (id.0 << 48)));
        Self {
            members: env.nodes.iter().map(member).collect(),
            env,
            groups,
            context,
            clients: JoinSet::new(),
            rng: StdRng::seed_from_u64(seed),
            schedule,
            purged: BTreeMap::new(),
            coverage: Coverage::default(),
        }
    }

    /// Starts every node that is not running.
    pub async fn start_all(&mut self) {
        for id in self.env.nodes.clone() {
            self.start(id).await;
        }
    }

    /// Runs clients and injects faults for `duration`, then repairs all faults, waits for the
    /// replicas to converge, and checks them.
    pub async fn run_round(&mut self, number: u64, duration: Duration) {
        self.rng = StdRng::seed_from_u64(self.schedule.begin_round());
        // In some rounds clients are so rare that groups become quiescent between them.
        let pause_ms_max = if self.rng.random_range(0..3) == 0 { 30_000 } else { 150 };
        let stop = CancellationToken::new();
        for client in 0..CLIENTS {
            let name = format!("r{number}c{client}");
            let client = Client::new(name, Arc::clone(&self.context), self.rng.random());
            self.clients.spawn(client.run(pause_ms_max, stop.clone()));
        }
        self.inject_faults(Instant::now() + duration).await;
        self.repair_all().await;
        // Keep the clients running briefly, to exercise a cluster that has just been repaired.
        sleep(Duration::from_secs(2)).await;
        stop.cancel();
        while let Some(joined) = self.clients.join_next().await {
            joined.unwrap();
        }
        self.wait_converged().await;
        self.check().await;
    }

    /// Leaves a healthy cluster idle until its groups are quiescent, then cuts the link between two
    /// nodes. No group may change its leader, because each leader still reaches a quorum.
    pub async fn check_idle(&mut self) {
        sleep(IDLE_PERIOD).await;
        let roles = |cluster: &Self| -> Vec<_> {
            let leaders = cluster.groups.iter().map(|group| cluster.leader(group.id()).unwrap());
            leaders
                .map(|leader| {
                    (leader.id(), leader.role(), leader.is_quiescent(), leader.has_quorum())
                })
                .collect()
        };
        let before = roles(self);
        assert!(
            before.iter().all(|(.., is_quiescent, has_quorum)| *is_quiescent && *has_quorum),
            "groups of an idle cluster must be quiescent with a quorum: {before:?}"
        );
        let pair = self.env.nodes.iter().copied().sample(&mut self.rng, 2);
        for is_cut in [true, false] {
            self.env.wires.cut(pair[0], pair[1], is_cut);
            self.env.wires.cut(pair[1], pair[0], is_cut);
            sleep(IDLE_PERIOD).await;
        }
        assert_eq!(roles(self), before, "the link between {pair:?} was cut while idle");
    }

    /// Kills a node of a healthy cluster. The survivors must share its leaderships.
    pub async fn check_leader_spread(&mut self) {
        self.wait_converged().await;
        let led_by = |cluster: &Self, node| -> BTreeSet<GroupId> {
            cluster
                .replicas_of(node)
                .into_iter()
                .filter(is_leader)
                .map(|replica| replica.id())
                .collect()
        };
        let mut survivors = self.env.nodes.clone();
        let killed = survivors.remove(self.rng.random_range(0..survivors.len()));
        let orphans = led_by(self, killed);
        self.terminate(killed, Termination::Killed);
        sleep(IDLE_PERIOD).await;
        let gained = |node: &NodeId| led_by(self, *node).intersection(&orphans).count();
        let gains: Vec<usize> = survivors.iter().map(gained).collect();
        assert!(
            gains.iter().sum::<usize>() == orphans.len() && !gains.contains(&0),
            "the {} leaderships of node {killed} are shared as {gains:?}",
            orphans.len()
        );
    }

    async fn inject_faults(&mut self, deadline: Instant) {
        while let Some(due) = self.schedule.next(deadline).await {
            match due {
                ScheduledEvent::Repair(repair) => self.repair(repair).await,
                ScheduledEvent::Fault(draw) => self.inject(draw).await,
                ScheduledEvent::Care => {
                    self.maintain().await;
                    self.advance_reassignments().await;
                }
            }
        }
    }

    /// Schedules `repair` after a random delay from the range `delay_ms`, in milliseconds.
    fn schedule(&mut self, repair: Repair, delay_ms: Range<u64>) {
        self.schedule.schedule_repair(delay_ms, repair, &mut self.rng);
    }

    async fn inject(&mut self, ScheduledFault { node, seed }: ScheduledFault) {
        self.rng = StdRng::seed_from_u64(seed);
        let fault = Fault::draw(&mut self.rng).with(self.members[&node].machine.engine);
        let states = self.states();
        let names: Vec<&str> = states.iter().map(|state| state.name()).collect();
        self.schedule.record_fault(fault.name(), &names);
        self.coverage.record(fault.name(), &names);
        match fault {
            Fault::Kill => self.crash(node, Termination::Killed).await,
            Fault::PowerCut => self.crash(node, Termination::PowerCut).await,
            Fault::Blackout => {
                for node in self.env.nodes.clone() {
                    self.terminate(node, Termination::PowerCut);
                }
            }
            Fault::Restart => self.restart(node).await,
            Fault::Reset => self.env.wires.reset(),
            Fault::Transfer => self.transfer(node),
            Fault::Move => self.start_reassignment(),
            Fault::Reorder => self.disturb_messages(),
            Fault::FullWindow => self.fail_with_full_window().await,
            Fault::Isolate => self.inject_breakage(node, InfraFault::Isolate),
            Fault::OneWay => self.inject_breakage(node, InfraFault::OneWay),
            Fault::PairCut => self.inject_breakage(node, InfraFault::PairCut),
            Fault::SlowLinks => self.inject_breakage(node, InfraFault::SlowLinks),
            Fault::SlowDisk => self.inject_breakage(node, InfraFault::SlowDisk),
            Fault::FailedSync => self.inject_breakage(node, InfraFault::FailedSync),
            Fault::FailedWrite => self.inject_breakage(node, InfraFault::FailedWrite),
            Fault::FailedRead => self.inject_breakage(node, InfraFault::FailedRead),
            Fault::FullDisk => self.inject_breakage(node, InfraFault::FullDisk),
        }
    }

    /// Injects a network or disk fault and schedules its repair.
    fn inject_breakage(&mut self, node: NodeId, breakage: InfraFault) {
        let others: Vec<NodeId> =
            self.env.nodes.iter().copied().filter(|other| *other != node).collect();
        let machine = &self.members[&node].machine;
        let (repair, delay_ms) = breakage.inject(machine, &others, &self.env.wires, &mut self.rng);
        self.schedule(Repair::Mend(repair), delay_ms);
    }

    fn transfer(&mut self, to: NodeId) {
        let group = self.groups[self.rng.random_range(0..self.groups.len())].id();
        let Some(leader) = self.leader(group) else { return };
        self.env.tasks.spawn(async move {
            // The transfer is rejected if the target is not in sync, which is fine.
            drop(leader.transfer_leader(to).await);
        });
    }

    /// Reassigns a random group to one, three or five random nodes, even if it is already being
    /// reassigned.
    fn start_reassignment(&mut self) {
        let mut nodes = self.env.nodes.clone();
        nodes.shuffle(&mut self.rng);
        let counts = [1, 3, 5].into_iter().filter(|count| *count <= nodes.len());
        nodes.truncate(counts.choose(&mut self.rng).unwrap());
        let index = self.rng.random_range(0..self.groups.len());
        self.groups[index].start_reassignment(&nodes);
        self.env
            .trace
            .record(format_args!("group {} is reassigned to {nodes:?}", self.groups[index].id()));
    }

    /// Takes the next step of every reassignment.
    async fn advance_reassignments(&mut self) {
        for index in 0..self.groups.len() {
            let id = self.groups[index].id();
            let (Some(target), Some(leader)) =
                (self.groups[index].target_membership(), self.leader(id))
            else {
                continue;
            };
            let step = leader.step_towards(&target, Instant::now() + REASSIGN_STEP_TIMEOUT).await;
            self.env.trace.record(format_args!("group {id} moves: {step:?}"));
            match step {
                Ok(Step::Done) => self.groups[index].finish_reassignment(),
                Ok(Step::Replace(voters) | Step::Conclude(voters)) => {
                    let voters_min = self.groups[index].voters_min;
                    assert!(
                        voters.len() >= voters_min,
                        "group {id}: only {voters:?} vote during a reassignment; at least {voters_min} are required"
                    );
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Opens and removes a node's replicas to match the placement. A node that cannot reach a
    /// majority of the nodes does not learn of placement changes.
    async fn reconcile_replicas(&mut self, node: NodeId) {
        let is_reachable = |other: &&NodeId| {
            let wires = &self.env.wires;
            wires.is_open(node, **other) && wires.is_open(**other, node)
        };
        if self.env.nodes.iter().filter(is_reachable).count() <= self.env.nodes.len() / 2 {
            return;
        }
        for index in 0..self.groups.len() {
            while let Some(change) = self.groups[index].pending_change(node) {
                let Some(process) = &self.members[&node].process else { return };
                match change {
                    Change::Open(spec) => {
                        self.groups[index].set_hosted(node, Some(spec.incarnation));
                        self.open(node, spec).await;
                    }
                    Change::Remove
                        if process.node.remove(self.groups[index].id()).await.is_ok() =>
                    {
                        self.groups[index].set_hosted(node, None);
                    }
                    // The removal failed because of a disk fault.
                    Change::Remove => break,
                }
            }
        }
    }

    /// Kills a process, either immediately or partway through its next disk operations.
    async fn crash(&mut self, node: NodeId, end: Termination) {
        let member = &self.members[&node];
        if member.process.is_some() {
            member.machine.stop_midway(&mut self.rng).await;
        }
        self.terminate(node, end);
    }

    fn terminate(&mut self, node: NodeId, end: Termination) {
        self.context.nodes.lock().unwrap().remove(&node);
        let is_flushed = self.rng.random_range(0..2) == 0;
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() {
            member.terminate(end, is_flushed, &self.env);
            self.schedule(Repair::Start(node), 0..8000);
        }
    }

    async fn restart(&mut self, node: NodeId) {
        if self.members[&node].process.is_none() {
            return;
        }
        let stopped = self.members.get_mut(&node).unwrap().stop(&self.env).await;
        if let Err(error) = stopped {
            // A failed shutdown is not an error, because the node's disk may have failed.
            self.env.trace.record(format_args!("{node} did not stop cleanly: {error}"));
        }
        self.context.nodes.lock().unwrap().remove(&node);
        self.schedule(Repair::Start(node), 0..3000);
    }

    async fn start(&mut self, node: NodeId) {
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() {
            return;
        }
        if let Err(error) = member.start(&self.env) {
            self.env.trace.record(format_args!("{node} failed to start: {error}"));
            self.schedule(Repair::Start(node), 500..1000);
            return;
        }
        let process = member.process.as_ref().unwrap();
        let running = (process.node.clone(), process.life.death.clone());
        self.context.nodes.lock().unwrap().insert(node, running);
        let specs: Vec<GroupSpec> =
            self.groups.iter().filter_map(|group| group.hosted_spec(node)).collect();
        for spec in specs {
            self.open(node, spec).await;
        }
    }

    async fn open(&self, node: NodeId, spec: GroupSpec) {
        if let Err(error) = self.members[&node].open(spec, &self.env).await {
            self.env.trace.record(format_args!("{node} failed to open a group: {error}"));
        }
    }

    async fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Start(node) => self.start(node).await,
            Repair::Mend(action) => {
                action.apply(&self.env.wires, |node| &self.members[&node].machine);
            }
        }
    }

    /// Repairs every fault.
    async fn repair_all(&mut self) {
        for repair in self.schedule.drain_repairs() {
            self.repair(repair).await;
        }
    }

    /// Performs the maintenance that a broker's upper layers would: reopens groups that stopped
    /// because of a resource shortage, and restarts nodes whose disk failed.
    async fn maintain(&mut self) {
        for node in self.env.nodes.clone() {
            let Some(process) = &self.members[&node].process else { continue };
            // If the disk space check fails, the previous result stays in effect.
            drop(process.life.store.survey());
            let broken = process.node.broken();
            let is_transient = |id: &GroupId| {
                let fault = process.node.group(*id).and_then(|group| group.fault());
                fault.is_none_or(storage::Fault::is_transient)
            };
            let has_failed = process.life.store.failure().is_some()
                || !process.node.damaged().is_empty()
                || !broken.iter().all(|(id, _)| is_transient(id));
            if has_failed {
                self.env.trace.record(format_args!("{node} has failed: {broken:?}"));
                self.terminate(node, Termination::Killed);
                continue;
            }
            let is_broken = |spec: &GroupSpec| broken.iter().any(|(id, _)| *id == spec.id);
            let hosted = self.groups.iter().filter_map(|group| group.hosted_spec(node));
            for spec in hosted.filter(is_broken).collect::<Vec<_>>() {
                self.open(node, spec).await;
            }
            self.reconcile_replicas(node).await;
            for group in self.replicas_of(node) {
                let purged = group.log().state().purged.map(|marker| marker.position.index);
                self.purged.insert((node, group.id()), purged);
            }
        }
    }

    fn replicas_of(&self, node: NodeId) -> Vec<Group> {
        self.members[&node].process.as_ref().map_or_else(Vec::new, |process| process.node.groups())
    }

    /// Returns the open replicas of a group.
    fn replicas(&self, group: GroupId) -> Vec<Group> {
        let nodes = self.members.values().filter_map(|member| member.process.as_ref());
        nodes.filter_map(|process| process.node.group(group)).collect()
    }

    /// Returns the replica that serves as leader.
    fn leader(&self, group: GroupId) -> Option<Group> {
        self.replicas(group).into_iter().filter(is_leader).max_by_key(|group| group.role().term())
    }

    fn states(&self) -> Vec<State> {
        let ids = || self.groups.iter().map(Placement::id);
        let is_behind = |id: GroupId| {
            let applied: Vec<_> =
                self.replicas(id).iter().map(|group| group.watermark().applied).collect();
            let end = |index: &Option<Index>| index.map_or(0, Index::get);
            let min = applied.iter().map(end).min();
            let max = applied.iter().map(end).max();
            min.zip(max).is_some_and(|(min, max)| max - min > 10)
        };
        let is_purging = |node: &NodeId| {
            self.replicas_of(*node).iter().any(|group| {
                let current = group.log().state().purged.map(|marker| marker.position.index);
                self.purged.get(&(*node, group.id())).is_some_and(|previous| *previous != current)
            })
        };
        let conditions = [
            (State::OtherFault, self.schedule.has_repairs()),
            (State::NoLeader, ids().any(|id| self.leader(id).is_none())),
            (State::CatchingUp, ids().any(is_behind)),
            (State::Purging, self.env.nodes.iter().any(is_purging)),
            (State::Quiescent, ids().any(|id| self.replicas(id).iter().any(Group::is_quiescent))),
        ];
        let states: Vec<State> =
            conditions.iter().filter(|(_, holds)| *holds).map(|(state, _)| *state).collect();
        if states.is_empty() { vec![State::Calm] } else { states }
    }

    /// Waits until every replica is running and fully caught up.
    async fn wait_converged(&mut self) {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            self.maintain().await;
            self.advance_reassignments().await;
            self.repair_all().await;
            let Some(reason) = self.divergence().await else { return };
            assert!(
                Instant::now() < deadline,
                "not converged {CONVERGENCE_TIMEOUT:?} after all faults were repaired: {reason}"
            );
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns the reason why the cluster has not converged, if any.
    async fn divergence(&self) -> Option<String> {
        for group in &self.groups {
            let id = group.id();
            if !group.is_settled() {
                return Some(format!("group {id} is being reassigned"));
            }
            let Some(leader) = self.leader(id) else {
                return Some(format!("group {id} has no leader"));
            };
            let end = match leader.linearize(Instant::now() + Duration::from_secs(1)).await {
                Ok(end) => end,
                Err(error) => return Some(format!("group {id} serves no reads: {error}")),
            };
            let replicas = self.replicas(id);
            let voters: BTreeSet<NodeId> = leader.members().0.into_iter().collect();
            if voters != group.nodes() || replicas.len() < voters.len() {
                let count = replicas.len();
                return Some(format!(
                    "group {id} has voters {voters:?} and is open on {count} nodes"
                ));
            }
            for replica in replicas {
                if replica.health() != GroupHealth::Running || replica.watermark() != end {
                    let health = replica.health();
                    let watermark = replica.watermark();
                    return Some(format!(
                        "a replica of group {id} is {health:?} at {watermark:?}, not {end:?}"
                    ));
                }
            }
        }
        // A write whose client has given up may still commit, even while later groups are compared.
        let is_writing = |id: &GroupId| {
            self.replicas(*id).iter().any(|replica| {
                replica.log().state().next_offset != replica.watermark().high_watermark
            })
        };
        let writing = self.groups.iter().map(Placement::id).find(is_writing);
        writing.map(|id| format!("a replica of group {id} has uncommitted records"))
    }

    async fn check(&self) {
        self.env.trace.record(format_args!("check"));
        let history = &self.env.history;
        election_safety::check(history);
        watermark_order::check(history);
        history.clear_watermarks();
        for id in self.groups.iter().map(Placement::id) {
            let replicas = self.replicas(id);
            for replica in &replicas {
                let (watermark, values) = read_all(replica).await.unwrap();
                let mut observed = self.context.ledgers[&id].lock().unwrap();
                for (offset, value) in values {
                    observed.record_read(offset, value);
                }
                let end = watermark.high_watermark.get();
                assert_eq!(
                    end,
                    observed.first_unread(),
                    "group {id}: the high watermark differs from the end of the records that were read"
                );
                dense_offsets::check(replica);
            }
            log_matching::check(&replicas);
            self.context.ledgers[&id].lock().unwrap().check();
        }
    }
}
