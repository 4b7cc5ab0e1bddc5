//! `ottla produce`: reads lines and sends them to a topic in batches.
//!
//! ```text
//!   lines ── input (parsing) ── the client's producer ── broker
//!                                   └── deliveries ── pending ── summary
//! ```
//!
//! Invariants:
//! - Each partition has at most one batch in flight, so lines keep their order within a partition.
//! - After a batch has failed, nothing more is sent to its partition.
//! - Unacknowledged records total at most [`BUFFER_BYTES`], unless a single record is larger.
//! - The command is an idempotent producer: a batch with an unknown outcome is retried and stored only once. With
//!   `--acks leader` or `none` it is not idempotent, and retries such a batch only with `--retry-unknown`.

mod header;
mod input;
mod lines;
mod pending;
mod summary;

use super::topic;
use crate::cli::acks::AcksArg;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::position::{self, PartitionChoice};
use crate::cli::record::{self, ParsedRecord};
use crate::cli::stop::ctrl_c;
use crate::cli::{clock, escapes};
use clap::{Args, ValueEnum};
use client::Client;
use client::producer::{NewRecord, TopicWriter};
use header::Header;
use input::{Input, KeySource, NullRules};
use lines::Lines;
use pending::PendingBatches;
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use std::path::PathBuf;
use std::time::Duration;
use summary::Tally;

/// The maximum total size of unacknowledged records. Reading pauses at this limit.
const BUFFER_BYTES: usize = 32 * 1024 * 1024;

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
    #[arg(value_parser = topic::parse_name)]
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
    #[arg(value_parser = position::parse_partition_or_any, allow_negative_numbers = true)]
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
    #[arg(long, value_name = "SEPARATOR", value_parser = parse_separator)]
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

