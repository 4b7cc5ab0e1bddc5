//! `ottla produce`: reads lines and sends them to a topic in batches.
//!
//! ```text
//!   lines ── line ── input ── gather ── closed batches ── lane (one per partition) ── broker
//! ```
//!
//! Invariants:
//! - Each partition has at most one batch in flight, so lines keep their order within a partition.
//! - Unacknowledged batches total at most [`lane::UNDER_WAY_BYTES_MAX`] bytes.
//! - The command is an idempotent producer: a batch with an unknown outcome is retried and stored only once. With
//!   `--acks leader` or `none` it is not idempotent, and retries such a batch only with `--retry-unknown`.

mod gather;
mod header;
mod input;
mod lane;
mod lines;
mod summary;

use super::topic;
use crate::cli::acks::AcksArg;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::position::{self, PartitionChoice};
use crate::cli::stop::interrupt;
use crate::cli::{clock, escapes, record};
use clap::{Args, ValueEnum};
use client::Client;
use gather::{BatchAccumulator, Limits};
use header::Header;
use input::{Input, KeySource, NullRules};
use lane::{PartitionSendQueues, SendOptions};
use lines::Lines;
use protocol::TopicName;
use protocol::batch::Compression;
use std::path::PathBuf;
use std::time::Duration;
use summary::Tally;
use tokio::time::{Instant, sleep_until};

/// Flags of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record. Lines with a key keep their order in the key's partition (chosen by murmur2,
as in Kafka clients). Lines without a key are distributed round-robin, one batch at a time.
A line ends with \\n or \\r\\n, and its bytes are sent unchanged. UTF-16 files are rejected.

With --input json, each line is a record as `ottla consume --format json` prints it. The key, value,
headers and timestamp are preserved, including nulls and binary data. Records without a key that
came from the same partition go to the same partition.

A batch is retried until --timeout expires, and is stored only once. With --acks leader or none,
duplicates cannot be detected: if the outcome of a batch is unknown, the command reports the affected
lines and exits with code 6.
If a line is invalid, the command sends all earlier lines and exits with code 1.

Examples:
  echo 'hello' | ottla produce greetings
  ottla produce access-log access.log -z zstd
  git log --format='%an:%s' | ottla produce commits --key-separator :
  ottla produce commits commits.jsonl --key-field author.name
  echo 'ada:' | ottla produce users --key-separator : --tombstone
  ottla consume users --no-follow --format json | ottla produce copy --input json")]
pub(crate) struct ProduceArgs {
    /// The topic to write to
    #[arg(value_parser = topic::name)]
    topic: TopicName,
    /// The input file; omit it or pass - for standard input
    file: Option<PathBuf>,
    /// The format of the input lines
    #[arg(long, value_enum, default_value = "text")]
    input: InputArg,
    #[command(flatten)]
    keying: KeyingArgs,
    #[command(flatten)]
    nulls: NullArgs,
    /// Add this header to every record; repeatable
    #[arg(long = "header", short = 'H', value_name = "NAME:VALUE")]
    headers: Vec<Header>,
    /// Send all records to this partition; -1 is the same as omitting the flag
    #[arg(long, short, value_name = "P")]
    #[arg(value_parser = position::partition_or_any, allow_negative_numbers = true)]
    partition: Option<PartitionChoice>,
    /// Compress batches: none, gzip, snappy, lz4, zstd
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none")]
    compression: Compression,
    /// When a batch is acknowledged
    #[arg(long, value_enum, default_value = "quorum")]
    acks: AcksArg,
    /// With --acks leader, retry a batch whose outcome is unknown; its lines may be stored twice
    #[arg(long)]
    retry_unknown: bool,
    #[command(flatten)]
    batching: BatchingArgs,
}

/// The flags that select the source of record keys.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct KeyingArgs {
    /// Use this key for every record
    #[arg(long, short)]
    key: Option<String>,
    /// Split each line at the first SEPARATOR into key and value; \t is a tab
    #[arg(long, value_name = "SEPARATOR", value_parser = separator)]
    key_separator: Option<String>,
    /// Parse each line as a JSON object and use this field as the key; the value is the whole line. a.b selects the
    /// field b of the object a
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
}

