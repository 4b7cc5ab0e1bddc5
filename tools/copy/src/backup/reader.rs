//! Reads the topics of a backup.

use super::gap::Gap;
use super::snapshot::{self, SavedFile, SavedPartition, Snapshot};
use super::tier_source::read_object;
use crate::error::{Error, ErrorKind};
use crate::transfer::batch::{self, span};
use crate::transfer::log::{History, Log, Page};
use crate::transfer::remote::UNKNOWN_COMPACTION;
use crate::transfer::schemas::NamedSchemas;
use crate::transfer::source::{SourceTopic, parse_topic_name};
use bucket::{Listing, Storage};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use protocol::api::{PartitionEnds, PartitionHistory, TransactionHistory};
use protocol::batch::{BatchError, Compression, RecordBatch};
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server_core::metadata::settings;
use server_core::tasks::blocking;
use server_core::tier::Object;
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::ops::Range;
use uuid::Uuid;

/// The maximum number of cached files per partition: the one being copied and the prefetched one.
const CACHED_FILES_MAX: usize = 2;
const LOST_OBJECT_HINT: &str =
    "put the object back, or restore the other records with --allow-incomplete";
const LOST_FILE_HINT: &str = "run `ottla backup create`: it replaces the missing and damaged files \
                              whose records the cluster still has";

/// A partition of a backup.
pub(super) struct SavedLog<'a> {
    storage: &'a Storage,
    name: String,
    topic_id: Uuid,
    directory: String,
    saved: &'a SavedPartition,
    /// The end offset of the log. With `--until`, it may be lower than the end of the backup.
    end: u64,
    is_compacted: bool,
    /// Whether its records may name schemas that are newer than the backup.
    may_lack_schemas: bool,
    /// The batches of the cached files, keyed by each file's first offset.
    cache: Mutex<VecDeque<(u64, Vec<RecordBatch>)>>,
}

/// The result of verifying one file.
#[derive(Debug, Clone, Default)]
pub(super) struct FileCheckResult {
    pub(super) records: u64,
    /// The offset of the first record whose timestamp is at or after `--until`.
    pub(super) cutoff: Option<u64>,
    /// With `--until` and in a tier location, the batches and markers of transactions.
    pub(super) transactions: Vec<TransactionBatch>,
    /// The offsets and the size of each batch.
    pub(super) sizes: Vec<(Range<u64>, u64)>,
    /// In a tier location, the schemas that the records name.
    pub(super) schemas: NamedSchemas,
}

/// A batch or the commit marker of a transaction, without its records.
#[derive(Debug, Clone, Copy)]
pub(super) struct TransactionBatch {
    pub(super) offset: u64,
    pub(super) producer_id: i64,
    pub(super) epoch: i16,
    /// Whether it is known to be the first batch of its producer's epoch in the partition.
    pub(super) is_first: bool,
    pub(super) is_marker: bool,
}

/// Opens a topic of a backup and its partitions. Fails if the snapshot is inconsistent.
pub(super) fn open_topic<'a>(
    storage: &'a Storage,
    snapshot: &'a Snapshot,
    name: &str,
) -> Result<(SourceTopic, Vec<SavedLog<'a>>), Error> {
    let corruption = |reason: &str| {
        Error::new(
            ErrorKind::Corrupt,
            format!("snapshot {} is damaged: topic {name} {reason}", snapshot.name()),
        )
    };
    let (Some(declared), Some(saved)) =
        (snapshot.cluster.topics.get(name), snapshot.topics.get(name))
    else {
        return Err(corruption("is missing its settings or its partitions"));
    };
    // A version 1 backup read the partitions after the topic metadata, so it may contain more
    // partitions than it declares.
    if saved.partitions.len() < usize::try_from(declared.partitions.max(1)).unwrap_or(usize::MAX) {
        return Err(corruption("is missing partitions"));
    }
    let values = declared.config.iter().map(|(name, value)| (name, Some(value)));
    settings::check(values)
        .map_err(|error| corruption(&format!("has an invalid setting: {error}")))?;
    // The offsets that a tier location lacks are reported as gaps.
    if !saved.is_in_location && !saved.partitions.iter().all(|it| is_covered(it, snapshot.version))
    {
        return Err(corruption("has offsets that no file covers"));
    }
    let mut topic = SourceTopic {
        name: parse_topic_name(name)?,
        cluster_id: snapshot.cluster_id,
        id: saved.id,
        replication_factor: declared.replication_factor,
        config: declared.config.clone(),
        origin: None,
        partitions: Vec::new(),
    };
    let log = |(number, partition): (u32, &'a SavedPartition)| SavedLog {
        storage,
        name: format!("{name}-{number}"),
        topic_id: saved.id,
        directory: snapshot::directory(name, saved.id, number),
        saved: partition,
        end: partition.next,
        is_compacted: topic.settings().cleaning().is_some(),
        may_lack_schemas: saved.is_in_location && snapshot.registry_id.is_some(),
        cache: Mutex::default(),
    };
    let logs: Vec<SavedLog<'a>> = (0..).zip(&saved.partitions).map(log).collect();
    topic.partitions = logs.iter().map(|log| Some(log.ends())).collect();
    Ok((topic, logs))
}

