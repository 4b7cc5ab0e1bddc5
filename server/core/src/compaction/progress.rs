//! How far one replica has compacted its files. It is stored beside the log, so that a restart
//! repeats at most one round of a pass.
//!
//! Invariant: the stored progress is never ahead of the files, because a segment's replacement is
//! durable before its step returns.

use super::Goal;
use raft::Offset;
use serde::{Deserialize, Serialize};
use std::io;
use storage::{Log, codec};

/// The progress of a replica. This is also its stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The incarnation of the replica. An earlier release that replaces the replica keeps the row.
    incarnation: u32,
    /// The goal of the last complete pass.
    pub reached: Goal,
    /// The size of the batches that have records below that goal.
    pub live_bytes: u64,
    /// The offset below which each key has at most one record. An unfinished pass takes it beyond
    /// `reached`.
    pub clean: Offset,
}

impl Progress {
    /// Reads the progress of a replica. Without a valid row, compaction starts at the beginning.
    pub fn load(log: &Log, incarnation: u32) -> io::Result<Self> {
        let stored = log.compaction_progress()?.and_then(|row| codec::decode::<Self>(&row).ok());
        let own = stored.filter(|stored| stored.incarnation == incarnation);
        Ok(own.unwrap_or(Self { incarnation, ..Self::default() }))
    }

    /// Makes the progress durable. It blocks on the disk.
    pub fn store(&self, log: &Log) -> io::Result<()> {
        log.put_compaction_progress(&codec::encode(self))
    }

    /// Returns whether a pass towards `goal` is due. After a restart, the files can be ahead of the
    /// decisions that the replica has applied again.
    pub fn is_behind(&self, goal: Goal) -> bool {
        self.reached != goal
            && self.clean <= goal.upto
            && self.reached.tombstones_below <= goal.tombstones_below
    }

    /// Returns the progress after a round that has ended at `clean`.
    pub fn after_round(self, clean: Offset) -> Self {
        Self { clean, ..self }
    }

    /// Returns the progress after a complete pass.
    pub fn after_pass(self, reached: Goal, live_bytes: u64) -> Self {
        Self { reached, live_bytes, clean: reached.upto, ..self }
    }
}
