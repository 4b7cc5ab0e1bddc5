//! `ottla consume`: reads all partitions concurrently, each from its start position, without gaps or duplicates.
//!
//! ```text
//!   tail (one per partition) ── pages ──> this module ── template (formatting) ──> standard output
//! ```
//!
//! With `--group`, the command reads only the partitions that the group assigns to it (see `member`).
//!
//! Records of different partitions are not ordered. A failed fetch is retried, on another broker if necessary, and the
//! position advances only after a complete page has arrived.

mod end_offsets;
mod member;
mod tail;
mod template;

use super::{group, topic};
use crate::cli::clock;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::position::{self, PartitionChoice, Position};
use crate::cli::record::{BorrowedRecord, RecordAsJson};
use crate::cli::size::Count;
use crate::or_interrupt;
use clap::Args;
use client::Client;
use indicatif::ProgressBar;
use protocol::batch::RecordRef;
use protocol::{PartitionId, TopicName};
use server::coordinator::GroupName;
use std::collections::BTreeSet;
use tail::{Event, Page, PartitionTailer, ReadStopCondition};
use template::OutputTemplate;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The maximum number of pages queued for printing, in addition to the one that each partition's task holds.
const PAGES_WAITING_MAX: usize = 4;
/// The fetch size in bytes that all partitions share, followed by the minimum and maximum for one partition.
const FETCH_BYTES_ALL: u64 = 32 * 1024 * 1024;
const FETCH_BYTES_MIN: u64 = 64 * 1024;
const FETCH_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The maximum decompressed size of a batch.
const INFLATED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Flags of `ottla consume`.
#[derive(Debug, Args)]
#[command(after_help = "\
Format:
  %v value        %k key        %t topic     %p partition      %o offset   %T timestamp in ms
  %V value size   %K key size   %h headers   %H header count   %d time     %% %   \\n \\t \\r \\\\
  A null key or value prints nothing; use --format json to distinguish null from empty.

Examples:
  ottla consume commits                        all records, then follow new ones
  ottla consume commits -o latest              new records only
  ottla consume commits -o -10 --no-follow     the last 10 of each partition
  ottla consume commits -o @-1h                from an hour ago; @2026-12-24 from that day (UTC)
  ottla consume commits -f '%p/%o %k: %v\\n' -n 5
  ottla consume commits -g billing             as a group member, from the committed offsets
  ottla consume commits -g billing --no-follow the group's unread records, then exit
  ottla consume commits --no-follow --format json | ottla produce copy --input json")]
pub(crate) struct ConsumeArgs {
    /// The topic to read from
    #[arg(value_parser = topic::name, required_unless_present = "topic_pattern")]
    topic: Option<TopicName>,
    /// Join this consumer group: its members share the partitions, and printed records are committed
    #[arg(long, short, value_name = "GROUP", value_parser = group::name)]
    group: Option<GroupName>,
    /// Subscribe to every existing or future topic whose whole name matches; requires --group
    #[arg(long, value_name = "REGEX", requires = "group", conflicts_with = "topic")]
    topic_pattern: Option<String>,
    /// Exclude topics whose whole name matches from --topic-pattern
    #[arg(long, value_name = "REGEX", requires = "topic_pattern")]
    exclude: Option<String>,
    /// Start position: earliest, latest, N (an offset), -N (the last N records of each partition), or @TIME (a date,
    /// RFC 3339, ms since 1970, or -1h)
    #[arg(
        long,
        short,
        value_name = "WHERE",
        default_value = "earliest",
        allow_hyphen_values = true
    )]
    offset: Position,
    /// Read only these partitions; -1 means all
    #[arg(long, short, visible_alias = "partition", value_name = "P,P…", value_delimiter = ',')]
    #[arg(value_parser = position::partition_or_any, allow_negative_numbers = true)]
    #[arg(conflicts_with = "group")]
    partitions: Vec<PartitionChoice>,
    /// Exit after this many records
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
    /// Format string for each record in text output [default: %v\n]
    #[arg(long = "output", short = 'f', value_name = "FORMAT")]
    shape: Option<OutputTemplate>,
    /// Exit at the current end of the partitions instead of waiting for new records
    #[arg(long)]
    no_follow: bool,
}