/// Returns whether the files of a partition are in order and cover its offsets. Version 1 omits
/// offsets without records.
fn is_covered(partition: &SavedPartition, version: u32) -> bool {
    let SavedPartition { log_start, next, files, .. } = partition;
    let follows = |end: u64, first: u64| end == first || (version == 1 && end < first);
    let start = files.first().map_or(*log_start, |file| file.first.min(*log_start));
    let end = files.iter().try_fold(start, |end, file| {
        (follows(end, file.first) && file.first < file.next).then_some(file.next)
    });
    end.is_some_and(|end| follows(end, *next))
}

impl<'a> SavedLog<'a> {
    /// Returns the log start offset, end offset and leader epoch.
    pub(super) fn ends(&self) -> PartitionEnds {
        PartitionEnds {
            log_start_offset: self.saved.log_start.min(self.end),
            high_watermark: self.end,
            leader_epoch: self.saved.leader_epoch,
        }
    }

    /// Returns the partition as the snapshot describes it.
    pub(super) fn saved(&self) -> &'a SavedPartition {
        self.saved
    }

    /// Returns whether the partition is read from a tier location. Only its objects then show which
    /// transactions are unfinished at its end.
    pub(super) fn is_in_location(&self) -> bool {
        self.saved.gaps.is_some()
    }

    /// Returns the offset below which compaction may have removed records and markers.
    pub(super) fn compacted_below(&self) -> u64 {
        match self.saved.compaction {
            Some(mark) => mark.compacted_below,
            None if !self.is_compacted => 0,
            None => {
                self.saved.transactions.as_ref().map_or(self.saved.next, |it| it.unmarked_below)
            }
        }
    }

    /// Returns the offset below which the batches of transactions count as plain ones.
    fn unmarked_below(&self) -> u64 {
        self.saved.transactions.as_ref().map_or(u64::MAX, |it| it.unmarked_below)
    }

    /// Lowers the end offset of the log to `offset`. Does nothing if the log ends earlier.
    pub(super) fn truncate(&mut self, offset: u64) {
        self.end = self.end.min(offset);
    }

    /// Returns the files that cover the offsets from `from` to the end of the log.
    pub(super) fn files_from(&self, from: u64) -> &'a [SavedFile] {
        let files = &self.saved.files;
        let first = files.partition_point(|file| file.next <= from);
        let end =
            if from < self.end { files.partition_point(|file| file.first < self.end) } else { 0 };
        files.get(first..end).unwrap_or_default()
    }

    /// Fails if a file is missing from the listing of the backup, or has the wrong size.
    pub(super) fn check_listed(&self, file: &SavedFile, listing: &Listing) -> Result<(), Error> {
        let path = file.path(&self.directory);
        // The objects of a tier location were compared with its listing when they were found.
        if file.object.is_some() || file.is_listed(listing, &path) {
            Ok(())
        } else if listing.contains_key(&path) {
            Err(self.corruption_failure(file, "it has the wrong size"))
        } else {
            let message = format!("{}/{path} is missing", self.storage.name());
            Err(Error::new(ErrorKind::NotFound, message).hint(LOST_FILE_HINT))
        }
    }

    /// Verifies a file and validates its records, as a broker does during a restore. Also finds the
    /// first record at or after `until`.
    pub(super) async fn check(
        &self,
        file: &SavedFile,
        until: Option<i64>,
    ) -> Result<FileCheckResult, Error> {
        let batches = self.load(file).await?;
        let log_start = self.saved.log_start;
        let batches = batch::flatten_below(batches, self.unmarked_below());
        let lists_transactions = until.is_some() || self.is_in_location();
        let lists_schemas = self.may_lack_schemas;
        let result = blocking(move || {
            batches.into_iter().try_fold(FileCheckResult::default(), |mut result, batch| {
                result.records += batch::record_count(&batch);
                result.sizes.push((span(&batch), batch::total_bytes(std::slice::from_ref(&batch))));
                batch.validate_records(DECOMPRESSED_BATCH_BYTES_MAX)?;
                if lists_schemas && result.cutoff.is_none() && span(&batch).end > log_start {
                    result.schemas.add_batch(&batch);
                }
                if let (None, Some(until)) = (result.cutoff, until) {
                    result.cutoff = first_at_or_after(&batch, log_start, until)?;
                }
                if lists_transactions && batch.is_transactional() && span(&batch).end > log_start {
                    result.transactions.push(TransactionBatch {
                        offset: span(&batch).start,
                        producer_id: batch.producer_id(),
                        epoch: batch.producer_epoch(),
                        is_first: batch.base_sequence() == 0,
                        is_marker: batch.is_control(),
                    });
                }
                Ok(result)
            })
        });
        let result =
            result.await.map_err(|error| Error::new(ErrorKind::Other, error.to_string()))?;
        result.map_err(|error: BatchError| self.corruption_failure(file, &error.to_string()))
    }

    /// Reads a file and checks its checksum and the order of its batches.
    async fn load(&self, file: &SavedFile) -> Result<Vec<RecordBatch>, Error> {
        if let Some(object) = file.object {
            return self.load_object(file, object).await;
        }
        let bytes = self.storage.read(&file.path(&self.directory)).await?;
        let read = blocking(move || (Sha256::digest(&bytes), RecordBatch::split_stored(bytes)));
        let (digest, batches) =
            read.await.map_err(|error| Error::new(ErrorKind::Other, error.to_string()))?;
        if HEXLOWER.encode(&digest) != file.sha256 {
            return Err(self.corruption_failure(file, "checksum mismatch"));
        }
        let batches = batches.map_err(|error| self.corruption_failure(file, &error.to_string()))?;
        let is_in_range = |it: &RecordBatch| file.first < span(it).end && span(it).end <= file.next;
        if !batches.iter().all(is_in_range)
            || !batches.is_sorted_by(|a, b| span(a).end <= span(b).start)
        {
            return Err(self.corruption_failure(file, "its batches are out of order"));
        }
        Ok(batches)
    }

    async fn load_object(
        &self,
        file: &SavedFile,
        object: Object,
    ) -> Result<Vec<RecordBatch>, Error> {
        let path = file.path(&self.directory);
        let mut read = read_object(self.storage, &path, object).await?.map_err(|reason| {
            let gap = Gap::new(&object.offsets(), format!("the object {path} {reason}"));
            Error::new(ErrorKind::Conflict, format!("{}: {}", self.name, gap.describe()))
                .hint(LOST_OBJECT_HINT)
        })?;
        let gaps = self.saved.gaps.as_deref().unwrap_or_default();
        for offsets in read.damaged.iter().filter(|it| it.end > self.saved.log_start) {
            let (first, last) = (offsets.start.max(self.saved.log_start), offsets.end - 1);
            if !gaps.iter().any(|gap: &Gap| gap.contains(first) && gap.contains(last)) {
                let reason = format!("offsets {first} to {last} of {} cannot be read", self.name);
                return Err(self.corruption_failure(file, &reason));
            }
        }
        read.batches.retain(|batch| !gaps.iter().any(|gap| gap.contains(span(batch).end - 1)));
        Ok(read.batches)
    }

    async fn load_cached(&self, file: &SavedFile) -> Result<Vec<RecordBatch>, Error> {
        if let Some((_, batches)) = self.cache.lock().iter().find(|(first, _)| *first == file.first)
        {
            return Ok(batches.clone());
        }
        // Evict before loading, so that the limit also holds during the load.
        let excess = (self.cache.lock().len() + 1).saturating_sub(CACHED_FILES_MAX);
        self.cache.lock().drain(..excess);
        let batches = self.load(file).await?;
        self.cache.lock().push_back((file.first, batches.clone()));
        Ok(batches)
    }

    fn corruption_failure(&self, file: &SavedFile, reason: &str) -> Error {
        let location = self.storage.name();
        let path = file.path(&self.directory);
        let hint = if self.is_in_location() { LOST_OBJECT_HINT } else { LOST_FILE_HINT };
        Error::new(ErrorKind::Corrupt, format!("{location}/{path} is damaged: {reason}")).hint(hint)
    }
}

