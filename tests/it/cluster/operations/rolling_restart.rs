//! The readiness probe and the shutdown wait that let an orchestrator restart nodes without losing
//! a quorum.

use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};

async fn probe(cluster: &Cluster, node: usize) -> Option<(u16, Value)> {
    let response = cluster.client.get(cluster.url(node, "/readyz/caught-up")).send().await.ok()?;
    Some((response.status().as_u16(), response.json().await.ok()?))
}

async fn wait_until_caught_up(cluster: &Cluster, node: usize) {
    eventually("the node has caught up", async || {
        probe(cluster, node).await.filter(|(status, _)| *status == 200)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_waits_for_a_replica_that_is_behind() {
    let options = Options::three("segment").with_flag("--safe-stop-wait-ms", 3_600_000);
    let mut cluster = Cluster::start(options).await;
    cluster.create_topic("t", 1, json!({})).await;
    cluster.kill(2);
    cluster.produce_until_accepted(0, "t", &[json!({"value": "v"})]).await;
    // The missing node does not keep the others out of service.
    for node in [0, 1] {
        wait_until_caught_up(&cluster, node).await;
    }

    // A node whose disk counts as full is ready, but cannot append the record that it lacks.
    let mut full = cluster.command(2);
    full.args(["--disk-full-bytes", "1000000000000000", "--disk-low-bytes", "1000000000000001"]);
    cluster.start_node_with(2, full);
    eventually("the node is ready", async || {
        cluster.get(2, "/readyz").await.filter(|view| view["ready"] == true)
    })
    .await;
    eventually("the probe reports the replica", async || {
        let (status, view) = probe(&cluster, 2).await?;
        assert_eq!(status, 503, "{view}");
        (view["reasons"] == json!(["this node has 1 replica that must still catch up"]))
            .then_some(())
    })
    .await;

    cluster.send_sigterm(1);
    eventually("the node waits", async || {
        cluster.log_text(1).contains("until it is safe to stop").then_some(())
    })
    .await;
    cluster.produce_until_accepted(0, "t", &[json!({"value": "v"})]).await;
    assert_eq!(probe(&cluster, 1).await.unwrap().0, 503);

    cluster.kill(2);
    cluster.start_node(2);
    wait_until_caught_up(&cluster, 2).await;
    assert!(cluster.wait_for_exit(1).await.success());
    cluster.produce_until_accepted(0, "t", &[json!({"value": "v"})]).await;

    // The last two nodes need each other, but do not wait when both are asked to stop.
    for node in [0, 2] {
        cluster.send_sigterm(node);
    }
    for node in [0, 2] {
        assert!(cluster.wait_for_exit(node).await.success());
    }
}
