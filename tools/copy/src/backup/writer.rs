//! Writes the files of one partition.
//!
//! The files of an earlier backup are reused only if they are intact, and the partition still
//! contains exactly their records. If a recovery has replaced the end of the log, or the partition
//! has been compacted since, the partition is read again from its start, and only the files whose
//! content changed are written.

use super::merge;
use super::snapshot::{Fingerprint, SavedFile, SavedPartition, SavedTransactions, Undecided};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::transfer::batch::{self, is_dense, span};
use crate::transfer::lineage::{self, Lineage};
use crate::transfer::log::{
    History, Log, Page, RemoteLog, TombstoneHorizon, await_stable, read_with_history,
};
use crate::transfer::partition::{COMPACTION_POLL_INTERVAL, COMPACTION_WAIT_MAX, compaction_stuck};
use crate::transfer::remote::UNKNOWN_COMPACTION;
use crate::transfer::schemas;
use bucket::{Listing, Storage};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures::{TryStreamExt, stream};
use parking_lot::Mutex;
use planted::planted;
use protocol::api::{MomentEnds, PartitionHistory, TransactionSpans};
use protocol::batch::RecordBatch;
use server_core::tasks::blocking;
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

/// The size at which a new file is started. A file is buffered in memory until it is written.
const FILE_BYTES: u64 = 16 << 20;
/// The maximum number of buffered files across all partitions, which bounds the command's memory
/// use.
const BUFFERED_FILES_MAX: usize = 6;
/// The maximum number of attempts to read a partition that keeps changing during the read.
const ATTEMPTS_MAX: usize = 5;
/// The length of the batch header before the attributes: base offset, length, leader epoch, magic
/// byte and CRC. A fingerprint excludes these bytes.
const UNCHECKED_BYTES: usize = 21;

/// Writes the partitions of one backup.
pub(super) struct BackupWriter<'a> {
    storage: &'a Storage,
    /// The files that are already stored. The intact ones are not written again.
    existing: &'a Listing,
    reporter: &'a dyn Reporter,
    file_permits: Semaphore,
    bytes_written: AtomicU64,
    warnings: Mutex<Vec<String>>,
}

/// One partition to save.
pub(super) struct PartitionSaveJob<'a> {
    pub(super) log: RemoteLog<'a>,
    pub(super) directory: String,
    /// The partition's high watermark when the backup started, or `None` to save all that it has
    /// when its turn comes.
    pub(super) target_end: Option<u64>,
    /// The partition at the backup's moment. It then ends exactly at `target_end`.
    pub(super) moment: Option<MomentEnds>,
    /// When the wait for open transactions began.
    pub(super) created_at: Instant,
    pub(super) is_compacted_only: bool,
    /// Whether the cluster may have a registry that the user cannot see. Only then are the records
    /// searched for schema ids, which needs them decompressed.
    pub(super) may_lack_schemas: bool,
    /// The state saved so far, initially that of the earlier backup. It is always consistent, so a
    /// checkpoint can be taken at any time.
    pub(super) saved: Mutex<SavedPartition>,
    /// The damaged offsets that the files skip.
    pub(super) lost: Mutex<Vec<Range<u64>>>,
}

impl PartitionSaveJob<'_> {
    /// Returns whether compaction has passed the moment during the backup, so that the files may
    /// show records of a transaction that was open or had not begun then.
    pub(super) fn has_overrun(&self) -> bool {
        let saved = self.saved.lock();
        let (Some(moment), Some(transactions)) = (self.moment, &saved.transactions) else {
            return false;
        };
        let has_later_commits = transactions.commits_end > moment.high_watermark;
        let is_flattened = transactions.unmarked_below > moment.last_stable_offset;
        (has_later_commits && saved.next > moment.high_watermark.max(saved.log_start))
            || (is_flattened && (has_later_commits || transactions.undecided.is_some()))
    }
}

