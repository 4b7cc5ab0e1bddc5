//! `ottla queue`: manages work queues, and receives and finishes their records.

mod alter;
mod create;
mod dead;
mod delete;
mod describe;
mod list;
mod receive;
mod redrive;
mod reset;
mod scheduled;
mod settings;
mod settle;

pub(crate) use list::format_table;

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Client, TopicName};
use protocol::ErrorKind;
use protocol::api::QueueSummary;
use server_core::coordinator::GroupName;
use server_core::tasks::boxed;

/// The subcommands of `ottla queue`.
#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Create a queue on existing topics
    Create(create::CreateArgs),
    /// Change the settings or topics of a queue
    Alter(alter::AlterArgs),
    /// List all queues with their ready, locked, delayed and dead records
    #[command(visible_alias = "ls")]
    List,
    /// Show a queue's settings and its state in each partition
    #[command(alias = "info")]
    Describe(describe::DescribeArgs),
    /// Delete queues and their progress; their topics keep all records
    #[command(visible_alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Lock records and print them with their receipts
    Receive(receive::ReceiveArgs),
    /// Finish received records
    Ack(settle::ReceiptArgs),
    /// Return received records for another delivery
    Release(settle::ReleaseArgs),
    /// Make received records dead, without further deliveries
    Reject(settle::RejectArgs),
    /// Restart the locks of received records
    Extend(settle::ExtendArgs),
    /// List the jobs that wait for their delivery time
    Scheduled(scheduled::ScheduledArgs),
    /// Cancel scheduled jobs, so that they are never delivered
    Cancel(scheduled::JobArgs),
    /// Make scheduled jobs ready now
    Run(scheduled::JobArgs),
    /// List dead records with their reasons
    Dead(dead::DeadArgs),
    /// Deliver dead records again
    Redrive(redrive::RedriveArgs),
    /// Forget dead records, so that they cannot be redriven
    Discard(redrive::DiscardArgs),
    /// Restart a queue at another position; a dry run unless --execute is given
    Reset(reset::ResetArgs),
}

/// Runs an `ottla queue` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: QueueCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let result = match command {
        QueueCommand::Create(args) => create::run(args, client, output).await,
        QueueCommand::Alter(args) => alter::run(args, client, output).await,
        QueueCommand::List => list::run(client, output).await,
        QueueCommand::Describe(args) => describe::run(args, client, output).await,
        QueueCommand::Delete(args) => delete::run(args, client, output).await,
        QueueCommand::Receive(args) => receive::run(args, client, output).await,
        QueueCommand::Ack(args) => settle::ack(args, client, output).await,
        QueueCommand::Release(args) => settle::release(args, client, output).await,
        QueueCommand::Reject(args) => settle::reject(args, client, output).await,
        QueueCommand::Extend(args) => settle::extend(args, client, output).await,
        QueueCommand::Scheduled(args) => scheduled::list(args, client, output).await,
        QueueCommand::Cancel(args) => scheduled::cancel(args, client, output).await,
        QueueCommand::Run(args) => scheduled::run_now(args, client, output).await,
        QueueCommand::Dead(args) => dead::run(args, client, output).await,
        QueueCommand::Redrive(args) => redrive::run(args, client, output).await,
        QueueCommand::Discard(args) => redrive::discard(args, client, output).await,
        QueueCommand::Reset(args) => reset::run(args, client, output).await,
    };
    match result {
        Err(failure) if failure.exit == Exit::NotFound => Err(explain_not_found(failure)),
        result => result,
    }
}

/// Parses a queue name, which follows the rules of group names.
pub fn parse_name(text: &str) -> Result<String, String> {
    let name = GroupName::new(text).map_err(|error| error.message.replacen("group", "queue", 1))?;
    Ok(name.as_str().to_owned())
}

/// Adds a hint for a missing queue or topic.
fn explain_not_found(failure: Failure) -> Failure {
    if failure.error_code == Some(ErrorKind::UnknownQueue.row().code) {
        failure.hint("`ottla queue list` shows the existing queues")
    } else if failure.error_code == Some(ErrorKind::UnknownTopic.row().code) {
        failure
            .hint("`ottla topic list` shows the existing topics, and `ottla topic create` adds one")
    } else {
        failure
    }
}

/// Fails unless `topic` is one of the queue's topics.
fn check_reads(queue: &QueueSummary, topic: &TopicName) -> Result<(), Failure> {
    if queue.topics.iter().any(|name| name == topic.as_str()) {
        return Ok(());
    }
    Err(Failure::new(Exit::NotFound, format!("queue {} does not read topic {topic}", queue.name)))
}
