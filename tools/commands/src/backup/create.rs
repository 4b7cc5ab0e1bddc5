//! `ottla backup create`: backs up a cluster.

use super::location::Location;
use crate::exposure::Content;
use clap::{Args, ValueEnum};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::size::{Size, pluralize};
use client::Client;
use copy::TopicPattern;
use copy::backup::{self, BackupOptions};

/// Flags of `ottla backup create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    location: Location,
    /// After a complete backup, keep only the last N backups and delete the files that they do not
    /// use
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Back up only the topics whose entire name matches, with their queues and consumer group
    /// offsets
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
    /// Additional data to back up
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    include: Vec<OptionalBackupContent>,
    /// Read and write every file again, instead of reusing those of earlier backups
    #[arg(long)]
    full: bool,
    /// Leave out the records of tiered topics; a restore reads them from the tier location
    #[arg(long)]
    without_tiered_records: bool,
}

/// Data that is backed up only with `--include`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OptionalBackupContent {
    /// The password verifiers and token hashes of all users
    Users,
}

/// Creates a backup of the cluster.
pub(super) async fn run(
    args: &CreateArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let storage = args.location.open(true, output).await?;
    let options = BackupOptions {
        topics: args.topics.clone(),
        include_users: args.include.contains(&OptionalBackupContent::Users),
        full: args.full,
        without_tiered_records: args.without_tiered_records,
        keep: args.keep,
    };
    let summary = backup::create(client, &storage, &options, &OutputReporter::new(output)).await?;
    if let Some(root) = storage.root_directory() {
        let backups = Content::Backups.describe(root);
        match Content::Backups.remedy(root) {
            Ok(None) => {}
            Ok(Some(command)) => {
                output.warn(format!("every user can read {backups}: run {command}"));
            }
            Err(error) => output.warn(format!("cannot check who can read {backups}: {error}")),
        }
    }
    output.done(&summary, |summary| {
        let name = &summary.snapshot;
        let topics = pluralize(summary.topics, "topic");
        let total = Size(summary.bytes);
        let written = Size(summary.bytes_written);
        format!("backup {name}: {topics}, {total} in total, {written} written")
    })?;
    Ok(Exit::Done)
}
