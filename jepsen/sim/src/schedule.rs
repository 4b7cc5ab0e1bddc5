//! The fault schedule: when and on which node faults are injected, and when they are repaired.
//!
//! Each fault has its own name and seed, so it stays the same when other faults are omitted (see
//! `shrink`).

use crate::breakage::RepairAction;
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
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The action that ends a fault.
#[derive(Debug, Clone)]
pub enum Repair {
    /// A node is started.
    Start(NodeId),
    /// A link or a disk works again.
    Mend(RepairAction),
}

/// The next scheduled event.
#[derive(Debug)]
pub enum ScheduledEvent {
    /// A fault is due to be repaired.
    Repair(Repair),
    /// A fault is due to be injected.
    Fault(ScheduledFault),
    /// A maintenance pass over the nodes is due.
    Care,
}

/// A fault that is due.
#[derive(Debug)]
pub struct ScheduledFault {
    /// The target node. It is often the previous target, so that a fault hits a node that is still
    /// recovering.
    pub node: NodeId,
    /// The seed that determines the kind of fault and all its parameters.
    pub seed: u64,
}

/// The schedule of faults, repairs and maintenance passes for a cluster.
pub struct Schedule {
    nodes: Vec<NodeId>,
    trace: Arc<Trace>,
    /// The names of the faults to inject, or `None` for all.
    fault_filter: Option<Vec<String>>,
    /// Generates the seed of each round.
    round_rng: StdRng,
    /// Generates the faults of the current round.
    rng: StdRng,
    /// The numbers of the current round and of its latest fault. Together they name that fault:
    /// `2.7`.
    fault_id: (u64, u64),
    /// Pending repairs, ordered by due time. The sequence number breaks ties.
    repairs: BTreeMap<(Instant, u64), Repair>,
    repair_sequence: u64,
    next_fault: Instant,
    next_maintenance: Instant,
    /// The target of the latest fault.
    target: NodeId,
    /// The longest time between two faults of this round, in milliseconds.
    pause_ms_max: u64,
}

impl Schedule {
    /// Creates the schedule of a run for `nodes`.
    pub fn new(run: &Run, nodes: &[NodeId]) -> Self {
        let mut round_rng = StdRng::seed_from_u64(!run.seed);
        Self {
            nodes: nodes.to_vec(),
            trace: Arc::clone(&run.trace),
            fault_filter: run.faults.clone(),
            rng: StdRng::from_rng(&mut round_rng),
            round_rng,
            fault_id: (0, 0),
            repairs: BTreeMap::new(),
            repair_sequence: 0,
            next_fault: Instant::now(),
            next_maintenance: Instant::now(),
            target: nodes[0],
            pause_ms_max: 0,
        }
    }

    /// Sets the nodes that future faults may target.
    pub fn set_nodes(&mut self, nodes: &[NodeId]) {
        self.nodes = nodes.to_vec();
        if !nodes.contains(&self.target) {
            self.target = nodes[0];
        }
    }

    /// Starts a round with a randomly chosen fault rate. Returns a seed for the round's clients.
    pub fn begin_round(&mut self) -> u64 {
        self.rng = StdRng::from_rng(&mut self.round_rng);
        self.fault_id = (self.fault_id.0 + 1, 0);
        self.pause_ms_max = [1000, 3000, 6000, 15_000][self.rng.random_range(0..4)];
        self.target = *self.nodes.choose(&mut self.rng).unwrap();
        self.next_fault = Instant::now() + self.draw_delay();
        self.next_maintenance = Instant::now() + MAINTENANCE_INTERVAL;
        self.rng.random()
    }

    /// Waits for the next scheduled event. Returns `None` once the round is over.
    pub async fn next(&mut self, round_end: Instant) -> Option<ScheduledEvent> {
        while Instant::now() < round_end {
            let repair_due = self.repairs.keys().next().map_or(round_end, |(due, _)| *due);
            sleep_until(round_end.min(self.next_fault).min(self.next_maintenance).min(repair_due))
                .await;
            let now = Instant::now();
            if repair_due <= now {
                return self.next_repair().map(ScheduledEvent::Repair);
            }
            if self.next_maintenance <= now {
                self.next_maintenance = now + MAINTENANCE_INTERVAL;
                return Some(ScheduledEvent::Care);
            }
            if self.next_fault <= now
                && let Some(fault) = self.draw_fault()
            {
                return Some(ScheduledEvent::Fault(fault));
            }
        }
        None
    }

    /// Draws the delay until the next fault. One delay in four is very short.
    fn draw_delay(&mut self) -> Duration {
        let delay_ms_max = if self.rng.random_range(0..4) == 0 { 100 } else { self.pause_ms_max };
        Duration::from_millis(self.rng.random_range(0..delay_ms_max))
    }

    /// Draws the fault that is due. Returns `None` if the fault filter excludes it.
    fn draw_fault(&mut self) -> Option<ScheduledFault> {
        let delay = self.draw_delay();
        self.next_fault += delay;
        self.fault_id.1 += 1;
        if self.rng.random() {
            self.target = *self.nodes.choose(&mut self.rng).unwrap();
        }
        let fault = ScheduledFault { node: self.target, seed: self.rng.random() };
        self.fault_filter
            .as_ref()
            .is_none_or(|only| only.contains(&self.fault_name()))
            .then_some(fault)
    }

    fn fault_name(&self) -> String {
        format!("{}.{}", self.fault_id.0, self.fault_id.1)
    }

    /// Records the kind of the latest fault and the cluster states in which it was injected.
    pub fn record_fault(&self, kind: &str, states: &[&str]) {
        self.trace.record_fault(self.fault_name(), kind, self.target, states);
    }

    /// Schedules `repair` after a random delay from the range `delay_ms`, in milliseconds.
    pub fn schedule_repair(&mut self, delay_ms: Range<u64>, repair: Repair, rng: &mut StdRng) {
        let due = Instant::now() + Duration::from_millis(rng.random_range(delay_ms));
        self.repair_sequence += 1;
        self.repairs.insert((due, self.repair_sequence), repair);
    }

    /// Removes and returns all repairs, due or not. Node starts come last, after their disks are
    /// repaired.
    pub fn drain_repairs(&mut self) -> Vec<Repair> {
        let mut all: Vec<Repair> = std::iter::from_fn(|| self.next_repair()).collect();
        all.sort_by_key(|repair| matches!(repair, Repair::Start(_)));
        all
    }

    /// Removes and returns the earliest repair, due or not.
    fn next_repair(&mut self) -> Option<Repair> {
        let (_, repair) = self.repairs.pop_first()?;
        let (node, description) = match &repair {
            Repair::Start(node) => (*node, "starts"),
            Repair::Mend(RepairAction::Disk(node)) => (*node, "disk repaired"),
            Repair::Mend(RepairAction::Join(links) | RepairAction::Speed(links)) => {
                (links[0].0, "links repaired")
            }
        };
        self.trace.record_repair(&repair, node, description);
        Some(repair)
    }

    /// Returns whether any repair is pending.
    pub fn has_repairs(&self) -> bool {
        !self.repairs.is_empty()
    }
}
