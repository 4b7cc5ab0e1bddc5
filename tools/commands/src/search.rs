//! `ottla search`: prints the records of a topic that match conditions. The brokers do the
//! scanning.
//!
//! The exit code follows `grep`: 0 if a record matched, 1 if none did, and at least 2 after an
//! error. A partition that cannot be searched is an error, which follows the matches of the others.

use super::consume::printer::{PrintArgs, RecordPrinter};
use super::consume::selection::{Selection, Topics};
use super::{held_back, topic};
use clap::{ArgGroup, Args};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::{self, PartitionChoice, Position};
use cli::size::{Count, pluralize};
use client::{Client, Error, Isolation, Search, SearchEvent, SearchFilter};
use futures::{StreamExt as _, stream};
use protocol::api::HeldPartition;
use protocol::json_field::Pointer;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_core::fan_out::FanOut;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ops::Range;

/// The maximum number of partitions whose offsets are looked up concurrently. Each one without
/// a leader occupies its place for the whole timeout.
const LOOKUPS_MAX: usize = 256;
/// The maximum number of missing partitions that an error names.
const NAMED_MAX: usize = 20;

/// The partitions that could not be searched to their end, with the reason.
type Missing = BTreeMap<PartitionId, Error>;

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
  ottla search orders -o @-2h --until @-1h         all records with a timestamp in that hour")]
#[command(group = ArgGroup::new("conditions").required(true).multiple(true)
    .args(["text", "key", "header", "field", "offset", "until"]))]
pub struct SearchArgs {
    /// The topic to search
    #[arg(value_parser = topic::parse_name)]
    topic: TopicName,
    /// Match records whose key or value contains this text, which is not a regular expression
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
    /// Stop before this position, which has the syntax of --offset. Times select records by their
    /// timestamps, in whatever order those are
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
    let is_comparison = |field: &str| !field.starts_with('/') && field.ends_with(['<', '>', '!']);
    if text.split_once('=').is_some_and(|(field, _)| is_comparison(field)) {
        return Err(format!(
            "{text:?}: a field can only be tested for equality. If its name ends with that sign, \
             write it as a JSON pointer"
        ));
    }
    text.split_once('=')
        .and_then(|(field, value)| Some(format!("{}={value}", Pointer::text_of(field)?)))
        .ok_or_else(|| format!("{text:?} is not FIELD=VALUE, such as customer.id=17"))
}

