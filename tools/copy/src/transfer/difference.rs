//! Finds a difference between a log and its copy, while each cluster applies retention and
//! compaction on its own.
//!
//! Records at the same offset must be equal. A record that only one log has must be explained by
//! the other's cleanup: either retention has passed it, or the topic is compacted and its key has
//! the same last value in both logs.

use super::log::{Cursor, Log};
use crate::error::Error;
use jiff::Timestamp;
use protocol::batch::Record;
use serde::Serialize;
use server_core::metadata::Settings;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The maximum number of keys that one pass remembers. With more, it is split into two passes for
/// half of the keys each.
const KEYS_MAX: usize = 500_000;

const MISSING: &str = "the copy lacks this record";
const EXTRA: &str = "the copy has a record that the source lacks";

/// The offset of a difference, and its description.
type Found = (u64, &'static str);

/// The result for one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    pub(crate) equal_records: u64,
    pub(crate) difference: Option<Found>,
    pub(crate) excused: Excused,
}

/// The records that only one log has, for a reason that is not a difference.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Excused {
    /// The number of records that the copy's retention has removed.
    pub(crate) expired_in_copy: u64,
    /// The number of records that the source's retention has removed during the comparison.
    pub(crate) expired_in_source: u64,
    /// The number of records that compaction has removed from one log, and whose keys have the same
    /// last value in both.
    pub(crate) compacted: u64,
}

/// A log and its copy.
pub(crate) struct LogPair<'a, S, C> {
    pub(crate) source: &'a S,
    pub(crate) copy: &'a C,
    /// The offsets to compare.
    pub(crate) offsets: Range<u64>,
    pub(crate) source_settings: Settings,
    pub(crate) copy_settings: Settings,
}

/// The keys whose hash modulo `modulus` is `remainder`.
#[derive(Debug, Clone, Copy)]
struct KeyShare {
    remainder: u128,
    modulus: u128,
}

/// The result of reading both logs once.
#[derive(Default)]
struct Pass {
    comparison: Comparison,
    /// The hashes of the keys whose last record only one log has.
    suspects: BTreeSet<u128>,
}

/// The last record of a key in one log.
#[derive(Debug, Clone, Copy)]
struct LastRecord {
    offset: u64,
    has_value: bool,
}

impl<S: Log, C: Log> LogPair<'_, S, C> {
    pub(crate) async fn compare(&self) -> Result<Comparison, Error> {
        let mut shares = vec![KeyShare { remainder: 0, modulus: 1 }];
        let mut comparison = Comparison::default();
        while let Some(share) = shares.pop()
            && comparison.difference.is_none()
        {
            let pass = Box::pin(self.read_both(share)).await?;
            if pass.suspects.len() > KEYS_MAX {
                let remainders = [share.remainder, share.remainder + share.modulus];
                shares.extend(
                    remainders.map(|it| KeyShare { remainder: it, modulus: 2 * share.modulus }),
                );
                continue;
            }
            comparison = pass.comparison;
            if comparison.difference.is_none() && !pass.suspects.is_empty() {
                comparison.difference = Box::pin(self.compare_last_values(&pass.suspects)).await?;
            }
        }
        Ok(comparison)
    }

    /// Reads both logs up to the first difference, or until there are too many suspects.
    async fn read_both(&self, share: KeyShare) -> Result<Pass, Error> {
        // The registry's topic is compacted in Kafka, although not in Ottla.
        let is_compacted =
            self.source_settings.cleaning().is_some() || self.source_settings.is_compacted_only();
        let mut source = Cursor::new(self.source, self.offsets.clone());
        let mut copy = Cursor::new(self.copy, self.offsets.clone());
        let mut pass = Pass::default();
        while pass.comparison.difference.is_none() && pass.suspects.len() <= KEYS_MAX {
            let next = [source.peek_offset().await?, copy.peek_offset().await?];
            let Some(offset) = next.into_iter().flatten().min() else { break };
            let (lone, reason) = match (source.take_at(offset), copy.take_at(offset)) {
                (Some(original), Some(copied)) => {
                    pass.add_pair(offset, &original, &copied);
                    continue;
                }
                (Some(record), None) if offset < copy.log_start() && self.has_expired(&record) => {
                    pass.comparison.excused.expired_in_copy += 1;
                    continue;
                }
                (None, Some(_))
                    if offset < source.log_start() && !self.source_settings.is_compacted_only() =>
                {
                    pass.comparison.excused.expired_in_source += 1;
                    continue;
                }
                (Some(record), None) => (record, MISSING),
                (None, Some(record)) => (record, EXTRA),
                (None, None) => unreachable!("one of the cursors is at this offset"),
            };
            let key = key_hash(&lone).filter(|_| is_compacted);
            pass.comparison.excused.compacted += u64::from(key.is_some());
            match key {
                Some(key) if key % share.modulus == share.remainder => {
                    pass.suspects.insert(key);
                }
                Some(_) => {}
                None => pass.comparison.difference = Some((offset, reason)),
            }
        }
        Ok(pass)
    }

    /// Returns whether the retention of the copy can have removed a record.
    fn has_expired(&self, record: &Record) -> bool {
        let retention = self.copy_settings.retention();
        let age = Timestamp::now().as_millisecond().saturating_sub(record.timestamp);
        retention.bytes.is_some()
            || retention.ms.is_some_and(|ms| i128::from(age) >= i128::from(ms))
    }

    async fn compare_last_values(&self, suspects: &BTreeSet<u128>) -> Result<Option<Found>, Error> {
        let originals = last_records(self.source, self.offsets.start, suspects).await?;
        let mirrored = last_records(self.copy, self.offsets.start, suspects).await?;
        let differences = suspects.iter().filter_map(|key| {
            let last = [originals.get(key), mirrored.get(key)];
            // A record after the compared offsets lets compaction remove all earlier ones.
            if last.iter().flatten().any(|record| record.offset >= self.offsets.end) {
                return None;
            }
            match last.map(|last| last.filter(|it| it.has_value).map(|it| it.offset)) {
                [original, copied] if original == copied => None,
                [Some(offset), _] => {
                    Some((offset, "this is not the last value of its key in the copy"))
                }
                [None, copied] => Some((copied?, "the copy has a key that the source has deleted")),
            }
        });
        Ok(differences.min())
    }
}

