//! `ottla group delete`.

use crate::guard::{GuardFlags, Prompt};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;
use server_core::coordinator::GroupName;

/// Flags of `ottla group delete`.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The groups to delete
    #[arg(required = true, value_parser = super::parse_name)]
    names: Vec<GroupName>,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Deletes the groups in order, and stops at the first failure.
pub(super) async fn run(
    args: DeleteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let names: Vec<&str> = args.names.iter().map(GroupName::as_str).collect();
    let question = format!("Delete {} with all committed offsets?", names.join(", "));
    let mut impacts = Vec::new();
    for name in &args.names {
        match client.preview(|client| async move { client.delete_group(name.as_str()).await }).await
        {
            Ok(impact) => impacts.push(impact),
            Err(error) => return Err(super::group_failure(client, name, error).await),
        }
    }
    if !args.guard.review(&impacts, (Prompt::Always, &question), output).await? {
        return Ok(Exit::Done);
    }
    let mut deleted = Vec::new();
    for (name, impact) in args.names.iter().zip(&impacts) {
        match client.confirming(impact).delete_group(name.as_str()).await {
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