/// The reason why a partition was not saved.
#[derive(Debug)]
pub(super) enum PartitionSaveError {
    /// The partition could not be read from the cluster. Other partitions may still be saved.
    Source(Error),
    /// Writing to the directory or bucket failed.
    Storage(Error),
    /// The source changed in a way that invalidates what was read.
    Stale,
}

/// Reads a partition file by file.
struct Reader<'a> {
    job: &'a PartitionSaveJob<'a>,
    log: RemoteLog<'a>,
    /// The partition's state after the last file that was read, with an empty file list.
    state: SavedPartition,
    end: u64,
    /// The offset up to which a restore should show all records. The reader continues past it to
    /// reach their markers.
    target_end: u64,
    /// The last stable offset that the source has reported.
    source_stable: u64,
    /// The next offset to fetch.
    fetch_offset: u64,
    /// The fetched batches that have not been added to a file yet.
    batches: VecDeque<RecordBatch>,
    horizon: Option<TombstoneHorizon>,
}

/// A file that is not written yet.
struct PendingBackupFile<'a> {
    first: u64,
    batches: Vec<RecordBatch>,
    /// The partition's state once this file is written.
    state: SavedPartition,
    _permit: SemaphorePermit<'a>,
}

impl<'a> BackupWriter<'a> {
    /// Returns a writer for a location that already contains the files in `existing`.
    pub(super) fn new(
        storage: &'a Storage,
        existing: &'a Listing,
        reporter: &'a dyn Reporter,
    ) -> Self {
        let file_permits = Semaphore::new(BUFFERED_FILES_MAX);
        let bytes_written = AtomicU64::default();
        Self {
            storage,
            existing,
            reporter,
            file_permits,
            bytes_written,
            warnings: Mutex::default(),
        }
    }

    /// Returns the bytes that were written so far.
    pub(super) fn bytes_written(&self) -> u64 {
        self.bytes_written.load(Ordering::Relaxed)
    }

