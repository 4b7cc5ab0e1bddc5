//! `ottla topic delete`.

use crate::guard::{GuardFlags, Prompt};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;
use protocol::TopicName;

/// Flags of `ottla topic delete`.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The topics to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<TopicName>,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Deletes the topics in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let names: Vec<&str> = args.names.iter().map(TopicName::as_str).collect();
    let question = format!("Delete {} with all records?", names.join(", "));
    let mut impacts = Vec::new();
    for name in &args.names {
        match client.preview(|client| async move { client.delete(name).await }).await {
            Ok(impact) => impacts.push(impact),
            Err(error) => return Err(super::removal_failure(client, name, error).await),
        }
    }
    if !args.guard.review(&impacts, (Prompt::Always, &question), output).await? {
        return Ok(Exit::Done);
    }
    let mut deleted = Vec::new();
    for (name, impact) in args.names.iter().zip(&impacts) {
        match output.with_spinner("deleting", client.confirming(impact).delete(name)).await {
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
