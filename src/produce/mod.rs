//! `ottla produce`: lines in, batches out.
//!
//! ```text
//!   lines ── line ── keying ── gather ── closed batches ── lane (one a partition) ── broker
//! ```
//!
//! Invariants:
//! - one batch of a partition is under way at a time, so that lines keep their order in a partition;
//! - the batches that are not acknowledged have at most [`lane::UNDER_WAY_BYTES_MAX`] in all;
//! - a batch whose outcome is not known is sent again, and stored once: the command is an idempotent producer. With
//!   `--acks leader` or `none` it is not, and sends such a batch again only with `--retry-unknown`.

mod gather;
mod header;
mod keying;
mod lane;
mod lines;
mod tally;

use super::acks::AcksArg;
use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::position::{self, Choice};
use super::{clock, escapes, record, stop::interrupt, topic};
use clap::{Args, ValueEnum};
use client::Client;
use gather::{Gather, Limits};
use header::Header;
use keying::{Input, Keying, Nulls};
use lane::{Lanes, Sending};
use lines::Lines;
use protocol::TopicName;
use protocol::batch::Compression;
use std::path::PathBuf;
use std::time::Duration;
use tally::Tally;
use tokio::time::{Instant, sleep_until};

/// Flags of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record. Lines with a key keep their order in the key's partition (murmur2 of the key,
as Kafka's clients do); lines without one go to the partitions in turn, a batch at a time.
A line ends with \\n or \\r\\n, and is taken byte by byte; only UTF-16 files are refused.

With --input json a line is what `ottla consume --format json` prints: key and value (null or not),
headers and timestamp come through unchanged, bytes that are no text too. Records without a key that
were in one partition are in one partition again.

A batch is sent again until --timeout; if it was appended already, that is noticed. With --acks leader
or none it is not: if the outcome of a batch is not known, producing stops with exit code 6 and names
the lines.
A line that cannot be read ends it with exit code 1, after all lines before it were sent.

Examples:
  echo 'hello' | ottla produce greetings
  ottla produce access-log access.log -z zstd
  git log --format='%an:%s' | ottla produce commits --key-separator :
  ottla produce commits commits.jsonl --key-field author.name
  echo 'ada:' | ottla produce users --key-separator : --tombstone
  ottla consume users --no-follow --format json | ottla produce copy --input json")]
pub(super) struct ProduceArgs {
    /// The topic to write to
    #[arg(value_parser = topic::name)]
    topic: TopicName,
    /// A file of lines; - or nothing is standard input
    file: Option<PathBuf>,
    /// What lines are
    #[arg(long, value_enum, default_value = "text")]
    input: InputArg,
    #[command(flatten)]
    keying: KeyingArgs,
    #[command(flatten)]
    nulls: NullArgs,
    /// A header for each record; may be given several times
    #[arg(long = "header", short = 'H', value_name = "NAME:VALUE")]
    headers: Vec<Header>,
    /// Send everything to this partition; -1 is the same as none
    #[arg(long, short, value_name = "P")]
    #[arg(value_parser = position::partition_or_any, allow_negative_numbers = true)]
    partition: Option<Choice>,
    /// Compress batches: none, gzip, snappy, lz4, zstd
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none")]
    compression: Compression,
    /// When a batch counts as sent
    #[arg(long, value_enum, default_value = "quorum")]
    acks: AcksArg,
    /// With --acks leader: send a batch again if its outcome is not known; its lines may be stored twice
    #[arg(long)]
    retry_unknown: bool,
    #[command(flatten)]
    batching: Batching,
}

/// Where keys come from.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct KeyingArgs {
    /// This key for each record
    #[arg(long, short)]
    key: Option<String>,
    /// The key is what stands in a line before the first SEPARATOR, the value what stands after it;
    /// \t is a tab
    #[arg(long, value_name = "SEPARATOR", value_parser = separator)]
    key_separator: Option<String>,
    /// The key is a field of the line, which is a JSON object; the value is the whole line. a.b is the
    /// field b of the object a
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
}

/// What stands for null.
#[derive(Debug, Args)]
struct NullArgs {
    /// An empty value is null: a tombstone, which deletes its key from a compacted topic
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// A key or value that is TEXT is null
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
}

/// What lines are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputArg {
    /// Values, perhaps with their keys
    Text,
    /// Records, as `ottla consume --format json` prints them
    Json,
}

fn separator(text: &str) -> Result<String, String> {
    match escapes::unescaped(text)? {
        empty if empty.is_empty() => Err("an empty separator separates nothing".to_owned()),
        separator => Ok(separator),
    }
}

/// When a batch is sent.
#[derive(Debug, Args)]
struct Batching {
    /// A batch is sent when it has so many records
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    batch_records: u32,
    /// … or so many bytes, before compression
    #[arg(long, value_name = "BYTES", default_value_t = 512 * 1024)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    batch_bytes: u32,
    /// … or after this time
    #[arg(long, value_name = "MS", default_value_t = 10)]
    linger_ms: u64,
}