/// The flags that select which keys and values become null.
#[derive(Debug, Args)]
struct NullArgs {
    /// Send an empty value as null: a tombstone, which deletes its key from a compacted topic
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// Send a key or value that equals TEXT as null
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
}

/// The values of `--input`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputArg {
    /// Each line is a value, optionally with a key
    Text,
    /// Records, as `ottla consume --format json` prints them
    Json,
}

fn separator(text: &str) -> Result<String, String> {
    match escapes::unescaped(text)? {
        empty if empty.is_empty() => Err("the separator must not be empty".to_owned()),
        separator => Ok(separator),
    }
}

/// The flags that control when a batch is sent.
#[derive(Debug, Args)]
struct BatchingArgs {
    /// Send a batch when it has this many records
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    batch_records: u32,
    /// Send a batch when it has this many bytes, before compression
    #[arg(long, value_name = "BYTES", default_value_t = 512 * 1024)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    batch_bytes: u32,
    /// Send a batch this many milliseconds after its first record
    #[arg(long, value_name = "MS", default_value_t = 10)]
    linger_ms: u64,
}

/// Sends all lines and prints a summary.
pub(crate) async fn run(
    args: ProduceArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let input = input(args.input, args.keying, args.nulls)?;
    let lines = Lines::open(args.file.as_deref()).await?;
    let brokers = client.discover().await?;
    let topic = topic::found(client, &args.topic).await?;
    let count = u32::try_from(topic.partitions.len()).expect("a topic has at most 1000 partitions");
    let fixed = args.partition.and_then(PartitionChoice::one);
    if let Some(partition) = fixed.filter(|&partition| partition >= count) {
        let message = format!("topic {} has no partition {partition}: it has {count}", topic.name);
        return Err(Failure::new(Exit::NotFound, message));
    }
    let limits = Limits {
        records_max: args.batching.batch_records,
        bytes_max: args.batching.batch_bytes.try_into().expect("a u32 fits in a usize"),
        linger: Duration::from_millis(args.batching.linger_ms),
    };
    let start = fixed.unwrap_or_else(|| rand::random_range(0..count));
    let producer = match args.acks {
        AcksArg::Quorum => Some(client.new_producer().await?),
        AcksArg::Leader | AcksArg::None => None,
    };
    let sending = SendOptions {
        producer,
        client: client.clone(),
        topic: args.topic,
        compression: args.compression,
        acks: args.acks.acks(),
        retry_unknown: args.retry_unknown,
    };
    let producing = ProduceRunState {
        tally: Tally::new(lines.bytes(), output),
        lines,
        input,
        gather: BatchAccumulator::new(count, fixed, start, limits, args.headers),
        lanes: PartitionSendQueues::new(sending, lane::leaders(&topic, &brokers)),
    };
    let (tally, result) = producing.run().await;
    tally.tell(output)?;
    result
}

/// Combines `--input` with the key and null flags, which apply only to text input.
fn input(input: InputArg, keying: KeyingArgs, nulls: NullArgs) -> Result<Input, Failure> {
    let keying = match (keying.key, keying.key_separator, keying.key_field) {
        (Some(key), ..) => KeySource::Fixed(key.into_bytes()),
        (_, Some(separator), _) => KeySource::Before(separator.into_bytes()),
        (.., Some(field)) => KeySource::Field(field),
        (None, None, None) => KeySource::Without,
    };
    let nulls = NullRules { empty_value: nulls.tombstone, marker: nulls.null_marker };
    match input {
        InputArg::Text => Ok(Input::Text(keying, nulls)),
        InputArg::Json if keying == KeySource::Without && nulls == NullRules::default() => {
            Ok(Input::Json)
        }
        InputArg::Json => {
            let message = "with --input json each line has its own key and value";
            Err(Failure::new(Exit::Usage, message)
                .hint("omit --key, --key-separator, --key-field, --tombstone and --null-marker"))
        }
    }
}

/// The state of one `ottla produce` run.
struct ProduceRunState {
    lines: Lines,
    input: Input,
    gather: BatchAccumulator,
    lanes: PartitionSendQueues,
    tally: Tally,
}

