//! `ottla bench decommission`: how fast the replicas of a node go to another one, and how that affects producers.
//!
//! ```text
//!   nodes 1, 2 and 3 have the data, node 4 has nothing ── node 3 leaves ──> node 4 gets all that it had
//! ```

use super::baseline;
use super::compare::Comparable;
use super::ledger::{Comparison, Ledger};
use super::nodes::{Nodes, check_disk};
use super::options::{DecommissionArgs, Leaver, Load};
use super::producer::Goal;
use super::readback;
use super::recorder::{Interval, Latency, Recorder};
use super::schedule::Schedule;
use super::target::{self, Target};
use super::workers::Workers;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::size::{Size, rounded};
use client::Client;
use rustix::process::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval_at, sleep};

/// How many nodes there are.
pub(super) const NODES: u16 = 4;
/// The node that leaves, and the one that gets what it had.
const LEAVES: u64 = 3;
const EMPTY: u64 = 4;
/// The data is written in requests of so many records.
const RECORDS: usize = 32;
const RECORD_BYTES: usize = 16 << 10;
const PRODUCERS: u32 = 8;
/// What others write meanwhile goes to so many partitions of a topic of its own.
const LIVE_PARTITIONS: u32 = 8;
const LIVE_PRODUCERS: u32 = 32;
/// Before a measurement: what was left to do is done.
const SETTLE: Duration = Duration::from_secs(5);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The writers are stopped long before.
const FAR: Duration = Duration::from_hours(24);

/// The whole result.
#[derive(Debug, Clone, Serialize)]
pub(super) struct DecommissionReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    node: Leaver,
    /// Bytes of values that the node had.
    bytes: u64,
    /// From the order until the node is gone and the cluster is healthy.
    seconds: f64,
    megabytes_per_second: f64,
    /// What new replicas may get, and what one file on this disk takes with `fdatasync`, which all nodes share.
    limit_megabytes_per_second: f64,
    file_megabytes_per_second: f64,
    /// Of writes of one record each, so many a second.
    writes_per_second: u64,
    before_ms: Option<Latency>,
    meanwhile_ms: Option<Latency>,
    pub(super) comparison: Comparison,
}

/// Fills three nodes, has one of them leave, and reads everything back.
pub(super) async fn run(
    args: &DecommissionArgs,
    nodes: &Nodes,
    client: &Client,
    output: &Output,
) -> Result<DecommissionReport, Failure> {
    let directory = nodes.data().to_owned();
    let file = move || baseline::file(RECORDS * RECORD_BYTES, &directory);
    let file = tokio::task::spawn_blocking(file).await.map_err(io::Error::other);
    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("baseline: {error}"));
    let file = file.and_then(|file| file).map_err(failed)?;
    let settings = [("balance-every-ms", 0), ("move-bytes-per-second", args.limit)];
    let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_string())));
    client.set_cluster_config(&BTreeMap::from(settings)).await?;

    client.set_broker_state(EMPTY, "draining").await?;
    let ledger: Arc<Ledger> = Arc::default();
    let filled = fill((args.size, args.partitions), &ledger, (nodes, client), output).await?;
    client.set_broker_state(EMPTY, "active").await?;
    if args.node == Leaver::Dead {
        nodes.signal(LEAVES, Signal::KILL);
        sleep(SETTLE).await;
    }
    let client = &client.to(&nodes.addresses_but(LEAVES), client.timeout());
    let measured = measure(args, nodes, client, output).await?;

    output.note("reading everything back");
    let (acknowledged, unknown) = ledger.close();
    let moved = Target::open(client, filled.topic).await?;
    let back = readback::read(&moved, &unknown, output).await?;
    let seconds = measured.took.as_secs_f64();
    Ok(DecommissionReport {
        bench: "decommission",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        node: args.node,
        bytes: acknowledged.bytes,
        seconds,
        megabytes_per_second: rounded(acknowledged.bytes) / 1e6 / seconds.max(1e-6),
        limit_megabytes_per_second: rounded(args.limit) / 1e6,
        file_megabytes_per_second: file / 1e6,
        writes_per_second: args.rate,
        before_ms: measured.before.latency(),
        meanwhile_ms: measured.meanwhile.latency(),
        comparison: Comparison::new(acknowledged, &unknown, &back.consumed),
    })
}

