//! `ottla backup list` and `verify`: what is there, and whether all of it can be read.

use super::snapshot::Snapshot;
use super::storage::Place;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::log_copy::{batches_of, end_of};
use crate::output::Output;
use crate::size::{Size, counted};
use crate::table::Table;
use clap::Args;
use serde::Serialize;

/// Flags of `ottla backup list`.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    place: Place,
}

/// Flags of `ottla backup verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    place: Place,
    /// Which one; else the newest that is complete
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
}

/// A backup in the list.
#[derive(Debug, Serialize)]
struct Listed {
    snapshot: String,
    is_complete: bool,
    topics: usize,
    bytes: u64,
}

/// What was read.
#[derive(Debug, Serialize)]
struct Verified {
    snapshot: String,
    files: u64,
    bytes: u64,
    records: u64,
}

/// Lists what was made there, the oldest first.
pub(super) async fn list(args: &ListArgs, output: &mut Output) -> Result<Exit, Failure> {
    let from = args.place.open(false)?;
    let mut all = Vec::new();
    for name in Snapshot::names(&from).await? {
        let read = Snapshot::read(&from, &name).await?;
        let (topics, bytes) = (read.topics.len(), read.bytes());
        all.push(Listed { snapshot: name, is_complete: read.is_complete, topics, bytes });
    }
    output.result(&all, |all| {
        let mut table = Table::new(["SNAPSHOT", "TOPICS", "SIZE", "COMPLETE"]).numbers([1, 2]);
        for Listed { snapshot, is_complete, topics, bytes } in all {
            let complete = if *is_complete { "yes" } else { "no, broken off" };
            let size = Size(*bytes).to_string();
            table.row([snapshot.clone(), topics.to_string(), size, complete.to_owned()]);
        }
        table.lines()
    })?;
    Ok(Exit::Done)
}

/// Reads every file and every batch.
pub(super) async fn run(args: &VerifyArgs, output: &mut Output) -> Result<Exit, Failure> {
    let from = args.place.open(false)?;
    let snapshot = Snapshot::choose(&from, args.snapshot.as_deref()).await?;
    let all = snapshot.bytes();
    let bar = output.spinner("reading");
    let mut read = Verified { snapshot: snapshot.name(), files: 0, bytes: 0, records: 0 };
    for (path, file) in snapshot.files() {
        let bytes = file.read(&from, &path).await?;
        let mut next = file.first;
        for batch in batches_of(&path, bytes)? {
            if u64::try_from(batch.base_offset()).unwrap_or(0) < next {
                let message = format!("{path}: a batch lies before offset {next}");
                return Err(Failure::new(Exit::DiskFailed, message));
            }
            next = end_of(&batch);
            read.records += u64::from(batch.record_count());
        }
        read.files += 1;
        read.bytes += file.bytes;
        bar.set_message(format!("{} of {}", Size(read.bytes), Size(all)));
    }
    bar.finish_and_clear();
    output.done(&read, |read| {
        let (files, records) = (counted(read.files, "file"), counted(read.records, "record"));
        format!("backup {} is whole: {files}, {records}", read.snapshot)
    })?;
    Ok(Exit::Done)
}
