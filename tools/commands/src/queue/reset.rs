//! `ottla queue reset`: previews a reset, and applies it only with `--execute`.

use crate::group::{format_reset_rows, warn_if_reset_is_held_back};
use crate::guard::YesFlag;
use crate::{guard, topic};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::{Position, parse_partition};
use cli::size::pluralize;
use client::queue::QueueOffset;
use client::{Client, Isolation, PartitionId, TopicName};
use copy::transfer::remote::CONCURRENT_REQUESTS_MAX;
use copy::transfer::source::parse_topic_name;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{QueueView, ResetRow};
use server_core::fan_out::FanOut;

/// Flags of `ottla queue reset`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A reset discards the locks, delivery counts, dead records and cancellations of its partitions.

Examples:
  ottla queue reset senders --to latest            preview skipping the backlog
  ottla queue reset senders --to @-1h --execute    deliver the last hour again")]
pub struct ResetArgs {
    /// The queue to reset
    #[arg(value_parser = super::parse_name)]
    name: String,
    /// Target position: earliest, latest, N (an offset), -N (the last N records of each partition),
    /// or @TIME (a date, RFC 3339, ms since 1970, or -1h)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: Position,
    /// Reset only this topic; repeatable
    #[arg(long = "topic", short, value_name = "TOPIC", value_parser = topic::parse_name)]
    #[arg(alias = "topics", value_delimiter = ',')]
    topics: Vec<TopicName>,
    /// Reset only this partition of each topic
    #[arg(long, short, value_parser = parse_partition)]
    partition: Option<u32>,
    /// Apply the reset instead of previewing it
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    sure: YesFlag,
}

/// Prints the new start offsets, and applies them if `--execute` is given.
pub(super) async fn run(
    args: ResetArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let queue = client.queue(&args.name);
    let view = queue.describe().await?;
    let rows = output.with_spinner("querying the partitions", plan(&args, &view, client)).await?;
    warn_if_reset_is_held_back(client, args.to, &rows, output).await;
    let offset = |row: &ResetRow| QueueOffset {
        topic: row.topic.clone(),
        partition: row.partition,
        offset: row.to,
    };
    let offsets: Vec<QueueOffset> = rows.iter().map(offset).collect();
    let (name, offsets) = (&args.name, &offsets);
    let reset = |client: Client| async move { client.queue(name).reset_offsets(offsets).await };
    let impact = client.preview(reset).await?;
    let result = serde_json::json!({
        "dry_run": !args.execute,
        "offsets": rows,
        "impact": impact,
        "scheduled_lost": impact.scheduled_jobs(),
    });
    let is_lossy = guard::warn(&impact, output);
    output.note("a reset forgets cancellations, so a cancelled job after its start is delivered");
    if args.execute {
        output.confirm(args.sure.yes || !is_lossy, "Reset the queue?").await?;
        reset(client.confirming(&impact)).await?;
        output.done(&result, |_| format_reset_rows(&rows))?;
        return Ok(Exit::Done);
    }
    output.result(&result, |_| format_reset_rows(&rows))?;
    output.flush()?;
    let counts = view.summary.counts;
    if counts.locked + counts.dead > 0 {
        let locks = pluralize(counts.locked, "lock");
        let dead = pluralize(counts.dead, "dead record");
        output.note(format!(
            "the queue has {locks} and {dead}; a reset discards those in its partitions"
        ));
    }
    output.note("nothing was changed; pass --execute to apply the reset");
    Ok(Exit::Done)
}

/// Resolves the position in each selected partition.
async fn plan(
    args: &ResetArgs,
    view: &QueueView,
    client: &Client,
) -> Result<Vec<ResetRow>, Failure> {
    args.topics.iter().try_for_each(|topic| super::check_reads(&view.summary, topic))?;
    let mut partitions = Vec::new();
    for name in &view.summary.topics {
        let topic = parse_topic_name(name)?;
        if !args.topics.is_empty() && !args.topics.contains(&topic) {
            continue;
        }
        // List the partitions from the topic, because the queue's view omits unavailable ones,
        // which must not be skipped silently.
        let numbers: Vec<u32> = match args.partition {
            Some(number) => vec![number],
            None => {
                client.describe(&topic).await?.partitions.iter().map(|it| it.partition).collect()
            }
        };
        partitions.extend(numbers.into_iter().map(|number| (topic.clone(), PartitionId(number))));
    }
    if partitions.is_empty() {
        let message = format!("queue {} has no topics, so there is nothing to reset", args.name);
        return Err(Failure::new(Exit::NotFound, message));
    }
    let rows = stream::iter(partitions).map(|(topic, partition)| async move {
        let readable = client.log_offsets(&topic, partition).await?.readable(Isolation::Committed);
        let offset = args.to.resolve(client, &topic, partition, readable.clone()).await?;
        let current = view
            .partitions
            .iter()
            .find(|it| it.partition == partition.0 && it.topic == topic.as_str());
        Ok::<_, Failure>(ResetRow {
            topic: topic.to_string(),
            partition: partition.0,
            from: current.map(|it| it.start_offset),
            to: offset.min(readable.end).max(readable.start),
        })
    });
    rows.in_order(CONCURRENT_REQUESTS_MAX).try_collect().await
}
