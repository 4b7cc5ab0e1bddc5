//! Writes failed records to their queue's dead-letter topic.
//!
//! A record is replicated as dying before its dead letter is written, and as dead only afterwards.
//! A new leader therefore repeats an unfinished write, and the idempotency key keeps that from
//! adding a second copy.
//!
//! Letters are first written in bulk. Those that this leaves unconfirmed are written one by one,
//! which handles their special cases and reports their errors.

use super::Queues;
use super::leader::QueueLeader;
use super::letter::{HEADER_PREFIX, Letter, Omission};
use super::reader::{Chunk, LogRecord};
use crate::routing::NotServed;
use futures::future::join_all;
use protocol::TopicName;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{DyingRecord, QueueSettings, names};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep};

/// The maximum number of partitions on a node that write dead letters at the same time.
pub(super) const WRITERS_MAX: usize = 32;
/// The maximum number of dead letters that one partition has in flight with calls of their own.
const SINGLE_LETTERS_MAX: usize = 64;
/// The maximum number of dead letters that one partition writes in bulk, which fill a Raft round.
const BULK_LETTERS_MAX: usize = 512;
/// The maximum size of the records of those letters.
const BULK_BYTES_MAX: usize = 2 << 20;
/// The memory of the chunks from which no more are read for the same write.
const CHUNKS_BYTES_MAX: usize = 512 << 10;
/// The size of a record above which its dead letter is encoded on a blocking thread.
const INLINE_RECORD_BYTES_MAX: usize = 64 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A dying record with its content, unless that was removed from the log.
struct Failure {
    dying: DyingRecord,
    record: Option<LogRecord>,
}

impl Failure {
    fn record_bytes(&self) -> usize {
        self.record.as_ref().map_or(0, |it| it.record.len_bytes())
    }
}

/// Returns how many of the first letters are written in bulk, from the sizes of their records. They
/// are a prefix, so that none overtakes an earlier one of its key. A single letter gains nothing.
fn bulk_count(record_bytes: impl IntoIterator<Item = usize>) -> usize {
    let mut total = 0;
    let fitting = record_bytes.into_iter().take_while(|bytes| {
        total += *bytes;
        total <= BULK_BYTES_MAX
    });
    let count = fitting.count();
    if count > 1 { count } else { 0 }
}

impl Queues {
    /// Writes the dead letters of a leader. It never returns.
    pub(super) async fn write_dead_letters(&self, leader: &Arc<QueueLeader>) {
        loop {
            let dying: Vec<_> =
                leader.update(|dispatcher, _| dispatcher.dying().take(BULK_LETTERS_MAX).collect());
            if dying.is_empty() {
                leader.state.lock().dead_letter_error = None;
                leader.has_dying.notified().await;
                continue;
            }
            let error = match Box::pin(self.write_next(leader, dying)).await {
                Ok(()) => None,
                Err(NotServed::Failed(error) | NotServed::Removed(error)) => Some(error.message),
                Err(NotServed::NotLeader { .. }) => {
                    Some(format!("{} has no quorum", leader.target.name))
                }
            };
            let previous =
                std::mem::replace(&mut leader.state.lock().dead_letter_error, error.clone());
            if let Some(error) = error {
                if previous.is_none() {
                    let queue = &leader.queue_name;
                    let partition = &leader.target.name;
                    tracing::warn!(queue, partition, error, "cannot write dead letters; retrying");
                }
                sleep(RETRY_BACKOFF).await;
            }
        }
    }

    /// Writes the dead letters of the first of `dying`, as far as the limits allow.
    async fn write_next(
        &self,
        leader: &Arc<QueueLeader>,
        dying: Vec<DyingRecord>,
    ) -> Result<(), NotServed> {
        if planted!(DeadBeforeDeadLetter) {
            leader.update(|dispatcher, _| {
                for record in &dying {
                    dispatcher.mark_dead(record.offset);
                }
            });
        }
        leader.commit().wait(Instant::now() + WRITE_TIMEOUT).await?;
        let _writer = self.dead_letter_writers.acquire().await;
        let mut failures = self.read_failures(leader, dying).await?;
        let settings = &leader.update(|dispatcher, _| Arc::clone(&dispatcher.settings));
        let stored = self.write_in_bulk(leader, settings, &failures).await;
        leader.update(|dispatcher, _| {
            for offset in &stored {
                dispatcher.mark_dead(*offset);
            }
        });
        failures.retain(|it| !stored.contains(&it.dying.offset));
        failures.truncate(SINGLE_LETTERS_MAX);
        // The letters of one key keep the order of their offsets. The others are independent.
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for failure in &failures {
            let key = failure.record.as_ref().and_then(|it| it.record.key());
            by_key.entry(key.ok_or(failure.dying.offset)).or_default().push(failure);
        }
        let mut writes = Vec::new();
        for same_key in by_key.into_values() {
            writes.push(async move {
                for failure in same_key {
                    self.write_letter(leader, settings, failure).await?;
                    leader.update(|dispatcher, _| dispatcher.mark_dead(failure.dying.offset));
                }
                Ok(())
            });
        }
        join_all(writes).await.into_iter().collect()
    }

