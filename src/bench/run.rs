//! One run: topic, baseline, what must be there before, the load, the comparison.
//!
//! | | before | within the window | latency |
//! |---|---|---|---|
//! | `produce` | | producers (and who compares, with `--keep`) | of a request, from when it was due |
//! | `consume` | records | consumers read them over and over | of a page |
//! | `e2e` | | producers, and consumers at the ends | of a record, from when it was due until it was read |
//! | `e2e --subscribers` | | producers, and subscribers that each get every record | of a record, from when it was due until it was read |
//! | `mixed` | records | producers, and consumers that read what was there before | of both |

use super::baseline::{Baseline, Under};
use super::cost::Cost;
use super::flow::Flow;
use super::ledger::{Comparison, Ledger};
use super::meter::{self, Meter, Side};
use super::nodes::{Nodes, check_disk};
use super::options::{Load, Path, SpanArgs};
use super::producer::Goal;
use super::readback::{self, PartitionDigest, Readback};
use super::record::Tally;
use super::recorder::Recorder;
use super::report::{Delivered, Report};
use super::schedule::Schedule;
use super::target::Target;
use super::workers::{CameTo, Workers};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::size::Count;
use client::Client;
use protocol::{PartitionId, TopicName};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at};

/// Between two looks at what is written before a run, and at the disk.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Where it runs.
pub(super) struct Place<'a> {
    pub(super) client: &'a Client,
    /// Our own nodes, if they are.
    pub(super) nodes: Option<&'a Nodes>,
    pub(super) output: &'a Output,
}

/// What is to be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Produce {
        /// What is compared while it is written is removed but for so many bytes.
        keep: Option<u64>,
    },
    /// Of so many records.
    Consume(u64),
    EndToEnd,
    /// The same with readers that each get everything.
    Subscribe,
    /// Beside so many records that are read.
    Mixed(u64),
}

/// One run of a load against a cluster.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) kind: Kind,
    pub(super) load: Load,
    /// Consumers, or subscribers.
    pub(super) readers: u32,
    pub(super) span: SpanArgs,
    /// Whether it is measured too what the machine does without the cluster.
    pub(super) baseline: bool,
}