    /// Returns the warnings since the last call.
    pub(super) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock())
    }

    /// Saves a partition up to its end.
    pub(super) async fn save(&self, job: &PartitionSaveJob<'_>) -> Result<(), PartitionSaveError> {
        for _attempt in 0..ATTEMPTS_MAX {
            match self.try_save(job).await {
                Err(PartitionSaveError::Stale) => {}
                result => return result,
            }
            let deadline = Instant::now() + COMPACTION_WAIT_MAX;
            let wait = self.reporter.wait(&job.log.name());
            wait.set_cause("a compaction is in progress");
            while TombstoneHorizon::of(
                &job.log.history().await.map_err(PartitionSaveError::Source)?.partition,
            )
            .is_none()
            {
                if Instant::now() >= deadline {
                    return Err(PartitionSaveError::Source(compaction_stuck(&job.log.name())));
                }
                sleep(COMPACTION_POLL_INTERVAL).await;
            }
        }
        Err(PartitionSaveError::Stale)
    }

    async fn try_save(&self, job: &PartitionSaveJob<'_>) -> Result<(), PartitionSaveError> {
        let target_end = job.target_end.unwrap_or(u64::MAX);
        let history = await_stable(&job.log, target_end, job.created_at)
            .await
            .map_err(PartitionSaveError::Source)?;
        job.lost.lock().clear();
        let previous = job.saved.lock().clone();
        let mut state = self
            .reusable_state(job, previous, &history)
            .await
            .map_err(PartitionSaveError::Source)?;
        self.merge_short_files(job, &mut state.files).await?;
        *job.saved.lock() = state.clone();
        state.files.clear();
        let end = history.last_stable_offset.min(target_end);
        let fetch_offset = state.next;
        let horizon = TombstoneHorizon::of(&history);
        let mut reader = Reader {
            job,
            log: job.log.clone(),
            state,
            end,
            target_end: target_end.min(history.ends.high_watermark),
            source_stable: history.last_stable_offset,
            fetch_offset,
            batches: VecDeque::new(),
            horizon,
        };
        reader.extend_past_compaction(&history);
        let files = stream::try_unfold(reader, |mut reader| async {
            Ok(reader.next_file(&self.file_permits).await?.map(|file| (file, reader)))
        });
        let mut written =
            pin!(files.map_ok(|file| self.write(job, file)).try_buffered(BUFFERED_FILES_MAX));
        while let Some((file, state)) = written.try_next().await? {
            let mut saved = job.saved.lock();
            let mut files = std::mem::take(&mut saved.files);
            files.push(file);
            files.retain(|file| file.next > state.log_start);
            *saved = SavedPartition { files, ..state };
        }
        job.saved.lock().is_complete = job.lost.lock().is_empty();
        Ok(())
    }

    /// Returns the state to resume from: the files of an earlier backup that still match the
    /// partition.
    async fn reusable_state(
        &self,
        job: &PartitionSaveJob<'_>,
        mut saved: SavedPartition,
        history: &History,
    ) -> Result<SavedPartition, Error> {
        saved.drop_undecided();
        let name = job.log.name();
        let log_start = history.ends.log_start_offset;
        let compaction = history.compaction_decided;
        let mut is_prefix = match lineage::compare(&saved.epochs, history, saved.next) {
            _ if saved.next <= log_start => Some(true),
            Lineage::Shorter | Lineage::Diverged | Lineage::Recovered => Some(false),
            Lineage::Same => has_last_batch(&job.log, &saved).await?.or(Some(true)),
            Lineage::Unknown => has_last_batch(&job.log, &saved).await?,
        };
        if planted!(BackupKeepsLost) {
            is_prefix = Some(true);
        }
        if is_prefix == Some(false) {
            self.warnings.lock().push(format!(
                "{name} has lost records before offset {} since the last backup, which still \
                 contains them; reading the partition again",
                saved.next
            ));
        } else if (1..log_start).contains(&saved.next) && !job.is_compacted_only {
            let first = saved.next;
            let last = log_start - 1;
            let warning = format!(
                "{name}: offsets {first} to {last} were removed before they were backed up"
            );
            self.warnings.lock().push(warning);
        }
        let mut is_current = saved.compaction == Some(compaction);
        if planted!(BackupKeepsDeleted) {
            is_current = true;
        }
        if is_prefix != Some(true) || !is_current {
            saved.files.clear();
        }
        saved.files.retain(|file| file.next > log_start);
        let mut intact = 0;
        for file in &saved.files {
            let _permit = self.file_permits.acquire().await.expect("the semaphore is never closed");
            if !self.is_intact(job, file).await {
                break;
            }
            intact += 1;
        }
        saved.files.truncate(intact);
        if saved.files.first().is_some_and(|file| file.first > log_start) {
            saved.files.clear();
        }
        let can_continue = match &saved.transactions {
            // The state of the transactions is known only at the end of the last file.
            Some(transactions) => {
                !transactions.has_batches
                    || saved.files.last().is_some_and(|it| it.next == saved.next)
            }
            None => false,
        };
        if !can_continue {
            saved.files.clear();
        }
        if saved.files.is_empty() {
            saved.transactions =
                Some(SavedTransactions { settled_end: Some(0), ..SavedTransactions::default() });
        }
        let next = saved.files.last().map_or(log_start, |file| file.next);
        let is_settled = compaction == history.compaction_applied || !saved.files.is_empty();
        Ok(SavedPartition {
            gaps: None,
            fork: None,
            moment_end: None,
            log_start,
            next,
            is_complete: false,
            leader_epoch: history.ends.leader_epoch,
            epochs: history.epochs.clone(),
            compaction: (is_settled && compaction != UNKNOWN_COMPACTION).then_some(compaction),
            last_batch: saved.last_batch.filter(|_| next == saved.next && !saved.files.is_empty()),
            offsets_end: Some(job.target_end.unwrap_or(history.ends.high_watermark)),
            transactions: saved.transactions,
            names_schemas: saved.names_schemas && !saved.files.is_empty(),
            files: saved.files,
        })
    }

    /// Returns whether a file is stored and matches its checksum. An unreadable file is not intact.
    async fn is_intact(&self, job: &PartitionSaveJob<'_>, file: &SavedFile) -> bool {
        let path = file.path(&job.directory);
        if !file.is_listed(self.existing, &path) {
            return false;
        }
        let Ok(content) = self.storage.read(&path).await else { return false };
        let digest = blocking(move || HEXLOWER.encode(&Sha256::digest(&content))).await;
        let is_intact = digest.is_ok_and(|digest| digest == file.sha256);
        let warning =
            format!("{}/{path} is damaged; saving its records again", self.storage.name());
        let mut warnings = self.warnings.lock();
        if !is_intact && !warnings.contains(&warning) {
            warnings.push(warning);
        }
        is_intact
    }

    /// Replaces the last files of an earlier backup with one, if there are enough short ones.
    async fn merge_short_files(
        &self,
        job: &PartitionSaveJob<'_>,
        files: &mut Vec<SavedFile>,
    ) -> Result<(), PartitionSaveError> {
        let Some(start) = merge::due_run(files, FILE_BYTES) else { return Ok(()) };
        let _permit = self.file_permits.acquire().await.expect("the semaphore is never closed");
        let mut run = Vec::new();
        for file in files.iter().skip(start) {
            // Merging is optional, and a backup's credentials may not allow it to read records.
            let Ok(content) = self.storage.read(&file.path(&job.directory)).await else {
                return Ok(());
            };
            run.push((file.clone(), content));
        }
        let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else { return Ok(()) };
        let offsets = first.first..last.next;
        let Ok(Some(batches)) = blocking(move || merge::join(run)).await else {
            self.warnings.lock().push(format!(
                "{}: the saved files from offset {} on cannot be merged; check them with `ottla backup verify`",
                job.log.name(),
                offsets.start
            ));
            return Ok(());
        };
        let merged = self.write_file(job, offsets, batches).await?;
        files.truncate(start);
        files.push(merged);
        Ok(())
    }

    async fn write(
        &self,
        job: &PartitionSaveJob<'_>,
        file: PendingBackupFile<'_>,
    ) -> Result<(SavedFile, SavedPartition), PartitionSaveError> {
        let saved = self.write_file(job, file.first..file.state.next, file.batches).await?;
        Ok((saved, file.state))
    }

    async fn write_file(
        &self,
        job: &PartitionSaveJob<'_>,
        offsets: Range<u64>,
        batches: Vec<RecordBatch>,
    ) -> Result<SavedFile, PartitionSaveError> {
        let bytes = batch::total_bytes(&batches);
        let chunks: Vec<Bytes> = batches.into_iter().map(RecordBatch::into_bytes).collect();
        let hashed = blocking(move || {
            let digest = chunks.iter().fold(Sha256::new(), Digest::chain_update).finalize();
            (HEXLOWER.encode(&digest), chunks)
        });
        let storage_error =
            |error: String| PartitionSaveError::Storage(Error::new(ErrorKind::Other, error));
        let (sha256, chunks) = hashed.await.map_err(|error| storage_error(error.to_string()))?;
        let saved = SavedFile::new(offsets.start, offsets.end, bytes, sha256);
        let path = saved.path(&job.directory);
        if !self.is_intact(job, &saved).await {
            self.storage
                .write(&path, coalesce(chunks))
                .await
                .map_err(|error| PartitionSaveError::Storage(error.into()))?;
            self.bytes_written.fetch_add(bytes, Ordering::Relaxed);
        }
        Ok(saved)
    }
}

