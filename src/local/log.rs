//! `ottla log dump`: prints the logs in a node's data directory as they are stored on disk.
//!
//! The command opens a copy of the directory, so the original is never modified, whether or not its
//! node is running. The output shows what the node would find if it had to recover from these files
//! now. Of a damaged log, it shows every intact batch.

use crate::local::offline::{DataArgs, DirectoryCopy, for_each_batch, for_each_entry};
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::record::{BorrowedRecord, RecordAsJson};
use cli::size::Size;
use cli::table::Table;
use protocol::batch::{Decision, RecordBatch};
use protocol::{PartitionId, TopicName};
use serde::Serialize;
use server_core::config::DECOMPRESSED_BATCH_BYTES_MAX;
use std::io;
use storage::{GroupId, Log, Offset, Salvage, Term};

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
    /// The parts that damage has destroyed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<String>,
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
    let copy = args.data.open_copy(output)?;
    let (image, has_all_names) = copy.readable_image();
    if !has_all_names {
        output.note("the metadata may be incomplete; a log without a name is shown as `group N`");
    }
    for finding in copy.findings.iter().filter(|finding| !finding.may_hide_loss) {
        output.note(&finding.message);
    }
    let unnamed = TopicName::new(if has_all_names { "deleted" } else { "unknown" });
    let unnamed = unnamed.map_err(io::Error::other)?;
    let mut table =
        Table::new(["LOG", "START", "COMMITTED", "END", "SIZE"]).right_align([1, 2, 3, 4]);
    let mut found = false;
    let mut missing = copy.losses();
    for group in copy.store.groups()? {
        let name = image.name_of(group);
        if args.log.as_ref().is_some_and(|log| *log != name && *log != format!("group {group}")) {
            continue;
        }
        found = true;
        let (view, contents) = match read_log(&copy, group, &name) {
            Ok(read) => read,
            Err(error) => {
                missing.push(format!("{name}: {}", copy.describe(&error)));
                continue;
            }
        };
        missing.extend(view.missing.iter().map(|gap| format!("{name}: {gap}")));
        if output.format() == Format::Json {
            output.json(&view)?;
        } else if !args.records {
            let offsets =
                [view.log_start, view.high_watermark, view.end].map(|offset| offset.to_string());
            let [start, committed, end] = offsets;
            table.row([view.log, start, committed, end, Size(view.size_bytes).to_string()]);
        }
        if args.records {
            let place = image.group(group).map(|(topic, partition, ..)| (topic, partition));
            let (topic, partition) = place.unwrap_or((&unnamed, PartitionId(0)));
            let print = |batch: RecordBatch| match print_batch(&batch, topic, partition, output) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    let (first, last) = (batch.base_offset(), batch.next_offset() - 1);
                    missing.push(format!("{name}: offsets {first} to {last} are invalid: {error}"));
                    Ok(())
                }
                printed => printed,
            };
            match contents {
                Contents::Intact(log) => for_each_batch(&log, print)?,
                Contents::Salvaged(salvage) => salvage.for_each_batch(print)?,
            }
        }
    }
    if let (false, Some(log)) = (found, &args.log) {
        let message = format!("{}: there is no log {log}", args.data.dir.display());
        return Err(Failure::new(Exit::NotFound, message));
    }
    if output.format() == Format::Text && !args.records {
        output.line(table.render())?;
    }
    if missing.is_empty() {
        Ok(Exit::Done)
    } else {
        Err(Failure::new(Exit::Failed, missing.join("\n")))
    }
}

enum Contents {
    Intact(Log),
    Salvaged(Salvage),
}

/// Verifies a whole log, and salvages it if it is damaged.
fn read_log(copy: &DirectoryCopy, group: GroupId, name: &str) -> io::Result<(LogView, Contents)> {
    if let Some(Ok(log)) = copy.log(group)
        && let Ok(view) =
            for_each_entry(&log, None, |_, _| Ok(())).and_then(|()| log_view(name, &log))
    {
        return Ok((view, Contents::Intact(log)));
    }
    let salvage = copy.store.salvage(group)?;
    let view = LogView {
        log: name.to_owned(),
        group: group.get(),
        log_start: salvage.offsets.start.get(),
        high_watermark: salvage.committed.get(),
        end: salvage.offsets.end.get(),
        size_bytes: salvage.bytes,
        terms: salvage.terms.iter().copied().map(term_view).collect(),
        missing: salvage.gaps.clone(),
    };
    Ok((view, Contents::Salvaged(salvage)))
}

fn term_view((term, offset): (Term, Offset)) -> TermView {
    TermView { term: term.get(), offset: offset.get() }
}

fn log_view(name: &str, log: &Log) -> io::Result<LogView> {
    let state = log.state();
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
        missing: Vec::new(),
    })
}

/// Prints the records of a batch. Fails with `InvalidData` if they cannot be decoded.
fn print_batch(
    batch: &RecordBatch,
    topic: &TopicName,
    partition: PartitionId,
    output: &mut Output,
) -> io::Result<()> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    if let Some(decision) = batch.decision().map_err(invalid)? {
        let record = MarkerView {
            topic: topic.as_str(),
            partition: partition.0,
            offset: batch.base_offset(),
            timestamp: batch.max_timestamp(),
            marker: if decision == Decision::Commit { "commit" } else { "abort" },
        };
        return output.json(&StoredRecord { record, transaction: TransactionProducer::of(batch) });
    }
    let records = batch.decode(DECOMPRESSED_BATCH_BYTES_MAX).map_err(invalid)?;
    for record in &records {
        let record = record.map_err(invalid)?;
        let record = BorrowedRecord { topic, partition, record: &record };
        let transaction = TransactionProducer::of(batch);
        output.json(&StoredRecord { record: RecordAsJson(&record), transaction })?;
    }
    Ok(())
}
