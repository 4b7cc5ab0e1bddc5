//! The progress display and final summary of `ottla produce`.

use super::pending::BatchSendOutcome;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Count, Size, rate, whole_rate};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::io::{self, IsTerminal};
use tokio::time::Instant;

/// The counters of a produce run.
pub(super) struct Tally {
    records: u64,
    bytes: u64,
    batches: u64,
    unsent: u64,
    /// Remarks on how the input was read.
    notes: Vec<String>,
    started: Instant,
    bar: ProgressBar,
}

/// The final summary in the JSON output.
#[derive(Serialize)]
struct Summary {
    records: u64,
    bytes: u64,
    batches: u64,
    unsent: u64,
    seconds: f64,
    records_per_second: f64,
}

impl Tally {
    /// Creates zeroed counters, with a progress bar for a file or a record count for a pipe.
    pub(super) fn new(file_bytes: Option<u64>, output: &Output) -> Self {
        let bar = match file_bytes {
            Some(bytes) if output.shows_progress() => {
                let style = "{bar:40} {percent:>3}%  {bytes}/{total_bytes}  {bytes_per_sec}  {msg}";
                ProgressBar::new(bytes)
                    .with_style(ProgressStyle::with_template(style).expect("the template is valid"))
            }
            None if !io::stdin().is_terminal() => output.spinner("reading"),
            Some(_) | None => ProgressBar::hidden(),
        };
        let notes = Vec::new();
        let started = Instant::now();
        Self { records: 0, bytes: 0, batches: 0, unsent: 0, notes, started, bar }
    }

    /// Advances the progress bar to `position` bytes of the input.
    pub(super) fn set_position(&self, position: u64) {
        self.bar.set_position(position);
    }

    /// Counts the outcome of a batch, or returns its failure.
    pub(super) fn record_outcome(&mut self, outcome: BatchSendOutcome) -> Result<(), Failure> {
        match outcome {
            BatchSendOutcome::Appended { records, bytes } => self.add_appended(records, bytes),
            BatchSendOutcome::Unsent { records } => self.add_unsent(records),
            BatchSendOutcome::Failed(failure) => return Err(failure),
        }
        Ok(())
    }

    fn add_appended(&mut self, records: u64, bytes: u64) {
        self.records += records;
        self.bytes += bytes;
        self.batches += 1;
        self.bar.set_message(format!("{} records", Count(self.records)));
    }

    /// Counts records that were read but not sent because of an earlier failure.
    fn add_unsent(&mut self, records: u64) {
        self.unsent += records;
    }

    /// Adds a remark on how the input was read, which is printed with the summary.
    pub(super) fn add_note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Prints the final summary.
    pub(super) fn print_summary(&self, output: &mut Output) -> io::Result<()> {
        self.bar.finish_and_clear();
        for note in &self.notes {
            output.note(format!("note: {note}"));
        }
        let elapsed = self.started.elapsed();
        let summary = Summary {
            records: self.records,
            bytes: self.bytes,
            batches: self.batches,
            unsent: self.unsent,
            seconds: elapsed.as_secs_f64(),
            records_per_second: rate(self.records, elapsed).round(),
        };
        output.done(&summary, |summary| {
            let unsent = match summary.unsent {
                0 => String::new(),
                records => format!("; {} more were read, but not sent", Count(records)),
            };
            let records = if summary.records == 1 { "record" } else { "records" };
            format!(
                "produced {} {records} ({}) in {:.3} s: {} records/s{unsent}",
                Count(summary.records),
                Size(summary.bytes),
                summary.seconds,
                whole_rate(summary.records, elapsed),
            )
        })
    }
}
