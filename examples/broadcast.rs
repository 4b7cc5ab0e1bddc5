//! Broadcast: two consumer groups each read the entire topic, at their own pace.
//!
//! ```sh
//! cargo run --example broadcast
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::{Consumer, Producer};
use cluster::{Cluster, Outcome};
use std::process::ExitCode;

const BOOK: &str = include_str!("data/alice.txt");

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(Box::pin(example())).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    cluster.create_topic("book", 2).await?;
    let producer = Producer::builder(cluster.servers()).build()?;
    for (number, paragraph) in BOOK.lines().enumerate() {
        producer.send("book", number.to_string(), paragraph).await?;
    }
    producer.close().await?;

    let (readers, counters) = tokio::try_join!(
        receive(&cluster, "readers", |text| text.contains("Rabbit")),
        receive(&cluster, "counters", |text| text.contains("Dinah")),
    )?;
    println!("readers: {} paragraphs, the Rabbit in {}", readers.0, readers.1);
    println!("counters: {} paragraphs, Dinah in {}", counters.0, counters.1);
    if readers.0 != counters.0 {
        return Err("a group did not receive all records".into());
    }
    cluster.stop().await
}

/// Reads the entire topic as a member of `group`. Returns the number of records and how many of
/// them match `predicate`.
async fn receive(
    cluster: &Cluster,
    group: &str,
    predicate: impl Fn(&str) -> bool,
) -> Outcome<(usize, usize)> {
    let mut consumer =
        Consumer::builder(cluster.servers()).group(group).topics(["book"]).build()?;
    let mut received = 0;
    let mut matched = 0;
    while received < BOOK.lines().count() {
        let record = consumer.next().await?;
        received += 1;
        matched += usize::from(predicate(&record.text()));
    }
    consumer.close().await?;
    Ok((received, matched))
}
