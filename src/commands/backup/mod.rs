//! `ottla backup`: stores the records of a cluster in a directory or a bucket, and restores them with their offsets.
//!
//! ```text
//!   storage       the directory or bucket
//!   s3            configures the S3 client
//!   profile       AWS profiles
//!   snapshot      the manifest of one backup
//!   create        plans and runs a backup
//!   writer        writes the files of one partition
//!   prune         removes old backups
//!   reader        reads the files of one partition
//!   verify        lists and checks backups
//!   ends          where a restore ends each partition
//!   safe_offsets  the group offsets that are not ahead of the restored output
//!   restore       plans and runs a restore
//! ```
//!
//! Record files are immutable, and their names include a checksum of their content. A snapshot is marked complete only
//! after all its files are written, so an interrupted command leaves the earlier backups intact.

mod create;
mod ends;
mod profile;
mod prune;
mod queues;
mod reader;
mod restore;
mod s3;
mod s3_wait;
mod safe_offsets;
mod snapshot;
mod storage;
mod verify;
mod writer;

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::stop::or_interrupt;
use clap::Subcommand;
use client::Client;

/// The subcommands of `ottla backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up a cluster incrementally, reusing the files of the previous backup
    Create(create::CreateArgs),
    /// List the backups in a directory or bucket
    #[command(visible_alias = "ls")]
    List(verify::ListArgs),
    /// Check that a backup is complete and that all its files are intact
    Verify(verify::VerifyArgs),
    /// Restore topics, records with their offsets, and consumer groups into a cluster
    Restore(restore::RestoreArgs),
}

/// Runs a subcommand.
pub(crate) async fn run(
    command: BackupCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        BackupCommand::Create(args) => or_interrupt(create::run(&args, client, output)).await,
        BackupCommand::List(args) => or_interrupt(verify::list(&args, output)).await,
        BackupCommand::Verify(args) => or_interrupt(verify::run(&args, output)).await,
        BackupCommand::Restore(args) => restore::run(&args, client, output).await,
    }
}
