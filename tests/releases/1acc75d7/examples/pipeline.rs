//! An exactly-once consume-transform-produce pipeline. The worker can be killed at any moment and
//! restarted without losing or duplicating output.
//!
//! The worker splits each record of `sentences` into words and appends them to the partition of
//! `words` with the same number. The last record of each output batch has a header with the next
//! input offset. That record is the worker's checkpoint, and it is written atomically with the
//! output. Each append is conditional (`If-Match`) on the checkpoint still being the last record,
//! so neither a lost response nor a second worker can cause duplicates.
//!
//! The example runs the worker as a child process, has it abort midway, restarts it, and verifies
//! the output.
//!
//! ```sh
//! cargo run --example pipeline
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::consumer::StartPosition;
use client::{
    Acks, AppendRequest, Client, Consumer, PartitionId, Producer, TopicName, TopicPartition,
};
use cluster::{Cluster, Outcome, flag};
use protocol::batch::{BatchBuilder, Compression};
use std::process::ExitCode;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::Instant;

const BOOK: &str = include_str!("data/alice.txt");
const PARTITIONS: u32 = 3;
/// The record header that holds the next input offset.
const NEXT_INPUT_HEADER: &str = "next-input";
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> ExitCode {
    match flag("--die-after") {
        Some(batches) => cluster::run(run_worker(batches)).await,
        None => cluster::run(example()).await,
    }
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(3).await?;
    cluster.create_topic("sentences", PARTITIONS).await?;
    cluster.create_topic("words", PARTITIONS).await?;
    let producer = Producer::builder(cluster.servers()).build()?;
    for (number, sentence) in sentences().enumerate() {
        producer.send("sentences", number.to_string(), sentence).await?;
    }
    producer.close().await?;

    for (die_after, survives) in [(5, false), (9, false), (u64::MAX, true)] {
        let status = spawn_worker(&cluster, die_after).await?;
        if status.success() != survives {
            return Err(format!("the worker ended with {status}").into());
        }
        println!("the worker ended with {status}");
    }

    let mut actual = read_all(&cluster, "words").await?;
    let mut expected: Vec<String> = sentences().flat_map(words).map(str::to_owned).collect();
    actual.sort_unstable();
    expected.sort_unstable();
    if actual != expected {
        return Err(format!(
            "wrong output: found {} words, expected {}",
            actual.len(),
            expected.len()
        )
        .into());
    }
    println!("{} words, none lost or duplicated", actual.len());
    cluster.stop().await
}

fn sentences() -> impl Iterator<Item = &'static str> {
    BOOK.split_inclusive(['.', '!', '?']).filter(|sentence| words(sentence).next().is_some())
}

fn words(sentence: &str) -> impl Iterator<Item = &str> {
    let words = sentence.split(|c: char| !c.is_alphabetic() && c != '’');
    words.filter(|word| !word.is_empty())
}

/// Runs this program as a worker process and waits for it to exit.
async fn spawn_worker(cluster: &Cluster, die_after: u64) -> Outcome<std::process::ExitStatus> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--server", &cluster.servers().join(",")]);
    Ok(command.args(["--die-after", &die_after.to_string()]).status().await?)
}

/// Runs the worker, which resumes from the checkpoint in the output and processes the remaining
/// input.
async fn run_worker(die_after: String) -> Outcome<()> {
    let servers = flag("--server").ok_or("a worker needs --server")?;
    let servers: Vec<String> = servers.split(',').map(str::to_owned).collect();
    let mut remaining: u64 = die_after.parse()?;
    let input = TopicName::new("sentences")?;
    let output = TopicName::new("words")?;
    for partition in (0..PARTITIONS).map(PartitionId) {
        let client = Client::new(&servers, TIMEOUT);
        let mut consumer = Consumer::builder(servers.clone()).build()?;
        let end = client.offset_range(&input, partition).await?.high_watermark;
        let mut checkpoint = load_checkpoint(&mut consumer, &output, partition).await?;
        let topic_partition = TopicPartition::new(input.clone(), partition);
        consumer.assign([(topic_partition, StartPosition::Offset(checkpoint.next_input))])?;
        while checkpoint.next_input < end {
            let sentence = consumer.next().await?;
            checkpoint.next_input = sentence.offset + 1;
            append(
                &client,
                &output,
                partition,
                &words(&sentence.text()).collect::<Vec<_>>(),
                &mut checkpoint,
            )
            .await?;
            remaining -= 1;
            if remaining == 0 {
                // Simulate a power failure: nothing is closed or committed.
                std::process::abort();
            }
        }
    }
    Ok(())
}

/// The checkpoint of one partition, recovered from its output.
#[derive(Debug)]
struct Checkpoint {
    /// The offset of the last output record, or -1 if there is none.
    last_output: i64,
    next_input: u64,
}

async fn load_checkpoint(
    consumer: &mut Consumer,
    output: &TopicName,
    partition: PartitionId,
) -> Outcome<Checkpoint> {
    let end = consumer.client().offset_range(output, partition).await?.high_watermark;
    let Some(last) = end.checked_sub(1) else {
        return Ok(Checkpoint { last_output: -1, next_input: 0 });
    };
    let topic_partition = TopicPartition::new(output.clone(), partition);
    consumer.assign([(topic_partition, StartPosition::Offset(last))])?;
    let record = consumer.next().await?;
    let header = record.headers.iter().find(|header| header.name == NEXT_INPUT_HEADER);
    let value =
        header.and_then(|header| header.value.as_deref()).ok_or("the output has no checkpoint")?;
    let next_input = std::str::from_utf8(value)?.parse()?;
    Ok(Checkpoint { last_output: i64::try_from(last)?, next_input })
}

/// Appends `words` with the new checkpoint on the last one. Fails if the output has changed since
/// `checkpoint` was read.
async fn append(
    client: &Client,
    output: &TopicName,
    partition: PartitionId,
    words: &[&str],
    checkpoint: &mut Checkpoint,
) -> Outcome<()> {
    let next_input = checkpoint.next_input.to_string();
    let mut batch = BatchBuilder::new();
    for (number, word) in words.iter().enumerate() {
        let is_last = number + 1 == words.len();
        let header = is_last.then_some((NEXT_INPUT_HEADER, Some(next_input.as_bytes())));
        batch.push(0, None, Some(word.as_bytes()), header);
    }
    let request = AppendRequest {
        topic: output,
        partition,
        acks: Acks::Quorum,
        leader: None,
        after: Some(checkpoint.last_output),
    };
    let batch = batch.finish(Compression::None).into_bytes();
    client.append(request, batch, Instant::now() + TIMEOUT).await?;
    checkpoint.last_output += i64::try_from(words.len())?;
    Ok(())
}

/// Reads the values of all records in a topic.
async fn read_all(cluster: &Cluster, topic: &str) -> Outcome<Vec<String>> {
    let mut consumer = Consumer::builder(cluster.servers()).build()?;
    consumer.assign_topic(topic, StartPosition::Earliest).await?;
    let name = TopicName::new(topic)?;
    let mut total = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        total += cluster.client().offset_range(&name, partition).await?.high_watermark;
    }
    let mut values = Vec::new();
    for _ in 0..total {
        values.push(consumer.next().await?.text().into_owned());
    }
    Ok(values)
}
