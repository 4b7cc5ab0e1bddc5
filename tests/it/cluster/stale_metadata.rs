//! A node with stale metadata must not report a stored request as `not_appended`.

use crate::harness::embedded::{Cluster, eventually, stable_leaders};
use crate::harness::http::send;
use crate::harness::proxy::Proxy;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::sync::watch;

/// Returns a switch for each node, which cuts the connections that its peers open to it.
async fn install_switches(cluster: &mut Cluster) -> Vec<watch::Sender<bool>> {
    let mut switches = Vec::new();
    for node in 0..cluster.configs.len() {
        let (switch, is_cut) = watch::channel(false);
        switches.push(switch);
        let forward = move |mut client, mut server| {
            let mut is_cut = is_cut.clone();
            async move {
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => {}
                    _ = copy_bidirectional(&mut client, &mut server) => {}
                }
            }
        };
        cluster.route_peers(node, Proxy::start(&cluster.configs[node].peer, forward).await);
    }
    switches
}

async fn produce(cluster: &Cluster, node: usize, path: &str) -> (u16, Value) {
    let line = format!("POST /v1/topics/{path}/records?timeout_ms=3000");
    let request = cluster.client(node).line(&line, &json!({"records": [{"value": "once"}]}));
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
    let switches = install_switches(&mut cluster).await;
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
    switches[stale].send_replace(true);

    client.call("PATCH /v1/topics/grown", &json!({"partitions": 2})).await;
    client.call("DELETE /v1/topics/replaced", &Value::Null).await;
    for topic in ["new", "replaced"] {
        client.create_topic(topic, json!({"partitions": 1})).await;
    }
    let paths = ["new", "replaced", "grown/partitions/1"];
    for path in paths {
        produce_until(&cluster, fresh, path, 200).await;
        let (_, error) = produce(&cluster, stale, path).await;
        assert!(error["outcome"] == "unknown" && error["retriable"] == true, "{path}: {error}");
    }

    switches[stale].send_replace(false);
    for path in paths {
        let body = produce_until(&cluster, stale, path, 200).await;
        assert_eq!(body["offsets"][0]["duplicate"], true, "{path}: {body}");
    }
    for path in ["missing", "grown/partitions/2"] {
        assert_eq!(produce_until(&cluster, stale, path, 404).await["outcome"], "not_appended");
    }
    cluster.stop().await;
}
