//! `ottla topic delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::Client;
use protocol::TopicName;
use std::time::Duration;
use tokio::time::timeout;

/// How long the search for dependent queues may delay a deletion.
const QUEUE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `ottla topic delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// The topics to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<TopicName>,
    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

/// Deletes the topics in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let names: Vec<&str> = args.names.iter().map(TopicName::as_str).collect();
    let question = format!("Delete {} with all records?", names.join(", "));
    warn_about_queues(&names, client, output).await;
    output.confirm(args.yes, &question).await?;
    let mut deleted = Vec::new();
    for name in &args.names {
        match output.with_spinner("deleting", client.delete(name)).await {
            Ok(()) => deleted.push(name.as_str()),
            Err(error) => {
                output.deleted(&deleted)?;
                return Err(super::removal_failure(client, name, error).await);
            }
        }
    }
    output.deleted(&deleted)?;
    Ok(Exit::Done)
}

/// Warns about the queues that write dead letters to one of `topics`. A failed lookup does not prevent the deletion.
async fn warn_about_queues(topics: &[&str], client: &Client, output: &Output) {
    let Ok(Ok(queues)) = timeout(QUEUE_LOOKUP_TIMEOUT, client.queues()).await else { return };
    for queue in queues {
        if let Some(topic) =
            queue.config.dead_letter_topic.filter(|it| topics.contains(&it.as_str()))
        {
            output.warn(format!(
                "{topic} is the dead-letter topic of queue {}; set another one with `ottla queue alter`",
                queue.name
            ));
        }
    }
}
