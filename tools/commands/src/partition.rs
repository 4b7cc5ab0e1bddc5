//! `ottla partition`: moves replicas and leadership between brokers.

mod leadership;
mod plan;

use super::moves::{
    DryRun, WaitFlag, await_leader_changes, await_moves, brokers_in_leader_rack,
    confirm_replica_reduction, format_ids, format_planned_moves, show_plan,
};
use crate::guard::YesFlag;
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Size;
use cli::table::Table;
use client::{Client, MovePlan, MoveTo};
use copy::text::first_names;
use protocol::api::{BrokerStatus, MoveView, PartitionView};
use protocol::{PartitionId, TopicName};
use server_core::tasks::boxed;
use std::path::PathBuf;
use std::str::FromStr;

/// The subcommands of `ottla partition`.
#[derive(Debug, Subcommand)]
pub enum PartitionCommand {
    /// Move the replicas of partitions to other brokers, while the partitions stay online
    Move(MoveArgs),
    /// Transfer the leadership of a partition to another replica
    MoveLeader(LeaderArgs),
    /// Show the moves in progress and what each one is waiting for
    Moves,
    /// Cancel moves, leaving the replicas on their original brokers
    Cancel(CancelArgs),
}

/// Flags of `ottla partition move`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla partition move orders-0 --to 1,2,4 --wait     broker 1 is the preferred leader
  ottla partition move --plan plan.json --dry-run     a plan in `kafka-reassign-partitions` format")]
pub struct MoveArgs {
    /// The partition, as TOPIC-NUMBER
    #[arg(required_unless_present = "plan", requires = "to")]
    partition: Option<Partition>,
    /// The target brokers for the replicas, with the preferred leader first
    #[arg(long, value_name = "BROKERS", value_delimiter = ',')]
    to: Vec<u64>,
    /// Read the moves from a JSON file: {"partitions": [{"topic": "orders", "partition": 0,
    /// "replicas": [1, 2, 4]}]}
    #[arg(long, value_name = "FILE", conflicts_with_all = ["partition", "to"])]
    plan: Option<PathBuf>,
    /// Show the planned moves without starting them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    sure: YesFlag,
    #[command(flatten)]
    wait: WaitFlag,
}

/// Flags of `ottla partition move-leader`.
#[derive(Debug, Args)]
pub struct LeaderArgs {
    /// The partition, as TOPIC-NUMBER
    partition: Partition,
    /// The new leader, which must already have a replica [default: the next replica]
    #[arg(long, value_name = "BROKER")]
    to: Option<u64>,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    plan: DryRun,
}

/// Flags of `ottla partition cancel`.
#[derive(Debug, Args)]
pub struct CancelArgs {
    /// The partition, as TOPIC-NUMBER
    #[arg(required_unless_present = "all")]
    partition: Option<Partition>,
    /// Cancel all moves in progress
    #[arg(long, conflicts_with = "partition")]
    all: bool,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    plan: DryRun,
}

/// A partition in the form that messages use, such as `orders-0`.
#[derive(Debug, Clone)]
pub struct Partition(pub TopicName, pub PartitionId);

impl FromStr for Partition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected =
            || format!("{text:?} is not a partition: expected TOPIC-NUMBER, such as orders-0");
        let (topic, number) = text.rsplit_once('-').ok_or_else(expected)?;
        let topic = TopicName::new(topic).map_err(|error| error.message)?;
        Ok(Self(topic, PartitionId(number.parse().map_err(|_not_a_number| expected())?)))
    }
}

/// Runs an `ottla partition` subcommand.
#[boxed(?Send)]
pub async fn run(
    command: PartitionCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        PartitionCommand::Move(args) => move_partitions(args, client, output).await,
        PartitionCommand::MoveLeader(args) => move_leader(args, client, output).await,
        PartitionCommand::Moves => {
            output.result(&client.moves().await?, |moves| format_moves(moves))?;
            Ok(Exit::Done)
        }
        PartitionCommand::Cancel(args) => cancel(args, client, output).await,
    }
}

async fn cancel(args: CancelArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let partition = args.partition.as_ref().map(|Partition(topic, id)| (topic, *id));
    let mut moves = client.moves().await?;
    moves.retain(|it| partition.is_none_or(|(topic, id)| it.name == format!("{topic}-{id}")));
    let is_any_moving = !moves.is_empty();
    // This repeats the controller's rule, because `DELETE /v1/moves` has no dry run, and does not
    // name the moves that continue.
    let mut leaving = client.cluster().await?.brokers;
    leaving.retain(|broker| BrokerStatus::of(broker) == BrokerStatus::Leaving);
    for id in leaving.iter().map(|broker| broker.id) {
        let kept = moves.extract_if(.., |moving| moving.from.contains(&id));
        let names: Vec<String> = kept.map(|moving| moving.name).collect();
        if names.is_empty() {
            continue;
        }
        let message = format!(
            "cannot cancel the move of {}, because broker {id} is being decommissioned",
            first_names(&names)
        );
        let hint = format!("run `ottla broker recommission {id}` first");
        if args.all {
            output.warn(format!("{message}; {hint}"));
        } else if args.plan.dry_run {
            return Err(Failure::new(Exit::Failed, message).hint(hint));
        }
    }
    if args.plan.dry_run {
        output.result(&moves, |moves| format_moves(moves))?;
        return Ok(Exit::Done);
    }
    let cancelled = client.cancel_moves(partition).await?;
    output.done(&cancelled, |cancelled| match cancelled.len() {
        0 if !is_any_moving => "no moves in progress".to_owned(),
        count => format!("moves cancelled: {count}"),
    })?;
    if args.wait.wait {
        output.flush()?;
        await_moves(client, output, |moving| cancelled.iter().any(|it| it.name == moving.name))
            .await?;
    }
    Ok(Exit::Done)
}

