//! Stream processing: counts words as the text arrives, and writes each updated count to a second
//! topic, keyed by the word. A consumer that reads that topic to the end has the current count of
//! every word.
//!
//! ```sh
//! cargo run --example word_count
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::consumer::StartPosition;
use client::{Consumer, PartitionId, Producer, TopicName};
use cluster::{Cluster, Outcome};
use std::collections::BTreeMap;
use std::process::ExitCode;

const BOOK: &str = include_str!("data/alice.txt");
const PARTITIONS: u32 = 3;

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    cluster.create_topic("lines", PARTITIONS).await?;
    let counts_topic = cluster.create_topic("counts", PARTITIONS).await?;
    let producer = Producer::builder(cluster.servers()).build()?;
    for (number, line) in BOOK.lines().enumerate() {
        producer.send("lines", number.to_string(), line).await?;
    }
    producer.flush().await?;

    let mut lines = Consumer::builder(cluster.servers())
        .group("word-count")
        .topics(["lines"])
        .manual_commit()
        .build()?;
    let mut counts = BTreeMap::<String, u64>::new();
    for _ in BOOK.lines() {
        let line = lines.next().await?;
        for word in words(&line.text()) {
            let count = counts.entry(word.clone()).or_default();
            *count += 1;
            producer.send("counts", &word, count.to_string()).await?;
        }
    }
    // Commit the input offsets only after the resulting counts have been acknowledged.
    producer.close().await?;
    lines.commit().await?;
    lines.close().await?;

    let stored = latest_counts(&cluster, &counts_topic).await?;
    if stored != counts {
        return Err("the counts in the topic differ from the computed counts".into());
    }
    let mut by_frequency: Vec<_> = stored.iter().collect();
    by_frequency.sort_by_key(|(word, count)| (std::cmp::Reverse(**count), *word));
    for (word, count) in by_frequency.iter().take(5) {
        println!("{count:>4}  {word}");
    }
    let total: u64 = stored.values().sum();
    println!("{total} words, {} distinct", stored.len());
    cluster.stop().await
}

/// Reads the counts topic to the end and returns the latest count of each word.
async fn latest_counts(cluster: &Cluster, topic: &TopicName) -> Outcome<BTreeMap<String, u64>> {
    let mut consumer = Consumer::builder(cluster.servers()).build()?;
    consumer.assign_topic(topic.as_str(), StartPosition::Earliest).await?;
    let mut total = 0;
    for partition in (0..PARTITIONS).map(PartitionId) {
        total += consumer.client().offset_range(topic, partition).await?.high_watermark;
    }
    let mut latest = BTreeMap::new();
    for _ in 0..total {
        let record = consumer.next().await?;
        latest.insert(record.key_text().into_owned(), record.text().parse()?);
    }
    Ok(latest)
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|c: char| !c.is_alphabetic() && c != '’');
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}
