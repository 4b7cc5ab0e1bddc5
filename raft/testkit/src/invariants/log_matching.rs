//! Log Matching (Raft, figure 3 and §5.3): if two logs hold an entry with the same index and term,
//! they are identical up to it. Checked from the first index both have, up to what both have
//! applied.

use raft::{EntryKind, Group, Index};
use storage::{Log, StoredEntry};

/// Reads the entries from `first` through `last`, including payloads.
pub fn entries(log: &Log, first: Index, last: Index) -> Vec<StoredEntry> {
    let mut entries = Vec::new();
    let mut next = first;
    while next <= last {
        let chunk = log.entries(next..last.next(), 1 << 20).unwrap();
        next = chunk.last().expect("the log has no holes").header.position.index.next();
        entries.extend(chunk);
    }
    entries
}

/// Returns the part of a payload that the producer wrote. The log stamps the first bytes of a batch
/// later.
fn unstamped(entry: &StoredEntry) -> &[u8] {
    let stamp = if entry.header.kind == EntryKind::Data { STAMP_BYTES } else { 0 };
    &entry.payload[stamp..]
}

/// The size of the stamped prefix: base offset, length and leader epoch.
const STAMP_BYTES: usize = 16;

/// Returns the first index in a log.
pub fn first_index(log: &Log) -> Index {
    log.state().purged.map_or(Index::ZERO, |marker| marker.first_kept())
}

/// Checks that the replicas agree on the entries that they have applied.
pub fn check(replicas: &[Group]) {
    for pair in replicas.windows(2) {
        let from = first_index(pair[0].log()).max(first_index(pair[1].log()));
        let applied = [pair[0].watermark().applied, pair[1].watermark().applied];
        let (Some(one), Some(other)) = (applied[0], applied[1]) else { continue };
        let upto = one.min(other);
        let left = entries(pair[0].log(), from, upto);
        let right = entries(pair[1].log(), from, upto);
        for (left, right) in left.iter().zip(&right) {
            assert_eq!(left.header, right.header, "logs differ");
            assert_eq!(unstamped(left), unstamped(right), "logs differ at {:?}", left.header);
        }
        assert_eq!(left.len(), right.len());
    }
}
