//! Batch processing: selects one day's records by timestamp, prints a summary of them, and exits.
//! Later records are left for the next run.
//!
//! ```sh
//! cargo run --example etl
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;
mod request;

use client::consumer::StartPosition;
use client::producer::NewRecord;
use client::{Consumer, PartitionId, Producer, TopicPartition};
use cluster::{Cluster, Outcome};
use request::Request;
use std::collections::BTreeMap;
use std::process::ExitCode;

const LOG: &str = include_str!("data/nasa-1995.log");
const PARTITIONS: u32 = 3;
/// The day to process, as a half-open range of RFC 3339 times. The space center's time zone is four
/// hours behind UTC.
const DAY: (&str, &str) = ("1995-07-01T00:00:00-04:00", "1995-07-02T00:00:00-04:00");

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    let topic = cluster.create_topic("requests", PARTITIONS).await?;
    let producer = Producer::builder(cluster.servers()).build()?;
    for line in LOG.lines() {
        let request = Request::parse(line)?;
        let record = NewRecord::to("requests").key(request.host).value(line);
        producer.send_record(record.timestamp(request.at_ms)).await?;
    }
    producer.close().await?;

    // Extract: read each partition from the day's first record up to the first record of the next
    // day.
    let mut consumer = Consumer::builder(cluster.servers()).build()?;
    let start = parse_millis(DAY.0)?;
    let end = parse_millis(DAY.1)?;
    let mut ranges = BTreeMap::new();
    for partition in (0..PARTITIONS).map(PartitionId) {
        let first = consumer.client().offset_at(&topic, partition, start).await?;
        let next_day = consumer.client().offset_at(&topic, partition, end).await?;
        if first < next_day {
            ranges.insert(TopicPartition::new(topic.clone(), partition), (first, next_day));
        }
    }
    let positions = ranges
        .iter()
        .map(|(partition, (first, _))| (partition.clone(), StartPosition::Offset(*first)));
    consumer.assign(positions)?;

    // Transform: sum the requests and bytes by file type.
    let mut kinds = BTreeMap::<String, (u64, u64)>::new();
    while !ranges.is_empty() {
        let record = consumer.next().await?;
        let Some(&(_, next_day)) = ranges.get(&*record.at) else { continue };
        if record.offset < next_day {
            let text = record.text();
            let request = Request::parse(&text)?;
            let (requests, bytes) = kinds.entry(request.kind().to_owned()).or_default();
            (*requests, *bytes) = (*requests + 1, *bytes + request.bytes);
        }
        if record.offset + 1 >= next_day {
            consumer.pause(&record.at)?;
            ranges.remove(&*record.at);
        }
    }

    // Load: this example only prints the table.
    println!("kind,requests,bytes");
    for (kind, (requests, bytes)) in &kinds {
        println!("{kind},{requests},{bytes}");
    }
    let requests: u64 = kinds.values().map(|(requests, _)| requests).sum();
    println!("{requests} requests of {} on that day", LOG.lines().count());
    cluster.stop().await
}

fn parse_millis(time: &str) -> Outcome<i64> {
    Ok(time.parse::<jiff::Timestamp>()?.as_millisecond())
}
