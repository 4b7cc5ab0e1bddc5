//! Decides whether a node is impaired, from its own delays and those of its peers.
//!
//! Giving up leadership helps only if another node is better off, so a node is impaired only while
//! at least half of its peers are. The exception is a disk that has done nothing for so long that
//! no load explains it. The thresholds for recovery are lower, so that the verdict does not flap.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The pause between two samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of samples for which the longest wait for the disk is remembered. They span more than
/// [`DISK_RECOVERED`], so a disk that completes one flush and stalls again stays impaired.
const DISK_SAMPLES: usize = 30;
/// A disk with shorter waits works normally.
pub(super) const DISK_SLOW: Duration = Duration::from_secs(1);
const DISK_RECOVERED: Duration = Duration::from_millis(2500);
pub(super) const DISK_STALLED: Duration = Duration::from_secs(5);
/// A disk that has waited this long is stalled regardless of the peers.
const DISK_HUNG: Duration = Duration::from_secs(30);
/// The period over which the delays of timers are added up.
const CPU_WINDOW: Duration = Duration::from_secs(10);
/// The most that one delay counts, so that a single long pause is not starvation.
const CPU_DELAY_MAX: Duration = Duration::from_secs(1);
const CPU_RECOVERED: Duration = Duration::from_secs(2);
const CPU_STARVED: Duration = Duration::from_secs(5);

/// Why a node should not lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Impairment {
    StalledDisk,
    Starved,
}

/// The recent delays of one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delays {
    /// For how long the disk has had work and completed none.
    pub(super) disk_now: Duration,
    /// The longest such time in the last [`DISK_SAMPLES`].
    pub disk: Duration,
    /// The part of [`CPU_WINDOW`] during which a timer was overdue.
    pub cpu: Duration,
}

/// The samples from which [`Delays`] are computed, newest first.
#[derive(Debug, Default)]
pub(super) struct DelayWindow {
    /// The current waits of the commit threads and of the probe.
    waits: [Duration; 2],
    disk: VecDeque<Duration>,
    cpu: VecDeque<Duration>,
}

impl DelayWindow {
    /// Adds a sample that was taken `late`. `is_stuck` has one flag for each user of the disk.
    pub(super) fn record(&mut self, late: Duration, is_stuck: [bool; 2]) -> Delays {
        for (wait, is_stuck) in self.waits.iter_mut().zip(is_stuck) {
            // Add the nominal interval without `late`, because the time for which the process did
            // not run is not the disk's fault.
            *wait = if is_stuck { *wait + SAMPLE_INTERVAL } else { Duration::ZERO };
        }
        let disk_now = self.waits.into_iter().max().unwrap_or_default();
        self.disk.push_front(disk_now);
        self.disk.truncate(DISK_SAMPLES);
        self.cpu.push_front(late.min(CPU_DELAY_MAX));
        let mut span = Duration::ZERO;
        self.cpu.retain(|late| {
            span += SAMPLE_INTERVAL + *late;
            span <= CPU_WINDOW
        });
        Delays {
            disk_now,
            disk: self.disk.iter().copied().max().unwrap_or_default(),
            cpu: self.cpu.iter().sum(),
        }
    }
}

