//! `ottla bench decommission`: measures how fast a node's replicas move to another node, and the
//! effect on producers.
//!
//! ```text
//!   nodes 1, 2 and 3 hold the data, node 4 is empty ── decommission node 3 ──> node 4 receives its replicas
//! ```

use crate::load::producer::ProducerStopCondition;
use crate::load::recorder::{Interval, Latency, Recorder};
use crate::load::schedule::Schedule;
use crate::load::workers::Workers;
use crate::measure::baseline;
use crate::nodes::{TemporaryCluster, check_disk};
use crate::options::{DecommissionArgs, DecommissionedNodeState, Load};
use crate::report::compare::Comparable;
use crate::round_trip;
use crate::verify::readback;
use crate::verify::write_outcomes::{Comparison, WriteOutcomeTracker};
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, to_f64};
use client::Client;
use rustix::process::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval_at, sleep};

/// The number of nodes in the cluster.
pub(crate) const NODES: u16 = 4;
/// The node that is decommissioned, and the node that receives its replicas.
const LEAVING_NODE: u64 = 3;
const EMPTY_NODE: u64 = 4;
/// The number of records per request when preloading the data.
const RECORDS_PER_REQUEST: usize = 32;
const RECORD_BYTES: usize = 16 << 10;
const PRODUCERS: u32 = 8;
/// The partition count of the separate topic that receives the concurrent writes.
const LIVE_PARTITIONS: u32 = 8;
const LIVE_PRODUCERS: u32 = 32;
/// How long to let pending work finish before a measurement.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The interval between progress and disk space checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A schedule length that is effectively unlimited, because the producers are stopped much earlier.
const FAR_FUTURE: Duration = Duration::from_hours(24);

/// The result of the decommission benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct DecommissionReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    /// The round-trip time that was added between the nodes.
    round_trip_ms: Option<f64>,
    node: DecommissionedNodeState,
    /// The total size of the record values on the decommissioned node.
    bytes: u64,
    /// The time from the decommission request until the node is removed and the cluster is healthy.
    seconds: f64,
    megabytes_per_second: f64,
    /// The replica move throttle, and the throughput of one file with `fdatasync` on the disk that
    /// all nodes share.
    limit_megabytes_per_second: f64,
    file_megabytes_per_second: f64,
    /// The rate of the concurrent single-record writes.
    writes_per_second: u64,
    before_ms: Option<Latency>,
    meanwhile_ms: Option<Latency>,
    pub(crate) comparison: Comparison,
}

/// Preloads three nodes, decommissions one of them, and reads all records back.
pub(crate) async fn run(
    args: &DecommissionArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<DecommissionReport, Failure> {
    let directory = nodes.data().to_owned();
    let file_throughput =
        move || baseline::file_throughput(RECORDS_PER_REQUEST * RECORD_BYTES, &directory);
    let file_throughput =
        tokio::task::spawn_blocking(file_throughput).await.map_err(io::Error::other);
    let to_failure = |error: io::Error| Failure::new(Exit::Failed, format!("baseline: {error}"));
    let file_throughput =
        file_throughput.and_then(|file_throughput| file_throughput).map_err(to_failure)?;
    let settings = [("balance-every-ms", 0), ("move-bytes-per-second", args.limit)];
    let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_string())));
    client.set_cluster_config(&BTreeMap::from(settings)).await?;

    client.set_broker_state(EMPTY_NODE, "draining").await?;
    let tracker: Arc<WriteOutcomeTracker> = Arc::default();
    let preloaded = preload(args.size, args.partitions, &tracker, nodes, client, output).await?;
    client.set_broker_state(EMPTY_NODE, "active").await?;
    if args.node == DecommissionedNodeState::Dead {
        nodes.signal(LEAVING_NODE, Signal::KILL);
        sleep(SETTLE_TIME).await;
    }
    let client = &client.with_brokers(&nodes.addresses_except(LEAVING_NODE), client.timeout());
    let stats = measure(args, nodes, client, output).await?;

    output.note("reading all records back for verification");
    let (acknowledged, unknown) = tracker.totals();
    let target = Target::open(client, preloaded.topic).await?;
    let read_back = readback::read(&target, &unknown, output).await?;
    let seconds = stats.elapsed.as_secs_f64();
    Ok(DecommissionReport {
        bench: "decommission",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        round_trip_ms: nodes.round_trip_ms(),
        node: args.node,
        bytes: acknowledged.bytes,
        seconds,
        megabytes_per_second: to_f64(acknowledged.bytes) / 1e6 / seconds.max(1e-6),
        limit_megabytes_per_second: to_f64(args.limit) / 1e6,
        file_megabytes_per_second: file_throughput / 1e6,
        writes_per_second: args.rate,
        before_ms: stats.before.latency(),
        meanwhile_ms: stats.during.latency(),
        comparison: Comparison::new(acknowledged, &unknown, &read_back.consumed),
    })
}

