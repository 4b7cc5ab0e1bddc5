//! Transactions in the client library: atomic writes, lost responses, and the offsets of a
//! consumer.

use crate::harness::embedded::{Cluster, DEADLINE};
use crate::harness::eventually;
use client::consumer::{AutoOffsetReset, Record, StartPosition};
use client::producer::NewRecord;
use client::{
    Client, Consumer, Error, Isolation, PartitionId, TopicName, TopicPartition, Transaction,
    WriteOutcome,
};
use serde_json::json;
use std::time::Duration;
use testbed::{Fault, Link};
use tokio::time::timeout;

const POLL_TIMEOUT: Duration = Duration::from_millis(50);

fn first_partition(topic: &str) -> TopicPartition {
    TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(0))
}

async fn start_with_two_topics() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    for topic in ["a", "b"] {
        cluster.client(0).create_topic(topic, json!({"partitions": 1})).await;
    }
    let client = Client::new(&[cluster.address(0).to_string()], DEADLINE);
    (cluster, client)
}

/// Reads a topic until the consumer's position is at the high watermark, which may follow a marker.
async fn consume_to_end(client: &Client, topic: &str) -> Vec<Record> {
    let at = first_partition(topic);
    let mut consumer = client.consumer().build().unwrap();
    consumer.assign([(at.clone(), StartPosition::Earliest)]).unwrap();
    let mut records = Vec::new();
    eventually("the consumer reaches the end", async || {
        records.extend(consumer.poll(POLL_TIMEOUT).await.unwrap());
        let log = client.log_offsets(&at.topic, at.partition).await.unwrap();
        (consumer.position(&at) == Some(log.readable(Isolation::Uncommitted).end)).then_some(())
    })
    .await;
    records
}

async fn consume_texts(client: &Client, topic: &str) -> Vec<String> {
    consume_to_end(client, topic).await.iter().map(|record| record.text().into_owned()).collect()
}

fn write_to_both(client: &Client, key: &str, value: &str) -> Transaction {
    let mut builder = client.transaction();
    builder.push(&NewRecord::to("a").value(value)).push(&NewRecord::to("b").value(value));
    builder.idempotency_key(key);
    builder.build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_preserves_its_records_and_writes_all_or_none_of_them() {
    let (_cluster, client) = start_with_two_topics().await;
    let mut builder = client.transaction();
    let binary = NewRecord::to("a").key(b"\xff\0").value(b"\x01\x02").header("h", b"\xfe");
    builder.push(&binary.header("h", "\"é\"\n").timestamp(1234).partition(PartitionId(0)));
    builder.push(&NewRecord::to("b").key("{\"deleted\": 1}")).push(&NewRecord::to("b").value(""));
    let mut transaction = builder.build().unwrap();
    let first = transaction.commit().await.unwrap();
    let second = transaction.commit().await.unwrap();
    assert_eq!((first.duplicate, second.duplicate), (false, true));
    assert_eq!(first.batches, second.batches);

    let mut builder = client.transaction();
    builder.push(&NewRecord::to("a").value("lost")).push(&NewRecord::to("missing").value("lost"));
    let error = builder.build().unwrap().commit().await.unwrap_err();
    assert_eq!(
        (error.outcome(), error.is_transient()),
        (WriteOutcome::NotAppended, false),
        "{error}"
    );
    let empty = client.transaction().build().unwrap().commit().await.unwrap();
    assert_eq!(empty.batches, Some(Vec::new()));
    let mut builder = client.transaction();
    builder.idempotency_key("two\nlines");
    assert!(matches!(builder.build(), Err(Error::Invalid(_))));

    let [record] = consume_to_end(&client, "a").await.try_into().unwrap();
    assert_eq!(record.key.as_deref(), Some(&b"\xff\0"[..]));
    assert_eq!((record.value.as_deref(), record.timestamp), (Some(&b"\x01\x02"[..]), 1234));
    let headers: Vec<_> = record.headers.iter().map(|it| it.value.as_deref().unwrap()).collect();
    assert_eq!(headers, [b"\xfe", "\"é\"\n".as_bytes()]);
    let [tombstone, empty] = consume_to_end(&client, "b").await.try_into().unwrap();
    assert_eq!((&*tombstone.key_text(), tombstone.value.is_none()), ("{\"deleted\": 1}", true));
    assert_eq!((empty.key, empty.value.map(|value| value.len())), (None, Some(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_whose_response_is_lost_commits_once() {
    let (cluster, client) = start_with_two_topics().await;
    let address = cluster.address(0).to_string();
    let proxy = Link::start(&address, Fault::CutAfter(0)).unwrap();
    let failing_over = Client::new(&[proxy.address(), address], DEADLINE);
    assert!(write_to_both(&failing_over, "first", "1").commit().await.unwrap().duplicate);

    let cut_off = Client::new(&[proxy.address()], Duration::from_secs(1));
    let error = write_to_both(&cut_off, "second", "2").commit().await.unwrap_err();
    assert!(error.may_have_succeeded(), "{error:?}");
    write_to_both(&client, "second", "2").commit().await.unwrap();
    for topic in ["a", "b"] {
        assert_eq!(consume_texts(&client, topic).await, ["1", "2"]);
    }
}

async fn next(consumer: &mut Consumer) -> Record {
    timeout(DEADLINE, consumer.next()).await.unwrap().unwrap()
}

/// Writes a record to `b` together with the consumer's offsets.
async fn forward_in_transaction(consumer: &Consumer, record: &Record) -> Result<(), Error> {
    let mut builder = consumer.client().transaction();
    builder.push(&NewRecord::to("b").value(&*record.text())).offsets_of(consumer)?;
    builder.build()?.commit().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expelled_consumer_cannot_commit_what_it_read_before_it_rejoined() {
    let (cluster, client) = start_with_two_topics().await;
    cluster.client(0).produce("a", &["1", "2"]).await;
    let automatic = client.consumer().group("g").build().unwrap();
    let error = client.transaction().offsets_of(&automatic).map(drop).unwrap_err();
    assert!(error.to_string().contains("manual_commit"), "{error}");

    let builder = client.consumer().group("g").topics(["a"]).begin(AutoOffsetReset::Earliest);
    let mut consumer = builder.manual_commit().build().unwrap();
    let first = next(&mut consumer).await;
    forward_in_transaction(&consumer, &first).await.unwrap();
    let second = next(&mut consumer).await;
    consumer.seek_to_committed().unwrap();
    assert_eq!(next(&mut consumer).await, second);

    let expelled = consumer.member_id().unwrap();
    client.leave_group("g", &expelled).await.unwrap();
    eventually("the consumer rejoins", async || consumer.member_id().filter(|id| *id != expelled))
        .await;
    let error = forward_in_transaction(&consumer, &second).await.unwrap_err();
    assert!(error.is_fenced(), "{error:?}");
    consumer.seek_to_committed().unwrap();
    assert_eq!(next(&mut consumer).await, second);
    forward_in_transaction(&consumer, &second).await.unwrap();

    assert_eq!(consume_texts(&client, "b").await, ["1", "2"]);
    assert_eq!(consumer.committed(&[first_partition("a")]).await.unwrap()[0].offset, Some(2));
}
