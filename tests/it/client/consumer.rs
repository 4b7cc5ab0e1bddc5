//! The client library's consumer with manually assigned partitions, against in-process clusters.

use crate::harness::broker::topic_partition;
use crate::harness::embedded::{Cluster, DEADLINE, eventually};
use client::consumer::{AutoOffsetReset, ConsumerBuilder, PartitionEvent, Record, StartPosition};
use client::{Commit, Consumer, Error};
use futures::StreamExt as _;
use protocol::{PartitionId, TopicName};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

fn consumer_builder(cluster: &Cluster) -> ConsumerBuilder {
    Consumer::builder([cluster.address(0).to_string()])
}

/// Starts one node with the topic `t`, and produces `values` to partition 0.
async fn cluster_with_values(partitions: u32, values: &[&str]) -> Cluster {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({ "partitions": partitions })).await;
    if !values.is_empty() {
        assert_eq!(cluster.client(0).produce("t", values).await.status(), 200);
    }
    cluster
}

fn texts(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| record.text().into_owned()).collect()
}

/// Polls until at least `count` records have arrived, and returns them.
async fn poll_records(consumer: &mut Consumer, count: usize) -> Vec<Record> {
    let polling = async {
        let mut records = Vec::new();
        while records.len() < count {
            records.extend(consumer.poll(DEADLINE).await.unwrap());
        }
        records
    };
    timeout(DEADLINE, polling).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_resolves_every_kind_of_start_position() {
    let cluster = cluster_with_values(1, &["a", "b", "c"]).await;
    let later = jiff::Timestamp::now().as_millisecond() + 1_800_000;
    let records = json!({ "records": [{ "value": "d", "timestamp": later }] });
    let client = cluster.client(0);
    let path = "/v1/topics/t/partitions/0/records";
    client.post(path, "application/json", records.to_string()).send().await.unwrap();
    for (start, expected) in [
        (StartPosition::Earliest, vec!["a", "b", "c", "d"]),
        (StartPosition::Offset(2), vec!["c", "d"]),
        (StartPosition::Since(later), vec!["d"]),
    ] {
        let mut consumer = consumer_builder(&cluster).build().unwrap();
        consumer.assign([(topic_partition("t", 0), start)]).unwrap();
        assert_eq!(
            texts(&poll_records(&mut consumer, expected.len()).await),
            expected,
            "{start:?}"
        );
        assert_eq!(consumer.position(&topic_partition("t", 0)), Some(4));
    }
    let mut consumer = consumer_builder(&cluster).build().unwrap();
    assert_eq!(consumer.assign_topic("t", StartPosition::Latest).await, Ok(1));
    eventually("the consumer resolves the latest offset", async || {
        assert_eq!(consumer.poll(Duration::from_millis(50)).await.unwrap(), []);
        consumer.position(&topic_partition("t", 0))
    })
    .await;
    assert_eq!(consumer.position(&topic_partition("t", 0)), Some(4));
    client.produce("t", &["e"]).await;
    assert_eq!(texts(&poll_records(&mut consumer, 1).await), ["e"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_waits_for_records_unless_its_timeout_is_zero() {
    let cluster = cluster_with_values(1, &[]).await;
    let mut consumer = consumer_builder(&cluster).build().unwrap();
    consumer.assign([(topic_partition("t", 0), StartPosition::Earliest)]).unwrap();
    // The partition is empty, so a poll that waited for records would never return.
    assert_eq!(timeout(DEADLINE, consumer.poll(Duration::ZERO)).await.unwrap().unwrap(), []);
    let producer = cluster.client(0);
    let waiting = tokio::spawn(async move { poll_records(&mut consumer, 1).await });
    producer.produce("t", &["a"]).await;
    assert_eq!(texts(&waiting.await.unwrap()), ["a"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_stream_resumes_at_the_last_position_and_seek_rewinds() {
    let cluster = cluster_with_values(1, &["a", "b", "c"]).await;
    let mut consumer = consumer_builder(&cluster).build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();
    let two: Vec<_> = consumer.stream().take(2).collect().await;
    assert_eq!(texts(&two.into_iter().map(Result::unwrap).collect::<Vec<_>>()), ["a", "b"]);
    assert_eq!(consumer.position(&topic_partition("t", 0)), Some(2));
    assert_eq!(consumer.next().await.unwrap().text(), "c");
    consumer.seek(&topic_partition("t", 0), StartPosition::Offset(1)).unwrap();
    assert_eq!(texts(&poll_records(&mut consumer, 2).await), ["b", "c"]);
    let error = consumer.seek(&topic_partition("t", 7), StartPosition::Earliest).unwrap_err();
    assert!(matches!(&error, Error::Invalid(reason) if reason.contains("t-7")), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_partition_waits_and_loses_nothing() {
    let cluster = cluster_with_values(2, &["a", "b"]).await;
    let body = json!({ "records": [{ "value": "x" }] }).to_string();
    let path = "/v1/topics/t/partitions/1/records";
    cluster.client(0).post(path, "application/json", body).send().await.unwrap();
    let mut consumer = consumer_builder(&cluster).build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();
    consumer.pause(&topic_partition("t", 0)).unwrap();
    assert_eq!(texts(&poll_records(&mut consumer, 1).await), ["x"]);
    assert_eq!(consumer.poll(Duration::from_millis(200)).await.unwrap(), []);
    consumer.resume(&topic_partition("t", 0)).unwrap();
    assert_eq!(texts(&poll_records(&mut consumer, 2).await), ["a", "b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trimmed_records_cause_an_error_once_or_until_a_seek() {
    let cluster = cluster_with_values(1, &["a", "b", "c"]).await;
    let client = client::Client::new(&[cluster.address(0).to_string()], DEADLINE);
    client.accepting_loss().trim(&TopicName::new("t").unwrap(), PartitionId(0), 2).await.unwrap();
    let mut resetting =
        consumer_builder(&cluster).begin(AutoOffsetReset::Earliest).build().unwrap();
    resetting.assign([(topic_partition("t", 0), StartPosition::Offset(0))]).unwrap();
    let missed = timeout(DEADLINE, resetting.next()).await.unwrap().unwrap_err();
    assert!(missed.to_string().contains("offsets 0 to 1 of t-0"), "{missed}");
    assert_eq!(texts(&poll_records(&mut resetting, 1).await), ["c"]);
    let mut strict = consumer_builder(&cluster).begin(AutoOffsetReset::Nowhere).build().unwrap();
    strict.assign([(topic_partition("t", 0), StartPosition::Offset(0))]).unwrap();
    let error = timeout(DEADLINE, strict.next()).await.unwrap().unwrap_err();
    assert_eq!(error.range(), Some(2..3), "{error}");
    strict.seek(&topic_partition("t", 0), StartPosition::Offset(2)).unwrap();
    assert_eq!(texts(&poll_records(&mut strict, 1).await), ["c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn committing_offsets_requires_a_group() {
    let cluster = cluster_with_values(1, &["a"]).await;
    let mut consumer = consumer_builder(&cluster).build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();
    for result in [
        consumer.commit().await,
        consumer.commit_offsets(vec![Commit::new(topic_partition("t", 0), 1)]).await,
        consumer.committed(&[topic_partition("t", 0)]).await.map(drop),
    ] {
        assert!(matches!(&result, Err(Error::Invalid(reason)) if reason.contains("group")));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_topics_are_consumed_fully_and_in_order_with_a_small_buffer() {
    let cluster = cluster_with_values(3, &[]).await;
    let producer = client::Producer::builder([cluster.address(0).to_string()])
        .batch_bytes(4096)
        .build()
        .unwrap();
    let text = "x".repeat(100);
    for number in 0..3000_u32 {
        producer.send("t", number.to_string(), format!("{number} {text}")).await.unwrap();
    }
    producer.close().await.unwrap();
    let mut consumer = consumer_builder(&cluster).prefetch_bytes(1).records_max(7).build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();
    let mut numbers = Vec::new();
    let mut last = [None; 3];
    for record in poll_records(&mut consumer, 3000).await {
        let last = &mut last[record.partition().0 as usize];
        assert!(*last < Some(record.offset));
        *last = Some(record.offset);
        numbers.push(record.key_text().parse::<u32>().unwrap());
    }
    numbers.sort_unstable();
    assert_eq!(numbers, (0..3000).collect::<Vec<_>>());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_is_read_exactly_by_records_and_by_batches() {
    let cluster = cluster_with_values(1, &["a", "b", "c", "d", "e"]).await;
    let mut consumer = consumer_builder(&cluster).records_max(1).build().unwrap();
    consumer.assign_range(topic_partition("t", 0), 1..4).unwrap();
    assert_eq!(texts(&poll_records(&mut consumer, 1).await), ["b"]);
    let (_, rest) = consumer.poll_batch(DEADLINE).await.unwrap().unwrap();
    assert!(
        matches!(&rest, PartitionEvent::Batch { offsets, .. } if *offsets == (2..4)),
        "{rest:?}"
    );
    let (partition, end) = consumer.poll_batch(DEADLINE).await.unwrap().unwrap();
    assert!(*partition == topic_partition("t", 0) && matches!(end, PartitionEvent::End), "{end:?}");

    consumer.seek(&topic_partition("t", 0), StartPosition::Earliest).unwrap();
    assert_eq!(texts(&poll_records(&mut consumer, 4).await), ["a", "b", "c", "d"]);
    assert_eq!(consumer.poll(Duration::ZERO).await.unwrap(), []);
    assert_eq!(consumer.position(&topic_partition("t", 0)), Some(4));
    cluster.stop().await;
}
