//! Makes room in a nearly full coordinator. It is the only reason for which offsets are removed by
//! default.

use super::Groups;
use crate::coordinator::apply_limits::{Capacity, STATE_BYTES_MAX};
use crate::coordinator::command::Command;

/// The share of each limit above which groups are evicted.
const FULL_PERCENT: usize = 90;

impl Groups {
    /// Returns the commands that bring the coordinator below [`FULL_PERCENT`] of its limits,
    /// longest idle group first. Only groups that have been idle since `idle_by_ms` are evicted.
    pub(in crate::coordinator) fn evictions(&self, idle_by_ms: i64) -> Vec<Command> {
        self.evictions_within(Capacity::LARGE, idle_by_ms)
    }

    fn evictions_within(&self, capacity: Capacity, idle_by_ms: i64) -> Vec<Command> {
        let excess = |used: usize, limit: usize| used.saturating_sub(limit * FULL_PERCENT / 100);
        let mut groups = excess(self.entries.len(), capacity.groups);
        let mut offsets = excess(self.offset_count(), capacity.offsets);
        let mut bytes = excess(self.encoded_bytes_max(), STATE_BYTES_MAX);
        if groups + offsets + bytes == 0 {
            return Vec::new();
        }
        let idle = self.entries.iter().filter_map(|(name, entry)| {
            Some((self.idle_since_ms(name).filter(|since| *since <= idle_by_ms)?, name, entry))
        });
        let mut idle: Vec<_> = idle.collect();
        idle.sort_by_key(|(since_ms, ..)| *since_ms);
        let mut commands = Vec::new();
        for (idle_since_ms, name, entry) in idle {
            if groups + offsets + bytes == 0 {
                break;
            }
            groups = groups.saturating_sub(1);
            offsets = offsets.saturating_sub(entry.offsets.len());
            bytes = bytes.saturating_sub(entry.bytes);
            commands.push(Command::Abandon { group: name.clone(), idle_since_ms });
        }
        commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::fixtures::{commit_at, join, spec};

    #[test]
    fn only_a_nearly_full_coordinator_evicts_and_takes_the_longest_idle_groups() {
        let mut groups = Groups::default();
        for (name, at_ms) in [("c", 10), ("a", 30), ("b", 20), ("running", 0)] {
            groups.apply(commit_at(name, "t", 1, at_ms)).unwrap();
        }
        groups.apply(join("running", spec("m", &["t"]))).unwrap();
        for (limits, idle_by_ms, expected) in [
            ((5, 5), 99, ""),
            ((4, 5), 99, "c"),
            ((5, 3), 99, "cb"),
            ((1, 1), 99, "cba"),
            ((1, 1), 20, "cb"),
        ] {
            let capacity = Capacity { groups: limits.0, offsets: limits.1 };
            let commands = groups.evictions_within(capacity, idle_by_ms);
            let names: String = commands.iter().map(|it| it.group().unwrap().as_str()).collect();
            assert_eq!(names, expected, "{limits:?}");
        }
    }
}
