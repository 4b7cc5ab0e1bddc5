//! Behaviour while brokers are down: reporting a lost quorum, placing new partitions, and the
//! responses of a node that has not loaded the metadata yet.

use crate::harness::cli::ottla;
use crate::harness::embedded::{Client, Cluster, eventually};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::process::Command;

/// Returns the value of the metric `ottla_{name}`.
async fn metric(client: &Client, name: &str) -> Option<u64> {
    let text = client.get("/metrics").send().await.unwrap().text().await.unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(&format!("ottla_{name} ")))?;
    line.parse().ok()
}

async fn get_status(client: &Client, path: &str) -> StatusCode {
    client.get(path).send().await.unwrap().status()
}

/// Returns whether a node reports the lost quorum in its probes, health report and metrics, with
/// `alive` live brokers.
async fn reports_lost_quorum(client: &Client, alive: u64) -> bool {
    let readiness = client.get("/readyz").send().await.unwrap();
    let is_ready = readiness.status() == StatusCode::OK;
    let reason = readiness.text().await.unwrap();
    let health = client.json("/v1/cluster/health").await;
    !is_ready
        && reason.contains("the metadata group has no leader with a quorum: nodes")
        && get_status(client, "/healthz").await == StatusCode::SERVICE_UNAVAILABLE
        && health["healthy"] == false
        && health["controller"].is_null()
        && health["reasons"].as_array().unwrap().contains(&json!("3 nodes down"))
        && metric(client, "ready").await == Some(0)
        && metric(client, "controller_known").await == Some(0)
        && metric(client, "brokers_alive").await == Some(alive)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_remaining_node_reports_a_lost_quorum() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client(3);
    client.create_topic("t", json!({"partitions": 3, "replication_factor": 5})).await;
    for stopped in 0..3 {
        cluster.stop_node(stopped).await;
    }
    // One of the two survivors may still receive heartbeats from the other, which leads without a
    // quorum.
    for survivor in 3..5 {
        let client = cluster.client(survivor);
        eventually("a surviving node reports that the quorum is lost", async || {
            reports_lost_quorum(&client, 2).await.then_some(())
        })
        .await;
    }
    let server = cluster.address(3).to_string();
    let health = Command::from(ottla())
        .args(["cluster", "health", "--server", &server])
        .output()
        .await
        .unwrap();
    let stdout = String::from_utf8(health.stdout).unwrap();
    assert_eq!(health.status.code(), Some(7), "{stdout}");
    assert!(stdout.contains("not healthy") && stdout.contains("3 nodes down"), "{stdout}");
    eventually("a leader without a quorum stops serving when its lease expires", async || {
        let path = "/v1/topics/t/partitions/0/records?read=leader";
        let response = client.get(path).send().await.unwrap();
        (response.status() == StatusCode::SERVICE_UNAVAILABLE).then_some(())
    })
    .await;

    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    cluster.stop().await;
}

