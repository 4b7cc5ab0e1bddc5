//! `ottla topic`: manages topics, with one module per subcommand. Also re-exports the types and
//! limits for topic names.

mod add_partitions;
mod alter;
mod create;
mod delete;
mod describe;
mod discard;
mod leaders;
mod list;
mod retention;
mod setting;
mod tiering;
mod trim;

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, Error};
use copy::text::first_names;
use protocol::TopicName;
use protocol::api::TopicView;
use server_core::config::nearest;
use server_core::tasks::boxed;

/// The subcommands of `ottla topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic
    Create(create::CreateArgs),
    /// List all topics
    #[command(visible_alias = "ls")]
    List,
    /// Show a topic's partitions, replicas, offsets, next removals and settings
    #[command(alias = "info")]
    Describe(describe::DescribeArgs),
    /// Set or reset settings of a topic
    #[command(alias = "alter-config")]
    Alter(alter::AlterArgs),
    /// Delete topics and all their records
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Increase the number of partitions of a topic
    AddPartitions(add_partitions::AddPartitionsArgs),
    /// Remove the records of a partition before an offset
    #[command(alias = "trim-prefix")]
    Trim(trim::TrimArgs),
    /// Delete the hold of a mirror that will not run again
    Release(retention::ReleaseArgs),
    /// Give up records of which no intact copy is left, so that readers skip them
    Discard(discard::DiscardArgs),
}

/// Runs an `ottla topic` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: TopicCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        TopicCommand::Create(args) => create::run(args, client, output).await,
        TopicCommand::List => list::run(client, output).await,
        TopicCommand::Describe(args) => describe::run(args, client, output).await,
        TopicCommand::Alter(args) => alter::run(args, client, output).await,
        TopicCommand::Delete(args) => delete::run(args, client, output).await,
        TopicCommand::AddPartitions(args) => add_partitions::run(args, client, output).await,
        TopicCommand::Trim(args) => trim::run(args, client, output).await,
        TopicCommand::Release(args) => retention::release(args, client, output).await,
        TopicCommand::Discard(args) => discard::run(args, client, output).await,
    }
}

/// Parses a topic name argument.
pub fn parse_name(text: &str) -> Result<TopicName, String> {
    TopicName::new(text).map_err(|error| error.message)
}

/// Describes a topic. If it does not exist, the hint suggests a similar name and the command that
/// creates it.
pub(crate) async fn describe_existing(
    client: &Client,
    name: &TopicName,
) -> Result<TopicView, Failure> {
    match client.describe(name).await {
        Ok(topic) => Ok(topic),
        Err(error) => Err(topic_failure(client, name, error).await),
    }
}

/// Converts the error of a topic request into a failure. If the topic does not exist, the hint
/// suggests a similar name and the command that creates it.
async fn topic_failure(client: &Client, name: &TopicName, error: Error) -> Failure {
    let failure = Failure::from(error);
    if failure.exit != Exit::NotFound {
        return failure;
    }
    if let Ok(queue) = client.queue(name.as_str()).describe().await {
        let topics = match queue.summary.topics.as_slice() {
            [] => "none; add one with `ottla queue alter --add-topic`".to_owned(),
            topics => first_names(topics),
        };
        return failure
            .hint(format!("{name} is a queue; use one of the topics that it reads: {topics}"));
    }
    let create = format!("create it with `ottla topic create {name}`");
    failure.hint(match similar_topic(client, name).await {
        Some(suggestion) => format!("did you mean {suggestion}? If not, {create}"),
        None => create,
    })
}

/// Converts the error of a request that removes a topic or its records. Creating a missing topic
/// would not help.
async fn removal_failure(client: &Client, name: &TopicName, error: Error) -> Failure {
    let failure = Failure::from(error);
    if failure.exit != Exit::NotFound {
        return failure;
    }
    match similar_topic(client, name).await {
        Some(suggestion) => failure.hint(format!("did you mean {suggestion}?")),
        None => failure.hint("`ottla topic list` shows the existing topics"),
    }
}

/// Checks the partition from which a command is about to remove records.
async fn check_partition_exists(
    client: &Client,
    name: &TopicName,
    partition: u32,
) -> Result<(), Failure> {
    let count = match client.describe(name).await {
        Ok(topic) => topic.partitions.len(),
        Err(error) => return Err(removal_failure(client, name, error).await),
    };
    if usize::try_from(partition).map_or(true, |partition| partition >= count) {
        let message = format!("topic {name} has no partition {partition}: it has {count}");
        return Err(Failure::new(Exit::NotFound, message));
    }
    Ok(())
}

/// Returns the existing topic whose name is most similar, if the topics can be listed and one is
/// similar enough.
async fn similar_topic(client: &Client, name: &TopicName) -> Option<String> {
    let topics = client.topics().await.ok()?;
    nearest(name.as_str(), topics.iter().map(|topic| topic.name.as_str())).map(str::to_owned)
}
