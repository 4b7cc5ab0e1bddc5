//! `ottla tour`: what Ottla does, shown and checked on this machine in one command.
//!
//! 1. starts three nodes, each a process of this same program;
//! 2. creates a topic that all three keep;
//! 3. writes a book, a record a word, and kills a leader with `kill -9` half-way;
//! 4. reads everything back from the nodes that are left, and compares.
//!
//! No step fails because the machine is slow: each waits for a condition, says what it waits for, and gives
//! up only after [`STEP_PATIENCE`]. Processes and data are removed however it ends.

mod book;

use super::demo::{self, Nodes, NodesWanted, Plan};
use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::program;
use super::size::Count;
use super::stop::Stop;
use book::Word;
use client::consumer::{Place, Record};
use client::producer::{Delivery, NewRecord};
use client::{Client, Consumer, NewTopic, Producer};
use protocol::{PartitionId, TopicName};
use rustix::process::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// A step that takes longer has failed, however slow the machine is.
const STEP_PATIENCE: Duration = Duration::from_mins(15);
/// How often a step that takes long says what it waits for.
const TELL_EVERY: Duration = Duration::from_secs(10);
const TOPIC: &str = "wonderland";
const PARTITIONS: u32 = 6;

/// What the tour came to; only a tour on which everything held has a result.
#[derive(Debug, Serialize)]
struct Held {
    holds: bool,
    records: usize,
    keys: usize,
    partitions: u32,
    killed: Killed,
    /// From the kill until everything was acknowledged, the second half of the book included.
    seconds_from_kill_to_end: f64,
}

/// The node that was killed half-way.
#[derive(Debug, Serialize)]
struct Killed {
    node: u64,
    pid: Option<u32>,
    /// The partitions that it led.
    led: Vec<u32>,
}

/// Shows everything, and removes it again.
pub(super) async fn run(output: &mut Output) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    output.note(
        "Three nodes on this machine, a book written to them, and a kill -9 half-way.\n\
         Nothing of it stays behind.\n",
    );
    output.note("1. Start three nodes, each a process of its own");
    let starting = Nodes::start(NodesWanted::open(None), STEP_PATIENCE);
    let started = step("the nodes find each other", output, starting);
    let (nodes, client) = stop.unless(started).await?;
    let shown = stop.unless(Box::pin(show(&nodes, &client, output))).await;
    nodes.stop().await;
    let held = shown?;
    output.result(&held, Held::shown)?;
    output.flush()?;
    output.note(what_next());
    Ok(Exit::Done)
}

async fn show(nodes: &Nodes, client: &Client, output: &Output) -> Result<Held, Failure> {
    for (id, http, pid) in nodes.running() {
        output.note(format!("     node {id}: http://{http}, process {pid}"));
    }
    let topic = TopicName::new(TOPIC).expect("a plain word");

    output
        .note(format!("2. Create a topic of {PARTITIONS} partitions; each node has a copy of all"));
    step("the topic is there", output, create(client, &topic)).await?;

    let words = book::words();
    output.note(format!(
        "3. Write \"Alice's Adventures in Wonderland\": {} words, a record each; {} writers, each with a \
         chapter as its key",
        Count(count(words.len())),
        book::chapter_count(),
    ));
    let (killed, seconds_from_kill_to_end) = write(&words, nodes, client, &topic, output).await?;

    output.note("4. Read everything back from the two nodes that are left, and compare");
    let left: Vec<String> = nodes.addresses_but(killed.node);
    let read = step("everything is read", output, read(left, client, &topic)).await?;
    book::compare(&words, &read)
        .map_err(|why| Failure::new(Exit::Failed, format!("it does NOT hold: {why}")))?;
    Ok(Held {
        holds: true,
        records: read.len(),
        keys: book::chapter_count(),
        partitions: PARTITIONS,
        killed,
        seconds_from_kill_to_end,
    })
}

/// Does a step. While it takes long, says what it waits for.
async fn step<T>(
    what: &str,
    output: &Output,
    doing: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut doing = std::pin::pin!(doing);
    let begun = Instant::now();
    let mut every = interval_at(begun + TELL_EVERY, TELL_EVERY);
    loop {
        tokio::select! {
            done = &mut doing => return done,
            _ = every.tick() => {}
        }
        let seconds = begun.elapsed().as_secs();
        if begun.elapsed() >= STEP_PATIENCE {
            let message = format!("waited {seconds} s until {what}, in vain");
            return Err(Failure::new(Exit::Unavailable, message));
        }
        output.note(format!("     waiting until {what} ({seconds} s)"));
    }
}