/// Prints records until the `--num` limit, the end of the partitions with `--no-follow`, or a signal.
pub(crate) async fn run(
    mut args: ConsumeArgs,
    client: &Client,
    servers: &[String],
    output: &mut Output,
) -> Result<Exit, Failure> {
    if args.shape.is_some() && output.format() == Format::Json {
        let message = "-f formats text output and cannot be used with --format json";
        return Err(Failure::new(Exit::Usage, message)
            .hint("omit one of them; the environment variable OTTLA_FORMAT also sets --format"));
    }
    match (args.group.take(), args.topic.clone()) {
        (Some(group), _) => member::run(args, &group, servers, client, output).await,
        (None, Some(topic)) => or_interrupt(read(args, topic, client, output)).await,
        (None, None) => Err(Failure::new(Exit::Usage, "a topic is required")),
    }
}

/// Prints the records of a topic.
async fn read(
    args: ConsumeArgs,
    name: TopicName,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    client.discover().await?;
    let topic = topic::found(client, &name).await?;
    let all = topic.partitions.iter().map(|at| at.partition);
    let wanted = wanted(&args, &name, &all.collect())?;
    let (pages, mut events) = mpsc::channel(PAGES_WAITING_MAX);
    let mut tails = JoinSet::new();
    let share = FETCH_BYTES_ALL / u64::try_from(wanted.len().max(1)).unwrap_or(u64::MAX);
    for partition in wanted {
        let tail = PartitionTailer {
            client: client.clone(),
            topic: name.clone(),
            partition: PartitionId(partition),
            start: args.offset,
            until: if args.no_follow {
                ReadStopCondition::TheEndNow
            } else {
                ReadStopCondition::Dropped
            },
            bytes_max: share.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX),
            events: pages.clone(),
        };
        tails.spawn(tail.run());
    }
    drop(pages);
    let mut printing = PrintLoopState {
        topic: name,
        shape: args.shape.unwrap_or_default(),
        left: args.num,
        troubled: BTreeSet::new(),
        printed: 0,
        bar: output.spinner_beside_a_file("reading"),
    };
    while printing.left != Some(0) {
        if events.is_empty() {
            output.flush()?;
        }
        match events.recv().await {
            Some(event) => printing.take(event, output)?,
            None => break,
        }
    }
    printing.bar.finish_and_clear();
    Ok(Exit::Done)
}

/// Returns the requested partitions, or all partitions if none were specified.
fn wanted(
    args: &ConsumeArgs,
    topic: &TopicName,
    all: &BTreeSet<u32>,
) -> Result<BTreeSet<u32>, Failure> {
    let named: BTreeSet<u32> = args.partitions.iter().filter_map(|choice| choice.one()).collect();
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

/// The state of the printing loop.
struct PrintLoopState {
    topic: TopicName,
    shape: OutputTemplate,
    left: Option<u64>,
    /// The partitions whose fetches are currently failing.
    troubled: BTreeSet<PartitionId>,
    printed: u64,
    bar: ProgressBar,
}

impl PrintLoopState {
    fn take(&mut self, event: Event, output: &mut Output) -> Result<(), Failure> {
        match event {
            Event::Page(page) => self.print(&page, output),
            Event::Trimmed { partition, missed } => {
                output.note(format!(
                    "partition {partition}: offsets {}..{} were removed before they were read",
                    missed.start, missed.end
                ));
                Ok(())
            }
            Event::Trouble { partition, why } => {
                if self.troubled.is_empty() {
                    output.note(format!("partition {partition}: {why}; retrying"));
                }
                self.troubled.insert(partition);
                Ok(())
            }
            Event::Recovered(partition) => {
                if self.troubled.remove(&partition) && self.troubled.is_empty() {
                    output.note("reading resumed");
                }
                Ok(())
            }
            Event::Failed(failure) => Err(failure),
        }
    }

    fn print(&mut self, page: &Page, output: &mut Output) -> Result<(), Failure> {
        for batch in &page.batches {
            let damaged = |error| {
                let at = format!("{} partition {}", self.topic, page.partition);
                Failure::new(Exit::Failed, format!("{at} offset {}: {error}", batch.base_offset()))
            };
            let records = batch.decode(INFLATED_BYTES_MAX).map_err(damaged)?;
            for record in records.iter_from(page.from) {
                let record = record.map_err(damaged)?;
                if self.left == Some(0) {
                    return Ok(());
                }
                self.left = self.left.map(|left| left - 1);
                self.printed += 1;
                self.record(page.partition, &record, output)?;
            }
        }
        self.bar.set_message(format!("{} records", Count(self.printed)));
        Ok(())
    }

    fn record(
        &self,
        partition: PartitionId,
        record: &RecordRef<'_>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let record = BorrowedRecord { topic: &self.topic, partition, record };
        match output.format() {
            Format::Json => output.json(&RecordAsJson(&record))?,
            Format::Text => self.shape.print(&record, output)?,
        }
        Ok(())
    }
}
