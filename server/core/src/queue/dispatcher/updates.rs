//! Collects the changes of a working copy into the commands that replicate them, and replaces a
//! whole progress.

use super::Dispatcher;
use crate::invariants::enforce;
use crate::queue::jobs::JobsUpdate;
use crate::queue::parked::ParkedUpdate;
use crate::queue::progress::{
    CopySource, ExtensionUpdate, Failed, Progress, QueueCommand, STATE_BYTES_MAX, Unfinished,
    Update, in_cursor,
};
use rangemap::RangeMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What has changed since the last update.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each part changes independently")]
pub(super) struct Changes {
    pub(super) unfinished: BTreeSet<u64>,
    pub(super) failed: RangeMap<u64, Option<Failed>>,
    pub(super) deaths: BTreeSet<u64>,
    pub(super) words: BTreeSet<u64>,
    pub(super) turns: BTreeSet<u64>,
    pub(super) parked: BTreeSet<u64>,
    pub(super) has_new_parked: bool,
    pub(super) has_advanced: bool,
    has_new_source: bool,
    has_new_jobs: bool,
}

impl Dispatcher {
    /// Makes the next update necessary, so that the replicas learn of a cursor that has not moved
    /// yet.
    pub fn announce(&mut self) {
        self.changes.has_advanced = true;
    }

    pub fn has_changes(&self) -> bool {
        let Changes { unfinished, failed, has_advanced, .. } = &self.changes;
        *has_advanced
            || !unfinished.is_empty()
            || !failed.is_empty()
            || self.has_extension_changes()
    }

    /// Returns the changes since the last call.
    pub fn take_update(&mut self, cursor: u64) -> QueueCommand {
        enforce(|| in_cursor(cursor, self.check_before_update()));
        let is_extended = self.has_extension_changes();
        let has_jobs = self.has_job_changes();
        let has_parked = self.has_parked_changes();
        let changes = std::mem::take(&mut self.changes);
        let update = Update {
            next: self.progress.next,
            unfinished: self.runs_of(changes.unfinished),
            failed: changes.failed.into_iter().collect(),
            totals: self.progress.totals,
        };
        if !is_extended {
            return QueueCommand::Update { cursor, update };
        }
        let stored = &self.progress.extension;
        let extension = ExtensionUpdate {
            schedule: self.schedule.take_update(),
            deaths: current_values(changes.deaths, &stored.deaths),
            copied_from: stored.copied_from.clone(),
        };
        if !has_jobs {
            return QueueCommand::ExtendedUpdate { cursor, update, extension };
        }
        let stored = &self.progress.jobs;
        let jobs = JobsUpdate {
            words: current_values(changes.words, &stored.marks.0),
            forgotten_below: stored.forgotten_below,
            turns: current_values(changes.turns, &stored.turns),
        };
        if !has_parked {
            return QueueCommand::JobUpdate { cursor, update, extension, jobs };
        }
        let stored = &self.progress.parked;
        let parked = ParkedUpdate {
            jobs: current_values(changes.parked, &stored.jobs),
            scheduled_below: stored.scheduled_below,
        };
        QueueCommand::ParkedUpdate { cursor, update, extension, jobs, parked }
    }

    /// Returns the whole progress.
    pub fn snapshot(&self) -> Progress {
        let mut progress = self.progress.clone();
        progress.extension.schedule = self.schedule.stored().clone();
        progress
    }