/// Writes `bytes` of values to a new topic whose partitions are replicated on all three nodes.
async fn preload(
    bytes: u64,
    partitions: u32,
    tracker: &Arc<WriteOutcomeTracker>,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<Target, Failure> {
    output.note(format!("writing {} to each of three nodes", Size(bytes)));
    let load = Load {
        record_bytes: RECORD_BYTES,
        records_per_request: RECORDS_PER_REQUEST,
        partitions,
        producers: PRODUCERS,
        ..Load::one_record()
    };
    let topic = target::unique_name();
    target::create(client, &topic, &load).await?;
    let target = Arc::new(Target::open(client, topic).await?);
    let request_bytes = u64::try_from(load.request_bytes()).unwrap_or(u64::MAX);
    let requests = bytes.div_ceil(request_bytes * u64::from(PRODUCERS));
    let mut workers = Workers::new(&target, &Arc::new(load), Schedule::untimed());
    let recorder: Arc<Recorder> = Arc::default();
    workers.spawn_producers(0, ProducerStopCondition::Requests(requests), None, tracker, &recorder);
    let mut finished = pin!(workers.join_all());
    let mut ticker = interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    loop {
        tokio::select! {
            finished = &mut finished => {
                finished?;
                return Ok(Target::clone(&target));
            }
            _ = ticker.tick() => check_disk(nodes)?,
        }
    }
}

/// The duration of the decommission, and the write statistics before and during it.
struct DecommissionStats {
    elapsed: Duration,
    before: Interval,
    during: Interval,
}

/// Measures single-record writes, first on an otherwise idle cluster and then during the
/// decommission.
async fn measure(
    args: &DecommissionArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<DecommissionStats, Failure> {
    let load = Load {
        partitions: LIVE_PARTITIONS,
        producers: LIVE_PRODUCERS,
        records_per_second: Some(args.rate),
        ..Load::one_record()
    };
    let topic = target::unique_name();
    target::create(client, &topic, &load).await?;
    let target = Arc::new(Target::open(client, topic).await?);
    let start = Instant::now();
    let schedule = Schedule { start, warm_up_end: start, end: start + FAR_FUTURE };
    let mut workers = Workers::new(&target, &Arc::new(load), schedule);
    let recorder: Arc<Recorder> = Arc::default();
    workers.spawn_producers(0, ProducerStopCondition::Time, None, &Arc::default(), &recorder);
    let decommission = async {
        sleep(SETTLE_TIME).await;
        drop(recorder.take());
        output.note(format!("writing {} records per second for {:?}", args.rate, args.duration));
        sleep(args.duration).await;
        let before = recorder.take();
        output.note(format!("decommissioning node {LEAVING_NODE}"));
        let start = Instant::now();
        let mut during = Interval::default();
        client.decommission(LEAVING_NODE, None).await?;
        let mut ticker = interval_at(start + POLL_INTERVAL, POLL_INTERVAL);
        loop {
            ticker.tick().await;
            let sample = recorder.take();
            let latency_text =
                sample.latency().map_or_else(String::new, |latency| latency.summary());
            during.add(&sample);
            let brokers = client.cluster().await?.brokers;
            let remaining =
                brokers.iter().find(|view| view.id == LEAVING_NODE).map_or(0, |view| view.replicas);
            let seconds = start.elapsed().as_secs();
            output
                .note(format!("{seconds:>6} s {remaining:>3} replicas remaining  {latency_text}"));
            if brokers.iter().all(|view| view.id != LEAVING_NODE)
                && client.health_report().await?.healthy
            {
                return Ok(DecommissionStats { elapsed: start.elapsed(), before, during });
            }
            check_disk(nodes)?;
        }
    };
    tokio::select! {
        result = decommission => result,
        failure = workers.failure() => Err(failure),
    }
}

impl Comparable for DecommissionReport {
    const SETTINGS: &'static [&'static str] = &[
        "engine",
        "round_trip_ms",
        "node",
        "bytes",
        "limit_megabytes_per_second",
        "writes_per_second",
    ];
    const FIGURES: &'static [&'static str] = &[
        "seconds",
        "megabytes_per_second",
        "file_megabytes_per_second",
        "before_ms.p50",
        "before_ms.p99",
        "meanwhile_ms.p50",
        "meanwhile_ms.p99",
    ];

    fn render(&self) -> String {
        let latency = |of: Option<Latency>| of.map_or_else(String::new, |of| of.summary());
        format!(
            "decommission: node {LEAVING_NODE} of {NODES} temporary nodes on one disk, engine={}{}\n\n\
             {} moved in {:.0} s: {:.1} MB/s; the rate limit is {:.1} MB/s, and a file on this disk reaches {:.1} MB/s\n\
             {} writes per second, before the move: {}\n\
             {} writes per second, during the move: {}\n{}",
            self.engine,
            round_trip::describe(self.round_trip_ms),
            Size(self.bytes),
            self.seconds,
            self.megabytes_per_second,
            self.limit_megabytes_per_second,
            self.file_megabytes_per_second,
            self.writes_per_second,
            latency(self.before_ms),
            self.writes_per_second,
            latency(self.meanwhile_ms),
            self.comparison.summary(),
        )
    }
}
