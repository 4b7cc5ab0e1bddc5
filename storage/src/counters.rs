//! The counters of the storage layer, which higher layers export as metrics.

use crate::Fault;
use crate::durations::{DurationCounts, Durations};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A snapshot of the storage counters. Fields described as current are gauges; the others
/// accumulate from when the store was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// The number of barriers requested from the engine.
    pub barriers: u64,
    /// The number of tasks that executed operations.
    pub group_commits: u64,
    /// The number of entries written.
    pub entries: u64,
    /// The number of payload bytes written.
    pub bytes: u64,
    /// The number of votes stored.
    pub votes: u64,
    /// The number of payload bytes read by scrubbing, only to verify them.
    pub scrubbed_bytes: u64,
    /// A histogram of the durations of barriers and state flushes.
    pub flushes: DurationCounts,
    /// The duration of the longest barrier or state flush, in nanoseconds.
    pub barrier_ns_max: u64,
    /// The current number of operations waiting for a commit task.
    pub queue_depth: u64,
    /// The current number of payload bytes of incomplete operations.
    pub queue_bytes: u64,
    /// The current number of payload bytes in the tail caches.
    pub cache_bytes: u64,
    /// The current number of open segment files.
    pub open_segments: u64,
    /// The number of disk errors of each kind, in the order of [`Fault::ALL`].
    pub faults: [u64; Fault::ALL.len()],
}

/// The atomic counters that commit tasks update.
#[derive(Default)]
pub(crate) struct Totals {
    barriers: AtomicU64,
    group_commits: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
    votes: AtomicU64,
    scrubbed_bytes: AtomicU64,
    flushes: Durations,
    barrier_ns_max: AtomicU64,
    faults: [AtomicU64; Fault::ALL.len()],
}

impl Totals {
    pub(crate) fn record_fault(&self, fault: Fault) {
        for (kind, count) in Fault::ALL.iter().zip(&self.faults) {
            if *kind == fault {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.faults.iter().any(|count| count.load(Ordering::Relaxed) > 0)
    }

    pub(crate) fn record_cycle(&self) {
        self.group_commits.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn record_write(&self, entries: u64, bytes: u64) {
        self.entries.fetch_add(entries, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn record_scrub(&self, bytes: u64) {
        self.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn record_barrier(&self, elapsed: Duration) {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        self.record_flush(elapsed);
    }

    pub(crate) fn record_votes(&self, votes: u64, elapsed: Duration) {
        self.votes.fetch_add(votes, Ordering::Relaxed);
        self.record_flush(elapsed);
    }

    fn record_flush(&self, elapsed: Duration) {
        let ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        self.flushes.record(elapsed);
        self.barrier_ns_max.fetch_max(ns, Ordering::Relaxed);
    }

    /// Returns a snapshot of the totals. The caller fills in the gauges.
    pub(crate) fn snapshot(&self) -> Counters {
        let load = |total: &AtomicU64| total.load(Ordering::Relaxed);
        Counters {
            barriers: load(&self.barriers),
            group_commits: load(&self.group_commits),
            entries: load(&self.entries),
            bytes: load(&self.bytes),
            votes: load(&self.votes),
            scrubbed_bytes: load(&self.scrubbed_bytes),
            flushes: self.flushes.read(),
            barrier_ns_max: load(&self.barrier_ns_max),
            faults: self.faults.each_ref().map(load),
            ..Counters::default()
        }
    }
}
