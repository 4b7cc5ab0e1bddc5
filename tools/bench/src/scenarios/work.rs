//! `ottla bench work`: counts the operations that one request causes on three nodes. Counts, unlike
//! timings, barely depend on other load on the machine, so a count that doubles indicates a change
//! in Ottla.
//!
//! Each case sends a fixed number of requests. The nodes' background activity (heartbeats, timers)
//! is measured beforehand while they are idle, and subtracted.

use crate::load::producer::ProducerStopCondition;
use crate::load::schedule::Schedule;
use crate::load::workers::Workers;
use crate::measure::counts::{FLUSHES, FRAMES, counters};
use crate::nodes::TemporaryCluster;
use crate::options::{Load, WritePath};
use crate::report::compare::Comparable;
use crate::verify::write_outcomes::WriteOutcomeTracker;
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::to_f64;
use cli::table::Table;
use client::Client;
use serde::Serialize;
use server_core::process;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the idle nodes are measured to determine their background activity.
const IDLE_WINDOW: Duration = Duration::from_secs(3);
/// The number of uncounted warm-up requests per producer in each case, which open connections and
/// create files.
const WARM_UP_REQUESTS: u64 = 20;
/// The number of 100-byte records in a batch of 64 KiB.
const BATCH_RECORDS: usize = 655;

/// The result of the work benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct WorkReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    /// The work per request for each case.
    cases: Vec<WorkScenario>,
}

/// One way of sending records, and the work that it causes.
#[derive(Debug, Clone, Serialize)]
struct WorkScenario {
    /// The name that matches the case with one in an earlier result.
    name: &'static str,
    /// The description of the case in text output.
    #[serde(skip)]
    label: &'static str,
    #[serde(skip)]
    load: Load,
    /// The number of requests of all producers combined.
    requests: u64,
    /// Whether requests go to a broker that does not lead the partition.
    #[serde(skip)]
    is_forwarded: bool,
    #[serde(flatten)]
    work: OperationCounts,
}

/// Operation counts summed over all nodes, either cumulative or per request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
struct OperationCounts {
    /// The number of log flushes.
    flushes: f64,
    /// Frames that nodes sent to each other.
    frames: f64,
    /// Bytes that were written to disks, in whole pages.
    disk_bytes: f64,
    /// The number of read and write system calls, excluding `recv` and `send`.
    reads: f64,
    writes: f64,
    /// The number of times that a thread blocked.
    waits: f64,
}

