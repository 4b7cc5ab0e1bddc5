//! `ottla cluster`: health, broker information, balancing, export and apply, and upgrade
//! finalization.

use super::compare::{self, CompareArgs};
use super::declaration::{self, ApplyArgs, ExportArgs};
use super::diagnose::{self, DiagnoseArgs};
use super::moves::{WaitFlag, await_moves, format_planned_moves};
use super::what_if::{self, WhatIfArgs};
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, GREEN, Output, RED};
use cli::table::Table;
use cli::wait::Wait;
use client::{BalanceReport, Call, Client};
use copy::text::first_names;
use protocol::api::{ClusterView, HealthReport, RaftGroupName, StopView};
use serde::{Deserialize, Serialize};
use server_core::tasks::boxed;
use std::io;
use std::time::Duration;

/// The polling interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The subcommands of `ottla cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Check the health of the cluster; if it is unhealthy, print the reasons and exit with code 7
    Health(HealthArgs),
    /// Show the cluster id, the brokers and their versions
    #[command(aliases = ["status", "metadata", "describe"])]
    Info,
    /// Check whether a broker can be stopped safely; if not, print the reasons and exit with code 7
    SafeToStop(SafeToStopArgs),
    /// Predict which partitions would stop if brokers or racks failed, and whether the repair fits
    ///
    /// The named brokers and racks fail together. Without any, each broker and each rack fails on
    /// its own. Exits with code 7 if anything would stop or a repair would lack disk space, and
    /// with code 1 if the space is unknown.
    WhatIf(WhatIfArgs),
    /// Diagnose a log and name the remedy; exit with code 7 unless it is healthy
    ///
    /// Names the finding, the event that Ottla waits for, and the command that would continue
    /// without it, with the data that this would give up. Changes nothing.
    Diagnose(DiagnoseArgs),
    /// Compare the replicas of every log, or repair them; if any differ, exit with code 7
    Compare(CompareArgs),
    /// Move replicas to less loaded brokers; the cluster also does this automatically when it is
    /// stable
    Balance(BalanceArgs),
    /// Print the cluster's topics, users, ACLs and quotas, for `apply` or for version control
    Export(ExportArgs),
    /// Change the cluster to match a file in the format that `export` prints
    Apply(ApplyArgs),
    /// Finalize an upgrade once every broker runs the new version; this rules out a downgrade
    Finalize,
}

/// Flags of `ottla cluster health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Check every second and print each change
    #[arg(long, short)]
    watch: bool,
    /// Check repeatedly until the cluster is healthy or --timeout expires
    #[arg(long, short, conflicts_with = "watch")]
    exit_when_healthy: bool,
}

/// Flags of `ottla cluster safe-to-stop`.
#[derive(Debug, Args)]
pub struct SafeToStopArgs {
    /// The id of the broker
    broker: u64,
    /// Check every second until the broker can be stopped or --timeout expires
    #[arg(long, short)]
    wait: bool,
}

/// Flags of `ottla cluster balance`.
#[derive(Debug, Args)]
pub struct BalanceArgs {
    /// Show the planned moves without starting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitFlag,
}

/// Runs an `ottla cluster` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: ClusterCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        ClusterCommand::Info => {
            output.result(&client.cluster().await?, format_brokers)?;
            Ok(Exit::Done)
        }
        ClusterCommand::SafeToStop(args) => safe_to_stop(args, client, output).await,
        ClusterCommand::WhatIf(args) => what_if::run(&args, client, output).await,
        ClusterCommand::Balance(args) => balance(args, client, output).await,
        ClusterCommand::Diagnose(args) => diagnose::run(&args, client, output).await,
        ClusterCommand::Compare(args) => compare::run(args, client, output).await,
        ClusterCommand::Export(args) => declaration::export(&args, client, output).await,
        ClusterCommand::Apply(args) => declaration::apply(&args, client, output).await,
        ClusterCommand::Finalize => {
            output.result(&client.finalize().await?, format_finalized)?;
            Ok(Exit::Done)
        }
        ClusterCommand::Health(args) if args.exit_when_healthy => {
            let bar = output.spinner("waiting until the cluster is healthy");
            let health = wait_until_healthy(client).await;
            bar.finish_and_clear();
            let health = health?;
            print_health(&health, output)?;
            Ok(if health.healthy { Exit::Done } else { Exit::Unhealthy })
        }
        ClusterCommand::Health(args) if args.watch => watch(client, output).await,
        ClusterCommand::Health(_) => {
            let health = client.health_report().await?;
            print_health(&health, output)?;
            Ok(if health.healthy { Exit::Done } else { Exit::Unhealthy })
        }
    }
}

