//! `ottla tour`: a self-checking demonstration of replication and failover on this machine. The
//! command:
//!
//! 1. starts three nodes as child processes;
//! 2. creates a topic that is replicated to all three;
//! 3. writes a book, one record per word, and kills a leader with `kill -9` half-way;
//! 4. reads everything back from the surviving nodes, and compares it with the book.
//!
//! A slow machine does not fail the tour: each step waits for a condition, reports what it is
//! waiting for, and times out only after [`STEP_TIMEOUT`]. The processes and their data are removed
//! whether the tour succeeds or fails.

mod book;

use super::demo::{self, Plan, TemporaryCluster, TemporaryClusterOptions};
use book::Word;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::program;
use cli::size::Count;
use cli::stop::ShutdownSignals;
use client::consumer::{Record, StartPosition};
use client::producer::{Delivery, NewRecord};
use client::{Client, Consumer, NewTopic, Producer};
use protocol::{PartitionId, TopicName};
use rustix::process::Signal;
use serde::Serialize;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// The timeout of each step, long enough for a very slow machine.
const STEP_TIMEOUT: Duration = Duration::from_mins(15);
/// The interval between progress messages of a slow step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const TOPIC: &str = "wonderland";
const PARTITIONS: u32 = 6;

/// The result of a tour. Only a successful tour has one.
#[derive(Debug, Serialize)]
struct TourReport {
    holds: bool,
    records: usize,
    keys: usize,
    partitions: u32,
    killed: KilledNode,
    /// The time from the kill until all records were acknowledged, including the second half of the
    /// book.
    seconds_from_kill_to_end: f64,
}

/// The node that was killed half-way.
#[derive(Debug, Serialize)]
struct KilledNode {
    node: u64,
    pid: Option<u32>,
    /// The partitions that it led.
    led: Vec<u32>,
}

/// Runs the tour and cleans up afterwards.
#[boxed(?Send)]
pub async fn run(output: &mut Output) -> Result<Exit, Failure> {
    let mut signals = ShutdownSignals::listen()?;
    output.note(
        "This tour starts three local nodes, writes a book to them, and kills one node half-way.\n\
         It leaves no processes or data behind.\n",
    );
    output.note("1. Start three nodes as separate processes");
    let start_cluster =
        TemporaryCluster::start(TemporaryClusterOptions::unsecured(None), STEP_TIMEOUT);
    let start_step = run_step("the nodes form a cluster", output, start_cluster);
    let (nodes, client) = signals.run_cancellable(start_step).await?;
    let result = signals.run_cancellable(Box::pin(run_steps(&nodes, &client, output))).await;
    nodes.stop().await;
    let report = result?;
    output.result(&report, TourReport::summary)?;
    output.flush()?;
    output.note(next_steps());
    Ok(Exit::Done)
}