/// Sends the requests of each case to one partition, and counts the resulting work.
pub(crate) async fn run(
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<WorkReport, Failure> {
    let topic = target::unique_name();
    target::create(client, &topic, &Load::one_record()).await?;
    let leader = Target::open(client, topic).await?;
    let mut followers = leader.clone();
    followers.http.brokers.retain(|broker| *broker != leader.http.leader(0));
    let mut cases = cases();
    for case in &mut cases {
        output.note(format!("{}: {} requests", case.label, case.requests));
        let target = Arc::new(if case.is_forwarded { followers.clone() } else { leader.clone() });
        send(case, WARM_UP_REQUESTS, &target).await?;
        let idle = OperationCounts::sample(&leader, nodes).await?;
        let start = Instant::now();
        sleep(IDLE_WINDOW).await;
        let before = OperationCounts::sample(&leader, nodes).await?;
        let idle_elapsed = start.elapsed();
        let start = Instant::now();
        send(case, case.requests / u64::from(case.load.producers), &target).await?;
        let after = OperationCounts::sample(&leader, nodes).await?;
        let elapsed = start.elapsed();
        let idle_scale = elapsed.as_secs_f64() / idle_elapsed.as_secs_f64();
        let background = before.zip_with(idle, |before, idle| (before - idle) * idle_scale);
        let total = after.zip_with(before, |after, before| after - before);
        let requests = to_f64(case.requests);
        case.work = total
            .zip_with(background, |total, background| ((total - background) / requests).max(0.0));
    }
    let engine = nodes.engine().to_owned();
    Ok(WorkReport { bench: "work", version: env!("CARGO_PKG_VERSION"), engine, cases })
}

fn cases() -> Vec<WorkScenario> {
    let case = |name, label, requests, load| WorkScenario {
        name,
        label,
        load,
        requests,
        is_forwarded: false,
        work: OperationCounts::default(),
    };
    let sequential = Load::one_record();
    let batch = Load { records_per_request: BATCH_RECORDS, ..sequential.clone() };
    let concurrent = Load { producers: 64, ..sequential.clone() };
    let single = Load { path: WritePath::Single, ..sequential.clone() };
    vec![
        case("a record alone", "1 record, 1 producer", 400, sequential),
        WorkScenario {
            is_forwarded: true,
            ..case(
                "a record alone, by another broker",
                "1 record, 1 producer, via a non-leader",
                400,
                single,
            )
        },
        case("a batch of 64 KiB alone", "64 KiB batch, 1 producer", 200, batch),
        case("a record of 64 callers", "1 record, 64 producers", 6400, concurrent),
    ]
}

/// Sends `requests` requests from each producer.
async fn send(case: &WorkScenario, requests: u64, target: &Arc<Target>) -> Result<(), Failure> {
    let mut workers = Workers::new(target, &Arc::new(case.load.clone()), Schedule::untimed());
    let tracker: Arc<WriteOutcomeTracker> = Arc::default();
    workers.spawn_producers(
        0,
        ProducerStopCondition::Requests(requests),
        None,
        &tracker,
        &Arc::default(),
    );
    workers.join_all().await?;
    let (_, unknown) = tracker.totals();
    match unknown.request_count() {
        0 => Ok(()),
        count => {
            let reason = format!(
                "{}: cannot count the work, because {count} requests have an unknown outcome",
                case.label
            );
            Err(Failure::new(Exit::Unavailable, reason))
        }
    }
}

impl OperationCounts {
    async fn sample(target: &Target, nodes: &TemporaryCluster) -> Result<Self, Failure> {
        let values = counters(target, [FLUSHES, FRAMES]).await;
        let [flushes, frames] = values.ok_or_else(|| {
            Failure::new(Exit::Unavailable, "not every node reports its metrics".to_owned())
        })?;
        let pids = nodes.pids();
        let sum = |counter: fn(u32) -> u64| to_f64(pids.iter().map(|&pid| counter(pid)).sum());
        Ok(Self {
            flushes: to_f64(flushes),
            frames: to_f64(frames),
            disk_bytes: sum(process::written_bytes),
            reads: sum(process::reads),
            writes: sum(process::writes),
            waits: sum(process::waits),
        })
    }

    fn zip_with(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            flushes: combine(self.flushes, other.flushes),
            frames: combine(self.frames, other.frames),
            disk_bytes: combine(self.disk_bytes, other.disk_bytes),
            reads: combine(self.reads, other.reads),
            writes: combine(self.writes, other.writes),
            waits: combine(self.waits, other.waits),
        }
    }
}

impl Comparable for WorkReport {
    const SETTINGS: &'static [&'static str] = &["engine"];
    const FIGURES: &'static [&'static str] = &[
        "cases[name].flushes",
        "cases[name].frames",
        "cases[name].disk_bytes",
        "cases[name].reads",
        "cases[name].writes",
        "cases[name].waits",
    ];

    fn render(&self) -> String {
        let headers = ["REQUEST", "FLUSHES", "FRAMES", "DISK BYTES", "READS", "WRITES", "WAITS"];
        let mut table = Table::new(headers).right_align([1, 2, 3, 4, 5, 6]);
        for WorkScenario { label, work, .. } in &self.cases {
            table.row([
                (*label).to_owned(),
                format!("{:.2}", work.flushes),
                format!("{:.2}", work.frames),
                format!("{:.0}", work.disk_bytes),
                format!("{:.1}", work.reads),
                format!("{:.1}", work.writes),
                format!("{:.1}", work.waits),
            ]);
        }
        format!(
            "work: operations per request, summed over 3 temporary nodes, engine={}\n\n{}\n\n\
             Frames are messages between nodes. Reads and writes are system calls, excluding recv and send.\n\
             Waits are the times that a thread blocked.",
            self.engine,
            table.render(),
        )
    }
}
