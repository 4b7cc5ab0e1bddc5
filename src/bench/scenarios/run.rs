//! Executes one run: opens the topic, measures the baseline, preloads records, applies the load, and verifies the
//! records.
//!
//! | benchmark | preloaded | active during the window | latency |
//! |---|---|---|---|
//! | `produce` | | producers, and verifiers with `--keep` | per request, from its scheduled time |
//! | `consume` | records | consumers that read them repeatedly | per page |
//! | `e2e` | | producers and tailing consumers | per record, from its scheduled time until it is read |
//! | `e2e --subscribers` | | producers, and subscribers that each receive every record | as for `e2e` |
//! | `mixed` | records | producers, and consumers that read the preloaded records | per request and per page |

use crate::bench::load::producer::ProducerStopCondition;
use crate::bench::load::recorder::Recorder;
use crate::bench::load::schedule::Schedule;
use crate::bench::load::workers::{WorkerTotals, Workers};
use crate::bench::measure::baseline::{Baseline, BaselineWorkload};
use crate::bench::measure::cost::ResourceCost;
use crate::bench::measure::flow::TrafficStats;
use crate::bench::measure::meter::{self, Meter, MeterDirection};
use crate::bench::nodes::{TemporaryCluster, check_disk};
use crate::bench::options::{DurationArgs, Load, WritePath};
use crate::bench::report::{ConsumerDeliveryStats, Report};
use crate::bench::verify::readback::{self, PartitionDigest, Readback};
use crate::bench::verify::write_outcomes::{Comparison, WriteOutcomeTracker};
use crate::bench::wire::record::Tally;
use crate::bench::wire::target::Target;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::Count;
use client::Client;
use protocol::{PartitionId, TopicName};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at};

/// The interval between progress and disk space checks while records are preloaded.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The environment of a run.
pub(in crate::bench) struct RunEnvironment<'a> {
    pub(in crate::bench) client: &'a Client,
    /// The temporary nodes, or `None` for an existing cluster.
    pub(in crate::bench) nodes: Option<&'a TemporaryCluster>,
    pub(in crate::bench) output: &'a Output,
}

/// The kind of workload to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::bench) enum WorkloadKind {
    Produce {
        /// If set, records are verified during the run and trimmed except for this many bytes.
        keep: Option<u64>,
    },
    /// Repeated reads of this many preloaded records.
    Consume(u64),
    EndToEnd,
    /// End-to-end latency with subscribers that each receive every record.
    Subscribe,
    /// Writes concurrent with repeated reads of this many preloaded records.
    Mixed(u64),
}

/// One run of a load against a cluster.
#[derive(Debug, Clone)]
pub(in crate::bench) struct Job {
    pub(in crate::bench) kind: WorkloadKind,
    pub(in crate::bench) load: Load,
    /// The number of consumers or subscribers.
    pub(in crate::bench) readers: u32,
    pub(in crate::bench) span: DurationArgs,
    /// Whether to also measure the machine's baseline without the cluster.
    pub(in crate::bench) baseline: bool,
}

/// The shared state of a run.
struct SharedRunState {
    target: Arc<Target>,
    load: Arc<Load>,
    ledger: Arc<WriteOutcomeTracker>,
    /// The digest of the preloaded records of each partition.
    shelves: Arc<[PartitionDigest]>,
}

impl WorkloadKind {
    pub(in crate::bench) const fn name(self) -> &'static str {
        match self {
            Self::Produce { .. } => "produce",
            Self::Consume(_) => "consume",
            Self::EndToEnd | Self::Subscribe => "e2e",
            Self::Mixed(_) => "mixed",
        }
    }

    const fn records_before(self) -> u64 {
        match self {
            Self::Produce { .. } | Self::EndToEnd | Self::Subscribe => 0,
            Self::Consume(records) | Self::Mixed(records) => records,
        }
    }

    const fn keep(self) -> Option<u64> {
        match self {
            Self::Produce { keep } => keep,
            Self::Consume(_) | Self::EndToEnd | Self::Subscribe | Self::Mixed(_) => None,
        }
    }

    const fn reads(self) -> bool {
        match self {
            Self::Produce { .. } => false,
            Self::Consume(_) | Self::EndToEnd | Self::Subscribe | Self::Mixed(_) => true,
        }
    }
}