async fn balance(
    BalanceArgs { dry_run, wait }: BalanceArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let BalanceReport { moves, obstacles, .. } = client.balance_report(dry_run).await?;
    output.done(&moves, |moves| {
        if moves.is_empty() && !obstacles.is_empty() {
            "no move can start".to_owned()
        } else {
            format_planned_moves(moves)
        }
    })?;
    output.flush()?;
    // Print the obstacles as warnings, because scripts read the JSON output as an array of moves.
    for obstacle in obstacles {
        output.warn(obstacle);
    }
    if wait.wait {
        await_moves(client, output, |moving| moves.iter().any(|it| it.name == moving.name)).await?;
    }
    Ok(Exit::Done)
}

/// The response to a check of whether a broker can be stopped.
#[derive(Serialize, Deserialize)]
struct StopCheck {
    #[serde(flatten)]
    view: StopView,
    /// A summary of the obstacles, and then the causes.
    #[serde(default)]
    reasons: Vec<String>,
}

async fn safe_to_stop(
    args: SafeToStopArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let bar = output.spinner("waiting until the broker can be stopped");
    let deadline = tokio::time::Instant::now() + client.timeout();
    let mut ticker = tokio::time::interval(WATCH_INTERVAL);
    let wait = Wait::begin(format!("broker {} to be safe to stop", args.broker));
    let call = Call::get(format!("/v1/brokers/{}/safe-to-stop", args.broker));
    let check = loop {
        ticker.tick().await;
        let check: StopCheck = client.call(&call).await?.json()?;
        if check.view.safe || !args.wait || tokio::time::Instant::now() >= deadline {
            break check;
        }
        if let Some(reason) = check.view.in_the_way.first() {
            wait.set_cause(reason);
        }
    };
    drop(wait);
    bar.finish_and_clear();
    output.result(&check, format_stop_check)?;
    Ok(if check.view.safe { Exit::Done } else { Exit::Unhealthy })
}

fn format_stop_check(StopCheck { view, reasons }: &StopCheck) -> String {
    let broker = view.broker;
    let mut lines = if view.safe {
        vec![format!("broker {broker} can be stopped")]
    } else {
        let summary = reasons.first().map_or_default(|it| format!(": {it}"));
        let mut lines = vec![format!("broker {broker} cannot be stopped safely{summary}")];
        lines.extend(reasons.iter().skip(1).map(|cause| format!("  cause: {cause}")));
        lines.push(format!("  {}", first_names(&view.in_the_way)));
        lines
    };
    if !view.unavailable.is_empty() {
        let (count, replica_phrase) = match view.unavailable.len() {
            1 => ("1 partition".to_owned(), "its only replica"),
            count => (format!("{count} partitions"), "their only replica"),
        };
        let names = first_names(&view.unavailable);
        lines.push(format!(
            "while it is stopped, {count} with {replica_phrase} on this broker will be unavailable: {names}"
        ));
    }
    lines.join("\n")
}

/// Prints the health of the cluster each time it changes, until Ctrl-C.
async fn watch(client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let mut previous = None;
    let mut ticker = tokio::time::interval(WATCH_INTERVAL);
    loop {
        ticker.tick().await;
        let health = client.health_report().await.map_err(|error| error.to_string());
        if previous.as_ref() == Some(&health) {
            continue;
        }
        match &health {
            Ok(health) => print_health(health, output)?,
            Err(message) => output.note(message),
        }
        output.flush()?;
        previous = Some(health);
    }
}

/// Polls until the cluster is healthy or the timeout expires. Retries after errors, because the
/// cluster may still be starting.
async fn wait_until_healthy(client: &Client) -> Result<HealthReport, Failure> {
    let deadline = tokio::time::Instant::now() + client.timeout();
    let mut ticker = tokio::time::interval(WATCH_INTERVAL / 4);
    let wait = Wait::begin("the cluster to become healthy");
    loop {
        ticker.tick().await;
        let health = client.health_report().await;
        let timed_out = tokio::time::Instant::now() >= deadline;
        match health {
            Ok(health) if health.healthy || timed_out => return Ok(health),
            Err(error) if timed_out => return Err(error.into()),
            Ok(health) => wait.set_cause(health.reasons.join("; ")),
            Err(_) => {}
        }
    }
}

fn print_health(health: &HealthReport, output: &mut Output) -> io::Result<()> {
    if output.format() == Format::Json {
        return output.json(health);
    }
    let (colour, status) = if health.healthy { (GREEN, "healthy") } else { (RED, "not healthy") };
    output.painted_line(colour, status)?;
    for reason in &health.reasons {
        output.line(format!("  {reason}"))?;
    }
    for warning in &health.warnings {
        output.line(format!("  warning: {warning}"))?;
    }
    output.line(format_health(health))
}

