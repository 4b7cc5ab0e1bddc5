//! A negative commit leaves a partition without an offset.

use crate::harness::broker::{committed, create_topic, produce, topic_partition};
use crate::harness::embedded::{Cluster, eventually};
use crate::harness::http::Poller;
use crate::kafka::Connection;
use protocol::kafka::{offset_commit, offset_fetch};
use serde_json::{Value, json};

async fn commit(kafka: &mut Connection, group: &str, offset: i64) {
    let partition = offset_commit::RequestPartition {
        committed_offset: offset,
        committed_metadata: Some("note".to_owned()),
        ..Default::default()
    };
    let request = offset_commit::Request {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![offset_commit::RequestTopic { name: "t".into(), partitions: vec![partition] }],
        ..Default::default()
    };
    eventually("the coordinator stores the offset", async || {
        (kafka.call(8, &request).await.topics[0].partitions[0].error_code == 0).then_some(())
    })
    .await;
}

async fn fetch(kafka: &mut Connection, group: &str) -> (i64, Option<String>) {
    let request =
        offset_fetch::Request { group_id: group.to_owned(), topics: None, ..Default::default() };
    let row = kafka.call(7, &request).await.topics.remove(0).partitions.remove(0);
    (row.committed_offset, row.metadata)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_negative_commit_is_returned_to_kafka_clients_and_is_no_offset_for_any_reader() {
    let cluster = Cluster::start_with(1, |_| {}).await;
    let (broker, http) = (cluster.broker(0), cluster.client(0));
    create_topic(broker, "t", 1).await;
    produce(broker, &topic_partition("t", 0), &["a", "b", "c"]).await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    for negative in [-1, -2, -1001, i64::MIN] {
        let group = format!("g{negative}");
        commit(&mut kafka, &group, 2).await;
        commit(&mut kafka, &group, negative).await;
        assert_eq!(fetch(&mut kafka, &group).await, (negative, Some("note".to_owned())));
        assert!(committed(broker, &group).await.values().all(Option::is_none));
        let path = format!("/v1/groups/{group}");
        assert_eq!(http.json(&path).await["offsets"], json!([]));

        // A member follows its reset policy, and its automatic commit replaces the number.
        let member = json!({"member_id": "m", "topics": ["t"], "auto_offset_reset": "earliest"});
        http.call(&format!("POST {path}/members"), &member).await;
        let poller = Poller::new(format!("{path}/members/m"));
        let first = eventually("records are delivered", async || {
            let page = poller.poll(&http, "wait_ms=1000").await;
            page["records"][0]["offset"].as_u64()
        });
        assert_eq!(first.await, 0, "{group}");
        poller.poll(&http, "").await;
        http.call(&format!("DELETE {path}/members/m"), &Value::Null).await;
        assert_eq!(fetch(&mut kafka, &group).await.0, 3, "{group}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_get_no_negative_commit() {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    commit(&mut kafka, "kept", 0).await;
    commit(&mut kafka, "unset", -1).await;
    let exported = cluster.client(0).json("/v1/offsets").await["offsets"].to_string();
    assert!(exported.contains("kept") && !exported.contains("unset"), "{exported}");
    cluster.stop().await;
}
