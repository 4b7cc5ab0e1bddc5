//! A run: a cluster, clients, a schedule of harm, the finale; and the history of it all.
//!
//! ```text
//!   environment ─▶ cluster ─▶ topic ─┬─ workload ────────────┐
//!                                    ├─ schedule of strikes ─┼─▶ finale ─▶ history on disk
//!                                    └─ observer ────────────┘
//! ```
//!
//! A run goes on until it has seen what it needs to be judged: every kind of harm did something, and the clients
//! have done enough of everything. Its time is a minimum, and no verdict depends on a clock.
//!
//! A strike that cannot be done is told as skipped, with its reason. A harness that fails, and a cluster that
//! does not come back, end the run at once.

mod dump;
mod final_reader;
mod finale;
mod goals;
mod observer;
mod profile;
mod progress;
mod scenario;
pub mod schedule;
mod strikes;

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::interval;

pub use dump::Copy;
pub use final_reader::FinalReader;
pub use profile::Profile;
pub use scenario::{SCENARIOS, Scenario};
pub use schedule::Schedule;

pub(crate) use progress::say;
pub(crate) use strikes::strike;

use crate::client::{Client, Failure};
use crate::cluster::{Cluster, Product};
use crate::environment::{Environment, Host, Janitor, Kind, Plan};
use crate::fault::{self, Budget, FaultContext, Trouble};
use crate::history::{Header, Key};
use crate::index::Act;
use crate::patience::Patience;
use crate::recorder::{Recorder, Tally};
use crate::workload::{Load, Rules, Workload};
use finale::{BROKEN_PATIENCE, Finale, HEAL_PATIENCE};
use progress::{PULSE, pulse};
use strikes::Strikes;

/// The topic that everything is about.
const TOPIC: &str = "jepsen";
/// How long the cluster may take to be founded.
const FOUND_PATIENCE: Duration = Duration::from_mins(1);
/// The broker's deadline of each request: what an election takes, twice. Who waits longer sees nothing of what
/// comes meanwhile.
const REQUEST_PATIENCE: Duration = Duration::from_secs(1);
/// A node's volume; sparse, so it takes what is written.
const VOLUME_BYTES: u64 = 1 << 30;
/// Small segments, so that rolls and recycled files are met.
const USUAL: &[&str] = &["--segment-bytes", "1048576"];
/// The smallest, and looked at often: only what is sealed is compacted.
const COMPACTED: &[&str] = &["--segment-bytes", "65536", "--retention-check-ms", "500"];

/// What a run is to be.
#[derive(Clone, Debug)]
pub struct Settings {
    /// All choices follow from it.
    pub seed: u64,
    /// How long the load lasts at least: a run goes on until it has seen what it needs to be judged.
    pub time: Duration,
    /// What the clients do.
    pub workload: Workload,
    /// How many nodes.
    pub nodes: u8,
    /// Where the cluster lives.
    pub environment: Kind,
    /// The storage engine.
    pub engine: String,
    /// The server's binary.
    pub binary: PathBuf,
    /// More flags for every node.
    pub flags: Vec<String>,
    /// More variables of every node's environment.
    pub variables: Vec<(String, String)>,
    /// This crate's own, for the janitor.
    pub janitor: PathBuf,
    /// Where history, schedule and logs go.
    pub dir: PathBuf,
    /// Whether the cluster is closed to strangers.
    pub is_closed: bool,
    /// How many partitions.
    pub partitions: u32,
    /// How many clients.
    pub clients: u32,
    /// How many operations a second they begin.
    pub rate: u32,
    /// The faults, and when they come.
    pub schedule: Schedule,
    /// What must have had an effect, or the run proves nothing.
    pub required: Vec<fault::Kind>,
}

/// What a run left.
#[derive(Debug)]
pub struct Ended {
    /// The file that has the history.
    pub history: PathBuf,
    /// How the sends ended.
    pub tally: Tally,
    /// Why the cluster is not as it should be, though everything was healed.
    pub lasting: Vec<String>,
}

/// Does a run. Returns once everything is cleared away.
pub fn run(settings: &Settings) -> io::Result<Ended> {
    in_environment(settings, async |environment| play(settings, environment).await)
}

