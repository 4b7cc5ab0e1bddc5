//! The digest of a replica's committed records, by which replicas are compared.
//!
//! It is a sum of the hashes of single records, so it does not depend on batches, compression,
//! segments or packs, and the digests of adjacent ranges add up. It is never cached, because a
//! cache would hide a later loss. Brokers of different versions compare digests, so a change of the
//! hash needs a new call.

use super::isolation::{ReadView, StoredBatches, hide_batches};
use super::{Partition, PartitionReadError, end_offset};
use crate::compaction::Goal;
use crate::memory::decompression;
use crate::tasks::{blocking, boxed};
use protocol::batch::{BatchError, HEADER_BYTES, RecordBatch};
use raft::Offset;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::{AddAssign, Range};
use twox_hash::XxHash3_64;

/// One digest ends with the batch that reaches this many bytes of records.
const RECORD_BYTES_MAX: u64 = 4 << 20;
/// The size of one read.
const READ_BYTES: usize = 512 << 10;
/// The maximum number of reads for one digest, which limits a run of aborted or emptied batches.
const READS_MAX: usize = 32;

/// A summary of a set of records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub records: u64,
    /// The uncompressed size of their keys, values and headers.
    pub bytes: u64,
    pub hash: u64,
}

/// A replica's contents from a requested offset on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contents {
    /// The digest of the committed records below `end`.
    Records { end: u64, digest: Digest },
    /// The replica has lost the records below `end`.
    Missing { end: u64 },
    /// The offsets below `end` are trimmed or belong to the tier, and are not compared.
    Released { end: u64 },
}

/// The reason why a replica has no digest.
#[derive(Debug)]
pub enum DigestError {
    /// Its files are not at the requested compaction goal.
    Compacting,
    /// It is catching up, or its log has changed during the read.
    CatchingUp,
    Unreadable(PartitionReadError),
}

impl AddAssign for Digest {
    fn add_assign(&mut self, other: Self) {
        self.records = self.records.wrapping_add(other.records);
        self.bytes = self.bytes.wrapping_add(other.bytes);
        self.hash = self.hash.wrapping_add(other.hash);
    }
}

impl Digest {
    /// Returns the digest of a batch's records within `offsets`. It may decompress the batch.
    pub fn of_batch(batch: &RecordBatch, offsets: &Range<u64>) -> Self {
        if batch.is_control() || batch.record_count() == 0 {
            return Self::default();
        }
        Self::of_records(batch, offsets).unwrap_or_else(|_undecodable| {
            // Compaction keeps such a batch whole. It counts as one record at its last offset, so
            // that it counts until a trim has passed all of it.
            let last = batch.next_offset() - 1;
            let body = batch.bytes().get(HEADER_BYTES..).unwrap_or_default();
            if offsets.contains(&last.cast_unsigned()) {
                Self::of_record(last, 0, body)
            } else {
                Self::default()
            }
        })
    }

    fn of_records(batch: &RecordBatch, offsets: &Range<u64>) -> Result<Self, BatchError> {
        let mut digest = Self::default();
        for record in decompression::decode(batch)?.iter() {
            let record = record?;
            if offsets.contains(&record.offset.cast_unsigned()) {
                digest += Self::of_record(record.offset, record.timestamp, record.encoded_fields());
            }
        }
        Ok(digest)
    }

    fn of_record(offset: i64, timestamp: i64, fields: &[u8]) -> Self {
        let parts = [
            offset.to_le_bytes(),
            timestamp.to_le_bytes(),
            XxHash3_64::oneshot(fields).to_le_bytes(),
        ];
        let bytes = u64::try_from(fields.len()).unwrap_or(u64::MAX);
        Self { records: 1, bytes, hash: XxHash3_64::oneshot(parts.as_flattened()) }
    }
}

impl Contents {
    pub fn end(self) -> u64 {
        match self {
            Self::Records { end, .. } | Self::Missing { end } | Self::Released { end } => end,
        }
    }
}

impl Partition {
    /// Returns the contents of a non-empty prefix of `offsets`, which must be below this replica's
    /// last stable offset. The replica need not lead.
    #[boxed]
    pub async fn contents(&self, offsets: Range<u64>, goal: Goal) -> Result<Contents, DigestError> {
        let restores = self.state.transactions.restores();
        if let Some(contents) = self.contents_without_read(&offsets, goal)? {
            return Ok(contents);
        }
        let first_held = || self.group.log().first_offset().get().clamp(offsets.start, offsets.end);
        let start = first_held();
        let read = self.read_digest(start..offsets.end).await;
        // A trim, an eviction, a goal and a snapshot are all visible before they change the files.
        if let Some(contents) = self.contents_without_read(&offsets, goal)? {
            return Ok(contents);
        }
        if restores != self.state.transactions.restores() || start != first_held() {
            return Err(DigestError::CatchingUp);
        }
        read.map_err(DigestError::Unreadable)?.ok_or(DigestError::CatchingUp)
    }

