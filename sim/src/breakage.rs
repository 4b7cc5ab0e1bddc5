//! Network and disk faults and their repairs, independent of the software under test.

use crate::machine::{CYCLE_MS_MAX, Machine};
use crate::wires::Wires;
use raft::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::atomic::Ordering;

/// A network or disk fault that can be repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Breakage {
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
pub enum Mending {
    /// Reconnects these links.
    Join(Vec<(NodeId, NodeId)>),
    /// Restores the normal latency of these links.
    Speed(Vec<(NodeId, NodeId)>),
    /// Restores a node's disk to normal operation.
    Disk(NodeId),
}

/// Returns the outgoing and the incoming links between `node` and `others`.
pub fn links_of(node: NodeId, others: &[NodeId]) -> [Vec<(NodeId, NodeId)>; 2] {
    let sends = others.iter().map(|other| (node, *other)).collect();
    [sends, others.iter().map(|other| (*other, node)).collect()]
}

impl Breakage {
    /// Injects this fault into `machine` or its links to `others`. Returns the repair and the range, in milliseconds,
    /// from which to draw the delay before it.
    pub fn strike(
        self,
        machine: &Machine,
        others: &[NodeId],
        wires: &Wires,
        chance: &mut StdRng,
    ) -> (Mending, std::ops::Range<u64>) {
        let (cuts, harms) = (100..12_000, 500..10_000);
        let node = machine.id;
        let [sends, hears] = links_of(node, others);
        let both = || [sends.clone(), hears.clone()].concat();
        let links = match self {
            Self::Isolate => both(),
            Self::OneWay => sends,
            Self::PairCut => {
                let other = *others.choose(chance).unwrap();
                vec![(node, other), (other, node)]
            }
            Self::SlowLinks => {
                let delay = chance.random_range(20..600);
                for (from, to) in both() {
                    wires.slow(from, to, Some(delay));
                }
                return (Mending::Speed(both()), harms);
            }
            Self::SlowDisk => {
                machine.cycle_ms_max.store(chance.random_range(50..3000), Ordering::Relaxed);
                return (Mending::Disk(node), harms);
            }
            Self::FailedSync => {
                machine.disk.fail_syncs(chance.random_range(1..4));
                return (Mending::Disk(node), harms);
            }
            Self::FailedWrite => {
                machine.disk.shorten_next_write(chance.random_range(0..2000));
                return (Mending::Disk(node), harms);
            }
            Self::FailedRead => {
                machine.disk.fail_reads(chance.random_range(1..4));
                return (Mending::Disk(node), harms);
            }
            Self::FullDisk => {
                machine.disk.limit_space(Some(chance.random_range(0..200_000)));
                return (Mending::Disk(node), harms);
            }
        };
        for (from, to) in &links {
            wires.cut(*from, *to, true);
        }
        (Mending::Join(links), cuts)
    }
}

impl Mending {
    /// Performs the repair. `machine` looks up the machine of a node.
    pub fn carry_out<'a>(self, wires: &Wires, machine: impl FnOnce(NodeId) -> &'a Machine) {
        match self {
            Self::Join(links) => {
                for (from, to) in links {
                    wires.cut(from, to, false);
                }
            }
            Self::Speed(links) => {
                for (from, to) in links {
                    wires.slow(from, to, None);
                }
            }
            Self::Disk(node) => {
                let Machine { disk, cycle_ms_max, .. } = machine(node);
                cycle_ms_max.store(CYCLE_MS_MAX, Ordering::Relaxed);
                disk.fail_syncs(0);
                disk.fail_reads(0);
                disk.limit_space(None);
            }
        }
    }
}
