//! Executes one run: opens the topic, measures the baseline, preloads records, applies the load,
//! and verifies the records.
//!
//! | benchmark | preloaded | active during the window | latency |
//! |---|---|---|---|
//! | `produce` | | producers, and verifiers with `--keep` | per request, from its scheduled time |
//! | `consume` | records | consumers that read them repeatedly | per page |
//! | `e2e` | | producers and tailing consumers | per record, from its scheduled time until it is read |
//! | `e2e --subscribers` | | producers, and subscribers that each receive every record | as for `e2e` |
//! | `mixed` | records | producers, and consumers that read the preloaded records | per request and per page |

use crate::load::preload::preload;
use crate::load::producer::ProducerStopCondition;
use crate::load::schedule::Schedule;
use crate::load::workers::{WorkerTotals, Workers};
use crate::measure::baseline::{Baseline, BaselineWorkload};
use crate::measure::cost::ResourceCost;
use crate::measure::flow::TrafficStats;
use crate::measure::meter::{self, Meter, MeterDirection};
use crate::nodes::TemporaryCluster;
use crate::options::{DurationArgs, Load, WritePath};
use crate::report::{ConsumerDeliveryStats, Report};
use crate::verify::readback::{self, PartitionDigest, Readback};
use crate::verify::write_outcomes::{Comparison, WriteOutcomeTracker};
use crate::wire::record::Tally;
use crate::wire::target::Target;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Client;
use protocol::{PartitionId, TopicName};
use std::sync::Arc;
use tokio::sync::watch;

/// The environment of a run.
pub(crate) struct RunEnvironment<'a> {
    pub(crate) client: &'a Client,
    /// The temporary nodes, or `None` for an existing cluster.
    pub(crate) nodes: Option<&'a TemporaryCluster>,
    pub(crate) output: &'a Output,
}

/// The kind of workload to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkloadKind {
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
pub(crate) struct Job {
    pub(crate) kind: WorkloadKind,
    pub(crate) load: Load,
    /// The number of consumers or subscribers.
    pub(crate) readers: u32,
    pub(crate) timing: DurationArgs,
    /// Whether to also measure the machine's baseline without the cluster.
    pub(crate) baseline: bool,
}

/// The shared state of a run.
struct SharedRunState {
    target: Arc<Target>,
    load: Arc<Load>,
    tracker: Arc<WriteOutcomeTracker>,
    /// The digest of the preloaded records of each partition.
    digests: Arc<[PartitionDigest]>,
}

impl WorkloadKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Produce { .. } => "produce",
            Self::Consume(_) => "consume",
            Self::EndToEnd | Self::Subscribe => "e2e",
            Self::Mixed(_) => "mixed",
        }
    }

    const fn preloaded_records(self) -> u64 {
        match self {
            Self::Produce { .. } | Self::EndToEnd | Self::Subscribe => 0,
            Self::Consume(records) | Self::Mixed(records) => records,
        }
    }

    const fn keep_bytes(self) -> Option<u64> {
        match self {
            Self::Produce { keep } => keep,
            Self::Consume(_) | Self::EndToEnd | Self::Subscribe | Self::Mixed(_) => None,
        }
    }

    const fn has_readers(self) -> bool {
        match self {
            Self::Produce { .. } => false,
            Self::Consume(_) | Self::EndToEnd | Self::Subscribe | Self::Mixed(_) => true,
        }
    }
}

/// Runs a job on an existing, empty topic and verifies the records.
pub(crate) async fn run(
    job: &Job,
    topic: TopicName,
    env: &RunEnvironment<'_>,
) -> Result<Report, Failure> {
    let load = Arc::new(job.load.clone());
    let target = Arc::new(Target::open(env.client, topic).await?);
    if load.path == WritePath::Kafka {
        target.check_kafka_addresses().await?;
    }
    if load.path == WritePath::Kafka && target.kafka.is_none() {
        let reason = "--path kafka: not every broker has a Kafka protocol listener";
        return Err(
            Failure::new(Exit::Usage, reason).hint("start the brokers with --kafka HOST:PORT")
        );
    }
    let baseline = measure_baseline(job, env, &target, &load).await?;
    let mut state =
        SharedRunState { target, load, tracker: Arc::default(), digests: Arc::from([]) };
    if job.kind.preloaded_records() > 0 {
        state.preload(job.kind.preloaded_records(), env).await?;
    }
    let schedule = Schedule::begin(&job.timing);
    let mut written = (!matches!(job.kind, WorkloadKind::Consume(_)))
        .then(|| Meter::new(MeterDirection::Written));
    let mut read = job.kind.has_readers().then(|| Meter::new(MeterDirection::Read));
    let meters = [written.as_mut(), read.as_mut()].into_iter().flatten().collect();
    let (totals, cost) = state.drive(job, schedule, meters, env).await?;
    let (acknowledged, unknown) = state.tracker.totals();
    let read_back = if job.kind.keep_bytes().is_some() {
        Readback { consumed: totals.audited, ..Readback::default() }
    } else {
        env.output.note("reading all records back for verification");
        readback::read(&state.target, &unknown, env.output).await?
    };
    let comparison = Comparison::new(acknowledged, &unknown, &read_back.consumed);
    let written = written.map(|meter| TrafficStats::of(meter, schedule.window()));
    let read = read.map(|meter| TrafficStats::of(meter, schedule.window()));
    let baseline =
        baseline.map(|baseline| baseline.with_fractions(written.as_ref(), read.as_ref()));
    Ok(Report {
        bench: job.kind.name(),
        version: env!("CARGO_PKG_VERSION"),
        brokers: state.target.http.brokers.len(),
        replicas: state.target.replicas,
        engine: env.nodes.map(|nodes| nodes.engine().to_owned()),
        round_trip_ms: env.nodes.and_then(TemporaryCluster::round_trip_ms),
        load: Load::clone(&state.load),
        consumers: if job.kind == WorkloadKind::Subscribe { 0 } else { job.readers },
        subscribers: if job.kind == WorkloadKind::Subscribe { job.readers } else { 0 },
        records_before: job.kind.preloaded_records(),
        keep_bytes: job.kind.keep_bytes(),
        seconds: schedule.window().as_secs_f64(),
        written,
        read,
        unknown_requests: unknown.request_count(),
        unsent_records: totals.unsent,
        comparison,
        delivered: delivery_stats(job, &totals, &read_back),
        cost,
        baseline,
    })
}

