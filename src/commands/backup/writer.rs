//! Writes the files of one partition.
//!
//! The files of an earlier backup are reused only if the partition still contains exactly their records. If a recovery
//! has replaced the end of the log, or the partition has been compacted since, the partition is read again from its
//! start, and only the files whose content changed are written.

use super::snapshot::{Fingerprint, SavedFile, SavedPartition};
use super::storage::{Listing, Storage};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::commands::copy::batch::{self, is_whole, span};
use crate::commands::copy::lineage::{self, Lineage};
use crate::commands::copy::log::{Log, RemoteLog, TombstoneHorizon, read_with_history};
use crate::commands::copy::partition::{COMPACTION_CHECK, COMPACTION_WAIT_MAX, compaction_stuck};
use crate::commands::copy::remote::UNKNOWN_COMPACTION;
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use parking_lot::Mutex;
use protocol::api::PartitionHistory;
use protocol::batch::RecordBatch;
use server::tasks::blocking;
use sha2::{Digest, Sha256};
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::planted;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

/// The size at which a new file is started. A file is buffered in memory until it is written.
const FILE_BYTES: u64 = 16 << 20;
/// The maximum number of buffered files across all partitions, which bounds the command's memory use.
const FILES_AT_ONCE: usize = 6;
/// The maximum number of attempts to read a partition that keeps changing during the read.
const ATTEMPTS_MAX: usize = 5;
/// The length of the batch header before the attributes: base offset, length, leader epoch, magic byte and CRC. A
/// fingerprint excludes these bytes.
const UNCHECKED_BYTES: usize = 21;

/// Writes the partitions of one backup.
pub(super) struct BackupWriter<'a> {
    storage: &'a Storage,
    /// The files that are already stored, and are not written again.
    existing: &'a Listing,
    files: Semaphore,
    bytes_written: AtomicU64,
    warnings: Mutex<Vec<String>>,
}

/// One partition to save.
pub(super) struct PartitionSaveJob<'a> {
    pub(super) log: RemoteLog<'a>,
    pub(super) directory: String,
    /// The partition's high watermark when the backup started, or `None` if it had no leader.
    pub(super) goal: Option<u64>,
    pub(super) is_compacted_only: bool,
    /// The state saved so far, initially that of the earlier backup. It is always consistent, so a checkpoint can be
    /// taken at any time.
    pub(super) saved: Mutex<SavedPartition>,
}

/// The reason why a partition was not saved.
#[derive(Debug)]
pub(super) enum PartitionSaveError {
    /// The partition could not be read from the cluster. Other partitions may still be saved.
    Source(Failure),
    /// Writing to the directory or bucket failed.
    Storage(Failure),
    /// The source changed in a way that invalidates what was read.
    Stale,
}

/// Reads a partition file by file.
struct Reader<'a> {
    work: &'a PartitionSaveJob<'a>,
    /// The partition's state after the last file that was read, with an empty file list.
    state: SavedPartition,
    end: u64,
    /// The next offset to fetch.
    fetched: u64,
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
    _memory: SemaphorePermit<'a>,
}