impl Pass {
    fn add_pair(&mut self, offset: u64, original: &Record, copied: &Record) {
        let parts = [
            (original.key == copied.key, "the keys differ"),
            (original.value == copied.value, "the values differ"),
            (original.headers == copied.headers, "the headers differ"),
            (original.timestamp == copied.timestamp, "the timestamps differ"),
        ];
        if let Some((_, reason)) = parts.into_iter().find(|(is_equal, _)| !is_equal) {
            self.comparison.difference = Some((offset, reason));
            return;
        }
        self.comparison.equal_records += 1;
        if !self.suspects.is_empty()
            && let Some(key) = key_hash(original)
        {
            self.suspects.remove(&key);
        }
    }
}

/// Returns the last record of each of the `keys` that a log has from `start` on.
async fn last_records(
    log: &impl Log,
    start: u64,
    keys: &BTreeSet<u128>,
) -> Result<BTreeMap<u128, LastRecord>, Error> {
    let mut last = BTreeMap::new();
    let mut next = start;
    // Read twice, because compaction may replace a record with one that was appended during the
    // first pass. The second pass is too short for that to recur.
    for _ in 0..2 {
        let end = log.history().await?.last_stable_offset.max(next);
        let mut cursor = Cursor::new(log, next..end);
        while let Some((offset, record)) = cursor.next().await? {
            if let Some(key) = key_hash(&record).filter(|key| keys.contains(key)) {
                last.insert(key, LastRecord { offset, has_value: record.value.is_some() });
            }
        }
        next = end;
    }
    Ok(last)
}

fn key_hash(record: &Record) -> Option<u128> {
    Sha256::digest(record.key.as_ref()?).first_chunk().copied().map(u128::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::super::log::tests::TextLog;
    use super::*;

    async fn difference(policy: &str, source: &'static str, copy: &'static str) -> Option<u64> {
        let settings = Settings::of([("cleanup.policy".to_owned(), policy.to_owned())].into());
        let pair = LogPair {
            source: &TextLog(source),
            copy: &TextLog(copy),
            offsets: 0..3,
            source_settings: settings.clone(),
            copy_settings: settings,
        };
        pair.compare().await.unwrap().difference.map(|(offset, _)| offset)
    }

    #[tokio::test]
    async fn without_compaction_every_record_must_match() {
        for (copy, expected) in [
            ("a=1 - a=2", None),
            ("a=1 - a=3", Some(2)),
            ("- - a=2", Some(0)),
            ("a=1 b=1 a=2", Some(1)),
            ("a=1", Some(2)),
        ] {
            assert_eq!(difference("delete", "a=1 - a=2", copy).await, expected, "{copy}");
        }
    }

    #[tokio::test]
    async fn with_compaction_every_key_must_have_the_same_last_value() {
        for (left, right, is_equal) in [
            ("a=1 a=2 b=1", "- a=2 b=1", true),
            ("a=1 a b=1", "- - b=1", true),
            ("a=1 b=1 c=1", "- b=1 c=1 a=2", true),
            ("a=1 a=2 b=1", "a=1 - b=1", false),
            ("a=1 a b=1", "a=1 - b=1", false),
            ("a=1 - b=1", "- - b=1", false),
            ("a=1 a=2 b=1", "a=9 a=2 b=1", false),
        ] {
            for (source, copy) in [(left, right), (right, left)] {
                let found = difference("compact", source, copy).await;
                assert_eq!(found.is_none(), is_equal, "{source} against {copy}");
            }
        }
    }
}
