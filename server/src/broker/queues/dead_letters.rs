//! Writes failed records to their queue's dead-letter topic.
//!
//! A record is replicated as dying before its dead letter is written, and as dead only afterwards. A new leader
//! therefore repeats an unfinished write, and the idempotency key keeps that from adding a second copy.

use super::Queues;
use super::leader::QueueLeader;
use super::reader::Chunk;
use crate::broker::replicas::{AppendOptions, Idempotence, NewRecord};
use crate::broker::routing::NotServed;
use crate::error::{Error, ErrorKind};
use crate::queue::{DyingRecord, QueueSettings, names};
use futures::future::join_all;
use protocol::TopicName;
use protocol::batch::{Compression, Record};
use raft::Acks;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep};

/// The maximum number of partitions on a node that write dead letters at the same time.
pub(super) const WRITERS_MAX: usize = 32;
/// The maximum number of dead letters that one partition has in flight.
const LETTERS_MAX: usize = 64;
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
        let chunk = &Chunk::read(&self.replicas, &leader.target, first.offset, deadline).await?;
        let settings = &leader.update(|dispatcher, _| Arc::clone(&dispatcher.settings));
        let mut writes = Vec::new();
        for dying in dying.iter().filter(|it| chunk.offsets.contains(&it.offset)) {
            writes.push(async move {
                // Compaction may have removed the record. Its dead letter still tells of the failure.
                let record = chunk.get(dying.offset).ok().map(|found| &found.record);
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
        record: Option<&Record>,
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
        record: Option<&Record>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let key = format!(
            "{HEADER_PREFIX}{}/{}/{}/{}",
            leader.group(),
            leader.cursor,
            dying.offset,
            dying.serial
        );
        let mut append = self.replicas.append(
            topic.clone(),
            None,
            Compression::None,
            Idempotence::Key(key.into_bytes()),
        )?;
        let causes = cause_headers(leader, dying);
        let mut headers: Vec<(&str, Option<&[u8]>)> = Vec::new();
        let mut letter = NewRecord::default();
        if let Some(record) = record {
            (letter.key, letter.value) = (record.key.as_deref(), record.value.as_deref());
            let own =
                record.headers.iter().filter(|header| !header.name.starts_with(HEADER_PREFIX));
            headers.extend(own.map(|header| (header.name.as_str(), header.value.as_deref())));
        }
        headers.extend(causes.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes()))));
        append.push(letter, &headers.iter().copied())?;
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
