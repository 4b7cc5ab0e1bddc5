//! `ottla consume`: reads all partitions concurrently, each from its start position, without gaps or duplicates.
//!
//! ```text
//!   the client's consumer ── standalone or member ── template (formatting) ──> standard output
//! ```
//!
//! With `--group`, the command reads only the partitions that the group assigns to it (see `member`).
//! Otherwise it reads the requested partitions itself (see `standalone`).
//!
//! Records of different partitions are not ordered. A failed fetch is retried, on another broker if necessary, and the
//! position advances only after a complete page has arrived.

mod end_offsets;
mod member;
mod standalone;
mod template;

use super::{group, topic};
use crate::cli::clock;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::position::{self, PartitionChoice, Position};
use crate::or_interrupt;
use clap::Args;
use client::Client;
use protocol::TopicName;
use server::coordinator::GroupName;
use template::OutputTemplate;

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
    #[arg(value_parser = topic::parse_name, required_unless_present = "topic_pattern")]
    topic: Option<TopicName>,
    /// Join this consumer group: its members share the partitions, and printed records are committed
    #[arg(long, short, value_name = "GROUP", value_parser = group::parse_name)]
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
    #[arg(value_parser = position::parse_partition_or_any, allow_negative_numbers = true)]
    #[arg(conflicts_with = "group")]
    partitions: Vec<PartitionChoice>,
    /// Exit after this many records
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
    /// Format string for each record in text output [default: %v\n]
    #[arg(long = "output", short = 'f', value_name = "FORMAT")]
    template: Option<OutputTemplate>,
    /// Exit at the current end of the partitions instead of waiting for new records
    #[arg(long)]
    no_follow: bool,
}

/// Prints records until the `--num` limit, the end of the partitions with `--no-follow`, or a signal.
pub(crate) async fn run(
    mut args: ConsumeArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    if args.template.is_some() && output.format() == Format::Json {
        let message = "-f formats text output and cannot be used with --format json";
        return Err(Failure::new(Exit::Usage, message)
            .hint("omit one of them; the environment variable OTTLA_FORMAT also sets --format"));
    }
    match (args.group.take(), args.topic.clone()) {
        (Some(group), _) => member::run(args, &group, client, output).await,
        (None, Some(topic)) => or_interrupt(standalone::run(args, topic, client, output)).await,
        (None, None) => Err(Failure::new(Exit::Usage, "a topic is required")),
    }
}
