//! An embedded broker: one node that runs inside the application, is used through its Rust API, and
//! is also reachable over HTTP.
//!
//! ```sh
//! cargo run --example embedded
//! ```
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use client::{PartitionId, TopicName};
use protocol::batch::{Compression, Record, RecordBatch};
use raft::Acks;
use server::Server;
use server::broker::{Fetch, FetchFrom, Freshness, NewTopic, Produce};
use server::config::{Config, KafkaListener};
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The maximum size of a fetch and of a decompressed batch.
const BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let config = Config {
        data: data.path().to_owned(),
        http: "127.0.0.1:0".to_owned(),
        kafka: vec![KafkaListener::new("127.0.0.1:0")],
        peer: "127.0.0.1:0".to_owned(),
        ..Config::default()
    };
    let server = Server::start(config).await?;
    let broker = server.broker();
    let deadline = Instant::now() + TIMEOUT;
    while let Err(reasons) = broker.cluster().ready() {
        if Instant::now() >= deadline {
            return Err(format!("not ready: {}", reasons.join("; ")).into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    println!("one broker at http://{}", server.http_address());

    let topic = TopicName::new("notes")?;
    let new_topic = NewTopic {
        name: topic.clone(),
        partitions: Some(1),
        replication_factor: Some(1),
        config: BTreeMap::new(),
        validate_only: false,
    };
    broker.cluster().create_topic(new_topic, deadline).await?;

    let record = Record { value: Some("written in process".into()), ..Record::default() };
    let produced = broker
        .replicas()
        .produce(Produce {
            topic: topic.clone(),
            partition: PartitionId(0),
            batch: RecordBatch::build(&[record], Compression::None),
            acks: Acks::Quorum,
            expected_end: None,
            deadline,
        })
        .await?;
    println!("appended at offset {} ({:?})", produced.base_offset, produced.durability);

    let fetched = broker
        .replicas()
        .fetch(Fetch {
            topic,
            partition: PartitionId(0),
            from: FetchFrom::Earliest,
            bytes_max: BYTES_MAX,
            bytes_min: 1,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        })
        .await?;
    for batch in &fetched.batches {
        for record in batch.records(BYTES_MAX)? {
            println!("read {}", String::from_utf8_lossy(&record.value.unwrap_or_default()));
        }
    }
    server.shutdown().await?;
    Ok(())
}
