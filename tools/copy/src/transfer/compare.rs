//! Compares the records of a copy with those of its source. Either side may have lost records to
//! compaction or retention.

use super::batch::RecordWithOffset;
use super::log::{Cursor, Log};
use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use protocol::batch::Record;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::sync::Semaphore;

/// The number of offsets at the end of a copy that are compared first. While no common record is
/// found, the window moves back and grows by this factor.
const WINDOW: u64 = 16;
/// The memory limit for keys in a search for deleted keys. A search that exceeds it is split into
/// several passes.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// The estimated memory overhead of one key in a map.
const KEY_OVERHEAD_BYTES: usize = 96;
/// The maximum number of hash buckets that the keys are split into, with one pass per bucket.
const PASSES_MAX: u32 = 256;

/// Allows one search at a time, so that [`KEYS_BYTES_MAX`] applies to the whole process.
static SEARCH_PERMITS: Semaphore = Semaphore::const_new(1);

/// The result of comparing the last records that two logs have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogTailComparison {
    /// The logs have different records at this offset.
    Differs(u64),
    /// The source has the last record of the copy.
    LastMatches,
    /// The source has an earlier record of the copy, and has removed the later ones.
    EarlierMatches,
    /// No offset has a record in both logs.
    NothingInCommon,
}

/// Compares the last records in `overlap` that both logs have.
pub(crate) async fn last_records(
    source: &impl Log,
    copy: &impl Log,
    overlap: Range<u64>,
) -> Result<LogTailComparison, Error> {
    let mut end = overlap.end;
    let mut width = WINDOW;
    let mut last = None;
    while end > overlap.start {
        let window = end.saturating_sub(width).max(overlap.start)..end;
        let mut source_cursor = Cursor::new(source, window.clone());
        let mut copy_cursor = Cursor::new(copy, window.clone());
        let mut matched = None;
        while let Some((offset, record)) = copy_cursor.next().await? {
            last = last.max(Some(offset));
            match source_cursor.seek(offset).await? {
                Some((_, original)) if *original != record => {
                    return Ok(LogTailComparison::Differs(offset));
                }
                Some(_) => matched = Some(offset),
                None => {}
            }
        }
        if matched.is_some() {
            return Ok(if matched == last {
                LogTailComparison::LastMatches
            } else {
                LogTailComparison::EarlierMatches
            });
        }
        end = window.start;
        width = width.saturating_mul(WINDOW);
    }
    Ok(LogTailComparison::NothingInCommon)
}

/// Returns the offset of the first record in a range of a log.
pub(super) async fn first_offset(log: &impl Log, range: Range<u64>) -> Result<Option<u64>, Error> {
    Ok(Cursor::new(log, range).next().await?.map(|(offset, _)| offset))
}

/// The deletion policy for a key whose tombstone the source still has, beyond the end of the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UncopiedTombstones {
    /// The key is left out, because the source reports when it removes further tombstones.
    Trust,
    /// The key is returned, because its tombstone may be gone by the time that the copy reaches it.
    Remember,
}

/// Returns a tombstone for each key that has a value in the `copied` range of the copy, but no
/// longer has a record in the source.
///
/// The source has deleted these keys and has since removed their tombstones too. Each result has
/// the offset from which the copy needs it: that of a remembered tombstone, or else 0.
pub(super) async fn missed_tombstones(
    source: &impl Log,
    copy: &impl Log,
    copied: Range<u64>,
    uncopied: UncopiedTombstones,
) -> Result<Vec<RecordWithOffset>, Error> {
    let _permit = SEARCH_PERMITS.acquire().await;
    let mut tombstones = Vec::new();
    let mut bytes = 0;
    // Each pass covers one hash bucket: the keys whose CRC modulo `modulus` equals `remainder`.
    let mut buckets = vec![(0, 1)];
    while let Some((remainder, modulus)) = buckets.pop() {
        let is_in_bucket = |key: &[u8]| crc32c::crc32c(key) % modulus == remainder;
        match deleted_keys(source, copy, copied.clone(), uncopied, is_in_bucket).await? {
            Some(keys) if bytes + keys.bytes <= KEYS_BYTES_MAX => {
                bytes += keys.bytes;
                tombstones.extend(keys.deletions.into_iter().map(
                    |(key, Deletion { timestamp, offset })| {
                        (offset, Record { timestamp, key: Some(key), ..Record::default() })
                    },
                ));
            }
            None if modulus < PASSES_MAX => {
                buckets.extend([(remainder, 2 * modulus), (remainder + modulus, 2 * modulus)]);
            }
            Some(_) | None => {
                let message = format!(
                    "{} has missed too many tombstones: the deleted keys exceed the limit of {} MiB",
                    copy.name(),
                    KEYS_BYTES_MAX >> 20
                );
                return Err(Error::new(ErrorKind::Conflict, message)
                    .hint("delete the topic in the target cluster, so that it is copied again"));
            }
        }
    }
    Ok(tombstones)
}

