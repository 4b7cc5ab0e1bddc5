//! `ottla consume`: reads all partitions concurrently, each from its start position, without gaps
//! or duplicates.
//!
//! ```text
//!   the client's consumer ── standalone or member ── printer ──> standard output
//! ```
//!
//! With `--group`, the command reads only the partitions that the group assigns to it (see
//! `member`). Otherwise it reads the requested partitions itself (see `standalone`).
//!
//! Records of different partitions are not ordered. A failed fetch is retried, on another broker if
//! necessary, and the position advances only after a complete page has arrived.

pub mod decode;
pub(crate) mod destination;
mod end_offsets;
mod member;
pub(crate) mod printer;
pub(crate) mod selection;
mod standalone;
mod template;

use super::{group, topic};
use clap::{ArgGroup, Args};
use cli::clock;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::{self, PartitionChoice, Position};
use cli::stop::or_interrupt;
use client::{Client, Isolation};
use printer::{PrintArgs, RecordPrinter};
use protocol::TopicName;
use selection::{Selection, Topics};
use server_core::coordinator::GroupName;
use server_core::tasks::boxed;
use std::ffi::OsString;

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
  ottla consume commits -o @-2h --until @-1h   the records with a timestamp in that hour
  ottla consume commits -f '%p/%o %k: %v\\n' -n 5
  ottla consume commits builds -f json         two topics, as JSON lines
  ottla consume --topic-pattern 'logs-.*'      every matching topic, including future ones
  ottla consume commits --decode               Avro or Protobuf records as JSON
  ottla consume commits -g billing             as a group member, from the committed offsets
  ottla consume commits -g billing --no-follow the group's unread records, then exit
  ottla consume commits -g billing -- ./bill   pipe each batch to ./bill, and commit if it succeeds
  ottla consume commits --no-follow --format json | ottla produce copy --input json")]
#[command(group = ArgGroup::new("source").required(true))]
pub struct ConsumeArgs {
    /// The topics to read from
    #[arg(value_name = "TOPIC", value_parser = topic::parse_name, group = "source")]
    topics: Vec<TopicName>,
    /// Join this consumer group: its members share the partitions, and records are committed once
    /// the command has succeeded, the file is synced, or the terminal shows them
    #[arg(long, short, short_alias = 'G', value_name = "GROUP", value_parser = group::parse_name)]
    group: Option<GroupName>,
    /// Read every existing or future topic whose whole name matches
    #[arg(long, aliases = ["include", "whitelist"], value_name = "REGEX", group = "source")]
    topic_pattern: Option<String>,
    /// Exclude topics whose whole name matches from --topic-pattern
    #[arg(long, value_name = "REGEX", requires = "topic_pattern", conflicts_with = "topics")]
    exclude: Option<String>,
    /// Start position: earliest, latest, N (an offset), -N (the last N records of each partition),
    /// or @TIME (a date, RFC 3339, ms since 1970, or -1h)
    #[arg(
        long,
        short,
        value_name = "WHERE",
        default_value = "earliest",
        allow_hyphen_values = true
    )]
    offset: Position,
    /// Stop before this position, which has the syntax of --offset, or at the current end. Times
    /// then select records by their timestamps, in whatever order those are
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, conflicts_with = "group")]
    until: Option<Position>,
    /// Same as --offset earliest, which is the default
    #[arg(long, hide = true, conflicts_with = "offset")]
    from_beginning: bool,
    /// Read only these partitions of each topic; -1 means all
    #[arg(long, short, visible_alias = "partition", value_name = "P,P…", value_delimiter = ',')]
    #[arg(value_parser = position::parse_partition_or_any, allow_negative_numbers = true)]
    #[arg(conflicts_with = "group")]
    partitions: Vec<PartitionChoice>,
    /// Exit after this many records
    #[arg(long, short, aliases = ["max-messages", "count"], short_alias = 'c')]
    #[arg(value_name = "COUNT")]
    num: Option<u64>,
    /// Records of transactions to print: committed, or uncommitted to include open and aborted ones
    #[arg(long, alias = "isolation-level", value_name = "LEVEL", default_value = "committed")]
    isolation: Isolation,
    /// Read from the in-sync replicas in this rack where possible, instead of the leaders
    #[arg(long, value_name = "RACK")]
    rack: Option<String>,
    #[command(flatten)]
    print: PrintArgs,
    /// Exit at the current end of the partitions instead of waiting for new records
    #[arg(long, short = 'e', alias = "exit")]
    no_follow: bool,
    /// Commit each batch before printing it, so a reader that fails loses records. A group's
    /// output can be a pipe only with this flag
    #[arg(long, requires = "group", conflicts_with = "command")]
    at_most_once: bool,
    /// Run this command for each batch of up to 500 records, which it gets on standard input. If it
    /// fails, the batch is not committed
    #[arg(last = true, value_name = "COMMAND", requires = "group")]
    command: Vec<OsString>,
}

impl ConsumeArgs {
    const fn start(&self) -> Position {
        if self.from_beginning { Position::Earliest } else { self.offset }
    }

    fn selection(&self) -> Result<Selection, Failure> {
        let topics = match &self.topic_pattern {
            Some(pattern) => Topics::matching(pattern, self.exclude.as_deref())?,
            None => Topics::Named(self.topics.iter().cloned().collect()),
        };
        Ok(Selection::new(topics, &self.partitions))
    }
}

/// Prints records until the `--num` limit, the end of the partitions with `--no-follow`, or a
/// signal.
#[boxed(?Send)]
pub async fn run(args: ConsumeArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    // Each concurrent request needs a connection, and the usual soft limit is 1,024 descriptors.
    server_core::process::raise_open_file_limit();
    let rack = args.rack.as_deref().unwrap_or_default();
    let client = &client.with_isolation(args.isolation).with_rack(rack);
    let printer = RecordPrinter::new(&args.print, client, output)?;
    match &args.group {
        Some(group) => member::run(&args, group, printer, client, output).await,
        None => or_interrupt(Box::pin(standalone::run(&args, printer, client, output))).await,
    }
}
