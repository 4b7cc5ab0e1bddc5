//! `ottla consume` without a group: reads the selected partitions of one or more topics, and
//! commits nothing.
//!
//! Each partition starts as soon as its own offsets are known, so a partition without a leader does
//! not delay the others. A partition whose fetches keep failing for `--timeout` ends the command.
//!
//! While it follows, the command lists the topics periodically. It reads a partition that appears
//! later from its first record, so that nothing is missed between two listings.

use super::ConsumeArgs;
use super::printer::RecordPrinter;
use super::selection::{SelectedTopic, Selection};
use crate::held_back::{self, Watch};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::{self, Position};
use cli::record::BorrowedRecord;
use cli::size::{Count, pluralize};
use client::consumer::{AutoOffsetReset, PartitionEvent, StartPosition};
use client::{Client, Consumer, Error, Isolation, LogOffsets};
use futures::{Stream, StreamExt as _, stream};
use indicatif::ProgressBar;
use protocol::api::{HeldPartition, TopicSummary};
use protocol::batch::RecordBatch;
use protocol::{TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;
use uuid::Uuid;

/// The maximum number of partitions that one command reads.
const PARTITIONS_MAX: usize = 4000;
/// The maximum number of concurrent offset lookups. Each needs its own connection.
const LOOKUPS_MAX: usize = 1000;
/// The interval at which the command looks for new topics and partitions.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// The fetch size in bytes that all partitions share, followed by the minimum and maximum for one
/// partition. The consumer holds up to two responses per partition.
const FETCH_BYTES_ALL: u64 = 16 * 1024 * 1024;
const FETCH_BYTES_MIN: u64 = 32 * 1024;
const FETCH_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The maximum decompressed size of a batch.
const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The interval at which an idle command checks whether partitions have stalled or resumed.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Prints the records of the selected topics.
pub(super) async fn run(
    args: &ConsumeArgs,
    printer: RecordPrinter,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let selection = args.selection()?;
    let start = args.start().fixed();
    let until = args.until.map(Position::fixed);
    position::check_range(start, until.unwrap_or(Position::Latest))?;
    let follows = !args.no_follow && until.is_none();
    client.discover().await?;
    let topics = selection.resolve(client).await?;
    if let (Some(pattern), []) = (&args.topic_pattern, topics.as_slice()) {
        let message = format!("no topic matches {pattern:?}");
        if !follows {
            return Err(Failure::new(Exit::NotFound, message).hint(
                "the pattern must match the whole name; `ottla topic list` shows the topics",
            ));
        }
        output.note(format!("{message} yet; waiting for one"));
    }
    let consumer = client
        .consumer()
        .begin(AutoOffsetReset::Nowhere)
        .manual_commit()
        .request_timeout(client.timeout())
        .retry_timeout(client.timeout())
        .build()?;
    let mut reader = TopicReader {
        consumer,
        selection,
        topics: BTreeMap::new(),
        lookups: JoinSet::new(),
        lookup_slots: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        start,
        until: until.unwrap_or(Position::Latest),
        // Filter by the start time only if there is an end. Otherwise the time only selects the
        // first offset.
        since_ms: until.and(start.time_ms()),
        follows,
        printer,
        finished: BTreeMap::new(),
        limit: args.num.unwrap_or(u64::MAX),
        printed: 0,
        is_stalled: false,
        exit: Exit::Done,
        held: Vec::new(),
        watch: Watch::new(),
        bar: output.spinner_if_redirected("reading"),
    };
    reader.add_partitions(topics, start)?;
    reader.read(output).await?;
    reader.bar.finish_and_clear();
    if reader.printed < reader.limit {
        output.flush()?;
        held_back::add_causes(client, &mut reader.held).await;
        held_back::warn(&reader.held, output);
    }
    Ok(reader.exit)
}

/// Returns an endless stream of topic listings, one per [`DISCOVERY_INTERVAL`].
fn topic_listings(client: Client) -> impl Stream<Item = Result<Vec<TopicSummary>, Error>> {
    stream::unfold(client, |client| async move {
        sleep(DISCOVERY_INTERVAL).await;
        Some((client.topics().await, client))
    })
}

/// The offsets of a partition, once they have been looked up.
struct Lookup {
    at: TopicPartition,
    topic_id: Uuid,
    start: Position,
    /// The offsets that `start` and the end resolve to, and the range of the log.
    offsets: Result<(Range<u64>, LogOffsets), Error>,
}

/// Resolves the positions in a partition.
async fn look_up(
    client: Client,
    at: TopicPartition,
    topic_id: Uuid,
    start: Position,
    until: Position,
) -> Lookup {
    let offsets = async {
        let ends = client.log_offsets(&at.topic, at.partition).await?;
        let readable = ends.readable(client.isolation());
        let first = start.resolve(&client, &at.topic, at.partition, readable.clone()).await?;
        let end = until.resolve_end(&client, &at.topic, at.partition, readable).await?;
        Ok((first..end.max(first), ends))
    };
    let offsets = offsets.await;
    Lookup { at, topic_id, start, offsets }
}

const fn is_not_found(error: &Error) -> bool {
    matches!(error, Error::Refused { status: 404, .. })
}

fn out_of_range(at: &TopicPartition, offset: u64, ends: LogOffsets) -> Failure {
    let TopicPartition { topic, partition } = at;
    let LogOffsets { log_start, high_watermark, .. } = ends;
    let message = format!(
        "{topic} partition {partition}: offset {offset} is not in {log_start}..{high_watermark}"
    );
    Failure::new(Exit::Failed, message)
}

/// The state of one run.
struct TopicReader {
    consumer: Consumer,
    selection: Selection,
    /// The topics and partitions that are being looked up or read, or have been read to their end.
    topics: BTreeMap<TopicName, SelectedTopic>,
    lookups: JoinSet<Lookup>,
    lookup_slots: Arc<Semaphore>,
    start: Position,
    /// Where reading ends, without `follows`.
    until: Position,
    /// The earliest timestamp that is printed.
    since_ms: Option<i64>,
    /// Whether the command waits for new records at the end of a partition.
    follows: bool,
    printer: RecordPrinter,
    /// The number of partitions of each topic that have reached their end offset.
    finished: BTreeMap<TopicName, usize>,
    /// The number of records after which the command exits.
    limit: u64,
    printed: u64,
    /// Whether the fetches of any partition were failing at the last check.
    is_stalled: bool,
    /// A failure if records were removed before they were read.
    exit: Exit,
    /// The partitions in which reading ends at an open transaction, without `follows`.
    held: Vec<HeldPartition>,
    watch: Watch,
    bar: ProgressBar,
}

impl TopicReader {
    /// Prints records until the limit, or until every partition has reached its end offset.
    async fn read(&mut self, output: &mut Output) -> Result<(), Failure> {
        let mut listings = pin!(topic_listings(self.consumer.client().clone()));
        let mut needs_flush = false;
        while !self.is_done() {
            tokio::select! {
                biased;
                Some(lookup) = self.lookups.join_next() => {
                    self.assign(lookup.expect("a lookup neither panics nor is aborted"), output).await?;
                }
                Some(listing) = listings.next(), if self.follows => self.discover(listing, output)?,
                polled = self.consumer.poll_batch(STALL_CHECK_INTERVAL) => {
                    if let Some((at, event)) = polled? {
                        self.handle(&at, event, output).await?;
                        needs_flush = true;
                    } else if self.follows && self.watch.is_due() {
                        self.report_held_back(output).await;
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

    fn is_done(&self) -> bool {
        let is_finished = |topic: &SelectedTopic| {
            self.finished.get(&topic.name).copied().unwrap_or(0) == topic.partitions.len()
        };
        self.printed >= self.limit || (!self.follows && self.topics.values().all(is_finished))
    }

    /// Starts to look up those partitions of `topics` that are not being read yet.
    fn add_partitions(
        &mut self,
        topics: Vec<SelectedTopic>,
        start: Position,
    ) -> Result<(), Failure> {
        let mut added = Vec::new();
        for SelectedTopic { name, id, partitions } in topics {
            let known = self.topics.entry(name.clone()).or_insert_with(|| SelectedTopic {
                name: name.clone(),
                id,
                partitions: BTreeSet::new(),
            });
            let new = partitions.into_iter().filter(|it| known.partitions.insert(*it));
            added.extend(new.map(|partition| (TopicPartition::new(name.clone(), partition), id)));
        }
        let count: usize = self.topics.values().map(|topic| topic.partitions.len()).sum();
        if count > PARTITIONS_MAX {
            let count = pluralize(count, "partition");
            let message = format!(
                "the topics have {count}, but one command reads at most {PARTITIONS_MAX} without a group"
            );
            return Err(Failure::new(Exit::Usage, message).hint(
                "select fewer topics or --partitions, or share them between commands with --group",
            ));
        }
        let share = FETCH_BYTES_ALL / u64::try_from(count.max(1)).unwrap_or(u64::MAX);
        self.consumer.set_fetch_bytes(share.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX));
        for (at, topic_id) in added {
            let lookup = look_up(self.consumer.client().clone(), at, topic_id, start, self.until);
            let slots = Arc::clone(&self.lookup_slots);
            self.lookups.spawn(async move {
                let _slot = slots.acquire().await;
                lookup.await
            });
        }
        Ok(())
    }

    /// Starts to read the topics and partitions that are new in a listing.
    fn discover(
        &mut self,
        listing: Result<Vec<TopicSummary>, Error>,
        output: &Output,
    ) -> Result<(), Failure> {
        let topics = match listing {
            Ok(listing) => self.selection.filter(&listing),
            // If partitions are being read, their fetches report an outage.
            Err(error) if error.is_transient() && !self.topics.is_empty() => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        for topic in &topics {
            if self.topic_id(&topic.name).is_some_and(|id| id != topic.id) {
                self.remove_deleted(&topic.name, output)?;
            }
            if !self.topics.contains_key(&topic.name) {
                output.note(format!("reading the new topic {}", topic.name));
            }
        }
        self.add_partitions(topics, Position::Earliest)
    }

    fn topic_id(&self, name: &TopicName) -> Option<Uuid> {
        self.topics.get(name).map(|topic| topic.id)
    }

    /// Stops reading a topic that was deleted. Fails if the user named the topic.
    fn remove_deleted(&mut self, name: &TopicName, output: &Output) -> Result<(), Failure> {
        let message = format!("topic {name} was deleted");
        if !self.selection.is_pattern() {
            return Err(Failure::new(Exit::NotFound, message));
        }
        output.note(message);
        for partition in self.topics.remove(name).into_iter().flat_map(|topic| topic.partitions) {
            self.consumer.unassign(&TopicPartition::new(name.clone(), partition))?;
        }
        Ok(())
    }

    /// Starts to fetch a partition whose offsets have been looked up.
    async fn assign(&mut self, lookup: Lookup, output: &Output) -> Result<(), Failure> {
        let Lookup { at, topic_id, start, offsets } = lookup;
        if self.topic_id(&at.topic) != Some(topic_id) {
            return Ok(());
        }
        let (Range { start: first, end }, ends) = match offsets {
            Ok(offsets) => offsets,
            Err(error) => return self.recover(&at, start, error, output).await,
        };
        self.until.check_is_no_time(ends.high_watermark)?;
        if self.follows {
            return Ok(self.consumer.assign_range(at, first..u64::MAX)?);
        }
        if first > ends.high_watermark {
            return Err(out_of_range(&at, first, ends));
        }
        let readable = ends.readable(self.consumer.client().isolation()).end;
        if readable.max(first) < ends.high_watermark && self.until.reaches_beyond(readable) {
            self.held.extend(held_back::from_offsets(&at, ends));
        }
        Ok(self.consumer.assign_range(at, first..end)?)
    }

    /// Handles the failure of a partition that was to be read from `next`. Fails unless reading can
    /// continue.
    async fn recover(
        &mut self,
        at: &TopicPartition,
        next: Position,
        error: Error,
        output: &Output,
    ) -> Result<(), Failure> {
        if !is_not_found(&error) && !error.is_out_of_range() {
            return Err(self.partition_failure(at, error));
        }
        let client = self.consumer.client().clone();
        let topic_id = match client.describe(&at.topic).await {
            Ok(topic) if self.topic_id(&at.topic) == Some(topic.id) => topic.id,
            Err(error) if !is_not_found(&error) => return Err(error.into()),
            Ok(_) | Err(_) => return self.remove_deleted(&at.topic, output),
        };
        if error.is_out_of_range() || !self.follows {
            return self.skip_removed(at, error, output).await;
        }
        // The partition is so new that the broker did not know it yet.
        let lookup = look_up(client, at.clone(), topic_id, next, self.until);
        self.lookups.spawn(async move {
            sleep(DISCOVERY_INTERVAL).await;
            lookup.await
        });
        Ok(())
    }

    /// Converts the error of a partition into a failure. With a pattern, the hint shows how to skip
    /// a forbidden topic.
    fn partition_failure(&self, at: &TopicPartition, error: Error) -> Failure {
        let is_forbidden = matches!(error, Error::Refused { status: 403, .. });
        let failure = Failure::from(error);
        if is_forbidden && self.selection.is_pattern() {
            let topic = &at.topic;
            return failure
                .hint(format!("the pattern matches {topic}; skip it with --exclude {topic}"));
        }
        failure
    }

    async fn handle(
        &mut self,
        at: &TopicPartition,
        event: PartitionEvent,
        output: &mut Output,
    ) -> Result<(), Failure> {
        match event {
            PartitionEvent::Batch { batch, offsets } => {
                self.print(at, &batch, offsets, output).await?;
                // A poll that finds a batch does not yield, so Ctrl-C would go unnoticed during a
                // backlog.
                yield_now().await;
            }
            PartitionEvent::End => *self.finished.entry(at.topic.clone()).or_default() += 1,
            PartitionEvent::Failed(error) => {
                let next = self.consumer.position(at).map_or(Position::Earliest, Position::Offset);
                self.recover(at, next, error, output).await?;
            }
        }
        Ok(())
    }

    /// Resumes at the log start offset if retention or a trim removed the next records. Fails for
    /// any other error, and if the user requested exactly the removed offset.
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
        let ends = client.log_offsets(&at.topic, at.partition).await?;
        if next >= ends.log_start || self.start == Position::Offset(next) {
            return Err(out_of_range(at, next, ends));
        }
        self.exit = Exit::Failed;
        output.warn(format!(
            "{}: offsets {next}..{} were removed before they were read",
            self.label(at),
            ends.log_start
        ));
        Ok(self.consumer.seek(at, StartPosition::Offset(ends.log_start))?)
    }

    /// Returns the name of a partition in notes, which includes the topic only if there are
    /// several.
    fn label(&self, at: &TopicPartition) -> String {
        let TopicPartition { topic, partition } = at;
        match self.topics.len() {
            1 => format!("partition {partition}"),
            _ => format!("{topic} partition {partition}"),
        }
    }

    /// Warns about the transactions that stay open in the partitions that are read.
    async fn report_held_back(&mut self, output: &Output) {
        let client = self.consumer.client();
        if client.isolation() == Isolation::Uncommitted {
            return;
        }
        let partitions = self.topics.values().flat_map(|topic| {
            topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.0))
        });
        let held = held_back::in_partitions(client, partitions.collect()).await;
        self.watch.report(held, output);
    }

    /// Prints a note when the first partition stalls and when the last one resumes.
    fn report_stall(&mut self, output: &Output) {
        let first =
            self.consumer.partition_delays().into_iter().min_by_key(|(_, delay)| delay.since);
        let was_stalled = std::mem::replace(&mut self.is_stalled, first.is_some());
        match first {
            Some((at, delay)) if !was_stalled => {
                let cause = Failure::from(delay.error).message;
                output.note(format!("{}: {cause}; retrying", self.label(&at)));
            }
            None if was_stalled => output.note("reading resumed"),
            Some(_) | None => {}
        }
    }

    /// Prints the records of a batch that are within `offsets` and the range of times.
    async fn print(
        &mut self,
        at: &TopicPartition,
        batch: &RecordBatch,
        offsets: Range<u64>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let topic = &at.topic;
        let partition = at.partition;
        let corrupt = |error| {
            let offset = batch.base_offset();
            Failure::new(
                Exit::Failed,
                format!("{topic} partition {partition} offset {offset}: {error}"),
            )
        };
        let records = batch.decode(DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
        let until_ms = self.until.time_ms();
        for record in records.iter_from(i64::try_from(offsets.start).unwrap_or(i64::MAX)) {
            if self.printed == self.limit {
                break;
            }
            let record = record.map_err(corrupt)?;
            if record.offset.cast_unsigned() >= offsets.end {
                break;
            }
            if self.since_ms.is_some_and(|since| record.timestamp < since)
                || until_ms.is_some_and(|until| record.timestamp >= until)
            {
                continue;
            }
            let record = BorrowedRecord { topic, partition, record: &record };
            self.printer.print(&record, output).await?;
            self.printed += 1;
        }
        self.bar.set_message(format!("{} records", Count(self.printed)));
        Ok(())
    }
}
