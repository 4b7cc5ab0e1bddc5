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

/// The tier of one replica, shared between its state machine, its readers and its maintenance.
#[derive(Debug, Default)]
pub struct ReplicaTier {
    applied: Mutex<Arc<Tier>>,
    remote: OnceLock<Arc<RemoteTier>>,
    /// The end of each range whose object is missing or damaged, and the reason, by its first
    /// offset.
    unreadable: Mutex<BTreeMap<u64, (u64, String)>>,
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

    /// Records that offsets cannot be read, and returns whether that is news.
    pub(crate) fn add_unreadable(&self, offsets: &Range<u64>, reason: &str) -> bool {
        let mut unreadable = self.unreadable.lock();
        let is_new = unreadable.insert(offsets.start, (offsets.end, reason.to_owned())).is_none();
        if unreadable.len() > UNREADABLE_MAX {
            unreadable.pop_last();
            return false;
        }
        is_new
    }

    /// Forgets the failure of the range that contains an offset.
    pub(crate) fn clear_unreadable(&self, offset: u64) {
        self.unreadable.lock().retain(|first, (end, _)| !(*first..*end).contains(&offset));
    }

    /// Returns the ranges that cannot be read, after dropping those that were trimmed.
    pub(crate) fn unreadable(&self, log_start: u64) -> Vec<(Range<u64>, String)> {
        let mut unreadable = self.unreadable.lock();
        unreadable.retain(|_, (end, _)| *end > log_start);
        let ranges = unreadable.iter();
        ranges.map(|(first, (end, reason))| (log_start.max(*first)..*end, reason.clone())).collect()
    }
}
