//! `ottla demo`: runs a local cluster whose nodes are child processes.
//!
//! ```text
//!   plan       the addresses of the nodes, saved in the data directory so that a restart reuses
//!              them
//!   child      starts, monitors and stops one node process
//!   delay      a proxy that adds network delay between the nodes
//!   temporary  a cluster whose data is deleted afterwards, for `ottla tour` and `ottla bench`
//! ```
//!
//! Each child holds one end of a pipe to this process and exits when the pipe closes, so no child
//! outlives the demo, even if the demo is killed.

mod child;
mod delay;
mod plan;
mod temporary;

pub(crate) use child::Child;
pub(crate) use plan::{NodePlan, Plan, Ports};
pub(crate) use temporary::{ClusterAuthMode, TemporaryCluster, TemporaryClusterOptions};

use super::security::export_line;
use super::tier_location;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::stop::ctrl_c;
use crate::cli::table::Table;
use crate::cli::{duration, program};
use child::ExitedNode;
use clap::Args;
use client::{Client, Security};
use futures::stream::{FuturesUnordered, StreamExt};
use protocol::api::HealthProblemKind;
use raft::NodeId;
use serde::Serialize;
use server::config::WebOrigin;
use server::security::folder::{ADMIN_PASSWORD, AUTHORITY, ClusterFolder};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, interval};
use uuid::Uuid;

/// The default data directory of a demo.
pub(crate) const DEFAULT_DATA_DIR: &str = "ottla-demo";
/// The interval between health checks at startup.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one health check, long enough for a slow machine.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may take to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `ottla demo`.
#[derive(Debug, Args)]
#[command(after_help = "\
Nodes listen on 127.0.0.1: HTTP on 8080, 9080, 10081, 11080 and so on, the Kafka protocol on 9092,
10092, 11092 and so on, and peer traffic on 7001, 8001, 9001 and so on. The third node also serves HTTP
on 10080, a port that browsers refuse.
Ctrl-C stops all nodes. Run the demo again with the same directory to restart them with their data.

Examples:
  ottla demo --open
  ottla demo --any-port --data /tmp/cluster
  ottla demo -n 5 --format json")]
pub(crate) struct DemoArgs {
    /// Number of nodes; defaults to the number in an existing data directory, or 3
    #[arg(long, short, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Directory for the data and log files of the nodes
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data: PathBuf,
    /// Use free ports instead of the default ones
    #[arg(long)]
    any_port: bool,
    /// Start a secured cluster, with TLS and authentication
    #[arg(long)]
    secure: bool,
    /// Web origin allowed to make cross-origin HTTP requests; repeatable [default: none]
    #[arg(long = "cors-origin", env = "OTTLA_CORS_ORIGIN", value_name = "ORIGIN")]
    #[arg(value_delimiter = ',')]
    cors_origins: Vec<WebOrigin>,
    /// Open the console in a browser
    #[arg(long)]
    open: bool,
    /// Storage engine of the nodes: segment or sled [default: segment]
    #[arg(long, env = "OTTLA_ENGINE", value_name = "ENGINE", value_parser = ["segment", "sled"])]
    engine: Option<String>,
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory that all
    /// nodes share
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    tier_location: Option<String>,
    /// How long the cluster may take to become healthy
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    ready_within: Duration,
}

/// Starts the cluster, prints its addresses, and stops it on Ctrl-C.
pub(crate) async fn run(
    args: DemoArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let ports = if args.any_port { Ports::Any } else { Ports::Default };
    let plan = Plan::load_or_create(&args.data, args.nodes, ports)?;
    for node in &plan.nodes {
        let data = plan::node_dir(&args.data, node.id);
        let checked = tier_location::check(args.tier_location.as_deref(), &data).await;
        checked.map_err(|reason| Failure::new(Exit::Usage, reason))?;
    }
    if args.secure {
        init_security(&plan, &args.data)?;
    }
    let client = &admin_client(&plan, &args.data, client.timeout())?;
    let mut shutdown = std::pin::pin!(shutdown_signal());
    let mut children = start_nodes(&plan, &args)?;
    let result = tokio::select! {
        result = serve(&plan, &args, &mut children, client, output) => result,
        () = &mut shutdown => Ok(Exit::Done),
    };
    output.note("stopping");
    stop_all(children, &args.data, output).await;
    result
}

