//! Executes a run: starts a cluster and its clients, injects the scheduled faults, and records the
//! history.
//!
//! ```text
//!   environment ─▶ cluster ─▶ topic ─┬─ workload ────────────┐
//!                                    ├─ schedule of faults ──┼─▶ final phase ─▶ history on disk
//!                                    └─ observer ────────────┘
//! ```
//!
//! A run continues until it has enough coverage for a verdict: every kind of fault has had an
//! effect, and the clients have completed enough operations of each kind. Its duration is only a
//! minimum, so no verdict depends on timing.
//!
//! A fault that cannot be injected is recorded as skipped, with the reason. The run ends early if
//! the harness fails or the cluster does not recover.

mod dump;
mod executor;
mod final_phase;
mod final_reader;
mod goals;
mod observer;
mod profile;
mod progress;
mod real_readers;
mod scenario;
pub mod schedule;
mod tiering;
mod unattended;

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::interval;

pub use dump::DumpedReplica;
pub use final_reader::FinalReader;
pub use profile::Profile;
pub use scenario::{SCENARIOS, Scenario};
pub use schedule::Schedule;
pub use unattended::{UNATTENDED, run_unattended};

pub(crate) use executor::inject;
pub(crate) use progress::print_progress;
pub(crate) use unattended::{LOW_DISK, NARROW_SPREAD};

use crate::client::{Client, Failure};
use crate::cluster::{Cluster, ServerUnderTest, TIER_LOCATION};
use crate::environment::{Environment, Host, Janitor, Kind, Plan};
use crate::fault::{self, Budget, FaultContext, InjectionError};
use crate::history::{Header, Key};
use crate::index::OpKind;
use crate::recorder::{Recorder, Tally};
use crate::timeouts::ScaledDeadline;
use crate::workload::{
    Load, LoadConfig, Workload, create_key_topic, create_queue, create_transaction_topics,
    enable_tiering,
};
use executor::FaultExecutor;
use final_phase::{DEGRADED_HEAL_TIMEOUT, FinalPhase, HEAL_TIMEOUT};
use progress::{STATUS_INTERVAL, print_status};
use unattended::Filler;

/// The topic that the workload uses.
const TOPIC: &str = "jepsen";
/// The timeout for bootstrapping the cluster.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_mins(1);
/// The broker-side timeout of each request, which is twice the duration of an election. A client
/// that waited longer would observe nothing in the meantime.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of a node's volume. The image is sparse, so it only uses the space that is written.
const VOLUME_BYTES: u64 = 1 << 30;
/// The default server flags: small segments, to exercise segment rolls and file recycling, and
/// comparisons of the replicas during the faults.
const DEFAULT_FLAGS: &[&str] = &["--segment-bytes", "1048576", "--retention-check-ms", "2000"];
/// The server flags for compaction, checkpoints and tiering, which need sealed segments: minimal
/// segments and frequent checks.
const COMPACTION_FLAGS: &[&str] = &["--segment-bytes", "65536", "--retention-check-ms", "500"];

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed for all random choices.
    pub seed: u64,
    /// The minimum load duration. A run continues until it has enough coverage for a verdict.
    pub time: Duration,
    /// The client workload.
    pub workload: Workload,
    /// The number of nodes.
    pub nodes: u8,
    /// The environment that the cluster runs in.
    pub environment: Kind,
    /// The storage engine.
    pub engine: String,
    /// The server's binary.
    pub binary: PathBuf,
    /// Command-line flags for every node. If not empty, they replace the workload's default flags.
    pub flags: Vec<String>,
    /// Additional environment variables for every node.
    pub variables: Vec<(String, String)>,
    /// This crate's binary, which runs the janitor.
    pub janitor: PathBuf,
    /// The directory for the history, the schedule and the logs.
    pub dir: PathBuf,
    /// Whether the cluster is secured with TLS and authentication.
    pub is_closed: bool,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of clients.
    pub clients: u32,
    /// The maximum number of operations that the clients start per second.
    pub rate: u32,
    /// The faults to inject, and their times.
    pub schedule: Schedule,
    /// The faults that must have an effect for the run to be conclusive.
    pub required: Vec<fault::Kind>,
}

