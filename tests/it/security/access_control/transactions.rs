//! The permissions of atomic writes and of transactional ids, and the tools that manage them.

use super::node::{Node, PASSWORD, log_in_plain};
use crate::harness::transactions::TransactionalProducer;
use crate::security::secured::admin_credentials;
use protocol::kafka::ErrorCode;
use reqwest::Client;
use serde_json::{Value, json};

pub(super) async fn allow(node: &Node, operation: &str, resource: &str, name: &str) {
    let cluster = node.send_as_admin("GET /v1/cluster", Value::Null).await["cluster_id"].take();
    let acl = json!({
        "principal": "User:alice", "host": "*", "permission": "ALLOW", "operation": operation,
        "resource_type": resource, "pattern_type": "LITERAL", "resource_name": name,
    });
    node.send_as_admin(&format!("POST /v3/clusters/{}/acls", cluster.as_str().unwrap()), acl).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_reach_only_what_the_caller_is_allowed() {
    let node = Node::start(&[]).await;
    node.cluster.create_default_topic("in").await;
    node.cluster.create_default_topic("out").await;
    let alice = node.add_user("alice").await;
    let body = json!({
        "records": [{ "topic": "t", "partition": 0 }, { "topic": "out", "partition": 0 }],
        "group": "g", "offsets": [{ "topic": "in", "partition": 0, "offset": 0 }],
    });
    let write = async |client: &Client| -> Value {
        let request = client.post(node.url("/v1/transactions")).header("idempotency-key", "k");
        request.json(&body).send().await.unwrap().json().await.unwrap()
    };
    for (operation, resource, name) in [
        ("READ", "GROUP", "g"),
        ("READ", "TOPIC", "in"),
        ("WRITE", "TOPIC", "t"),
        ("WRITE", "TOPIC", "out"),
    ] {
        let error = write(&alice).await;
        assert_eq!(error["error_code"], 40301, "{error}");
        assert!(error["message"].as_str().unwrap().ends_with(&format!("{name:?}")), "{error}");
        allow(&node, operation, resource, name).await;
    }
    let receipt = write(&alice).await;
    assert_eq!(receipt["batches"][1]["offset"], 0, "a denied request appended: {receipt}");
    assert_eq!(write(&node.cluster.client).await["duplicate"], false, "users share keys");
    assert_eq!(write(&alice).await["duplicate"], true);
    for (client, is_duplicate) in [(&alice, false), (&node.cluster.client, false), (&alice, true)] {
        let request =
            client.post(node.url("/v1/topics/out/records")).header("idempotency-key", "k");
        let response = request.json(&json!({ "records": [{}] })).send().await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers().contains_key("duplicate"), is_duplicate);
    }

    node.cluster.create_default_topic("secret").await;
    let (admin, password) = admin_credentials(&node.security_dir);
    for id in ["a-hidden", "b", "c-hidden", "d", "e-hidden"] {
        let mut connection = node.kafka(None).await;
        assert_eq!(log_in_plain(&mut connection, &admin, &password).await, ErrorCode(0));
        let mut producer = TransactionalProducer::over(vec![connection], id).await;
        if id == "b" {
            producer.produce("t", 0, &["x"]).await;
            producer.produce("secret", 0, &["x"]).await;
        }
    }
    let get = async |path: &str| -> Value {
        alice.get(node.url(path)).send().await.unwrap().json().await.unwrap()
    };
    assert_eq!(get("/v1/transactions").await, json!({ "transactions": [], "next": null }));
    let blocked = get("/v1/cluster/health/topics?transaction_age_ms=0").await["topics"][0].take();
    assert_eq!(blocked["blocked"][0].get("transactional_id"), Some(&Value::Null), "{blocked}");
    let held_back = async || -> Vec<Value> {
        let partitions = get("/v1/held-back").await["partitions"].take();
        let mut rows = partitions.as_array().unwrap().clone();
        rows.retain(|it| it["topic"] != "out");
        rows.iter().map(|it| json!([it["topic"], it["transactional_id"]])).collect()
    };
    assert_eq!(held_back().await, [json!(["t", null])]);
    allow(&node, "DESCRIBE", "TRANSACTIONAL_ID", "b").await;
    assert_eq!(held_back().await, [json!(["t", "b"])]);
    allow(&node, "DESCRIBE", "TRANSACTIONAL_ID", "d").await;
    // Not even the cursor names a hidden id.
    for (query, id, next) in [("limit=1", "b", json!("b")), ("limit=2&after=b", "d", Value::Null)] {
        let page = get(&format!("/v1/transactions?{query}")).await;
        assert_eq!(page["transactions"].as_array().unwrap().len(), 1, "{page}");
        assert_eq!(page["transactions"][0]["transactional_id"], id, "{page}");
        assert_eq!(page["next"], next, "{page}");
    }
    let view = get("/v1/transactions/b").await;
    assert_eq!(view["partitions"], json!([{ "topic": "t", "partition": 0 }]), "{view}");
    let blocked = get("/v1/cluster/health/topics?transaction_age_ms=0").await;
    assert_eq!(blocked["topics"].as_array().unwrap().len(), 1, "{blocked}");
    assert_eq!(blocked["topics"][0]["blocked"][0]["transactional_id"], "b", "{blocked}");
    let abort = async || node.send(&alice, "POST /v1/transactions/b/abort", Value::Null).await;
    assert_eq!(abort().await.status(), 403);
    allow(&node, "WRITE", "TRANSACTIONAL_ID", "b").await;
    assert_eq!(abort().await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_finds_and_authorizes_a_transactional_producer() {
    let node = Node::start(&[]).await;
    let producer = async |user: &str, password: &str| {
        let mut connection = node.kafka(None).await;
        assert_eq!(log_in_plain(&mut connection, user, password).await, ErrorCode(0));
        TransactionalProducer::over(vec![connection], "shop-1").await
    };
    let (admin, password) = admin_credentials(&node.security_dir);
    producer(&admin, &password).await;
    node.add_user("alice").await;
    let doctor = async || String::from_utf8(node.try_run("doctor").await.stdout).unwrap();
    let findings = doctor().await;
    for uncovered in ["1 topic: t", "1 transactional id: shop-1", "write --transactional-id"] {
        assert!(findings.contains(uncovered), "{findings}");
    }

    let check = async || node.run("acl check alice write --transactional-id shop-1").await;
    assert_eq!(check().await["allowed"], false);
    node.run("acl allow alice write --topic t").await;
    node.run("acl allow alice write --transactional-id shop-*").await;
    assert!(!doctor().await.contains("only administrators"));
    let mut alice = producer("alice", PASSWORD).await;
    alice.produce("t", 0, &["x"]).await;
    alice.commit().await;

    let file = node.security_dir.join("cluster.json");
    std::fs::write(&file, node.run("cluster export").await.to_string()).unwrap();
    node.run("acl remove allow alice write --transactional-id shop-*").await;
    assert_eq!(check().await["allowed"], false);
    node.run(&format!("cluster apply --yes {}", file.display())).await;
    assert_eq!(check().await["allowed"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acl_or_quota_with_an_unknown_field_is_rejected() {
    let node = Node::start(&[]).await;
    let acl = json!({
        "principal": "User:a", "host": "*", "permission": "deny", "operation": "write",
        "resource": "transactional-id", "name": "a-", "is_prefix": false, "pattern_type": "PREFIXED",
    });
    for (line, body, field) in [
        ("POST /v1/acls", json!({ "add": [acl] }), "pattern_type"),
        ("PUT /v1/quotas", json!({ "user": "a", "fetch_bytes": 9000 }), "fetch_bytes"),
    ] {
        let response = node.send(&node.cluster.client, line, body).await;
        assert!(response.status().is_client_error(), "{line}");
        assert!(response.text().await.unwrap().contains(field), "{line}");
    }
    let quota = json!({ "user": "a", "fetch_bytes_per_second": 9000 });
    let quotas = node.send_as_admin("PUT /v1/quotas", quota).await;
    assert_eq!(quotas["quotas"][0]["fetch_bytes_per_second"], 9000);
}
