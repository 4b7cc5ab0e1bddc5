//! A cluster never has two histories.

use super::{
    assert_refused, assert_salvageable, confirmation, produce, recover_metadata, succeed, values,
};
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;

async fn assert_halts(cluster: &mut Cluster, node: usize, reason: &str) {
    assert_eq!(cluster.wait_for_exit(node).await.code(), Some(78));
    let log = cluster.log_text(node);
    assert!(log.lines().last().unwrap().contains(reason), "{log}");
}

async fn await_metadata(cluster: &Cluster, node: usize) {
    eventually("the node has the metadata", async || cluster.get(node, "/v1/topics").await).await;
}

/// Returns five stopped nodes of which the first has missed the topic `payroll`, and the flag that
/// confirms a recovery.
async fn lose_quorum() -> (Cluster, String) {
    let mut cluster = Cluster::start(Options::with_nodes(5)).await;
    let confirmed = confirmation(&cluster).await;
    cluster.terminate(0).await;
    succeed(&cluster, 1, "topic create payroll -p 1 -r 1").await;
    succeed(&cluster, 1, "partition move payroll-0 --to 2 --wait").await;
    produce(&cluster, 1, "payroll", "salary").await;
    (1..5).for_each(|node| cluster.kill(node));
    (cluster, confirmed)
}

async fn recover(cluster: &Cluster, node: usize, confirmed: &str) -> u64 {
    let line = recover_metadata(cluster, node, &format!("--lost 3,4,5 {confirmed}"));
    succeed(cluster, node, &line).await["recovery"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_broker_stops_and_rejoins_with_its_logs() {
    let (mut cluster, confirmed) = lose_quorum().await;
    let number = recover(&cluster, 0, &confirmed).await;
    let rejoin = recover_metadata(&cluster, 1, &format!("{confirmed} --rejoin {number}"));
    assert_refused(&cluster, &rejoin, "neither damaged nor known to have diverged").await;
    cluster.start_node(0);
    for _ in 0..2 {
        cluster.start_node(1);
        assert_halts(&mut cluster, 1, &format!("--rejoin {number}")).await;
    }
    assert_refused(&cluster, &format!("{rejoin}0"), "not the number of a recovery").await;
    succeed(&cluster, 1, &rejoin).await;
    cluster.start_node(1);
    await_metadata(&cluster, 1).await;
    succeed(&cluster, 1, "topic create public -p 1 -r 1").await;
    assert!(values(&cluster, 1, "public").await.is_empty());
    cluster.terminate(1).await;
    assert_salvageable(&cluster, 1, 1, "salary").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn the_later_of_two_recoveries_prevails() {
    let (mut cluster, confirmed) = lose_quorum().await;
    recover(&cluster, 0, &confirmed).await;
    let number = recover(&cluster, 1, &confirmed).await;
    (0..2).for_each(|node| cluster.start_node(node));
    assert_halts(&mut cluster, 0, &format!("--rejoin {number}")).await;
    succeed(&cluster, 0, &recover_metadata(&cluster, 0, &format!("{confirmed} --rejoin {number}")))
        .await;
    cluster.start_node(0);
    await_metadata(&cluster, 0).await;
    assert_eq!(values(&cluster, 0, "payroll").await, ["salary"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_survivor_that_is_behind_follows_a_recovery_unattended() {
    let (mut cluster, confirmed) = lose_quorum().await;
    recover(&cluster, 1, &confirmed).await;
    (0..2).for_each(|node| cluster.start_node(node));
    await_metadata(&cluster, 0).await;
    assert_eq!(values(&cluster, 0, "payroll").await, ["salary"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_nodes_never_bootstrap_a_second_cluster() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    let confirmed = confirmation(&cluster).await;
    cluster.create_topic("t", 1, json!({})).await;
    for node in 0..2 {
        cluster.kill(node);
        std::fs::remove_dir_all(&cluster.nodes[node].data).unwrap();
    }
    let assert_rejected = async |cluster: &mut Cluster| {
        (0..2).for_each(|node| cluster.start_node(node));
        for node in 0..2 {
            assert_halts(cluster, node, "Keep the disk of node 3").await;
        }
    };
    assert_rejected(&mut cluster).await;
    assert_rejected(&mut cluster).await;
    eventually("the survivor reports that its disk is needed", async || {
        let health = cluster.get(2, "/v1/cluster/health").await?;
        health.to_string().contains("keep the disk of node 3").then_some(())
    })
    .await;
    assert!(!cluster.log_text(2).contains("A wiped or new disk needs"));

    // The rejected nodes cannot start while the survivor is down, nor after it has removed them.
    cluster.terminate(2).await;
    assert_rejected(&mut cluster).await;
    assert_refused(&cluster, &recover_metadata(&cluster, 0, "--lost 2,3"), "never joined").await;
    succeed(&cluster, 2, &recover_metadata(&cluster, 2, &format!("--lost 1,2 {confirmed}"))).await;
    cluster.start_node(2);
    await_metadata(&cluster, 2).await;
    assert_rejected(&mut cluster).await;
}