/// Builds the environment of `settings`, runs `work` in it, and cleans it up.
pub(crate) fn in_environment<T>(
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
        volume_bytes: VOLUME_BYTES,
        seed: settings.seed,
    };
    let ended = Environment::build(&plan, Arc::clone(&janitor)).and_then(|environment| {
        let runtime = environment.runtime()?;
        let ended = runtime.block_on(Box::pin(work(environment)));
        runtime.shutdown_timeout(Duration::from_secs(5));
        ended
    });
    // Whatever happened, it is cleared away; and if that fails, so has the run.
    janitor.finish()?;
    ended
}

async fn play(settings: &Settings, mut environment: Environment) -> io::Result<Ended> {
    let _listeners = environment.open_listeners()?;
    let source = environment.source(Host::Clients);
    let cluster = Arc::new(Cluster::prepare(&mut environment, product(settings))?);
    cluster.found(FOUND_PATIENCE).await?;

    let history = settings.dir.join("history.ndjson");
    let recorder = Arc::new(Recorder::begin(&history, &header(settings, &environment, &cluster))?);
    let addresses = cluster.nodes.iter().map(|node| (node.site.id, node.site.http)).collect();
    let security = cluster.security.clone();
    let client = Client::secured(addresses, TOPIC, source, REQUEST_PATIENCE, security)?
        .with_keys(settings.workload.record_keys());
    let kafka = cluster.nodes.iter().map(|node| (node.site.id, node.site.kafka)).collect();
    if settings.workload == Workload::Compacted {
        compact(&client).await?;
    }
    let keys: Vec<Key> = cluster.keys().collect();
    let rules = Rules {
        workload: settings.workload,
        clients: settings.clients,
        rate: settings.rate,
        seed: settings.seed,
    };
    let kafka = client.clone().with_kafka(kafka);
    let load = Load::start(rules, (&client, &kafka), source, &keys, &recorder)?;
    let mut watching = JoinSet::new();
    watching.spawn(observer::observe(Arc::clone(&cluster), Arc::clone(&recorder)));
    watching.spawn(pulses(Arc::clone(&recorder)));

    let arena = Arc::new(FaultContext {
        cluster: Arc::clone(&cluster),
        recorder: Arc::clone(&recorder),
        budget: Budget::of(cluster.minority()),
        dir: settings.dir.clone(),
    });
    let harm = Box::pin(async {
        let lasting = Strikes::new(settings, arena).carry_out().await?;
        if lasting.is_empty() {
            goals::until_reached(settings.workload, &recorder, &client, &keys).await;
        }
        io::Result::Ok(lasting)
    });
    let interrupted = async { tokio::signal::ctrl_c().await };
    let mut lasting = tokio::select! {
        lasting = harm => lasting?,
        _ = interrupted => return Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted")),
    };
    let values = load.stop().await;
    let client = (client.fresh(source)?, source);
    let recording = Arc::clone(&recorder);
    let finale = Finale {
        cluster: Arc::clone(&cluster),
        reader: FinalReader::new(
            settings.seed,
            client,
            (keys, settings.workload.groups()),
            values,
            recording,
        ),
        patience: if lasting.is_empty() { HEAL_PATIENCE } else { BROKEN_PATIENCE },
    };
    match finale.play().await {
        Ok(()) => {}
        Err(Trouble::Harness(error)) => return Err(error),
        Err(other) => lasting.push(other.to_string()),
    }
    drop(watching);
    recorder.finish()?;
    Ok(Ended { history, tally: recorder.tally(Act::Send), lasting })
}

pub(crate) fn product(settings: &Settings) -> Product {
    Product {
        binary: settings.binary.clone(),
        engine: settings.engine.clone(),
        flags: if settings.flags.is_empty() {
            let flags = if settings.workload == Workload::Compacted { COMPACTED } else { USUAL };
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

/// Makes a topic one that keeps the last record of each key; before anything is in it.
async fn compact(client: &Client) -> io::Result<()> {
    let mut nodes = client.nodes().into_iter().cycle();
    let mut patience = Patience::of(FOUND_PATIENCE);
    let set = patience.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        let set = client.set(node, "cleanup.policy", "compact").await;
        set.map_err(Failure::into_words)
    });
    set.await.map_err(|why| io::Error::other(format!("the topic cannot be compacted: {why}")))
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

async fn pulses(recorder: Arc<Recorder>) {
    let mut beat = interval(PULSE);
    loop {
        beat.tick().await;
        pulse(&recorder);
    }
}