impl Reader<'_> {
    /// Extends the range to read up to the compaction point. Compaction may have removed a value in
    /// favor of a later record with the same key, and the backup must include that record.
    fn extend_past_compaction(&mut self, history: &PartitionHistory) {
        if history.compaction_decided != UNKNOWN_COMPACTION {
            self.end = self.end.max(history.compaction_decided.compacted_below);
        }
    }

    /// Returns whether there is more to read. A transaction that began below the target is followed
    /// up to its marker, as far as the source can be read.
    async fn has_more(&mut self) -> Result<bool, PartitionSaveError> {
        let next = self.state.next;
        if next < self.end {
            return Ok(true);
        }
        if self.job.moment.is_some() || self.state.stable_end() >= self.target_end {
            return Ok(false);
        }
        if next >= self.source_stable {
            let history = await_stable(&self.job.log, next + 1, self.job.created_at).await;
            self.source_stable = history.map_err(PartitionSaveError::Source)?.last_stable_offset;
        }
        self.end = self.source_stable.min(next + 1);
        Ok(next < self.end)
    }

    /// Makes the reader continue up to the moment, if an open transaction has stopped it earlier.
    /// Returns whether the reader continues.
    fn pass_open_transaction(&mut self) -> bool {
        let from = self.state.next;
        let is_stopped = self.job.moment.is_some() && from < self.target_end;
        let Some(transactions) = self.state.transactions.as_mut().filter(|_| is_stopped) else {
            return false;
        };
        let (unfinished, settled_end) = (transactions.unfinished.clone(), transactions.settled_end);
        transactions.undecided = Some(Undecided { from, unfinished, settled_end });
        self.log = self.log.with_undecided();
        (self.end, self.fetch_offset) = (self.target_end, from);
        self.batches.clear();
        true
    }

    async fn next_file<'s>(
        &mut self,
        permits: &'s Semaphore,
    ) -> Result<Option<PendingBackupFile<'s>>, PartitionSaveError> {
        if !self.has_more().await? && !self.pass_open_transaction() {
            return Ok(None);
        }
        let permit = permits.acquire().await.expect("the semaphore is never closed");
        let first = self.state.next;
        let mut batches = Vec::new();
        let mut bytes = 0;
        while bytes < FILE_BYTES && self.has_more().await? {
            match self.batches.pop_front() {
                Some(batch) if span(&batch).start >= self.end => {
                    self.state.next = self.end;
                    self.batches.push_front(batch);
                }
                Some(batch) => {
                    if let Some(transactions) = &mut self.state.transactions {
                        transactions.has_batches |= batch.is_transactional();
                        transactions.unfinished.follow(&batch);
                        if batch.is_control() || !batch.is_transactional() {
                            transactions.settled_end = Some(span(&batch).end);
                        }
                    }
                    self.state.next = span(&batch).end;
                    bytes += batch::total_bytes(std::slice::from_ref(&batch));
                    batches.push(batch);
                }
                None if self.state.next < self.fetch_offset => {
                    self.state.next = self.fetch_offset.min(self.end);
                }
                None => self.fetch().await?,
            }
        }
        self.state.next = self.state.next.max(self.state.log_start);
        if self.job.may_lack_schemas && !self.state.names_schemas {
            self.state.names_schemas = batches.iter().any(schemas::names_schemas);
        }
        let last_uncompacted = batches.iter().rfind(|batch| is_dense(batch) && !batch.is_control());
        self.state.last_batch = last_uncompacted.map(fingerprint).or(self.state.last_batch);
        if batches.is_empty() {
            batches.push(batch::hole_before(self.state.next));
        }
        Ok(Some(PendingBackupFile { first, batches, state: self.state.clone(), _permit: permit }))
    }

    async fn fetch(&mut self) -> Result<(), PartitionSaveError> {
        let from = self.fetch_offset;
        let (mut page, history) = self.read(from).await.map_err(PartitionSaveError::Source)?;
        let lineage = lineage::compare(&self.state.epochs, &history, from);
        let has_records = from > self.state.log_start;
        if (has_records
            && matches!(lineage, Lineage::Shorter | Lineage::Diverged | Lineage::Recovered))
            || page.may_lack_tombstones(from, self.horizon, &history)
            || page.next == from
        {
            return Err(PartitionSaveError::Stale);
        }
        if self.state.compaction != Some(history.compaction_decided) {
            self.state.compaction = None;
        }
        if !self.job.is_compacted_only {
            self.state.log_start = self.state.log_start.max(page.log_start);
        }
        self.extend_past_compaction(&history);
        self.note_boundaries(from, &mut page, &history);
        self.state.leader_epoch = history.ends.leader_epoch;
        self.state.epochs = history.partition.epochs;
        self.fetch_offset = page.next;
        self.batches = page.batches.into();
        self.batches.retain(|batch| batch.record_count() > 0);
        Ok(())
    }

    /// Reads a page. Offsets of which the cluster has no copy left become a page without records.
    async fn read(&mut self, from: u64) -> Result<(Page, History), Error> {
        let lost = match read_with_history(&self.log, from).await {
            Ok(read) => return Ok(read),
            Err(error) => error.lost_offsets().filter(|it| it.contains(&from)).ok_or(error)?,
        };
        // Prevent the reuse of these files, because a later backup would then appear complete
        // despite the lost offsets.
        self.state.compaction = None;
        self.job.lost.lock().push(from..lost.end);
        let page = Page { next: lost.end, unmarked_below: lost.end, ..Page::default() };
        Ok((page, self.job.log.history().await?))
    }

    /// Records how far the transactions of a page that was read at `from` lack their markers.
    fn note_boundaries(&mut self, from: u64, page: &mut Page, history: &History) {
        let Some(transactions) = &mut self.state.transactions else { return };
        page.flatten_if_marker_is_gone(from, &transactions.unfinished, history);
        if page.may_lack_markers(from) {
            transactions.unfinished = TransactionSpans::default();
        }
        if from < page.unmarked_below {
            transactions.unmarked_below = page.unmarked_below.min(page.next);
        }
        if let Some(current) = &history.transactions {
            transactions.commits_end = current.commits_end;
        }
    }
}