/// Creates the certificates and the administrator of a secured cluster, unless they already exist.
fn init_security(plan: &Plan, data: &Path) -> Result<(), Failure> {
    let path = plan::security_dir(data);
    if path.exists() {
        return Ok(());
    }
    if plan::node_dir(data, 1).exists() {
        let message = format!("the cluster in {} is unsecured", data.display());
        return Err(Failure::new(Exit::Conflict, message)
            .hint("start a new cluster with --data DIR; docs/operate/security.md explains how to secure an existing one"));
    }
    let to_failure = |error: std::io::Error| Failure::new(Exit::Failed, error.to_string());
    let folder = ClusterFolder::create(&path, Uuid::new_v4()).map_err(to_failure)?;
    for node in &plan.nodes {
        folder.issue_node(NodeId(node.id), &[]).map_err(to_failure)?;
    }
    Ok(())
}

/// Returns a client for the nodes, which authenticates as the administrator if the cluster is
/// secured.
fn admin_client(plan: &Plan, data: &Path, timeout: Duration) -> Result<Client, Failure> {
    let brokers: Vec<String> = plan.nodes.iter().map(|node| node.http.clone()).collect();
    let path = plan::security_dir(data);
    if !path.exists() {
        return Ok(Client::new(&brokers, timeout));
    }
    let read = |name| textfile::read(path.join(name)).map_err(|error| Failure::file(&path, &error));
    let user = read(ADMIN_PASSWORD)?;
    let security = Security {
        authority: Some(read(AUTHORITY)?.into_bytes()),
        user: Security::parse_credentials(&user),
        certificate: None,
    };
    Ok(Client::secured(&brokers, timeout, &security)?)
}

