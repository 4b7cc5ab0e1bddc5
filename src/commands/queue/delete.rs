//! `ottla queue delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::commands::at_risk;
use client::{Client, TopicName};
use server_core::security::terminal::escape_line;

/// Flags of `ottla queue delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// The queues to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<String>,
    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

/// Deletes the queues in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    for name in &args.names {
        let count = async {
            let topics = client.queue(name).describe().await?.summary.topics;
            let topics = topics.iter().filter_map(|topic| TopicName::new(topic).ok());
            at_risk::in_topics(client, name, topics.collect::<Vec<_>>()).await
        };
        at_risk::warn(count.await, &format!("deleting {}", escape_line(name)), output);
    }
    output
        .confirm(args.yes, &format!("Delete {} with all progress?", args.names.join(", ")))
        .await?;
    let mut deleted = Vec::new();
    for name in &args.names {
        if let Err(error) = client.queue(name).delete().await {
            output.deleted(&deleted)?;
            return Err(error.into());
        }
        deleted.push(name.as_str());
    }
    output.deleted(&deleted)?;
    Ok(Exit::Done)
}
