//! One replica's tier state: the replicated object list, and its local read and upload errors.

use super::remote::RemoteTier;
use super::state::{Tier, TierCommand};
use crate::invariants::enforce;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// The maximum number of unreadable ranges that a replica reports. The earliest ones are kept.
const UNREADABLE_MAX: usize = 20;

/// The number of checks that an object must fail, while its location responds, to be reported.
const REPORTED_FAILURES: u32 = 3;
/// The number of such checks after which nothing waits for the object any longer.
const LOST_FAILURES: u32 = 30;

/// Offsets whose last read has failed.
#[derive(Debug)]
struct Failure {
    end: u64,
    reason: String,
    /// The number of checks that have confirmed it.
    checks: u32,
}

/// The tier of one replica, shared between its state machine, its readers and its maintenance.
#[derive(Debug, Default)]
pub struct ReplicaTier {
    applied: Mutex<Arc<Tier>>,
    remote: OnceLock<Arc<RemoteTier>>,
    /// The ranges that could not be read, by their first offset.
    failures: Mutex<BTreeMap<u64, Failure>>,
    /// Why the last round of uploads has failed.
    pub upload_error: Mutex<Option<String>>,
}

impl ReplicaTier {
    /// Gives the replica its node's access to the bucket.
    pub fn connect(&self, remote: &Arc<RemoteTier>) {
        self.remote.get_or_init(|| Arc::clone(remote));
    }

    pub(crate) fn remote(&self) -> Option<&Arc<RemoteTier>> {
        self.remote.get()
    }

    /// Returns the state as of the last applied entry.
    pub fn snapshot(&self) -> Arc<Tier> {
        Arc::clone(&self.applied.lock())
    }

    /// Returns the offset below which replicas need not keep records, or `None` if the partition is
    /// not tiered.
    pub fn evicted(&self) -> Option<u64> {
        let tier = self.applied.lock();
        tier.is_active.then_some(tier.evicted)
    }

    /// Applies a command, and returns whether it had an effect.
    pub(crate) fn apply(&self, command: TierCommand) -> bool {
        let mut tier = self.applied.lock();
        let has_changed = Arc::make_mut(&mut tier).apply(command);
        enforce(|| tier.check_invariants());
        has_changed
    }

    pub(crate) fn restore(&self, tier: Tier) {
        enforce(|| tier.check_invariants());
        *self.applied.lock() = Arc::new(tier);
    }

    /// Records that offsets cannot be read, and returns whether that is news. Unless their object
    /// `is_lost`, the location may be at fault, so they are reported only after further checks.
    pub(crate) fn add_failure(&self, offsets: &Range<u64>, reason: &str, is_lost: bool) -> bool {
        let mut failures = self.failures.lock();
        let earlier = failures.get(&offsets.start).map_or(0, |it| it.checks);
        let checks = if is_lost { LOST_FAILURES } else { earlier };
        let failure = Failure { end: offsets.end, reason: reason.to_owned(), checks };
        failures.insert(offsets.start, failure);
        if failures.len() > UNREADABLE_MAX {
            // Drop the failure with the fewest checks, so that an outage does not displace the
            // objects that are known to be at fault.
            let weakest = failures
                .iter()
                .rev()
                .min_by_key(|(_, failure)| failure.checks)
                .map(|(start, _)| *start);
            failures.retain(|first, _| Some(*first) != weakest);
            return false;
        }
        earlier < checks
    }

    /// Records that an offset could not be read although the location responds. Returns the reason
    /// if the failure is reported from now on.
    pub fn confirm_failure(&self, offset: u64) -> Option<String> {
        let mut failures = self.failures.lock();
        let (_, failure) =
            failures.range_mut(..=offset).rfind(|(_, failure)| offset < failure.end)?;
        failure.checks = failure.checks.saturating_add(1);
        (failure.checks == REPORTED_FAILURES).then(|| failure.reason.clone())
    }

    /// Forgets the failure of the range that contains an offset.
    pub(crate) fn clear_failure(&self, offset: u64) {
        self.failures.lock().retain(|first, it| !(*first..it.end).contains(&offset));
    }

    /// Returns the ranges whose last read has failed, after dropping those that were forgotten.
    pub fn failed(&self) -> Vec<Range<u64>> {
        self.failures_from(0).into_iter().map(|(offsets, _)| offsets).collect()
    }

    /// Returns the ranges whose objects are at fault, each with the reason.
    pub(crate) fn unreadable(&self) -> Vec<(Range<u64>, String)> {
        self.failures_from(REPORTED_FAILURES)
    }

    /// Returns the ranges that no retry is expected to read.
    pub(crate) fn lost(&self) -> Vec<Range<u64>> {
        self.failures_from(LOST_FAILURES).into_iter().map(|(offsets, _)| offsets).collect()
    }

    fn failures_from(&self, checks_min: u32) -> Vec<(Range<u64>, String)> {
        let start = self.applied.lock().start;
        let mut failures = self.failures.lock();
        failures.retain(|_, it| it.end > start);
        let confirmed = failures.iter().filter(|(_, it)| it.checks >= checks_min);
        confirmed.map(|(first, it)| (start.max(*first)..it.end, it.reason.clone())).collect()
    }
}