    /// Returns `None` if the files should have the same records at `offsets` as those of every
    /// other replica at `goal`.
    fn contents_without_read(
        &self,
        offsets: &Range<u64>,
        goal: Goal,
    ) -> Result<Option<Contents>, DigestError> {
        // A replica that lacks records beyond the end of the tier has lost them.
        let tiered = self.tier_gap().map_or_else(|| self.local_start(), |gap| gap.start);
        let released = self.group.watermark().log_start.get().max(tiered);
        if offsets.start < released {
            return Ok(Some(Contents::Released { end: released.min(offsets.end) }));
        }
        if self.group.missing_records().is_some_and(|it| offsets.start < it.offsets.end.get()) {
            let missing = self.group.lasting_gap().ok_or(DigestError::CatchingUp)?;
            return Ok(Some(Contents::Missing { end: missing.offsets.end.get().min(offsets.end) }));
        }
        let decided = self.state.compactions.snapshot().goal();
        let progress = self.state.compactions.progress();
        let compacted_end = goal.upto.max(decided.upto).max(progress.clean).get();
        if offsets.start >= compacted_end || (decided == goal && progress.reached == goal) {
            return Ok(None);
        }
        // No pass runs on a tiered log, so a goal from before the tiering stays unfinished.
        if self.state.tier.evicted().is_some() {
            return Ok(Some(Contents::Released { end: compacted_end.min(offsets.end) }));
        }
        Err(DigestError::Compacting)
    }

    /// Returns `None` if a purge has overtaken the read.
    async fn read_digest(
        &self,
        mut unread: Range<u64>,
    ) -> Result<Option<Contents>, PartitionReadError> {
        let mut digest = Digest::default();
        for _ in 0..READS_MAX {
            if unread.is_empty() || digest.bytes >= RECORD_BYTES_MAX {
                break;
            }
            // The range may end inside a batch, which a read below that end would leave out.
            let StoredBatches { mut batches, aborted } = self
                .read_with_aborts(Offset::new(unread.start), Offset::new(u64::MAX), READ_BYTES)
                .await?;
            if batches.is_empty() {
                return Ok(None);
            }
            hide_batches(&mut batches, &aborted, ReadView::COMMITTED);
            let add_batches = move || {
                for batch in &batches {
                    if unread.is_empty() || digest.bytes >= RECORD_BYTES_MAX {
                        break;
                    }
                    digest += Digest::of_batch(batch, &unread);
                    unread.start = end_offset(batch).get().min(unread.end);
                }
                (digest, unread)
            };
            (digest, unread) = blocking(add_batches).await.map_err(io::Error::from)?;
        }
        Ok(Some(Contents::Records { end: unread.start, digest }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record, RecordHeader};

    const ALL: Range<u64> = 0..u64::MAX;

    fn record(key: &'static str) -> Record {
        Record { timestamp: 5, key: Some(key.into()), value: Some("".into()), headers: Vec::new() }
    }

    fn batch(offset: i64, records: &[Record]) -> RecordBatch {
        RecordBatch::build(records, Compression::None).with_base_offset(offset)
    }

    #[test]
    fn a_digest_depends_on_neither_batches_nor_compression() {
        let whole = RecordBatch::build(&[record("a"), record("b"), record("c")], Compression::Gzip);
        let mut parts = Digest::of_batch(&whole, &(0..2));
        parts += Digest::of_batch(&batch(2, &[record("c")]), &ALL);
        assert_eq!(parts, Digest::of_batch(&whole, &ALL));
        assert_eq!(parts.records, 3);
        let compacted = whole.retain(1 << 20, |record| record.offset == 1).unwrap().unwrap();
        assert_eq!(Digest::of_batch(&compacted, &ALL), Digest::of_batch(&whole, &(1..2)));
    }

    #[test]
    fn every_part_of_a_record_changes_the_hash() {
        let hash = |offset, record| Digest::of_batch(&batch(offset, &[record]), &ALL).hash;
        let header = RecordHeader { name: String::new(), value: None };
        for other in [
            hash(1, record("a")),
            hash(0, record("b")),
            hash(0, Record { timestamp: 6, ..record("a") }),
            hash(0, Record { value: None, ..record("a") }),
            hash(0, Record { headers: vec![header], ..record("a") }),
        ] {
            assert_ne!(other, hash(0, record("a")));
        }
    }
}
