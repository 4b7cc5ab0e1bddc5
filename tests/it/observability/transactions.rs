//! The metrics of transactions, and the permissions from which the console decides what to offer for them.

use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use crate::http::cluster::Cluster;
use crate::security::access_control::node::Node;
use reqwest::Method;
use serde_json::{Value, json};

/// Waits until a scrape has all the given lines, and returns it.
async fn scrape_with(cluster: &Cluster, lines: &[&str]) -> String {
    eventually(&format!("the metrics include {lines:?}"), async || {
        let response = cluster.client(0).get("/metrics").send().await.unwrap();
        let text = response.text().await.unwrap();
        lines.iter().all(|line| text.lines().any(|found| found == *line)).then_some(text)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_report_open_transactions_by_topic_and_aborts_by_cause() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("orders", json!({"partitions": 2})).await;
    let mut producer = TransactionalProducer::start(&cluster, "checkout").await;
    producer.produce("orders", 0, &["a", "b"]).await;
    producer.produce("orders", 1, &["c"]).await;
    let open = [
        "ottla_transactional_ids 1",
        "ottla_transactions_active 1",
        "ottla_transaction_blocked_partitions 2",
        r#"ottla_topic_unstable_offsets{topic="orders"} 3"#,
    ];
    let metrics = scrape_with(&cluster, &open).await;
    assert!(metrics.contains(r#"ottla_topic_open_transaction_age_seconds{topic="orders"} "#));
    assert!(!metrics.contains("checkout"), "a transactional id is a label: {metrics}");

    producer.commit().await;
    producer.produce("orders", 0, &["aborted by the producer"]).await;
    producer.abort().await;
    producer.produce("orders", 0, &["fenced"]).await;
    let mut successor = TransactionalProducer::start(&cluster, "checkout").await;
    successor.produce("orders", 0, &["aborted by the operator"]).await;
    let abort = client.request(Method::POST, "/v1/transactions/checkout/abort");
    assert!(abort.send().await.unwrap().status().is_success());
    let ended = [
        "ottla_transactions_active 0",
        "ottla_transaction_blocked_partitions 0",
        "ottla_transactions_committed_total 1",
        r#"ottla_transactions_aborted_total{cause="producer"} 1"#,
        r#"ottla_transactions_aborted_total{cause="fencing"} 1"#,
        r#"ottla_transactions_aborted_total{cause="operator"} 1"#,
        r#"ottla_transactions_aborted_total{cause="timeout"} 0"#,
    ];
    let metrics = scrape_with(&cluster, &ended).await;
    assert!(!metrics.contains("ottla_topic_open_transaction_age_seconds{"), "{metrics}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_learns_the_allowed_operations_on_transactional_ids() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    let acl = json!({
        "principal": "User:bob", "host": "*", "permission": "allow", "operation": "write",
        "resource": "transactional-id", "name": "shop-", "is_prefix": true,
    });
    node.send_as_admin("POST /v1/acls", json!({"add": [acl]})).await;
    for (id, expected) in [("shop-1", json!(["write", "describe"])), ("other", json!([]))] {
        let request = format!("GET /v1/permissions?transactional_id={id}");
        let allowed: Value = node.send(&bob, &request, Value::Null).await.json().await.unwrap();
        assert_eq!(allowed["transactional_id"], expected);
        assert_eq!(allowed["any_transactional_id"], json!(["write", "describe"]));
    }
}
