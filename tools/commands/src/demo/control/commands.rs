//! The subcommands of `ottla demo`, which inject and repair faults in a running demo.

use super::discovery::RunningDemo;
use super::messages::Request;
use crate::demo::child::death;
use crate::demo::credentials::admin_client;
use crate::demo::readiness::not_ready_reason;
use crate::demo::state::{Action, DemoStatus, NodeStatus, State};
use crate::demo::text;
use crate::partition::Partition;
use crate::topic::describe_existing;
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Call, Client};
use protocol::{PartitionId, TopicName};
use std::path::Path;
use std::slice;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between checks for a leader, or for the recovery of a node.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The subcommands of `ottla demo`.
#[derive(Debug, Subcommand)]
pub(crate) enum ControlCommand {
    /// Show the nodes of a running demo, and their faults
    #[command(aliases = ["ls", "list", "ps"])]
    Status,
    /// Kill a node with SIGKILL, like a crash
    #[command(alias = "crash")]
    Kill(Target),
    /// Shut a node down gracefully, with SIGTERM
    Stop(Target),
    /// Freeze a node with SIGSTOP; its connections stay open
    #[command(aliases = ["freeze", "suspend"])]
    Pause(Target),
    /// Cut a node off from the other nodes, but not from clients; needs Linux
    #[command(aliases = ["partition", "disconnect"])]
    Isolate(Target),
    /// Shut a node down if it is up, start it, and wait until it has recovered
    Restart(Target),
    /// Start, resume and reconnect nodes, and wait until they have recovered
    #[command(visible_aliases = ["start", "resume"], aliases = ["unpause", "reconnect"])]
    Heal(Target),
}

/// The nodes that a subcommand applies to.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Target {
    /// Ids of the nodes
    #[arg(value_name = "NODE", value_delimiter = ',', value_parser = parse_node)]
    nodes: Vec<u64>,
    /// Select the node that leads this partition, such as orders-0
    #[arg(long, alias = "leader-of", value_name = "TOPIC-PARTITION")]
    leader: Option<Partition>,
    /// Select all nodes, which is the default for `heal`
    #[arg(long)]
    all: bool,
}

fn parse_node(text: &str) -> Result<u64, &'static str> {
    let id = text.strip_prefix("node-").unwrap_or(text).parse().ok();
    id.ok_or("expected a node id such as 1; select a partition's leader with --leader orders-0")
}

/// Runs a subcommand against the demo that `data` or `servers` selects.
pub(crate) async fn run(
    command: ControlCommand,
    data: Option<&Path>,
    servers: &[String],
    timeout: Duration,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut demo = RunningDemo::select(data, servers, timeout).await?;
    let (action, target) = match command {
        ControlCommand::Status => {
            output.result(&demo.status, text::status)?;
            return Ok(Exit::Done);
        }
        ControlCommand::Kill(target) => (Action::Kill, target),
        ControlCommand::Stop(target) => (Action::Stop, target),
        ControlCommand::Pause(target) => (Action::Pause, target),
        ControlCommand::Isolate(target) => (Action::Isolate, target),
        ControlCommand::Restart(target) => (Action::Restart, target),
        ControlCommand::Heal(target) => (Action::Heal, target),
    };
    let ids = select_nodes(&demo.status, &target, action, timeout).await?;
    let before = demo.status.nodes.clone();
    demo.call(&Request::Apply { action, nodes: ids.clone() }, timeout).await?;
    let mut summary = text::changes(&before, &demo.status.nodes, &ids);
    if let Some(Partition(topic, partition)) = &target.leader {
        summary = format!("{summary}, which led {topic}-{partition}");
    }
    if matches!(action, Action::Heal | Action::Restart) {
        let recovery = wait_for_recovery(&mut demo, &ids, timeout);
        output.with_spinner("waiting for the nodes to recover", recovery).await?;
    }
    let nodes: Vec<_> = demo.status.nodes.iter().filter(|it| ids.contains(&it.plan.id)).collect();
    output.done(&serde_json::json!({ "action": action, "nodes": nodes }), |_| summary)?;
    if !has_majority(&demo.status) {
        output.flush()?;
        output.note("no majority of the demo's nodes is available; `ottla demo heal` restores it");
    }
    Ok(Exit::Done)
}

