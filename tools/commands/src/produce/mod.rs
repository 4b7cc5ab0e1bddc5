//! `ottla produce`: reads lines, JSON values or CSV rows, and sends them to a topic in batches.
//!
//! ```text
//!   read (splitting) ── input (parsing) ── encode ── the client's producer ── broker
//!                                                        └── deliveries ── pending ── summary
//! ```
//!
//! Invariants:
//! - Each partition has at most one batch in flight, so lines keep their order within a partition.
//! - After a batch has failed, nothing more is sent to its partition.
//! - Unacknowledged records total at most [`BUFFER_BYTES`], unless a single record is larger.
//! - The command is an idempotent producer: a batch with an unknown outcome is retried and stored
//!   only once. With `--acks leader` or `none` it is not idempotent, and retries such a batch only
//!   with `--retry-unknown`.

mod args;
mod destination;
mod encode;
mod header;
mod input;
mod pending;
mod read;
mod schedule;
mod schema_args;
mod summary;

pub use args::ProduceArgs;

use super::topic;
use cli::acks::AcksArg;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::PartitionChoice;
use cli::stop::ctrl_c;
use cli::{clock, program};
use client::Client;
use client::producer::TopicWriter;
use destination::{Destination, Placement};
use encode::RecordEncoder;
use header::Header;
use input::Input;
use pending::PendingBatches;
use protocol::batch::DELIVER_AT_HEADER;
use protocol::{TopicName, canonical};
use read::{Chunk, Framing, Reader, Source, Unit};
use schedule::Schedule;
use server_core::tasks::boxed;
use std::io::ErrorKind;
use std::path::Path;
use summary::Tally;

/// The maximum total size of unacknowledged records. Reading pauses at this limit.
const BUFFER_BYTES: usize = 32 * 1024 * 1024;

/// Sends all lines and prints a summary.
#[boxed(?Send)]
pub async fn run(args: ProduceArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let (framing, input) = args.format()?;
    let (name, path) = args.operands.resolve()?;
    let source = open(&path, &name)?;
    for Header { name, .. } in args.headers.iter().filter(|header| header.name.contains('=')) {
        output.warn(format!("a header is split at its first colon, so this one is named {name:?}"));
    }
    client.discover().await?;
    let topic = topic::describe_existing(client, &name).await?;
    let partition_count = u32::try_from(topic.partitions.len())
        .expect("a topic has at most PARTITIONS_MAX partitions");
    let fixed = args.partition.and_then(PartitionChoice::number);
    if let Some(partition) = fixed.filter(|&partition| partition >= partition_count) {
        let message =
            format!("topic {} has no partition {partition}: it has {partition_count}", topic.name);
        return Err(Failure::new(Exit::NotFound, message));
    }
    let encoder = RecordEncoder::new(&args.schemas, &name, client).await?;
    let is_idempotent = args.acks == AcksArg::Quorum;
    let producer = client
        .producer()
        .acks(args.acks.acks())
        .idempotent(is_idempotent)
        .retry_unknown(args.retry_unknown)
        .stop_on_error(true)
        .compression(args.compression)
        .batch_records(args.batching.batch_records)
        .batch_bytes(args.batching.batch_bytes.min(BUFFER_BYTES))
        .linger(args.batching.linger)
        .buffer_bytes(BUFFER_BYTES)
        .request_timeout(client.timeout())
        .retry_timeout(client.timeout())
        .build()?;
    let writer = producer.writer(name.as_str()).await?;
    let mut tally = Tally::new(source.size(), output);
    if matches!(framing, Framing::Detect) && has_csv_extension(&path) {
        tally.add_note("each line was sent as it is; --input csv turns rows into JSON objects");
    }
    let source_name = if path == Path::new("-") { "standard input".into() } else { path };
    let state = ProduceRunState {
        tally,
        reader: Reader::start(source, source_name, framing, args.encoding)?,
        has_records: false,
        input,
        encoder,
        schedule: args.schedule,
        destination: Destination {
            topic: name,
            partitions: writer.partitions(),
            placement: match fixed {
                Some(partition) => Placement::Fixed(partition),
                None if args.keep_partitions => Placement::Source,
                None => Placement::ByKey,
            },
            sorts_keys: canonical::sorts_keys(topic.id),
            headers: args.headers,
        },
        writer,
        pending: PendingBatches::new(is_idempotent),
    };
    let (tally, result) = state.run().await;
    tally.print_summary(output)?;
    result
}

/// Opens the input. A file that does not exist may be a value that was passed in its place.
fn open(path: &Path, topic: &TopicName) -> Result<Source, Failure> {
    Source::open(path).map_err(|error| {
        let failure = Failure::file(path, &error);
        if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) {
            return failure;
        }
        let quoted = path.to_string_lossy().replace('\'', r"'\''");
        failure.hint(format!(
            "this argument names a file; to send it as a value, run: echo '{quoted}' | {} produce {topic}",
            program::name()
        ))
    })
}

fn has_csv_extension(path: &Path) -> bool {
    let name = path.to_string_lossy().to_lowercase();
    matches!(name.trim_end_matches(".gz").rsplit_once('.'), Some((_, "csv" | "tsv")))
}

