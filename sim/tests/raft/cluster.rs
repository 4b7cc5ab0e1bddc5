//! The simulated cluster: runs its nodes, injects and repairs faults, and checks that the replicas converge.

use crate::clients::{Client, Service};
use crate::faults::{Fault, State};
use crate::ledger::read_all;
use crate::member::{Member, Surroundings};
use crate::placement::{Change, Placement};
use raft::{Group, GroupHealth, GroupId, GroupSpec, Index, NodeId, Role, Step};
use raft_testkit::invariants::{dense_offsets, election_safety, log_matching, watermark_order};
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use simulation::{Breakage, Coverage, Due, End, Repair, Schedule, Strike};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The time allowed after all faults are repaired for the cluster to serve again with every replica up to date.
const PATIENCE: Duration = Duration::from_mins(5);
/// The timeout for one reassignment step, kept short so that other maintenance is not delayed.
const MOVE_STEP: Duration = Duration::from_millis(500);
/// Long enough for groups to become quiescent, and for any election to be over.
const REST: Duration = Duration::from_secs(15);
/// The number of concurrent clients.
const CLIENTS: usize = 5;

/// The simulated cluster under test.
pub struct Cluster {
    around: Surroundings,
    members: BTreeMap<NodeId, Member>,
    groups: Vec<Placement>,
    service: Arc<Service>,
    chance: StdRng,
    schedule: Schedule,
    /// The purge point of each replica at the last maintenance pass.
    purged: BTreeMap<(NodeId, GroupId), Option<Index>>,
    pub coverage: Coverage,
}

/// Creates `count` groups, numbered from 1, with `voters` voters each and preferred leaders rotating over the nodes.
pub fn groups(nodes: &[NodeId], count: u64, voters: usize) -> Vec<Placement> {
    let placed = |id: u64| {
        let first = usize::try_from(id).unwrap() % nodes.len();
        let mut nodes = nodes.to_vec();
        nodes.rotate_left(first);
        nodes.truncate(voters);
        Placement::new(id, nodes)
    };
    (1..=count).map(placed).collect()
}

impl Cluster {
    pub fn new(
        seed: u64,
        groups: Vec<Placement>,
        service: Arc<Service>,
        around: Surroundings,
        schedule: Schedule,
    ) -> Self {
        let member = |id: &NodeId| (*id, Member::new(*id, around.engine, seed ^ (id.0 << 48)));
        Self {
            members: around.nodes.iter().map(member).collect(),
            around,
            groups,
            service,
            chance: StdRng::seed_from_u64(seed),
            schedule,
            purged: BTreeMap::new(),
            coverage: Coverage::default(),
        }
    }

    /// Starts every node that is not running.
    pub async fn start_all(&mut self) {
        for id in self.around.nodes.clone() {
            self.start(id).await;
        }
    }

    /// Runs clients and injects faults for `time`, then repairs all faults, waits for the replicas to converge, and
    /// checks them.
    pub async fn round(&mut self, number: u64, time: Duration) {
        self.chance = StdRng::seed_from_u64(self.schedule.begin_round());
        // In some rounds clients are so rare that groups become quiescent between them.
        let pause_ms_max = if self.chance.random_range(0..3) == 0 { 30_000 } else { 150 };
        let (ending, mut clients) = (CancellationToken::new(), JoinSet::new());
        for client in 0..CLIENTS {
            let name = format!("r{number}c{client}");
            let client = Client::new(name, Arc::clone(&self.service), self.chance.random());
            clients.spawn(client.run(pause_ms_max, ending.clone()));
        }
        self.trouble(Instant::now() + time).await;
        self.mend().await;
        // Keep the clients running briefly, to exercise a cluster that has just been repaired.
        sleep(Duration::from_secs(2)).await;
        ending.cancel();
        while let Some(ended) = clients.join_next().await {
            ended.unwrap();
        }
        self.settle().await;
        self.check().await;
    }

