//! `ottla topic delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::Client;
use protocol::TopicName;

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
    super::queues::warn_before_deletion(&names, client, output).await;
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
