//! Plans the next run of a soak test.

use std::collections::BTreeMap;
use std::fmt;

use rand::seq::SliceRandom;
use serde::{Deserialize, Serialize};

use super::Progress;
use crate::fault::Kind;
use crate::run::Schedule;
use crate::workload::{Workload, seeded_rng};

/// The number of faults per run. They take a few minutes, so little work is lost if a run is
/// interrupted.
const FAULTS_PER_RUN: u64 = 60;
/// The random number stream for the order of the faults, derived from the run's seed.
const RNG_STREAM: u64 = 4_000_000;

/// The load level of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Intensity {
    /// A few clients at a low rate.
    Light,
    /// As much load as the cluster can handle.
    Heavy,
}

/// The plan for one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed for all random choices.
    pub seed: u64,
    /// The client workload.
    pub workload: Workload,
    /// The load level.
    pub intensity: Intensity,
    /// The storage engine.
    pub engine: &'static str,
    /// Whether the cluster is secured with TLS and authentication.
    pub is_closed: bool,
    /// The faults, which run one at a time.
    pub schedule: Schedule,
}

impl fmt::Display for Intensity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Light => "light",
            Self::Heavy => "heavy",
        })
    }
}

impl Intensity {
    /// Returns the number of clients, and the maximum number of operations that they start per
    /// second.
    pub const fn clients(self) -> (u32, u32) {
        match self {
            Self::Light => (6, 60),
            Self::Heavy => (32, 2_000),
        }
    }
}

impl Plan {
    /// Plans the run that follows `number` earlier runs, or returns `None` if all goals are met.
    ///
    /// The workload, engine, security mode and load level rotate with different periods, so that
    /// every combination occurs.
    pub fn next(number: usize, seed: u64, progress: &BTreeMap<Kind, Progress>) -> Option<Self> {
        let faults = apportion(progress)?;
        let workloads = [
            Workload::Log,
            Workload::Idempotent,
            Workload::Group,
            Workload::Compacted,
            Workload::Topics,
        ];
        let workload = workloads.get(number % workloads.len()).copied().unwrap_or_default();
        let intensity = if number.is_multiple_of(2) { Intensity::Heavy } else { Intensity::Light };
        let engine = (number / 2).is_multiple_of(3);
        let is_closed = number % 7 == 3;
        let mut rng = seeded_rng(seed, RNG_STREAM);
        let mut kinds: Vec<Kind> =
            faults.into_iter().flat_map(|(kind, count)| (0..count).map(move |_| kind)).collect();
        kinds.shuffle(&mut rng);
        let schedule = Schedule::back_to_back(&kinds, &mut rng);
        let engine = if engine { "sled" } else { "segment" };
        Some(Self { seed, workload, intensity, engine, is_closed, schedule })
    }
}

/// Divides a run's faults among the kinds in proportion to their remaining counts, with at least
/// one for each.
fn apportion(progress: &BTreeMap<Kind, Progress>) -> Option<BTreeMap<Kind, u64>> {
    let missing =
        || progress.iter().map(|(kind, it)| (*kind, it.missing())).filter(|(_, count)| *count > 0);
    let total: u64 = missing().map(|(_, count)| count).sum();
    let part =
        |(kind, count): (Kind, u64)| (kind, count.min((count * FAULTS_PER_RUN / total).max(1)));
    (total > 0).then(|| missing().map(part).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::Goals;
    use std::collections::BTreeSet;

    fn progress(done: &[(&str, u64)]) -> BTreeMap<Kind, Progress> {
        let done = done.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        "kill-leader=100,power-cut-all=10".parse::<Goals>().unwrap().progress(&done)
    }

    #[test]
    fn plan_schedules_the_faults_still_needed_to_reach_the_goals() {
        let plan = Plan::next(0, 1, &progress(&[])).unwrap();
        let count = |kind| plan.schedule.strikes.iter().filter(|it| it.kind == kind).count();
        assert_eq!((count(Kind::KillLeader), count(Kind::PowerAll)), (54, 5));
        assert_eq!(Plan::next(0, 1, &progress(&[])).unwrap(), plan, "the seed determines the plan");
        let near = Plan::next(9, 1, &progress(&[("kill-leader", 120), ("power-cut-all", 8)]));
        assert_eq!(near.unwrap().schedule.kinds(), [Kind::PowerAll]);
        let done = progress(&[("kill-leader", 100), ("power-cut-all", 10)]);
        assert_eq!(Plan::next(9, 1, &done), None);
    }

    #[test]
    fn every_workload_runs_with_every_engine_and_load() {
        let runs = (0..60).map(|number| Plan::next(number, 1, &progress(&[])).unwrap());
        let combinations: BTreeSet<_> =
            runs.map(|run| (run.workload.to_string(), run.intensity, run.engine)).collect();
        assert_eq!(combinations.len(), 5 * 2 * 2);
    }
}
