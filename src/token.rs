//! `ottla token`: passwords for programs.

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::span;
use super::table::Table;
use clap::{Args, Subcommand};
use client::Client;
use protocol::api::UserView;
use std::time::Duration;

/// What to do with tokens.
#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// List the tokens of all users
    #[command(visible_alias = "ls")]
    List,
    /// Make a token and show it once: it logs in as its user, in place of his password
    Create(CreateArgs),
    /// Remove a token; what goes on by it ends
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the user
        user: String,
        /// What the token is called
        name: String,
    },
}

/// Flags of `ottla token create`.
#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// The name of the user
    user: String,
    /// What to call the token: the program that has it, say
    name: String,
    /// How long it counts, such as 90d [default: until it is removed]
    #[arg(long, value_name = "TIME", value_parser = span::parse)]
    expires: Option<Duration>,
}

/// Runs one of them.
pub(super) async fn run(
    command: TokenCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        TokenCommand::List => output.result(&client.users().await?, |users| table(users))?,
        TokenCommand::Create(CreateArgs { user, name, expires }) => {
            let seconds = expires.map(|expires| expires.as_secs());
            let token = client.make_token(&user, &name, seconds).await?;
            // The only time that it is there to be read.
            let row = serde_json::json!({ "user": user, "name": name, "token": token });
            output.result(&row, |_| format!("{user}:{token}"))?;
        }
        TokenCommand::Delete { user, name } => {
            client.remove_token(&user, &name).await?;
            output.deleted(&[&format!("token {name} of user {user}")])?;
        }
    }
    Ok(Exit::Done)
}

fn table(users: &[UserView]) -> String {
    let mut table = Table::new(["USER", "TOKEN", "EXPIRES"]);
    for user in users {
        for token in &user.tokens {
            let expires = token.expires.clone().unwrap_or_else(|| "-".to_owned());
            table.row([user.name.clone(), token.name.clone(), expires]);
        }
    }
    table.lines()
}
