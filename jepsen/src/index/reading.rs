//! Run-length encoding of the records that operations read.

use crate::history::Key;

/// A run of consecutive records that were read, or one record that conflicts with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The offsets `base..base + count`, each read with the first value observed at that offset.
    Run {
        /// The key of the partition.
        key: Key,
        /// The first offset.
        base: u64,
        /// The number of records, which is never 0.
        count: u32,
    },
    /// One offset that was read with a different value from the first one observed there.
    Odd {
        /// The key of the partition.
        key: Key,
        /// The offset at which the values differ.
        offset: u64,
        /// The value that was read.
        value: u64,
    },
}

impl Reading {
    /// Returns the key of the partition.
    pub fn key(&self) -> Key {
        match self {
            Reading::Run { key, .. } | Reading::Odd { key, .. } => *key,
        }
    }

    /// Returns the first offset.
    pub fn first(&self) -> u64 {
        match self {
            Reading::Run { base, .. } => *base,
            Reading::Odd { offset, .. } => *offset,
        }
    }

    /// Returns the last offset.
    pub fn last(&self) -> u64 {
        match self {
            Reading::Run { base, count, .. } => base + u64::from(*count) - 1,
            Reading::Odd { offset, .. } => *offset,
        }
    }
}

/// Appends one record, extending the last run in `readings[floor..]` if the record directly follows
/// it.
pub(super) fn push(
    readings: &mut Vec<Reading>,
    start: usize,
    key: Key,
    offset: u64,
    value: u64,
    matches_log: bool,
) {
    if !matches_log {
        readings.push(Reading::Odd { key, offset, value });
        return;
    }
    let last = readings.get_mut(start..).and_then(<[Reading]>::last_mut);
    if let Some(Reading::Run { key: run_key, base, count }) = last
        && *run_key == key
        && base.checked_add(u64::from(*count)) == Some(offset)
        && *count < u32::MAX
    {
        *count += 1;
        return;
    }
    readings.push(Reading::Run { key, base: offset, count: 1 });
}
