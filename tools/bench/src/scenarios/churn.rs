//! `ottla bench churn`: checks whether node memory levels off while topics, groups, producers and
//! idempotency keys are continually created and discarded.

use crate::nodes::TemporaryCluster;
use crate::options::ChurnArgs;
use crate::report::compare::Comparable;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, to_f64};
use cli::table::Table;
use client::{Call, Client, Commit, NewMember, NewTopic, PartitionId, Producer, TopicPartition};
use futures::future::try_join_all;
use protocol::TopicName;
use reqwest::Method;
use serde::Serialize;
use server_core::process;
use tokio::time::Instant;

/// The number of topics that are created and deleted concurrently.
const CONCURRENCY: u64 = 8;
/// The number of records written with unique idempotency keys for each topic that is created.
const KEYS_PER_TOPIC: u64 = 50;
/// The number of memory samples per run.
const SAMPLES: u32 = 12;
/// The partition count of the topic that receives the records with idempotency keys.
const KEYS_PARTITIONS: u32 = 3;

/// The result of the churn benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ChurnReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    looks: Vec<ChurnMemorySample>,
    /// The largest memory growth of any node during the second half of the run, in percent.
    grown_percent: f64,
}

/// One sample of the nodes' memory, with the cumulative churn at that time.
#[derive(Debug, Clone, Serialize)]
struct ChurnMemorySample {
    seconds: u64,
    /// The number of topics created and deleted, which is also the number of groups and of
    /// producers.
    topics: u64,
    idempotency_keys: u64,
    resident_bytes: Vec<u64>,
}

/// Creates and deletes topics, groups and producers for the configured duration, and samples
/// memory.
pub(crate) async fn run(
    args: &ChurnArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<ChurnReport, Failure> {
    let keys_topic = topic_name("keys");
    let partitions = Some(KEYS_PARTITIONS);
    client.create(&keys_topic, &NewTopic { partitions, ..NewTopic::default() }).await?;
    let started = Instant::now();
    let interval = args.duration / SAMPLES;
    let mut topics = 0;
    let mut samples = Vec::new();
    for round in 1..=SAMPLES {
        while started.elapsed() < interval * round {
            let cycles = (topics..topics + CONCURRENCY).map(|number| async move {
                churn_once(nodes.addresses(), client, number).await?;
                write_idempotency_keys(client).await
            });
            try_join_all(cycles).await?;
            topics += CONCURRENCY;
        }
        let resident_bytes: Vec<u64> =
            nodes.pids().into_iter().map(process::resident_bytes).collect();
        let largest = Size(resident_bytes.iter().copied().max().unwrap_or_default());
        let seconds = started.elapsed().as_secs();
        output.note(format!(
            "{seconds} s: {topics} topics created and deleted, highest memory usage of a node: {largest}"
        ));
        let idempotency_keys = topics * KEYS_PER_TOPIC;
        samples.push(ChurnMemorySample { seconds, topics, idempotency_keys, resident_bytes });
    }
    Ok(ChurnReport {
        bench: "churn",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        grown_percent: grown_percent(&samples),
        looks: samples,
    })
}

fn topic_name(text: &str) -> TopicName {
    TopicName::new(text).expect("letters, a hyphen and digits")
}

/// Creates a topic, writes to it with a new producer, joins a new group and commits, then deletes
/// the group and the topic.
async fn churn_once(brokers: Vec<String>, client: &Client, number: u64) -> Result<(), Failure> {
    let topic = topic_name(&format!("churn-{number}"));
    client.create(&topic, &NewTopic { partitions: Some(1), ..NewTopic::default() }).await?;
    let producer = Producer::builder(brokers).build()?;
    producer.send(topic.as_str(), "key", "value").await?;
    producer.close().await?;
    let group = topic.as_str();
    let member = NewMember {
        topics: Some([topic.to_string()].into()),
        client_id: "ottla-bench".to_owned(),
        ..NewMember::default()
    };
    let joined = client.join_group(group, &member).await?;
    client.leave_group(group, &joined.member_id).await?;
    let topic_partition = TopicPartition { topic: topic.clone(), partition: PartitionId(0) };
    client.commit(group, None, &[Commit::new(topic_partition, 1)]).await?;
    client.accepting_loss().delete_group(group).await?;
    client.accepting_loss().delete(&topic).await?;
    Ok(())
}

/// Writes records that each have a unique idempotency key.
async fn write_idempotency_keys(client: &Client) -> Result<(), Failure> {
    for number in 0..KEYS_PER_TOPIC {
        let partition = number % u64::from(KEYS_PARTITIONS);
        let target = format!("/v1/topics/keys/partitions/{partition}/records");
        let call = Call::new(Method::POST, target).body("application/octet-stream", "value".into());
        client.call(&call.with_idempotency_key()).await?;
    }
    Ok(())
}

fn grown_percent(samples: &[ChurnMemorySample]) -> f64 {
    let (Some(middle), Some(last)) = (samples.get(samples.len() / 2), samples.last()) else {
        return 0.0;
    };
    let nodes = middle.resident_bytes.iter().zip(&last.resident_bytes);
    let growth =
        nodes.map(|(&middle, &last)| (to_f64(last) / to_f64(middle).max(1.0) - 1.0) * 100.0);
    growth.fold(f64::MIN, f64::max)
}

impl Comparable for ChurnReport {
    const SETTINGS: &'static [&'static str] = &["engine"];
    const FIGURES: &'static [&'static str] =
        &["grown_percent", "looks[].topics", "looks[].resident_bytes[]"];

    fn render(&self) -> String {
        let titles =
            ["SECONDS", "TOPICS, GROUPS, PRODUCERS", "IDEMPOTENCY KEYS", "MEMORY OF EACH NODE"];
        let mut table = Table::new(titles).right_align([0, 1, 2]);
        for sample in &self.looks {
            let sizes = sample.resident_bytes.iter().map(|&bytes| Size(bytes).to_string());
            table.row([
                sample.seconds.to_string(),
                sample.topics.to_string(),
                sample.idempotency_keys.to_string(),
                sizes.collect::<Vec<_>>().join(", "),
            ]);
        }
        format!(
            "churn: 3 temporary nodes, engine={}\n\n{}\n\nin the second half of the run, node memory grew by at most {:.1} %",
            self.engine,
            table.render(),
            self.grown_percent,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_growth_is_the_per_broker_maximum_over_the_second_half() {
        let sample = |resident_bytes: &[u64]| ChurnMemorySample {
            seconds: 0,
            topics: 0,
            idempotency_keys: 0,
            resident_bytes: resident_bytes.to_vec(),
        };
        let samples =
            [sample(&[10, 10]), sample(&[50, 10]), sample(&[100, 100]), sample(&[100, 110])];
        assert!((grown_percent(&samples) - 10.0).abs() < 1e-9);
        assert!(grown_percent(&[]).abs() < 1e-9);
    }
}
