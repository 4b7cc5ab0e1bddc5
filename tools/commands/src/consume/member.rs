//! `ottla consume -g`: consumes as a member of a consumer group.
//!
//! The offsets of [processed](super::destination) records are committed every second, before their
//! partitions move to another member, and on exit. The member then leaves the group, so that other
//! members take over its partitions immediately.

use super::ConsumeArgs;
use super::destination::Destination;
use super::end_offsets::DrainEndOffsets;
use super::printer::RecordPrinter;
use crate::held_back::{self, Watch};
use crate::topic;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::Position;
use client::consumer::{AutoOffsetReset, Commits, Delay, OnRebalance, Rebalance, Record};
use client::{Client, Commit, Consumer, Isolation};
use futures::future::{BoxFuture, poll_immediate};
use parking_lot::Mutex;
use protocol::{TopicName, TopicPartition};
use server_core::coordinator::GroupName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, timeout};

/// The interval between offset commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of records per poll.
const RECORDS_MAX: usize = 500;
/// How long one poll waits for records. The next poll follows immediately.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// The records that were handed to the destination, and are not committed yet.
#[derive(Clone)]
struct Delivered {
    destination: Destination,
    /// The offset after the last of them in each partition.
    offsets: Arc<Mutex<BTreeMap<Arc<TopicPartition>, u64>>>,
}

impl Delivered {
    fn add(&self, records: &[Record]) {
        let lasts = records.chunk_by(|a, b| a.at == b.at).filter_map(<[_]>::last);
        self.offsets.lock().extend(lasts.map(|last| (Arc::clone(&last.at), last.offset + 1)));
    }

    /// Returns the offsets to commit, once their records are processed. Returns none if that
    /// fails.
    async fn take_processed(&self) -> Vec<Commit> {
        let offsets = std::mem::take(&mut *self.offsets.lock());
        let processed = self.destination.await_processed().await;
        let offsets = offsets.into_iter().filter(|_| processed.is_ok());
        offsets.map(|(at, offset)| Commit::new((*at).clone(), offset)).collect()
    }
}

impl OnRebalance for Delivered {
    fn rebalance<'a>(
        &'a mut self,
        event: &'a Rebalance,
        commits: &'a Commits,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match event {
                // If this fails, the next owner reads the records again.
                Rebalance::Revoked(_) => drop(commits.commit(self.take_processed().await).await),
                Rebalance::Lost(_) => self.offsets.lock().clear(),
                Rebalance::Assigned(_) => {}
            }
        })
    }
}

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
    let destination = Destination::of(&args.command, args.at_most_once)?;
    // Fail early: the consumer would wait forever for a cluster or topic that does not exist.
    client.discover().await?;
    for topic in &args.topics {
        topic::describe_existing(client, topic).await?;
    }
    let mut drained = args.no_follow.then(DrainEndOffsets::default);
    let shutdown = shutdown_signal()?;
    tokio::pin!(shutdown);
    let mut remaining = args.num.unwrap_or(u64::MAX);
    let delivered = Delivered { destination: destination.clone(), offsets: Arc::default() };
    let mut consumer = build_consumer(args, start, group, client, delivered.clone())?;
    let mut next_commit = Instant::now() + COMMIT_INTERVAL;
    let mut committed = Vec::new();
    // When following, wait for the group indefinitely. With `--no-follow`, the timeout applies.
    let stall_timeout = args.no_follow.then(|| client.timeout());
    let mut is_stalled = false;
    let mut watch = Watch::new();
    let mut exit = Exit::Done;
    let result = loop {
        if remaining == 0 {
            break Ok(exit);
        }
        let polled = tokio::select! {
            () = &mut shutdown => break Err(Failure::interrupted()),
            polled = poll_records(&mut consumer, remaining) => polled,
        };
        let records = match polled {
            Ok(records) => records,
            // The consumer continues after records that were removed before it read them.
            Err(error) if error.is_out_of_range() => {
                output.warn(error.to_string());
                exit = Exit::Failed;
                continue;
            }
            Err(error) => break Err(error.into()),
        };
        remaining -= u64::try_from(records.len()).unwrap_or(remaining).min(remaining);
        if let Err(error) =
            deliver(&records, &mut consumer, &destination, &mut printer, output).await
        {
            break Err(error);
        }
        // Do not count the batch as delivered after Ctrl-C. The child command gets the signal too,
        // and may exit with 0 in the middle of the batch.
        if !args.command.is_empty() && poll_immediate(&mut shutdown).await.is_some() {
            break Err(Failure::interrupted());
        }
        delivered.add(&records);
        if Instant::now() >= next_commit {
            let result = tokio::select! {
                () = &mut shutdown => Err(Failure::interrupted()),
                result = begin_commit(&mut consumer, &destination, &mut committed) => result,
            };
            if let Err(failure) = result {
                break Err(failure);
            }
            next_commit = Instant::now() + COMMIT_INTERVAL;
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
                    break Ok(exit);
                }
                Ok(false) => {}
                Err(error) => break Err(error.into()),
            }
        } else if records.is_empty() && watch.is_due() {
            report_held_back(&consumer, &mut watch, output).await;
        }
    };
    let result = match result {
        Ok(exit) => tokio::select! {
            () = &mut shutdown => Err(Failure::interrupted()),
            result = commit_all(&mut consumer, &destination) => result.map(|()| exit),
        },
        Err(failure) => {
            // Commit only the processed records, because the consumer's positions may include
            // records that the destination did not get.
            consumer.commit_offsets(delivered.take_processed().await).await.ok();
            Err(failure)
        }
    };
    let closed = consumer.close().await.map_err(Failure::from);
    result.and_then(|exit| closed.map(|()| exit))
}

/// Hands over the records of one poll.
async fn deliver(
    records: &[Record],
    consumer: &mut Consumer,
    destination: &Destination,
    printer: &mut RecordPrinter,
    output: &mut Output,
) -> Result<(), Failure> {
    if records.is_empty() {
        return Ok(());
    }
    if *destination == Destination::AtMostOnce {
        consumer.commit().await?;
    }
    let print = async |output: &mut Output| {
        for record in records {
            printer.print(record, output).await?;
        }
        Ok(())
    };
    destination.deliver(output, print).await
}

/// Starts to commit the consumer's positions, unless they are still those in `committed`.
async fn begin_commit(
    consumer: &mut Consumer,
    destination: &Destination,
    committed: &mut Vec<(Arc<TopicPartition>, Option<u64>)>,
) -> Result<(), Failure> {
    let partitions = consumer.partitions().into_iter();
    let positions: Vec<_> =
        partitions.map(|at| (Arc::clone(&at), consumer.position(&at))).collect();
    if positions != *committed {
        destination.await_processed().await?;
        // A commit that fails is logged, and the next one covers its records.
        drop(consumer.commit_async().await?);
        *committed = positions;
    }
    Ok(())
}

async fn commit_all(consumer: &mut Consumer, destination: &Destination) -> Result<(), Failure> {
    destination.await_processed().await?;
    Ok(consumer.commit().await?)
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
    listener: Delivered,
) -> Result<Consumer, Failure> {
    let limit = args.num.and_then(|num| usize::try_from(num).ok()).unwrap_or(RECORDS_MAX);
    let builder = client
        .consumer()
        .group(group.as_str())
        .client_id("ottla-consume")
        .begin(start)
        .manual_commit()
        .on_rebalance(listener)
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
