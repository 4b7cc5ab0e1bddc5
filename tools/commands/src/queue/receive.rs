//! `ottla queue receive`.

use super::settle::check_statuses;
use crate::consume::destination::Destination;
use crate::held_back;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::record::RecordAsJson;
use client::Client;
use client::consumer::Record;
use client::queue::{Job, Receive};
use serde::Serialize;
use server_core::security::terminal::escape_reversibly;
use std::ffi::OsString;
use std::time::Duration;
use tokio::time::Instant;

/// The duration of one long poll. A longer `--wait` takes several.
const POLL_WAIT_MAX: Duration = Duration::from_secs(20);

/// Flags of `ottla queue receive`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Each record is one line: its receipt, a space, and its value. Backslashes, control characters and
invalid UTF-8 are escaped, and printf %b restores them.
--format json prints the exact value, with the key, headers, position and delivery count.
If no record is ready in time, nothing is printed and the exit code is 0.

Examples:
  ottla queue receive senders --wait 1m
  ottla queue receive senders -n 100 --ack --format json -- ./send")]
pub struct ReceiveArgs {
    /// The queue to receive from
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// The maximum number of records, up to 1000
    #[arg(long, short = 'n', alias = "num", value_name = "COUNT", default_value = "1")]
    max: usize,
    /// How long to wait for the first record
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "0s")]
    wait: Duration,
    /// How long the records stay locked [default: the queue's setting]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    lock: Option<Duration>,
    /// Acknowledge the records once the command has succeeded, the file is synced, or the terminal
    /// shows them
    #[arg(long)]
    ack: bool,
    /// Acknowledge the records before printing them, so a reader that fails loses them. With
    /// --ack, the output can be a pipe only with this flag
    #[arg(long, requires = "ack", conflicts_with = "command")]
    at_most_once: bool,
    /// Run this command, which gets the records on standard input. If it fails, they are not
    /// acknowledged
    #[arg(last = true, value_name = "COMMAND", requires = "ack")]
    command: Vec<OsString>,
}

#[derive(Serialize)]
struct JobAsJson<'a> {
    #[serde(flatten)]
    record: RecordAsJson<'a, Record>,
    receipt: &'a str,
    delivery_count: u32,
    locked_until: i64,
}

/// Receives records once, and prints them.
pub(super) async fn run(
    args: ReceiveArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let destination = args.ack.then(|| Destination::of(&args.command, args.at_most_once));
    let destination = destination.transpose()?;
    let queue = client.queue(&args.name);
    let start = Instant::now();
    let receive = Receive::up_to(args.max);
    let receive = args.lock.map_or(receive, |lock| receive.lock(lock));
    let jobs = loop {
        let wait = args.wait.saturating_sub(start.elapsed()).min(POLL_WAIT_MAX);
        let jobs = queue.receive(receive.wait(wait)).await?;
        if !jobs.is_empty() || start.elapsed() >= args.wait {
            break jobs;
        }
    };
    if jobs.is_empty() {
        if output.format() == Format::Text {
            output.note("no record is ready");
        }
        // Ignore an error, so that a worker without the permission to describe the queue still
        // succeeds.
        if let Ok(view) = queue.describe().await {
            let topics = view.summary.topics.iter().map(String::as_str);
            held_back::warn(&held_back::in_topics(client, topics).await, output);
        }
        return Ok(Exit::Done);
    }
    let receipts: Vec<String> = jobs.iter().map(|job| job.receipt.clone()).collect();
    let acknowledge = async || check_statuses(&receipts, &queue.ack(&receipts).await?);
    match destination {
        None => print(&jobs, output)?,
        Some(Destination::AtMostOnce) => {
            acknowledge().await?;
            print(&jobs, output)?;
        }
        Some(destination) => {
            destination.deliver(output, async |output| print(&jobs, output)).await?;
            destination.await_processed().await?;
            acknowledge().await?;
        }
    }
    Ok(Exit::Done)
}

fn print(jobs: &[Job], output: &mut Output) -> Result<(), Failure> {
    for Job { record, receipt, delivery_count, locked_until, .. } in jobs {
        let delivery_count = *delivery_count;
        let locked_until = *locked_until;
        let job = JobAsJson { record: RecordAsJson(record), receipt, delivery_count, locked_until };
        let value = record.value.as_deref().unwrap_or_default();
        output.result(&job, |_| format!("{receipt} {}", escape_reversibly(value)))?;
    }
    Ok(output.flush()?)
}
