//! Tests of all features of `rskafka`, which supports neither consumer groups nor idempotent
//! producers.

use chrono::{DateTime, TimeDelta, Utc};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use kafka_clients::{Outcome, ended, named, now, part, server};
use rskafka::client::consumer::{StartOffset, StreamConsumerBuilder};
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::producer::{BatchProducerBuilder, aggregator::RecordAggregator};
use rskafka::client::{Client, ClientBuilder};
use rskafka::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for admin requests, in milliseconds.
const PATIENCE: i32 = 30_000;
/// Selects the server's default replication factor.
const REPLICAS: i16 = -1;

#[tokio::main]
async fn main() -> Outcome<ExitCode> {
    let client = ClientBuilder::new(vec![server()?]).build().await?;
    Ok(ended(&[
        part("rskafka", "codecs", codecs(&client)).await,
        part("rskafka", "batches", batches(&client)).await,
        part("rskafka", "offsets", offsets(&client)).await,
        part("rskafka", "topics", topics(&client)).await,
    ]))
}

/// Creates a topic with one partition and returns a client for that partition.
async fn partition(client: &Client, name: &str) -> Outcome<PartitionClient> {
    let name = named(name);
    client.controller_client()?.create_topic(&name, 1, REPLICAS, PATIENCE).await?;
    Ok(client.partition_client(name, 0, UnknownTopicHandling::Error).await?)
}

fn record(number: i64, timestamp: DateTime<Utc>) -> Record {
    Record {
        key: (number % 2 == 0).then(|| number.to_be_bytes().to_vec()),
        value: Some(format!("the value of {number}").into_bytes()),
        headers: BTreeMap::from([("number".into(), number.to_string().into_bytes())]),
        timestamp,
    }
}

/// Returns the current time, truncated to the millisecond precision of record timestamps.
fn stored_now() -> DateTime<Utc> {
    DateTime::from_timestamp_millis(now()).unwrap_or_default()
}

async fn codecs(client: &Client) -> Outcome {
    use Compression::{Gzip, Lz4, NoCompression, Snappy, Zstd};
    let partition = partition(client, "codecs").await?;
    let mut sent = Vec::new();
    for codec in [NoCompression, Gzip, Lz4, Snappy, Zstd] {
        let first = sent.len() as i64;
        let records: Vec<_> = (first..first + 100).map(|number| record(number, stored_now())).collect();
        let offsets = partition.produce(records.clone(), codec).await?;
        assert_eq!(offsets, Vec::from_iter(first..first + 100), "{codec:?}");
        sent.extend(records);
    }
    let mut found = Vec::new();
    while found.len() < sent.len() {
        let (records, end) = partition.fetch_records(found.len() as i64, 1..10_000, 1000).await?;
        assert_eq!(end, 500);
        found.extend(records.into_iter().map(|it| it.record));
    }
    assert_eq!(found, sent);
    Ok(())
}

async fn batches(client: &Client) -> Outcome {
    let partition = Arc::new(partition(client, "batches").await?);
    let producer = BatchProducerBuilder::new(partition.clone())
        .with_linger(Duration::from_millis(5))
        .with_compression(Compression::Lz4)
        .build(RecordAggregator::new(10_000));
    let sent = (0..2000).map(|number| producer.produce(record(number, stored_now())));
    let offsets = try_join_all(sent).await?;
    assert_eq!(BTreeSet::from_iter(offsets), BTreeSet::from_iter(0..2000));
    let found = StreamConsumerBuilder::new(partition, StartOffset::Earliest).build().take(2000);
    let found: Vec<_> = found.map_ok(|(record, _end)| record.offset).try_collect().await?;
    assert_eq!(found, Vec::from_iter(0..2000));
    Ok(())
}

async fn offsets(client: &Client) -> Outcome {
    let partition = partition(client, "offsets").await?;
    let start = stored_now() - TimeDelta::seconds(10);
    let at = |seconds| start + TimeDelta::seconds(seconds);
    let records = (0..10).map(|number| record(number, at(number))).collect();
    partition.produce(records, Compression::NoCompression).await?;
    let between = OffsetAt::Timestamp(at(4) + TimeDelta::milliseconds(500));
    assert_eq!(partition.get_offset(between).await?, 5);
    assert_eq!(partition.get_offset(OffsetAt::Earliest).await?, 0);
    assert_eq!(partition.get_offset(OffsetAt::Latest).await?, 10);
    partition.delete_records(4, PATIENCE).await?;
    assert_eq!(partition.get_offset(OffsetAt::Earliest).await?, 4);
    let deleted = partition.fetch_records(3, 1..10_000, 1000).await;
    refused(deleted, ProtocolError::OffsetOutOfRange);
    Ok(())
}

async fn topics(client: &Client) -> Outcome {
    let controller = client.controller_client()?;
    let name = named("topics");
    controller.create_topic(&name, 3, REPLICAS, PATIENCE).await?;
    let again = controller.create_topic(&name, 3, REPLICAS, PATIENCE).await;
    refused(again, ProtocolError::TopicAlreadyExists);
    let listed = client.list_topics().await?.into_iter().find(|topic| topic.name == name);
    assert_eq!(listed.map(|topic| topic.partitions), Some(BTreeSet::from([0, 1, 2])));
    controller.delete_topic(&name, PATIENCE).await?;
    assert!(client.list_topics().await?.iter().all(|topic| topic.name != name));
    refused(controller.delete_topic(&name, PATIENCE).await, ProtocolError::UnknownTopicOrPartition);
    Ok(())
}

fn refused<T: std::fmt::Debug>(result: Result<T, Error>, why: ProtocolError) {
    let found = match &result {
        Err(Error::ServerError { protocol_error, .. }) => Some(*protocol_error),
        _ => None,
    };
    assert_eq!(found, Some(why), "{result:?}");
}
