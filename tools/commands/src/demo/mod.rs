//! `ottla demo`: runs a local cluster whose nodes are child processes, and injects faults into it.
//!
//! ```text
//!   plan         the addresses of the nodes, which a restart reuses, and their reservation
//!   credentials  the certificates and the administrator of a secured cluster
//!   child        the command line of a node
//!   state        the states of the nodes, and the actions that change them
//!   supervisor   owns the processes, and applies actions
//!   readiness    waits for a healthy cluster
//!   stable       the HTTP address that survives any node
//!   control      the subcommands, and the socket through which they reach the supervisor
//!   text         the text output
//!   temporary    a cluster whose data is deleted afterwards, for `tour`, `bench` and `chaos`
//! ```
//!
//! The crate `testbed` provides the processes, the ports and the proxies between the nodes.
//!
//! Each child holds one end of a pipe to this process and exits when the pipe closes, so no child
//! outlives the demo, even if the demo is killed. The kernel then resumes a paused child.

mod child;
mod control;
mod credentials;
mod plan;
mod readiness;
mod stable;
mod state;
mod supervisor;
mod temporary;
mod text;

pub(crate) use control::discovery::{fault_hint, stable_address};
pub(crate) use plan::DEFAULT_DATA_DIR;
pub use plan::{Advertised, Plan, STABLE_HTTP, default_addresses, start_command};
pub use state::Action;
pub use temporary::{ClusterAuthMode, TemporaryCluster, TemporaryClusterOptions};

use super::tier_location;
use child::NodeOptions;
use clap::Args;
use cli::duration;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::stop::{ctrl_c, or_interrupt};
use client::Client;
use control::commands::ControlCommand;
use control::server::{ControlServer, PendingAction};
use control::socket::DataLock;
use credentials::{admin_client, init_security};
use plan::Ports;
use server_core::config::WebOrigin;
use server_core::tasks::boxed;
use state::DemoStatus;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use supervisor::{Network, Supervisor};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Flags of `ottla demo`.
#[derive(Debug, Args)]
#[command(after_help = "\
Nodes listen on 127.0.0.1: HTTP on 8080, 9080, 10081, 11080 and so on, the Kafka protocol on 9092,
10092, 11092 and so on, and peer traffic on 7001, 8001, 9001 and so on. The third node also serves HTTP
on 10080, a port that browsers refuse. Port 7080 forwards HTTP to any available node.
Ctrl-C stops all nodes. Run the demo again with the same directory to restart them with their data.
The subcommands act on a running demo, from another terminal.

Examples:
  ottla demo --open
  ottla demo --any-port --data /tmp/cluster
  ottla demo -n 5 --format json
  ottla demo kill --leader orders-0
  ottla demo heal")]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub struct DemoArgs {
    #[command(subcommand)]
    command: Option<ControlCommand>,
    /// The values of `--server`, which select the demo for a subcommand.
    #[arg(skip)]
    pub servers: Vec<String>,
    /// Number of nodes; defaults to the number in an existing data directory, or 3
    #[arg(long, short, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: Option<u16>,
    /// Directory for the data and log files of the nodes; for a subcommand, it selects the demo
    /// [default: ottla-demo]
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Use free ports instead of the default ones, and instead of saved ones that are in use
    #[arg(long)]
    any_port: bool,
    /// Connect the nodes directly, for measurements; `isolate` needs the proxies that this omits
    #[arg(long, env = "OTTLA_DEMO_DIRECT")]
    direct: bool,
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

impl DemoArgs {
    fn data(&self) -> &Path {
        self.data.as_deref().unwrap_or(Path::new(DEFAULT_DATA_DIR))
    }
}

/// Runs a demo until Ctrl-C, or a subcommand against a running one.
#[boxed(?Send)]
pub async fn run(
    mut args: DemoArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let Some(command) = args.command.take() else {
        return Box::pin(run_cluster(&args, client.timeout(), output)).await;
    };
    if args.nodes.is_some() || args.any_port || args.open {
        let message = "--nodes, --any-port and --open apply only to the start of a demo";
        return Err(Failure::new(Exit::Usage, message));
    }
    let data = args.data.as_deref();
    let control = control::commands::run(command, data, &args.servers, client.timeout(), output);
    or_interrupt(Box::pin(control)).await
}

async fn run_cluster(
    args: &DemoArgs,
    timeout: Duration,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut lock = DataLock::acquire(args.data())?.ok_or_else(|| already_running(args.data()))?;
    let mut supervisor = start_nodes(args).await?;
    let result = tokio::select! {
        biased;
        () = shutdown_signal() => Ok(Exit::Done),
        result = serve(args, &mut supervisor, &mut lock, timeout, output) => result,
    };
    output.note("stopping");
    let ids = supervisor.plan().ids();
    tokio::select! {
        () = supervisor.stop(&ids) => {}
        () = ctrl_c() => supervisor.kill(&ids).await,
    }
    while let Some(failure) = supervisor.unexpected_exit() {
        output.note(failure.message);
    }
    result
}

