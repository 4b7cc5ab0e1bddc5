//! A node with stale metadata must not report a stored request as `not_appended`, or its key as
//! absent.

use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::harness::http::send;
use futures::future::join_all;
use serde_json::{Value, json};
use testbed::Fault;

async fn produce(cluster: &Cluster, node: usize, path: &str) -> (u16, Value) {
    let line = format!("POST /v1/topics/{path}/records?timeout_ms=3000");
    let request =
        cluster.client(node).line(&line, &json!({"records": [{"key": "k", "value": "once"}]}));
    send(request.header("idempotency-key", "k")).await
}

async fn produce_until(cluster: &Cluster, node: usize, path: &str, expected: u16) -> Value {
    eventually(&format!("a write to {path} returns {expected}"), async || {
        let (status, body) = produce(cluster, node, path).await;
        (status == expected).then_some(body)
    })
    .await
}

#[tokio::test]
async fn a_retry_through_a_node_with_stale_metadata_is_not_reported_as_not_appended() {
    let mut cluster = Cluster::prepare(4, stable_leaders);
    let links = cluster.link_peers();
    for node in 0..4 {
        cluster.start_node(node).await;
    }
    cluster.wait_until_ready().await;
    let client = cluster.client(0);
    for topic in ["grown", "replaced"] {
        client.create_topic(topic, json!({"partitions": 1})).await;
    }
    let controller = client.json("/v1/cluster").await["controller"].clone();
    let (fresh, stale) = (0, if controller == 4 { 2 } else { 3 });
    links[stale].set(Fault::Cut);

    client.call("PATCH /v1/topics/grown", &json!({"partitions": 2})).await;
    client.call("DELETE /v1/topics/replaced?accept_loss=true", &Value::Null).await;
    for topic in ["new", "replaced"] {
        client.create_topic(topic, json!({"partitions": 1})).await;
    }
    let paths = ["new", "replaced", "grown/partitions/1"];
    for path in paths {
        produce_until(&cluster, fresh, path, 200).await;
        let (_, error) = produce(&cluster, stale, path).await;
        assert!(error["outcome"] == "unknown" && error["retriable"] == true, "{path}: {error}");
    }

    // The node must not take a key for absent because it lacks its topic or partition.
    let read_key = async |node: usize, topic: &str| {
        send(cluster.client(node).get(&format!("/v1/topics/{topic}/keys/k"))).await
    };
    let topics = paths.map(|path| path.split('/').next().unwrap());
    for (status, error) in join_all(topics.map(|topic| read_key(stale, topic))).await {
        assert!(status >= 500 && error["retriable"] == true, "{error}");
    }

    links[stale].set(Fault::None);
    for path in paths {
        let body = produce_until(&cluster, stale, path, 200).await;
        assert_eq!(body["offsets"][0]["duplicate"], true, "{path}: {body}");
    }
    for topic in topics {
        let is_read = async || (read_key(stale, topic).await.1["value"] == "once").then_some(());
        eventually("the key is read", is_read).await;
    }
    for path in ["missing", "grown/partitions/2"] {
        assert_eq!(produce_until(&cluster, stale, path, 404).await["outcome"], "not_appended");
    }
    cluster.stop().await;
}
