//! Writes the files of one partition.
//!
//! The files of an earlier backup are reused only while the partition still has exactly their records. They are not if a
//! recovery has replaced the end of the log, or if the partition was compacted since. The partition is then read again, and only
//! files with new content are written.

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

/// A file ends once it has this size. It is in memory until it is written.
const FILE_BYTES: u64 = 16 << 20;
/// The files of all partitions that are being read or written. This bounds the command's memory.
const FILES_AT_ONCE: usize = 6;
/// How often a partition is read before its backup fails because it keeps changing under the reader.
const ATTEMPTS_MAX: usize = 5;
/// The bytes of a batch before its attributes: the offset, the length, the epoch, the version and the checksum.
const UNCHECKED_BYTES: usize = 21;

/// Writes the partitions of one backup.
pub(super) struct BackupWriter<'a> {
    storage: &'a Storage,
    /// The files that need not be written again.
    existing: &'a Listing,
    files: Semaphore,
    bytes_written: AtomicU64,
    warnings: Mutex<Vec<String>>,
}

/// One partition to save.
pub(super) struct PartitionSaveJob<'a> {
    pub(super) log: RemoteLog<'a>,
    pub(super) directory: String,
    /// The end of the partition when the backup began.
    pub(super) goal: Option<u64>,
    pub(super) is_compacted_only: bool,
    /// What is saved so far. It begins as the earlier backup left it, and is consistent at all times.
    pub(super) saved: Mutex<SavedPartition>,
}

/// The reason why a partition was not saved.
#[derive(Debug)]
pub(super) enum PartitionSaveError {
    /// The cluster did not serve it. Other partitions may still be saved.
    Source(Failure),
    /// The backup's location failed.
    Storage(Failure),
    /// The source changed in a way that invalidates what was read.
    Stale,
}

/// Reads a partition file by file.
struct Reader<'a> {
    work: &'a PartitionSaveJob<'a>,
    /// The partition up to the last file that was read, without its files.
    state: SavedPartition,
    end: u64,
    /// The offset after the last page.
    fetched: u64,
    /// The batches of that page that are in no file yet.
    batches: VecDeque<RecordBatch>,
    horizon: Option<TombstoneHorizon>,
}

/// A file that is not written yet.
struct PendingBackupFile<'a> {
    first: u64,
    batches: Vec<RecordBatch>,
    /// The partition with this file as its last.
    state: SavedPartition,
    _memory: SemaphorePermit<'a>,
}

impl<'a> BackupWriter<'a> {
    /// Returns a saver for a location that has the files `existing`.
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

    /// Returns the part of an earlier backup that the partition still has, ready to be continued.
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
                "{name} has lost records before offset {} since the last backup, which still has \
                 them; reading the partition again",
                saved.next
            ));
        } else if (1..log_start).contains(&saved.next) && !work.is_compacted_only {
            let (first, last) = (saved.next, log_start - 1);
            let warning =
                format!("{name} removed offsets {first} to {last} before any backup had them");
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
    /// Moves the end so that it includes the records in whose favour compaction has removed earlier ones.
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
        let memory = files.acquire().await.expect("it is never closed");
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

/// Returns whether a log still has the last batch of its backup, or `None` if that cannot be told.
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

/// Joins pieces into ones of about a mebibyte, because each piece costs a system call.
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
