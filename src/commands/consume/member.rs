//! `ottla consume -g`: consumes as a member of a consumer group.
//!
//! The offsets of printed records are committed every second and on exit. The member then leaves
//! the group, so that other members take over its partitions immediately. Records that could not be
//! printed are not committed.

use super::ConsumeArgs;
use super::end_offsets::DrainEndOffsets;
use super::printer::RecordPrinter;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::position::Position;
use crate::commands::held_back::{self, Watch};
use crate::commands::topic;
use client::consumer::{AutoOffsetReset, Delay, Record, StartPosition};
use client::{Client, Consumer, Isolation};
use protocol::{TopicName, TopicPartition};
use server_core::coordinator::GroupName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// The interval between offset commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of records per poll.
const RECORDS_MAX: usize = 500;
/// How long one poll waits for records. The next poll follows immediately.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// Prints the records of the member's partitions until the `--num` limit is reached or a signal
/// arrives.
pub(super) async fn run(
    args: &ConsumeArgs,
    group: &GroupName,
    mut printer: RecordPrinter,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let start = start_position(args.start())?;
    // Fail early: the consumer would wait forever for a cluster or topic that does not exist.
    client.discover().await?;
    for topic in &args.topics {
        topic::describe_existing(client, topic).await?;
    }
    let mut drained = args.no_follow.then(DrainEndOffsets::default);
    let shutdown = shutdown_signal()?;
    tokio::pin!(shutdown);
    let mut remaining = args.num.unwrap_or(u64::MAX);
    let mut consumer = build_consumer(args, start, group, client)?;
    // When following, wait for the group indefinitely. With `--no-follow`, the timeout applies.
    let stall_timeout = args.no_follow.then(|| client.timeout());
    let mut is_stalled = false;
    let mut watch = Watch::new();
    let result = loop {
        if remaining == 0 {
            break Ok(Exit::Done);
        }
        let polled = tokio::select! {
            () = &mut shutdown => break Err(Failure::interrupted()),
            polled = poll_records(&mut consumer, remaining) => polled,
        };
        let records = match polled {
            Ok(records) => records,
            Err(error) => break Err(error.into()),
        };
        remaining -= u64::try_from(records.len()).unwrap_or(remaining).min(remaining);
        if let Err(error) = print(&records, &mut printer, output).await {
            rewind(&mut consumer, &records)?;
            break Err(error);
        }
        let delay = consumer.delay();
        if let Some(delay) = delay.as_ref().filter(|delay| has_timed_out(delay, stall_timeout)) {
            break Err(delay.error.clone().into());
        }
        report_delay(&mut is_stalled, delay.as_ref(), output);
        if let Some(drained) = &mut drained {
            match drained.is_drained(&consumer, group.as_str()).await {
                Ok(true) => {
                    held_back::add_causes(client, &mut drained.held).await;
                    held_back::warn(&drained.held, output);
                    break Ok(Exit::Done);
                }
                Ok(false) => {}
                Err(error) => break Err(error.into()),
            }
        } else if records.is_empty() && watch.is_due() {
            report_held_back(&consumer, &mut watch, output).await;
        }
    };
    let closed = consumer.close().await.map_err(Failure::from);
    match (result, closed) {
        (Ok(_), Err(closed)) => Err(closed),
        (result, _) => result,
    }
}

/// Warns about the transactions that stay open in the member's partitions.
async fn report_held_back(consumer: &Consumer, watch: &mut Watch, output: &Output) {
    if consumer.client().isolation() == Isolation::Uncommitted {
        return;
    }
    let assigned = consumer.partitions();
    let partitions = assigned.iter().map(|at| (at.topic.as_str(), at.partition.0)).collect();
    watch.report(held_back::in_partitions(consumer.client(), partitions).await, output);
}

/// Returns whether a delay has lasted for the whole timeout, if there is one.
fn has_timed_out(delay: &Delay, limit: Option<Duration>) -> bool {
    limit.is_some_and(|limit| delay.since.elapsed() >= limit)
}

/// Prints a note when consumption stalls and when it resumes.
fn report_delay(is_stalled: &mut bool, delay: Option<&Delay>, output: &Output) {
    match delay {
        Some(delay) if !*is_stalled => output.note(format!("{}; retrying", delay.error)),
        None if *is_stalled => output.note("reading resumed"),
        Some(_) | None => {}
    }
    *is_stalled = delay.is_some();
}

/// Returns the start position for partitions without a committed offset.
fn start_position(offset: Position) -> Result<AutoOffsetReset, Failure> {
    match offset {
        Position::Earliest => Ok(AutoOffsetReset::Earliest),
        Position::Latest => Ok(AutoOffsetReset::Latest),
        Position::Offset(_) | Position::BeforeEnd(_) | Position::Since(_) | Position::Ago(_) => {
            let message = "with --group, --offset must be earliest or latest, and applies only where \
                           the group has no committed offset";
            Err(Failure::new(Exit::Usage, message)
                .hint("`ottla group reset` changes the committed offsets"))
        }
    }
}

/// Builds a group consumer from the flags.
fn build_consumer(
    args: &ConsumeArgs,
    start: AutoOffsetReset,
    group: &GroupName,
    client: &Client,
) -> Result<Consumer, Failure> {
    let limit = args.num.and_then(|num| usize::try_from(num).ok()).unwrap_or(RECORDS_MAX);
    let builder = client
        .consumer()
        .group(group.as_str())
        .client_id("ottla-consume")
        .begin(start)
        .auto_commit(COMMIT_INTERVAL)
        .records_max(limit.clamp(1, RECORDS_MAX))
        .request_timeout(client.timeout());
    let builder = match (&args.topic_pattern, &args.exclude) {
        (Some(pattern), Some(exclude)) => builder.pattern(pattern).exclude(exclude),
        (Some(pattern), None) => builder.pattern(pattern),
        (None, _) => builder.topics(args.topics.iter().map(TopicName::as_str)),
    };
    Ok(builder.build()?)
}

/// Returns the next records, at most `remaining` of them, because every record that the consumer
/// returns will be committed.
async fn poll_records(
    consumer: &mut Consumer,
    remaining: u64,
) -> Result<Vec<Record>, client::Error> {
    if remaining < u64::try_from(RECORDS_MAX).unwrap_or(u64::MAX) {
        let next = timeout(POLL_TIMEOUT, consumer.next()).await;
        return next.map_or_else(|_elapsed| Ok(Vec::new()), |next| Ok(vec![next?]));
    }
    consumer.poll(POLL_TIMEOUT).await
}

async fn print(
    records: &[Record],
    printer: &mut RecordPrinter,
    output: &mut Output,
) -> Result<(), Failure> {
    for record in records {
        printer.print(record, output).await?;
    }
    // Records count as printed only once they are flushed.
    Ok(output.flush()?)
}

/// Seeks back to the first of `records` in each partition, so that they are not committed.
fn rewind(consumer: &mut Consumer, records: &[Record]) -> Result<(), Failure> {
    let mut first_offsets: BTreeMap<&Arc<TopicPartition>, u64> = BTreeMap::new();
    for record in records {
        first_offsets.entry(&record.at).or_insert(record.offset);
    }
    for (partition, first) in first_offsets {
        consumer.seek(partition, StartPosition::Offset(first))?;
    }
    Ok(())
}

/// Returns a future that resolves on SIGINT or SIGTERM.
fn shutdown_signal() -> Result<impl Future<Output = ()>, Failure> {
    let signals = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    let (Ok(mut interrupt), Ok(mut terminate)) = signals else {
        return Err(Failure::new(Exit::Failed, "cannot install the signal handlers"));
    };
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
