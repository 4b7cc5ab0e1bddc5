//! The fault schedule: when and on which node faults are injected, and when they are repaired.
//!
//! Each fault has its own name and seed, so it stays the same when other faults are omitted (see `shrink`).

use crate::breakage::Mending;
use crate::runner::Run;
use crate::trace::Trace;
use raft::NodeId;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The interval between maintenance passes, which act as an operator would.
const CARE_EVERY: Duration = Duration::from_secs(1);

/// The action that ends a fault.
#[derive(Debug, Clone)]
pub enum Repair {
    /// A node is started.
    Start(NodeId),
    /// A link or a disk works again.
    Mend(Mending),
}

/// The next scheduled event.
#[derive(Debug)]
pub enum Due {
    /// A fault is due to be repaired.
    Repair(Repair),
    /// A fault is due to be injected.
    Fault(Strike),
    /// A maintenance pass over the nodes is due.
    Care,
}

/// A fault that is due.
#[derive(Debug)]
pub struct Strike {
    /// The target node. It is often the previous target, so that a fault hits a node that is still recovering.
    pub node: NodeId,
    /// The seed that determines the kind of fault and all its parameters.
    pub seed: u64,
}

/// The schedule of faults, repairs and maintenance passes for a cluster.
pub struct Schedule {
    nodes: Vec<NodeId>,
    trace: Arc<Trace>,
    /// The names of the faults to inject, or `None` for all.
    only: Option<Vec<String>>,
    /// Generates the seed of each round.
    rounds: StdRng,
    /// Generates the faults of the current round.
    chance: StdRng,
    /// The numbers of the current round and of its latest fault. Together they name that fault: `2.7`.
    last: (u64, u64),
    /// Pending repairs, ordered by due time. The sequence number breaks ties.
    repairs: BTreeMap<(Instant, u64), Repair>,
    scheduled: u64,
    next_fault: Instant,
    next_care: Instant,
    /// The target of the latest fault.
    struck: NodeId,
    /// The longest time between two faults of this round, in milliseconds.
    pause_ms_max: u64,
}

impl Schedule {
    /// Creates the schedule of a run for `nodes`.
    pub fn new(run: &Run, nodes: &[NodeId]) -> Self {
        let mut rounds = StdRng::seed_from_u64(!run.seed);
        Self {
            nodes: nodes.to_vec(),
            trace: Arc::clone(&run.trace),
            only: run.faults.clone(),
            chance: StdRng::from_rng(&mut rounds),
            rounds,
            last: (0, 0),
            repairs: BTreeMap::new(),
            scheduled: 0,
            next_fault: Instant::now(),
            next_care: Instant::now(),
            struck: nodes[0],
            pause_ms_max: 0,
        }
    }

    /// Sets the nodes that future faults may target.
    pub fn set_nodes(&mut self, nodes: &[NodeId]) {
        self.nodes = nodes.to_vec();
        if !nodes.contains(&self.struck) {
            self.struck = nodes[0];
        }
    }

    /// Starts a round with a randomly chosen fault rate. Returns a seed for the round's clients.
    pub fn begin_round(&mut self) -> u64 {
        self.chance = StdRng::from_rng(&mut self.rounds);
        self.last = (self.last.0 + 1, 0);
        self.pause_ms_max = [1000, 3000, 6000, 15_000][self.chance.random_range(0..4)];
        self.struck = *self.nodes.choose(&mut self.chance).unwrap();
        self.next_fault = Instant::now() + self.pause();
        self.next_care = Instant::now() + CARE_EVERY;
        self.chance.random()
    }

    /// Waits for the next scheduled event. Returns `None` once the round is over.
    pub async fn next(&mut self, until: Instant) -> Option<Due> {
        while Instant::now() < until {
            let repair = self.repairs.keys().next().map_or(until, |(due, _)| *due);
            sleep_until(until.min(self.next_fault).min(self.next_care).min(repair)).await;
            let now = Instant::now();
            if repair <= now {
                return self.next_repair().map(Due::Repair);
            }
            if self.next_care <= now {
                self.next_care = now + CARE_EVERY;
                return Some(Due::Care);
            }
            if self.next_fault <= now
                && let Some(strike) = self.strike()
            {
                return Some(Due::Fault(strike));
            }
        }
        None
    }

    /// Draws the delay until the next fault. One delay in four is very short.
    fn pause(&mut self) -> Duration {
        let most = if self.chance.random_range(0..4) == 0 { 100 } else { self.pause_ms_max };
        Duration::from_millis(self.chance.random_range(0..most))
    }

    /// Draws the fault that is due. Returns `None` if the fault filter excludes it.
    fn strike(&mut self) -> Option<Strike> {
        let pause = self.pause();
        self.next_fault += pause;
        self.last.1 += 1;
        if self.chance.random() {
            self.struck = *self.nodes.choose(&mut self.chance).unwrap();
        }
        let strike = Strike { node: self.struck, seed: self.chance.random() };
        self.only.as_ref().is_none_or(|only| only.contains(&self.name())).then_some(strike)
    }

    fn name(&self) -> String {
        format!("{}.{}", self.last.0, self.last.1)
    }

    /// Records the kind of the latest fault and the cluster states in which it was injected.
    pub fn note(&self, kind: &str, states: &[&str]) {
        self.trace.fault(self.name(), kind, self.struck, states);
    }

    /// Schedules `repair` after a random delay from the range `within`, in milliseconds.
    pub fn mend_within(&mut self, within: Range<u64>, repair: Repair, chance: &mut StdRng) {
        let due = Instant::now() + Duration::from_millis(chance.random_range(within));
        self.scheduled += 1;
        self.repairs.insert((due, self.scheduled), repair);
    }

    /// Removes and returns all repairs, due or not. Node starts come last, after their disks are repaired.
    pub fn all_repairs(&mut self) -> Vec<Repair> {
        let mut all: Vec<Repair> = std::iter::from_fn(|| self.next_repair()).collect();
        all.sort_by_key(|repair| matches!(repair, Repair::Start(_)));
        all
    }

    /// Removes and returns the earliest repair, due or not.
    fn next_repair(&mut self) -> Option<Repair> {
        let (_, repair) = self.repairs.pop_first()?;
        self.trace.repair(&repair);
        Some(repair)
    }

    /// Returns whether any repair is pending.
    pub fn has_repairs(&self) -> bool {
        !self.repairs.is_empty()
    }
}
