//! Scenarios: fixed fault schedules of a kind that has broken other systems.

use super::UNATTENDED;
use super::schedule::{PlannedFault, Schedule};
use crate::fault::Kind;

/// A fixed fault schedule.
#[derive(Debug)]
pub struct Scenario {
    /// The scenario's name on the command line.
    pub name: &'static str,
    /// A one-sentence description.
    pub about: &'static str,
    /// The start time, kind and duration of each fault. Times are in milliseconds.
    faults: &'static [(u64, Kind, u64)],
}

/// All scenarios but [`UNATTENDED`], which needs a cluster of its own.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "rotated-quorum",
        about: "pause A; B and C acknowledge; cut C's power; resume A, pause B (NATS #7567)",
        faults: &[
            (3_000, Kind::RotatedQuorum, 3_000),
            (4_000, Kind::RotatedQuorum, 3_000),
            (5_000, Kind::RotatedQuorum, 3_000),
        ],
    },
    Scenario {
        name: "isolated-leader",
        about: "isolate a leader from its followers while clients write to it, then heal",
        faults: &[
            (3_000, Kind::IsolateLeader, 2_000),
            (4_000, Kind::IsolateLeader, 300),
            (5_000, Kind::ResponseCut, 2_000),
            (6_000, Kind::IsolateLeader, 5_000),
        ],
    },
    Scenario {
        name: "replaced-tail",
        about: "isolate a leader, heal, cut its power while its successor's records replace its own",
        faults: &[
            (3_000, Kind::PowerWhileReplaced, 500),
            (4_000, Kind::PowerWhileReplaced, 500),
            (5_000, Kind::PowerWhileReplaced, 500),
        ],
    },
    Scenario {
        name: "wiped-node",
        about: "a node restarts with an empty disk under its old id, and must be rejected",
        faults: &[(3_000, Kind::Wipe, 1_000)],
    },
    Scenario {
        name: "fsync-error",
        about: "a leader's fsync fails, then its power is cut",
        faults: &[(3_000, Kind::PowerAfterError, 2_000), (4_000, Kind::PowerAfterError, 200)],
    },
    Scenario {
        name: "rolling-restart",
        about: "every node shuts down gracefully and restarts, one at a time",
        faults: &[(3_000, Kind::RollingRestart, 0), (4_000, Kind::RollingRestart, 0)],
    },
];

impl Scenario {
    /// Looks up a scenario by name.
    pub fn named(name: &str) -> Result<&'static Self, String> {
        let found = SCENARIOS.iter().find(|scenario| scenario.name == name);
        found.ok_or_else(|| {
            let names: Vec<_> =
                SCENARIOS.iter().map(|scenario| scenario.name).chain([UNATTENDED]).collect();
            format!("unknown scenario {name:?}; expected one of {}", names.join(", "))
        })
    }

    /// Returns the scenario's schedule. The seed determines only the targets of the faults.
    pub fn schedule(&self, seed: u64) -> Schedule {
        let planned = (0..).zip(self.faults).map(|(index, (at_ms, kind, hold_ms))| PlannedFault {
            at_ms: *at_ms,
            kind: *kind,
            hold_ms: *hold_ms,
            seed: seed.wrapping_add(index),
        });
        Schedule { strikes: planned.collect(), one_by_one: true }
    }
}
