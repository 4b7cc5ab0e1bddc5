//! `ottla queue delete`.

use crate::guard::{GuardFlags, Prompt};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;

/// Flags of `ottla queue delete`.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The queues to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<String>,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Deletes the queues in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut impacts = Vec::new();
    for name in &args.names {
        impacts
            .push(client.preview(|client| async move { client.queue(name).delete().await }).await?);
    }
    let question = format!("Delete {} with all progress?", args.names.join(", "));
    if !args.guard.review(&impacts, (Prompt::Always, &question), output).await? {
        return Ok(Exit::Done);
    }
    let mut deleted = Vec::new();
    for (name, impact) in args.names.iter().zip(&impacts) {
        if let Err(error) = client.confirming(impact).queue(name).delete().await {
            output.deleted(&deleted)?;
            return Err(error.into());
        }
        deleted.push(name.as_str());
    }
    output.deleted(&deleted)?;
    Ok(Exit::Done)
}