impl<'a> BackupWriter<'a> {
    /// Returns a writer for a location that already contains the files in `existing`.
    pub(super) fn new(storage: &'a Storage, existing: &'a Listing) -> Self {
        let (files, bytes_written) = (Semaphore::new(FILES_AT_ONCE), AtomicU64::default());
        Self { storage, existing, files, bytes_written, warnings: Mutex::default() }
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
    pub(super) async fn save(&self, work: &PartitionSaveJob<'_>) -> Result<(), PartitionSaveError> {
        for _attempt in 0..ATTEMPTS_MAX {
            match self.attempt(work).await {
                Err(PartitionSaveError::Stale) => {}
                result => return result,
            }
            let deadline = Instant::now() + COMPACTION_WAIT_MAX;
            while TombstoneHorizon::of(
                &work.log.history().await.map_err(PartitionSaveError::Source)?,
            )
            .is_none()
            {
                if Instant::now() >= deadline {
                    return Err(PartitionSaveError::Source(compaction_stuck(&work.log.name())));
                }
                sleep(COMPACTION_CHECK).await;
            }
        }
        Err(PartitionSaveError::Stale)
    }

    async fn attempt(&self, work: &PartitionSaveJob<'_>) -> Result<(), PartitionSaveError> {
        let history = work.log.history().await.map_err(PartitionSaveError::Source)?;
        let earlier = work.saved.lock().clone();
        let mut state =
            self.reusable(work, earlier, &history).await.map_err(PartitionSaveError::Source)?;
        *work.saved.lock() = state.clone();
        state.files.clear();
        let end = history.ends.high_watermark.min(work.goal.unwrap_or(u64::MAX));
        let (fetched, horizon) = (state.next, TombstoneHorizon::of(&history));
        let mut reader = Reader { work, state, end, fetched, batches: VecDeque::new(), horizon };
        reader.extend_past_compaction(&history);
        let files = stream::try_unfold(reader, |mut reader| async {
            Ok(reader.next_file(&self.files).await?.map(|file| (file, reader)))
        });
        let mut written =
            pin!(files.map_ok(|file| self.write(work, file)).try_buffered(FILES_AT_ONCE));
        while let Some((file, state)) = written.try_next().await? {
            let mut saved = work.saved.lock();
            let mut files = std::mem::take(&mut saved.files);
            files.push(file);
            files.retain(|file| file.next > state.log_start);
            *saved = SavedPartition { files, ..state };
        }
        work.saved.lock().is_complete = true;
        Ok(())
    }

    /// Returns the state to resume from: the files of an earlier backup that still match the partition.
    async fn reusable(
        &self,
        work: &PartitionSaveJob<'_>,
        mut saved: SavedPartition,
        history: &PartitionHistory,
    ) -> Result<SavedPartition, Failure> {
        let (name, log_start, compaction) =
            (work.log.name(), history.ends.log_start_offset, history.compaction_decided);
        let is_continued = match lineage::compare(&saved.epochs, history, saved.next) {
            _ if saved.next <= log_start || planted!(BackupKeepsLost) => Some(true),
            Lineage::Shorter | Lineage::Diverged | Lineage::Recovered => Some(false),
            Lineage::Same => has_last_batch(&work.log, &saved).await?.or(Some(true)),
            Lineage::Unknown => has_last_batch(&work.log, &saved).await?,
        };
        if is_continued == Some(false) {
            self.warnings.lock().push(format!(
                "{name} has lost records before offset {} since the last backup, which still \
                 contains them; reading the partition again",
                saved.next
            ));
        } else if (1..log_start).contains(&saved.next) && !work.is_compacted_only {
            let (first, last) = (saved.next, log_start - 1);
            let warning = format!(
                "{name}: offsets {first} to {last} were removed before they were backed up"
            );
            self.warnings.lock().push(warning);
        }
        let is_current = saved.compaction == Some(compaction) || planted!(BackupKeepsDeleted);
        if is_continued != Some(true) || !is_current {
            saved.files.clear();
        }
        saved.files.retain(|file| file.next > log_start);
        let intact =
            saved.files.iter().take_while(|it| it.is_in(self.existing, &it.path(&work.directory)));
        saved.files.truncate(intact.count());
        if saved.files.first().is_some_and(|file| file.first > log_start) {
            saved.files.clear();
        }
        let next = saved.files.last().map_or(log_start, |file| file.next);
        let is_settled = compaction == history.compaction_applied || !saved.files.is_empty();
        Ok(SavedPartition {
            log_start,
            next,
            is_complete: false,
            leader_epoch: history.ends.leader_epoch,
            epochs: history.epochs.clone(),
            compaction: (is_settled && compaction != UNKNOWN_COMPACTION).then_some(compaction),
            last_batch: saved.last_batch.filter(|_| next == saved.next && !saved.files.is_empty()),
            files: saved.files,
        })
    }

    async fn write(
        &self,
        work: &PartitionSaveJob<'_>,
        file: PendingBackupFile<'_>,
    ) -> Result<(SavedFile, SavedPartition), PartitionSaveError> {
        let bytes = batch::bytes_of(&file.batches);
        let pieces: Vec<Bytes> = file.batches.into_iter().map(RecordBatch::into_bytes).collect();
        let hashed = blocking(move || {
            let sum = pieces.iter().fold(Sha256::new(), Digest::chain_update).finalize();
            (format!("{sum:x}"), pieces)
        });
        let failed = |error: String| PartitionSaveError::Storage(Failure::new(Exit::Failed, error));
        let (sha256, pieces) = hashed.await.map_err(|error| failed(error.to_string()))?;
        let saved = SavedFile::new(file.first, file.state.next, bytes, sha256);
        let path = saved.path(&work.directory);
        if !saved.is_in(self.existing, &path) {
            self.storage
                .write(&path, join_small(pieces))
                .await
                .map_err(PartitionSaveError::Storage)?;
            self.bytes_written.fetch_add(bytes, Ordering::Relaxed);
        }
        Ok((saved, file.state))
    }
}

impl Reader<'_> {
    /// Extends the range to read up to the compaction point. Compaction may have removed a value in favor of a later
    /// record with the same key, and the backup must include that record.
    fn extend_past_compaction(&mut self, history: &PartitionHistory) {
        if history.compaction_decided != UNKNOWN_COMPACTION {
            self.end = self.end.max(history.compaction_decided.compacted_below);
        }
    }