    /// Leaves a healthy cluster idle until its groups are quiescent, then cuts the link between two nodes. No group may
    /// change its leader, because each leader still reaches a quorum.
    pub async fn rest(&mut self) {
        sleep(REST).await;
        let roles = |cluster: &Self| -> Vec<_> {
            let leaders = cluster.groups.iter().map(|group| cluster.leader(group.id()).unwrap());
            leaders.map(|it| (it.id(), it.role(), it.is_quiescent(), it.has_quorum())).collect()
        };
        let before = roles(self);
        assert!(
            before.iter().all(|(.., quiet, has_quorum)| *quiet && *has_quorum),
            "groups of an idle cluster must be quiescent with a quorum: {before:?}"
        );
        let pair = self.around.nodes.iter().copied().sample(&mut self.chance, 2);
        for is_cut in [true, false] {
            self.around.wires.cut(pair[0], pair[1], is_cut);
            self.around.wires.cut(pair[1], pair[0], is_cut);
            sleep(REST).await;
        }
        assert_eq!(roles(self), before, "the link between {pair:?} was cut while idle");
    }

    async fn trouble(&mut self, until: Instant) {
        while let Some(due) = self.schedule.next(until).await {
            match due {
                Due::Repair(repair) => self.repair(repair).await,
                Due::Fault(strike) => self.fault(strike).await,
                Due::Care => {
                    self.care().await;
                    self.go_on_moving().await;
                }
            }
        }
    }

    /// Schedules `repair` after a random delay from the range `within`, in milliseconds.
    fn schedule(&mut self, repair: Repair, within: Range<u64>) {
        self.schedule.mend_within(within, repair, &mut self.chance);
    }

