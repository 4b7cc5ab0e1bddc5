//! `ottla bench work`: counts the operations that one request causes on three nodes. Counts, unlike timings, barely
//! depend on other load on the machine, so a count that doubles indicates a change in Ottla.
//!
//! Each case sends a fixed number of requests. The nodes' background activity (heartbeats, timers) is measured
//! beforehand while they are idle, and subtracted.

use crate::bench::load::producer::ProducerStopCondition;
use crate::bench::load::schedule::Schedule;
use crate::bench::load::workers::Workers;
use crate::bench::measure::counts::{FLUSHES, FRAMES, counters};
use crate::bench::nodes::TemporaryCluster;
use crate::bench::options::{Load, WritePath};
use crate::bench::report::compare::Comparable;
use crate::bench::verify::write_outcomes::WriteOutcomeTracker;
use crate::bench::wire::target::{self, Target};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::rounded;
use crate::cli::table::Table;
use client::Client;
use serde::Serialize;
use server::process;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the idle nodes are measured to determine their background activity.
const IDLE: Duration = Duration::from_secs(3);
/// The number of uncounted warm-up requests per producer in each case, which open connections and create files.
const REQUESTS_BEFORE: u64 = 20;
/// The number of 100-byte records in a batch of 64 KiB.
const BATCH_RECORDS: usize = 655;

/// The result of the work benchmark.
#[derive(Debug, Clone, Serialize)]
pub(in crate::bench) struct WorkReport {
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
pub(in crate::bench) async fn run(
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<WorkReport, Failure> {
    let topic = target::name();
    target::make(client, &topic, &Load::one_record()).await?;
    let leader = Target::open(client, topic).await?;
    let mut other = leader.clone();
    other.http.brokers.retain(|broker| *broker != leader.http.leader(0));
    let mut cases = cases();
    for case in &mut cases {
        output.note(format!("{}: {} requests", case.label, case.requests));
        let target = Arc::new(if case.is_forwarded { other.clone() } else { leader.clone() });
        send(case, REQUESTS_BEFORE, &target).await?;
        let (idle, began) = (OperationCounts::so_far(&leader, nodes).await?, Instant::now());
        sleep(IDLE).await;
        let (before, watched) = (OperationCounts::so_far(&leader, nodes).await?, began.elapsed());
        let began = Instant::now();
        send(case, case.requests / u64::from(case.load.producers), &target).await?;
        let (after, took) = (OperationCounts::so_far(&leader, nodes).await?, began.elapsed());
        let meanwhile = took.as_secs_f64() / watched.as_secs_f64();
        let by_itself = before.with(idle, |before, idle| (before - idle) * meanwhile);
        let all = after.with(before, |after, before| after - before);
        let requests = rounded(case.requests);
        case.work = all.with(by_itself, |all, by_itself| ((all - by_itself) / requests).max(0.0));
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
    let alone = Load::one_record();
    let batch = Load { records_per_request: BATCH_RECORDS, ..alone.clone() };
    let callers = Load { producers: 64, ..alone.clone() };
    let single = Load { path: WritePath::Single, ..alone.clone() };
    vec![
        case("a record alone", "1 record, 1 producer", 400, alone),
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
        case("a record of 64 callers", "1 record, 64 producers", 6400, callers),
    ]
}

/// Sends `requests` requests from each producer.
async fn send(case: &WorkScenario, requests: u64, target: &Arc<Target>) -> Result<(), Failure> {
    let mut workers = Workers::new(target, &Arc::new(case.load.clone()), Schedule::now());
    let ledger: Arc<WriteOutcomeTracker> = Arc::default();
    workers.produce(0, ProducerStopCondition::Requests(requests), None, &ledger, &Arc::default());
    workers.ended().await?;
    let (_, unknown) = ledger.close();
    match unknown.requests() {
        0 => Ok(()),
        lost => {
            let why = format!(
                "{}: cannot count the work, because {lost} requests have an unknown outcome",
                case.label
            );
            Err(Failure::new(Exit::Unavailable, why))
        }
    }
}

impl OperationCounts {
    async fn so_far(target: &Target, nodes: &TemporaryCluster) -> Result<Self, Failure> {
        let counted = counters(target, [FLUSHES, FRAMES]).await;
        let [flushes, frames] = counted.ok_or_else(|| {
            Failure::new(Exit::Unavailable, "not every node reports its metrics".to_owned())
        })?;
        let pids = nodes.pids();
        let sum = |of: fn(u32) -> u64| rounded(pids.iter().map(|&pid| of(pid)).sum());
        Ok(Self {
            flushes: rounded(flushes),
            frames: rounded(frames),
            disk_bytes: sum(process::written_bytes),
            reads: sum(process::reads),
            writes: sum(process::writes),
            waits: sum(process::waits),
        })
    }

    fn with(self, other: Self, each: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            flushes: each(self.flushes, other.flushes),
            frames: each(self.frames, other.frames),
            disk_bytes: each(self.disk_bytes, other.disk_bytes),
            reads: each(self.reads, other.reads),
            writes: each(self.writes, other.writes),
            waits: each(self.waits, other.waits),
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

    fn shown(&self) -> String {
        let titles = ["REQUEST", "FLUSHES", "FRAMES", "DISK BYTES", "READS", "WRITES", "WAITS"];
        let mut table = Table::new(titles).numbers([1, 2, 3, 4, 5, 6]);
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
            table.lines(),
        )
    }
}