/// The state of one `ottla produce` run.
struct ProduceRunState {
    reader: Reader,
    /// Whether any record has been passed to the writer.
    has_records: bool,
    input: Input,
    encoder: RecordEncoder,
    schedule: Schedule,
    destination: Destination,
    writer: TopicWriter,
    pending: PendingBatches,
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
            self.writer.discard_open_batches();
        } else {
            // Send the lines that were read before Ctrl-C too, because they have been consumed from
            // their source.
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
                () = &mut interrupted => return self.send_read_ahead().await,
                Some(outcome) = self.pending.next() => {
                    if let Err(failure) = self.tally.record_outcome(outcome) {
                        return InputStopReason::Failed(failure);
                    }
                }
                mut chunk = self.reader.next() => match self.send_chunk(&mut chunk).await {
                    Ok(()) if chunk.end.is_none() => {}
                    Ok(()) => return InputStopReason::End,
                    Err(failure) => return InputStopReason::Unreadable(failure),
                },
            }
        }
    }

    /// Sends the items that had been read ahead when Ctrl-C arrived, unless it arrives again.
    async fn send_read_ahead(&mut self) -> InputStopReason {
        let Some(mut chunk) = self.reader.stop() else { return InputStopReason::Interrupted };
        tokio::select! {
            () = ctrl_c() => InputStopReason::Interrupted,
            sent = self.send_chunk(&mut chunk) => {
                sent.map_or_else(InputStopReason::Unreadable, |()| InputStopReason::Interrupted)
            }
        }
    }

    /// Passes the items of a chunk to the writer. Fails at an invalid item, or if the input ended
    /// with an error.
    async fn send_chunk(&mut self, chunk: &mut Chunk) -> Result<(), Failure> {
        let now_ms = clock::now_ms();
        let unit = chunk.unit;
        let deliver_at = self.schedule.delivery_time(now_ms).map(|time| time.to_string());
        chunk.notes.drain(..).for_each(|note| self.tally.add_note(note));
        self.pending.set_unit(unit);
        if let Some(column) = chunk.key_column.take() {
            self.input.rename_key_field(column);
        }
        // Items that were read together share batches, however short the linger period is.
        self.writer.cork();
        for (number, item) in chunk.items() {
            let record = self.input.parse_line(item).map_err(|reason| {
                let failure =
                    Failure::new(Exit::Failed, format!("{} {number} {reason}", unit.noun()));
                let hint = self.input.format_hint(item).filter(|_| !self.has_records);
                let hint = self.input.origin_hint(item).or(hint.map(str::to_owned));
                self.with_progress(Failure { hint, ..failure }, unit)
            })?;
            let Some(mut record) = record.filter(|it| !self.encoder.skips(item, it)) else {
                continue;
            };
            if let Some(note) = self.input.note(item, &record, !self.has_records) {
                self.tally.add_note(note);
            }
            let stale_headers = self.encoder.encode(&mut record).await.map_err(|failure| {
                let message = format!("{} {number} {}", unit.noun(), failure.message);
                self.with_progress(Failure { message, ..failure }, unit)
            })?;
            if let Some(note) = self.destination.prepare(&mut record).map_err(|reason| {
                let failure =
                    Failure::new(Exit::Failed, format!("{} {number} {reason}", unit.noun()));
                self.with_progress(failure, unit)
            })? {
                self.tally.add_note(note);
            }
            let mut record = self.destination.record(&record, now_ms);
            record.headers.retain(|(name, _)| !stale_headers.contains(name));
            if let Some(time) = &deliver_at {
                record.headers.retain(|(name, _)| *name != DELIVER_AT_HEADER);
                record.headers.push((DELIVER_AT_HEADER, Some(time.as_bytes())));
            }
            let bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
            let delivery = self.writer.send(&record).await?;
            self.pending.add(delivery, number, bytes.try_into().expect("a usize fits in a u64"));
            self.has_records = true;
        }
        self.writer.uncork();
        self.tally.set_position(self.reader.position());
        chunk.end.clone().unwrap_or(Ok(())).map_err(|failure| self.with_progress(failure, unit))
    }

    /// Adds to the hint of an input error which records were sent, if any were.
    fn with_progress(&self, failure: Failure, unit: Unit) -> Failure {
        if !self.has_records {
            return failure;
        }
        let remedy = failure.hint.as_ref().map_or_default(|hint| format!("{hint}; "));
        failure.hint(format!("{remedy}all earlier {}s were sent, and no later ones", unit.noun()))
    }
}

impl InputStopReason {
    /// Adds a failure to the stop reason. Partitions can fail independently, and every failure is
    /// reported.
    fn and_failed(self, failure: Failure) -> Self {
        match self {
            Self::End | Self::Interrupted => Self::Failed(failure),
            // Drop the hint that all earlier lines were sent, which is no longer true.
            Self::Unreadable(first) => Self::Failed(Failure { hint: None, ..first }.and(failure)),
            Self::Failed(first) => Self::Failed(first.and(failure)),
        }
    }
}
