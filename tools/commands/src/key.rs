//! `ottla key`: reads, writes and follows the records of one key.

use super::consume::printer::{PrintArgs, RecordPrinter};
use super::topic;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, Subcommand, ValueEnum};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::{input, position};
use client::{Client, Condition, HistoryOrder, Key, KeyWriteError, Version, Written};
use protocol::{ErrorKind, PartitionId, TopicName};
use server_core::tasks::blocking;
use server_core::tasks::boxed;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

/// The maximum number of records in one history request.
const PAGE_RECORDS_MAX: u32 = 10_000;

/// The subcommands of `ottla key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Print the newest record of a key
    Get(GetArgs),
    /// Print all records of a key, including tombstones
    History(HistoryArgs),
    /// Append a value to a key, and print its new version
    Put(PutArgs),
    /// Append a tombstone to a key, and print its new version
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
    /// Print the records of a key or a prefix, and follow new ones
    Follow(FollowArgs),
}

/// The arguments that name a key.
#[derive(Debug, Args)]
struct KeyArgs {
    /// The topic of the key
    #[arg(value_parser = topic::parse_name)]
    topic: TopicName,
    /// The key, as text
    key: String,
    /// Decode the key from base64 or base64url
    #[arg(long)]
    base64: bool,
    /// Use only this partition; by default, the key is looked up in all of them
    #[arg(long, short, value_name = "P", value_parser = position::parse_partition)]
    partition: Option<u32>,
}

/// The flags that make a write conditional.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct ConditionArgs {
    /// Write only if the key still has this version
    #[arg(long = "if-version", value_name = "VERSION")]
    expected: Option<Version>,
    /// Write only if the key has no record, or was deleted
    #[arg(long)]
    if_absent: bool,
    /// Write only if the key has a value
    #[arg(long)]
    if_present: bool,
}

/// Flags of `ottla key get`.
#[derive(Debug, Args)]
#[command(after_help = "\
`ottla consume --help` describes the format string. JSON output includes the key's version.
The exit code is 3 if the key has no record, or was deleted.

Examples:
  ottla key get users ada                  the value
  ottla key get users ada --with-version   the version on one line, and then the value
  ottla key get users /wA= --base64 -f %v  a binary key, and its value without a newline")]
pub struct GetArgs {
    #[command(flatten)]
    target: KeyArgs,
    /// Print the key's version on a line before the record
    #[arg(long)]
    with_version: bool,
    #[command(flatten)]
    print: PrintArgs,
}

/// Flags of `ottla key history`.
#[derive(Debug, Args)]
#[command(after_help = "\
`ottla consume --help` describes the format string. A tombstone has a null value in JSON output.

Examples:
  ottla key history orders 17 -f '%d %v\\n'         every record with its time
  ottla key history orders 17 --newest-first -n 5  the last five records")]
pub struct HistoryArgs {
    #[command(flatten)]
    target: KeyArgs,
    /// Start with the newest record instead of the oldest
    #[arg(long)]
    newest_first: bool,
    /// Exit after this many records
    #[arg(long, short, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    num: Option<u64>,
    #[command(flatten)]
    print: PrintArgs,
}

/// Flags of `ottla key put`.
#[derive(Debug, Args)]
#[command(after_help = "\
The exit code is 5 if the condition does not hold.

Examples:
  ottla key put users ada London --if-absent
  ottla key put users ada Paris --if-version 67777b55.3.41
  ottla key put avatars ada --file ada.png")]
pub struct PutArgs {
    #[command(flatten)]
    target: KeyArgs,
    /// The value
    #[arg(required_unless_present = "file", allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Take the value from this file, byte for byte; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    #[command(flatten)]
    condition: ConditionArgs,
}

/// Flags of `ottla key delete`.
#[derive(Debug, Args)]
#[command(after_help = "\
The earlier records of the key stay in its history until compaction or retention removes them.
The exit code is 5 if the condition does not hold.")]
pub struct DeleteArgs {
    #[command(flatten)]
    target: KeyArgs,
    #[command(flatten)]
    condition: ConditionArgs,
}

/// Flags of `ottla key follow`.
#[derive(Debug, Args)]
#[command(after_help = "\
`ottla consume --help` describes the format string. A tombstone has a null value in JSON output.

Examples:
  ottla key follow orders 17                     the history, then new records
  ottla key follow users eu/ --prefix -o latest  new records of all keys that begin with eu/")]
pub struct FollowArgs {
    #[command(flatten)]
    target: KeyArgs,
    /// Follow all keys that begin with the given one
    #[arg(long)]
    prefix: bool,
    /// Start position
    #[arg(long, short, value_name = "WHERE", value_enum, default_value = "earliest")]
    offset: Start,
    /// Exit after this many records
    #[arg(long, short, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    num: Option<u64>,
    #[command(flatten)]
    print: PrintArgs,
}

/// Where `ottla key follow` starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Start {
    Earliest,
    Latest,
}

impl KeyCommand {
    fn target(&self) -> &KeyArgs {
        match self {
            Self::Get(GetArgs { target, .. })
            | Self::History(HistoryArgs { target, .. })
            | Self::Put(PutArgs { target, .. })
            | Self::Delete(DeleteArgs { target, .. })
            | Self::Follow(FollowArgs { target, .. }) => target,
        }
    }
}