fn format_health(health: &HealthReport) -> String {
    let controller = health.controller.map_or("none".to_owned(), |id| id.to_string());
    let down: Vec<String> = health.nodes_down.iter().map(u64::to_string).collect();
    // Without a majority, the responding broker sees only part of the cluster, so it cannot rule
    // out a problem.
    let count = |names: &[String]| match (names, health.controller) {
        ([], None) => "unknown".to_owned(),
        _ => count_and_names(names),
    };
    let mut rows = vec![("controller", controller), ("brokers down", count_and_names(&down))];
    let mut coordinator_rows = Vec::new();
    for (names, of_partitions, of_coordinators) in [
        (&health.leaderless, "leaderless partitions", "leaderless coordinators"),
        (&health.without_quorum, "partitions without a quorum", "coordinators without a quorum"),
        (&health.under_replicated, "under-replicated partitions", "under-replicated coordinators"),
    ] {
        let (partitions, coordinators) = split_coordinators(names);
        rows.push((of_partitions, count(&partitions)));
        if !coordinators.is_empty() {
            coordinator_rows.push((of_coordinators, count(&coordinators)));
        }
    }
    rows.extend(coordinator_rows);
    rows.push(("stopped or damaged replicas", count(&health.broken)));
    rows.push(("replicas with lost entries", count(&health.lost)));
    if !health.differing.is_empty() {
        let logs: Vec<String> = health.differing.iter().map(|it| it.log.clone()).collect();
        rows.push(("logs whose replicas differ", count(&logs)));
    }
    let width = rows.iter().map(|(title, _)| title.len()).max().unwrap_or_default();
    let lines: Vec<String> =
        rows.iter().map(|(title, value)| format!("{title:<width$}  {value}")).collect();
    lines.join("\n")
}

/// Splits a list of a health report into the names of topic partitions and the numbers of group
/// coordinators.
pub(super) fn split_coordinators(names: &[RaftGroupName]) -> (Vec<String>, Vec<String>) {
    let mut partitions = Vec::new();
    let mut coordinators = Vec::new();
    for name in names {
        match name.coordinator() {
            Some(index) => coordinators.push(index.to_string()),
            None => partitions.push(name.to_string()),
        }
    }
    (partitions, coordinators)
}

/// Formats the number of names, followed by the first few of them.
fn count_and_names(names: &[String]) -> String {
    match names.len() {
        0 => "0".to_owned(),
        count => format!("{count} ({})", first_names(names)),
    }
}

fn format_finalized(cluster: &ClusterView) -> String {
    format!(
        "the cluster is at feature level {}, which all of its brokers support",
        cluster.feature_level
    )
}

fn format_brokers(cluster: &ClusterView) -> String {
    let headers = ["BROKER", "HTTP", "PEERS", "RACK", "VERSION", "STATE", "ROLE"];
    let mut table = Table::new(headers).right_align([0]);
    for broker in &cluster.brokers {
        let role = if cluster.controller == Some(broker.id) { "controller" } else { "" };
        table.row([
            broker.id.to_string(),
            broker.http.clone(),
            broker.peer.clone(),
            broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
            broker.version.clone().unwrap_or_else(|| "-".to_owned()),
            if broker.alive { "up" } else { "down" }.to_owned(),
            role.to_owned(),
        ]);
    }
    let id = cluster.cluster_id;
    let level = cluster.feature_level;
    format!("cluster {id}, feature level {level}\n\n{}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_truncated_with_a_count() {
        assert_eq!(count_and_names(&[]), "0");
        let names: Vec<String> = (0..10).map(|p| format!("t-{p}")).collect();
        assert_eq!(count_and_names(&names), "10 (t-0, t-1, t-2, t-3, t-4, t-5, t-6, t-7, …)");
    }

    fn health(controller: Option<u64>, under_replicated: &[&str]) -> String {
        let health = serde_json::json!({
            "healthy": false, "reasons": [], "controller": controller, "nodes_down": [3],
            "leaderless": ["t-1"], "under_replicated": under_replicated, "broken": [],
            "problems": [],
        });
        let text = format_health(&serde_json::from_value(health).unwrap());
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn partitions_and_coordinators_are_counted_separately() {
        let text = health(Some(1), &["coordinator-0", "coordinator 0", "coordinator 1"]);
        assert!(text.contains("under-replicated partitions 1 (coordinator-0)"), "{text}");
        assert!(text.contains("under-replicated coordinators 2 (0, 1)"), "{text}");
        assert!(text.ends_with("replicas with lost entries 0"), "{text}");
    }

    #[test]
    fn without_a_majority_no_problem_is_ruled_out() {
        let text = health(None, &[]);
        assert!(text.contains("leaderless partitions 1 (t-1)"), "{text}");
        assert!(text.contains("under-replicated partitions unknown"), "{text}");
        assert!(!text.contains(" 0"), "{text}");
    }

    #[test]
    fn the_stop_check_lists_partitions_whose_only_replica_is_on_the_broker() {
        let view = StopView {
            broker: 2,
            safe: true,
            in_the_way: Vec::new(),
            unavailable: vec!["t-0".to_owned(), "t-4".to_owned()],
        };
        assert_eq!(
            format_stop_check(&StopCheck { view, reasons: Vec::new() }),
            "broker 2 can be stopped\nwhile it is stopped, 2 partitions with their only replica \
             on this broker will be unavailable: t-0, t-4"
        );
    }
}