async fn run_steps(
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<TourReport, Failure> {
    for (id, http, pid) in nodes.running() {
        output.note(format!("     node {id}: http://{http}, process {pid}"));
    }
    let topic = TopicName::new(TOPIC).expect("the topic name is valid");

    output
        .note(format!("2. Create a topic with {PARTITIONS} partitions, replicated to every node"));
    run_step("the topic is created", output, create_topic(client, &topic)).await?;

    let words = book::words();
    output.note(format!(
        "3. Write \"Alice's Adventures in Wonderland\": {} words, one record each, keyed by chapter, with \
         the {} chapters interleaved",
        Count(to_u64(words.len())),
        book::chapter_count(),
    ));
    let (killed, seconds_from_kill_to_end) =
        write_book(&words, nodes, client, &topic, output).await?;

    output.note("4. Read everything back from the two surviving nodes, and compare");
    let survivors: Vec<String> = nodes.addresses_except(killed.node);
    let records =
        run_step("everything is read", output, read_all(survivors, client, &topic)).await?;
    book::compare(&words, &records)
        .map_err(|reason| Failure::new(Exit::Failed, format!("verification failed: {reason}")))?;
    Ok(TourReport {
        holds: true,
        records: records.len(),
        keys: book::chapter_count(),
        partitions: PARTITIONS,
        killed,
        seconds_from_kill_to_end,
    })
}

/// Runs a step with a timeout, and periodically reports what it is waiting for.
async fn run_step<T>(
    condition: &str,
    output: &Output,
    future: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut future = std::pin::pin!(future);
    let start = Instant::now();
    let mut ticker = interval_at(start + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    loop {
        tokio::select! {
            result = &mut future => return result,
            _ = ticker.tick() => {}
        }
        let seconds = start.elapsed().as_secs();
        if start.elapsed() >= STEP_TIMEOUT {
            let message = format!("timed out after {seconds} s waiting until {condition}");
            return Err(Failure::new(Exit::Unavailable, message));
        }
        output.note(format!("     waiting until {condition} ({seconds} s)"));
    }
}

/// Creates the topic. Retries transient errors, which is safe because creation is idempotent.
async fn create_topic(client: &Client, topic: &TopicName) -> Result<(), Failure> {
    let new_topic = NewTopic {
        partitions: Some(PARTITIONS),
        replication_factor: Some(3),
        ..NewTopic::default()
    };
    loop {
        match client.create(topic, &new_topic).await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_transient() => tokio::time::sleep(RETRY_BACKOFF).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// The delay between retries.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Writes all words. After the first half, kills the node that leads the most partitions while
/// records are in flight. Returns that node and the seconds from the kill until all records were
/// acknowledged.
async fn write_book(
    words: &[Word],
    nodes: &TemporaryCluster,
    client: &Client,
    topic: &TopicName,
    output: &Output,
) -> Result<(KilledNode, f64), Failure> {
    let producer = Producer::builder(nodes.addresses()).delivery_timeout(STEP_TIMEOUT).build()?;
    let (first, second) = words.split_at(words.len() / 2);
    let (in_flight, rest) = second.split_at(second.len() / 2);
    let sent = async { await_acks(send(&producer, first).await?).await };
    run_step("the first half is acknowledged", output, sent).await?;

    let killed =
        run_step("leaders are known", output, busiest_leader(nodes, client, topic)).await?;
    let deliveries = send(&producer, in_flight).await?;
    nodes.signal(killed.node, Signal::KILL);
    let killed_at = Instant::now();
    output.note(format!(
        "     {} records acknowledged; sent kill -9 to node {}, which leads partitions {}",
        Count(to_u64(first.len())),
        killed.node,
        format_partitions(&killed.led),
    ));
    let sent = async {
        await_acks(deliveries).await?;
        await_acks(send(&producer, rest).await?).await
    };
    run_step("the second half is acknowledged", output, sent).await?;
    let seconds = killed_at.elapsed().as_secs_f64();
    output.note(format!(
        "     all {} records acknowledged, {seconds:.2} s after the kill",
        Count(to_u64(words.len()))
    ));
    producer.close().await.map_err(Failure::from)?;
    Ok((killed, seconds))
}

/// Queues the words with the producer, which sends them in the background.
async fn send(producer: &Producer, words: &[Word]) -> Result<Vec<Delivery>, Failure> {
    let mut deliveries = Vec::with_capacity(words.len());
    for word in words {
        let record = NewRecord::to(TOPIC).key(word.chapter).value(word.text);
        deliveries.push(producer.send_record(record).await?);
    }
    Ok(deliveries)
}

async fn await_acks(deliveries: Vec<Delivery>) -> Result<(), Failure> {
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Returns the node that leads the most partitions.
async fn busiest_leader(
    nodes: &TemporaryCluster,
    client: &Client,
    topic: &TopicName,
) -> Result<KilledNode, Failure> {
    loop {
        let mut led: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for partition in client.describe(topic).await?.partitions {
            if let Some(leader) = partition.leader {
                led.entry(leader).or_default().push(partition.partition);
            }
        }
        if let Some((node, led)) = led.into_iter().max_by_key(|(_, led)| led.len()) {
            let pid = nodes.running().find(|(id, _, _)| *id == node).map(|(_, _, pid)| pid);
            return Ok(KilledNode { node, pid, led });
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Reads all records of the topic, in offset order within each partition.
async fn read_all(
    servers: Vec<String>,
    client: &Client,
    topic: &TopicName,
) -> Result<Vec<Record>, Failure> {
    let mut expected = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        expected += client.offset_range(topic, partition).await?.high_watermark;
    }
    let mut consumer = Consumer::builder(servers).request_timeout(STEP_TIMEOUT).build()?;
    consumer.assign_topic(TOPIC, StartPosition::Earliest).await?;
    let mut records = Vec::new();
    while to_u64(records.len()) < expected {
        records.extend(consumer.poll(PROGRESS_INTERVAL).await?);
    }
    consumer.close().await?;
    Ok(records)
}

impl TourReport {
    fn summary(&self) -> String {
        format!(
            "Verified: {} records written, the same {} read back. No record was lost or duplicated, and \
             every chapter is in order.",
            Count(to_u64(self.records)),
            Count(to_u64(self.records)),
        )
    }
}

/// Returns the commands to suggest after the tour.
fn next_steps() -> String {
    let ottla = program::name();
    // Another demo may already be using the default ports.
    let demo = if Plan::are_ports_free(Path::new(demo::DEFAULT_DATA_DIR)) {
        "demo"
    } else {
        "demo --any-port --data demo-2"
    };
    format!(
        "\n\
         What to try next:\n  \
         {ottla} {demo}      start a long-running cluster and print example commands\n  \
         {ottla} --help    list all commands"
    )
}

fn format_partitions(partitions: &[u32]) -> String {
    partitions.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

fn to_u64(length: usize) -> u64 {
    u64::try_from(length).expect("a usize fits in a u64")
}