/// Creates the topic; asks again while that may help, since creating it twice is creating it once.
async fn create(client: &Client, topic: &TopicName) -> Result<(), Failure> {
    let new = NewTopic {
        partitions: Some(PARTITIONS),
        replication_factor: Some(3),
        ..NewTopic::default()
    };
    loop {
        match client.create(topic, &new).await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_passing() => tokio::time::sleep(PAUSE).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Writes all words. After the first half the node that leads most partitions is killed, with records
/// under way. Gives who that was, and the seconds from then until everything was acknowledged.
async fn write(
    words: &[Word],
    nodes: &Nodes,
    client: &Client,
    topic: &TopicName,
    output: &Output,
) -> Result<(Killed, f64), Failure> {
    let producer = Producer::builder(nodes.addresses()).delivery_timeout(STEP_PATIENCE).build()?;
    let (first, second) = words.split_at(words.len() / 2);
    let (under_way, rest) = second.split_at(second.len() / 2);
    let sent = async { acknowledged(send(&producer, first).await?).await };
    step("the first half is acknowledged", output, sent).await?;

    let killed = step("leaders are known", output, busiest(nodes, client, topic)).await?;
    let deliveries = send(&producer, under_way).await?;
    nodes.signal(killed.node, Signal::KILL);
    let begun = Instant::now();
    output.note(format!(
        "     {} are acknowledged; kill -9 of node {}, which leads partitions {}",
        Count(count(first.len())),
        killed.node,
        listed(&killed.led),
    ));
    let sent = async {
        acknowledged(deliveries).await?;
        acknowledged(send(&producer, rest).await?).await
    };
    step("the second half is acknowledged", output, sent).await?;
    let seconds = begun.elapsed().as_secs_f64();
    output.note(format!(
        "     all {} are acknowledged, {seconds:.2} s after the kill",
        Count(count(words.len()))
    ));
    producer.close().await.map_err(Failure::from)?;
    Ok((killed, seconds))
}

/// Hands records over; they are sent in the background.
async fn send(producer: &Producer, words: &[Word]) -> Result<Vec<Delivery>, Failure> {
    let mut deliveries = Vec::with_capacity(words.len());
    for word in words {
        let record = NewRecord::to(TOPIC).key(word.chapter).value(word.text);
        deliveries.push(producer.send_record(record).await?);
    }
    Ok(deliveries)
}

async fn acknowledged(deliveries: Vec<Delivery>) -> Result<(), Failure> {
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// The node that leads most partitions.
async fn busiest(nodes: &Nodes, client: &Client, topic: &TopicName) -> Result<Killed, Failure> {
    loop {
        let mut led: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for partition in client.describe(topic).await?.partitions {
            if let Some(leader) = partition.leader {
                led.entry(leader).or_default().push(partition.partition);
            }
        }
        if let Some((node, led)) = led.into_iter().max_by_key(|(_, led)| led.len()) {
            let pid = nodes.running().find(|(id, _, _)| *id == node).map(|(_, _, pid)| pid);
            return Ok(Killed { node, pid, led });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// All records of the topic, in the order of each partition.
async fn read(
    servers: Vec<String>,
    client: &Client,
    topic: &TopicName,
) -> Result<Vec<Record>, Failure> {
    let mut expected = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        expected += client.ends(topic, partition).await?.high_watermark;
    }
    let mut consumer = Consumer::builder(servers).request_timeout(STEP_PATIENCE).build()?;
    consumer.assign_topic(TOPIC, Place::Earliest).await?;
    let mut records = Vec::new();
    while count(records.len()) < expected {
        records.extend(consumer.poll(TELL_EVERY).await?);
    }
    consumer.close().await?;
    Ok(records)
}

impl Held {
    fn shown(&self) -> String {
        format!(
            "It holds: {} records written, the same {} read back. Nothing lost, nothing twice, every \
             chapter in its order.",
            Count(count(self.records)),
            Count(count(self.records)),
        )
    }
}

/// Commands to copy.
fn what_next() -> String {
    let ottla = program::name();
    // Another demo may run here.
    let demo =
        if Plan::is_free(Path::new(demo::DATA)) { "demo" } else { "demo --any-port --data demo-2" };
    format!(
        "\n\
         What to try next:\n  \
         {ottla} {demo}      a cluster that stays; it shows what to type in a second terminal\n  \
         {ottla} --help    all commands"
    )
}

fn listed(partitions: &[u32]) -> String {
    partitions.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

fn count(length: usize) -> u64 {
    u64::try_from(length).expect("a usize has 64 bits at most")
}
