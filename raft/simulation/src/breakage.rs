//! What happens to links and disks, whatever runs on them, and how it is mended.

use crate::machine::{CYCLE_MS_MAX, Machine};
use crate::wires::Wires;
use raft::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::atomic::Ordering;

/// Something that breaks and can be mended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Breakage {
    /// A node hears none of the others, and they do not hear it.
    Isolate,
    /// A node hears the others, but they do not hear it.
    OneWay,
    /// Two nodes do not hear each other, and both hear the rest.
    PairCut,
    /// What a node sends and gets takes long.
    SlowLinks,
    /// Commit cycles of a node take long.
    SlowDisk,
    /// A disk fails to sync.
    FailedSync,
    /// A disk writes a part and fails.
    FailedWrite,
    /// A disk fails to read.
    FailedRead,
    /// A disk is full for a while.
    FullDisk,
}

/// What ends a breakage.
#[derive(Debug, Clone)]
pub enum Mending {
    /// Links carry again.
    Join(Vec<(NodeId, NodeId)>),
    /// Links are as fast as they were.
    Speed(Vec<(NodeId, NodeId)>),
    /// The disk of a node is well.
    Disk(NodeId),
}

/// What a node sends to these, and what it gets from them.
pub fn links_of(node: NodeId, others: &[NodeId]) -> [Vec<(NodeId, NodeId)>; 2] {
    let sends = others.iter().map(|other| (node, *other)).collect();
    [sends, others.iter().map(|other| (*other, node)).collect()]
}

impl Breakage {
    /// Breaks a machine, or its links to these others. Returns what mends it, after how many milliseconds at least, and
    /// before how many.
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
    /// Mends it; `machine` gives that of a node.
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