/// The result of a run.
#[derive(Debug)]
pub struct RunOutcome {
    /// The path of the history file.
    pub history: PathBuf,
    /// The outcomes of the send operations.
    pub tally: Tally,
    /// The ways in which the cluster failed to recover after its faults were healed.
    pub lasting: Vec<String>,
}

/// The source of a run's faults.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Script {
    Schedule,
    Unattended,
}

/// Executes a run, and returns after all its resources are released.
pub fn run(settings: &Settings) -> io::Result<RunOutcome> {
    in_environment(settings, async |environment| {
        run_in(settings, environment, Script::Schedule).await
    })
}

/// Builds the environment of `settings`, runs `work` in it, and cleans it up.
pub(crate) fn in_environment<T>(
    settings: &Settings,
    work: impl AsyncFnOnce(Environment) -> io::Result<T>,
) -> io::Result<T> {
    in_environment_of(VOLUME_BYTES, settings, work)
}

fn in_environment_of<T>(
    volume_bytes: u64,
    settings: &Settings,
    work: impl AsyncFnOnce(Environment) -> io::Result<T>,
) -> io::Result<T> {
    fs::create_dir_all(&settings.dir)?;
    settings.schedule.write(&settings.dir.join("schedule.json"))?;
    let janitor = Arc::new(Janitor::start(&settings.janitor)?);
    let plan = Plan {
        kind: settings.environment,
        nodes: settings.nodes,
        dir: settings.dir.join("nodes"),
        logs: settings.dir.clone(),
        volume_bytes,
        seed: settings.seed,
    };
    let result = Environment::build(&plan, Arc::clone(&janitor)).and_then(|environment| {
        let runtime = environment.runtime()?;
        let result = runtime.block_on(Box::pin(work(environment)));
        runtime.shutdown_timeout(Duration::from_secs(5));
        result
    });
    // Clean up regardless of the outcome. A failed cleanup fails the run.
    janitor.finish()?;
    result
}

async fn run_in(
    settings: &Settings,
    mut environment: Environment,
    script: Script,
) -> io::Result<RunOutcome> {
    let _proxies = environment.start_proxies()?;
    let source = environment.source(Host::Clients);
    let mut cluster = Cluster::prepare(&mut environment, server_under_test(settings))?;
    cluster.has_zones = script == Script::Unattended;
    let cluster = Arc::new(cluster);
    cluster.bootstrap(BOOTSTRAP_TIMEOUT).await?;
    let filler = match script {
        Script::Schedule => None,
        Script::Unattended => Some(Filler::fill(&cluster, source).await?),
    };

    let history = settings.dir.join("history.ndjson");
    let recorder = Arc::new(Recorder::begin(&history, &header(settings, &environment, &cluster))?);
    let addresses = cluster.nodes.iter().map(|node| (node.site.id, node.site.http)).collect();
    let security = cluster.security.clone();
    let client = Client::secured(addresses, TOPIC, source, REQUEST_TIMEOUT, security)?
        .with_keys(settings.workload.record_keys());
    let kafka = cluster.nodes.iter().map(|node| (node.site.id, node.site.kafka)).collect();
    prepare_topics(settings.workload, &client, source).await?;
    if cluster.bucket.is_some() {
        enable_tiering(&client, settings.workload).await.map_err(io::Error::other)?;
    }
    let keys: Vec<Key> = cluster.keys().collect();
    let config = LoadConfig {
        workload: settings.workload,
        clients: settings.clients,
        rate: settings.rate,
        seed: settings.seed,
    };
    let kafka = client.clone().with_kafka(kafka);
    let load = Load::start(config, (&client, &kafka), source, &keys, &recorder)?;
    let mut monitors = JoinSet::new();
    monitors.spawn(observer::observe(Arc::clone(&cluster), Arc::clone(&recorder)));
    monitors.spawn(print_status_periodically(Arc::clone(&recorder)));

    let context = Arc::new(FaultContext {
        cluster: Arc::clone(&cluster),
        recorder: Arc::clone(&recorder),
        budget: Budget::new(cluster.minority()),
        dir: settings.dir.clone(),
    });
    let faults = Box::pin(async {
        let failures = match filler {
            Some(filler) => unattended::inject(&cluster, &recorder, filler, settings.seed).await?,
            None => FaultExecutor::new(settings, context).run().await?,
        };
        if failures.is_empty() {
            goals::wait_reached(settings.workload, &recorder, &client, &keys).await;
        }
        io::Result::Ok(failures)
    });
    let interrupted = async { tokio::signal::ctrl_c().await };
    let mut failures = tokio::select! {
        failures = faults => failures?,
        _ = interrupted => return Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted")),
    };
    let values = load.stop().await;
    let client = (client.with_new_connections(source)?, source);
    let final_recorder = Arc::clone(&recorder);
    let final_phase = FinalPhase {
        cluster: Arc::clone(&cluster),
        reader: FinalReader::new(
            settings.seed,
            client,
            (keys, settings.workload.groups()),
            values,
            final_recorder,
        ),
        kafka,
        source,
        seed: settings.seed,
        workload: settings.workload,
        timeout: if failures.is_empty() { HEAL_TIMEOUT } else { DEGRADED_HEAL_TIMEOUT },
    };
    match final_phase.run().await {
        Ok(()) => {}
        Err(InjectionError::Harness(error)) => return Err(error),
        Err(other) => failures.push(other.to_string()),
    }
    drop(monitors);
    failures.extend(cluster.logs.failed_checks()?);
    recorder.finish()?;
    Ok(RunOutcome { history, tally: recorder.tally(OpKind::Send), lasting: failures })
}

