//! `ottla log dump`: prints the logs in a node's data directory as they are stored on disk.
//!
//! The command opens a copy of the directory, so the original is never modified, whether or not its
//! node is running. The output shows what the node would find if it had to recover from these files
//! now.

use super::offline::{DataArgs, for_each_batch, load_image};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::record::{BorrowedRecord, RecordAsJson};
use crate::cli::size::Size;
use crate::cli::table::Table;
use clap::{Args, Subcommand};
use protocol::batch::{Decision, RecordBatch};
use protocol::{PartitionId, TopicName};
use serde::Serialize;
use server::config::DECOMPRESSED_BATCH_BYTES_MAX;
use server::metadata::Image;
use std::io;
use storage::{Log, Offset, Store, Term};

/// The subcommands of `ottla log`.
#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Show the logs in a node's data directory without modifying it
    Dump(DumpArgs),
}

/// Flags of `ottla log dump`.
#[derive(Debug, Args)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    data: DataArgs,
    /// Show only this partition, such as orders-3
    #[arg(long, value_name = "TOPIC-PARTITION")]
    log: Option<String>,
    /// Also print the records and transaction markers of each log, one JSON object per line
    #[arg(long)]
    records: bool,
}

/// The summary of one log.
#[derive(Debug, Serialize)]
struct LogView {
    /// The name of the log, such as `orders-3`, `coordinator 0` or `the metadata`.
    log: String,
    /// The Raft group.
    group: u64,
    /// The log start offset.
    log_start: u64,
    /// The first uncommitted offset, according to the commit position stored on this disk.
    high_watermark: u64,
    /// The offset after the last record.
    end: u64,
    size_bytes: u64,
    /// The first offset of each term.
    terms: Vec<TermView>,
}

#[derive(Debug, Serialize)]
struct TermView {
    term: u64,
    offset: u64,
}

/// A record as it is stored, whatever became of its transaction.
#[derive(Serialize)]
struct StoredRecord<R> {
    #[serde(flatten)]
    record: R,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<TransactionProducer>,
}

/// The marker that ends a transaction in a partition.
#[derive(Serialize)]
struct MarkerView<'a> {
    topic: &'a str,
    partition: u32,
    offset: i64,
    timestamp: i64,
    /// `commit` or `abort`.
    marker: &'static str,
}

/// The producer that links the records of a transaction to its marker.
#[derive(Serialize)]
struct TransactionProducer {
    /// A decimal string, as in `ottla transaction list`.
    producer_id: String,
    producer_epoch: i16,
}

impl TransactionProducer {
    fn of(batch: &RecordBatch) -> Option<Self> {
        batch.is_transactional().then(|| Self {
            producer_id: batch.producer_id().to_string(),
            producer_epoch: batch.producer_epoch(),
        })
    }
}

/// Runs `ottla log`.
pub(crate) fn run(command: LogCommand, output: &mut Output) -> Result<Exit, Failure> {
    let LogCommand::Dump(args) = command;
    let (copy, store) = args.data.open_copy(output)?;
    let image = load_image(&store).unwrap_or_else(|error| {
        output.note(format!(
            "cannot read the metadata, so logs are identified by number only: {error}"
        ));
        Image::default()
    });
    let result = dump(&store, &image, &args, output);
    // The copy is temporary, so errors from closing and deleting it are ignored.
    drop((store.close(), copy.close()));
    result
}

/// Prints the requested logs. A damaged log is printed up to the damage if possible, and is
/// reported in the returned failure.
fn dump(
    store: &Store,
    image: &Image,
    args: &DumpArgs,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut table =
        Table::new(["LOG", "START", "COMMITTED", "END", "SIZE"]).right_align([1, 2, 3, 4]);
    let mut found = false;
    let mut failures = None::<Failure>;
    for group in store.groups()? {
        let name = image.name_of(group);
        if args.log.as_ref().is_some_and(|requested| *requested != name) {
            continue;
        }
        found = true;
        let with_view = |log: Log| Ok((log_view(&name, &log)?, log));
        let (view, log) = match store.log(group).and_then(with_view) {
            Ok(opened) => opened,
            Err(error) => {
                let salvaged = store.salvaged_log(group).and_then(with_view).ok();
                let shown = salvaged.as_ref().map_or_else(String::new, |(view, _)| {
                    format!("; only the offsets before {} are shown", view.end)
                });
                let failure = Failure::new(Exit::Failed, format!("{name}: {error}{shown}"));
                failures = Some(match failures {
                    Some(failures) => failures.and(failure),
                    None => failure,
                });
                let Some(salvaged) = salvaged else { continue };
                salvaged
            }
        };
        if output.format() == Format::Json {
            output.json(&view)?;
        } else if !args.records {
            let offsets =
                [view.log_start, view.high_watermark, view.end].map(|offset| offset.to_string());
            let [start, committed, end] = offsets;
            table.row([view.log, start, committed, end, Size(view.size_bytes).to_string()]);
        }
        if args.records {
            let topic_partition =
                image.group(group).map(|(topic, partition, ..)| (topic.clone(), partition));
            print_records(&log, topic_partition.as_ref(), output)?;
        }
    }
    if let (false, Some(log)) = (found, &args.log) {
        let message = format!("{}: there is no log {log}", args.data.dir.display());
        return Err(Failure::new(Exit::NotFound, message));
    }
    if output.format() == Format::Text && !args.records {
        output.line(table.render())?;
    }
    failures.map_or(Ok(Exit::Done), Err)
}

fn log_view(name: &str, log: &Log) -> io::Result<LogView> {
    let state = log.state();
    let term_view =
        |(term, offset): (Term, Offset)| TermView { term: term.get(), offset: offset.get() };
    let terms = log.term_starts()?.into_iter().map(term_view).collect();
    Ok(LogView {
        log: name.to_owned(),
        group: log.group().get(),
        log_start: log.first_offset().get(),
        high_watermark: match log.committed()? {
            Some(position) => log.next_offset_after(position.index)?.get(),
            None => 0,
        },
        end: state.next_offset.get(),
        size_bytes: log.disk_bytes()?,
        terms,
    })
}

/// Prints the records of a partition's log. If the topic was deleted, its name is unknown and is
/// printed as `deleted`.
fn print_records(
    log: &Log,
    topic_partition: Option<&(TopicName, PartitionId)>,
    output: &mut Output,
) -> io::Result<()> {
    let unknown = (TopicName::new("deleted").map_err(io::Error::other)?, PartitionId(0));
    let (topic, partition) = topic_partition.unwrap_or(&unknown);
    for_each_batch(log, |batch| {
        if let Some(decision) = batch.decision().map_err(io::Error::other)? {
            let record = MarkerView {
                topic: topic.as_str(),
                partition: partition.0,
                offset: batch.base_offset(),
                timestamp: batch.max_timestamp(),
                marker: if decision == Decision::Commit { "commit" } else { "abort" },
            };
            return output
                .json(&StoredRecord { record, transaction: TransactionProducer::of(&batch) });
        }
        let records = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX).map_err(io::Error::other)?;
        for record in &records {
            let record = record.map_err(io::Error::other)?;
            let record = BorrowedRecord { topic, partition: *partition, record: &record };
            let transaction = TransactionProducer::of(&batch);
            output.json(&StoredRecord { record: RecordAsJson(&record), transaction })?;
        }
        Ok(())
    })
}
