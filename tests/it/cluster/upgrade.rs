//! An upgrade by rolling restart. The newer version is simulated by this binary with a higher
//! feature level.

use crate::cluster::moves::options_with_nodes;
use crate::harness::cli::ottla_json;
use crate::harness::load::Load;
use crate::harness::{Cluster, eventually};
use serde_json::{Value, json};
use server_core::config::FEATURE_LEVEL;

const OLD_LEVEL: u32 = FEATURE_LEVEL;
const NEW_LEVEL: u32 = FEATURE_LEVEL + 1;

/// Restarts a node with another version, following `docs/operate/upgrades.md`: drain it, then wait
/// until it is safe to stop.
async fn restart_at_level(cluster: &mut Cluster, node: usize, version: u32) {
    let id = cluster.nodes[node].id.to_string();
    let other = (node + 1) % cluster.nodes.len();
    ottla_json(cluster, other, &["broker", "drain", &id, "--wait"]).await;
    ottla_json(cluster, other, &["cluster", "safe-to-stop", &id, "--wait", "--timeout", "3m"])
        .await;
    cluster.terminate(node).await;
    let mut command = cluster.command(node);
    command.args(["--feature-level", &version.to_string()]);
    cluster.start_node_with(node, command);
    cluster.wait_until_healthy().await;
    ottla_json(cluster, other, &["broker", "undrain", &id]).await;
}

async fn finalize(cluster: &Cluster) -> (u16, Value) {
    let response =
        cluster.client.post(cluster.url(0, "/v1/cluster/finalize")).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_under_load_and_refuses_older_versions_afterwards() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    cluster.create_topic("t", 2, json!({})).await;
    let load = Load::start(&cluster, "t", 2);
    // Until the upgrade is finalized, a node can be downgraded.
    for (node, version) in [
        (2, NEW_LEVEL),
        (0, NEW_LEVEL),
        (2, OLD_LEVEL),
        (1, NEW_LEVEL),
        (3, NEW_LEVEL),
        (4, NEW_LEVEL),
    ] {
        restart_at_level(&mut cluster, node, version).await;
        load.wait_for_acks(20).await;
    }
    let (status, error) = finalize(&cluster).await;
    assert_eq!(status, 409, "{error}");
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("broker 3") && message.contains("upgrade them first"), "{message}");

    restart_at_level(&mut cluster, 2, NEW_LEVEL).await;
    let (status, view) = finalize(&cluster).await;
    assert_eq!((status, &view["feature_level"]), (200, &json!(NEW_LEVEL)), "{view}");
    let history = load.stop().await;
    assert_eq!(history.unknown_count(), 0, "each write has a definite outcome");
    for partition in 0..2 {
        history.check(partition, &cluster.read_all(1, "t", partition).await);
    }

    cluster.terminate(2).await;
    cluster.start_node(2);
    let status = cluster.wait_for_exit(2).await;
    assert!(!status.success(), "{status}");
    let log = cluster.log_text(2);
    assert!(
        log.contains(&format!("feature level {NEW_LEVEL}")) && log.contains("install version"),
        "{log}"
    );
    eventually("the other nodes still serve", async || cluster.get(0, "/v1/topics/t").await).await;
}
