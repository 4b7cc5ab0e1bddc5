//! `ottla consume` without a group: reads the requested partitions of one topic, and commits nothing.
//!
//! Each partition starts as soon as its own offsets are known, so a partition without a leader does not delay the
//! others. A partition whose fetches keep failing for `--timeout` ends the command.

use super::{ConsumeArgs, OutputTemplate};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::position::{PartitionChoice, Position};
use crate::cli::record::{BorrowedRecord, RecordAsJson};
use crate::cli::size::Count;
use crate::commands::topic;
use client::consumer::{AutoOffsetReset, PartitionEvent, StartPosition};
use client::{Client, Consumer, Error, OffsetRange};
use indicatif::ProgressBar;
use protocol::batch::RecordBatch;
use protocol::{PartitionId, TopicName, TopicPartition};
use std::collections::BTreeSet;
use std::future::ready;
use std::ops::Range;
use std::time::Duration;
use tokio::task::{JoinSet, yield_now};

/// The fetch size in bytes that all partitions share, followed by the minimum and maximum for one partition. The
/// consumer holds up to two responses per partition.
const FETCH_BYTES_ALL: u64 = 16 * 1024 * 1024;
const FETCH_BYTES_MIN: u64 = 32 * 1024;
const FETCH_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The maximum decompressed size of a batch.
const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The interval at which an idle command checks whether partitions have stalled or resumed.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Prints the records of a topic.
pub(super) async fn run(
    args: ConsumeArgs,
    name: TopicName,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    client.discover().await?;
    let topic = topic::describe_existing(client, &name).await?;
    let all = topic.partitions.iter().map(|at| at.partition);
    let partitions = requested_partitions(&args, &name, &all.collect())?;
    let share = FETCH_BYTES_ALL / u64::try_from(partitions.len().max(1)).unwrap_or(u64::MAX);
    let consumer = client
        .consumer()
        .begin(AutoOffsetReset::Nowhere)
        .manual_commit()
        .fetch_bytes(share.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX))
        .request_timeout(client.timeout())
        .retry_timeout(client.timeout())
        .build()?;
    let mut lookups = JoinSet::new();
    for &partition in &partitions {
        let at = TopicPartition::new(name.clone(), PartitionId(partition));
        lookups.spawn(look_up_range(client.clone(), at, args.offset, args.no_follow));
    }
    let mut reader = TopicReader {
        consumer,
        start: args.offset,
        template: args.template.unwrap_or_default(),
        unfinished: partitions.len(),
        limit: args.num.unwrap_or(u64::MAX),
        printed: 0,
        is_stalled: false,
        bar: output.spinner_if_redirected("reading"),
    };
    reader.read(lookups, output).await?;
    reader.bar.finish_and_clear();
    Ok(Exit::Done)
}

/// Returns the requested partitions, or all partitions if none were specified.
fn requested_partitions(
    args: &ConsumeArgs,
    topic: &TopicName,
    all: &BTreeSet<u32>,
) -> Result<BTreeSet<u32>, Failure> {
    let named: BTreeSet<u32> =
        args.partitions.iter().filter_map(|choice| choice.number()).collect();
    if named.is_empty() || args.partitions.contains(&PartitionChoice::Any) {
        return Ok(all.clone());
    }
    match named.difference(all).next() {
        None => Ok(named),
        Some(partition) => {
            let count = all.len();
            let message = format!("topic {topic} has no partition {partition}: it has {count}");
            Err(Failure::new(Exit::NotFound, message))
        }
    }
}

/// A partition and the offsets to read from it.
type RangeLookup = Result<(TopicPartition, Range<u64>), Failure>;

/// Resolves `--offset` and `--no-follow` to a range of offsets.
async fn look_up_range(
    client: Client,
    at: TopicPartition,
    start: Position,
    no_follow: bool,
) -> RangeLookup {
    let ends = client.offset_range(&at.topic, at.partition).await?;
    let start = start.resolve(&client, &at.topic, at.partition, ends).await?;
    let end = if no_follow { ends.high_watermark } else { u64::MAX };
    if start > end {
        return Err(out_of_range(&at, start, ends));
    }
    Ok((at, start..end))
}

fn out_of_range(at: &TopicPartition, offset: u64, ends: OffsetRange) -> Failure {
    let TopicPartition { topic, partition } = at;
    let OffsetRange { log_start, high_watermark } = ends;
    let message = format!(
        "{topic} partition {partition}: offset {offset} is not in {log_start}..{high_watermark}"
    );
    Failure::new(Exit::Failed, message)
}

