//! `ottla backup`: the records of a cluster in a directory or a bucket, and back again with the offsets that they had.
//!
//! ```text
//!   snapshots/2026-12-21T19-40-34Z.json               what the cluster was: topics, settings, groups, and the files
//!   records/orders/<id>/3/…0042-…0961.log              the records 42 to 960 of orders-3, as Kafka's segments have them
//! ```
//!
//! ```text
//!   storage   ── the directory or bucket
//!   snapshot  ── the form of what is in it, with its version
//!   create    ── writes what no earlier snapshot has
//!   restore   ── topics, records, offsets of groups
//!   verify    ── reads all of it again
//! ```
//!
//! A file is never changed, and a snapshot is written after its files: whatever is broken off leaves the earlier ones
//! whole.

mod create;
mod restore;
mod snapshot;
mod storage;
mod verify;

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use clap::Subcommand;
use client::Client;

/// What to do with backups.
#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Write what is new since the last one; the first time everything
    Create(create::CreateArgs),
    /// List what was made there
    #[command(visible_alias = "ls")]
    List(verify::ListArgs),
    /// Read every file of a backup and compare it with what was written
    Verify(verify::VerifyArgs),
    /// Bring topics, records with their offsets, and consumer groups into a cluster
    Restore(restore::RestoreArgs),
}

/// Runs one of them.
pub(super) async fn run(
    command: BackupCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        BackupCommand::Create(args) => create::run(&args, client, output).await,
        BackupCommand::List(args) => verify::list(&args, output).await,
        BackupCommand::Verify(args) => verify::run(&args, output).await,
        BackupCommand::Restore(args) => restore::run(&args, client, output).await,
    }
}
