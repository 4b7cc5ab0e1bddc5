//! Tells the current file of a segment from those that a compaction has replaced.
//!
//! A replaced file has valid checksums, and may have a value whose tombstone has expired since. If
//! it returns, from a backup or from a disk that has lost the rename, it is damage like any other.
//!
//! A file that replaces another takes the next salt, so the salts of a segment's files count
//! upwards from a random start. The state store has the salt of the last compaction, and the salts
//! just below it are superseded. Any other salt passes, such as that of a file which an earlier
//! release has rewritten. Healing supersedes nothing, because an intact copy of the damaged file is
//! as good.

use crate::engine::SegmentId;
use crate::state::group_key;
use crate::{GroupId, State, Table, codec};
use std::io;

/// The number of salts below the stored one that are superseded. An unrelated salt is among them
/// with a probability of 2^-40.
const SUPERSEDED_MAX: u64 = 1 << 24;
const KEY_PREFIX: &[u8] = b"segment-versions/";

/// The oldest valid salt of each compacted segment. Without a state store, every file is current.
#[derive(Default)]
pub(crate) struct Versions(pub(crate) Option<State>);

/// Returns whether a file with `salt` precedes the one with the salt `oldest`.
pub(super) fn is_superseded(salt: u64, oldest: u64) -> bool {
    (1..=SUPERSEDED_MAX).contains(&oldest.wrapping_sub(salt))
}

impl Versions {
    /// Returns the salt of the segment's last compaction, if it has had one.
    pub(super) fn oldest(&self, segment: SegmentId) -> io::Result<Option<u64>> {
        let Some(state) = &self.0 else { return Ok(None) };
        let row = state.get(Table::Node, &key(segment.group, segment.first.get()))?;
        row.map(|row| codec::decode(&row)).transpose()
    }

    /// Supersedes the files before the one with `salt`, which must be durable. The state store
    /// keeps the order of writes, so this row is durable before the progress of the compaction is.
    pub(super) fn supersede_before(&self, segment: SegmentId, salt: u64) -> io::Result<()> {
        let Some(state) = &self.0 else { return Ok(()) };
        state.put(Table::Node, &key(segment.group, segment.first.get()), &codec::encode(&salt))
    }

    pub(super) fn remove(&self, segment: SegmentId) -> io::Result<()> {
        let first = segment.first.get();
        self.remove_keys(&key(segment.group, first), &key(segment.group, first + 1))
    }

    pub(super) fn remove_group(&self, group: GroupId) -> io::Result<()> {
        self.remove_keys(&key(group, 0), &key(group, u64::MAX))
    }

    fn remove_keys(&self, start: &[u8], end: &[u8]) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), |state| state.delete_range(Table::Node, start..end))
    }
}

fn key(group: GroupId, first: u64) -> Vec<u8> {
    [KEY_PREFIX, &group_key(group), &first.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_salts_just_below_the_oldest_valid_one_are_superseded() {
        for (salt, oldest, expected) in [
            (9, 10, true),
            (10, 10, false),
            (11, 10, false),
            (u64::MAX, 0, true),
            (0, SUPERSEDED_MAX, true),
            (0, SUPERSEDED_MAX + 1, false),
        ] {
            assert_eq!(is_superseded(salt, oldest), expected, "{salt} against {oldest}");
        }
    }
}
