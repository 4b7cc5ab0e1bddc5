//! `ottla group`: manages consumer groups. Each subcommand has its own module.

mod delete;
mod describe;
mod list;
mod reset;

pub(crate) use reset::{
    format_rows as format_reset_rows, warn_if_held_back as warn_if_reset_is_held_back,
};

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, Error};
use server_core::config::nearest;
use server_core::coordinator::GroupName;
use server_core::tasks::boxed;

/// The subcommands of `ottla group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List all groups
    #[command(visible_alias = "ls")]
    List,
    /// Show a group's members, their assigned partitions, and its lag
    #[command(alias = "info")]
    Describe(describe::DescribeArgs),
    /// Reset the committed offsets of a group that has no members; a dry run unless --execute is
    /// given
    #[command(aliases = ["seek", "reset-offsets"])]
    Reset(reset::ResetArgs),
    /// Delete groups that have no members, along with their offsets
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
}

/// Runs an `ottla group` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: GroupCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        GroupCommand::List => list::run(client, output).await,
        GroupCommand::Describe(args) => describe::run(args, client, output).await,
        GroupCommand::Reset(args) => reset::run(args, client, output).await,
        GroupCommand::Delete(args) => delete::run(args, client, output).await,
    }
}

/// Parses a group name argument.
pub fn parse_name(text: &str) -> Result<GroupName, String> {
    GroupName::new(text).map_err(|error| error.message)
}

/// Converts the error of a group request into a failure. If the group does not exist, the hint
/// suggests a similar name.
async fn group_failure(client: &Client, name: &GroupName, error: Error) -> Failure {
    let failure = Failure::from(error);
    if failure.exit != Exit::NotFound {
        return failure;
    }
    if client.queue(name.as_str()).describe().await.is_ok() {
        return failure.hint(format!("{name} is a queue; use `ottla queue` instead"));
    }
    let groups = client.groups().await.unwrap_or_default();
    match nearest(name.as_str(), groups.iter().map(|group| group.group.as_str())) {
        Some(suggestion) => failure.hint(format!("did you mean {suggestion}?")),
        None => failure.hint("`ottla group list` shows the existing groups"),
    }
}

/// Formats an optional value as a table cell, with `-` for `None`.
fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
