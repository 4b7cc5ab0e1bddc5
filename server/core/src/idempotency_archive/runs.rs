//! The replicated part of an archive: where its runs are in the log, and when they expire.
//!
//! Invariants:
//! - Runs have consecutive numbers, and expire in that order.
//! - Each run has an entry of its own.

use crate::invariants::{CheckResult, ensure};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// A change to an archive. Logs store the variant index, so new variants must be added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveCommand<K> {
    /// Adds a run, whose keys are stored in the log entry of this command.
    Add { expires_at_ms: i64, keys: Vec<K> },
    /// Stores a run again, so that its earlier entry can be purged.
    Move { number: u64, keys: Vec<K> },
    /// Removes the runs with lower numbers.
    Expire { below: u64 },
}

impl<K> ArchiveCommand<K> {
    pub(super) fn into_keys(self) -> Vec<K> {
        match self {
            Self::Add { keys, .. } | Self::Move { keys, .. } => keys,
            Self::Expire { .. } => Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    /// The log index of the entry that has the keys.
    entry: u64,
    expires_at_ms: i64,
}

/// The runs of an archive, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs {
    /// The number of the first run in `live`.
    first: u64,
    live: VecDeque<Run>,
}

impl Runs {
    /// Applies the command of the entry at log index `entry`.
    pub(super) fn apply<K>(&mut self, entry: u64, command: &ArchiveCommand<K>) {
        match *command {
            ArchiveCommand::Add { expires_at_ms, .. } => {
                // A lowered window must not expire a run before the earlier ones.
                let previous_ms = self.live.back().map_or(i64::MIN, |run| run.expires_at_ms);
                self.live.push_back(Run { entry, expires_at_ms: expires_at_ms.max(previous_ms) });
            }
            ArchiveCommand::Move { number, .. } => {
                if let Some(run) = self.position(number).and_then(|index| self.live.get_mut(index))
                {
                    run.entry = entry;
                }
            }
            ArchiveCommand::Expire { below } => {
                while self.first < below && self.live.pop_front().is_some() {
                    self.first += 1;
                }
            }
        }
    }

    pub(super) fn numbers(&self) -> Range<u64> {
        self.first..self.number_at(self.live.len())
    }

    /// Returns the number of the first run that has not expired.
    pub(super) fn first_unexpired(&self, now_ms: i64) -> u64 {
        self.number_at(self.live.partition_point(|run| run.expires_at_ms < now_ms))
    }

    /// Returns the log index of a run.
    pub(super) fn entry_of(&self, number: u64) -> Option<u64> {
        Some(self.live.get(self.position(number)?)?.entry)
    }

    /// Returns the lowest log index of any run.
    pub(super) fn first_entry(&self) -> Option<u64> {
        self.live.iter().map(|run| run.entry).min()
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        let expiries = self.live.iter().map(|run| run.expires_at_ms);
        ensure!(expiries.is_sorted(), "a run of keys expires before an earlier one");
        let entries: BTreeSet<u64> = self.live.iter().map(|run| run.entry).collect();
        ensure!(entries.len() == self.live.len(), "two runs of keys share an entry");
        Ok(())
    }

    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    fn number_at(&self, position: usize) -> u64 {
        self.first.saturating_add(u64::try_from(position).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::assert_detects;

    type Command = ArchiveCommand<u8>;

    fn add(expires_at_ms: i64) -> Command {
        Command::Add { expires_at_ms, keys: vec![7] }
    }

    /// Applies the commands at the log indexes 10, 11 and so on.
    fn after(commands: &[Command]) -> Runs {
        let mut runs = Runs::default();
        (10..).zip(commands).for_each(|(entry, command)| runs.apply(entry, command));
        runs.check_invariants().unwrap();
        runs
    }

    #[test]
    fn the_log_is_retained_from_the_first_live_run() {
        let moved = |number| Command::Move { number, keys: vec![7] };
        let expire = |below| Command::Expire { below };
        for (commands, numbers, first_entry) in [
            (vec![], 0..0, None),
            (vec![add(5), add(6)], 0..2, Some(10)),
            (vec![add(5), add(6), moved(0)], 0..2, Some(11)),
            (vec![add(5), add(6), expire(1)], 1..2, Some(11)),
            (vec![add(5), expire(1), moved(0)], 1..1, None),
            (vec![add(5), expire(9), add(6)], 1..2, Some(12)),
        ] {
            let runs = after(&commands);
            assert_eq!(
                (runs.numbers(), runs.first_entry()),
                (numbers, first_entry),
                "{commands:?}"
            );
        }
    }

    #[test]
    fn a_run_outlasts_its_own_time_and_the_earlier_runs() {
        let runs = after(&[add(5), add(9), add(7)]);
        for (now_ms, first) in [(5, 0), (6, 1), (8, 1), (9, 1), (10, 3)] {
            assert_eq!(runs.first_unexpired(now_ms), first, "{now_ms}");
        }
    }

    #[test]
    fn corrupt_runs_are_detected() {
        assert_detects(
            || after(&[add(5), add(6)]),
            Runs::check_invariants,
            &[
                ("before an earlier", |runs| runs.live.swap(0, 1)),
                ("share an entry", |runs| runs.live[0].entry = 11),
            ],
        );
    }

    #[test]
    fn the_stored_formats_do_not_change() {
        assert_eq!(storage::codec::encode(&add(5)), [1, 0, 10, 1, 7]);
        assert_eq!(storage::codec::encode(&after(&[add(5)])), [1, 0, 1, 10, 10]);
    }
}