/// The reason why reading stopped.
enum InputStopReason {
    End,
    Interrupted,
    /// A line or the input itself could not be read. All earlier lines are still sent.
    Unreadable(Failure),
    /// A batch was not appended, or its outcome is unknown.
    Failed(Failure),
}

impl ProduceRunState {
    /// Reads until the input ends or a failure occurs, then waits for the batches in flight.
    async fn run(mut self) -> (Tally, Result<Exit, Failure>) {
        let mut stop = self.read().await;
        if matches!(stop, InputStopReason::Failed(_)) {
            self.tally.unsent(self.gather.open_records());
        } else {
            // Send the lines that were read before Ctrl-C too, because they have been consumed from their source.
            for closed in self.gather.close_all() {
                self.lanes.submit(closed).await;
            }
        }
        self.lanes.close();
        let interrupted = interrupt();
        tokio::pin!(interrupted);
        loop {
            tokio::select! {
                report = self.lanes.report() => match report {
                    Some(report) => {
                        if let Err(failure) = self.tally.take(report) {
                            stop = stop.and_failed(failure);
                        }
                    }
                    None => break,
                },
                // Ctrl-C after reading has stopped abandons the batches in flight.
                () = &mut interrupted => {
                    stop = InputStopReason::Interrupted;
                    break;
                }
            }
        }
        let result = match stop {
            InputStopReason::End => Ok(Exit::Done),
            InputStopReason::Interrupted => Err(Failure::interrupted()),
            InputStopReason::Unreadable(failure) | InputStopReason::Failed(failure) => Err(failure),
        };
        (self.tally, result)
    }

    async fn read(&mut self) -> InputStopReason {
        let interrupted = interrupt();
        tokio::pin!(interrupted);
        loop {
            let due = self.gather.due();
            tokio::select! {
                biased;
                () = &mut interrupted => return InputStopReason::Interrupted,
                Some(report) = self.lanes.report() => {
                    if let Err(failure) = self.tally.take(report) {
                        return InputStopReason::Failed(failure);
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    for closed in self.gather.close_due(Instant::now()) {
                        self.lanes.submit(closed).await;
                    }
                }
                more = self.lines.fill() => match more {
                    Ok(more) => match self.take(more).await {
                        Ok(()) if more => {}
                        Ok(()) => return InputStopReason::End,
                        Err(failure) => return InputStopReason::Unreadable(failure),
                    },
                    Err(failure) => return InputStopReason::Unreadable(failure),
                },
            }
        }
    }

    /// Processes all buffered lines. At the end of the input, this includes a final line without a line ending.
    async fn take(&mut self, more: bool) -> Result<(), Failure> {
        let now = clock::now_ms();
        let opened = Instant::now();
        loop {
            let (number, line) = match self.lines.next() {
                Some(line) => line,
                None if more => break,
                None => match self.lines.last() {
                    Some(line) => line,
                    None => break,
                },
            };
            if number == 1 && self.input.is_plain() && record::is_printed(line) {
                self.tally.lines_are_records();
            }
            let record = lines::text(number, line).and_then(|line| self.input.record(line));
            let Some(record) = record.map_err(|why| {
                Failure::new(Exit::Failed, format!("line {number} {why}"))
                    .hint("all earlier lines were sent, and no later ones")
            })?
            else {
                continue;
            };
            let closed = self.gather.push(&gather::ParsedInputLine { number, now, opened, record });
            for closed in closed {
                self.lanes.submit(closed).await;
            }
        }
        self.tally.read(self.lines.position());
        Ok(())
    }
}

impl InputStopReason {
    /// Adds a failure to the stop reason. Partitions can fail independently, and every failure is reported.
    fn and_failed(self, failure: Failure) -> Self {
        match self {
            Self::End | Self::Interrupted => Self::Failed(failure),
            // Drop the hint that all earlier lines were sent, which is no longer true.
            Self::Unreadable(first) => Self::Failed(Failure { hint: None, ..first }.and(failure)),
            Self::Failed(first) => Self::Failed(first.and(failure)),
        }
    }
}
