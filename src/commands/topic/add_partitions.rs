//! `ottla topic add-partitions`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::Client;
use protocol::TopicName;

/// Flags of `ottla topic add-partitions`.
#[derive(Debug, clap::Args)]
pub(crate) struct AddPartitionsArgs {
    /// The topic to add partitions to
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// The new total number of partitions; this changes which partition a key maps to
    #[arg(long, short, alias = "count", value_name = "N")]
    partitions: u32,
}

/// Runs `ottla topic add-partitions`.
pub(super) async fn run(
    args: AddPartitionsArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let grown =
        output.with_spinner("adding partitions", client.grow(&args.name, args.partitions)).await;
    let topic = match grown {
        Ok(topic) => topic,
        Err(error) => return Err(super::topic_failure(client, &args.name, error).await),
    };
    output
        .done(&topic, |topic| format!("topic {}: partitions {}", topic.name, topic.partitions))?;
    super::queues::warn_about_order(args.name.as_str(), client, output).await;
    super::leaders::await_leaders(client, &args.name).await
}