impl Log for SavedLog<'_> {
    fn name(&self) -> String {
        self.name.clone()
    }

    async fn history(&self) -> Result<History, Error> {
        let unknown = self.is_compacted.then_some(UNKNOWN_COMPACTION);
        let compaction = self.saved.compaction.or(unknown).unwrap_or_default();
        let mut transactions = TransactionHistory::default();
        transactions.unmarked_below = self.unmarked_below();
        let partition = PartitionHistory {
            topic_id: self.topic_id,
            ends: self.ends(),
            last_stable_offset: self.end,
            epochs: self.saved.epochs.clone(),
            compaction_decided: compaction,
            compaction_applied: compaction,
        };
        Ok(History { partition, transactions: Some(transactions) })
    }

    /// Returns the rest of the file that contains `from`, regardless of `_bytes_max`.
    async fn read(&self, from: u64, _bytes_max: u64) -> Result<Page, Error> {
        let log_start = self.ends().log_start_offset;
        if from < log_start {
            return Ok(Page { log_start, next: log_start, ..Page::default() });
        }
        let Some(file) = self.files_from(from).first() else {
            return Ok(Page { log_start, next: self.end.max(from), ..Page::default() });
        };
        let next = file.next.min(self.end);
        let batches = batch::clip_to_range(self.load_cached(file).await?, &(from..next));
        let batches = batches.map_err(|error| self.corruption_failure(file, &error.to_string()))?;
        Ok(Page { batches, log_start, next, ..Page::default() })
    }

    async fn prefetch(&self, from: u64) {
        if let Some(file) = self.files_from(from).first() {
            // Ignore errors: the next read loads the file again and reports them.
            drop(self.load_cached(file).await);
        }
    }

    fn release(&self) {
        self.cache.lock().clear();
    }
}

