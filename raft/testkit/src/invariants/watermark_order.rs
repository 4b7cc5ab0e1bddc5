//! `log start <= high watermark`, and neither goes back while a replica runs (its applied index is
//! Raft's `lastApplied`, figure 2: "increases monotonically").

use super::History;
use raft::Watermark;
use std::collections::BTreeMap;

/// Checks the order of all recorded watermarks.
pub fn check(history: &History) {
    let mut last: BTreeMap<u64, Watermark> = BTreeMap::new();
    for (group, node, run, current) in history.watermarks() {
        assert!(
            current.log_start <= current.high_watermark,
            "group {group} on node {node}: {current:?}"
        );
        if let Some(previous) = last.insert(run, current) {
            let is_monotonic = previous.log_start <= current.log_start
                && previous.high_watermark <= current.high_watermark
                && previous.applied <= current.applied
                && previous.term <= current.term;
            assert!(
                is_monotonic,
                "group {group} on node {node} went back: {previous:?} to {current:?}"
            );
        }
    }
}
