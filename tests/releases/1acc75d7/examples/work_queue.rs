//! A work queue: three workers share the jobs of a single partition. A job that fails is retried
//! after a back-off, and one that can never succeed goes to a dead-letter topic.
//!
//! ```sh
//! cargo run --example work_queue
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

mod cluster;

use client::api::QueueConfig;
use client::consumer::StartPosition;
use client::queue::{Decision, Job, QueueSpec};
use cluster::{Cluster, Outcome};
use std::collections::BTreeMap;
use std::process::ExitCode;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const BOOK: &str = include_str!("data/alice.txt");
const WORKERS: usize = 3;

#[tokio::main]
async fn main() -> ExitCode {
    cluster::run(Box::pin(example())).await
}

async fn example() -> Outcome<()> {
    let cluster = Cluster::open(1).await?;
    cluster.create_topic("jobs", 1).await?;
    cluster.create_topic("jobs.dead", 1).await?;
    let client = cluster.client();
    let queue = client.queue("workers");
    let config = QueueConfig {
        backoff_ms: Some(100),
        dead_letter_topic: Some("jobs.dead".to_owned()),
        ..QueueConfig::default()
    };
    queue.declare(&QueueSpec { config, ..QueueSpec::on(["jobs"]) }).await?;

    let sentences: Vec<&str> = BOOK.split_inclusive(['.', '!', '?']).collect();
    let (results_tx, mut results) = mpsc::channel(sentences.len());
    let mut workers = JoinSet::new();
    let stop = CancellationToken::new();
    for _ in 0..WORKERS {
        let results_tx = results_tx.clone();
        let handler = move |job| count_words(job, results_tx.clone());
        workers.spawn(queue.worker().concurrency(4).run(handler, stop.clone().cancelled_owned()));
    }
    drop(results_tx);

    let producer = client.producer().build()?;
    producer.send("jobs", "blank", "").await?;
    for (number, sentence) in sentences.iter().enumerate() {
        producer.send("jobs", number.to_string(), sentence).await?;
    }
    producer.close().await?;

    // Delivery is at least once. Storing the results by job makes a repeated job harmless.
    let mut words = BTreeMap::new();
    while words.len() < sentences.len() {
        let (job, count) = results.recv().await.ok_or("all workers ended")?;
        words.insert(job, count);
    }
    let mut dead_letters = client.consumer().build()?;
    dead_letters.assign_topic("jobs.dead", StartPosition::Earliest).await?;
    println!("job {} is in the dead-letter topic", dead_letters.next().await?.key_text());
    dead_letters.close().await?;

    stop.cancel();
    for totals in workers.join_all().await {
        let totals = totals?;
        println!("a worker finished {} jobs and released {}", totals.acknowledged, totals.released);
    }
    println!("{} jobs done: {} words", words.len(), words.values().sum::<usize>());
    cluster.stop().await
}

/// Handles one job. Sentences about the Rabbit fail at first, as if a service were briefly down.
async fn count_words(job: Job, results: mpsc::Sender<(String, usize)>) -> Decision {
    let name = job.record.key_text();
    let text = job.record.text();
    if text.is_empty() {
        return Decision::Reject("the job has no text".to_owned());
    }
    if text.contains("Rabbit") && job.delivery_count == 1 {
        println!("job {name} failed and will be retried");
        return Decision::Release;
    }
    let result = (name.into_owned(), text.split_whitespace().count());
    if results.send(result).await.is_ok() { Decision::Ack } else { Decision::Release }
}
