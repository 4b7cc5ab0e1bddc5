//! `ottla queue redrive` and `ottla queue discard`.

use crate::guard::{GuardFlags, Prompt};
use crate::topic;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::position::parse_partition;
use cli::size::pluralize;
use client::queue::Redrive;
use client::{Client, PartitionId, TopicName, TopicPartition};

/// Flags of `ottla queue redrive`.
#[derive(Debug, clap::Args)]
pub struct RedriveArgs {
    /// The queue whose dead records are delivered again
    #[arg(value_parser = super::parse_name)]
    name: String,
    #[command(flatten)]
    selection: Selection,
}

/// Flags of `ottla queue discard`.
#[derive(Debug, clap::Args)]
pub struct DiscardArgs {
    /// The queue whose dead records are forgotten
    #[arg(value_parser = super::parse_name)]
    name: String,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    guard: GuardFlags,
}

#[derive(Debug, clap::Args)]
struct Selection {
    /// The topic of --partition
    #[arg(long, short, requires = "partition", value_parser = topic::parse_name)]
    topic: Option<TopicName>,
    /// Select only the records of this partition
    #[arg(long, short, requires = "topic", value_parser = parse_partition)]
    partition: Option<u32>,
    /// Select only the record at this offset of --partition
    #[arg(long, short, requires = "partition")]
    offset: Option<u64>,
}

impl Selection {
    fn records(&self) -> Redrive {
        let at = self.topic.clone().zip(self.partition);
        let at = at.map(|(topic, number)| TopicPartition::new(topic, PartitionId(number)));
        match (at, self.offset) {
            (Some(at), Some(offset)) => Redrive::Record(at, offset),
            (Some(at), None) => Redrive::Partition(at),
            (None, _) => Redrive::All,
        }
    }

    /// Says that the selection has no record to which `verb` could apply.
    fn describe_empty(&self, verb: &str) -> String {
        match self.offset {
            Some(offset) => format!("there is no dead record to {verb} at offset {offset}"),
            None => format!("there are no dead records to {verb}"),
        }
    }
}

/// Queues dead records again, and prints their number.
pub(super) async fn run(
    args: RedriveArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let count = client.queue(args.name).redrive(&args.selection.records()).await?;
    let result = serde_json::json!({ "redriven": count });
    output.done(&result, |_| match count {
        0 => args.selection.describe_empty("redrive"),
        _ => format!("queued {} again", pluralize(count, "dead record")),
    })?;
    Ok(Exit::Done)
}

/// Forgets dead records, and prints their number.
pub(super) async fn discard(
    args: DiscardArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let DiscardArgs { name, selection, guard } = &args;
    let records = &selection.records();
    let discard = |client: Client| async move { client.queue(name).discard(records).await };
    let impact = client.preview(discard).await?;
    let question = format!("Discard these dead records of {name}?");
    if !guard.review(std::slice::from_ref(&impact), (Prompt::Always, &question), output).await? {
        return Ok(Exit::Done);
    }
    let count = discard(client.confirming(&impact)).await?;
    output.done(&serde_json::json!({ "discarded": count }), |_| match count {
        0 => selection.describe_empty("discard"),
        _ => format!("discarded {}", pluralize(count, "dead record")),
    })?;
    Ok(Exit::Done)
}
