//! `ottla search`: prints the records of a topic that match conditions. The brokers do the
//! scanning.
//!
//! The exit code follows `grep`: 0 if a record matched, 1 if none did, and at least 2 after an
//! error.

use super::consume::printer::{PrintArgs, RecordPrinter};
use super::consume::selection::{Selection, Topics};
use super::{held_back, topic};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::position::{self, PartitionChoice, Position};
use crate::cli::size::{Count, pluralize};
use clap::Args;
use client::{Client, Error, Isolation, SearchEvent, SearchFilter};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use protocol::api::HeldPartition;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::fan_out::FanOut;
use std::ops::Range;

/// The maximum number of partitions whose offsets are looked up concurrently.
const LOOKUPS_MAX: usize = 32;

/// Flags of `ottla search`.
#[derive(Debug, Args)]
#[command(after_help = "\
A record must meet all conditions. `ottla consume --help` describes the format string.
The exit code is 0 if a record matched, 1 if none did, and 2 or higher after an error.

Examples:
  ottla search orders timeout                      the key or the value contains this text
  ottla search orders --key ada -f '%p/%o %v\\n'    with the partition and offset of each match
  ottla search orders --field customer.id=17 -n 1  the first match in a field of a JSON value
  ottla search orders --decode --field paid=false  a field of an Avro or Protobuf value
  ottla search orders -H source=web -o @-2h --until @-1h")]
pub(crate) struct SearchArgs {
    /// The topic to search
    #[arg(value_parser = topic::parse_name)]
    topic: TopicName,
    /// Match records whose key or value contains this text, which is not a regular expression
    #[arg(required_unless_present_any = ["key", "header", "field"])]
    text: Option<String>,
    /// Match records with exactly this key
    #[arg(long, short)]
    key: Option<String>,
    /// Match records with this header; a name alone matches any value
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    header: Option<String>,
    /// Match a field of a JSON value, such as customer.id=17, or with a JSON pointer
    /// /customer/id=17
    #[arg(long, value_name = "FIELD=VALUE", value_parser = parse_field)]
    field: Option<String>,
    /// Ignore case in the text, the key, and the values of --header and --field
    #[arg(long, short)]
    ignore_case: bool,
    /// Start position: earliest, N (an offset), -N (the last N records of each partition), or @TIME
    /// (a date, RFC 3339, ms since 1970, or -1h)
    #[arg(long, short, value_name = "WHERE", default_value = "earliest")]
    #[arg(allow_hyphen_values = true)]
    offset: Position,
    /// Stop before this position, which has the syntax of --offset
    #[arg(long, value_name = "WHERE", default_value = "latest", allow_hyphen_values = true)]
    until: Position,
    /// Search only these partitions; -1 means all
    #[arg(long, short, visible_alias = "partition", value_name = "P,P…", value_delimiter = ',')]
    #[arg(value_parser = position::parse_partition_or_any, allow_negative_numbers = true)]
    partitions: Vec<PartitionChoice>,
    /// Exit after this many matches
    #[arg(long, short, aliases = ["max-messages", "max-count"], short_alias = 'm')]
    #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    num: Option<u64>,
    /// Records of transactions to search: committed, or uncommitted to include open and aborted
    /// ones
    #[arg(long, alias = "isolation-level", value_name = "LEVEL", default_value = "committed")]
    isolation: Isolation,
    #[command(flatten)]
    print: PrintArgs,
}

/// Converts `customer.id=17` to the JSON pointer form of the HTTP API, `/customer/id=17`.
fn parse_field(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((pointer, _)) if pointer.starts_with('/') => Ok(text.to_owned()),
        Some((path, value)) if !path.is_empty() => {
            let pointer = path.replace('~', "~0").replace('/', "~1").replace('.', "/");
            Ok(format!("/{pointer}={value}"))
        }
        Some(_) | None => Err(format!("{text:?} is not FIELD=VALUE, such as customer.id=17")),
    }
}

