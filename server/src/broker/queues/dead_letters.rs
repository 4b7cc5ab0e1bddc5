//! Writes failed records to their queue's dead-letter topic.
//!
//! A record is replicated as dying before its dead letter is written, and as dead only afterwards. A new leader
//! therefore repeats an unfinished write, and the idempotency key keeps that from adding a second copy.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::{Chunk, LogRecord};
use crate::broker::replicas::{AppendOptions, Idempotence, NewRecord};
use crate::broker::routing::NotServed;
use crate::error::{Error, ErrorKind};
use crate::queue::{DyingRecord, QueueSettings, names};
use futures::future::join_all;
use protocol::TopicName;
use protocol::batch::{Compression, RecordRef};
use raft::Acks;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep};

/// The maximum number of partitions on a node that write dead letters at the same time.
pub(super) const WRITERS_MAX: usize = 32;
/// The maximum number of dead letters that one partition has in flight.
const LETTERS_MAX: usize = 64;
/// The maximum number of headers of a record that is copied to its dead letter.
const HEADERS_MAX: usize = 4096;
/// The maximum size of a record whose dead letter is compressed, which happens on the async runtime.
const COMPRESSED_RECORD_BYTES_MAX: usize = 8 << 20;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The prefix of the headers that describe the failure (KIP-1191).
const HEADER_PREFIX: &str = "__dlq.errors.";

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
                    let (queue, partition) = (&leader.queue_name, &leader.target.name);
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
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let chunk = &Chunk::read(self, &leader.target, first.offset, deadline).await?;
        let settings = &leader.update(|dispatcher, _| Arc::clone(&dispatcher.settings));
        let mut writes = Vec::new();
        for dying in dying.iter().filter(|it| chunk.offsets.contains(&it.offset)) {
            writes.push(async move {
                // Compaction may have removed the record. Its dead letter still tells of the failure.
                let record = chunk.get(dying.offset).ok();
                self.write_letter(leader, settings, dying, record, deadline).await?;
                leader.update(|dispatcher, _| dispatcher.mark_dead(dying.offset));
                Ok(())
            });
        }
        join_all(writes).await.into_iter().collect()
    }

    async fn write_letter(
        &self,
        leader: &QueueLeader,
        settings: &QueueSettings,
        dying: &DyingRecord,
        record: Option<&LogRecord>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Some(topic) = &settings.dead_letter_topic else { return Ok(()) };
        let record = record.filter(|_| settings.get(names::DEAD_LETTER_COPY));
        match self.append_letter(leader, topic, dying, record, deadline).await {
            Err(error) if error.kind == ErrorKind::RecordTooLarge && record.is_some() => {
                self.append_letter(leader, topic, dying, None, deadline).await
            }
            result => result,
        }
    }

    async fn append_letter(
        &self,
        leader: &QueueLeader,
        topic: &TopicName,
        dying: &DyingRecord,
        record: Option<&LogRecord>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let key = format!(
            "{HEADER_PREFIX}{}/{}/{}/{}",
            leader.group(),
            leader.cursor,
            dying.offset,
            dying.serial
        );
        // The record may fit into a batch only when it is compressed.
        let compression = record
            .filter(|it| it.record.len_bytes() <= COMPRESSED_RECORD_BYTES_MAX)
            .map_or(Compression::None, |it| it.batch.compression());
        let mut append = self.replicas.append(
            topic.clone(),
            None,
            compression,
            Idempotence::Key(key.into_bytes()),
        )?;
        let (record, causes) = (record.map(|it| it.record.decode()), cause_headers(leader, dying));
        let own: Vec<_> =
            record.iter().flat_map(RecordRef::headers).take(HEADERS_MAX + 1).collect();
        if own.len() > HEADERS_MAX {
            let message = format!("the record has more than {HEADERS_MAX} headers");
            return Err(Error::new(ErrorKind::RecordTooLarge, message));
        }
        let mut headers: Vec<_> = own.iter().map(|(name, value)| (&**name, *value)).collect();
        headers.retain(|(name, _)| !name.starts_with(HEADER_PREFIX));
        headers.extend(causes.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes()))));
        let (key, value) = record.map(|it| (it.key, it.value)).unwrap_or_default();
        append.push(NewRecord { key, value, ..NewRecord::default() }, &headers.iter().copied())?;
        let result =
            append.send(AppendOptions { acks: Acks::Quorum, expected_end: None, deadline }).await?;
        result.common_error().cloned().map_or(Ok(()), Err)
    }
}

fn cause_headers(leader: &QueueLeader, dying: &DyingRecord) -> [(String, String); 6] {
    let headers = [
        ("topic", leader.partition.topic.to_string()),
        ("partition", leader.partition.partition.to_string()),
        ("offset", dying.offset.to_string()),
        ("group", leader.queue_name.clone()),
        ("delivery.count", dying.deliveries.to_string()),
        ("message", dying.cause.to_string()),
    ];
    headers.map(|(name, value)| (format!("{HEADER_PREFIX}{name}"), value))
}
