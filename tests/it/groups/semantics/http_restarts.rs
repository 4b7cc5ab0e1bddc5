//! An HTTP consumer can leave or restart without committing records that it has not processed.

use crate::harness::broker::{committed, create_topic, produce, topic_partition};
use crate::harness::embedded::{Client, Cluster, DEADLINE, eventually};
use client::Consumer;
use client::consumer::AutoOffsetReset;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_leave_without_committing_its_last_delivery() {
    let (cluster, client) = start_with_records().await;
    for (group, path, expected) in [
        ("a", "/v1/groups/a/members/m", 9),
        ("b", "/v1/groups/b/members/m?commit=false", 6),
        ("c", "/consumers/c/instances/m", 9),
        ("d", "/consumers/d/instances/m?commit=false", 6),
    ] {
        assert_eq!(join(&client, group, true).await, StatusCode::CREATED);
        for first in [0, 3, 6] {
            assert_eq!(poll(&client, group, "").await.0, first);
        }
        let response = client.request(Method::DELETE, path).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::NO_CONTENT);
        assert_eq!(first_committed_offset(&cluster, group).await, Some(expected), "{path}");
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
        poll(&client, group, "").await;
        poll(&client, group, "").await;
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
    let (_, delivery) = poll(&client, "numbered", "").await;
    assert_eq!(poll(&client, "numbered", &format!("&delivery={delivery}")).await.0, 3);
    assert_eq!(poll(&client, "numbered", "").await.0, 3);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_can_close_without_committing_its_last_poll() {
    let (cluster, client) = start_with_records().await;
    let builder = Consumer::builder([cluster.address(0).to_string()]);
    let mut consumer =
        builder.group("g").topics(["t"]).begin(AutoOffsetReset::Earliest).build().unwrap();
    assert_eq!(consumer.poll(DEADLINE).await.unwrap().len(), VALUES.len());
    consumer.close_without_commit().await.unwrap();
    assert_eq!(first_committed_offset(&cluster, "g").await.unwrap_or(0), 0);
    assert_eq!(client.json("/v1/groups/g").await["members"], json!([]));
    cluster.stop().await;
}