/// Returns the replicas of each partition of a topic.
async fn replica_ids(client: &Client, topic: &str) -> Vec<Vec<u64>> {
    let topic = client.json(&format!("/v1/topics/{topic}")).await;
    let partitions = topic["partitions"].as_array().unwrap().clone();
    partitions.into_iter().map(|p| serde_json::from_value(p["replicas"].clone()).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_are_placed_on_responsive_brokers() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client(0);
    client.create_topic("before", json!({"partitions": 4, "replication_factor": 3})).await;
    assert!(replica_ids(&client, "before").await.iter().flatten().any(|node| *node == 4));
    cluster.stop_node(3).await;
    client.create_topic("after", json!({"partitions": 8, "replication_factor": 3})).await;
    assert!(replica_ids(&client, "after").await.iter().flatten().all(|node| *node != 4));
    let add_partitions =
        client.request(Method::PATCH, "/v1/topics/before").json(&json!({"partitions": 8}));
    assert_eq!(add_partitions.send().await.unwrap().status(), StatusCode::OK);
    assert!(replica_ids(&client, "before").await[4..].iter().flatten().all(|node| *node != 4));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_creation_is_rejected_while_too_few_brokers_accept_replicas() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client(0);
    // A broker that is merely down would not block a new topic.
    client.call("PATCH /v1/brokers/3", &json!({ "state": "draining" })).await;
    cluster.stop_node(2).await;
    let rejected =
        client.request(Method::PUT, "/v1/topics/late").json(&json!({"replication_factor": 3}));
    let rejected = rejected.send().await.unwrap();
    assert_eq!(rejected.status(), StatusCode::SERVICE_UNAVAILABLE);
    let error: Value = rejected.json().await.unwrap();
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("broker 3 does not respond"), "{error}");
    assert_eq!(error["retriable"], true);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exceeding_a_brokers_replica_limit_is_rejected_with_the_counts() {
    let cluster = Cluster::start_with(1, |config| config.replicas_max = 5).await;
    let client = cluster.client(0);
    client.create_topic("some", json!({"partitions": 4})).await;
    let create = client.request(Method::PUT, "/v1/topics/more").json(&json!({"partitions": 2}));
    let add_partitions =
        client.request(Method::PATCH, "/v1/topics/some").json(&json!({"partitions": 6}));
    for request in [create, add_partitions] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
        let error: Value = response.json().await.unwrap();
        let message = error["message"].as_str().unwrap();
        let expected = "broker 1 has 4 replicas and would get 2 more; replicas-max is 5";
        assert!(message.contains(expected), "{error}");
    }
    client.create_topic("last", json!({"partitions": 1})).await;
    cluster.stop().await;
}

/// Returns every GET path of the API, with names of nonexistent resources as parameters.
async fn readable_paths(client: &Client) -> Vec<String> {
    let openapi = client.json("/openapi.json").await;
    let paths = openapi["paths"].as_object().unwrap();
    let readable = paths.iter().filter(|(_, methods)| methods.get("get").is_some());
    let paths = readable.map(|(path, _)| {
        let mut resolved = String::new();
        for segment in path.split_inclusive('/') {
            match (segment.strip_prefix('{'), segment.ends_with('/')) {
                (Some(name), slash) => {
                    resolved += if name.starts_with("partition") { "0" } else { "none" };
                    resolved += if slash { "/" } else { "" };
                }
                (None, _) => resolved += segment,
            }
        }
        resolved
    });
    paths.collect()
}

/// One of three initial members, running alone on an empty disk, cannot know whether a resource
/// exists.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_metadata_yet_never_returns_not_found() {
    let mut cluster = Cluster::prepare(3, |_| {});
    cluster.start_node(0).await;
    let client = cluster.client(0);
    // Send the requests concurrently, because some wait for a leader until their timeout.
    let requests = readable_paths(&client).await.into_iter().map(|path| async {
        let response = client.get(&path).send().await.unwrap();
        assert_ne!(response.status(), StatusCode::NOT_FOUND, "{path}");
        if response.status() != StatusCode::SERVICE_UNAVAILABLE {
            return None;
        }
        let error: Value = response.json().await.unwrap();
        (error["error_code"] == 50305 && error["retriable"] == true).then_some(path)
    });
    let unavailable: Vec<String> = join_all(requests).await.into_iter().flatten().collect();
    for path in [
        "/v1/topics",
        "/v1/topics/none",
        "/v1/topics/none/config",
        "/v1/topics/none/partitions/0/records",
        "/v1/groups",
        "/v1/groups/none",
        "/topics",
        "/topics/none",
        "/topics/none/partitions/0/offsets",
        "/v3/clusters/none",
        "/v3/clusters/none/topics",
        "/v3/clusters/none/brokers/none",
        "/v3/clusters/none/consumer-groups",
    ] {
        assert!(unavailable.iter().any(|other| other == path), "{path}: {unavailable:#?}");
    }
    for node in 1..3 {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
    assert_eq!(get_status(&client, "/v1/topics/t").await, StatusCode::NOT_FOUND);
    assert_eq!(client.json("/v1/topics").await["topics"], json!([]));
    cluster.stop().await;
}