fn fingerprint(batch: &RecordBatch) -> Fingerprint {
    // Hash a transactional batch without its producer, because compaction can turn it into a plain
    // batch.
    let batch =
        &if batch.is_transactional() { batch.clone().without_producer() } else { batch.clone() };
    let checksum = crc32c::crc32c(batch.bytes().get(UNCHECKED_BYTES..).unwrap_or_default());
    Fingerprint { base_offset: span(batch).start, checksum }
}

/// Returns whether the log still contains the last batch of its backup, or `None` if that cannot be
/// determined.
async fn has_last_batch(
    log: &RemoteLog<'_>,
    saved: &SavedPartition,
) -> Result<Option<bool>, Error> {
    let Some(expected) = saved.last_batch else { return Ok(None) };
    let page = match log.read(expected.base_offset, 1).await {
        Err(error) if error.lost_offsets().is_some() => return Ok(None),
        page => page?,
    };
    let actual =
        page.batches.first().filter(|it| is_dense(it) && span(it).contains(&expected.base_offset));
    Ok(actual.map(|batch| fingerprint(batch) == expected))
}

/// Coalesces small buffers into buffers of about 1 MiB, because writing each one costs a system
/// call.
fn coalesce(chunks: Vec<Bytes>) -> Vec<Bytes> {
    const CHUNK_BYTES: usize = 1 << 20;
    let mut joined = Vec::new();
    let mut buffer = Vec::new();
    for chunk in chunks {
        if buffer.is_empty() && chunk.len() >= CHUNK_BYTES / 16 {
            joined.push(chunk);
            continue;
        }
        buffer.extend_from_slice(&chunk);
        if buffer.len() >= CHUNK_BYTES {
            joined.push(std::mem::take(&mut buffer).into());
        }
    }
    joined.extend((!buffer.is_empty()).then(|| buffer.into()));
    joined
}