/// The state of one run.
struct TopicReader {
    consumer: Consumer,
    start: Position,
    template: OutputTemplate,
    /// The number of partitions that have not reached their end offset.
    unfinished: usize,
    /// The number of records after which the command exits.
    limit: u64,
    printed: u64,
    /// Whether the fetches of any partition were failing at the last check.
    is_stalled: bool,
    bar: ProgressBar,
}

impl TopicReader {
    /// Prints records until the limit, or until every partition has reached its end offset.
    async fn read(
        &mut self,
        mut lookups: JoinSet<RangeLookup>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let mut needs_flush = false;
        while self.unfinished > 0 && self.printed < self.limit {
            tokio::select! {
                biased;
                Some(lookup) = lookups.join_next() => {
                    let (at, offsets) = lookup.expect("a lookup neither panics nor is aborted")?;
                    self.consumer.assign_range(at, offsets)?;
                }
                polled = self.consumer.poll_batch(STALL_CHECK_INTERVAL) => {
                    if let Some((at, event)) = polled? {
                        self.handle(&at, event, output).await?;
                        needs_flush = true;
                    }
                    self.report_stall(output);
                }
                // Flush only when no batch is ready, so that a backlog is printed in large writes.
                () = ready(()), if needs_flush => {
                    output.flush()?;
                    needs_flush = false;
                }
            }
        }
        Ok(())
    }

    async fn handle(
        &mut self,
        at: &TopicPartition,
        event: PartitionEvent,
        output: &mut Output,
    ) -> Result<(), Failure> {
        match event {
            PartitionEvent::Batch { batch, offsets } => {
                self.print(at, &batch, offsets.start, output)?;
                // A poll that finds a batch does not yield, so Ctrl-C would go unnoticed during a backlog.
                yield_now().await;
            }
            PartitionEvent::End => self.unfinished -= 1,
            PartitionEvent::Failed(error) => self.skip_removed(at, error, output).await?,
        }
        Ok(())
    }

    /// Resumes at the log start offset if retention or a trim removed the next records. Fails for any other error, and
    /// if the user requested exactly the removed offset.
    async fn skip_removed(
        &mut self,
        at: &TopicPartition,
        error: Error,
        output: &Output,
    ) -> Result<(), Failure> {
        let Some(next) = self.consumer.position(at).filter(|_| error.is_out_of_range()) else {
            return Err(error.into());
        };
        let client = self.consumer.client().clone();
        let ends = client.offset_range(&at.topic, at.partition).await?;
        if next >= ends.log_start || self.start == Position::Offset(next) {
            return Err(out_of_range(at, next, ends));
        }
        output.note(format!(
            "partition {}: offsets {next}..{} were removed before they were read",
            at.partition, ends.log_start
        ));
        Ok(self.consumer.seek(at, StartPosition::Offset(ends.log_start))?)
    }

    /// Prints a note when the first partition stalls and when the last one resumes.
    fn report_stall(&mut self, output: &Output) {
        let first =
            self.consumer.partition_delays().into_iter().min_by_key(|(_, delay)| delay.since);
        let was_stalled = std::mem::replace(&mut self.is_stalled, first.is_some());
        match first {
            Some((at, delay)) if !was_stalled => {
                let cause = Failure::from(delay.error).message;
                output.note(format!("partition {}: {cause}; retrying", at.partition));
            }
            None if was_stalled => output.note("reading resumed"),
            Some(_) | None => {}
        }
    }

    /// Prints the records of a batch from offset `from`. An end offset is a high watermark, so no batch crosses it.
    fn print(
        &mut self,
        at: &TopicPartition,
        batch: &RecordBatch,
        from: u64,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let (topic, partition) = (&at.topic, at.partition);
        let corrupt = |error| {
            let offset = batch.base_offset();
            Failure::new(
                Exit::Failed,
                format!("{topic} partition {partition} offset {offset}: {error}"),
            )
        };
        let records = batch.decode(DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
        for record in records.iter_from(i64::try_from(from).unwrap_or(i64::MAX)) {
            if self.printed == self.limit {
                break;
            }
            let record = BorrowedRecord { topic, partition, record: &record.map_err(corrupt)? };
            match output.format() {
                Format::Json => output.json(&RecordAsJson(&record))?,
                Format::Text => self.template.print(&record, output)?,
            }
            self.printed += 1;
        }
        self.bar.set_message(format!("{} records", Count(self.printed)));
        Ok(())
    }
}