    /// Continues from another progress, and lets the next update carry the difference. Returns
    /// false, and changes nothing, if the partition has no room for it.
    pub fn replace(&mut self, progress: Progress) -> bool {
        let successor = Self {
            other_bytes: self.other_bytes,
            wall_ms: self.wall_ms,
            ..Self::new(progress, Arc::clone(&self.settings), self.now_ms)
        };
        // The source may have exceeded the limit of a partition by the shares of its queues.
        if successor.state_bytes() > self.state_bytes()
            && self.other_bytes + successor.state_bytes() > STATE_BYTES_MAX + STATE_BYTES_MAX / 4
        {
            return false;
        }
        let previous = std::mem::replace(self, successor);
        self.schedule.succeed(previous.schedule);
        let old = &previous.progress;
        let new = &self.progress;
        self.changes = Changes { has_advanced: true, has_new_source: true, ..previous.changes };
        self.changes.unfinished.extend(differences(&old.unfinished, &new.unfinished));
        self.changes.deaths.extend(differences(&old.extension.deaths, &new.extension.deaths));
        self.changes.words.extend(differences(&old.jobs.marks.0, &new.jobs.marks.0));
        self.changes.turns.extend(differences(&old.jobs.turns, &new.jobs.turns));
        self.changes.has_new_jobs |= old.jobs != new.jobs;
        self.changes.parked.extend(differences(&old.parked.jobs, &new.parked.jobs));
        self.changes.has_new_parked |= old.parked.scheduled_below != new.parked.scheduled_below;
        // The replicas may have dropped the cursor meanwhile, so a death must not reach them
        // without its dead record.
        if old.failed != new.failed || old.extension.deaths != new.extension.deaths {
            self.changes.failed.insert(0..u64::MAX, None);
            self.changes
                .failed
                .extend(new.failed.iter().map(|(run, state)| (run.clone(), Some(*state))));
        }
        true
    }

    /// Returns the source of which the progress is an unchanged copy.
    pub fn copied_from(&self) -> Option<&CopySource> {
        self.progress.extension.copied_from.as_ref()
    }

    /// Returns whether the users of this cluster have done anything that replacing the progress
    /// would undo.
    pub fn is_used(&self) -> bool {
        let Progress { totals, unfinished, jobs, .. } = &self.progress;
        let has_delivered = totals.acknowledged + totals.dead > 0
            || unfinished.values().any(|it| it.deliveries > 0);
        (has_delivered || !jobs.marks.0.is_empty()) && self.copied_from().is_none()
    }

    /// Records that the progress is no longer a mere copy.
    pub(super) fn leave_source(&mut self) {
        self.changes.has_new_source |= self.progress.extension.copied_from.take().is_some();
    }

    fn has_extension_changes(&self) -> bool {
        self.changes.has_new_source
            || !self.changes.deaths.is_empty()
            || self.schedule.has_changes()
            || self.has_job_changes()
    }

    fn has_job_changes(&self) -> bool {
        self.changes.has_new_jobs
            || !self.changes.words.is_empty()
            || !self.changes.turns.is_empty()
            || self.has_parked_changes()
    }

    fn has_parked_changes(&self) -> bool {
        self.changes.has_new_parked || !self.changes.parked.is_empty()
    }

    /// Groups consecutive records that are in the same state.
    fn runs_of(&self, offsets: BTreeSet<u64>) -> Vec<(u64, u8, Option<Unfinished>)> {
        let mut runs: Vec<(u64, u8, Option<Unfinished>)> = Vec::new();
        for offset in offsets {
            let state = self.progress.unfinished.get(&offset);
            match runs.last_mut() {
                Some((first, len, same))
                    if *len < u8::MAX
                        && *first + u64::from(*len) == offset
                        && same.as_ref() == state =>
                {
                    *len += 1;
                }
                _ => runs.push((offset, 1, state.cloned())),
            }
        }
        runs
    }
}

/// Returns each of `keys` with its value, if it has one.
fn current_values<T: Clone>(keys: BTreeSet<u64>, map: &BTreeMap<u64, T>) -> Vec<(u64, Option<T>)> {
    keys.into_iter().map(|key| (key, map.get(&key).cloned())).collect()
}

/// Returns the keys whose values differ.
fn differences<'a, T: PartialEq>(
    old: &'a BTreeMap<u64, T>,
    new: &'a BTreeMap<u64, T>,
) -> impl Iterator<Item = u64> {
    old.keys().chain(new.keys()).copied().filter(|key| old.get(key) != new.get(key))
}