    async fn next_file<'s>(
        &mut self,
        files: &'s Semaphore,
    ) -> Result<Option<PendingBackupFile<'s>>, PartitionSaveError> {
        if self.state.next >= self.end {
            return Ok(None);
        }
        let memory = files.acquire().await.expect("the semaphore is never closed");
        let (first, mut batches, mut bytes) = (self.state.next, Vec::new(), 0);
        while self.state.next < self.end && bytes < FILE_BYTES {
            match self.batches.pop_front() {
                Some(batch) if span(&batch).start >= self.end => self.state.next = self.end,
                Some(batch) => {
                    self.state.next = span(&batch).end;
                    bytes += batch::bytes_of(std::slice::from_ref(&batch));
                    batches.push(batch);
                }
                None if self.state.next < self.fetched => {
                    self.state.next = self.fetched.min(self.end);
                }
                None => self.fetch().await?,
            }
        }
        self.state.next = self.state.next.max(self.state.log_start);
        let last_whole = batches.iter().rfind(|batch| is_whole(batch));
        self.state.last_batch = last_whole.map(fingerprint).or(self.state.last_batch);
        if batches.is_empty() {
            batches.push(batch::hole_before(self.state.next));
        }
        Ok(Some(PendingBackupFile { first, batches, state: self.state.clone(), _memory: memory }))
    }

    async fn fetch(&mut self) -> Result<(), PartitionSaveError> {
        let from = self.fetched;
        let (page, history) =
            read_with_history(&self.work.log, from).await.map_err(PartitionSaveError::Source)?;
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
        if !self.work.is_compacted_only {
            self.state.log_start = self.state.log_start.max(page.log_start);
        }
        self.extend_past_compaction(&history);
        (self.state.epochs, self.state.leader_epoch) = (history.epochs, history.ends.leader_epoch);
        self.fetched = page.next;
        self.batches = page.batches.into();
        self.batches.retain(|batch| batch.record_count() > 0);
        Ok(())
    }
}

fn fingerprint(batch: &RecordBatch) -> Fingerprint {
    let checksum = crc32c::crc32c(batch.bytes().get(UNCHECKED_BYTES..).unwrap_or_default());
    Fingerprint { base_offset: span(batch).start, checksum }
}

/// Returns whether the log still contains the last batch of its backup, or `None` if that cannot be determined.
async fn has_last_batch(
    log: &RemoteLog<'_>,
    saved: &SavedPartition,
) -> Result<Option<bool>, Failure> {
    let Some(expected) = saved.last_batch else { return Ok(None) };
    let page = log.read(expected.base_offset, 1).await?;
    let found =
        page.batches.first().filter(|it| is_whole(it) && span(it).contains(&expected.base_offset));
    Ok(found.map(|batch| fingerprint(batch) == expected))
}

/// Coalesces small buffers into buffers of about 1 MiB, because writing each one costs a system call.
fn join_small(pieces: Vec<Bytes>) -> Vec<Bytes> {
    const PIECE_BYTES: usize = 1 << 20;
    let (mut joined, mut run) = (Vec::new(), Vec::new());
    for piece in pieces {
        if run.is_empty() && piece.len() >= PIECE_BYTES / 16 {
            joined.push(piece);
            continue;
        }
        run.extend_from_slice(&piece);
        if run.len() >= PIECE_BYTES {
            joined.push(std::mem::take(&mut run).into());
        }
    }
    joined.extend((!run.is_empty()).then(|| run.into()));
    joined
}
