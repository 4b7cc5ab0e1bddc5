//! `ottla group`: one file per verb, one `match` over them.

mod delete;
mod describe;
mod list;
mod reset;

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use clap::Subcommand;
use client::{Client, Error};
use server::config::nearest;
use server::coordinator::GroupName;

/// What to do with consumer groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// List all groups
    #[command(visible_alias = "ls")]
    List,
    /// Show a group's members, what each has, and how far behind it is
    Describe(describe::DescribeArgs),
    /// Put the offsets of a group without members elsewhere; shows what that does, unless --execute
    Reset(reset::ResetArgs),
    /// Delete groups without members, and their offsets
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
}

/// Runs one of them.
pub(super) async fn run(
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

/// A group's name on the command line.
pub(super) fn name(text: &str) -> Result<GroupName, String> {
    GroupName::new(text).map_err(|error| error.message)
}

/// The failure of a call about a group, with the group that may have been meant if there is none of that name.
async fn unless_unknown(client: &Client, name: &GroupName, error: Error) -> Failure {
    let failure = Failure::from(error);
    if failure.exit != Exit::NotFound {
        return failure;
    }
    let groups = client.groups().await.unwrap_or_default();
    match nearest(name.as_str(), groups.iter().map(|group| group.group.as_str())) {
        Some(near) => failure.hint(format!("did you mean {near}?")),
        None => failure.hint("`ottla group list` shows those that there are"),
    }
}

/// A cell of a table.
fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