pub(crate) fn server_under_test(settings: &Settings) -> ServerUnderTest {
    let is_tiered = settings.variables.iter().any(|(name, _)| name == TIER_LOCATION);
    ServerUnderTest {
        binary: settings.binary.clone(),
        engine: settings.engine.clone(),
        flags: if settings.flags.is_empty() {
            let flags = if matches!(
                settings.workload,
                Workload::Compacted
                    | Workload::Transactions
                    | Workload::Queues
                    | Workload::Schemas
                    | Workload::Keys
            ) || is_tiered
            {
                COMPACTION_FLAGS
            } else {
                DEFAULT_FLAGS
            };
            flags.iter().map(|flag| (*flag).to_owned()).collect()
        } else {
            settings.flags.clone()
        },
        variables: settings.variables.clone(),
        topic: TOPIC.to_owned(),
        partitions: settings.partitions,
        is_closed: settings.is_closed,
    }
}

/// Creates and configures the topics that the workload needs.
async fn prepare_topics(
    workload: Workload,
    client: &Client,
    source: Option<IpAddr>,
) -> io::Result<()> {
    match workload {
        Workload::Compacted => enable_compaction(client).await,
        Workload::Transactions => create_transaction_topics(client).await.map_err(io::Error::other),
        Workload::Queues => create_queue(client).await.map_err(io::Error::other),
        Workload::Keys => Box::pin(create_key_topic(client, source)).await,
        Workload::Log
        | Workload::Idempotent
        | Workload::Group
        | Workload::Topics
        | Workload::Schemas => Ok(()),
    }
}

/// Enables compaction on the topic, before any record is written.
async fn enable_compaction(client: &Client) -> io::Result<()> {
    let mut nodes = client.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(BOOTSTRAP_TIMEOUT);
    let result = deadline.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        let result = client.set(node, "cleanup.policy", "compact").await;
        result.map_err(Failure::into_message)
    });
    result.await.map_err(|reason| io::Error::other(format!("cannot enable compaction: {reason}")))
}

pub(crate) fn header(settings: &Settings, environment: &Environment, cluster: &Cluster) -> Header {
    let environment = environment.describe();
    let mut header = Header { seed: settings.seed, environment, ..Header::default() };
    settings.workload.describe(&mut header);
    cluster.describe(&mut header);
    header.required_faults = settings.required.iter().map(|kind| kind.name().to_owned()).collect();
    header.final_replicas = u32::from(settings.nodes);
    header
}

async fn print_status_periodically(recorder: Arc<Recorder>) {
    let mut ticker = interval(STATUS_INTERVAL);
    loop {
        ticker.tick().await;
        print_status(&recorder);
    }
}