/// Sends all lines, and tells how many there were.
pub(super) async fn run(
    args: ProduceArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let input = input(args.input, args.keying, args.nulls)?;
    let lines = Lines::open(args.file.as_deref()).await?;
    let brokers = client.discover().await?;
    let topic = topic::found(client, &args.topic).await?;
    let count = u32::try_from(topic.partitions.len()).expect("a topic has at most 1000 partitions");
    let fixed = args.partition.and_then(Choice::one);
    if let Some(partition) = fixed.filter(|&partition| partition >= count) {
        let message = format!("topic {} has no partition {partition}: it has {count}", topic.name);
        return Err(Failure::new(Exit::NotFound, message));
    }
    let limits = Limits {
        records_max: args.batching.batch_records,
        bytes_max: args.batching.batch_bytes.try_into().expect("a usize has 32 bits at least"),
        linger: Duration::from_millis(args.batching.linger_ms),
    };
    let start = fixed.unwrap_or_else(|| rand::random_range(0..count));
    let producer = match args.acks {
        AcksArg::Quorum => Some(client.new_producer().await?),
        AcksArg::Leader | AcksArg::None => None,
    };
    let sending = Sending {
        producer,
        client: client.clone(),
        topic: args.topic,
        compression: args.compression,
        acks: args.acks.acks(),
        retry_unknown: args.retry_unknown,
    };
    let producing = Producing {
        tally: Tally::new(lines.bytes(), output),
        lines,
        input,
        gather: Gather::new(count, fixed, start, limits, args.headers),
        lanes: Lanes::new(sending, lane::leaders(&topic, &brokers)),
    };
    let (tally, result) = producing.run().await;
    tally.tell(output)?;
    result
}

/// What lines are, with the flags that say more of text.
fn input(input: InputArg, keying: KeyingArgs, nulls: NullArgs) -> Result<Input, Failure> {
    let keying = match (keying.key, keying.key_separator, keying.key_field) {
        (Some(key), ..) => Keying::Fixed(key.into_bytes()),
        (_, Some(separator), _) => Keying::Before(separator.into_bytes()),
        (.., Some(field)) => Keying::Field(field),
        (None, None, None) => Keying::Without,
    };
    let nulls = Nulls { empty_value: nulls.tombstone, marker: nulls.null_marker };
    match input {
        InputArg::Text => Ok(Input::Text(keying, nulls)),
        InputArg::Json if keying == Keying::Without && nulls == Nulls::default() => Ok(Input::Json),
        InputArg::Json => {
            let message = "with --input json each line has its own key and value";
            Err(Failure::new(Exit::Usage, message).hint(
                "leave --key, --key-separator, --key-field, --tombstone and --null-marker away",
            ))
        }
    }
}

/// A run from the first line to the last acknowledgement.
struct Producing {
    lines: Lines,
    input: Input,
    gather: Gather,
    lanes: Lanes,
    tally: Tally,
}

/// Why no more lines are read.
enum Stop {
    End,
    Interrupted,
    /// A line, or the file, cannot be read; all before it is sent.
    Unreadable(Failure),
    /// A batch was not appended, or nobody knows.
    Failed(Failure),
}

impl Producing {
    /// Reads until the end, then waits for what is under way; both end early at a failure.
    async fn run(mut self) -> (Tally, Result<Exit, Failure>) {
        let mut stop = self.read().await;
        if matches!(stop, Stop::Failed(_)) {
            self.tally.unsent(self.gather.open_records());
        } else {
            // What was read before Ctrl-C is still sent: those lines have left their source.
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
                // The first Ctrl-C ended the reading, if that had not ended before; this one is meant.
                () = &mut interrupted => {
                    stop = Stop::Interrupted;
                    break;
                }
            }
        }
        let result = match stop {
            Stop::End => Ok(Exit::Done),
            Stop::Interrupted => Err(Failure::interrupted()),
            Stop::Unreadable(failure) | Stop::Failed(failure) => Err(failure),
        };
        (self.tally, result)
    }

    async fn read(&mut self) -> Stop {
        let interrupted = interrupt();
        tokio::pin!(interrupted);
        loop {
            let due = self.gather.due();
            tokio::select! {
                biased;
                () = &mut interrupted => return Stop::Interrupted,
                Some(report) = self.lanes.report() => {
                    if let Err(failure) = self.tally.take(report) {
                        return Stop::Failed(failure);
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
                        Ok(()) => return Stop::End,
                        Err(failure) => return Stop::Unreadable(failure),
                    },
                    Err(failure) => return Stop::Unreadable(failure),
                },
            }
        }
    }

    /// Takes all lines that were read so far; at the end also the one without a line end.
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
                    .hint("all lines before it were sent, none after it")
            })?
            else {
                continue;
            };
            let closed = self.gather.push(&gather::Line { number, now, opened, record });
            for closed in closed {
                self.lanes.submit(closed).await;
            }
        }
        self.tally.read(self.lines.position());
        Ok(())
    }
}

impl Stop {
    /// Each partition may fail in its own way, and all of it is told.
    fn and_failed(self, failure: Failure) -> Self {
        match self {
            Self::End | Self::Interrupted => Self::Failed(failure),
            // That all lines before it were sent is not true any more.
            Self::Unreadable(first) => Self::Failed(Failure { hint: None, ..first }.and(failure)),
            Self::Failed(first) => Self::Failed(first.and(failure)),
        }
    }
}