impl KeyArgs {
    fn handle(&self, client: &Client) -> Result<Key, Failure> {
        let key = if self.base64 {
            // Accept both base64 alphabets: records are printed with the standard one, and URLs use
            // the URL-safe one.
            let text = self.key.trim_end_matches('=').replace('+', "-").replace('/', "_");
            let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|error| {
                Failure::new(Exit::Usage, format!("key {:?} is not base64: {error}", self.key))
            })?;
            client.key(&self.topic, bytes)
        } else {
            client.key(&self.topic, &self.key)
        };
        Ok(match self.partition {
            Some(partition) => key.in_partition(PartitionId(partition)),
            None => key,
        })
    }

    /// Names the key in a message.
    fn describe(&self) -> String {
        let partition = self.partition.map_or_default(|it| format!("partition {it} of "));
        format!("key {:?} in {partition}topic {}", self.key, self.topic)
    }
}

impl ConditionArgs {
    fn condition(&self) -> Condition {
        match &self.expected {
            Some(version) => Condition::Version(version.clone()),
            None if self.if_absent => Condition::Absent,
            None if self.if_present => Condition::Present,
            None => Condition::Always,
        }
    }
}

/// Runs an `ottla key` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: KeyCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let key = command.target().handle(client)?;
    // Discover the brokers first, to fail at once without a cluster and to let retries use another
    // broker.
    client.discover().await?;
    let result = match &command {
        KeyCommand::Get(args) => Box::pin(get(args, &key, client, output)).await,
        KeyCommand::History(args) => Box::pin(history(args, &key, client, output)).await,
        KeyCommand::Put(args) => Box::pin(put(args, &key, output)).await,
        KeyCommand::Delete(args) => {
            let result = Box::pin(key.delete(args.condition.condition())).await;
            report(result, output)
        }
        KeyCommand::Follow(args) => Box::pin(follow(args, &key, client, output)).await,
    };
    let unknown_topic = Some(ErrorKind::UnknownTopic.row().code);
    if result.as_ref().is_err_and(|failure| failure.error_code == unknown_topic) {
        // Describing the topic fails too, but its error has a hint that suggests a similar name.
        Box::pin(topic::describe_existing(client, &command.target().topic)).await?;
    }
    result.map(|()| Exit::Done)
}

async fn get(
    args: &GetArgs,
    key: &Key,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut printer = RecordPrinter::new(&args.print, client, output)?;
    let Some(found) = key.get().await? else {
        let message = format!("{} has no value", args.target.describe());
        let error_code = Some(ErrorKind::UnknownKey.row().code);
        return Err(Failure { error_code, ..Failure::new(Exit::NotFound, message) });
    };
    // A line of JSON already has the version.
    if args.with_version && printer.format() == Format::Text {
        output.line(found.version.as_str())?;
    }
    printer.print(&found, output).await
}

async fn history(
    args: &HistoryArgs,
    key: &Key,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut printer = RecordPrinter::new(&args.print, client, output)?;
    let order =
        if args.newest_first { HistoryOrder::NewestFirst } else { HistoryOrder::OldestFirst };
    let mut left = args.num.unwrap_or(u64::MAX);
    let mut cursor: Option<String> = None;
    let mut is_complete = true;
    loop {
        let records_max = u32::try_from(left).unwrap_or(u32::MAX).min(PAGE_RECORDS_MAX);
        let page = key.history(order, cursor.as_deref(), records_max).await?;
        for record in &page.records {
            printer.print(record, output).await?;
            left = left.saturating_sub(1);
        }
        output.flush()?;
        if page.version.is_none() {
            output.note(format!("{} has no records", args.target.describe()));
        }
        is_complete &= page.is_complete;
        cursor = page.next;
        if cursor.is_none() || left == 0 {
            break;
        }
    }
    if !is_complete {
        output.warn(format!(
            "retention, a trim, compaction or a discard may have removed records of {}",
            args.target.describe()
        ));
    }
    Ok(())
}

async fn put(args: &PutArgs, key: &Key, output: &mut Output) -> Result<(), Failure> {
    let value = match &args.file {
        Some(path) => {
            // Read on a blocking thread, so that Ctrl-C ends the command while it waits for
            // standard input.
            let source = path.clone();
            let read = blocking(move || input::read_bytes(&source)).await;
            let read = read.map_err(io::Error::from).flatten();
            read.map_err(|error| Failure::file(path, &error))?
        }
        // A dash may ask for standard input or be a script's value, and either guess overwrites
        // the key with something else.
        None if args.value.as_ref().is_some_and(|value| value == "-") => {
            return Err(Failure::new(
                Exit::Usage,
                "the value - is ambiguous, so nothing was written",
            )
            .hint("pass --file - to read the value, even a dash, from standard input"));
        }
        None => args.value.clone().unwrap_or_default().into_encoded_bytes(),
    };
    let result = key.put(value, args.condition.condition()).await;
    report(result, output)
}

/// Prints the new version, which a script can pass to `--if-version`.
fn report(result: Result<Written, KeyWriteError>, output: &mut Output) -> Result<(), Failure> {
    match result {
        Ok(written) => Ok(output.done(&written, |it| it.version.to_string())?),
        Err(KeyWriteError::Mismatch { current, refusal }) => {
            Err(Failure::from(refusal).hint(match current {
                Some(version) => format!("nothing was written; the current version is {version}"),
                None => "nothing was written; the key has no record".to_owned(),
            }))
        }
        Err(KeyWriteError::Failed(error)) => Err(error.into()),
    }
}

async fn follow(
    args: &FollowArgs,
    key: &Key,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut printer = RecordPrinter::new(&args.print, client, output)?;
    let mut records = if args.prefix { key.follow_prefix() } else { key.follow() };
    if args.offset == Start::Latest {
        records = records.skip_history();
    }
    for _ in 0..args.num.unwrap_or(u64::MAX) {
        let record = records.next().await?;
        printer.print(&record, output).await?;
        output.flush()?;
    }
    Ok(())
}