/// Prints the matching records.
pub(crate) async fn run(
    args: SearchArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let client = &client.with_isolation(args.isolation);
    let printer = RecordPrinter::new(&args.print, client, output)?;
    client.discover().await?;
    let (ranges, held): (Vec<_>, Vec<_>) = offset_ranges(&args, client).await?.into_iter().unzip();
    let mut held: Vec<HeldPartition> = held.into_iter().flatten().collect();
    held_back::add_causes(client, &mut held).await;
    let total: u64 = ranges.iter().map(|(_, range)| range.end.saturating_sub(range.start)).sum();
    let SearchArgs { topic, text, key, header, field, ignore_case, num, print, .. } = args;
    let filter = SearchFilter { contains: text, key, header, json: field, decode: print.decode };
    let mut search = client.search(&topic, filter, ranges);
    if ignore_case {
        search = search.ignore_case();
    }
    let bar = output.spinner_if_redirected("searching");
    let mut matches = 0;
    while num.is_none_or(|num| matches < num)
        && let Some(event) = search.next().await?
    {
        match event {
            SearchEvent::Match(record) => {
                printer.print_match(&record, &search, output)?;
                matches += 1;
            }
            SearchEvent::Progress { remaining } => {
                output.flush()?;
                bar.set_message(format!("{} found, {} to scan", Count(matches), Count(remaining)));
            }
        }
    }
    bar.finish_and_clear();
    output.flush()?;
    if num != Some(matches) {
        held_back::warn(&held, output);
    }
    if search.undecoded_records() > 0 {
        let count = pluralize(search.undecoded_records(), "record");
        let problem = format!("{count} could not be decoded, so matches may be missing");
        let hint = format!("`ottla consume {topic} --decode` shows the reason");
        if matches == 0 {
            return Err(Failure::new(Exit::Failed, problem).hint(hint));
        }
        output.warn(format!("{problem}; {hint}"));
    }
    if matches > 0 {
        return Ok(Exit::Done);
    }
    let rest = if held.is_empty() {
        ""
    } else {
        "; the records that cannot be read yet were not searched"
    };
    output.note(format!("no match in {} of topic {topic}{rest}", pluralize(total, "offset")));
    Ok(Exit::Failed)
}

/// Gives a failure an exit code other than 1, which `ottla search` reserves for a search without a
/// match.
pub(crate) fn distinguish_from_no_match(failure: Failure) -> Failure {
    let exit = if failure.exit == Exit::Failed { Exit::Usage } else { failure.exit };
    Failure { exit, ..failure }
}

/// Resolves `--offset` and `--until` in each selected partition, within the offsets that exist now.
/// Each range comes with the offsets that an open transaction keeps out of it.
async fn offset_ranges(
    args: &SearchArgs,
    client: &Client,
) -> Result<Vec<((PartitionId, Range<u64>), Option<HeldPartition>)>, Failure> {
    let selection = Selection::new(Topics::Named([args.topic.clone()].into()), &args.partitions);
    let topics = selection.resolve(client).await?;
    let partitions: Vec<PartitionId> = topics.into_iter().flat_map(|it| it.partitions).collect();
    let look_up = |partition| async move {
        let offsets = client.log_offsets(&args.topic, partition).await?;
        let log = offsets.readable(args.isolation);
        let start = args.offset.resolve(client, &args.topic, partition, log.clone()).await?;
        let end = args.until.resolve(client, &args.topic, partition, log.clone()).await?;
        let is_limited = args.isolation == Isolation::Committed
            && (end > log.end || (end == log.end && args.until != Position::Offset(end)));
        let at = TopicPartition::new(args.topic.clone(), partition);
        let held = held_back::from_offsets(&at, offsets).filter(|_| is_limited);
        Ok::<_, Error>(((partition, start.max(log.start)..end.min(log.end)), held))
    };
    Ok(stream::iter(partitions).map(look_up).in_any_order(LOOKUPS_MAX).try_collect().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_path_becomes_a_json_pointer() {
        for (text, expected) in [
            ("customer.id=1.5", "/customer/id=1.5"),
            ("a/b.c~=x=y", "/a~1b/c~0=x=y"),
            ("/a.b/0=", "/a.b/0="),
        ] {
            assert_eq!(parse_field(text).as_deref(), Ok(expected));
        }
        for invalid in ["customer.id", "=17", "/id"] {
            assert!(parse_field(invalid).unwrap_err().contains("FIELD=VALUE"), "{invalid}");
        }
    }
}