/// The tombstone that a key needs.
struct Deletion {
    /// The timestamp of the key's last value.
    timestamp: i64,
    /// The offset of the source's tombstone, or 0 if that is gone.
    offset: u64,
}

/// The keys that may be deleted.
#[derive(Default)]
struct DeletedKeys {
    deletions: BTreeMap<Bytes, Deletion>,
    bytes: usize,
}

impl DeletedKeys {
    fn insert(&mut self, key: &[u8], timestamp: i64) {
        // The key is copied because a slice would keep its whole batch in memory.
        if self
            .deletions
            .insert(Bytes::copy_from_slice(key), Deletion { timestamp, offset: 0 })
            .is_none()
        {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if self.deletions.remove(key).is_some() {
            self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
        }
    }
}

/// Returns the deleted keys in one hash bucket, or `None` if the search needs more than
/// [`KEYS_BYTES_MAX`].
async fn deleted_keys(
    source: &impl Log,
    copy: &impl Log,
    copied: Range<u64>,
    uncopied: UncopiedTombstones,
    is_in_bucket: impl Fn(&[u8]) -> bool,
) -> Result<Option<DeletedKeys>, Error> {
    let mut keys = DeletedKeys::default();
    let mut source_cursor = Cursor::new(source, copied.clone());
    let mut copy_cursor = Cursor::new(copy, copied.clone());
    while let Some((offset, record)) = copy_cursor.next().await? {
        let Some(key) = record.key.filter(|key| is_in_bucket(key)) else { continue };
        if record.value.is_none() || source_cursor.seek(offset).await?.is_some() {
            keys.remove(&key);
        } else {
            keys.insert(&key, record.timestamp);
        }
        if keys.bytes > KEYS_BYTES_MAX {
            return Ok(None);
        }
    }
    // The remaining keys were either overwritten or deleted, so discard those that have a later
    // record in the source. A concurrent compaction may have removed a value in favor of a record
    // that was appended after the search started, so keep reading until the latest compaction point
    // is passed.
    let mut unread = copied.end..source.history().await?.last_stable_offset;
    while !keys.deletions.is_empty() && !unread.is_empty() {
        let mut later = Cursor::new(source, unread.clone());
        while let Some((offset, record)) = later.next().await? {
            let Some(key) = record.key else { continue };
            if record.value.is_some() || uncopied == UncopiedTombstones::Trust {
                keys.remove(&key);
            } else if let Some(deletion) = keys.deletions.get_mut(&key) {
                deletion.offset = offset;
            }
        }
        let history = source.history().await?;
        let compacted = history.compaction_decided.compacted_below;
        let is_known = compacted <= history.ends.high_watermark;
        unread = unread.end..if is_known { compacted } else { 0 };
    }
    Ok(Some(keys))
}

#[cfg(test)]
mod tests {
    use super::super::log::tests::TextLog;
    use super::*;

    #[tokio::test]
    async fn a_tombstone_beyond_the_copy_is_remembered_on_request() {
        let source = TextLog("- - - kept=1 - changed=2 ahead");
        let copy = TextLog("gone=1 changed=1 ahead=1 kept=1");
        for (uncopied, expected) in [
            (UncopiedTombstones::Trust, &[(0, "gone")][..]),
            (UncopiedTombstones::Remember, &[(6, "ahead"), (0, "gone")]),
        ] {
            let found = missed_tombstones(&source, &copy, 0..4, uncopied).await.unwrap();
            let found = found.into_iter().map(|(offset, record)| (offset, record.key.unwrap()));
            assert!(found.eq(expected.iter().map(|(offset, key)| (*offset, Bytes::from(*key)))));
        }
    }
}