fn parse_separator(text: &str) -> Result<String, String> {
    match escapes::unescape(text)? {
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
    let input = input_format(args.input, args.keying, args.nulls)?;
    let lines = Lines::open(args.file.as_deref()).await?;
    client.discover().await?;
    let topic = topic::describe_existing(client, &args.topic).await?;
    let partition_count =
        u32::try_from(topic.partitions.len()).expect("a topic has at most 1000 partitions");
    let fixed = args.partition.and_then(PartitionChoice::number);
    if let Some(partition) = fixed.filter(|&partition| partition >= partition_count) {
        let message =
            format!("topic {} has no partition {partition}: it has {partition_count}", topic.name);
        return Err(Failure::new(Exit::NotFound, message));
    }
    let is_idempotent = args.acks == AcksArg::Quorum;
    let batch_bytes = usize::try_from(args.batching.batch_bytes).expect("a u32 fits in a usize");
    let producer = client
        .producer()
        .acks(args.acks.acks())
        .idempotent(is_idempotent)
        .retry_unknown(args.retry_unknown)
        .stop_on_error(true)
        .compression(args.compression)
        .batch_records(args.batching.batch_records)
        .batch_bytes(batch_bytes.min(BUFFER_BYTES))
        .linger(Duration::from_millis(args.batching.linger_ms))
        .buffer_bytes(BUFFER_BYTES)
        .request_timeout(client.timeout())
        .retry_timeout(client.timeout())
        .build()?;
    let writer = producer.writer(args.topic.as_str()).await?;
    let state = ProduceRunState {
        tally: Tally::new(lines.size(), output),
        lines,
        input,
        destination: Destination {
            topic: args.topic,
            partitions: writer.partitions(),
            fixed_partition: fixed,
            headers: args.headers,
        },
        writer,
        pending: PendingBatches::new(is_idempotent),
    };
    let (tally, result) = state.run().await;
    tally.print_summary(output)?;
    result
}

/// Combines `--input` with the key and null flags, which apply only to text input.
fn input_format(input: InputArg, keying: KeyingArgs, nulls: NullArgs) -> Result<Input, Failure> {
    let keying = match (keying.key, keying.key_separator, keying.key_field) {
        (Some(key), ..) => KeySource::Fixed(key.into_bytes()),
        (_, Some(separator), _) => KeySource::Separator(separator.into_bytes()),
        (.., Some(field)) => KeySource::Field(field),
        (None, None, None) => KeySource::None,
    };
    let nulls = NullRules { empty_value: nulls.tombstone, marker: nulls.null_marker };
    match input {
        InputArg::Text => Ok(Input::Text(keying, nulls)),
        InputArg::Json if keying == KeySource::None && nulls == NullRules::default() => {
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
    destination: Destination,
    writer: TopicWriter,
    pending: PendingBatches,
    tally: Tally,
}

/// The topic that records go to, and the flags that apply to every record.
struct Destination {
    topic: TopicName,
    partitions: u32,
    /// The partition for all records, if `--partition` was given.
    fixed_partition: Option<u32>,
    headers: Vec<Header>,
}

impl Destination {
    /// Returns the record to send for a parsed line. `now` is the timestamp for a line that has none.
    fn record<'a>(&'a self, line: &'a ParsedRecord<'_>, now: i64) -> NewRecord<'a> {
        // Records without a key that came from the same partition stay together, so that they keep their order.
        let source = line.partition.filter(|_| line.key.is_none());
        let partition =
            self.fixed_partition.or(source.map(|partition| partition % self.partitions));
        let mut headers = Vec::new();
        for (name, value) in &line.headers {
            headers.push((name.as_ref(), value.as_deref()));
        }
        for header in &self.headers {
            headers.push((header.name.as_str(), Some(header.value.as_bytes())));
        }
        NewRecord {
            topic: self.topic.as_str(),
            partition: partition.map(PartitionId),
            timestamp: Some(line.timestamp.unwrap_or(now)),
            key: line.key.as_deref(),
            value: line.value.as_deref(),
            headers,
        }
    }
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
            self.writer.discard_open_batches();
        } else {
            // Send the lines that were read before Ctrl-C too, because they have been consumed from their source.
            self.writer.send_open_batches();
        }
        let interrupted = ctrl_c();
        tokio::pin!(interrupted);
        loop {
            tokio::select! {
                outcome = self.pending.next() => match outcome {
                    Some(outcome) => {
                        if let Err(failure) = self.tally.record_outcome(outcome) {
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
        let interrupted = ctrl_c();
        tokio::pin!(interrupted);
        loop {
            tokio::select! {
                biased;
                () = &mut interrupted => return InputStopReason::Interrupted,
                Some(outcome) = self.pending.next() => {
                    if let Err(failure) = self.tally.record_outcome(outcome) {
                        return InputStopReason::Failed(failure);
                    }
                }
                has_more = self.lines.fill() => match has_more {
                    Ok(has_more) => match self.process_lines(has_more).await {
                        Ok(()) if has_more => {}
                        Ok(()) => return InputStopReason::End,
                        Err(failure) => return InputStopReason::Unreadable(failure),
                    },
                    Err(failure) => return InputStopReason::Unreadable(failure),
                },
            }
        }
    }

    /// Processes all buffered lines. At the end of the input, this includes a final line without a line ending.
    async fn process_lines(&mut self, has_more: bool) -> Result<(), Failure> {
        let now_ms = clock::now_ms();
        // Lines that were read together share batches, however short the linger period is.
        self.writer.cork();
        loop {
            let (number, line) = match self.lines.next() {
                Some(line) => line,
                None if has_more => break,
                None => match self.lines.last() {
                    Some(line) => line,
                    None => break,
                },
            };
            if number == 1 && self.input.is_plain() && record::is_json_record(line) {
                self.tally.flag_json_input();
            }
            let record =
                lines::normalize(number, line).and_then(|line| self.input.parse_line(line));
            let Some(record) = record.map_err(|reason| {
                Failure::new(Exit::Failed, format!("line {number} {reason}"))
                    .hint("all earlier lines were sent, and no later ones")
            })?
            else {
                continue;
            };
            let record = self.destination.record(&record, now_ms);
            let bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
            let delivery = self.writer.send(&record).await?;
            self.pending.add(delivery, number, bytes.try_into().expect("a usize fits in a u64"));
        }
        self.writer.uncork();
        self.tally.set_position(self.lines.position());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partition_flag_wins_and_only_keyless_records_follow_their_source_partition() {
        for (fixed, key, source, expected) in [
            (None, None, Some(5), Some(2)),
            (None, None, Some(1), Some(1)),
            (None, None, None, None),
            (None, Some(&b"key"[..]), Some(5), None),
            (Some(0), Some(b"key"), Some(5), Some(0)),
        ] {
            let topic = TopicName::new("t").unwrap();
            let destination =
                Destination { topic, partitions: 3, fixed_partition: fixed, headers: Vec::new() };
            let line = ParsedRecord {
                key: key.map(Into::into),
                partition: source,
                ..ParsedRecord::default()
            };
            assert_eq!(destination.record(&line, 0).partition, expected.map(PartitionId));
        }
    }
}
