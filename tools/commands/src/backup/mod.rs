//! `ottla backup`: stores the records of a cluster in a directory or a bucket, and restores them
//! with their offsets.

mod create;
mod list;
mod location;
mod restore;
mod verify;

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::stop::or_interrupt;
use client::Client;
use server_core::tasks::boxed;

/// The subcommands of `ottla backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Back up a cluster incrementally, reusing the files of the previous backup
    Create(create::CreateArgs),
    /// List the backups in a directory or bucket, or the topics in a tier location
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Check that a backup is complete and that all its files are intact
    Verify(verify::VerifyArgs),
    /// Restore topics, records with their offsets, and consumer groups from a backup or a tier
    /// location
    Restore(restore::RestoreArgs),
}

/// Runs a subcommand.
#[boxed(?Send)]
pub async fn run(
    command: BackupCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        BackupCommand::Create(args) => or_interrupt(create::run(&args, client, output)).await,
        BackupCommand::List(args) => or_interrupt(list::run(&args, output)).await,
        BackupCommand::Verify(args) => or_interrupt(verify::run(&args, output)).await,
        BackupCommand::Restore(args) => restore::run(&args, client, output).await,
    }
}
