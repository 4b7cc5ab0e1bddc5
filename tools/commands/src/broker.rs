//! `ottla broker`: lists, drains, decommissions and removes brokers.

use super::moves::{
    DryRun, WaitFlag, await_leader_changes, await_moves, format_planned_moves, leader_changes,
    show_plan,
};
use crate::guard::YesFlag;
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use cli::wait::{Wait, no_controller};
use client::{Client, MovePlan};
use protocol::api::{BrokerView, PartitionView};
use server_core::tasks::boxed;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// The polling interval while waiting for a decommissioned broker to be removed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between queries for the obstacles to moves, each of which reaches every broker.
const OBSTACLES_INTERVAL: Duration = Duration::from_secs(5);

/// The subcommands of `ottla broker`.
#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// List the brokers and their states
    #[command(visible_alias = "ls")]
    List,
    /// Move leadership off a broker and stop placing new replicas on it, before a temporary
    /// shutdown
    Drain(StateArgs),
    /// Return a drained broker to normal service
    Undrain(StateArgs),
    /// Move all replicas of a broker, running or not, to other brokers, then remove it permanently
    Decommission(DecommissionArgs),
    /// Move all replicas of a broker to a replacement broker, then remove it permanently
    Replace(ReplaceArgs),
    /// Cancel a decommission; replicas that have already moved are not moved back
    Recommission(StateArgs),
    /// Permanently remove a broker that is unreachable and has no replicas
    #[command(visible_alias = "rm")]
    Remove(BrokerArgs),
}

/// The broker that a command applies to.
#[derive(Debug, Args)]
pub struct BrokerArgs {
    /// The id of the broker
    broker: u64,
}

/// Flags of `ottla broker decommission`.
#[derive(Debug, Args)]
pub struct DecommissionArgs {
    /// The id of the broker
    broker: u64,
    #[command(flatten)]
    sure: YesFlag,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    plan: DryRun,
}

/// Flags of `ottla broker replace`.
#[derive(Debug, Args)]
pub struct ReplaceArgs {
    #[command(flatten)]
    old: DecommissionArgs,
    /// The id of the replacement broker
    #[arg(long, value_name = "BROKER")]
    with: u64,
}

/// Flags of `ottla broker drain`, `undrain` and `recommission`.
#[derive(Debug, Args)]
pub struct StateArgs {
    /// The id of the broker
    broker: u64,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    plan: DryRun,
}

/// Runs an `ottla broker` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: BrokerCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        BrokerCommand::List => {
            output.result(&client.cluster().await?.brokers, |brokers| format_table(brokers))?;
        }
        BrokerCommand::Drain(args) => {
            set_state(args, "draining", successor, client, output).await?;
        }
        BrokerCommand::Undrain(args) | BrokerCommand::Recommission(args) => {
            set_state(args, "active", preferred_leader, client, output).await?;
        }
        BrokerCommand::Remove(BrokerArgs { broker }) => {
            client.remove_broker(broker).await?;
            output.deleted(&[&format!("broker {broker}")])?;
        }
        BrokerCommand::Decommission(args) => decommission(args, None, client, output).await?,
        BrokerCommand::Replace(ReplaceArgs { old, with }) => {
            decommission(old, Some(with), client, output).await?;
        }
    }
    Ok(Exit::Done)
}

/// Returns the replica that takes over if `broker` leads the partition. Returns `None` if `broker`
/// is not the leader or has the only replica.
fn successor(broker: u64, partition: &PartitionView) -> Option<u64> {
    let next = partition.replicas.iter().copied().find(|replica| *replica != broker);
    next.filter(|_| partition.leader == Some(broker))
}

/// Returns `broker` if it is the preferred leader of the partition.
fn preferred_leader(broker: u64, partition: &PartitionView) -> Option<u64> {
    partition.replicas.first().copied().filter(|preferred| *preferred == broker)
}

/// Sets the state of a broker. `leader` returns the leader that a partition should have as a
/// result, or `None` if the partition is unaffected.
async fn set_state(
    StateArgs { broker, wait, plan }: StateArgs,
    state: &str,
    leader: fn(u64, &PartitionView) -> Option<u64>,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let expected_leader = |partition: &PartitionView| leader(broker, partition);
    if plan.dry_run {
        if !client.cluster().await?.brokers.iter().any(|view| view.id == broker) {
            return Err(Failure::new(Exit::NotFound, format!("there is no broker {broker}")));
        }
        output.result(&leader_changes(client, None, &expected_leader).await?, |changes| {
            if changes.is_empty() {
                "no leader would change".to_owned()
            } else {
                format_planned_moves(changes)
            }
        })?;
        return Ok(());
    }
    output.done(&client.set_broker_state(broker, state).await?, format_state)?;
    if wait.wait {
        await_leader_changes(client, output, None, &expected_leader).await?;
    }
    Ok(())
}

fn format_state(view: &BrokerView) -> String {
    format!("broker {} is {}", view.id, view.state)
}

async fn decommission(
    args: DecommissionArgs,
    successor: Option<u64>,
    client: &Client,
    output: &mut Output,
) -> Result<(), Failure> {
    let DecommissionArgs { broker, sure, wait, plan } = args;
    if plan.dry_run {
        let plan = MovePlan { away_from: vec![broker], to: successor, ..MovePlan::default() };
        return show_plan(plan, client, output).await;
    }
    let question = format!("Move all replicas off broker {broker} and remove it permanently?");
    output.confirm(sure.yes, &question).await?;
    let view = client.decommission(broker, successor).await?;
    output.done(&view, format_state)?;
    if !wait.wait {
        return Ok(());
    }
    output.flush()?;
    let mut ticker = interval(POLL_INTERVAL);
    let wait = Wait::begin(format!("broker {broker} to be removed"));
    let mut obstacles_due = Instant::now();
    loop {
        let cluster = client.cluster().await?;
        if cluster.brokers.iter().all(|view| view.id != broker) {
            break;
        }
        if let Some(cause) = no_controller(&cluster) {
            wait.set_cause(cause);
        } else if Instant::now() >= obstacles_due {
            let mut causes = vec!["all of its replicas must move first".to_owned()];
            // The obstacles only explain the wait, so keep waiting if they cannot be fetched.
            causes.extend(client.move_obstacles().await.unwrap_or_default());
            wait.set_cause(causes.join("; "));
            obstacles_due = Instant::now() + OBSTACLES_INTERVAL;
        }
        await_moves(client, output, |moving| moving.from.contains(&broker)).await?;
        ticker.tick().await;
    }
    drop(wait);
    output.note(format!("broker {broker} was removed"));
    Ok(())
}

fn format_table(brokers: &[BrokerView]) -> String {
    let headers = ["BROKER", "HTTP", "RACK", "VERSION", "REACHABLE", "STATE", "REPLICAS"];
    let mut table = Table::new(headers).right_align([0, 6]);
    for broker in brokers {
        table.row([
            broker.id.to_string(),
            broker.http.clone(),
            broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
            broker.version.clone().unwrap_or_else(|| "-".to_owned()),
            if broker.alive { "yes" } else { "no" }.to_owned(),
            broker.state.clone(),
            broker.replicas.to_string(),
        ]);
    }
    table.render()
}
