//! A work queue: three workers in one consumer group share the jobs, and each job goes to one of them. When a worker
//! leaves, the others take over its partitions.
//!
//! ```sh
//! cargo run --example work_queue
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::consumer::{AutoOffsetReset, Rebalance};
use client::{Consumer, Producer};
use cluster::{Cluster, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const BOOK: &str = include_str!("data/alice.txt");
const WORKERS: usize = 3;
const PARTITIONS: u32 = 6;

/// The result of a completed job.
struct JobResult {
    worker: usize,
    job: String,
    words: usize,
}

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(example()).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    cluster.create_topic("jobs", PARTITIONS).await?;

    let (results_tx, mut results) = mpsc::channel(100);
    let (rebalances_tx, mut rebalances) = mpsc::channel(100);
    let mut workers = JoinSet::new();
    for worker in 1..=WORKERS {
        let (results_tx, rebalances_tx) = (results_tx.clone(), rebalances_tx.clone());
        let announce = move |event: &Rebalance| {
            let (verb, partitions) = describe(event);
            println!("worker {worker} {verb} {partitions:?}");
            // Nothing reads these events once all workers have their assignments, so a failed send is fine.
            rebalances_tx.try_send((worker, event.clone())).ok();
        };
        let consumer = Consumer::builder(cluster.servers())
            .group("workers")
            .topics(["jobs"])
            .begin(AutoOffsetReset::Earliest)
            .on_rebalance(announce)
            .build()?;
        workers.spawn(work(worker, consumer, results_tx));
    }
    drop(results_tx);
    wait_until_balanced(&mut rebalances).await?;

    let producer = Producer::builder(cluster.servers()).build()?;
    let sentences: Vec<&str> = BOOK.split_inclusive(['.', '!', '?']).collect();
    for (number, sentence) in sentences.iter().enumerate() {
        producer.send("jobs", number.to_string(), sentence).await?;
    }
    producer.close().await?;

    let (mut words, mut jobs) = (BTreeMap::<usize, usize>::new(), BTreeSet::new());
    while jobs.len() < sentences.len() {
        let JobResult { worker, job, words: count } =
            results.recv().await.ok_or("all workers ended")?;
        *words.entry(worker).or_default() += count;
        if !jobs.insert(job.clone()) {
            return Err(format!("job {job} was done twice").into());
        }
    }
    for (worker, words) in &words {
        println!("worker {worker} counted {words} words");
    }
    let (total, busy) = (words.values().sum::<usize>(), words.len());
    println!("{} jobs done once each by {busy} workers: {total} words", jobs.len());
    workers.shutdown().await;
    cluster.stop().await
}

/// Processes jobs one at a time, indefinitely, and commits after each poll.
async fn work(
    worker: usize,
    mut consumer: Consumer,
    results: mpsc::Sender<JobResult>,
) -> Outcome<()> {
    loop {
        for job in consumer.poll(Duration::from_secs(1)).await? {
            let words = job.text().split_whitespace().count();
            results.send(JobResult { worker, job: job.key_text().into_owned(), words }).await?;
        }
        consumer.commit().await?;
    }
}

/// Waits until the partitions are evenly assigned, so that the first worker does not process the whole book alone.
async fn wait_until_balanced(rebalances: &mut mpsc::Receiver<(usize, Rebalance)>) -> Outcome<()> {
    let mut owned = BTreeMap::<usize, BTreeSet<u32>>::new();
    let is_balanced = |owned: &BTreeMap<usize, BTreeSet<u32>>| {
        let sizes: Vec<usize> = owned.values().map(BTreeSet::len).collect();
        sizes == [2; WORKERS]
    };
    while !is_balanced(&owned) {
        let (worker, event) = rebalances.recv().await.ok_or("all workers ended")?;
        let owned = owned.entry(worker).or_default();
        let (_, partitions) = describe(&event);
        match event {
            Rebalance::Assigned(_) => owned.extend(partitions),
            Rebalance::Revoked(_) | Rebalance::Lost(_) => {
                owned.retain(|owned| !partitions.contains(owned));
            }
        }
    }
    Ok(())
}

/// Returns a verb that describes a rebalance event, and the affected partition numbers.
fn describe(event: &Rebalance) -> (&'static str, Vec<u32>) {
    let (verb, partitions) = match event {
        Rebalance::Assigned(partitions) => ("takes", partitions),
        Rebalance::Revoked(partitions) => ("gives back", partitions),
        Rebalance::Lost(partitions) => ("lost", partitions),
    };
    (verb, partitions.iter().map(|it| it.partition.0).collect())
}
