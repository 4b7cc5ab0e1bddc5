//! `ottla topic add-partitions`.

use crate::guard::{GuardFlags, Prompt};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;
use protocol::TopicName;

/// Flags of `ottla topic add-partitions`.
#[derive(Debug, clap::Args)]
pub struct AddPartitionsArgs {
    /// The topic to add partitions to
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// The new total number of partitions; this changes which partition a key maps to
    #[arg(long, short, alias = "count", value_name = "N")]
    partitions: u32,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Runs `ottla topic add-partitions`.
pub(super) async fn run(
    args: AddPartitionsArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let (name, count) = (&args.name, args.partitions);
    let grow = |client: Client| async move { client.grow(name, count).await };
    let impact = match client.preview(grow).await {
        Ok(impact) => impact,
        Err(error) => return Err(super::topic_failure(client, name, error).await),
    };
    let question = (Prompt::IfLossy, &*format!("Add partitions to {name}?"));
    if !args.guard.review(std::slice::from_ref(&impact), question, output).await? {
        return Ok(Exit::Done);
    }
    let grown = output.with_spinner("adding partitions", grow(client.confirming(&impact))).await;
    let topic = match grown {
        Ok(topic) => topic,
        Err(error) => return Err(super::topic_failure(client, &args.name, error).await),
    };
    output
        .done(&topic, |topic| format!("topic {}: partitions {}", topic.name, topic.partitions))?;
    super::leaders::await_leaders(client, &args.name).await
}
