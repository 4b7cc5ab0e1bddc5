//! An HTTP consumer can leave or restart without committing records that it has not processed.

use crate::harness::broker::{committed, create_topic, produce, topic_partition};
use crate::harness::embedded::{Client, Cluster, DEADLINE, eventually};
use client::Consumer;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const VALUES: [&str; 10] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];

async fn start_with_records() -> (Cluster, Client) {
    let cluster = Cluster::start_with(1, |config| config.coordinators = 1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &VALUES).await;
    let client = cluster.client(0);
    (cluster, client)
}

async fn status_of(client: &Client, method: Method, path: &str, body: &Value) -> StatusCode {
    client.request(method, path).json(body).send().await.unwrap().status()
}

async fn join(client: &Client, group: &str, auto_commit: bool) -> StatusCode {
    let member = json!({
        "member_id": "m", "topics": ["t"], "auto_offset_reset": "earliest", "auto_commit": auto_commit,
    });
    status_of(client, Method::POST, &format!("/v1/groups/{group}/members"), &member).await
}

/// Polls for up to three records until some arrive, and returns the offset of the first and the
/// delivery number.
async fn poll(client: &Client, group: &str, query: &str) -> (u64, u64) {
    let path = format!("/v1/groups/{group}/members/m/records?wait_ms=1000&max_records=3{query}");
    eventually("records are delivered", async || {
        let page = client.json(&path).await;
        Some((page["records"][0]["offset"].as_u64()?, page["delivery"].as_u64()?))
    })
    .await
}

async fn first_committed_offset(cluster: &Cluster, group: &str) -> Option<u64> {
    committed(cluster.broker(0), group).await.into_values().next().flatten()
}

/// Polls twice, so that only the first delivery is confirmed.
async fn poll_twice(client: &Client, group: &str) {
    let (_, delivery) = poll(client, group, "").await;
    assert_eq!(poll(client, group, &format!("&delivery={delivery}")).await.0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn leaving_commits_only_confirmed_records() {
    let (cluster, client) = start_with_records().await;
    assert_eq!(join(&client, "g", true).await, StatusCode::CREATED);
    poll_twice(&client, "g").await;
    let leave = |path| status_of(&client, Method::DELETE, path, &Value::Null);
    assert_eq!(leave("/v1/groups/g/members/m?commit=true").await, StatusCode::BAD_REQUEST);
    assert_eq!(leave("/v1/groups/g/members/m").await, StatusCode::NO_CONTENT);
    assert_eq!(first_committed_offset(&cluster, "g").await, Some(3));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_v2_instance_commits_its_last_poll_unless_told_otherwise() {
    let (cluster, client) = start_with_records().await;
    for (group, query, expected) in [("a", "", Some(10)), ("b", "?commit=false", None)] {
        join(&client, group, true).await;
        let instance = format!("/consumers/{group}/instances/m");
        let records = format!("{instance}/records");
        eventually("records are delivered", async || client.json(&records).await.get(9).cloned())
            .await;
        client.call(&format!("DELETE {instance}{query}"), &Value::Null).await;
        let committed = first_committed_offset(&cluster, group).await;
        assert_eq!(committed.filter(|offset| *offset > 0), expected, "{query}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_receives_its_unprocessed_records_again() {
    let (cluster, client) = start_with_records().await;
    // An automatic commit covers the first delivery, because the member polled again. A manual one
    // never happened.
    for (group, auto_commit, resumes_at) in [("auto", true, 3), ("manual", false, 0)] {
        assert_eq!(join(&client, group, auto_commit).await, StatusCode::CREATED);
        poll_twice(&client, group).await;
        assert_eq!(join(&client, group, auto_commit).await, StatusCode::CONFLICT);
        assert_eq!(poll(&client, group, "").await.0, resumes_at, "{group}");
        assert!(first_committed_offset(&cluster, group).await <= Some(resumes_at));
    }

    join(&client, "v2", true).await;
    poll(&client, "v2", "").await;
    let created = status_of(&client, Method::POST, "/consumers/v2", &json!({"name": "m"})).await;
    assert_eq!(created, StatusCode::CONFLICT);
    assert_eq!(client.json("/consumers/v2/instances/m/records").await[0]["offset"], 0);

    // This process does not join again, but it no longer knows the number of its last delivery.
    join(&client, "numbered", true).await;
    poll_twice(&client, "numbered").await;
    assert_eq!(poll(&client, "numbered", "").await.0, 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closing_a_rust_consumer_commits_only_what_a_later_poll_has_confirmed() {
    let (cluster, client) = start_with_records().await;
    for (group, polls, commits, expected) in
        [("a", 1, false, 0), ("b", 2, false, 3), ("c", 2, true, 6)]
    {
        let builder = Consumer::builder([cluster.address(0).to_string()]);
        let mut consumer = builder.group(group).topics(["t"]).records_max(3).build().unwrap();
        for _ in 0..polls {
            assert_eq!(consumer.poll(DEADLINE).await.unwrap().len(), 3);
        }
        if commits {
            consumer.commit().await.unwrap();
        }
        consumer.close().await.unwrap();
        assert_eq!(first_committed_offset(&cluster, group).await.unwrap_or(0), expected, "{group}");
        assert_eq!(client.json(&format!("/v1/groups/{group}")).await["members"], json!([]));
    }
    cluster.stop().await;
}