/// Waits for Ctrl-C or SIGTERM.
pub(crate) async fn shutdown_signal() {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return ctrl_c().await;
    };
    tokio::select! {
        () = ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

fn start_nodes(plan: &Plan, args: &DemoArgs) -> Result<Vec<Child>, Failure> {
    let engine = args.engine.as_deref();
    let location = args.tier_location.as_deref();
    let start = |node| Child::start(node, plan, &args.data, engine, location, &args.cors_origins);
    plan.nodes.iter().map(start).collect()
}

/// Waits until the cluster is healthy and prints its addresses, then reports each node that exits
/// until none is left.
async fn serve(
    plan: &Plan,
    args: &DemoArgs,
    children: &mut [Child],
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let data = &args.data;
    let pids: Vec<Option<u32>> = children.iter().map(Child::pid).collect();
    let startup = wait_until_ready(plan, children, data, args.ready_within, client);
    output.with_spinner("starting the cluster", startup).await?;
    print_cluster(plan, data, &pids, output)?;
    output.flush()?;
    if args.open {
        open_console(plan, data, output);
    }
    let mut exits: FuturesUnordered<_> = children.iter_mut().map(Child::wait).collect();
    while let Some(exited) = exits.next().await {
        output.note(exited.failure(data).message);
    }
    Err(Failure::new(Exit::Failed, "all nodes have died"))
}

/// Returns the URL of the first node's console.
fn console_url(plan: &Plan, data: &Path) -> String {
    let scheme = if plan::security_dir(data).exists() { "https" } else { "http" };
    let first = plan.nodes.first().map_or("", |node| node.http.as_str());
    format!("{scheme}://{first}/")
}

/// Opens the console in the default browser, or prints its URL if that fails.
fn open_console(plan: &Plan, data: &Path, output: &Output) {
    let address = console_url(plan, data);
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = Command::new(opener);
    command.arg(&address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if let Err(error) = command.spawn() {
        output.note(format!("{opener}: {error}; open {address} in a browser"));
    }
}

/// Waits until the cluster is healthy. Fails as soon as a node exits.
async fn wait_until_ready(
    plan: &Plan,
    children: &mut [Child],
    data: &Path,
    timeout: Duration,
    client: &Client,
) -> Result<(), Failure> {
    let mut exits: FuturesUnordered<_> = children.iter_mut().map(Child::wait).collect();
    tokio::select! {
        result = wait_until_healthy(plan, timeout, client) => result,
        Some(exited) = exits.next() => Err(exited.failure(data)),
    }
}

/// Polls the nodes one after another until each has reported that the cluster is healthy.
pub(crate) async fn wait_until_healthy(
    plan: &Plan,
    timeout: Duration,
    client: &Client,
) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    let mut ticker = interval(POLL_INTERVAL);
    for node in &plan.nodes {
        let node_client =
            client.with_brokers(std::slice::from_ref(&node.http), HEALTH_CHECK_TIMEOUT);
        loop {
            ticker.tick().await;
            let reason = match not_ready_reason(&node_client, plan.nodes.len()).await {
                Ok(None) => break,
                Ok(Some(reason)) => reason,
                Err(failure) => failure.message,
            };
            if Instant::now() >= deadline {
                let id = node.id;
                let seconds = timeout.as_secs();
                let message = format!("not healthy within {seconds} s: node {id}: {reason}");
                return Err(Failure::new(Exit::Unhealthy, message));
            }
        }
    }
    client.add_brokers(plan.nodes.iter().map(|node| node.http.clone()));
    Ok(())
}

/// Returns the reason why the cluster is not ready in the view of `node`, if any. Also counts the
/// brokers, because a node that knows only itself may report a healthy cluster.
async fn not_ready_reason(node: &Client, node_count: usize) -> Result<Option<String>, Failure> {
    let health = node.health_report().await?;
    // The cluster serves requests while its tier location is down, and unreadable offsets are
    // repaired in a running one.
    if health.problems.iter().any(|problem| problem.kind != HealthProblemKind::Tiering) {
        return Ok(Some(health.reasons.join("; ")));
    }
    let brokers = node.cluster().await?.brokers;
    // New partitions are placed only on live brokers.
    let reachable = brokers.iter().filter(|broker| broker.alive).count();
    Ok((reachable < node_count)
        .then(|| format!("{reachable} of {node_count} nodes have joined and are reachable")))
}

/// A node in the JSON output.
#[derive(Serialize)]
struct Node<'a> {
    #[serde(flatten)]
    plan: &'a NodePlan,
    pid: Option<u32>,
    log: PathBuf,
}

fn print_cluster(
    plan: &Plan,
    data: &Path,
    pids: &[Option<u32>],
    output: &mut Output,
) -> Result<(), Failure> {
    let nodes: Vec<Node<'_>> = plan
        .nodes
        .iter()
        .zip(pids)
        .map(|(plan, &pid)| Node { plan, pid, log: plan::log_path(data, plan.id) })
        .collect();
    if output.format() == Format::Json {
        output.json(&serde_json::json!({ "data": data, "nodes": nodes }))?;
        return Ok(());
    }
    let security = plan::security_dir(data);
    let is_secured = security.exists();
    let scheme = if is_secured { "https" } else { "http" };
    let mut table =
        Table::new(["NODE", "HTTP", "KAFKA", "PEERS", "PID", "LOG"]).right_align([0, 4]);
    for node in &nodes {
        table.row([
            node.plan.id.to_string(),
            format!("{scheme}://{}", node.plan.http),
            node.plan.kafka.clone(),
            node.plan.peer.clone(),
            node.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string()),
            node.log.display().to_string(),
        ]);
    }
    let examples =
        if is_secured { secured_next_steps(plan, &security) } else { next_steps(plan, pids) };
    let console = console_url(plan, data);
    output.line(format!(
        "{}\n\nConsole: {console}\nSchema registry: {}\n\n{examples}",
        table.render(),
        console.trim_end_matches('/')
    ))?;
    Ok(())
}

