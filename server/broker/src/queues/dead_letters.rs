//! Writes failed records to their queue's dead-letter topic.
//!
//! A record is replicated as dying before its dead letter is written, and as dead only afterwards.
//! A new leader therefore repeats an unfinished write, and the idempotency key keeps that from
//! adding a second copy.

use super::Queues;
use super::leader::QueueLeader;
use super::letter::{HEADER_PREFIX, Letter, Omission};
use super::reader::LogRecord;
use crate::routing::NotServed;
use futures::future::join_all;
use protocol::TopicName;
use server_core::error::{Error, ErrorKind};
use server_core::queue::{DyingRecord, QueueSettings, names};
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep};

/// The maximum number of partitions on a node that write dead letters at the same time.
pub(super) const WRITERS_MAX: usize = 32;
/// The maximum number of dead letters that one partition has in flight.
const LETTERS_MAX: usize = 64;
/// The size of a record above which its dead letter is encoded on a blocking thread.
const INLINE_RECORD_BYTES_MAX: usize = 64 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

impl Queues {
    /// Writes the dead letters of a leader. It never returns.
    pub(super) async fn write_dead_letters(&self, leader: &Arc<QueueLeader>) {
        loop {
            let dying: Vec<_> =
                leader.update(|dispatcher, _| dispatcher.dying().take(LETTERS_MAX).collect());
            if dying.is_empty() {
                leader.state.lock().dead_letter_error = None;
                leader.has_dying.notified().await;
                continue;
            }
            let error = match Box::pin(self.write_next(leader, &dying)).await {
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

    /// Writes the dead letters of as many of `dying` as one read covers.
    async fn write_next(
        &self,
        leader: &Arc<QueueLeader>,
        dying: &[DyingRecord],
    ) -> Result<(), NotServed> {
        let Some(first) = dying.first() else { return Ok(()) };
        if planted!(DeadBeforeDeadLetter) {
            leader.update(|dispatcher, _| {
                for record in dying {
                    dispatcher.mark_dead(record.offset);
                }
            });
        }
        leader.commit().wait(Instant::now() + WRITE_TIMEOUT).await?;
        let _writer = self.dead_letter_writers.acquire().await;
        let log_start = leader.replica.watermark().log_start.get();
        let chunk = if first.offset < log_start {
            None
        } else {
            Some(self.inspect(leader, first.offset).await?)
        };
        let covered = chunk.as_ref().map_or(0..log_start, |chunk| chunk.offsets.clone());
        let settings = &leader.update(|dispatcher, _| Arc::clone(&dispatcher.settings));
        // The letters of one key keep the order of their offsets. The others are independent.
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for dying in dying.iter().filter(|it| covered.contains(&it.offset)) {
            let record = chunk.as_ref().and_then(|chunk| chunk.get(dying.offset).ok());
            let key = record.and_then(|it| it.record.key()).ok_or(dying.offset);
            by_key.entry(key).or_default().push((dying, record));
        }
        let mut writes = Vec::new();
        for letters in by_key.into_values() {
            writes.push(async move {
                for (dying, record) in letters {
                    self.write_letter(leader, settings, dying, record).await?;
                    leader.update(|dispatcher, _| dispatcher.mark_dead(dying.offset));
                }
                Ok(())
            });
        }
        join_all(writes).await.into_iter().collect()
    }

    /// Writes one dead letter. If it cannot have its record, it still tells of the failure, and
    /// says what is missing.
    async fn write_letter(
        &self,
        leader: &QueueLeader,
        settings: &QueueSettings,
        dying: &DyingRecord,
        record: Option<&LogRecord>,
    ) -> Result<(), Error> {
        let Some(topic) = &settings.dead_letter_topic else { return Ok(()) };
        let DyingRecord { offset, serial, .. } = dying;
        let mut letter = Letter {
            queue: leader.queue_name.clone(),
            partition: leader.partition.clone(),
            dying: dying.clone(),
            idempotency_key: format!(
                "{HEADER_PREFIX}{}/{}/{offset}/{serial}",
                leader.group(),
                leader.cursor
            ),
            timestamp: self.replicas.now_ms(),
            record: if settings.get(names::DEAD_LETTER_COPY) {
                record.cloned().ok_or(Omission::Removed)
            } else {
                Err(Omission::Disabled)
            },
        };
        match self.append_letter(topic, &letter).await {
            Err(error) if error.kind == ErrorKind::RecordTooLarge && letter.record.is_ok() => {
                letter.record = Err(Omission::TooLarge);
                self.append_letter(topic, &letter).await?;
            }
            // An earlier attempt has stored the letter, when its record was still there.
            Err(error) if error.kind == ErrorKind::KeyReused => return Ok(()),
            result => result?,
        }
        if let Err(omission @ (Omission::Removed | Omission::TooLarge)) = letter.record {
            self.incomplete_letters.fetch_add(1, Ordering::Relaxed);
            let reason = omission.as_str();
            tracing::debug!(
                queue = letter.queue,
                partition = leader.target.name,
                offset,
                reason,
                "a dead letter lacks its record"
            );
        }
        Ok(())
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
        self.replicas.append_letter(topic, letter.partition_key(), batch, deadline).await
    }

    /// Returns the number of dead letters that this node has written without their records,
    /// although the queue copies them.
    pub fn incomplete_letters(&self) -> u64 {
        self.incomplete_letters.load(Ordering::Relaxed)
    }
}