async fn select_nodes(
    demo: &DemoStatus,
    target: &Target,
    action: Action,
    timeout: Duration,
) -> Result<Vec<u64>, Failure> {
    if let Some(Partition(topic, partition)) = &target.leader {
        return Ok(vec![find_leader(demo, topic, *partition, timeout).await?]);
    }
    if !target.nodes.is_empty() {
        return Ok(target.nodes.clone());
    }
    if target.all || action == Action::Heal {
        return Ok(demo.nodes.iter().map(|node| node.plan.id).collect());
    }
    let message = "specify a node id, --leader TOPIC-PARTITION or --all";
    let hint = format!("to end the demo, press Ctrl-C in its terminal, or run `kill {}`", demo.pid);
    let hint = matches!(action, Action::Kill | Action::Stop).then_some(hint);
    Err(Failure { hint, ..Failure::new(Exit::Usage, message) })
}

/// Returns the leader of a partition. Waits for the election if the leader has a fault already.
async fn find_leader(
    demo: &DemoStatus,
    topic: &TopicName,
    partition: PartitionId,
    timeout: Duration,
) -> Result<u64, Failure> {
    let client = admin_client(slice::from_ref(&demo.http), &demo.data, timeout)?;
    let has_fault = |id| demo.nodes.iter().any(|node| node.plan.id == id && !node.is_usable());
    let deadline = Instant::now() + timeout;
    while demo.nodes.iter().any(NodeStatus::is_usable) && Instant::now() < deadline {
        let partitions = describe_existing(&client, topic).await?.partitions;
        let Some(view) = partitions.iter().find(|view| view.partition == partition.0) else {
            let last = partitions.len().saturating_sub(1);
            let message = format!("topic {topic} has no partition {partition}; its last is {last}");
            return Err(Failure::new(Exit::NotFound, message));
        };
        if let Some(leader) = view.leader.filter(|id| !has_fault(*id)) {
            return Ok(leader);
        }
        if view.replicas.iter().filter(|id| has_fault(**id)).count() * 2 >= view.replicas.len() {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(Exit::Unavailable, format!("{topic}-{partition} has no leader"))
        .hint("`ottla demo status` shows the faults, and `ottla demo heal` repairs them"))
}

fn has_majority(demo: &DemoStatus) -> bool {
    demo.nodes.iter().filter(|node| node.is_usable()).count() * 2 > demo.nodes.len()
}

/// Waits until the nodes have recovered as far as the remaining faults allow.
async fn wait_for_recovery(
    demo: &mut RunningDemo,
    ids: &[u64],
    timeout: Duration,
) -> Result<(), Failure> {
    let client = admin_client(slice::from_ref(&demo.status.http), &demo.status.data, timeout)?;
    let deadline = Instant::now() + timeout;
    while let Some((id, reason)) = first_unrecovered(&demo.status, &client).await {
        sleep(POLL_INTERVAL).await;
        demo.call(&Request::Status, timeout).await?;
        let mut exited = demo.status.nodes.iter().filter(|node| node.state == State::Exited);
        if let Some(node) = exited.find(|node| ids.contains(&node.plan.id)) {
            let status = Err(std::io::Error::other("it exited during its recovery"));
            return Err(death(&demo.status.data, node.plan.id, status));
        }
        if Instant::now() >= deadline {
            let message =
                format!("node {id} is running, but not healthy within --timeout: {reason}");
            return Err(Failure::new(Exit::Unhealthy, message));
        }
    }
    Ok(())
}

/// Returns a node without a fault that is still recovering, and the reason.
async fn first_unrecovered(demo: &DemoStatus, client: &Client) -> Option<(u64, String)> {
    for node in demo.nodes.iter().filter(|node| node.is_usable()) {
        let client = client.with_brokers(slice::from_ref(&node.plan.http), client.timeout());
        let reason = if demo.nodes.iter().all(NodeStatus::is_usable) {
            let reason = not_ready_reason(&client, demo.nodes.len()).await;
            reason.unwrap_or_else(|failure| Some(failure.message))
        } else {
            let call = Call::get(if has_majority(demo) { "/readyz" } else { "/livez" });
            let response = client.send(&call, Instant::now() + client.timeout()).await;
            response.err().map(|error| error.to_string())
        };
        if let Some(reason) = reason {
            return Some((node.plan.id, reason));
        }
    }
    None
}
