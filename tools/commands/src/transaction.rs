//! `ottla transaction`: lists, describes and aborts the transactions of a cluster.

use crate::guard::YesFlag;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::table::Table;
use cli::{clock, duration};
use client::{Client, Error, TransactionQuery};
use protocol::ErrorKind;
use protocol::api::{TransactionState, TransactionSummary, TransactionView};
use server_core::security::terminal::escape_line;
use server_core::tasks::boxed;
use std::time::Duration;

/// The maximum number of ids that one request lists.
const PAGE_IDS_MAX: usize = 1000;

/// The subcommands of `ottla transaction`.
#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids with the state of their latest transaction
    #[command(visible_alias = "ls")]
    List(ListArgs),
    /// Show the latest transaction of a transactional id, and its partitions
    #[command(alias = "info")]
    Describe(IdArgs),
    /// Abort an open transaction, so that consumers can read past it
    Abort(AbortArgs),
}

/// Flags of `ottla transaction list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla transaction list --state open          the transactions that hold consumers back
  ottla transaction list --older-than 5m       those that began at least five minutes ago
  ottla transaction list --prefix billing-     the ids of one application")]
pub struct ListArgs {
    /// List only these states: empty, open, committing, aborting, committed, aborted
    #[arg(long, value_name = "STATE,…", value_delimiter = ',')]
    state: Vec<TransactionState>,
    /// List only the ids that begin with this text
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// List only unfinished transactions that are at least this old, such as 30s or 5m
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    older_than: Option<Duration>,
    /// List at most this many ids
    #[arg(long, value_name = "COUNT", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// The argument that names a transactional id.
#[derive(Debug, Args)]
pub struct IdArgs {
    /// The transactional id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
}

/// Flags of `ottla transaction abort`.
#[derive(Debug, Args)]
pub struct AbortArgs {
    #[command(flatten)]
    target: IdArgs,
    #[command(flatten)]
    sure: YesFlag,
}

/// Runs an `ottla transaction` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: TransactionCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        TransactionCommand::List(args) => list(args, client, output).await?,
        TransactionCommand::Describe(IdArgs { id }) => {
            let view = client.describe_transaction(&id).await.map_err(to_failure)?;
            output.result(&view, format_view)?;
        }
        TransactionCommand::Abort(AbortArgs { target: IdArgs { id }, sure }) => {
            let name = escape_line(&id);
            let open = client.describe_transaction(&id).await.map_err(to_failure)?.summary;
            let Some(started_at_ms) = open.started_at_ms else {
                let message =
                    format!("{name} has no open transaction: its state is {}", open.state);
                return Err(Failure::new(Exit::Conflict, message).hint(OPEN_TRANSACTIONS_HINT));
            };
            let question = format!(
                "Abort the transaction that {name} began at {}, and discard its records?",
                clock::format_timestamp(started_at_ms)
            );
            output.confirm(sure.yes, &question).await?;
            let view = client.abort_transaction_of(&id, started_at_ms).await.map_err(to_failure)?;
            output.done(&view, |_| format!("aborted the transaction of {name}"))?;
        }
    }
    Ok(Exit::Done)
}

async fn list(args: ListArgs, client: &Client, output: &mut Output) -> Result<(), Failure> {
    let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
    let mut query = TransactionQuery {
        states: args.state,
        prefix: args.prefix.unwrap_or_default(),
        age_min: args.older_than,
        ..TransactionQuery::default()
    };
    let mut listed = Vec::new();
    loop {
        query.limit = Some(PAGE_IDS_MAX.min(limit - listed.len()));
        let page = client.transactions(&query).await?;
        listed.extend(page.transactions);
        query.after = page.next;
        if query.after.is_none() || listed.len() >= limit {
            break;
        }
    }
    if listed.is_empty() && output.format() == Format::Text {
        output.note("no transactions found");
        return Ok(());
    }
    output.result(&listed, |listed| format_list(listed))?;
    if query.after.is_some() {
        output.warn(format!(
            "the list ends at --limit {limit}; raise it, or filter with --prefix or --state"
        ));
    }
    Ok(())
}

const OPEN_TRANSACTIONS_HINT: &str =
    "`ottla transaction list --state open` shows the open transactions";

fn to_failure(error: Error) -> Failure {
    let is_kind = |kind: ErrorKind| error.code() == Some(kind.row().code);
    if is_kind(ErrorKind::UnknownTransaction) {
        Failure::from(error).hint("`ottla transaction list` shows the transactional ids")
    } else if is_kind(ErrorKind::InvalidTransactionState) {
        Failure::from(error).hint(OPEN_TRANSACTIONS_HINT)
    } else {
        error.into()
    }
}

fn format_list(listed: &[TransactionSummary]) -> String {
    let headers = ["ID", "STATE", "AGE", "TIMEOUT", "PRODUCER", "EPOCH", "COORDINATOR"];
    let mut table = Table::new(headers).right_align([2, 3, 4, 5, 6]);
    for summary in listed {
        table.row([
            summary.transactional_id.clone(),
            summary.state.to_string(),
            summary.age_ms.map_or_else(|| "-".to_owned(), format_ms),
            format_ms(summary.timeout_ms.into()),
            summary.producer_id.clone(),
            summary.producer_epoch.to_string(),
            summary.coordinator.to_string(),
        ]);
    }
    table.render()
}

fn format_view(view: &TransactionView) -> String {
    let summary = &view.summary;
    let partitions: Vec<String> =
        view.partitions.iter().map(|it| format!("{}-{}", it.topic, it.partition)).collect();
    let rows = [
        ("id", Some(summary.transactional_id.clone())),
        ("state", Some(summary.state.to_string())),
        ("started", summary.started_at_ms.map(clock::format_timestamp)),
        ("age", summary.age_ms.map(format_ms)),
        ("timeout", Some(format_ms(summary.timeout_ms.into()))),
        ("last used", Some(clock::format_timestamp(summary.updated_at_ms))),
        ("producer", Some(summary.producer_id.clone())),
        ("epoch", Some(summary.producer_epoch.to_string())),
        ("coordinator", Some(summary.coordinator.to_string())),
        ("partitions", (!partitions.is_empty()).then(|| partitions.join(" "))),
        ("offsets", view.has_offsets.then(|| "pending".to_owned())),
    ];
    let line =
        |(name, value): (&str, Option<String>)| Some(format!("{name:<13}{}", escape_line(&value?)));
    rows.into_iter().filter_map(line).collect::<Vec<_>>().join("\n")
}

/// Formats milliseconds in the two largest units, without spaces, so that a table keeps one word
/// per cell.
fn format_ms(ms: u64) -> String {
    match ms / 1000 {
        0 => format!("{ms}ms"),
        seconds @ 1..60 => format!("{seconds}s"),
        seconds @ 60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_shown_in_its_two_largest_units() {
        let ages = [999, 59_999, 60_000, 3_599_000, 3_660_000].map(format_ms);
        assert_eq!(ages, ["999ms", "59s", "1m00s", "59m59s", "1h01m"]);
    }
}
