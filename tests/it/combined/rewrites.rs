//! Every way in which Ottla rewrites or relocates a log, and how often a consumer has met each.
//!
//! A read counts only if it shows the effect. A step that has changed nothing proves nothing.

use super::Feature;
use super::consumers::{Read, log_start};
use super::model::{At, Fate, Write};
use super::world::World;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rewrite {
    Compaction,
    /// The repacking of a compacted log, which takes batches out of their transactions.
    CompactedRepack,
    /// The repacking of another log that a queue reads, which removes only aborted transactions.
    QueueRepack,
    /// A trim by an operator. Retention uses the same command.
    Trim,
    Tiering,
    Discard,
    /// Replication to a follower that serves the read.
    Follower,
    Move,
    Restore,
    Mirror,
    Migration,
}

const REWRITES: [Rewrite; 11] = [
    Rewrite::Compaction,
    Rewrite::CompactedRepack,
    Rewrite::QueueRepack,
    Rewrite::Trim,
    Rewrite::Tiering,
    Rewrite::Discard,
    Rewrite::Follower,
    Rewrite::Move,
    Rewrite::Restore,
    Rewrite::Mirror,
    Rewrite::Migration,
];

/// The number of reads that have met each rewrite, in all seeds. Clones share the numbers.
#[derive(Clone, Default)]
pub struct Coverage(Arc<Mutex<BTreeMap<Rewrite, usize>>>);

impl Coverage {
    pub fn count(&self, rewrite: Rewrite, is_met: bool) {
        *self.0.lock().entry(rewrite).or_default() += usize::from(is_met);
    }

    /// Prints the numbers, and returns the rewrites that no read has met.
    pub fn report(&self) -> Vec<Rewrite> {
        let counts = self.0.lock();
        eprintln!("reads after each rewrite: {counts:?}");
        REWRITES.into_iter().filter(|it| counts.get(it).is_none_or(|reads| *reads == 0)).collect()
    }
}

/// Where a partition of the source begins, and where its local part does.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub start: u64,
    pub local_start: u64,
}

impl World {
    pub async fn bounds(&self, at: At) -> Bounds {
        let mut local_start = None;
        if self.has(Feature::Tiering) && !self.model.logs[&at].cleanup.is_compacted {
            let status = self.source.tier_status(at.0, at.1).await;
            local_start = status.and_then(|status| status["local_start_offset"].as_u64());
        }
        Bounds { start: log_start(&self.source, at).await, local_start: local_start.unwrap_or(0) }
    }

    /// Counts the rewrites that a read of the source shows by its `records` and its `absent`
    /// writes.
    pub fn count_rewrites(
        &self,
        read: &Read,
        before: Bounds,
        records: &[Value],
        absent: &[&Write],
    ) {
        let Some(first) = records.first() else { return };
        let first_offset = first["offset"].as_u64().unwrap();
        let node = first["node"].as_u64().unwrap();
        let log = &self.model.logs[&read.at];
        let lacks =
            |fate| absent.iter().any(|write| write.fate == fate && !log.is_discarded(write));
        let has_left_transaction = |record: &Value| {
            record["transactional"] == false && log.write_of(read.at, record).transaction.is_some()
        };
        for (rewrite, is_met) in [
            (Rewrite::Compaction, lacks(Fate::Committed)),
            (Rewrite::CompactedRepack, records.iter().any(has_left_transaction)),
            (Rewrite::QueueRepack, lacks(Fate::Aborted) && !log.cleanup.is_compacted),
            (Rewrite::Trim, log.trimmed > 0 && before.start == log.trimmed),
            (Rewrite::Tiering, first_offset < before.local_start),
            (Rewrite::Discard, absent.iter().any(|write| log.is_discarded(write))),
            (Rewrite::Follower, read.follower == Some(node)),
            (Rewrite::Move, log.moved_below.get(&node).is_some_and(|end| first_offset < *end)),
        ] {
            self.coverage.count(rewrite, is_met);
        }
    }
}
