//! `ottla bench transactions`: measures what transactions cost compared with idempotent writes, and
//! the rate of small transactions. Each load writes its own topic, whose committed records and
//! group offsets are verified afterwards.

use crate::load::recorder::{Latency, Recorder};
use crate::load::transactions::{Pattern, TransactionWorker, Written};
use crate::nodes::{TemporaryCluster, check_disk};
use crate::options::Load;
use crate::options::transactions::TransactionsArgs;
use crate::report::compare::Comparable;
use crate::round_trip;
use crate::verify::readback::verify_tally;
use crate::wire::producer::KafkaProducer;
use crate::wire::record::{RecordWriter, Tally};
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{format_whole, rate};
use cli::table::Table;
use client::{Client, PartitionId, TopicPartition};
use futures::future::try_join_all;
use serde::Serialize;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

/// The interval between checks of the free disk space.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of the transaction benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct TransactionsReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    /// The round-trip time that was added between the nodes.
    round_trip_ms: Option<f64>,
    load: Load,
    commit_interval_ms: u128,
    cases: Vec<Case>,
    /// The throughput of the transactional load divided by that of the idempotent load, unless that
    /// is zero.
    throughput_ratio: Option<f64>,
}

/// The figures of one load.
#[derive(Debug, Clone, Serialize)]
struct Case {
    name: &'static str,
    records_per_second: f64,
    megabytes_per_second: f64,
    transactions_per_second: Option<f64>,
    /// The latency of `EndTxn`.
    commit_latency_ms: Option<Latency>,
    /// The records that were written and read back, including those of the warm-up.
    verified: Tally,
}

/// Runs the three loads in sequence. Fails if the committed records or offsets differ from those
/// that were written.
pub(crate) async fn run(
    args: &TransactionsArgs,
    load: &Load,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<TransactionsReport, Failure> {
    let measure = async |name: &'static str, pattern: Pattern| -> Result<Case, Failure> {
        output.note(format!("{name}: writing"));
        let topic = target::unique_name();
        target::create(client, &topic, load).await?;
        let target = Arc::new(Target::open(client, topic).await?);
        target.check_kafka_addresses().await?;
        let workers = start_workers(&target, load, pattern).await?;
        let start = Instant::now() + args.span.warm_up;
        let duration = args.span.duration;
        let recorder = Arc::new(Recorder::default());
        let written = drive(workers, pattern, start..start + duration, &recorder, nodes).await?;
        output.note(format!("{name}: verifying"));
        let verified = written.iter().fold(Tally::default(), |sum, (_, it)| sum + it.tally);
        verify_tally(&target, load.partitions, verified).await?;
        if pattern == Pattern::Small {
            verify_offsets(&target, &written).await?;
        }
        client.accepting_loss().delete(&target.topic).await?;
        let total = recorder.take();
        let has_commits = pattern != Pattern::Idempotent;
        Ok(Case {
            name,
            records_per_second: rate(total.records, duration),
            megabytes_per_second: rate(total.bytes, duration) / 1e6,
            transactions_per_second: has_commits.then(|| rate(total.requests, duration)),
            commit_latency_ms: total.latency().filter(|_| has_commits),
            verified,
        })
    };
    let idempotent = measure("idempotent", Pattern::Idempotent).await?;
    let transactional =
        measure("transactional", Pattern::Transactional(args.commit_interval)).await?;
    let small = measure("small", Pattern::Small).await?;
    let ratio = transactional.records_per_second / idempotent.records_per_second;
    Ok(TransactionsReport {
        bench: "transactions",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        round_trip_ms: nodes.round_trip_ms(),
        load: load.clone(),
        commit_interval_ms: args.commit_interval.as_millis(),
        cases: vec![idempotent, transactional, small],
        throughput_ratio: ratio.is_finite().then_some(ratio),
    })
}

/// Returns the transactional id and group name of a producer.
fn producer_name(target: &Target, number: u32) -> String {
    format!("{}-{number}", target.topic)
}

