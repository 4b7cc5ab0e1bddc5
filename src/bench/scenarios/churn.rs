//! `ottla bench churn`: checks whether node memory levels off while topics, groups, producers and idempotency keys are
//! continually created and discarded.

use crate::bench::nodes::TemporaryCluster;
use crate::bench::options::ChurnArgs;
use crate::bench::report::compare::Comparable;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::{Size, rounded};
use crate::cli::table::Table;
use client::{Call, Client, Commit, NewMember, NewTopic, PartitionId, Producer, TopicPartition};
use futures::future::try_join_all;
use protocol::TopicName;
use reqwest::Method;
use serde::Serialize;
use server::process;
use tokio::time::Instant;

/// The number of topics that are created and deleted concurrently.
const AT_ONCE: u64 = 8;
/// The number of records written with unique idempotency keys for each topic that is created.
const KEYS_A_TOPIC: u64 = 50;
/// The number of memory samples per run.
const LOOKS: u32 = 12;
/// The partition count of the topic that receives the records with idempotency keys.
const KEYS_PARTITIONS: u32 = 3;

/// The result of the churn benchmark.
#[derive(Debug, Clone, Serialize)]
pub(in crate::bench) struct ChurnReport {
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
    /// The number of topics created and deleted, which is also the number of groups and of producers.
    topics: u64,
    idempotency_keys: u64,
    resident_bytes: Vec<u64>,
}

/// Creates and deletes topics, groups and producers for the configured duration, and samples memory.
pub(in crate::bench) async fn run(
    args: &ChurnArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<ChurnReport, Failure> {
    let keys = name("keys");
    let partitions = Some(KEYS_PARTITIONS);
    client.create(&keys, &NewTopic { partitions, ..NewTopic::default() }).await?;
    let (began, every) = (Instant::now(), args.duration / LOOKS);
    let (mut topics, mut looks) = (0, Vec::new());
    for turn in 1..=LOOKS {
        while began.elapsed() < every * turn {
            let at_once = (topics..topics + AT_ONCE).map(|number| async move {
                come_and_go(nodes.addresses(), client, number).await?;
                remember(client).await
            });
            try_join_all(at_once).await?;
            topics += AT_ONCE;
        }
        let resident_bytes: Vec<u64> =
            nodes.pids().into_iter().map(process::resident_bytes).collect();
        let most = Size(resident_bytes.iter().copied().max().unwrap_or_default());
        let seconds = began.elapsed().as_secs();
        output.note(format!(
            "{seconds} s: {topics} topics created and deleted, highest memory usage of a node: {most}"
        ));
        let idempotency_keys = topics * KEYS_A_TOPIC;
        looks.push(ChurnMemorySample { seconds, topics, idempotency_keys, resident_bytes });
    }
    Ok(ChurnReport {
        bench: "churn",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        grown_percent: grown_percent(&looks),
        looks,
    })
}

fn name(text: &str) -> TopicName {
    TopicName::new(text).expect("letters, a hyphen and digits")
}

/// Creates a topic, writes to it with a new producer, joins a new group and commits, then deletes the group and the
/// topic.
async fn come_and_go(brokers: Vec<String>, client: &Client, number: u64) -> Result<(), Failure> {
    let topic = name(&format!("churn-{number}"));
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
    let at = TopicPartition { topic: topic.clone(), partition: PartitionId(0) };
    client.commit(group, None, &[Commit::new(at, 1)]).await?;
    client.delete_group(group).await?;
    client.delete(&topic).await?;
    Ok(())
}

/// Writes records that each have a unique idempotency key.
async fn remember(client: &Client) -> Result<(), Failure> {
    for number in 0..KEYS_A_TOPIC {
        let partition = number % u64::from(KEYS_PARTITIONS);
        let target = format!("/v1/topics/keys/partitions/{partition}/records");
        let call = Call::new(Method::POST, target).body("application/octet-stream", "value".into());
        client.call(&call.once()).await?;
    }
    Ok(())
}

fn grown_percent(looks: &[ChurnMemorySample]) -> f64 {
    let (Some(middle), Some(last)) = (looks.get(looks.len() / 2), looks.last()) else { return 0.0 };
    let nodes = middle.resident_bytes.iter().zip(&last.resident_bytes);
    let grown =
        nodes.map(|(&middle, &last)| (rounded(last) / rounded(middle).max(1.0) - 1.0) * 100.0);
    grown.fold(f64::MIN, f64::max)
}

impl Comparable for ChurnReport {
    const SETTINGS: &'static [&'static str] = &["engine"];
    const FIGURES: &'static [&'static str] =
        &["grown_percent", "looks[].topics", "looks[].resident_bytes[]"];

    fn shown(&self) -> String {
        let titles =
            ["SECONDS", "TOPICS, GROUPS, PRODUCERS", "IDEMPOTENCY KEYS", "MEMORY OF EACH NODE"];
        let mut table = Table::new(titles).numbers([0, 1, 2]);
        for look in &self.looks {
            let sizes = look.resident_bytes.iter().map(|&bytes| Size(bytes).to_string());
            table.row([
                look.seconds.to_string(),
                look.topics.to_string(),
                look.idempotency_keys.to_string(),
                sizes.collect::<Vec<_>>().join(", "),
            ]);
        }
        format!(
            "churn: 3 temporary nodes, engine={}\n\n{}\n\nin the second half of the run, node memory grew by at most {:.1} %",
            self.engine,
            table.lines(),
            self.grown_percent,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_growth_is_the_per_broker_maximum_over_the_second_half() {
        let look = |resident_bytes: &[u64]| ChurnMemorySample {
            seconds: 0,
            topics: 0,
            idempotency_keys: 0,
            resident_bytes: resident_bytes.to_vec(),
        };
        let looks = [look(&[10, 10]), look(&[50, 10]), look(&[100, 100]), look(&[100, 110])];
        assert!((grown_percent(&looks) - 10.0).abs() < 1e-9);
        assert!(grown_percent(&[]).abs() < 1e-9);
    }
}
