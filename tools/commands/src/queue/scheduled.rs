//! `ottla queue scheduled`, `ottla queue cancel` and `ottla queue run`.

use crate::topic;
use cli::clock::format_timestamp;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::position::parse_partition;
use cli::size::pluralize;
use cli::table::Table;
use client::queue::Jobs;
use client::{Client, PartitionId, TopicName, TopicPartition};
use protocol::api::{JobResult, JobStatus, QUEUE_RECORDS_MAX, ScheduledJob};
use uuid::Uuid;

/// The most jobs that the command lists. It keeps them in memory.
const JOBS_MAX: u32 = 1_000_000;

/// Flags of `ottla queue scheduled`.
#[derive(Debug, clap::Args)]
pub struct ScheduledArgs {
    /// The queue whose scheduled jobs are listed
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// List only the jobs with this key
    #[arg(long, short)]
    key: Option<String>,
    /// List at most this many jobs
    #[arg(long, short, value_name = "N", default_value = "100")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(JOBS_MAX)))]
    num: u32,
}

/// Flags of `ottla queue cancel` and `ottla queue run`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("jobs").required(true).args(["key", "offset"]))]
#[command(after_help = "\
The command succeeds only if it applies to each of the jobs, and to at least one.

Examples:
  ottla queue cancel senders --key order-17
  ottla queue run senders -t emails -p 0 -o 15,16")]
pub struct JobArgs {
    /// The queue of the jobs
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// All waiting jobs with this key
    #[arg(long, short, conflicts_with_all = ["topic", "partition"])]
    key: Option<String>,
    /// The topic of --offset
    #[arg(long, short, value_parser = topic::parse_name)]
    topic: Option<TopicName>,
    /// Fail unless the topic still has this id, which `ottla topic describe` shows
    #[arg(long, value_name = "ID", requires = "offset", conflicts_with = "key")]
    topic_id: Option<Uuid>,
    /// The partition of --offset
    #[arg(long, short, value_parser = parse_partition)]
    partition: Option<u32>,
    /// The job at this offset; repeatable
    #[arg(long, short, value_delimiter = ',', requires_all = ["topic", "partition"])]
    offset: Vec<u64>,
}

impl JobArgs {
    fn jobs(&self) -> Jobs {
        let Some((topic, partition)) = self.topic.clone().zip(self.partition) else {
            return Jobs::Key(self.key.clone().unwrap_or_default().into_bytes());
        };
        let at = TopicPartition::new(topic, PartitionId(partition));
        let places = self.offset.iter().map(|offset| (at.clone(), *offset)).collect();
        match self.topic_id {
            Some(id) => Jobs::InTopic(id, places),
            None => Jobs::At(places),
        }
    }
}

/// Lists the waiting jobs, the earliest first.
pub(super) async fn list(
    args: ScheduledArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let queue = client.queue(&args.name);
    let key = args.key.as_deref().map(str::as_bytes);
    let wanted = usize::try_from(args.num).unwrap_or(usize::MAX);
    let mut jobs = Vec::new();
    let mut next = None;
    loop {
        let count = (wanted - jobs.len()).min(QUEUE_RECORDS_MAX);
        let page = queue.scheduled(key, next.as_deref(), count).await?;
        jobs.extend(page.jobs);
        next = page.next;
        if next.is_none() || jobs.len() >= wanted {
            break;
        }
    }
    if jobs.is_empty() && output.format() == Format::Text {
        output.note("there are no such scheduled jobs");
        return Ok(Exit::Done);
    }
    output.result(&jobs, |jobs| format_jobs(jobs))?;
    output.flush()?;
    if next.is_some() {
        output.warn("there are more scheduled jobs; list them with a higher --num");
    }
    Ok(Exit::Done)
}

/// Cancels jobs, and prints the status of each.
pub(super) async fn cancel(
    args: JobArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let results = client.queue(&args.name).cancel(&args.jobs()).await?;
    report(&results, JobStatus::Cancelled, output)
}

/// Makes jobs ready, and prints the status of each.
pub(super) async fn run_now(
    args: JobArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let results = client.queue(&args.name).run_now(&args.jobs()).await?;
    report(&results, JobStatus::Ready, output)
}

fn report(results: &[JobResult], wanted: JobStatus, output: &mut Output) -> Result<Exit, Failure> {
    if results.is_empty() {
        return Err(Failure::new(Exit::NotFound, "no waiting job has this key")
            .hint("it may have been delivered, cancelled or run early"));
    }
    output.result(&results, |results| format_results(results))?;
    output.flush()?;
    if results.iter().any(|result| result.status == JobStatus::Unknown) {
        return Err(Failure::new(Exit::Unavailable, "some jobs may or may not have been changed")
            .hint("repeat the command with their offsets"));
    }
    match results.iter().filter(|result| result.status != wanted).count() {
        0 => Ok(Exit::Done),
        count => {
            let message = format!("{} could not be changed", pluralize(count, "job"));
            let is_missing = results.iter().all(|result| result.status == JobStatus::NotFound);
            Err(Failure::new(if is_missing { Exit::NotFound } else { Exit::Conflict }, message))
        }
    }
}

fn format_jobs(jobs: &[ScheduledJob]) -> String {
    let mut table = Table::new(["DUE", "TOPIC", "PARTITION", "OFFSET", "KEY"]).right_align([2, 3]);
    for job in jobs {
        table.row([
            format_timestamp(job.due_at),
            job.topic.clone(),
            job.partition.to_string(),
            job.offset.to_string(),
            job.key.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table.render()
}

fn format_results(results: &[JobResult]) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "OFFSET", "RESULT"]).right_align([1, 2]);
    for JobResult { topic, partition, offset, status, .. } in results {
        let result = match status {
            JobStatus::Cancelled => "cancelled",
            JobStatus::Ready => "ready",
            JobStatus::TooLate => "too late: taken for delivery",
            JobStatus::NotScheduled => "has no delivery time",
            JobStatus::NotFound => "not found",
            JobStatus::OverLimit => "refused: the queue remembers too many changed jobs",
            JobStatus::Unknown | _ => "unknown",
        };
        table.row([topic.clone(), partition.to_string(), offset.to_string(), result.to_owned()]);
    }
    table.render()
}