/// Writes so many bytes of values to a topic with a replica of each partition on each of three nodes.
async fn fill(
    (bytes, partitions): (u64, u32),
    ledger: &Arc<Ledger>,
    (nodes, client): (&Nodes, &Client),
    output: &Output,
) -> Result<Target, Failure> {
    output.note(format!("writing {} to each of three nodes", Size(bytes)));
    let load = Load {
        record_bytes: RECORD_BYTES,
        records_per_request: RECORDS,
        partitions,
        producers: PRODUCERS,
        ..Load::one_record()
    };
    let topic = target::name();
    target::make(client, &topic, &load).await?;
    let target = Arc::new(Target::open(client, topic).await?);
    let request = u64::try_from(load.request_bytes()).unwrap_or(u64::MAX);
    let requests = bytes.div_ceil(request * u64::from(PRODUCERS));
    let mut workers = Workers::new(&target, &Arc::new(load), Schedule::now());
    let recorder: Arc<Recorder> = Arc::default();
    workers.produce((0, Goal::Requests(requests), None), ledger, &recorder);
    let mut ended = pin!(workers.ended());
    let mut looks = interval_at(Instant::now() + LOOK_EVERY, LOOK_EVERY);
    loop {
        tokio::select! {
            ended = &mut ended => {
                ended?;
                return Ok(Target::clone(&target));
            }
            _ = looks.tick() => check_disk(nodes)?,
        }
    }
}

/// What was measured while the node left.
struct Measured {
    took: Duration,
    before: Interval,
    meanwhile: Interval,
}

/// Has others write single records, at first beside nothing, then while the node leaves.
async fn measure(
    args: &DecommissionArgs,
    nodes: &Nodes,
    client: &Client,
    output: &Output,
) -> Result<Measured, Failure> {
    let load = Load {
        partitions: LIVE_PARTITIONS,
        producers: LIVE_PRODUCERS,
        records_per_second: Some(args.rate),
        ..Load::one_record()
    };
    let topic = target::name();
    target::make(client, &topic, &load).await?;
    let target = Arc::new(Target::open(client, topic).await?);
    let began = Instant::now();
    let schedule = Schedule { began, from: began, until: began + FAR };
    let mut workers = Workers::new(&target, &Arc::new(load), schedule);
    let recorder: Arc<Recorder> = Arc::default();
    workers.produce((0, Goal::Time, None), &Arc::default(), &recorder);
    let leaving = async {
        sleep(SETTLE).await;
        drop(recorder.take());
        output.note(format!("writing {} records a second for {:?}", args.rate, args.duration));
        sleep(args.duration).await;
        let before = recorder.take();
        output.note(format!("node {LEAVES} leaves"));
        let (began, mut meanwhile) = (Instant::now(), Interval::default());
        client.decommission(LEAVES, None).await?;
        let mut looks = interval_at(began + LOOK_EVERY, LOOK_EVERY);
        loop {
            looks.tick().await;
            let second = recorder.take();
            let shown = second.latency().map_or_else(String::new, |latency| latency.shown());
            meanwhile.add(&second);
            let brokers = client.cluster().await?.brokers;
            let has = brokers.iter().find(|view| view.id == LEAVES).map_or(0, |view| view.replicas);
            let seconds = began.elapsed().as_secs();
            output.note(format!("{seconds:>6} s {has:>3} replicas are left  {shown}"));
            if brokers.iter().all(|view| view.id != LEAVES) && client.health().await?.healthy {
                return Ok(Measured { took: began.elapsed(), before, meanwhile });
            }
            check_disk(nodes)?;
        }
    };
    tokio::select! {
        measured = leaving => measured,
        failure = workers.failure() => Err(failure),
    }
}

impl Comparable for DecommissionReport {
    const SETTINGS: &'static [&'static str] =
        &["engine", "node", "bytes", "limit_megabytes_per_second", "writes_per_second"];
    const FIGURES: &'static [&'static str] = &[
        "seconds",
        "megabytes_per_second",
        "file_megabytes_per_second",
        "before_ms.p50",
        "before_ms.p99",
        "meanwhile_ms.p50",
        "meanwhile_ms.p99",
    ];

    fn shown(&self) -> String {
        let latency = |of: Option<Latency>| of.map_or_else(String::new, |of| of.shown());
        format!(
            "decommission: node {LEAVES} of {NODES} of its own on one disk leaves, engine={}\n\n\
             {} moved in {:.0} s: {:.1} MB/s; the limit is {:.1} MB/s, a file on this disk takes {:.1} MB/s\n\
             {} writes a second, before: {}\n\
             {} writes a second, meanwhile: {}\n{}",
            self.engine,
            Size(self.bytes),
            self.seconds,
            self.megabytes_per_second,
            self.limit_megabytes_per_second,
            self.file_megabytes_per_second,
            self.writes_per_second,
            latency(self.before_ms),
            self.writes_per_second,
            latency(self.meanwhile_ms),
            self.comparison.shown(),
        )
    }
}
