//! Website activity tracking: each HTTP request is an event keyed by its visitor, and a consumer
//! aggregates statistics as the events arrive.
//!
//! ```sh
//! cargo run --example activity
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;
mod request;

use client::consumer::StartPosition;
use client::producer::NewRecord;
use client::{Consumer, Producer};
use cluster::{Cluster, Outcome};
use futures::TryStreamExt;
use request::Request;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::process::ExitCode;

const LOG: &str = include_str!("data/nasa-1995.log");
/// The length of the time windows in which requests are counted.
const WINDOW_MS: i64 = 10_000;

/// The statistics aggregated so far.
#[derive(Debug, Default)]
struct Metrics {
    requests: u64,
    bytes: u64,
    /// The hosts that visited.
    hosts: BTreeSet<String>,
    /// The number of requests for each path.
    paths: BTreeMap<String, u64>,
    statuses: BTreeMap<u16, u64>,
    /// The number of requests in each window, by its start time.
    windows: BTreeMap<i64, u64>,
}

impl Metrics {
    fn record(&mut self, request: &Request<'_>) {
        self.requests += 1;
        self.bytes += request.bytes;
        self.hosts.insert(request.host.to_owned());
        *self.paths.entry(request.path.to_owned()).or_default() += 1;
        *self.statuses.entry(request.status).or_default() += 1;
        *self.windows.entry(request.at_ms - request.at_ms.rem_euclid(WINDOW_MS)).or_default() += 1;
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(3).await?;
    cluster.create_topic("activity", 4).await?;
    let producer = Producer::builder(cluster.servers()).build()?;
    for line in LOG.lines() {
        let request = Request::parse(line)?;
        let record = NewRecord::to("activity").key(request.host).value(line);
        producer.send_record(record.timestamp(request.at_ms)).await?;
    }
    producer.close().await?;

    let mut consumer = Consumer::builder(cluster.servers()).build()?;
    consumer.assign_topic("activity", StartPosition::Earliest).await?;
    let mut metrics = Metrics::default();
    let mut events = pin!(consumer.stream());
    for _ in LOG.lines() {
        let event = events.try_next().await?.ok_or("the event stream ended unexpectedly")?;
        metrics.record(&Request::parse(&event.text())?);
    }

    let Metrics { requests, bytes, hosts, paths, statuses, windows } = metrics;
    println!("{requests} requests by {} visitors, {bytes} bytes", hosts.len());
    let mut paths: Vec<_> = paths.into_iter().collect();
    paths.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    for (path, count) in paths.iter().take(3) {
        println!("{count:>4}  {path}");
    }
    for (status, count) in statuses {
        println!("{count:>4}  with status {status}");
    }
    for (start_ms, count) in windows {
        println!("{count:>4}  in the 10 s from {}", jiff::Timestamp::from_millisecond(start_ms)?);
    }
    cluster.stop().await
}
