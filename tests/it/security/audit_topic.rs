//! An `--audit-topic` that is unsuitable for the audit log.

use crate::harness::{Cluster, eventually};
use crate::security::secured::{start_secured, start_secured_node};
use serde_json::json;

/// Starts a node whose audit topic is `orders`, which has one record and the given cleanup policy.
async fn audit_to_orders(cleanup_policy: &str) -> Cluster {
    let (mut cluster, path) = start_secured(1).await;
    let settings = json!({"partitions": 1, "config": {"cleanup.policy": cleanup_policy}});
    cluster.http(0).create_topic("orders", settings).await;
    cluster.produce_until_accepted(0, "orders", &[json!({"key": "admin", "value": "book"})]).await;
    cluster.terminate(0).await;
    start_secured_node(&mut cluster, 0, &path, &["--audit-topic=orders"]);
    cluster.wait_until_healthy().await;
    cluster.create_default_topic("audited").await;
    cluster
}

async fn wait_for_log(cluster: &Cluster, text: &str) {
    eventually(text, async || cluster.log_text(0).contains(text).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_is_refused_and_keeps_its_records() {
    let cluster = audit_to_orders("compact").await;
    wait_for_log(&cluster, "the audit log cannot be written: topic orders: it is compacted").await;
    assert_eq!(cluster.read_all(0, "orders", 0).await, [(0, "book".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_other_records_is_written_with_a_warning() {
    let cluster = audit_to_orders("delete").await;
    wait_for_log(&cluster, "the audit topic orders has records that are not audit lines").await;
    let records = cluster.read_all(0, "orders", 0).await;
    assert_eq!(records[0].1, "book");
    assert!(records[1].1.contains(r#""outcome":"#), "{records:?}");
}
