//! A node that starts from an older copy of its directory costs no acknowledged record.

use super::{produce, values};
use crate::harness::{Cluster, Options, eventually};
use crate::tiering::copy_tree;
use serde_json::json;
use std::fs;
use std::path::PathBuf;

/// Copies the directory of a node while it is stopped, and starts it again.
async fn take_snapshot(cluster: &mut Cluster, node: usize) -> PathBuf {
    cluster.terminate(node).await;
    let copy = cluster.nodes[node].data.with_extension("snapshot");
    copy_tree(&cluster.nodes[node].data, &copy);
    cluster.start_node(node);
    cluster.wait_until_healthy().await;
    copy
}

fn restore(cluster: &Cluster, node: usize, copy: PathBuf) {
    fs::remove_dir_all(&cluster.nodes[node].data).unwrap();
    fs::rename(copy, &cluster.nodes[node].data).unwrap();
}

async fn await_detection(cluster: &Cluster, node: usize) {
    let is_logged = async || cluster.log_text(node).contains("an older copy").then_some(());
    eventually("the node knows that it is an older copy", is_logged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_and_one_that_is_behind_wait_for_the_third() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.create_topic("old", 1, json!({})).await;
    let copy = take_snapshot(&mut cluster, 1).await;
    // The copy does not even have the log of this topic.
    cluster.create_topic("new", 1, json!({})).await;
    cluster.wait_until_in_sync("new").await;
    cluster.terminate(2).await;
    for topic in ["old", "new"] {
        produce(&cluster, 0, topic, "acknowledged").await;
    }
    (0..2).for_each(|node| cluster.kill(node));
    restore(&cluster, 1, copy);
    (1..3).for_each(|node| cluster.start_node(node));
    await_detection(&cluster, 1).await;
    // A restart must not make it forget, although its generation has risen since.
    cluster.kill(1);
    cluster.start_node(1);
    eventually("the metadata waits for the missing node", async || {
        let diagnosis = cluster.get(2, "/v1/cluster/diagnosis?log=metadata").await?;
        assert!(diagnosis["leader"].is_null(), "{diagnosis}");
        (diagnosis["replicas"][1]["standing"]["votes"] == false).then_some(())
    })
    .await;
    let write = json!({ "records": [{ "value": "too early" }] });
    let line = "POST /v1/topics/old/records?timeout_ms=5000";
    cluster.try_send(2, line, None, &write).await.unwrap_err();

    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    for topic in ["old", "new"] {
        assert_eq!(values(&cluster, 1, topic).await, ["acknowledged"]);
    }
    // It has caught up, so it counts again.
    cluster.kill(0);
    cluster.produce_until_accepted(1, "new", &[json!({ "value": "later" })]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_all_nodes_from_different_times_start() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    cluster.create_topic("t", 1, json!({})).await;
    let mut copies = Vec::new();
    for node in 0..3 {
        produce(&cluster, node, "t", &node.to_string()).await;
        cluster.wait_until_in_sync("t").await;
        copies.push(take_snapshot(&mut cluster, node).await);
    }
    (0..3).for_each(|node| cluster.kill(node));
    for (node, copy) in copies.into_iter().enumerate() {
        restore(&cluster, node, copy);
        cluster.start_node(node);
    }
    await_detection(&cluster, 0).await;
    cluster.wait_until_healthy().await;
    assert_eq!(values(&cluster, 0, "t").await, ["0", "1", "2"]);
}
