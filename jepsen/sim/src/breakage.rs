//! Network and disk faults and their repairs, independent of the software under test.

use crate::machine::{CYCLE_MS_MAX, Machine};
use crate::wires::SimNetwork;
use raft::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A network or disk fault that can be repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InfraFault {
    /// All links between a node and its peers are cut in both directions.
    Isolate,
    /// A node still receives from its peers, but its outgoing links are cut.
    OneWay,
    /// The link between two nodes is cut; both can still reach all other nodes.
    PairCut,
    /// All links to and from a node have high latency.
    SlowLinks,
    /// A node's commit cycles are slow.
    SlowDisk,
    /// A disk fails to sync.
    FailedSync,
    /// A disk write fails after writing part of the data.
    FailedWrite,
    /// A disk fails to read.
    FailedRead,
    /// A disk is temporarily full.
    FullDisk,
}

/// The repair that ends a fault.
#[derive(Debug, Clone)]
pub enum RepairAction {
    /// Reconnects these links.
    Join(Vec<(NodeId, NodeId)>),
    /// Restores the normal latency of these links.
    Speed(Vec<(NodeId, NodeId)>),
    /// Restores a node's disk to normal operation.
    Disk(NodeId),
}

/// Returns the outgoing and the incoming links between `node` and `others`.
pub fn links_of(node: NodeId, others: &[NodeId]) -> [Vec<(NodeId, NodeId)>; 2] {
    let outgoing = others.iter().map(|other| (node, *other)).collect();
    [outgoing, others.iter().map(|other| (*other, node)).collect()]
}

impl InfraFault {
    /// Injects this fault into `machine` or its links to `others`. Returns the repair and the
    /// range, in milliseconds, from which to draw the delay before it.
    pub fn inject(
        self,
        machine: &Machine,
        others: &[NodeId],
        network: &SimNetwork,
        rng: &mut StdRng,
    ) -> (RepairAction, std::ops::Range<u64>) {
        let cut_duration_ms = 100..12_000;
        let fault_duration_ms = 500..10_000;
        let node = machine.id;
        let [outgoing, incoming] = links_of(node, others);
        let both = || [outgoing.clone(), incoming.clone()].concat();
        let links = match self {
            Self::Isolate => both(),
            Self::OneWay => outgoing,
            Self::PairCut => {
                let other = *others.choose(rng).unwrap();
                vec![(node, other), (other, node)]
            }
            Self::SlowLinks => {
                let delay = rng.random_range(20..600);
                for (from, to) in both() {
                    network.set_delay(from, to, Some(delay));
                }
                return (RepairAction::Speed(both()), fault_duration_ms);
            }
            Self::SlowDisk => {
                machine.cycle_ms_max.store(rng.random_range(50..3000), Ordering::Relaxed);
                return (RepairAction::Disk(node), fault_duration_ms);
            }
            Self::FailedSync => {
                machine.disk.fail_syncs(rng.random_range(1..4));
                return (RepairAction::Disk(node), fault_duration_ms);
            }
            Self::FailedWrite => {
                machine.disk.shorten_next_write(rng.random_range(0..2000));
                return (RepairAction::Disk(node), fault_duration_ms);
            }
            Self::FailedRead => {
                machine.disk.fail_reads(rng.random_range(1..4));
                return (RepairAction::Disk(node), fault_duration_ms);
            }
            Self::FullDisk => {
                machine.disk.limit_space(Some(rng.random_range(0..200_000)));
                return (RepairAction::Disk(node), fault_duration_ms);
            }
        };
        for (from, to) in &links {
            network.cut(*from, *to, true);
        }
        (RepairAction::Join(links), cut_duration_ms)
    }
}

impl RepairAction {
    /// Performs the repair. `machine` looks up the machine of a node.
    pub fn apply<'a>(self, network: &SimNetwork, machine: impl FnOnce(NodeId) -> &'a Machine) {
        match self {
            Self::Join(links) => {
                for (from, to) in links {
                    network.cut(from, to, false);
                }
            }
            Self::Speed(links) => {
                for (from, to) in links {
                    network.set_delay(from, to, None);
                    network.set_propagation(from, to, None);
                }
            }
            Self::Disk(node) => {
                let machine @ Machine { disk, cycle_ms_max, .. } = machine(node);
                machine.stall_disk(Duration::ZERO);
                cycle_ms_max.store(CYCLE_MS_MAX, Ordering::Relaxed);
                disk.fail_syncs(0);
                disk.fail_reads(0);
                disk.limit_space(None);
            }
        }
    }
}
