//! Change notification: after each update, the producer publishes a notice that contains only the
//! partition and offset of the updated record. A consumer that needs the contents fetches the
//! record from there.
//!
//! ```sh
//! cargo run --example notification
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::consumer::StartPosition;
use client::{Consumer, PartitionId, Producer, TopicName, TopicPartition};
use cluster::{Cluster, Outcome};
use std::process::ExitCode;

const BOOK: &str = include_str!("data/alice.txt");

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    let paragraphs = cluster.create_topic("paragraphs", 3).await?;
    cluster.create_topic("updated", 1).await?;

    // Publish each record's location only after the record has been acknowledged.
    let producer = Producer::builder(cluster.servers()).build()?;
    for (number, text) in BOOK.lines().enumerate() {
        let key = format!("paragraph {}", number + 1);
        let sent = producer.send("paragraphs", &key, text).await?.await?;
        let location = format!("{}:{}", sent.partition, sent.offset);
        producer.send("updated", &key, location).await?;
    }
    producer.close().await?;

    let mut notices = Consumer::builder(cluster.servers()).build()?;
    notices.assign_topic("updated", StartPosition::Earliest).await?;
    let mut records = Consumer::builder(cluster.servers()).build()?;
    for _ in BOOK.lines() {
        let notice = notices.next().await?;
        let (partition, offset) = parse_location(&notice.text())?;
        let text = fetch(&mut records, &paragraphs, partition, offset).await?;
        println!("{} was updated: {} bytes at {partition}:{offset}", notice.key_text(), text.len());
    }
    println!("{} notices, each with its record", BOOK.lines().count());
    cluster.stop().await
}

/// Fetches the value of the record at a given partition and offset.
async fn fetch(
    records: &mut Consumer,
    topic: &TopicName,
    partition: PartitionId,
    offset: u64,
) -> Outcome<String> {
    let topic_partition = TopicPartition::new(topic.clone(), partition);
    records.assign([(topic_partition, StartPosition::Offset(offset))])?;
    let record = records.next().await?;
    if record.offset != offset {
        return Err(format!("requested offset {offset}, but received {}", record.offset).into());
    }
    Ok(record.text().into_owned())
}

fn parse_location(text: &str) -> Outcome<(PartitionId, u64)> {
    let (partition, offset) = text.split_once(':').ok_or("a notice is not partition:offset")?;
    Ok((PartitionId(partition.parse()?), offset.parse()?))
}
