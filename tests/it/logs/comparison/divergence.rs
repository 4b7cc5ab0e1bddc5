//! A replica that has an acknowledged record which the majority has lost.

use super::expect;
use super::tamper::{await_agreement, await_difference, open_log, options, run};
use crate::harness::{Cluster, eventually};
use serde_json::json;
use storage::{EntryKind, Index};

async fn produce(cluster: &Cluster, topic: &str, value: &str) {
    cluster.produce_until_accepted(0, topic, &[json!({ "value": value })]).await;
}

/// Returns the values of a partition, without the repetitions of retried requests.
async fn values(cluster: &Cluster, node: usize, topic: &str) -> Vec<String> {
    let records = cluster.read_all(node, topic, 0).await;
    let mut values: Vec<String> = records.into_iter().map(|(_, value)| value).collect();
    values.dedup();
    values
}

/// Takes all records of `t` from a stopped node without a trace, as a power cut can if they were
/// not flushed.
async fn lose_records(cluster: &Cluster, node: usize) {
    let (store, log) = open_log(cluster, node, "t").await;
    let is_data = |index: &Index| log.header(*index).unwrap().unwrap().kind == EntryKind::Data;
    let last = log.state().last.unwrap().index.get();
    let first = (0..=last).map(Index::new).find(is_data).unwrap();
    log.truncate_after(first.previous()).unwrap();
    log.save_committed(None).unwrap();
    drop(log);
    store.close().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_of_an_acknowledged_record_is_kept_until_it_is_repaired() {
    let mut cluster = Cluster::start(options("segment", 2000)).await;
    for topic in ["t", "other"] {
        cluster.create_topic(topic, 1, json!({})).await;
    }
    produce(&cluster, "t", "lost").await;
    await_agreement(&cluster).await;
    for node in 0..3 {
        cluster.terminate(node).await;
    }
    for node in [0, 1] {
        lose_records(&cluster, node).await;
        cluster.start_node(node);
    }
    produce(&cluster, "t", "later").await;
    cluster.start_node(2);

    await_difference(&cluster, "t").await;
    eventually("health names the cause", async || {
        let health = cluster.get(0, "/v1/cluster/health").await?.to_string();
        health.contains("the other replicas have lost its committed entry").then_some(())
    })
    .await;
    assert_eq!(values(&cluster, 2, "t").await, ["later"], "the node directs reads to the leader");
    produce(&cluster, "other", "undisturbed").await;
    cluster.wait_until_in_sync("other").await;
    assert!(!cluster.log_text(2).contains("conflicts with committed"), "{}", cluster.log_text(2));

    run(&cluster, "partition move t-0 --to 1 --yes").await;
    eventually("the move keeps the only copy", async || {
        let moves = cluster.get(0, "/v1/moves").await?.to_string();
        moves.contains("the replica on broker 3 differs").then_some(())
    })
    .await;
    run(&cluster, "partition cancel t-0").await;

    expect(&cluster, "t-0 --repair-from 3 --yes", 7, "cannot repair t-0 from broker 3").await;
    let repair = json!({ "log": "t-0", "source": 3, "accept_loss": true });
    eventually("the API refuses that source too", async || {
        let response =
            cluster.http(0).line("POST /v1/cluster/repair", &repair).send().await.ok()?;
        assert!(!response.status().is_success());
        response.text().await.ok()?.contains("does not follow the leader").then_some(())
    })
    .await;
    expect(&cluster, "t-0 --repair-from 1", 7, "--yes discards that data").await;
    expect(&cluster, "t-0 --repair-from 1 --yes", 0, "the replicas agree").await;
    cluster.wait_until_healthy().await;
}