/// Runs a job on an existing, empty topic and verifies the records.
pub(in crate::bench) async fn run(
    job: &Job,
    topic: TopicName,
    place: &RunEnvironment<'_>,
) -> Result<Report, Failure> {
    let load = Arc::new(job.load.clone());
    let target = Arc::new(Target::open(place.client, topic).await?);
    if load.path == WritePath::Kafka && target.kafka.is_none() {
        let why = "--path kafka: not every broker has a Kafka protocol listener";
        return Err(Failure::new(Exit::Usage, why).hint("start the brokers with --kafka HOST:PORT"));
    }
    let baseline = baseline(job, place, &target, &load).await?;
    let mut stage = SharedRunState { target, load, ledger: Arc::default(), shelves: Arc::from([]) };
    if job.kind.records_before() > 0 {
        stage.fill(job.kind.records_before(), place).await?;
    }
    let schedule = Schedule::begin(&job.span);
    let mut written = (!matches!(job.kind, WorkloadKind::Consume(_)))
        .then(|| Meter::new(MeterDirection::Written));
    let mut read = job.kind.reads().then(|| Meter::new(MeterDirection::Read));
    let meters = [written.as_mut(), read.as_mut()].into_iter().flatten().collect();
    let (came_to, cost) = stage.drive(job, schedule, meters, place).await?;
    let (acknowledged, unknown) = stage.ledger.close();
    let back = if job.kind.keep().is_some() {
        Readback { consumed: came_to.audited, ..Readback::default() }
    } else {
        place.output.note("reading all records back for verification");
        readback::read(&stage.target, &unknown, place.output).await?
    };
    let comparison = Comparison::new(acknowledged, &unknown, &back.consumed);
    let written = written.map(|meter| TrafficStats::of(meter, schedule.window()));
    let read = read.map(|meter| TrafficStats::of(meter, schedule.window()));
    let baseline = baseline.map(|baseline| baseline.with(written.as_ref(), read.as_ref()));
    Ok(Report {
        bench: job.kind.name(),
        version: env!("CARGO_PKG_VERSION"),
        brokers: stage.target.http.brokers.len(),
        replicas: stage.target.replicas,
        engine: place.nodes.map(|nodes| nodes.engine().to_owned()),
        load: Load::clone(&stage.load),
        consumers: if job.kind == WorkloadKind::Subscribe { 0 } else { job.readers },
        subscribers: if job.kind == WorkloadKind::Subscribe { job.readers } else { 0 },
        records_before: job.kind.records_before(),
        keep_bytes: job.kind.keep(),
        seconds: schedule.window().as_secs_f64(),
        written,
        read,
        unknown_requests: unknown.requests(),
        unsent_records: came_to.unsent,
        comparison,
        delivered: delivered(job, &came_to, &back),
        cost,
        baseline,
    })
}

impl SharedRunState {
    /// Preloads records, then reads them back to verify them and compute their digests.
    async fn fill(&mut self, records: u64, place: &RunEnvironment<'_>) -> Result<(), Failure> {
        place.output.note(format!("preloading {} records", Count(records)));
        let each = u64::try_from(self.load.records_per_request).unwrap_or(u64::MAX);
        let requests = records.div_ceil(each * u64::from(self.load.producers));
        let mut workers = Workers::new(&self.target, &self.load, Schedule::now());
        let goal = ProducerStopCondition::Requests(requests);
        let recorder: Arc<Recorder> = Arc::default();
        workers.produce(self.load.producers, goal, None, &self.ledger, &recorder);
        let mut ended = pin!(workers.ended());
        let (mut every, mut written) = (interval_at(Instant::now() + LOOK_EVERY, LOOK_EVERY), 0);
        loop {
            tokio::select! {
                ended = &mut ended => {
                    ended?;
                    break;
                }
                _ = every.tick() => {
                    written += recorder.take().records;
                    place.output.note(format!("         written {}", Count(written)));
                }
            }
            if let Some(nodes) = place.nodes {
                check_disk(nodes)?;
            }
        }
        let (acknowledged, unknown) = self.ledger.close();
        let back = readback::read(&self.target, &unknown, place.output).await?;
        Comparison::new(acknowledged, &unknown, &back.consumed).check()?;
        self.shelves = back.shelves.into();
        Ok(())
    }

