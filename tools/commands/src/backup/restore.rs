//! `ottla backup restore`: restores a backup into a cluster.

use super::location::{self, Location};
use crate::copy_args::{IncludedState, SessionArgs};
use crate::topic;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::size::{Size, pluralize};
use cli::stop::stop_copy;
use client::{Client, TopicName};
use copy::ErrorKind;
use copy::backup::{self, RestoreDryRun, RestoreOptions, RestoreOutcome, RestoreSummary};
use protocol::timestamp;

/// Flags of `ottla backup restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct RestoreArgs {
    #[command(flatten)]
    location: Location,
    /// The backup, or the state of a tier location, to restore [default: the newest complete one]
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// The tier location with the records that `backup create --without-tiered-records` has left
    /// out
    #[arg(long, value_name = "DIR|s3://BUCKET/PREFIX")]
    tier_location: Option<String>,
    /// Restore only this topic, with its queues and consumer group offsets; repeatable
    #[arg(long, value_name = "NAME", value_parser = topic::parse_name)]
    topic: Vec<TopicName>,
    /// Restore the one --topic under this name, without its queues and consumer group offsets
    #[arg(long = "as", value_name = "NAME", value_parser = topic::parse_name, requires = "topic")]
    #[arg(conflicts_with_all = ["rewind_groups", "latest_offsets"])]
    new_name: Option<TopicName>,
    /// Restore each partition up to its first record at or after this time (RFC 3339, or
    /// milliseconds since 1970); if that would split a transaction, go back to the last moment
    /// before it
    #[arg(long, value_name = "TIME", value_parser = timestamp::parse)]
    until: Option<i64>,
    /// Cluster-wide state to restore as well; a new cluster without topics gets everything except
    /// users by default
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    include: Vec<IncludedState>,
    /// Reset consumer groups and queues to the offsets in the backup, even if they have later ones
    /// or were rewound
    #[arg(long)]
    rewind_groups: bool,
    /// Restore this group's latest offsets even if transactions are left out, because it uses none;
    /// repeatable
    #[arg(long, value_name = "GROUP")]
    latest_offsets: Vec<String>,
    /// Restore from an incomplete backup
    #[arg(long)]
    allow_incomplete: bool,
    /// Restore although the result differs from one moment of the source in this respect
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    accept_loss: Vec<AcceptedLoss>,
    /// Skip verifying the files before the restore starts; a damaged file then stops the restore
    /// midway
    #[arg(long)]
    skip_verify: bool,
    /// Run all checks and print the plan without applying it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    session: SessionArgs,
}

/// The values of `--accept-loss`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum AcceptedLoss {
    /// End each partition on its own at --until or in a tier location, instead of going back to a
    /// moment
    Transactions,
    /// Keep the positions of groups and queues that have diverged from the backup, and let its
    /// offset-retention-ms expire groups with unread records
    Offsets,
    /// End a partition at --until although compaction may have removed the values that its keys had
    /// at that time
    Records,
}

impl RestoreArgs {
    fn options(&self) -> Result<RestoreOptions, Failure> {
        let tier_location = self.tier_location.as_deref().map(|it| location::open(it, false));
        Ok(RestoreOptions {
            tier_location: tier_location.transpose()?,
            snapshot: self.snapshot.clone(),
            topics: self.topic.clone(),
            new_name: self.new_name.clone(),
            until: self.until,
            include: self.include.iter().copied().map(Into::into).collect(),
            rewind_groups: self.rewind_groups,
            may_lose_offsets: self.accept_loss.contains(&AcceptedLoss::Offsets),
            latest_offsets: self.latest_offsets.clone(),
            allow_incomplete: self.allow_incomplete,
            may_split_transactions: self.accept_loss.contains(&AcceptedLoss::Transactions),
            may_lose_records: self.accept_loss.contains(&AcceptedLoss::Records),
            skip_verify: self.skip_verify,
            dry_run: self.dry_run,
            session: self.session.options(),
        })
    }
}

/// Restores a backup into the cluster.
pub(super) async fn run(
    args: &RestoreArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    if args.new_name.is_some() && args.topic.len() > 1 {
        return Err(Failure::new(Exit::Usage, "--as takes a single --topic"));
    }
    if args.rewind_groups && args.accept_loss.contains(&AcceptedLoss::Offsets) {
        let message = "--rewind-groups replaces the positions that --accept-loss offsets keeps";
        return Err(Failure::new(Exit::Usage, message));
    }
    let storage = args.location.open(false, output).await?;
    let reporter = OutputReporter::new(output);
    let stop = stop_copy(ErrorKind::Interrupted);
    match backup::restore(&storage, client, &args.options()?, &reporter, stop).await? {
        RestoreOutcome::Restored(summary) => output.done(&summary, format_summary)?,
        RestoreOutcome::Planned(dry_run) => output.result(&dry_run, format_dry_run)?,
    }
    Ok(Exit::Done)
}

fn format_dry_run(RestoreDryRun { snapshot, bytes_max, .. }: &RestoreDryRun) -> String {
    match bytes_max {
        0 => format!("the restore would write no records from {snapshot}; nothing was changed"),
        _ => format!(
            "the restore would write up to {} from {snapshot}; nothing was changed",
            Size(*bytes_max)
        ),
    }
}

fn format_summary(summary: &RestoreSummary) -> String {
    let records = pluralize(summary.records, "record");
    let size = Size(summary.bytes);
    let topics = pluralize(summary.topics, "topic");
    let partitions = pluralize(summary.partitions, "partition");
    format!("restored {}: {records} ({size}) in {topics}, {partitions}", summary.snapshot)
}
