//! One partition made a copy of another log, offset by offset: what restoring a backup and mirroring a cluster share.
//!
//! Nothing is noted about how far a copy is: it goes on where the partition ends. So it may be broken off at any time.

use super::exit::Exit;
use super::failure::Failure;
use client::{Backoff, Client, Error, FetchAt, Fetched, PartitionId, TopicName};
use protocol::batch::{HEADER_BYTES, RecordBatch};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Bytes of batches that are read at once, and written at once. One batch may be larger.
const PAGE_BYTES: usize = 4 << 20;

/// Reads whole batches from an offset on; asks again while a broker says that this helps.
pub(super) async fn read_batches(
    client: &Client,
    topic: &TopicName,
    partition: PartitionId,
    offset: u64,
) -> Result<Fetched, Error> {
    let deadline = Instant::now() + client.timeout();
    let mut backoff = Backoff::default();
    loop {
        let bytes_max = u64::try_from(PAGE_BYTES).expect("a few mebibytes");
        let wait = Duration::ZERO;
        let at = FetchAt { topic, partition, offset, bytes_max, wait, leader: None };
        let error = match client.fetch(at, deadline).await {
            Ok(fetched) => return Ok(fetched),
            Err(error) => error,
        };
        let pause = backoff.next(error.retry_after());
        if !error.worth_repeating() || Instant::now() + pause >= deadline {
            return Err(error);
        }
        sleep(pause).await;
    }
}

/// Takes batches apart that a log gave.
pub(super) fn batches_of(what: &str, bytes: bytes::Bytes) -> Result<Vec<RecordBatch>, Failure> {
    RecordBatch::split_stored(bytes)
        .map_err(|error| Failure::new(Exit::DiskFailed, format!("{what}: {error}")))
}

/// The offset after a batch.
pub(super) fn end_of(batch: &RecordBatch) -> u64 {
    u64::try_from(batch.next_offset()).unwrap_or(0)
}

/// A partition that becomes a copy.
pub(super) struct LogCopy<'a> {
    client: &'a Client,
    topic: &'a TopicName,
    partition: PartitionId,
    /// Where it ends: the next offset to copy.
    end: u64,
}

impl<'a> LogCopy<'a> {
    /// The copy as it is now.
    pub(super) async fn open(
        client: &'a Client,
        topic: &'a TopicName,
        partition: PartitionId,
    ) -> Result<Self, Failure> {
        let end = client.ends(topic, partition).await?.high_watermark;
        Ok(Self { client, topic, partition, end })
    }

    /// The same where the end is known.
    pub(super) fn at(
        client: &'a Client,
        topic: &'a TopicName,
        partition: PartitionId,
        end: u64,
    ) -> Self {
        Self { client, topic, partition, end }
    }

    /// The next offset to copy.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Refuses to go on if the partition has other records than the log; `original` is the batch of the log that has the
    /// last offset of the partition.
    pub(super) async fn check(&self, original: &RecordBatch) -> Result<(), Failure> {
        let Some(last) = self.end.checked_sub(1) else { return Ok(()) };
        let found = read_batches(self.client, self.topic, self.partition, last).await?;
        let found = batches_of(&self.name(), found.batches)?;
        match found.first() {
            Some(own) if !is_copy(own, original) => Err(self.not_a_copy()),
            Some(_) | None => Ok(()),
        }
    }

    /// The failure of a partition that has other records.
    pub(super) fn not_a_copy(&self) -> Failure {
        let message =
            format!("{} has other records: it is no copy of what is copied here", self.name());
        // No command to type: it would go to the cluster that commands go to by themselves, which may be the original.
        Failure::new(Exit::Conflict, message)
            .hint("delete the topic at the cluster that is copied to, if nobody needs it there")
    }

    /// Appends the batches that it does not have yet.
    pub(super) async fn append(&mut self, batches: &[RecordBatch]) -> Result<(), Failure> {
        let begin = self.end;
        let mut left = batches.iter().filter(|batch| end_of(batch) > begin).peekable();
        let mut page = Vec::new();
        while let Some(batch) = left.next() {
            page.extend_from_slice(batch.bytes());
            let is_full = |next: &&RecordBatch| page.len() + next.bytes().len() > PAGE_BYTES;
            if left.peek().is_none_or(is_full) {
                let bytes = std::mem::take(&mut page).into();
                let ends = self.client.copy(self.topic, self.partition, bytes).await?;
                self.end = ends.high_watermark;
            }
        }
        Ok(())
    }

    /// Leaves offsets without records up to `end`: the next record gets that one, as in the log that is copied.
    pub(super) async fn extend_to(&mut self, end: u64) -> Result<(), Failure> {
        if self.end >= end {
            return Ok(());
        }
        // The broker fills what is before it.
        let last = i64::try_from(end - 1).expect("an offset of a batch");
        self.append(&[RecordBatch::hole(last, 1)]).await
    }

    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }
}

/// Whether a batch can be a copy of another. Of one that was compacted only the place is compared.
fn is_copy(copy: &RecordBatch, original: &RecordBatch) -> bool {
    let is_whole = |batch: &RecordBatch| batch.record_count() == batch.span();
    if !is_whole(copy) || !is_whole(original) {
        return true;
    }
    let place = |batch: &RecordBatch| (batch.base_offset(), batch.span(), batch.max_timestamp());
    place(copy) == place(original)
        && copy.bytes().get(HEADER_BYTES..) == original.bytes().get(HEADER_BYTES..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    fn batch(value: &'static str, producer: i64) -> RecordBatch {
        let record = Record { value: Some(value.into()), ..Record::default() };
        RecordBatch::build(&[record], Compression::None).with_producer(producer, 0, 0)
    }

    #[test]
    fn a_copy_has_the_same_records_and_no_producer() {
        let original = batch("a", 7);
        assert!(is_copy(&original.clone().without_producer(), &original));
        assert!(!is_copy(&batch("b", -1), &original));
        assert!(is_copy(&RecordBatch::hole(0, 4), &original), "it was compacted");
    }
}