async fn move_partitions(
    args: MoveArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut plan = match (args.partition, args.plan) {
        (Some(Partition(topic, PartitionId(partition))), _) => {
            let to = MoveTo { topic: topic.to_string(), partition, replicas: args.to };
            MovePlan { partitions: vec![to], ..MovePlan::default() }
        }
        (None, Some(file)) => plan::read(&file)?,
        (None, None) => unreachable!("clap requires a partition or --plan"),
    };
    plan.dry_run = args.dry_run;
    confirm_replica_reduction(&plan, args.sure.yes, client, output).await?;
    let moves = client.move_partitions(&plan).await?;
    output.done(&moves, |moves| format_planned_moves(moves))?;
    if args.wait.wait {
        output.flush()?;
        await_moves(client, output, |moving| moves.iter().any(|it| it.name == moving.name)).await?;
    }
    Ok(Exit::Done)
}

async fn move_leader(
    args: LeaderArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let Partition(topic, id) = args.partition;
    let view = super::topic::describe_existing(client, &topic).await?;
    let Some(partition) = view.partitions.iter().find(|view| view.partition == id.0) else {
        let message =
            format!("topic {topic} has no partition {id}: it has {}", view.partitions.len());
        return Err(Failure::new(Exit::NotFound, message));
    };
    let mut replicas = partition.replicas.clone();
    let to = match args.to {
        Some(to) if replicas.contains(&to) => to,
        Some(to) => return Err(no_replica_failure(client, to, &replicas, &topic, id).await?),
        None => replicas.get(1).or(replicas.first()).copied().unwrap_or_default(),
    };
    let preferred = brokers_in_leader_rack(client, &view).await?;
    if !preferred.contains(&to) && replicas.iter().any(|replica| preferred.contains(replica)) {
        let message = format!("broker {to} is not in the leader.rack of topic {topic}");
        let hint = format!("run `ottla topic alter {topic} --delete leader.rack` first");
        return Err(Failure::new(Exit::Usage, message).hint(hint));
    }
    leadership::check(client, &format!("{topic}-{id}"), partition, to).await?;
    replicas.retain(|replica| *replica != to);
    replicas.insert(0, to);
    let assignment = MoveTo { topic: topic.to_string(), partition: id.0, replicas };
    let plan = MovePlan { partitions: vec![assignment], ..MovePlan::default() };
    if args.plan.dry_run {
        return show_plan(plan, client, output).await.map(|()| Exit::Done);
    }
    let moves = client.move_partitions(&plan).await?;
    output.done(&moves, |moves| match moves.first().and_then(|moving| moving.from.first()) {
        Some(previous) => {
            format!("broker {to} is now the preferred leader of {topic}-{id}, instead of broker {previous}")
        }
        None => format!("broker {to} is already the preferred leader of {topic}-{id}"),
    })?;
    if args.wait.wait {
        let expected_leader = |view: &PartitionView| (view.partition == id.0).then_some(to);
        await_leader_changes(client, output, Some(&topic), &expected_leader).await?;
    }
    Ok(Exit::Done)
}

/// Returns the failure for a broker that cannot lead a partition, because the broker does not exist
/// or has no replica of it.
async fn no_replica_failure(
    client: &Client,
    broker: u64,
    replicas: &[u64],
    topic: &TopicName,
    partition: PartitionId,
) -> Result<Failure, Failure> {
    if client.cluster().await?.brokers.iter().all(|view| view.id != broker) {
        return Ok(Failure::new(Exit::NotFound, format!("there is no broker {broker}")));
    }
    let message = format!(
        "broker {broker} has no replica of {topic}-{partition}: the replicas are on {}",
        format_ids(replicas)
    );
    let hint =
        format!("move a replica there with `ottla partition move {topic}-{partition} --to …`");
    Ok(Failure::new(Exit::Conflict, message).hint(hint))
}

fn format_moves(moves: &[MoveView]) -> String {
    if moves.is_empty() {
        return "no moves in progress".to_owned();
    }
    let headers = ["PARTITION", "FROM", "TO", "CAUSE", "COPIED", "TOTAL", "WAITING FOR"];
    let mut table = Table::new(headers).right_align([4, 5]);
    for moving in moves {
        table.row([
            moving.name.clone(),
            format_ids(&moving.from),
            format_ids(&moving.to),
            moving.cause.clone(),
            Size(moving.copied_bytes).to_string(),
            Size(moving.total_bytes).to_string(),
            moving.waits_for.join("; "),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_a_topic_and_a_number() {
        let Partition(topic, id) = "a-b-12".parse().unwrap();
        assert_eq!((topic.as_str(), id), ("a-b", PartitionId(12)));
        for text in ["orders", "orders-", "orders-x", "orders--1x", "-1"] {
            text.parse::<Partition>().unwrap_err();
        }
    }
}
