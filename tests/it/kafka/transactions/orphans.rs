//! Transactions that are open in a partition although their coordinator has completed them.

use super::producer::{TransactionalProducer, V1, V2};
use super::session::{COMMITTED, Session};
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;
use std::fs;
use std::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn lost_markers_are_written_again_and_active_transactions_stay_open() {
    let mut cluster = Cluster::start(Options::three("segment")).await;
    let nodes: Vec<String> = cluster.nodes.iter().map(|node| node.kafka.clone()).collect();
    let topic = json!({"partitions": 1, "replication_factor": 1});
    let create = cluster.client.put(cluster.url(0, "/v1/topics/t")).json(&topic);
    assert_eq!(create.send().await.unwrap().status(), 201);
    cluster.wait_until_healthy().await;
    let mut committed = TransactionalProducer::start(&nodes, "committed", V2).await;
    let mut aborted = TransactionalProducer::start(&nodes, "aborted", V1).await;
    let mut active = TransactionalProducer::start(&nodes, "active", V2).await;
    committed.write("t", "committed").await;
    aborted.write("t", "aborted").await;
    let active_offset = active.write("t", "active").await;

    let host = cluster.leader("t", 0).await;
    let data = cluster.nodes[host].data.clone();
    let snapshot = data.with_extension("snapshot");
    cluster.terminate(host).await;
    assert!(Command::new("cp").arg("-r").args([&data, &snapshot]).status().unwrap().success());
    committed.session = start_node_and_connect(&mut cluster, host, &nodes).await;
    aborted.session = Session::connect(&nodes).await;
    committed.commit().await;
    aborted.abort().await;
    wait_for_completion(&nodes).await;

    // The only replica loses both markers. The coordinators keep their state on the other two
    // nodes.
    cluster.terminate(host).await;
    let mut others = nodes.clone();
    others.remove(host);
    wait_for_completion(&others).await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(snapshot, data).unwrap();
    let mut reader = start_node_and_connect(&mut cluster, host, &nodes).await;

    eventually("only the active transaction is open", async || {
        (reader.fetch("t", 0, COMMITTED, 1).await.last_stable_offset == active_offset).then_some(())
    })
    .await;
    assert_eq!(reader.read("t", COMMITTED).await, ["committed"]);
    active.session = Session::connect(&nodes).await;
    active.commit().await;
    assert_eq!(reader.read_settled("t").await, ["committed", "active"]);
}

/// Starts a stopped node, and connects to all nodes once they are ready.
async fn start_node_and_connect(cluster: &mut Cluster, index: usize, nodes: &[String]) -> Session {
    cluster.start_node(index);
    cluster.wait_until_in_sync("t").await;
    Session::connect(nodes).await
}

async fn wait_for_completion(nodes: &[String]) {
    let mut session = Session::connect(nodes).await;
    session.wait_for_state("committed", "CompleteCommit").await;
    session.wait_for_state("aborted", "CompleteAbort").await;
}
