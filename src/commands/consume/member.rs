//! `ottla consume -g`: consumes as a member of a consumer group.
//!
//! The offsets of printed records are committed every second and on exit. The member then leaves the group, so that
//! other members take over its partitions immediately. Records that could not be printed are not committed.

use super::end_offsets::DrainEndOffsets;
use super::{ConsumeArgs, OutputTemplate};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::position::Position;
use crate::cli::record::RecordAsJson;
use crate::commands::topic;
use client::consumer::{Begin, Delay, Place, Record};
use client::{Client, Consumer};
use protocol::TopicPartition;
use server::coordinator::GroupName;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

/// The interval between offset commits.
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of records per poll.
const RECORDS_MAX: usize = 500;
/// How long one poll waits for records. The next poll follows immediately.
const POLL: Duration = Duration::from_millis(200);

/// Prints the records of the member's partitions until the `--num` limit is reached or a signal arrives.
pub(super) async fn run(
    args: ConsumeArgs,
    group: &GroupName,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let begin = begin(args.offset)?;
    // Fail early: the consumer would wait forever for a cluster or topic that does not exist.
    client.discover().await?;
    if let Some(topic) = &args.topic {
        topic::found(client, topic).await?;
    }
    let mut drained = args.no_follow.then(DrainEndOffsets::default);
    let stop = stopped()?;
    tokio::pin!(stop);
    let mut left = args.num.unwrap_or(u64::MAX);
    let mut consumer = consumer(&args, begin, group, client)?;
    let shape = args.shape.unwrap_or_default();
    // When following, wait for the group indefinitely. With `--no-follow`, the timeout applies.
    let patience = args.no_follow.then(|| client.timeout());
    let mut is_held_up = false;
    let ended = loop {
        if left == 0 {
            break Ok(Exit::Done);
        }
        let polled = tokio::select! {
            () = &mut stop => break Err(Failure::interrupted()),
            polled = next(&mut consumer, left) => polled,
        };
        let records = match polled {
            Ok(records) => records,
            Err(error) => break Err(error.into()),
        };
        left -= u64::try_from(records.len()).unwrap_or(left).min(left);
        if let Err(error) = print(&records, &shape, output) {
            give_back(&mut consumer, &records)?;
            break Err(error.into());
        }
        let delay = consumer.delay();
        if let Some(delay) = delay.as_ref().filter(|delay| is_over(delay, patience)) {
            break Err(delay.error.clone().into());
        }
        tell_delay(&mut is_held_up, delay.as_ref(), output);
        if let Some(drained) = &mut drained {
            match drained.is_all(&consumer, group.as_str()).await {
                Ok(true) => break Ok(Exit::Done),
                Ok(false) => {}
                Err(error) => break Err(error.into()),
            }
        }
    };
    let closed = consumer.close().await.map_err(Failure::from);
    match (ended, closed) {
        (Ok(_), Err(closed)) => Err(closed),
        (ended, _) => ended,
    }
}

/// Returns whether a delay has lasted for the whole timeout, if there is one.
fn is_over(delay: &Delay, patience: Option<Duration>) -> bool {
    patience.is_some_and(|patience| delay.since.elapsed() >= patience)
}

/// Prints a note when consumption stalls and when it resumes.
fn tell_delay(is_held_up: &mut bool, delay: Option<&Delay>, output: &Output) {
    match delay {
        Some(delay) if !*is_held_up => output.note(format!("{}; retrying", delay.error)),
        None if *is_held_up => output.note("reading resumed"),
        Some(_) | None => {}
    }
    *is_held_up = delay.is_some();
}

/// Returns the start position for partitions without a committed offset.
fn begin(offset: Position) -> Result<Begin, Failure> {
    match offset {
        Position::Earliest => Ok(Begin::Earliest),
        Position::Latest => Ok(Begin::Latest),
        Position::At(_) | Position::Last(_) | Position::Since(_) | Position::Ago(_) => {
            let message = "with --group, --offset must be earliest or latest, and applies only where \
                           the group has no committed offset";
            Err(Failure::new(Exit::Usage, message)
                .hint("`ottla group reset` changes the committed offsets"))
        }
    }
}

/// Builds a group consumer from the flags.
fn consumer(
    args: &ConsumeArgs,
    begin: Begin,
    group: &GroupName,
    client: &Client,
) -> Result<Consumer, Failure> {
    let wanted = args.num.and_then(|num| usize::try_from(num).ok()).unwrap_or(RECORDS_MAX);
    let builder = client
        .consumer()
        .group(group.as_str())
        .client_id("ottla-consume")
        .begin(begin)
        .auto_commit(COMMIT_EVERY)
        .records_max(wanted.clamp(1, RECORDS_MAX))
        .request_timeout(client.timeout());
    let builder = match (&args.topic, &args.topic_pattern) {
        (Some(topic), _) => builder.topics([topic.as_str()]),
        (None, Some(pattern)) => match &args.exclude {
            Some(exclude) => builder.pattern(pattern).exclude(exclude),
            None => builder.pattern(pattern),
        },
        (None, None) => {
            return Err(Failure::new(Exit::Usage, "a topic or --topic-pattern is required"));
        }
    };
    Ok(builder.build()?)
}

/// Returns the next records, at most `left` of them, because every record that the consumer returns will be committed.
async fn next(consumer: &mut Consumer, left: u64) -> Result<Vec<Record>, client::Error> {
    if left < u64::try_from(RECORDS_MAX).unwrap_or(u64::MAX) {
        let next = timeout(POLL, consumer.next()).await;
        return next.map_or_else(|_elapsed| Ok(Vec::new()), |next| Ok(vec![next?]));
    }
    consumer.poll(POLL).await
}

fn print(records: &[Record], shape: &OutputTemplate, output: &mut Output) -> io::Result<()> {
    for record in records {
        match output.format() {
            Format::Json => output.json(&RecordAsJson(record))?,
            Format::Text => shape.print(record, output)?,
        }
    }
    // Records count as printed only once they are flushed.
    output.flush()
}

/// Seeks back to the first of `records` in each partition, so that they are not committed.
fn give_back(consumer: &mut Consumer, records: &[Record]) -> Result<(), Failure> {
    let mut firsts: BTreeMap<&Arc<TopicPartition>, u64> = BTreeMap::new();
    for record in records {
        firsts.entry(&record.at).or_insert(record.offset);
    }
    for (at, first) in firsts {
        consumer.seek(at, Place::Offset(first))?;
    }
    Ok(())
}

/// Returns a future that resolves on SIGINT or SIGTERM.
fn stopped() -> Result<impl Future<Output = ()>, Failure> {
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
