//! `ottla queue delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::pluralize;
use client::Client;
use server::security::terminal::escape_line;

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
        if let Ok(described) = client.queue(name).describe_with_timing().await
            && described.timing.scheduled > 0
        {
            let jobs = pluralize(described.timing.scheduled, "scheduled job");
            output.warn(format!("queue {} has {jobs}", escape_line(name)));
        }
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
