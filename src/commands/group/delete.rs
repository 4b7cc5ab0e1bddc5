//! `ottla group delete`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::Client;
use server_core::coordinator::GroupName;

/// Flags of `ottla group delete`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// The groups to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<GroupName>,
    /// Skip the confirmation prompt, which appears only on a terminal
    #[arg(long, short)]
    yes: bool,
}

/// Deletes the groups in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let names: Vec<&str> = args.names.iter().map(GroupName::as_str).collect();
    let question = format!("Delete {} with all committed offsets?", names.join(", "));
    output.confirm(args.yes, &question).await?;
    let mut deleted = Vec::new();
    for name in &args.names {
        match client.delete_group(name.as_str()).await {
            Ok(()) => deleted.push(name.as_str()),
            Err(error) => {
                output.deleted(&deleted)?;
                return Err(super::group_failure(client, name, error).await);
            }
        }
    }
    output.deleted(&deleted)?;
    Ok(Exit::Done)
}