    async fn fault(&mut self, Strike { node, seed }: Strike) {
        self.chance = StdRng::seed_from_u64(seed);
        let fault = Fault::draw(&mut self.chance).with(self.members[&node].machine.engine);
        let states = self.states();
        let names: Vec<&str> = states.iter().map(|state| state.name()).collect();
        self.schedule.note(fault.name(), &names);
        self.coverage.count(fault.name(), &names);
        match fault {
            Fault::Kill => self.strike(node, End::Killed).await,
            Fault::PowerCut => self.strike(node, End::PowerCut).await,
            Fault::Blackout => {
                for node in self.around.nodes.clone() {
                    self.end(node, End::PowerCut);
                }
            }
            Fault::Restart => self.restart(node).await,
            Fault::Reset => self.around.wires.reset(),
            Fault::Transfer => self.transfer(node),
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

    /// Injects a network or disk fault and schedules its repair.
    fn break_down(&mut self, node: NodeId, breakage: Breakage) {
        let others: Vec<NodeId> =
            self.around.nodes.iter().copied().filter(|other| *other != node).collect();
        let machine = &self.members[&node].machine;
        let (mending, within) =
            breakage.strike(machine, &others, &self.around.wires, &mut self.chance);
        self.schedule(Repair::Mend(mending), within);
    }

    fn transfer(&mut self, to: NodeId) {
        let group = self.groups[self.chance.random_range(0..self.groups.len())].id();
        let Some(leader) = self.leader(group) else { return };
        self.around.tasks.spawn(async move {
            // The transfer is rejected if the target is not in sync, which is fine.
            drop(leader.transfer_leader(to).await);
        });
    }

    /// Reassigns a random group to one, three or five random nodes, even if it is already being reassigned.
    fn begin_move(&mut self) {
        let mut nodes = self.around.nodes.clone();
        nodes.shuffle(&mut self.chance);
        let counts = [1, 3, 5].into_iter().filter(|count| *count <= nodes.len());
        nodes.truncate(counts.choose(&mut self.chance).unwrap());
        let at = self.chance.random_range(0..self.groups.len());
        self.groups[at].begin_move(&nodes);
        self.around
            .trace
            .note(format_args!("group {} is reassigned to {nodes:?}", self.groups[at].id()));
    }

    /// Takes the next step of every move.
    async fn go_on_moving(&mut self) {
        for at in 0..self.groups.len() {
            let id = self.groups[at].id();
            let (Some(wanted), Some(leader)) = (self.groups[at].wanted(), self.leader(id)) else {
                continue;
            };
            let step = leader.approach(&wanted, Instant::now() + MOVE_STEP).await;
            self.around.trace.note(format_args!("group {id} moves: {step:?}"));
            match step {
                Ok(Step::Done) => self.groups[at].end_move(),
                Ok(Step::Replace(voters) | Step::Conclude(voters)) => {
                    let least = self.groups[at].voters_min;
                    assert!(
                        voters.len() >= least,
                        "group {id}: only {voters:?} vote during a reassignment; at least {least} are required"
                    );
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Opens and removes a node's replicas to match the placement. A node that cannot reach a majority of the nodes
    /// does not learn of placement changes.
    async fn follow_moves(&mut self, node: NodeId) {
        let hears = |other: &&NodeId| {
            let wires = &self.around.wires;
            wires.is_open(node, **other) && wires.is_open(**other, node)
        };
        if self.around.nodes.iter().filter(hears).count() <= self.around.nodes.len() / 2 {
            return;
        }
        for at in 0..self.groups.len() {
            while let Some(change) = self.groups[at].change_of(node) {
                let Some(process) = &self.members[&node].process else { return };
                match change {
                    Change::Open(spec) => {
                        self.groups[at].note(node, Some(spec.incarnation));
                        self.open(node, spec).await;
                    }
                    Change::Remove if process.node.remove(self.groups[at].id()).await.is_ok() => {
                        self.groups[at].note(node, None);
                    }
                    // The removal failed because of a disk fault.
                    Change::Remove => break,
                }
            }
        }
    }

    /// Kills a process, either immediately or partway through its next disk operations.
    async fn strike(&mut self, node: NodeId, end: End) {
        let member = &self.members[&node];
        if member.process.is_some() {
            member.machine.stop_midway(&mut self.chance).await;
        }
        self.end(node, end);
    }

    fn end(&mut self, node: NodeId, end: End) {
        self.service.nodes.lock().unwrap().remove(&node);
        let is_flushed = self.chance.random_range(0..2) == 0;
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() {
            member.end(end, is_flushed, &self.around);
            self.schedule(Repair::Start(node), 0..8000);
        }
    }

    async fn restart(&mut self, node: NodeId) {
        if self.members[&node].process.is_none() {
            return;
        }
        let stopped = self.members.get_mut(&node).unwrap().stop(&self.around).await;
        if let Err(error) = stopped {
            // Its disk may have failed.
            self.around.trace.note(format_args!("{node} did not stop cleanly: {error}"));
        }
        self.service.nodes.lock().unwrap().remove(&node);
        self.schedule(Repair::Start(node), 0..3000);
    }

    async fn start(&mut self, node: NodeId) {
        let member = self.members.get_mut(&node).unwrap();
        if member.process.is_some() {
            return;
        }
        if let Err(error) = member.start(&self.around) {
            self.around.trace.note(format_args!("{node} failed to start: {error}"));
            self.schedule(Repair::Start(node), 500..1000);
            return;
        }
        let process = member.process.as_ref().unwrap();
        let running = (process.node.clone(), process.life.death.clone());
        self.service.nodes.lock().unwrap().insert(node, running);
        let specs: Vec<GroupSpec> = self.groups.iter().filter_map(|group| group.on(node)).collect();
        for spec in specs {
            self.open(node, spec).await;
        }
    }

    async fn open(&self, node: NodeId, spec: GroupSpec) {
        if let Err(error) = self.members[&node].open(spec, &self.around).await {
            self.around.trace.note(format_args!("{node} failed to open a group: {error}"));
        }
    }

    async fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Start(node) => self.start(node).await,
            Repair::Mend(mending) => {
                mending.carry_out(&self.around.wires, |node| &self.members[&node].machine);
            }
        }
    }

    /// Repairs every fault.
    async fn mend(&mut self) {
        for repair in self.schedule.all_repairs() {
            self.repair(repair).await;
        }
    }

    /// Performs the maintenance that a broker's upper layers would: reopens groups that stopped because of a resource
    /// shortage, and restarts nodes whose disk failed.
    async fn care(&mut self) {
        for node in self.around.nodes.clone() {
            let Some(process) = &self.members[&node].process else { continue };
            // If the disk space check fails, the previous result stays in effect.
            drop(process.life.store.survey());
            let broken = process.node.broken();
            let is_shortage = |id: &GroupId| {
                let fault = process.node.group(*id).and_then(|group| group.fault());
                fault.is_none_or(storage::Fault::passes)
            };
            let has_failed = process.life.store.failure().is_some()
                || !process.node.damaged().is_empty()
                || !broken.iter().all(|(id, _)| is_shortage(id));
            if has_failed {
                self.around.trace.note(format_args!("{node} has failed: {broken:?}"));
                self.end(node, End::Killed);
                continue;
            }
            let is_broken = |spec: &GroupSpec| broken.iter().any(|(id, _)| *id == spec.id);
            let here = self.groups.iter().filter_map(|group| group.on(node));
            for spec in here.filter(is_broken).collect::<Vec<_>>() {
                self.open(node, spec).await;
            }
            self.follow_moves(node).await;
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
        let leads = |group: &Group| matches!(group.role(), Role::Leading { .. });
        self.replicas(group).into_iter().filter(leads).max_by_key(|group| group.role().term())
    }

    fn states(&self) -> Vec<State> {
        let ids = || self.groups.iter().map(Placement::id);
        let is_behind = |id: GroupId| {
            let applied: Vec<_> =
                self.replicas(id).iter().map(|group| group.watermark().applied).collect();
            let end = |index: &Option<Index>| index.map_or(0, Index::get);
            let (least, most) = (applied.iter().map(end).min(), applied.iter().map(end).max());
            least.zip(most).is_some_and(|(least, most)| most - least > 10)
        };
        let purges = |node: &NodeId| {
            self.replicas_of(*node).iter().any(|group| {
                let now = group.log().state().purged.map(|marker| marker.position.index);
                self.purged.get(&(*node, group.id())).is_some_and(|before| *before != now)
            })
        };
        let found = [
            (State::OtherFault, self.schedule.has_repairs()),
            (State::NoLeader, ids().any(|id| self.leader(id).is_none())),
            (State::CatchingUp, ids().any(is_behind)),
            (State::Purging, self.around.nodes.iter().any(purges)),
            (State::Quiescent, ids().any(|id| self.replicas(id).iter().any(Group::is_quiescent))),
        ];
        let states: Vec<State> =
            found.iter().filter(|(_, is)| *is).map(|(state, _)| *state).collect();
        if states.is_empty() { vec![State::Calm] } else { states }
    }

    /// Waits until every replica is running and fully caught up.
    async fn settle(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.care().await;
            self.go_on_moving().await;
            self.mend().await;
            let Some(why) = self.unsettled().await else { return };
            assert!(
                Instant::now() < deadline,
                "not converged {PATIENCE:?} after all faults were repaired: {why}"
            );
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns the reason why the cluster has not converged, if any.
    async fn unsettled(&self) -> Option<String> {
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
                Err(why) => return Some(format!("group {id} serves no reads: {why}")),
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
                    let (health, now) = (replica.health(), replica.watermark());
                    return Some(format!(
                        "a replica of group {id} is {health:?} at {now:?}, not {end:?}"
                    ));
                }
            }
        }
        None
    }

    async fn check(&self) {
        self.around.trace.note(format_args!("check"));
        let history = &self.around.history;
        election_safety::check(history);
        watermark_order::check(history);
        history.forget_watermarks();
        for id in self.groups.iter().map(Placement::id) {
            let replicas = self.replicas(id);
            for replica in &replicas {
                let (watermark, values) = read_all(replica).await.unwrap();
                let mut ledger = self.service.ledgers[&id].lock().unwrap();
                for (offset, value) in values {
                    ledger.see(offset, value);
                }
                let end = watermark.high_watermark.get();
                assert_eq!(
                    end,
                    ledger.complete(),
                    "group {id}: the high watermark differs from the end of the records that were read"
                );
                dense_offsets::check(replica);
            }
            log_matching::check(&replicas);
            self.service.ledgers[&id].lock().unwrap().check();
        }
    }
}