/// What a run works with.
struct Stage {
    target: Arc<Target>,
    load: Arc<Load>,
    ledger: Arc<Ledger>,
    /// What was there before, by partition.
    shelves: Arc<[PartitionDigest]>,
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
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

/// Runs it on a topic that is there and empty, and compares.
pub(super) async fn run(job: &Job, topic: TopicName, place: &Place<'_>) -> Result<Report, Failure> {
    let load = Arc::new(job.load.clone());
    let target = Arc::new(Target::open(place.client, topic).await?);
    if load.path == Path::Kafka && target.kafka.is_none() {
        let why = "--path kafka: not every broker listens for Kafka's protocol";
        return Err(Failure::new(Exit::Usage, why).hint("start the brokers with --kafka HOST:PORT"));
    }
    let baseline = baseline(job, place, &target, &load).await?;
    let mut stage = Stage { target, load, ledger: Arc::default(), shelves: Arc::from([]) };
    if job.kind.records_before() > 0 {
        stage.fill(job.kind.records_before(), place).await?;
    }
    let schedule = Schedule::begin(&job.span);
    let mut written = (!matches!(job.kind, Kind::Consume(_))).then(|| Meter::new(Side::Written));
    let mut read = job.kind.reads().then(|| Meter::new(Side::Read));
    let meters = [written.as_mut(), read.as_mut()].into_iter().flatten().collect();
    let (came_to, cost) = stage.drive(job, schedule, meters, place).await?;
    let (acknowledged, unknown) = stage.ledger.close();
    let back = if job.kind.keep().is_some() {
        Readback { consumed: came_to.audited, ..Readback::default() }
    } else {
        place.output.note("reading everything back");
        readback::read(&stage.target, &unknown, place.output).await?
    };
    let comparison = Comparison::new(acknowledged, &unknown, &back.consumed);
    let written = written.map(|meter| Flow::of(meter, schedule.window()));
    let read = read.map(|meter| Flow::of(meter, schedule.window()));
    let baseline = baseline.map(|baseline| baseline.with(written.as_ref(), read.as_ref()));
    Ok(Report {
        bench: job.kind.name(),
        version: env!("CARGO_PKG_VERSION"),
        brokers: stage.target.http.brokers.len(),
        replicas: stage.target.replicas,
        engine: place.nodes.map(|nodes| nodes.engine().to_owned()),
        load: Load::clone(&stage.load),
        consumers: if job.kind == Kind::Subscribe { 0 } else { job.readers },
        subscribers: if job.kind == Kind::Subscribe { job.readers } else { 0 },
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

impl Stage {
    /// Writes what is to be there before, and reads it back.
    async fn fill(&mut self, records: u64, place: &Place<'_>) -> Result<(), Failure> {
        place.output.note(format!("writing {} records to be read", Count(records)));
        let each = u64::try_from(self.load.records_per_request).unwrap_or(u64::MAX);
        let requests = records.div_ceil(each * u64::from(self.load.producers));
        let mut workers = Workers::new(&self.target, &self.load, Schedule::now());
        let goal = (self.load.producers, Goal::Requests(requests), None);
        let recorder: Arc<Recorder> = Arc::default();
        workers.produce(goal, &self.ledger, &recorder);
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

    /// The part that is measured.
    async fn drive(
        &self,
        job: &Job,
        schedule: Schedule,
        mut meters: Vec<&mut Meter>,
        place: &Place<'_>,
    ) -> Result<(CameTo, Cost), Failure> {
        let mut workers = Workers::new(&self.target, &self.load, schedule);
        let (ends, ended) = watch::channel(None);
        if let Some(bytes) = job.kind.keep() {
            workers.audit(bytes, &ended, &self.ledger);
        }
        for meter in &meters {
            let recorder = &meter.recorder;
            match (job.kind, meter.side) {
                (_, Side::Written) => {
                    workers.produce((0, Goal::Time, job.kind.keep()), &self.ledger, recorder);
                }
                (Kind::EndToEnd, Side::Read) => workers.tail(job.readers, &ended, recorder),
                (Kind::Subscribe, Side::Read) => {
                    workers.subscribe(job.readers, &ended, recorder);
                }
                (Kind::Produce { .. } | Kind::Consume(_) | Kind::Mixed(_), Side::Read) => {
                    workers.scan(job.readers, &self.shelves, recorder);
                }
            }
        }
        let at = (&*self.target, place.nodes);
        let cost = tokio::select! {
            cost = meter::watch(&schedule, at, &mut meters, place.output) => cost?,
            failure = workers.failure() => return Err(failure),
        };
        workers.produced().await?;
        ends.send_replace(Some(self.ends().await?));
        Ok((workers.ended().await?, cost))
    }

    /// Where each partition ends now.
    async fn ends(&self) -> Result<Arc<[u64]>, Failure> {
        let mut ends = Vec::new();
        for partition in (0..self.load.partitions).map(PartitionId) {
            ends.push(self.target.client.ends(&self.target.topic, partition).await?.high_watermark);
        }
        Ok(ends.into())
    }
}

/// What the consumers of the run itself got, beside what was read back.
fn delivered(job: &Job, came_to: &CameTo, back: &Readback) -> Option<Delivered> {
    match job.kind {
        Kind::Produce { .. } => None,
        Kind::EndToEnd | Kind::Subscribe => {
            let once = back.consumed.expected + back.consumed.unknown;
            let times = if job.kind == Kind::Subscribe { job.readers } else { 1 };
            let all = (0..times).fold(Tally::default(), |sum, _| sum + once);
            Some(Delivered { records: came_to.tailed.records, equal: came_to.tailed == all })
        }
        Kind::Consume(_) | Kind::Mixed(_) => {
            let scanned = came_to.scanned;
            Some(Delivered { records: scanned.records, equal: scanned.different == 0 })
        }
    }
}

/// What the machine does without us, unless nobody wants to know.
async fn baseline(
    job: &Job,
    place: &Place<'_>,
    target: &Target,
    load: &Arc<Load>,
) -> Result<Option<Baseline>, Failure> {
    if !job.baseline {
        return Ok(None);
    }
    place.output.note("measuring the baseline: a bare file and a bare HTTP server on this machine");
    let elsewhere = std::env::temp_dir();
    let directory = place.nodes.map_or(elsewhere.as_path(), Nodes::data);
    let writes = !matches!(job.kind, Kind::Consume(_));
    let under = Under { target, load, writes, consumers: job.readers };
    Baseline::measure(under, directory).await.map(Some)
}
