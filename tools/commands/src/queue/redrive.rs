//! `ottla queue redrive`.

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
    /// The topic of --partition
    #[arg(long, short, requires = "partition", value_parser = topic::parse_name)]
    topic: Option<TopicName>,
    /// Redrive only the records of this partition
    #[arg(long, short, requires = "topic", value_parser = parse_partition)]
    partition: Option<u32>,
    /// Redrive only the record at this offset of --partition
    #[arg(long, short, requires = "partition")]
    offset: Option<u64>,
}

/// Queues dead records again, and prints their number.
pub(super) async fn run(
    args: RedriveArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let at = args
        .topic
        .zip(args.partition)
        .map(|(topic, number)| TopicPartition::new(topic, PartitionId(number)));
    let records = match (at, args.offset) {
        (Some(at), Some(offset)) => Redrive::Record(at, offset),
        (Some(at), None) => Redrive::Partition(at),
        (None, _) => Redrive::All,
    };
    let count = client.queue(args.name).redrive(&records).await?;
    let result = serde_json::json!({ "redriven": count });
    output.done(&result, |_| match (count, args.offset) {
        (0, Some(offset)) => format!("there is no dead record to redrive at offset {offset}"),
        (0, None) => "there are no dead records to redrive".to_owned(),
        _ => format!("queued {} again", pluralize(count, "dead record")),
    })?;
    Ok(Exit::Done)
}
