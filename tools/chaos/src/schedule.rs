//! The seeded order of the faults.
//!
//! Faults come in shuffled rounds instead of independent draws, so that every kind occurs within
//! 45 seconds, whatever the seed.

use super::history::FaultKind;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::time::Duration;

/// The range of the pause before a step, in milliseconds.
const PAUSE_MS: Range<u64> = 500..1500;
const ROUND: [(FaultKind, Aim); 11] = [
    (FaultKind::LoseWriteResponse, Aim::Leader),
    (FaultKind::LoseWriteResponse, Aim::Leader),
    (FaultKind::LoseWriteRequest, Aim::Leader),
    (FaultKind::LoseReadResponse, Aim::Leader),
    (FaultKind::LoseCommitResponse, Aim::Coordinator),
    (FaultKind::Kill, Aim::Leader),
    (FaultKind::Kill, Aim::Connection),
    (FaultKind::Kill, Aim::Coordinator),
    (FaultKind::Pause, Aim::Leader),
    (FaultKind::Isolate, Aim::Leader),
    (FaultKind::KillProgram, Aim::Connection),
];

/// The role of the node that a fault hits. If the program uses no such node, it hits a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    /// The leader of a partition that the program uses.
    Leader,
    /// The coordinator of one of its groups or transactions.
    Coordinator,
    /// The node that it sends its HTTP requests to.
    Connection,
}

/// One fault of the schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) pause: Duration,
    pub(super) kind: FaultKind,
    pub(super) aim: Aim,
    /// Selects among the candidates for the aim, which are known only at run time.
    choice: u16,
}

impl Step {
    pub(super) fn choose<T>(&self, mut candidates: impl ExactSizeIterator<Item = T>) -> Option<T> {
        candidates.nth(usize::from(self.choice).checked_rem(candidates.len())?)
    }
}

/// Returns the endless schedule of a seed. `kinds` must not be empty.
pub(super) fn steps(seed: u64, kinds: &[FaultKind]) -> impl Iterator<Item = Step> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let rounds = std::iter::repeat_with(move || {
        let mut round = ROUND;
        round.shuffle(&mut random);
        round.map(|(kind, aim)| {
            let pause = Duration::from_millis(random.random_range(PAUSE_MS));
            Step { pause, kind, aim, choice: random.random() }
        })
    });
    rounds.flatten().filter(|step| kinds.contains(&step.kind))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;

    #[test]
    fn a_seed_fixes_a_schedule_whose_first_round_has_every_selected_kind() {
        let kinds = FaultKind::value_variants();
        let round = |seed| steps(seed, kinds).take(ROUND.len() - 1).collect::<Vec<_>>();
        for seed in 0..50 {
            assert_eq!(round(seed), round(seed));
            assert_ne!(round(seed), round(seed + 1));
            assert!(kinds.iter().all(|kind| round(seed).iter().any(|step| step.kind == *kind)));
            assert!(round(seed).iter().all(|step| step.kind != FaultKind::KillProgram));
        }
    }
}
