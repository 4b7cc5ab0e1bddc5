//! `ottla bench queue`: measures how fast workers process a backlog, and how much memory the
//! backlog needs.
//!
//! Any write fills a node's tail cache up to its limit, with or without a queue. The memory figures
//! therefore compare nodes whose caches are already full.

use crate::load::preload::preload;
use crate::load::queue::QueueLoad;
use crate::load::recorder::Recorder;
use crate::load::schedule::Schedule;
use crate::measure::cost::ResourceSnapshot;
use crate::measure::counts::{TAIL_CACHE_LIMIT, counters};
use crate::nodes::TemporaryCluster;
use crate::options::Load;
use crate::options::queue::QueueBenchArgs;
use crate::report::queue::{QueueMemory, QueueReport, QueueThroughput};
use crate::verify::readback::{ReadbackItem, walk};
use crate::wire::record::Tally;
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::rate;
use client::queue::QueueSpec;
use client::{Backoff, Client};
use protocol::api::QueueView;
use server_core::process;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

/// How many times the size of the tail cache is written to fill it, so that eviction reaches its
/// steady state.
const CACHE_FILLS: u64 = 2;
/// The pause before a memory sample of idle nodes, in which followers finish their writes.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Writes the backlog and runs the workers. Fails if the queue and its workers disagree on the
/// acknowledged records.
pub(crate) async fn run(
    args: &QueueBenchArgs,
    load: &Arc<Load>,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<QueueReport, Failure> {
    let target = create_topic(client, load).await?;
    let name = target.topic.as_str();
    client.queue(name).declare(&QueueSpec::on([name])).await?;
    describe(&target).await?;
    let resident = || nodes.pids().into_iter().map(process::resident_bytes).collect::<Vec<_>>();
    let at_start = resident();
    if args.memory {
        Box::pin(fill_tail_caches(load, nodes, client, output)).await?;
        sleep(SETTLE_TIME).await;
    }
    let empty = resident();
    preload(&target, load, args.records, &Arc::default(), Some(nodes), output).await?;
    let backlog = describe(&target).await?.summary.counts.ready;
    if args.memory {
        sleep(SETTLE_TIME).await;
    }
    let with_backlog = resident();
    output.note("processing the backlog");
    let (processed, verified) = Box::pin(measure(args, &target, backlog, nodes)).await?;
    let memory = args.memory.then(|| QueueMemory::new(at_start, empty, with_backlog, resident()));
    output.note("verifying");
    Box::pin(verify(&target, backlog, verified)).await?;
    Ok(QueueReport {
        bench: "queue",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        round_trip_ms: nodes.round_trip_ms(),
        load: Load::clone(load),
        workers: args.workers,
        per_receive: args.per_receive,
        backlog,
        ran_dry: verified.records == backlog,
        processed,
        verified,
        memory,
    })
}

async fn create_topic(client: &Client, load: &Load) -> Result<Arc<Target>, Failure> {
    let topic = target::unique_name();
    target::create(client, &topic, load).await?;
    Target::open(client, topic).await.map(Arc::new)
}

/// Fills the tail cache of each node from a topic that has no queue.
async fn fill_tail_caches(
    load: &Arc<Load>,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    output.note("filling the tail caches");
    let target = create_topic(client, load).await?;
    let Some([bytes]) = counters(&target, [TAIL_CACHE_LIMIT]).await else {
        return Err(Failure::new(
            Exit::Failed,
            format!("a node did not report {TAIL_CACHE_LIMIT}"),
        ));
    };
    let record_bytes = u64::try_from(load.record_bytes).expect("at most 1 MiB");
    let records = CACHE_FILLS * bytes / u64::from(target.replicas) / record_bytes;
    preload(&target, load, records, &Arc::default(), Some(nodes), output).await
}

/// Describes the queue once all of its partitions are available.
async fn describe(target: &Target) -> Result<QueueView, Failure> {
    let queue = target.client.queue(target.topic.as_str());
    let deadline = Instant::now() + target.client.timeout();
    let mut backoff = Backoff::default();
    loop {
        let view = queue.describe().await?;
        let missing = view.summary.unavailable_partitions;
        if missing == 0 {
            return Ok(view);
        }
        if Instant::now() >= deadline {
            let message = format!("{missing} partitions of queue {} are unavailable", queue.name());
            return Err(Failure::new(Exit::Unavailable, message));
        }
        sleep(backoff.next(None)).await;
    }
}

/// Runs the workers, and returns their figures and all records that they acknowledged. If they
/// finish the backlog during the warm-up, the figures describe the warm-up.
async fn measure(
    args: &QueueBenchArgs,
    target: &Arc<Target>,
    backlog: u64,
    nodes: &TemporaryCluster,
) -> Result<(QueueThroughput, Tally), Failure> {
    let mut before = ResourceSnapshot::take(target, Some(nodes)).await;
    let Schedule { mut start, warm_up_end, end } = Schedule::begin(&args.span);
    let shared = Arc::new(QueueLoad {
        target: Arc::clone(target),
        per_receive: args.per_receive,
        backlog,
        end,
        acknowledged: AtomicU64::new(0),
        recorder: Recorder::default(),
    });
    let workers = (0..args.workers).map(|number| Arc::clone(&shared).work(number));
    let mut finished = pin!(join_workers(workers.collect()));
    let tally = if let Ok(result) = timeout_at(warm_up_end, &mut finished).await {
        result?
    } else {
        before = ResourceSnapshot::take(target, Some(nodes)).await;
        drop(shared.recorder.take());
        start = Instant::now();
        finished.await?
    };
    let window = start.elapsed();
    let counts = shared.recorder.take();
    let after = ResourceSnapshot::take(target, Some(nodes)).await;
    let cost = after.since(&before, &counts, window, target.replicas, Some(nodes), Vec::new());
    let throughput = QueueThroughput {
        seconds: window.as_secs_f64(),
        records_per_second: rate(counts.records, window),
        refused_requests: counts.rejected,
        latency_ms: counts.latency(),
        broker_cpu_seconds_per_million: cost.broker_cpu_seconds_per_million,
        client_cpu_seconds_per_million: cost.client_cpu_seconds_per_million,
        flushes_per_second: cost.flushes_per_second,
    };
    Ok((throughput, tally))
}

async fn join_workers(mut workers: JoinSet<Result<Tally, Failure>>) -> Result<Tally, Failure> {
    let mut tally = Tally::default();
    while let Some(joined) = workers.join_next().await {
        tally += joined.map_err(|error| Failure::new(Exit::Failed, error.to_string()))??;
    }
    Ok(tally)
}

/// Checks that the workers acknowledged exactly the records below the queue's start offsets, each
/// of them once, and that all other records are still ready.
async fn verify(target: &Target, backlog: u64, acknowledged: Tally) -> Result<(), Failure> {
    let view = describe(target).await?;
    let mut finished = Tally::default();
    for partition in &view.partitions {
        let mut offsets = 0..partition.start_offset;
        let add = |item: ReadbackItem<'_>| {
            if let ReadbackItem::Record(value) = item
                && offsets.next().is_some()
            {
                finished += Tally::of(value);
            }
        };
        walk(target, partition.partition, add).await?;
    }
    let counts = view.summary.counts;
    let Tally { records, hash, .. } = acknowledged;
    if finished == acknowledged
        && counts.acknowledged_total == records
        && counts.ready + records == backlog
    {
        return Ok(());
    }
    let message = format!(
        "the workers acknowledged {records} of {backlog} records with hash {hash:016x}, but the queue has moved past {} \
         with hash {:016x}, and reports {} acknowledged, {} locked and {} ready",
        finished.records, finished.hash, counts.acknowledged_total, counts.locked, counts.ready
    );
    Err(Failure::new(Exit::Failed, message))
}
