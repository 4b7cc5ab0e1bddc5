//! The producers of `ottla bench transactions`.

use super::recorder::Recorder;
use crate::options::Load;
use crate::wire::producer::KafkaProducer;
use crate::wire::record::{RecordWriter, Tally};
use cli::clock;
use cli::failure::Failure;
use protocol::batch::BatchBuilder;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of partitions in a small transaction.
const SMALL_PARTITIONS: u32 = 3;
/// An upper bound of the bytes that a record adds to its value in a batch.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// What each producer repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pattern {
    /// One batch to every partition, without a transaction.
    Idempotent,
    /// A transaction that writes such batches for the given time.
    Transactional(Duration),
    /// A transaction of one record in each of three partitions, and one group offset.
    Small,
}

/// One producer and its records.
#[derive(Debug)]
pub(crate) struct TransactionWorker {
    pub(crate) producer: KafkaProducer,
    pub(crate) writer: RecordWriter,
    pub(crate) load: Arc<Load>,
    /// The position of this producer among all producers.
    pub(crate) number: u32,
}

/// What a producer wrote, including the warm-up.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Written {
    /// The acknowledged records. Those of a transaction count once it has committed.
    pub(crate) tally: Tally,
    /// The repetitions of the pattern. A small transaction commits this count as its group offset.
    pub(crate) repetitions: u64,
}

impl TransactionWorker {
    /// Repeats the pattern until the window ends. Records each repetition that completes within the
    /// window, with the latency of its commit request. When this returns, all records are visible
    /// to consumers.
    pub(crate) async fn run(
        mut self,
        pattern: Pattern,
        window: Range<Instant>,
        recorder: Arc<Recorder>,
    ) -> Result<Written, Failure> {
        let mut written = Written::default();
        loop {
            written.repetitions += 1;
            let tally = self.write(pattern, written.repetitions).await?;
            let commit_started = Instant::now();
            if pattern != Pattern::Idempotent {
                self.producer.commit().await?;
            }
            written.tally += tally;
            let now = Instant::now();
            if now >= window.end {
                self.producer.init().await?;
                return Ok(written);
            }
            if now >= window.start {
                recorder.record_request(now - commit_started, tally.records, tally.bytes);
            }
        }
    }

    async fn write(&mut self, pattern: Pattern, repetition: u64) -> Result<Tally, Failure> {
        let partitions = self.load.partitions;
        let records = self.load.records_per_request;
        match pattern {
            Pattern::Idempotent => self.produce(0..partitions, records).await,
            Pattern::Transactional(interval) => {
                let commit_at = Instant::now() + interval;
                let mut tally = self.produce(0..partitions, records).await?;
                while Instant::now() < commit_at {
                    tally += self.produce(0..partitions, records).await?;
                }
                Ok(tally)
            }
            Pattern::Small => {
                let tally = self.produce(self.number..self.number + SMALL_PARTITIONS, 1).await?;
                self.producer.send_offset(repetition).await?;
                Ok(tally)
            }
        }
    }

    /// Writes a batch of `records` to each of the partitions, whose numbers wrap around at the end
    /// of the topic.
    async fn produce(&mut self, partitions: Range<u32>, records: usize) -> Result<Tally, Failure> {
        let mut tally = Tally::default();
        let mut value = Vec::new();
        let now = clock::now_ms();
        let capacity = records * (self.load.record_bytes + RECORD_OVERHEAD_BYTES);
        let mut batches = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let mut batch = BatchBuilder::with_capacity(capacity);
            for _ in 0..records {
                value.clear();
                tally += self.writer.write(0, &mut value);
                batch.push(now, None, Some(&value), std::iter::empty());
            }
            batches.push((partition % self.load.partitions, batch));
        }
        self.producer.produce(batches).await?;
        Ok(tally)
    }
}
