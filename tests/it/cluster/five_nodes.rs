//! A cluster of five nodes with five replicas survives two node failures without losing records or
//! availability.

use crate::harness::load::Load;
use crate::harness::{Cluster, Options};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn five_replicas_tolerate_two_failures() {
    let options = Options { nodes: 5, ..Options::three("segment") };
    let mut cluster = Cluster::start(options).await;
    let response = cluster
        .client
        .put(cluster.url(3, "/v1/topics/five"))
        .json(&json!({"partitions": 2, "replication_factor": 5}))
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), 201, "{}", response.text().await.unwrap());
    let load = Load::start(&cluster, "five", 2);
    load.wait_for_acks(100).await;
    for partition in 0..2 {
        let leader = cluster.leader("five", partition).await;
        cluster.kill(leader);
        load.wait_for_acks(100).await;
    }
    let history = load.stop().await;
    for partition in 0..2 {
        for node in (0..5).filter(|node| cluster.is_running(*node)) {
            history.check(partition, &cluster.read_all(node, "five", partition).await);
        }
    }
}
