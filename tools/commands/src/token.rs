//! `ottla token`: manages access tokens, which applications use in place of a password.

use clap::{Args, Subcommand};
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use client::Client;
use protocol::api::UserView;
use server_core::tasks::boxed;
use std::time::Duration;

/// The subcommands of `ottla token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// List the tokens of all users
    #[command(visible_alias = "ls")]
    List,
    /// Create a token and print it once; it authenticates as its user in place of the password
    Create(CreateArgs),
    /// Delete a token and end the sessions that use it
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the user
        user: String,
        /// The name of the token
        name: String,
    },
}

/// Flags of `ottla token create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The name of the user
    user: String,
    /// A name for the token, such as the application that uses it
    name: String,
    /// How long the token is valid, such as 90d [default: until it is removed]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    expires: Option<Duration>,
}

/// Runs an `ottla token` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: TokenCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        TokenCommand::List => output.result(&client.users().await?, |users| format_table(users))?,
        TokenCommand::Create(CreateArgs { user, name, expires }) => {
            let seconds = expires.map(|expires| expires.as_secs());
            let token = client.create_token(&user, &name, seconds).await?;
            // The token cannot be retrieved later, so print it even with `--quiet`.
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

fn format_table(users: &[UserView]) -> String {
    let mut table = Table::new(["USER", "TOKEN", "EXPIRES"]);
    for user in users {
        for token in &user.tokens {
            let expires = token.expires.clone().unwrap_or_else(|| "-".to_owned());
            table.row([user.name.clone(), token.name.clone(), expires]);
        }
    }
    table.render()
}
