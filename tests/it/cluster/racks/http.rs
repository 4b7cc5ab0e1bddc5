//! The `rack` parameter, and the clients that send it.

use super::{
    FOLLOWER, LEADER, NEIGHBOR, append_on_leader, follower_bytes, leave_follower_behind, run_line,
    start_in_racks,
};
use crate::harness::embedded::{Cluster, eventually, header};
use crate::harness::http::values;
use crate::harness::transactions::TransactionalProducer;
use crate::http::transactions::stable_page;
use client::Consumer;
use client::consumer::AutoOffsetReset;
use reqwest::Method;
use serde_json::json;

const RECORDS: &str = "/v1/topics/t/partitions/0/records";

/// Repeats a read until the follower serves it. The leader serves it whenever the follower has no
/// lease.
async fn until_follower_serves(cluster: &Cluster, mut read: impl AsyncFnMut(u32)) {
    let before = follower_bytes(cluster).await;
    let mut attempt = 0;
    eventually("the follower serves the read", async || {
        attempt += 1;
        read(attempt).await;
        (follower_bytes(cluster).await > before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetches_and_streams_get_committed_records_from_the_follower() {
    let cluster = start_in_racks().await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    producer.produce("t", 0, &["aborted"]).await;
    producer.abort().await;
    stable_page(&cluster.client(LEADER), "t", 0).await;
    append_on_leader(&cluster, "second").await;
    for client in [FOLLOWER, NEIGHBOR].map(|node| cluster.client(node)) {
        for path in [RECORDS, "/v1/topics/t/records"] {
            for follow in [false, true] {
                until_follower_serves(&cluster, async |_| {
                    let request =
                        client.get(&format!("{path}?rack=b&max_records=2&follow={follow}"));
                    let response = request.header("accept", "application/x-ndjson").send().await;
                    let text = response.unwrap().text().await.unwrap();
                    assert!(text.contains("second") && !text.contains("aborted"), "{text}");
                })
                .await;
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_polls_and_streams_read_from_the_follower() {
    let cluster = start_in_racks().await;
    let client = cluster.client(FOLLOWER);
    until_follower_serves(&cluster, async |attempt| {
        let members = format!("/v1/groups/poll-{attempt}/members");
        let join = json!({ "member_id": "m", "topics": ["t"], "auto_offset_reset": "earliest" });
        assert_eq!(
            client.request(Method::POST, &members).json(&join).send().await.unwrap().status(),
            201
        );
        let page = client.json(&format!("{members}/m/records?rack=b&wait_ms=30000")).await;
        assert_eq!(values(&page), ["first"]);
    })
    .await;
    until_follower_serves(&cluster, async |attempt| {
        let query = "topics=t&auto_offset_reset=earliest&max_records=1&rack=b";
        let response = client.get(&format!("/v1/groups/s-{attempt}/records?{query}")).send().await;
        assert!(response.unwrap().text().await.unwrap().contains("first"));
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_serves_what_the_follower_cannot() {
    let mut cluster = start_in_racks().await;
    let client = cluster.client(FOLLOWER);
    for query in ["rack=", "rack=c", "rack=b&read=linearizable", "rack=b&offset=-1"] {
        assert_eq!(values(&client.json(&format!("{RECORDS}?{query}")).await), ["first"], "{query}");
    }
    let beyond = client.get(&format!("{RECORDS}?rack=b&offset=9")).send().await.unwrap();
    assert_eq!(beyond.status(), 416);
    assert_eq!(follower_bytes(&cluster).await, 0);

    leave_follower_behind(&mut cluster).await;
    for node in [FOLLOWER, NEIGHBOR] {
        let page = cluster.client(node).json(&format!("{RECORDS}?rack=b&offset=1")).await;
        assert_eq!(values(&page), ["second"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_find_the_replica_in_their_rack() {
    let cluster = start_in_racks().await;
    let client = cluster.client(LEADER);
    let path = format!("{RECORDS}?rack=b");
    let redirect = eventually("the leader redirects", async || {
        let response = client.get(&path).header("prefer", "redirect").send().await.unwrap();
        (response.status() == 307).then_some(response)
    })
    .await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    assert_eq!(
        header(&redirect, "location"),
        format!("http://{}{path}&cluster_id={id}", cluster.address(FOLLOWER))
    );
    until_follower_serves(&cluster, async |_| {
        assert_eq!(run_line(&cluster, FOLLOWER, "consume t -e --rack b").await.stdout, b"first\n");
    })
    .await;

    let builder = Consumer::builder([cluster.address(LEADER).to_string()]).rack("b");
    let mut consumer =
        builder.group("g").topics(["t"]).begin(AutoOffsetReset::Earliest).build().unwrap();
    assert_eq!(consumer.next().await.unwrap().text(), "first");
    until_follower_serves(&cluster, async |attempt| {
        append_on_leader(&cluster, &attempt.to_string()).await;
        assert_eq!(consumer.next().await.unwrap().text(), attempt.to_string());
    })
    .await;
    consumer.close().await.unwrap();
    cluster.stop().await;
}
