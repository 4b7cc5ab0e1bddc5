//! Transactions in metrics and health reports, and the permissions from which the console decides
//! what to offer for them.

use crate::harness::embedded::Cluster;
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use crate::security::access_control::node::Node;
use reqwest::Method;
use serde_json::{Value, json};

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
    let metrics = cluster.client(0).wait_for_metrics(&open).await;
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
    let metrics = cluster.client(0).wait_for_metrics(&ended).await;
    assert!(!metrics.contains("ottla_topic_open_transaction_age_seconds{"), "{metrics}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_the_partition_that_an_old_transaction_blocks() {
    let cluster = Cluster::start_with(3, crate::harness::embedded::stable_leaders).await;
    cluster.client(0).create_topic("orders", json!({"partitions": 2})).await;
    let mut first = TransactionalProducer::start(&cluster, "first").await;
    let mut second = TransactionalProducer::start(&cluster, "second").await;
    first.produce("orders", 1, &["a"]).await;
    second.produce("orders", 1, &["b"]).await;
    let get = async |node, path: &str, age_ms: u64| {
        let path = format!("/v1/cluster/health{path}?transaction_age_ms={age_ms}");
        cluster.client(node).json(&path).await
    };
    let wait_for_blocker = async |node, id: Value| {
        eventually(&format!("the blocker is {id}"), async || {
            let topics = get(node, "/topics", 0).await;
            (topics["topics"][0]["blocked"][0]["transactional_id"] == id).then_some(topics)
        })
        .await
    };
    for node in 0..3 {
        let topics = wait_for_blocker(node, json!("first")).await;
        assert_eq!(topics["topics"][0]["blocked"][0]["partition"], 1);
        eventually("a healthy cluster warns of the transaction", async || {
            let health = get(node, "", 0).await;
            let warning = "1 partition blocked by an old open transaction (orders-1)";
            (health["healthy"] == true && health["warnings"].to_string().contains(warning))
                .then_some(())
        })
        .await;
        assert!(!get(node, "", 3_600_000).await.to_string().contains("blocked"));
    }
    first.commit().await;
    wait_for_blocker(0, json!("second")).await;
    second.abort().await;
    wait_for_blocker(0, Value::Null).await;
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