/// Returns the impairment of a node, given its previous one and the peers that respond.
pub(super) fn assess(
    previous: Option<Impairment>,
    own: Delays,
    peers: &[Delays],
) -> Option<Impairment> {
    let is_common = |count: usize| count > 0 && 2 * count >= peers.len();
    let (is_slow, peer_disk_max) = match previous {
        Some(Impairment::StalledDisk) => (own.disk >= DISK_RECOVERED, DISK_RECOVERED),
        Some(Impairment::Starved) | None => (own.disk_now >= DISK_STALLED, DISK_SLOW),
    };
    let faster = peers.iter().filter(|peer| peer.disk < peer_disk_max).count();
    if own.disk >= DISK_HUNG || (is_slow && is_common(faster)) {
        return Some(Impairment::StalledDisk);
    }
    let (cpu_min, factor) = match previous {
        Some(Impairment::Starved) => (CPU_RECOVERED, 2),
        Some(Impairment::StalledDisk) | None => (CPU_STARVED, 4),
    };
    let faster = peers.iter().filter(|peer| peer.cpu <= own.cpu / factor).count();
    (own.cpu >= cpu_min && is_common(faster)).then_some(Impairment::Starved)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALLED: Option<Impairment> = Some(Impairment::StalledDisk);
    const STARVED: Option<Impairment> = Some(Impairment::Starved);

    fn disk(seconds: u64) -> Delays {
        let wait = Duration::from_secs(seconds);
        Delays { disk: wait, disk_now: wait, ..Delays::default() }
    }

    fn cpu(seconds: u64) -> Delays {
        Delays { cpu: Duration::from_secs(seconds), ..Delays::default() }
    }

    #[test]
    fn a_node_is_impaired_only_while_its_peers_are_better_off() {
        let ended = Delays { disk_now: Duration::ZERO, ..disk(9) };
        for (case, previous, own, peers, expected) in [
            ("a slow flush", None, disk(4), vec![disk(0); 2], None),
            ("one stalled disk", None, disk(5), vec![disk(0); 2], STALLED),
            ("two of three", None, disk(5), vec![disk(5), disk(0)], STALLED),
            ("four of five", None, disk(5), vec![disk(5), disk(5), disk(5), disk(0)], None),
            ("a shared disk", None, disk(20), vec![disk(1); 2], None),
            ("the last to leave a shared stall", None, ended, vec![disk(0); 2], None),
            ("a shared disk hangs", None, disk(30), vec![disk(30); 2], STALLED),
            ("a single node", None, disk(29), vec![], None),
            ("a single node hangs", None, disk(30), vec![], STALLED),
            ("a slightly better disk", STALLED, disk(3), vec![disk(2); 2], STALLED),
            ("a recovered disk", STALLED, disk(2), vec![disk(0); 2], None),
            ("the other disks follow", STALLED, disk(9), vec![disk(3); 2], None),
            ("a busy node", None, cpu(4), vec![cpu(0); 2], None),
            ("one starved node", None, cpu(5), vec![cpu(1); 2], STARVED),
            ("a loaded machine", None, cpu(7), vec![cpu(2); 2], None),
            ("a single starved node", None, cpu(9), vec![], None),
            ("slightly more CPU time", STARVED, cpu(2), vec![cpu(1); 2], STARVED),
            ("enough CPU time", STARVED, cpu(1), vec![cpu(0); 2], None),
            ("the other nodes follow", STARVED, cpu(7), vec![cpu(4); 2], None),
        ] {
            assert_eq!(assess(previous, own, &peers), expected, "{case}");
        }
    }

    /// Returns the changes of the verdict beside a healthy peer. Each phase has a number of
    /// samples, their delay in milliseconds, and whether the disk is stuck.
    fn changes(phases: &[(usize, u64, bool)]) -> Vec<Option<Impairment>> {
        let mut window = DelayWindow::default();
        let mut verdicts = vec![None];
        for (count, late_ms, is_stuck) in phases {
            for _ in 0..*count {
                let own = window.record(Duration::from_millis(*late_ms), [*is_stuck, false]);
                verdicts.push(assess(*verdicts.last().unwrap(), own, &[Delays::default()]));
            }
        }
        verdicts.dedup();
        verdicts.split_off(1)
    }

    #[test]
    fn the_verdict_changes_once_for_a_lasting_fault_and_never_for_a_brief_one() {
        let calm = (100, 0, false);
        for (case, phases, expected) in [
            ("one long pause", vec![(1, 600_000, true), calm], vec![]),
            ("pauses of 400 ms", vec![calm, (200, 330, false), calm], vec![STARVED, None]),
            ("bursts of pauses", [(20, 330, false), (40, 0, false)].repeat(9), vec![STARVED]),
            ("flushes of 900 ms", [(9, 0, true), (1, 0, false)].repeat(99), vec![]),
            ("flushes of 6 s", [(60, 0, true), (2, 0, false)].repeat(9), vec![STALLED]),
            ("one stall", vec![(600, 0, true), calm], vec![STALLED, None]),
        ] {
            assert_eq!(changes(&phases), expected, "{case}");
        }
    }
}
