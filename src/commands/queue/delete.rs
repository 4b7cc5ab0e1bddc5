//! `ottla queue delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::Client;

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