/// Returns example commands to run in another terminal.
fn next_steps(plan: &Plan, pids: &[Option<u32>]) -> String {
    let ottla = program::name();
    let first = plan.nodes.first().map_or("127.0.0.1:8080", |node| node.http.as_str());
    let kafka = plan.nodes.first().map_or("127.0.0.1:9092", |node| node.kafka.as_str());
    let export = match first {
        "127.0.0.1:8080" => String::new(),
        other => format!("  export OTTLA_SERVER={other}\n"),
    };
    let kill = match (pids.len(), pids.last().copied().flatten()) {
        (0 | 1, _) | (_, None) => String::new(),
        (_, Some(last)) => {
            format!("  kill -9 {last}   # kill a node; producing and consuming still work\n\n")
        }
    };
    format!(
        "\
The cluster is healthy. In another terminal:

{export}  {ottla} topic create greetings -p 6
  echo 'hello' | {ottla} produce greetings -k me
  {ottla} consume greetings -f '%p/%o %k: %v\\n'

  curl http://{first}/v1/cluster/health
  curl http://{first}/v1/topics/greetings/records \\
    -H 'Content-Type: application/json' -d '{{\"records\":[{{\"key\":\"me\",\"value\":\"hi\"}}]}}'

  kcat -b {kafka} -C -t greetings -e   # any Kafka client

{kill}Ctrl-C stops the cluster and keeps its data."
    )
}

/// Returns example commands for a secured cluster, to run in another terminal.
fn secured_next_steps(plan: &Plan, security: &Path) -> String {
    let ottla = program::name();
    let first = plan.nodes.first();
    let (http, kafka) = first.map_or(("", ""), |node| (node.http.as_str(), node.kafka.as_str()));
    let ca = security.join(AUTHORITY);
    let ca = ca.display();
    let password = security.join(ADMIN_PASSWORD);
    let password = password.display();
    format!(
        "\
The cluster is healthy and requires authentication. In another terminal:

{}
  {ottla} topic create greetings -p 6
  echo 'hello' | {ottla} produce greetings -k me
  {ottla} user create alice
  {ottla} acl allow alice read --topic greetings

  curl --cacert {ca} -u \"$(cat {password})\" https://{http}/v1/cluster/health
  kcat -b {kafka} -X security.protocol=SASL_SSL -X ssl.ca.location={ca} -X sasl.mechanism=SCRAM-SHA-512 \\
    -X sasl.username=admin -X sasl.password=\"$(cut -d: -f2 {password})\" -C -t greetings -e

Ctrl-C stops the cluster and keeps its data.",
        export_line(security, &format!("https://{http}")),
    )
}

/// Sends SIGTERM to all nodes and waits for them. Kills the remaining ones after `STOP_TIMEOUT` or
/// a second Ctrl-C.
async fn stop_all(mut children: Vec<Child>, data: &Path, output: &Output) {
    // Nodes that exited earlier have already been reported.
    children.retain(|child| child.pid().is_some());
    for child in &mut children {
        child.terminate();
    }
    let deadline = tokio::time::sleep(STOP_TIMEOUT);
    let mut stopping: FuturesUnordered<_> = children.iter_mut().map(Child::wait).collect();
    let all_exited = async {
        while let Some(exited) = stopping.next().await {
            if let ExitedNode { status: child::NodeExitStatus::Error(_), .. } = exited {
                output.note(exited.failure(data).message);
            }
        }
    };
    let in_time = tokio::select! {
        () = all_exited => true,
        () = deadline => false,
        () = ctrl_c() => false,
    };
    drop(stopping);
    if in_time {
        return;
    }
    for child in &mut children {
        child.kill().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn killing_a_node_is_suggested_only_with_several_nodes() {
        let node = |id| NodePlan {
            proxied_peer: None,
            id,
            http: format!("127.0.0.1:{id}"),
            peer: String::new(),
            kafka: String::new(),
        };
        let examples = |pids: &[Option<u32>]| {
            let nodes = (1..).take(pids.len()).map(node).collect();
            next_steps(&Plan { nodes }, pids)
        };
        assert!(!examples(&[Some(7)]).contains("kill"));
        assert!(examples(&[Some(7), Some(8), Some(9)]).contains("kill -9 9 "));
    }
}