    /// Runs the producers and consumers through the warm-up and the measurement window.
    async fn drive(
        &self,
        job: &Job,
        schedule: Schedule,
        mut meters: Vec<&mut Meter>,
        place: &RunEnvironment<'_>,
    ) -> Result<(WorkerTotals, ResourceCost), Failure> {
        let mut workers = Workers::new(&self.target, &self.load, schedule);
        let (ends, ended) = watch::channel(None);
        if let Some(bytes) = job.kind.keep() {
            workers.audit(bytes, &ended, &self.ledger);
        }
        for meter in &meters {
            let recorder = &meter.recorder;
            match (job.kind, meter.side) {
                (_, MeterDirection::Written) => {
                    workers.produce(
                        0,
                        ProducerStopCondition::Time,
                        job.kind.keep(),
                        &self.ledger,
                        recorder,
                    );
                }
                (WorkloadKind::EndToEnd, MeterDirection::Read) => {
                    workers.tail(job.readers, &ended, recorder);
                }
                (WorkloadKind::Subscribe, MeterDirection::Read) => {
                    workers.subscribe(job.readers, &ended, recorder);
                }
                (
                    WorkloadKind::Produce { .. }
                    | WorkloadKind::Consume(_)
                    | WorkloadKind::Mixed(_),
                    MeterDirection::Read,
                ) => {
                    workers.scan(job.readers, &self.shelves, recorder);
                }
            }
        }
        let cost = tokio::select! {
            cost = meter::watch(&schedule, &self.target, place.nodes, &mut meters, place.output) => cost?,
            failure = workers.failure() => return Err(failure),
        };
        workers.produced().await?;
        ends.send_replace(Some(self.ends().await?));
        Ok((workers.ended().await?, cost))
    }

    /// Returns the current high watermark of each partition.
    async fn ends(&self) -> Result<Arc<[u64]>, Failure> {
        let mut ends = Vec::new();
        for partition in (0..self.load.partitions).map(PartitionId) {
            ends.push(self.target.client.ends(&self.target.topic, partition).await?.high_watermark);
        }
        Ok(ends.into())
    }
}

/// Compares the records that the run's consumers received with the records read back.
fn delivered(job: &Job, came_to: &WorkerTotals, back: &Readback) -> Option<ConsumerDeliveryStats> {
    match job.kind {
        WorkloadKind::Produce { .. } => None,
        WorkloadKind::EndToEnd | WorkloadKind::Subscribe => {
            let once = back.consumed.expected + back.consumed.unknown;
            let times = if job.kind == WorkloadKind::Subscribe { job.readers } else { 1 };
            let all = (0..times).fold(Tally::default(), |sum, _| sum + once);
            Some(ConsumerDeliveryStats {
                records: came_to.tailed.records,
                equal: came_to.tailed == all,
            })
        }
        WorkloadKind::Consume(_) | WorkloadKind::Mixed(_) => {
            let scanned = came_to.scanned;
            Some(ConsumerDeliveryStats { records: scanned.records, equal: scanned.different == 0 })
        }
    }
}

/// Measures the machine's baseline, if the job requires it.
async fn baseline(
    job: &Job,
    place: &RunEnvironment<'_>,
    target: &Target,
    load: &Arc<Load>,
) -> Result<Option<Baseline>, Failure> {
    if !job.baseline {
        return Ok(None);
    }
    place
        .output
        .note("measuring the baseline: a plain file and a minimal HTTP server on this machine");
    let elsewhere = std::env::temp_dir();
    let directory = place.nodes.map_or(elsewhere.as_path(), TemporaryCluster::data);
    let writes = !matches!(job.kind, WorkloadKind::Consume(_));
    let under = BaselineWorkload { target, load, writes, consumers: job.readers };
    Baseline::measure(under, directory).await.map(Some)
}
