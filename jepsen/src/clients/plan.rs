//! The faults of a run with real clients.

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::fault::Kind;
use crate::run::schedule::PlannedFault;
use crate::run::{Profile, Schedule};
use crate::workload::seeded_rng;

/// The faults of the short run, with their durations in milliseconds. A pause of about 2.5 s
/// outlasts a leader's lease, and one of 7 s also outlasts the timeout of the coordinator's writes.
const SHORT_RUN_FAULTS: &[(Kind, u64)] = &[
    (Kind::PauseMajority, 2_600),
    (Kind::PauseMajority, 7_000),
    (Kind::StallLeader, 1_500),
    (Kind::IsolateLeader, 2_000),
    (Kind::SyncSlowMajority, 3_000),
    (Kind::DisksFull, 1_000),
    (Kind::RollingRestart, 0),
    (Kind::Move, 200),
];

/// The durations of the pauses in the long run, in milliseconds.
const PAUSES_MS: &[u64] = &[500, 1_000, 1_500, 2_200, 2_600, 4_000, 7_000, 10_000];
const PAUSE_FAULTS: &[Kind] = &[Kind::PauseMajority, Kind::PauseMajority, Kind::StallLeader];

/// The other faults of the long run, each of which comes once with each of [`OTHER_FAULTS_MS`].
const OTHER_FAULTS: &[Kind] = &[
    Kind::PauseFollower,
    Kind::IsolateLeader,
    Kind::Halves,
    Kind::OneWay,
    Kind::ClientCut,
    Kind::ResponseCut,
    Kind::SlowLink,
    Kind::SyncSlow,
    Kind::SyncSlowMajority,
    Kind::DiskFull,
    Kind::DisksFull,
    Kind::KillLeader,
    Kind::KillAll,
    Kind::RollingRestart,
    Kind::Move,
];
const OTHER_FAULTS_MS: &[u64] = &[1_000, 8_000];

/// Returns the faults of `profile` that are among `possible`, in an order that follows from `seed`.
pub fn schedule(profile: Profile, seed: u64, possible: &[Kind]) -> Schedule {
    let combinations = |kinds: &'static [Kind], durations: &'static [u64]| {
        kinds.iter().flat_map(move |kind| durations.iter().map(|ms| (*kind, *ms)))
    };
    let mut faults: Vec<(Kind, u64)> = match profile {
        Profile::Ci => SHORT_RUN_FAULTS.to_vec(),
        Profile::Nightly => combinations(PAUSE_FAULTS, PAUSES_MS)
            .chain(combinations(OTHER_FAULTS, OTHER_FAULTS_MS))
            .collect(),
    };
    faults.retain(|(kind, _)| possible.contains(kind));
    let mut rng = seeded_rng(seed, 0);
    faults.shuffle(&mut rng);
    let plan = |(kind, hold_ms)| PlannedFault { at_ms: 0, kind, hold_ms, seed: rng.random() };
    Schedule { strikes: faults.into_iter().map(plan).collect(), one_by_one: true }
}