async fn start_workers(
    target: &Arc<Target>,
    load: &Load,
    pattern: Pattern,
) -> Result<Vec<TransactionWorker>, Failure> {
    let filler = &RecordWriter::filler(load.record_bytes);
    let load = &Arc::new(load.clone());
    let start = |number| async move {
        let name = (pattern != Pattern::Idempotent).then(|| producer_name(target, number));
        let mut producer = KafkaProducer::start(Arc::clone(target), name).await?;
        if pattern == Pattern::Small {
            // Warm up, because a cluster's first offset commit waits for the group coordinators to
            // be created.
            producer.send_offset(0).await?;
            producer.commit().await?;
        }
        let writer = RecordWriter::new(number, load.record_bytes, Arc::clone(filler));
        Ok::<_, Failure>(TransactionWorker { producer, writer, load: Arc::clone(load), number })
    };
    try_join_all((0..load.producers).map(start)).await
}

/// Runs the workers until the window ends, and returns what each wrote, by its number.
async fn drive(
    workers: Vec<TransactionWorker>,
    pattern: Pattern,
    window: Range<Instant>,
    recorder: &Arc<Recorder>,
    nodes: &TemporaryCluster,
) -> Result<Vec<(u32, Written)>, Failure> {
    let mut tasks = JoinSet::new();
    for worker in workers {
        let number = worker.number;
        let run = worker.run(pattern, window.clone(), Arc::clone(recorder));
        tasks.spawn(async move { run.await.map(|written| (number, written)) });
    }
    let mut written = Vec::new();
    let mut ticker = interval(DISK_CHECK_INTERVAL);
    loop {
        tokio::select! {
            joined = tasks.join_next() => match joined {
                Some(Ok(result)) => written.push(result?),
                Some(Err(error)) => return Err(Failure::new(Exit::Failed, error.to_string())),
                None => return Ok(written),
            },
            _ = ticker.tick() => check_disk(nodes)?,
        }
    }
}

/// Checks that each producer's group has the offset of its last transaction.
async fn verify_offsets(target: &Target, written: &[(u32, Written)]) -> Result<(), Failure> {
    for (number, Written { repetitions, .. }) in written {
        let group = producer_name(target, *number);
        let partition = TopicPartition { topic: target.topic.clone(), partition: PartitionId(0) };
        let committed = target.client.committed(&group, &[partition]).await?;
        let offsets: Vec<u64> = committed.iter().filter_map(|it| it.offset).collect();
        if offsets != [*repetitions] {
            let message = format!("group {group} has offsets {offsets:?} instead of {repetitions}");
            return Err(Failure::new(Exit::Failed, message));
        }
    }
    Ok(())
}

impl Comparable for TransactionsReport {
    const SETTINGS: &'static [&'static str] = &[
        "engine",
        "round_trip_ms",
        "commit_interval_ms",
        "load.record_bytes",
        "load.records_per_request",
        "load.partitions",
        "load.producers",
        "load.flush",
    ];
    const FIGURES: &'static [&'static str] = &[
        "throughput_ratio",
        "cases[name].records_per_second",
        "cases[name].transactions_per_second",
        "cases[name].commit_latency_ms.p50",
        "cases[name].commit_latency_ms.p99",
    ];

    fn render(&self) -> String {
        let headers = ["LOAD", "RECORDS/S", "MB/S", "TRANSACTIONS/S", "COMMIT LATENCY"];
        let mut table = Table::new(headers).right_align([1, 2, 3]);
        let none = || "-".to_owned();
        for case in &self.cases {
            table.row([
                case.name.to_owned(),
                format_whole(case.records_per_second),
                format!("{:.2}", case.megabytes_per_second),
                case.transactions_per_second.map_or_else(none, format_whole),
                case.commit_latency_ms.as_ref().map_or_else(none, Latency::summary),
            ]);
        }
        format!(
            "transactions: 3 temporary nodes, engine={}{}, producers={}, partitions={}, flush={}\n\n{}\n\n\
             throughput with a commit every {} ms, relative to idempotent writes: {}\n\
             all committed records and offsets were read back",
            self.engine,
            round_trip::describe(self.round_trip_ms),
            self.load.producers,
            self.load.partitions,
            self.load.flush.name(),
            table.render(),
            self.commit_interval_ms,
            self.throughput_ratio.map_or_else(none, |ratio| format!("{ratio:.2}")),
        )
    }
}
