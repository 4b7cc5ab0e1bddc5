//! Metadata logs whose damaged entries no replica has.

use super::{
    assert_refused, assert_salvageable, await_stored, confirmation, damage, produce,
    recover_metadata, succeed, values,
};
use crate::harness::{Cluster, Options};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn damaged_metadata_continues_without_reusing_a_log() {
    let mut cluster = Cluster::start(Options::with_nodes(1)).await;
    let confirmed = confirmation(&cluster).await;
    for topic in ["kept", "payroll", "later"] {
        succeed(&cluster, 0, &format!("topic create {topic} -p 1")).await;
        produce(&cluster, 0, topic, &topic.to_uppercase()).await;
    }
    succeed(&cluster, 0, "topic alter kept --config retention.ms=987654321").await;
    let old_producer = cluster.http(0).call("POST /v1/producers", &Value::Null).await;
    cluster.terminate(0).await;
    let recover = recover_metadata(&cluster, 0, &confirmed);
    assert_refused(&cluster, &recover, "still form a quorum").await;
    damage(&cluster, 0, "payroll");
    assert_refused(&cluster, &format!("{recover} --rejoin 99999999"), "the only copy").await;

    let plan = succeed(&cluster, 0, &recover_metadata(&cluster, 0, "")).await;
    assert_eq!(plan["lost_changes"][1], "topic later (partitions: 1)", "{plan}");
    assert_eq!(plan["recovered"], false);
    succeed(&cluster, 0, &recover).await;
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    succeed(&cluster, 0, "topic create public -p 1").await;
    assert!(values(&cluster, 0, "public").await.is_empty(), "a new topic has an old log");
    assert_eq!(values(&cluster, 0, "kept").await, ["KEPT"]);
    assert!(cluster.describe("kept").await.unwrap().to_string().contains("987654321"));
    assert_ne!(cluster.http(0).call("POST /v1/producers", &Value::Null).await, old_producer);

    cluster.terminate(0).await;
    assert_eq!(plan["unknown_logs"], json!([2, 3]));
    assert_salvageable(&cluster, 0, 2, "PAYROLL").await;
    for expected in [json!([2, 3]), json!([])] {
        let deleted = succeed(&cluster, 0, &format!("{recover} --delete-unknown-logs")).await;
        assert_eq!(deleted["unknown_logs"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn brokers_that_all_lack_an_entry_stay_in_their_cluster() {
    let mut cluster = Cluster::start(Options::with_nodes(3)).await;
    let confirmed = confirmation(&cluster).await;
    cluster.create_topic("kept", 1, json!({})).await;
    produce(&cluster, 0, "kept", "record").await;
    cluster.create_topic("payroll", 1, json!({})).await;
    for node in 0..3 {
        await_stored(&cluster, node, "payroll").await;
    }
    for node in 0..3 {
        cluster.terminate(node).await;
        damage(&cluster, node, "payroll");
    }
    let recover = recover_metadata(&cluster, 0, &confirmed);
    assert_refused(&cluster, &recover, "broker 2 may have its entries").await;
    let number = succeed(&cluster, 0, &format!("{recover} --damaged 2,3")).await["recovery"].take();
    for node in [1, 2] {
        let flags = format!("--rejoin {number} {confirmed}");
        succeed(&cluster, node, &recover_metadata(&cluster, node, &flags)).await;
        cluster.start_node(node);
    }
    cluster.start_node(0);
    cluster.wait_until_healthy().await;
    assert_eq!(values(&cluster, 2, "kept").await, ["record"]);
}