/// Returns the offset of the first record from `log_start` on whose timestamp is `until` or later.
fn first_at_or_after(
    batch: &RecordBatch,
    log_start: u64,
    until: i64,
) -> Result<Option<u64>, BatchError> {
    // The maximum timestamp is reliable only in uncompressed batches. Earlier releases stored the
    // header of a compressed batch as the producer sent it, possibly without that timestamp.
    if batch.compression() == Compression::None && batch.max_timestamp() < until {
        return Ok(None);
    }
    let mut records = batch::records(batch)?.into_iter();
    Ok(records
        .find(|(offset, record)| *offset >= log_start && record.timestamp >= until)
        .map(|(offset, _)| offset))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::Record;

    #[test]
    fn a_log_is_cut_at_the_first_readable_record_at_or_after_a_timestamp() {
        let records = [3, 9, 4, 9].map(|timestamp| Record { timestamp, ..Record::default() });
        let batch = RecordBatch::build(&records, Compression::None).with_base_offset(10);
        let cutoff = |log_start, until| first_at_or_after(&batch, log_start, until).unwrap();
        assert_eq!(
            [cutoff(0, 10), cutoff(0, 9), cutoff(0, 3), cutoff(12, 9)],
            [None, Some(11), Some(10), Some(13)]
        );
    }

    #[test]
    fn only_version_1_may_have_offsets_that_no_file_covers() {
        let covered = |files: &[(u64, u64)]| {
            let file = |&(first, next): &(u64, u64)| SavedFile::new(first, next, 0, String::new());
            let files = files.iter().map(file).collect();
            let partition =
                SavedPartition { log_start: 5, next: 20, files, ..SavedPartition::default() };
            [1, 2].map(|version| is_covered(&partition, version))
        };
        assert_eq!(covered(&[(0, 10), (10, 20)]), [true, true]);
        assert_eq!(covered(&[(10, 20)]), [true, false]);
        assert_eq!(covered(&[(0, 10)]), [true, false]);
        assert_eq!(covered(&[(0, 12), (10, 20)]), [false, false]);
    }
}
