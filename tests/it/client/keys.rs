//! Keys in the client library: conditions, histories, lost responses and streams.

use crate::harness::embedded::{Cluster, DEADLINE};
use client::consumer::Record;
use client::{
    Client, Condition, Error, Follow, HistoryOrder, Key, KeyWriteError, PartitionId, TopicName,
    Version, WriteOutcome, Written,
};
use serde_json::json;
use testbed::{Fault, Link};
use tokio::time::timeout;

async fn start() -> (Cluster, Client, TopicName) {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({"partitions": 3})).await;
    let client = Client::new(&[cluster.address(0).to_string()], DEADLINE);
    (cluster, client, TopicName::new("t").unwrap())
}

/// Returns the version that a write reports, whose condition must have failed.
fn mismatch(result: Result<Written, KeyWriteError>) -> Option<Version> {
    match result.unwrap_err() {
        KeyWriteError::Mismatch { current, refusal } => {
            assert_eq!(refusal.outcome(), WriteOutcome::NotAppended);
            current
        }
        KeyWriteError::Failed(error) => panic!("{error:?}"),
    }
}

/// Reads a whole history in pages of two records. A tombstone is an empty text.
async fn history(key: &Key, order: HistoryOrder) -> Vec<String> {
    let mut texts = Vec::new();
    let mut cursor: Option<String> = None;
    loop {
        let page = key.history(order, cursor.as_deref(), 2).await.unwrap();
        assert!(page.is_complete && page.records.len() <= 2, "{page:?}");
        texts.extend(page.records.iter().map(|record| record.text().into_owned()));
        cursor = page.next;
        if cursor.is_none() {
            return texts;
        }
    }
}

async fn next(follow: &mut Follow) -> Record {
    timeout(DEADLINE, follow.next()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_a_key_takes_effect_only_if_its_condition_holds() {
    let (_cluster, client, topic) = start().await;
    let ada = client.key(&topic, "ada");
    assert_eq!(ada.get().await.unwrap(), None);
    assert_eq!(mismatch(ada.put("lost", Condition::Present).await), None);
    let first = ada.put("1", Condition::Absent).await.unwrap();
    assert_eq!(mismatch(ada.put("lost", Condition::Absent).await), Some(first.version.clone()));

    let records = [ada.record().value("2"), ada.record().value("3").header("h", b"\xff")];
    let stale = Condition::Version(first.version);
    let third = ada.append(&records, stale.clone()).await.unwrap();
    assert_eq!(mismatch(ada.delete(stale.clone()).await), Some(third.version.clone()));
    let found = ada.get().await.unwrap().unwrap();
    assert_eq!((found.record.offset, &found.version), (third.offset, &third.version));
    assert_eq!(found.record.headers[0].value.as_deref(), Some(&b"\xff"[..]));

    let bob = client.key(&topic, "bob");
    let transfer = |condition: Condition| {
        let mut builder = client.transaction();
        builder.push_if(&bob.record().value("1"), Condition::Absent);
        builder.push_if(&ada.record().value("4"), condition);
        builder.build().unwrap()
    };
    assert!(transfer(stale).commit().await.unwrap_err().is_version_mismatch());
    transfer(Condition::Version(found.version)).commit().await.unwrap();
    assert_eq!(history(&bob, HistoryOrder::OldestFirst).await, ["1"]);

    ada.delete(Condition::Present).await.unwrap();
    assert_eq!(ada.get().await.unwrap(), None);
    assert_eq!(history(&ada, HistoryOrder::OldestFirst).await, ["1", "2", "3", "4", ""]);
    assert_eq!(history(&ada, HistoryOrder::NewestFirst).await, ["", "4", "3", "2", "1"]);

    for bytes in [&b""[..], b"..", b"a/b?c=%2F", b"\xff\xfe\0"] {
        let key = client.key(&topic, bytes).in_partition(PartitionId(1));
        assert_eq!(key.put(bytes, Condition::Absent).await.unwrap().partition, PartitionId(1));
        let record = key.get().await.unwrap().unwrap().record;
        assert_eq!((record.key.as_deref(), record.value.as_deref()), (Some(bytes), Some(bytes)));
    }
    let foreign = ada.append(&[bob.record()], Condition::Always).await;
    assert!(matches!(foreign, Err(KeyWriteError::Failed(Error::Invalid(_)))), "{foreign:?}");
    let missing = client.key(&TopicName::new("missing").unwrap(), "ada");
    assert_eq!(missing.get().await.unwrap_err().code(), Some(40401));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_responses_cause_no_false_mismatch_and_no_gap_in_a_followed_key() {
    let (cluster, client, topic) = start().await;
    let address = cluster.address(0).to_string();
    let ada = client.key(&topic, "user/ada");
    // Build the key index first. Otherwise the first attempt would wait for it, and its lost
    // response could be a rejection.
    assert_eq!(ada.get().await.unwrap(), None);
    let losing = Link::start(&address, Fault::CutAfter(0)).unwrap();
    let failing_over = Client::new(&[losing.address(), address.clone()], DEADLINE);
    let written = failing_over.key(&topic, "user/ada").put("0", Condition::Absent).await.unwrap();
    assert_eq!(ada.get().await.unwrap().unwrap().version, written.version);
    assert_eq!(history(&ada, HistoryOrder::OldestFirst).await, ["0"]);

    client.key(&topic, "other").put("skipped", Condition::Always).await.unwrap();
    let values: Vec<String> = (1..100).map(|number| format!("{number:01000}")).collect();
    let records: Vec<_> = values.iter().map(|value| ada.record().value(value)).collect();
    ada.append(&records, Condition::Always).await.unwrap();
    let cutting = Link::start(&address, Fault::CutAfter(30_000)).unwrap();
    let interrupted = Client::new(&[cutting.address()], DEADLINE);
    let mut follow = interrupted.key(&topic, "user/").follow_prefix();
    assert_eq!(next(&mut follow).await.text(), "0");
    for value in &values {
        assert_eq!(next(&mut follow).await.text(), value.as_str());
    }

    let mut resumed = ada.follow().resume(follow.position().unwrap());
    ada.delete(Condition::Always).await.unwrap();
    let tombstone = next(&mut follow).await;
    assert_eq!(tombstone.value, None);
    assert_eq!(next(&mut resumed).await, tombstone);
}
