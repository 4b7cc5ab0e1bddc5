//! Consume, transform, produce: splits lines into words exactly once. Each transaction writes the
//! words of one poll and commits the consumer's offsets. The first worker stops in the middle of a
//! poll, and a second one takes over.
//!
//! ```sh
//! cargo run --example exactly_once
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::consumer::PartitionEvent;
use client::producer::NewRecord;
use client::{Client, Consumer, Isolation, PartitionId, TopicName, TopicPartition};
use cluster::{Cluster, Outcome};
use std::process::ExitCode;
use std::time::Duration;

const BOOK: &str = include_str!("data/alice.txt");
const LINES_PER_POLL: usize = 3;
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    let client = cluster.client();
    let lines = TopicPartition::new(cluster.create_topic("lines", 1).await?, PartitionId(0));
    let words = cluster.create_topic("words", 1).await?;
    let producer = client.producer().build()?;
    for line in BOOK.lines() {
        producer.send_record(NewRecord::to("lines").value(line)).await?;
    }
    producer.close().await?;
    let end = client.offset_range(&lines.topic, lines.partition).await?.high_watermark;

    // The first worker commits one poll, and stops after it has received the next.
    let mut worker = join(&client)?;
    while process_poll(&mut worker).await? == 0 {}
    worker.poll(POLL_TIMEOUT).await?;
    worker.close().await?;

    // The second worker starts at the offset that was committed together with the last words.
    let mut worker = join(&client)?;
    while worker.position(&lines) != Some(end) {
        process_poll(&mut worker).await?;
    }
    worker.close().await?;

    println!("{} words from {end} lines", count_records(&client, words).await?);
    cluster.stop().await
}

fn join(client: &Client) -> Outcome<Consumer> {
    let builder = client.consumer().group("splitter").topics(["lines"]).manual_commit();
    Ok(builder.records_max(LINES_PER_POLL).build()?)
}

/// Processes one poll in one transaction, and returns the number of lines that it committed.
async fn process_poll(consumer: &mut Consumer) -> Outcome<usize> {
    let lines = consumer.poll(POLL_TIMEOUT).await?;
    if lines.is_empty() {
        return Ok(0);
    }
    let mut builder = consumer.client().transaction();
    for line in &lines {
        for word in line.text().split_whitespace() {
            builder.push(&NewRecord::to("words").value(word));
        }
    }
    builder.offsets_of(consumer)?;
    let mut transaction = builder.build()?;
    loop {
        match transaction.commit().await {
            Ok(_) => return Ok(lines.len()),
            // The same transaction can be sent any number of times, and takes effect once.
            Err(error) if error.is_transient() => eprintln!("retrying: {error}"),
            // The group has given the partition to another worker, which processes these lines
            // instead.
            Err(error) if error.is_fenced() => {
                consumer.seek_to_committed()?;
                return Ok(0);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Counts the committed records of a topic. Transaction markers take offsets too, so the end offset
/// is larger.
async fn count_records(client: &Client, topic: TopicName) -> Outcome<u32> {
    let offsets = client.log_offsets(&topic, PartitionId(0)).await?.readable(Isolation::Committed);
    let mut consumer = client.consumer().build()?;
    consumer.assign_range(TopicPartition::new(topic, PartitionId(0)), offsets)?;
    let mut count = 0;
    loop {
        match consumer.poll_batch(POLL_TIMEOUT).await? {
            Some((_, PartitionEvent::Batch { batch, .. })) => count += batch.record_count(),
            Some((_, PartitionEvent::End)) => return Ok(count),
            Some((_, PartitionEvent::Failed(error))) => return Err(error.into()),
            None => {}
        }
    }
}