    /// Reads the records of the first of `dying`, which are in the order of their offsets.
    async fn read_failures(
        &self,
        leader: &QueueLeader,
        dying: Vec<DyingRecord>,
    ) -> Result<Vec<Failure>, NotServed> {
        let log_start = leader.replica.watermark().log_start.get();
        let mut failures = Vec::new();
        let mut chunk: Option<Chunk> = None;
        let mut bytes = 0;
        for dying in dying {
            let offset = dying.offset;
            let is_read = chunk.as_ref().is_some_and(|it| it.offsets.contains(&offset));
            let exists = offset >= log_start || leader.state.lock().dispatcher.is_parked(offset);
            if exists && !is_read {
                if bytes >= CHUNKS_BYTES_MAX {
                    break;
                }
                match self.inspect(leader, offset).await {
                    Ok(next) => {
                        bytes += next.bytes;
                        chunk = Some(next);
                    }
                    Err(error) if failures.is_empty() => return Err(error),
                    // An unreadable record must not hold back the letters before it.
                    Err(_) => break,
                }
            }
            let record = chunk.as_ref().and_then(|it| it.get(offset).ok()).cloned();
            failures.push(Failure { dying, record });
        }
        Ok(failures)
    }

    /// Writes the first letters together. Returns the offsets of the records whose letters are
    /// known to be stored.
    async fn write_in_bulk(
        &self,
        leader: &QueueLeader,
        settings: &QueueSettings,
        failures: &[Failure],
    ) -> BTreeSet<u64> {
        let mut offsets = BTreeSet::new();
        let count = bulk_count(failures.iter().map(Failure::record_bytes));
        let Some(topic) = settings.dead_letter_topic.as_ref().filter(|_| count > 0) else {
            return offsets;
        };
        let letters: Vec<Letter> =
            failures.iter().take(count).map(|it| self.letter(leader, settings, it)).collect();
        let encoding = blocking(move || {
            let batches: Vec<_> = letters
                .iter()
                .map_while(|it| Some((it.partition_key().to_vec(), it.encode()?)))
                .collect();
            (letters, batches)
        });
        let Ok((letters, batches)) = encoding.await else { return offsets };
        for index in self.letters.append_letters(topic, batches).await.unwrap_or_default() {
            if let Some(letter) = letters.get(index) {
                self.count_if_incomplete(leader, letter);
                offsets.insert(letter.dying.offset);
            }
        }
        offsets
    }

    /// Writes one dead letter. If it cannot have its record, it still tells of the failure, and
    /// says what is missing.
    async fn write_letter(
        &self,
        leader: &QueueLeader,
        settings: &QueueSettings,
        failure: &Failure,
    ) -> Result<(), Error> {
        let Some(topic) = &settings.dead_letter_topic else { return Ok(()) };
        let mut letter = self.letter(leader, settings, failure);
        match self.append_letter(topic, &letter).await {
            Err(error) if error.kind == ErrorKind::RecordTooLarge && letter.record.is_ok() => {
                letter.record = Err(Omission::TooLarge);
                self.append_letter(topic, &letter).await?;
            }
            // An earlier attempt stored the letter while the original record still existed.
            Err(error) if error.kind == ErrorKind::KeyReused => return Ok(()),
            result => result?,
        }
        self.count_if_incomplete(leader, &letter);
        Ok(())
    }

    fn letter(&self, leader: &QueueLeader, settings: &QueueSettings, failure: &Failure) -> Letter {
        let DyingRecord { offset, serial, .. } = &failure.dying;
        Letter {
            queue: leader.queue_name.clone(),
            partition: leader.partition.clone(),
            dying: failure.dying.clone(),
            idempotency_key: format!(
                "{HEADER_PREFIX}{}/{}/{offset}/{serial}",
                leader.group(),
                leader.cursor
            ),
            timestamp: self.replicas.now_ms(),
            record: if settings.get(names::DEAD_LETTER_COPY) {
                failure.record.clone().ok_or(Omission::Removed)
            } else {
                Err(Omission::Disabled)
            },
        }
    }

    fn count_if_incomplete(&self, leader: &QueueLeader, letter: &Letter) {
        if let Err(omission @ (Omission::Removed | Omission::TooLarge)) = letter.record {
            self.incomplete_letters.fetch_add(1, Ordering::Relaxed);
            let reason = omission.as_str();
            tracing::debug!(
                queue = letter.queue,
                partition = leader.target.name,
                offset = letter.dying.offset,
                reason,
                "a dead letter lacks its record"
            );
        }
    }

    async fn append_letter(&self, topic: &TopicName, letter: &Letter) -> Result<(), Error> {
        let bytes = letter.record.as_ref().map_or(0, |it| it.record.len_bytes());
        let batch = if bytes <= INLINE_RECORD_BYTES_MAX {
            letter.encode()
        } else {
            let letter = letter.clone();
            blocking(move || letter.encode())
                .await
                .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?
        };
        let batch = batch.ok_or_else(|| {
            Error::new(ErrorKind::RecordTooLarge, "no batch can hold the dead letter")
        })?;
        let deadline = Instant::now() + WRITE_TIMEOUT;
        self.letters.append_letter(topic, letter.partition_key(), batch, deadline).await
    }

    /// Returns the number of dead letters that this node has written without their records,
    /// although the queue copies them.
    pub fn incomplete_letters(&self) -> u64 {
        self.incomplete_letters.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_write_takes_the_first_letters_that_fit_if_they_are_several() {
        const HALF: usize = BULK_BYTES_MAX / 2;
        for (record_bytes, expected) in [
            (vec![], 0),
            (vec![1], 0),
            (vec![0, 0], 2),
            (vec![HALF, HALF, 1], 2),
            (vec![1, 1, BULK_BYTES_MAX, 1], 2),
            (vec![1, BULK_BYTES_MAX, 1, 1], 0),
            (vec![BULK_BYTES_MAX + 1, 1, 1], 0),
        ] {
            assert_eq!(bulk_count(record_bytes.iter().copied()), expected, "{record_bytes:?}");
        }
    }
}
