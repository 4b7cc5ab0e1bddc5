//! The client library loses no records, duplicates none and preserves their order while brokers are
//! killed.

use crate::harness::{Cluster, DEADLINE, Options};
use client::consumer::StartPosition;
use client::producer::Delivery;
use client::{Consumer, Producer};
use serde_json::json;
use std::collections::BTreeMap;
use tokio::time::timeout;

const PARTITIONS: u32 = 3;
const RECORDS: u32 = 6000;
/// The number of records sent between two waits for an acknowledgement.
const RECORDS_PER_STEP: u32 = 50;

/// Sends numbered records in order, so that the numbers increase within each partition.
async fn send_numbers(producer: &Producer, numbers: std::ops::Range<u32>) -> Vec<(u32, Delivery)> {
    let mut deliveries = Vec::new();
    for number in numbers {
        let value = format!("record {number}");
        deliveries.push((number, producer.send("t", number.to_string(), value).await.unwrap()));
    }
    deliveries
}

/// Consumes `count` records, and returns the offset and number of each, grouped by partition.
async fn consume_numbers(consumer: &mut Consumer, count: usize) -> BTreeMap<u32, Vec<(u64, u32)>> {
    let consuming = async {
        let mut received = BTreeMap::<u32, Vec<(u64, u32)>>::new();
        for _ in 0..count {
            let record = consumer.next().await.unwrap();
            let number = record.key_text().parse().unwrap();
            assert_eq!(record.text(), format!("record {number}"));
            received.entry(record.partition().0).or_default().push((record.offset, number));
        }
        received
    };
    timeout(DEADLINE, consuming).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idempotent_producer_and_a_consumer_survive_leader_kills() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    cluster.create_topic("t", PARTITIONS, json!({})).await;
    cluster.wait_until_in_sync("t").await;
    // Use small batches, so that each partition has several in flight when its leader is killed.
    let builder = Producer::builder(cluster.http_addresses()).batch_bytes(1000);
    let producer = builder.delivery_timeout(DEADLINE).build().unwrap();
    let mut consumer = Consumer::builder(cluster.http_addresses()).build().unwrap();
    consumer.assign_topic("t", StartPosition::Earliest).await.unwrap();

    let reader = tokio::spawn(async move {
        let received = consume_numbers(&mut consumer, RECORDS as usize).await;
        (consumer, received)
    });
    let mut deliveries = Vec::new();
    let mut down = None;
    for first in (0..RECORDS).step_by(RECORDS_PER_STEP as usize) {
        match first * 6 / RECORDS {
            1 | 4 if down.is_none() => {
                let leader = cluster.leader("t", 0).await;
                cluster.kill(leader);
                down = Some(leader);
            }
            3 if down.is_some() => cluster.start_node(down.take().unwrap()),
            _ => {}
        }
        let sent = send_numbers(&producer, first..first + RECORDS_PER_STEP).await;
        // Stay close to the acknowledgements, so that leaders are killed while records are in
        // flight.
        sent[0].1.clone().await.unwrap();
        deliveries.extend(sent);
    }
    producer.close().await.unwrap();

    let mut acknowledged = BTreeMap::<u32, Vec<(u64, u32)>>::new();
    for (number, delivery) in deliveries {
        let sent = delivery.await.unwrap();
        acknowledged.entry(sent.partition.0).or_default().push((sent.offset, number));
    }
    for (partition, rows) in &acknowledged {
        let is_contiguous = rows.iter().zip(0..).all(|((offset, _), expected)| *offset == expected);
        assert!(
            is_contiguous,
            "partition {partition}: records lost, duplicated or reordered: {rows:?}"
        );
    }
    let (mut consumer, received) = reader.await.unwrap();
    assert_eq!(received, acknowledged);
    assert_eq!(consumer.poll(std::time::Duration::ZERO).await.unwrap(), []);
}
