//! The fault schedule, which is derived entirely from the seed before the run starts.
//!
//! Each fault picks its targets when it starts, using its own seed, because the leaders at that
//! time are not known in advance.

use std::io;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde::{Deserialize, Serialize};

use super::Profile;
use crate::fault::Kind;
use crate::workload::seeded_rng;

/// The random number stream of the schedule, derived from the run's seed.
const RNG_STREAM: u64 = 1_000_000;
/// The mean time between faults over all classes. It is divided by the number of nodes that may be
/// faulty at once.
const GAP_MEAN: Duration = Duration::from_secs(6);
/// The range of fault durations.
const HOLD_MS: std::ops::Range<u64> = 500..5000;
/// The range of fault durations in soak tests, which inject thousands of faults back to back.
const SHORT_HOLD_MS: std::ops::Range<u64> = 50..1500;
/// The fault-free period at the start and at the end of a run.
const MARGIN: Duration = Duration::from_secs(3);

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The start time, in milliseconds since the load began.
    pub at_ms: u64,
    /// The kind of fault.
    #[serde(with = "by_name")]
    pub kind: Kind,
    /// The duration in milliseconds, for faults that have one.
    pub hold_ms: u64,
    /// The seed for the fault's random choices.
    pub seed: u64,
}

/// All scheduled faults of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The faults, ordered by start time.
    pub strikes: Vec<PlannedFault>,
    /// Whether each fault waits for the previous one to end.
    pub one_by_one: bool,
}

impl Schedule {
    /// Schedules the profile's supported faults in random order, one at a time, spread over `time`.
    pub fn for_profile(profile: Profile, seed: u64, time: Duration, supported: &[Kind]) -> Self {
        let mut rng = seeded_rng(seed, RNG_STREAM);
        let mut kinds: Vec<Kind> = profile
            .required_faults()
            .iter()
            .copied()
            .filter(|kind| supported.contains(kind))
            .collect();
        kinds.shuffle(&mut rng);
        let gap = time.saturating_sub(MARGIN) / u32::try_from(kinds.len().max(1)).unwrap_or(1);
        let faults = (0..).zip(kinds).map(|(index, kind)| {
            let at = MARGIN + gap * index;
            PlannedFault::random(at, kind, &mut rng)
        });
        Self { strikes: faults.collect(), one_by_one: true }
    }

    /// Schedules random faults. Each class recurs at exponentially distributed intervals, and
    /// faults may overlap.
    pub fn random(seed: u64, time: Duration, kinds: &[Kind], minority: u32) -> Self {
        let mut rng = seeded_rng(seed, RNG_STREAM);
        let mut classes: Vec<&str> = kinds.iter().map(|kind| kind.class()).collect();
        classes.sort_unstable();
        classes.dedup();
        let mut faults = Vec::new();
        let mean = GAP_MEAN * u32::try_from(classes.len()).unwrap_or(1) / minority.max(1);
        for class in classes {
            let in_class: Vec<Kind> =
                kinds.iter().copied().filter(|kind| kind.class() == class).collect();
            let mut at = MARGIN + exponential(mean / 2, &mut rng);
            while at + MARGIN < time {
                if let Some(kind) = in_class.choose(&mut rng) {
                    faults.push(PlannedFault::random(at, *kind, &mut rng));
                }
                at += exponential(mean, &mut rng);
            }
        }
        faults.sort_by_key(|fault| fault.at_ms);
        Self { strikes: faults, one_by_one: false }
    }

    /// Schedules `kinds` in the given order, each starting as soon as the previous one ends.
    pub fn back_to_back(kinds: &[Kind], rng: &mut ChaCha8Rng) -> Self {
        let plan = |kind: &Kind| PlannedFault {
            hold_ms: rng.random_range(SHORT_HOLD_MS),
            ..PlannedFault::random(MARGIN, *kind, rng)
        };
        Self { strikes: kinds.iter().map(plan).collect(), one_by_one: true }
    }

    /// Returns the distinct kinds of fault in the schedule.
    pub fn kinds(&self) -> Vec<Kind> {
        let mut kinds: Vec<Kind> = self.strikes.iter().map(|fault| fault.kind).collect();
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }

    /// Reads a schedule from a JSON file.
    pub fn read(path: &Path) -> io::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        serde_json::from_str(&text)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    }

    /// Writes the schedule to a JSON file, so that it can be replayed.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        std::fs::write(path, serde_json::to_string_pretty(self)? + "\n")
    }
}

impl PlannedFault {
    /// Schedules a fault of `kind` at time `at`, with a random duration and seed.
    pub(super) fn random(at: Duration, kind: Kind, rng: &mut ChaCha8Rng) -> Self {
        let hold_ms = rng.random_range(HOLD_MS);
        let at_ms = u64::try_from(at.as_millis()).unwrap_or(u64::MAX);
        Self { at_ms, kind, hold_ms, seed: rng.random() }
    }
}

fn exponential(mean: Duration, rng: &mut ChaCha8Rng) -> Duration {
    let uniform: f64 = rng.random_range(f64::EPSILON..1.0);
    mean.mul_f64(-uniform.ln())
}

mod by_name {
    use super::{FromStr, Kind};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(super) fn serialize<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(kind.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Kind, D::Error> {
        Kind::from_str(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_mins(2);

    #[test]
    fn schedule_is_determined_by_the_seed_and_differs_between_seeds() {
        let schedule = |seed| Schedule::random(seed, TIME, Kind::ALL, 1);
        assert_eq!(schedule(1), schedule(1));
        assert_ne!(schedule(1), schedule(2));
        assert!(schedule(1).strikes.len() > 10);
        let last = schedule(1).strikes.last().unwrap().at_ms;
        assert!(last < 120_000, "{last}");
    }

    #[test]
    fn profile_schedule_contains_all_required_faults() {
        let schedule = Schedule::for_profile(Profile::Ci, 3, TIME, Kind::ALL);
        let kills = schedule.strikes.iter().filter(|fault| fault.kind == Kind::KillLeader);
        assert_eq!(kills.count(), 3);
        assert_eq!(schedule.strikes.len(), Profile::Ci.required_faults().len());
    }

    #[test]
    fn a_schedule_that_was_written_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("schedule.json");
        let schedule = Schedule::random(5, TIME, Kind::ALL, 1);
        schedule.write(&path).unwrap();
        assert_eq!(Schedule::read(&path).unwrap(), schedule);
    }
}
