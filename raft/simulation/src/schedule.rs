//! When faults come, whom they strike, and when what they broke is mended.
//!
//! Each fault has a name and a seed of its own, so that it stays the same fault when others are left out (see `shrink`).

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

/// How often somebody looks after the nodes, as who operates them does.
const CARE_EVERY: Duration = Duration::from_secs(1);

/// What ends a fault.
#[derive(Debug, Clone)]
pub enum Repair {
    /// A node is started.
    Start(NodeId),
    /// A link or a disk works again.
    Mend(Mending),
}

/// What is to happen now.
#[derive(Debug)]
pub enum Due {
    /// What a fault broke is mended.
    Repair(Repair),
    /// A fault is due to be injected.
    Fault(Strike),
    /// Somebody looks after the nodes.
    Care,
}

/// A fault that is due.
#[derive(Debug)]
pub struct Strike {
    /// The node that it is for. Often the same one again: what one fault leaves half done the next one meets.
    pub node: NodeId,
    /// Decides which fault it is, and everything about it.
    pub seed: u64,
}

/// What happens to a cluster, and when.
pub struct Schedule {
    nodes: Vec<NodeId>,
    trace: Arc<Trace>,
    /// The names of the faults that happen, if not all do.
    only: Option<Vec<String>>,
    /// Gives each round its seed.
    rounds: StdRng,
    /// Decides on the faults of this round.
    chance: StdRng,
    /// The number of this round and of its last fault, which are the name of that fault: `2.7`.
    last: (u64, u64),
    /// In the order in which they are due; the number keeps those of one moment in order.
    repairs: BTreeMap<(Instant, u64), Repair>,
    scheduled: u64,
    next_fault: Instant,
    next_care: Instant,
    /// The node that the last fault was for.
    struck: NodeId,
    /// The longest time between two faults of this round, in milliseconds.
    pause_ms_max: u64,
}

impl Schedule {
    /// The schedule of a run, for these nodes.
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

    /// From now on faults are for these nodes.
    pub fn set_nodes(&mut self, nodes: &[NodeId]) {
        self.nodes = nodes.to_vec();
        if !nodes.contains(&self.struck) {
            self.struck = nodes[0];
        }
    }

    /// Begins a round, in which faults come more or less often than in others. Returns a seed for its clients.
    pub fn begin_round(&mut self) -> u64 {
        self.chance = StdRng::from_rng(&mut self.rounds);
        self.last = (self.last.0 + 1, 0);
        self.pause_ms_max = [1000, 3000, 6000, 15_000][self.chance.random_range(0..4)];
        self.struck = *self.nodes.choose(&mut self.chance).unwrap();
        self.next_fault = Instant::now() + self.pause();
        self.next_care = Instant::now() + CARE_EVERY;
        self.chance.random()
    }

    /// Waits for what is due next; `None` once the round is over.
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

    /// Between two faults; now and then the second comes right after the first.
    fn pause(&mut self) -> Duration {
        let most = if self.chance.random_range(0..4) == 0 { 100 } else { self.pause_ms_max };
        Duration::from_millis(self.chance.random_range(0..most))
    }

    /// Draws the fault that is due; `None` if it is left out.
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

    /// Notes which fault the one is that was due last, and in which states it meets the cluster.
    pub fn note(&self, kind: &str, states: &[&str]) {
        self.trace.fault(self.name(), kind, self.struck, states);
    }

    /// Has something mended after a time within these milliseconds.
    pub fn mend_within(&mut self, within: Range<u64>, repair: Repair, chance: &mut StdRng) {
        let due = Instant::now() + Duration::from_millis(chance.random_range(within));
        self.scheduled += 1;
        self.repairs.insert((due, self.scheduled), repair);
    }

    /// Takes all repairs, be they due or not. Nodes start last, when their disks work.
    pub fn all_repairs(&mut self) -> Vec<Repair> {
        let mut all: Vec<Repair> = std::iter::from_fn(|| self.next_repair()).collect();
        all.sort_by_key(|repair| matches!(repair, Repair::Start(_)));
        all
    }

    /// Takes the repair that is due next, be it due or not.
    fn next_repair(&mut self) -> Option<Repair> {
        let (_, repair) = self.repairs.pop_first()?;
        self.trace.repair(&repair);
        Some(repair)
    }

    /// Whether something is broken.
    pub fn has_repairs(&self) -> bool {
        !self.repairs.is_empty()
    }
}