impl SharedRunState {
    /// Preloads records, then reads them back to verify them and compute their digests.
    async fn preload(&mut self, records: u64, env: &RunEnvironment<'_>) -> Result<(), Failure> {
        preload(&self.target, &self.load, records, &self.tracker, env.nodes, env.output).await?;
        let (acknowledged, unknown) = self.tracker.totals();
        let read_back = readback::read(&self.target, &unknown, env.output).await?;
        Comparison::new(acknowledged, &unknown, &read_back.consumed).check()?;
        self.digests = read_back.digests.into();
        Ok(())
    }

    /// Runs the producers and consumers through the warm-up and the measurement window.
    async fn drive(
        &self,
        job: &Job,
        schedule: Schedule,
        mut meters: Vec<&mut Meter>,
        env: &RunEnvironment<'_>,
    ) -> Result<(WorkerTotals, ResourceCost), Failure> {
        let mut workers = Workers::new(&self.target, &self.load, schedule);
        let (ends_tx, ends_rx) = watch::channel(None);
        if let Some(bytes) = job.kind.keep_bytes() {
            workers.spawn_auditors(bytes, &ends_rx, &self.tracker);
        }
        for meter in &meters {
            let recorder = &meter.recorder;
            match (job.kind, meter.direction) {
                (_, MeterDirection::Written) => {
                    workers.spawn_producers(
                        0,
                        ProducerStopCondition::Time,
                        job.kind.keep_bytes(),
                        &self.tracker,
                        recorder,
                    );
                }
                (WorkloadKind::EndToEnd, MeterDirection::Read) => {
                    workers.spawn_tail_consumers(job.readers, &ends_rx, recorder);
                }
                (WorkloadKind::Subscribe, MeterDirection::Read) => {
                    workers.spawn_subscribers(job.readers, &ends_rx, recorder);
                }
                (
                    WorkloadKind::Produce { .. }
                    | WorkloadKind::Consume(_)
                    | WorkloadKind::Mixed(_),
                    MeterDirection::Read,
                ) => {
                    workers.spawn_scan_consumers(job.readers, &self.digests, recorder);
                }
            }
        }
        let cost = tokio::select! {
            cost = meter::watch(&schedule, &self.target, env.nodes, &mut meters, env.output) => cost?,
            failure = workers.failure() => return Err(failure),
        };
        workers.join_producers().await?;
        ends_tx.send_replace(Some(self.high_watermarks().await?));
        Ok((workers.join_all().await?, cost))
    }

    /// Returns the current high watermark of each partition.
    async fn high_watermarks(&self) -> Result<Arc<[u64]>, Failure> {
        let mut watermarks = Vec::new();
        for partition in (0..self.load.partitions).map(PartitionId) {
            watermarks.push(
                self.target
                    .client
                    .offset_range(&self.target.topic, partition)
                    .await?
                    .high_watermark,
            );
        }
        Ok(watermarks.into())
    }
}

/// Compares the records that the run's consumers received with the records read back.
fn delivery_stats(
    job: &Job,
    totals: &WorkerTotals,
    read_back: &Readback,
) -> Option<ConsumerDeliveryStats> {
    match job.kind {
        WorkloadKind::Produce { .. } => None,
        WorkloadKind::EndToEnd | WorkloadKind::Subscribe => {
            let per_reader = read_back.consumed.expected + read_back.consumed.unknown;
            let copies = if job.kind == WorkloadKind::Subscribe { job.readers } else { 1 };
            let expected = (0..copies).fold(Tally::default(), |sum, _| sum + per_reader);
            Some(ConsumerDeliveryStats {
                records: totals.tailed.records,
                equal: totals.tailed == expected,
            })
        }
        WorkloadKind::Consume(_) | WorkloadKind::Mixed(_) => {
            let scanned = totals.scanned;
            Some(ConsumerDeliveryStats { records: scanned.records, equal: scanned.mismatches == 0 })
        }
    }
}

/// Measures the machine's baseline, if the job requires it.
async fn measure_baseline(
    job: &Job,
    env: &RunEnvironment<'_>,
    target: &Target,
    load: &Arc<Load>,
) -> Result<Option<Baseline>, Failure> {
    if !job.baseline {
        return Ok(None);
    }
    env.output
        .note("measuring the baseline: a plain file and a minimal HTTP server on this machine");
    let temp_dir = std::env::temp_dir();
    let directory = env.nodes.map_or(temp_dir.as_path(), TemporaryCluster::data);
    let writes = !matches!(job.kind, WorkloadKind::Consume(_));
    let workload = BaselineWorkload { target, load, writes, consumers: job.readers };
    Baseline::measure(workload, directory).await.map(Some)
}