fn already_running(data: &Path) -> Failure {
    let plan = Plan::load(data, None).ok().flatten();
    let addresses = plan.map(|plan| format!(", on {}", plan.http_addresses().join(", ")));
    let addresses = addresses.unwrap_or_default();
    let message = format!("a demo is already running in {}{addresses}", data.display());
    Failure::new(Exit::Conflict, message)
        .hint("`ottla demo heal` restarts its nodes; --any-port --data DIR starts a second cluster")
}

async fn start_nodes(args: &DemoArgs) -> Result<Supervisor, Failure> {
    let data = args.data();
    let ports = if args.any_port { Ports::Any } else { Ports::Default };
    let (plan, ports) = Plan::load_or_create(data, args.nodes, ports)?;
    for node in &plan.nodes {
        let data = plan::node_dir(data, node.id);
        let checked = tier_location::check(args.tier_location.as_deref(), &data).await;
        checked.map_err(|reason| Failure::new(Exit::Usage, reason))?;
    }
    if args.secure {
        init_security(&plan, data)?;
    }
    // The proxies need two descriptors for each connection.
    server_core::process::raise_open_file_limit();
    let options = NodeOptions {
        engine: args.engine.clone(),
        tier_location: args.tier_location.clone(),
        cors_origins: args.cors_origins.clone(),
        ..NodeOptions::new(data)?
    };
    let network = if args.direct { Network::Direct } else { Network::Isolatable };
    Supervisor::start(plan, ports, options, network)
}

/// Waits for Ctrl-C or SIGTERM.
pub async fn shutdown_signal() {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return ctrl_c().await;
    };
    tokio::select! {
        () = ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

/// Waits until the cluster is healthy, prints its addresses, and supervises it.
async fn serve(
    args: &DemoArgs,
    supervisor: &mut Supervisor,
    lock: &mut DataLock,
    timeout: Duration,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let data = args.data();
    let addresses = supervisor.plan().http_addresses();
    let statuses = supervisor.statuses();
    let demo = DemoStatus {
        data: data.to_owned(),
        http: supervisor.plan().http.clone(),
        pid: std::process::id(),
        secure: plan::security_dir(data).exists(),
        nodes: statuses.borrow().clone(),
    };
    let _stable = stable::start(&demo.http, statuses.clone()).map_err(|error| {
        Failure::new(Exit::Conflict, format!("cannot listen on {}: {error}", demo.http))
    })?;
    let mut tasks = JoinSet::new();
    let (actions, pending) = mpsc::channel(1);
    match lock.listen(addresses.first().map_or("", String::as_str)).await {
        Ok(listener) => {
            let data = data.canonicalize().map_err(|error| Failure::file(data, &error))?;
            let demo = DemoStatus { data, ..demo.clone() };
            tasks.spawn(ControlServer { demo, statuses, actions }.serve(listener));
        }
        Err(Failure { message, .. }) => output.warn(format!(
            "the subcommands of `ottla demo` cannot reach this demo: {message}; set TMPDIR to \
             another directory"
        )),
    }
    let client = admin_client(&addresses, data, timeout)?;
    let startup = supervisor.wait_until_ready(args.ready_within, &client);
    output.with_spinner("starting the cluster", startup).await?;
    // A port may have been in use by an earlier process of its own node, so replacements are saved
    // only once the nodes have started.
    for replacement in &supervisor.plan().replacements {
        output.note(replacement);
    }
    supervisor.plan().save(data)?;
    output.result(&demo, text::started)?;
    output.flush()?;
    if args.open {
        open_console(&demo, output);
    }
    supervise(supervisor, pending, output).await
}

/// Applies the actions of other terminals, and reports them and each node that exits.
async fn supervise(
    supervisor: &mut Supervisor,
    mut pending: mpsc::Receiver<PendingAction>,
    output: &Output,
) -> ! {
    let statuses = supervisor.statuses();
    loop {
        tokio::select! {
            Failure { message, .. } = supervisor.next_exit() => {
                output.note(format!("{message}\n`ottla demo heal` starts it again"));
            }
            Some(PendingAction { action, nodes, done }) = pending.recv() => {
                let before = statuses.borrow().clone();
                let result = supervisor.apply(&nodes, action).await;
                if result.is_ok() {
                    output.note(text::changes(&before, &statuses.borrow(), &nodes));
                }
                // Sending fails if the command that requested the action was interrupted.
                done.send(result).ok();
            }
        }
    }
}

/// Opens the console in the default browser, or prints its URL if that fails.
fn open_console(demo: &DemoStatus, output: &Output) {
    let address = format!("{}/", demo.url(&demo.http));
    let opener = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = Command::new(opener);
    command.arg(&address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if let Err(error) = command.spawn() {
        output.note(format!("{opener}: {error}; open {address} in a browser"));
    }
}