/// Prints the matching records.
#[boxed(?Send)]
pub async fn run(
    mut args: SearchArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let client = &client.with_isolation(args.isolation);
    let printer = RecordPrinter::new(&args.print, client, output)?;
    (args.offset, args.until) = (args.offset.fixed(), args.until.fixed());
    position::check_range(args.offset, args.until)?;
    client.discover().await?;
    let (ranges, mut missing) = offset_ranges(&args, client).await?;
    let (ranges, held): (Vec<_>, Vec<_>) = ranges.into_iter().unzip();
    for (_, range) in &ranges {
        args.offset.check_is_no_time(range.end)?;
        args.until.check_is_no_time(range.end)?;
    }
    let mut held: Vec<HeldPartition> = held.into_iter().flatten().collect();
    held_back::add_causes(client, &mut held).await;
    let total: u64 = ranges.iter().map(|(_, range)| range.end.saturating_sub(range.start)).sum();
    let SearchArgs {
        topic, text, key, header, field, ignore_case, num, print, offset, until, ..
    } = args;
    let filter = SearchFilter { contains: text, key, header, json: field, decode: print.decode };
    let mut search =
        client.search(&topic, filter, ranges).between(offset.time_ms(), until.time_ms());
    if ignore_case {
        search = search.ignore_case();
    }
    let bar = output.spinner_if_redirected("searching");
    let mut matches = 0;
    while num.is_none_or(|num| matches < num) {
        match search.next().await {
            Ok(None) => break,
            Err(error) => {
                missing.extend(skip_unreachable(&mut search, client, &topic, error).await?);
            }
            Ok(Some(SearchEvent::Match(record))) => {
                printer.print_match(&record, &search, output)?;
                matches += 1;
            }
            Ok(Some(SearchEvent::Progress { remaining })) => {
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
        if matches == 0 && missing.is_empty() {
            return Err(Failure::new(Exit::Failed, problem).hint(hint));
        }
        output.warn(format!("{problem}; {hint}"));
    }
    if let Some(failure) = incomplete(&topic, missing).filter(|_| num != Some(matches)) {
        return Err(failure);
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
pub fn distinguish_from_no_match(failure: Failure) -> Failure {
    let exit = if failure.exit == Exit::Failed { Exit::Usage } else { failure.exit };
    Failure { exit, ..failure }
}

/// Returns the failure that names the missing partitions, if there are any.
fn incomplete(topic: &TopicName, missing: Missing) -> Option<Failure> {
    let mut numbers: Vec<_> = missing.keys().take(NAMED_MAX).map(ToString::to_string).collect();
    numbers.extend((missing.len() > NAMED_MAX).then(|| "…".to_owned()));
    let subject = if missing.len() == 1 { "partition" } else { "partitions" };
    let cause = Failure::from(missing.into_values().next()?);
    let message = format!(
        "the result is incomplete: {subject} {} of topic {topic} could not be searched: {}",
        numbers.join(", "),
        cause.message
    );
    Some(Failure { exit: Exit::Unavailable, message, ..cause })
}

/// Runs `look_up` for each partition, and sets those aside that are unavailable.
async fn look_up_each<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send>(
    partitions: Vec<PartitionId>,
    look_up: impl Fn(PartitionId) -> F + Sync,
) -> Result<(Vec<T>, Missing), Error> {
    let lookups = stream::iter(partitions).map(|partition| {
        let found = look_up(partition);
        async move { (partition, found.await) }
    });
    let results: Vec<_> = lookups.in_any_order(LOOKUPS_MAX).collect().await;
    let (mut found, mut missing) = (Vec::new(), Missing::new());
    for (partition, result) in results {
        match result {
            Ok(value) => found.push(value),
            Err(error) if error.is_transient() => drop(missing.insert(partition, error)),
            Err(error) => return Err(error),
        }
    }
    Ok((found, missing))
}

/// Takes the partitions that have become unavailable out of a search that has failed with `error`.
/// Fails with that error if there are none.
async fn skip_unreachable(
    search: &mut Search,
    client: &Client,
    topic: &TopicName,
    error: Error,
) -> Result<Missing, Error> {
    if !error.is_transient() {
        return Err(error);
    }
    let (_, missing) =
        look_up_each(search.unfinished(), |partition| client.log_offsets(topic, partition)).await?;
    for partition in missing.keys() {
        search.skip(*partition);
    }
    if missing.is_empty() { Err(error) } else { Ok(missing) }
}

/// The offsets to scan in a partition, and those that an open transaction keeps out of them.
type Scan = ((PartitionId, Range<u64>), Option<HeldPartition>);

/// Resolves `--offset` and `--until` in each selected partition, within the offsets that exist now.
async fn offset_ranges(
    args: &SearchArgs,
    client: &Client,
) -> Result<(Vec<Scan>, Missing), Failure> {
    let selection = Selection::new(Topics::Named([args.topic.clone()].into()), &args.partitions);
    let topics = selection.resolve(client).await?;
    let partitions: Vec<PartitionId> = topics.into_iter().flat_map(|it| it.partitions).collect();
    let look_up = |partition| async move {
        let offsets = client.log_offsets(&args.topic, partition).await?;
        let log = offsets.readable(args.isolation);
        let start = args.offset.resolve(client, &args.topic, partition, log.clone()).await?;
        let end = args.until.resolve_end(client, &args.topic, partition, log.clone()).await?;
        let is_limited =
            args.isolation == Isolation::Committed && args.until.reaches_beyond(log.end);
        let at = TopicPartition::new(args.topic.clone(), partition);
        let held = held_back::from_offsets(&at, offsets).filter(|_| is_limited);
        Ok(((partition, start.max(log.start)..end), held))
    };
    Ok(look_up_each(partitions, look_up).await?)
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
        for comparison in ["a>=7", "a<=7", "a!=7"] {
            assert!(
                parse_field(comparison).is_err() && parse_field(&format!("/{comparison}")).is_ok()
            );
        }
        for invalid in ["customer.id", "=17", "/id"] {
            assert!(parse_field(invalid).unwrap_err().contains("FIELD=VALUE"), "{invalid}");
        }
    }
}
