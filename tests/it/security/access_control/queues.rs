//! The permissions, audit lines and quotas of queues over HTTP.

use super::node::Node;
use crate::harness::eventually;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_reaches_only_the_topics_that_the_caller_may_use() {
    let node = Node::start(&[]).await;
    node.cluster.create_default_topic("dead").await;
    let bob = node.add_user("bob").await;
    let call = async |line: &str, body: Value| -> Value {
        node.send(&bob, line, body).await.json().await.unwrap()
    };
    let definition =
        json!({"topics": ["t"], "overrides": {"errors.deadletterqueue.topic.name": " dead"}});
    for acl in ["alter-configs --group q", "read --topic t", "write --topic dead"] {
        assert_eq!(
            call("PUT /v1/queues/q", definition.clone()).await["error_code"],
            40301,
            "without {acl}"
        );
        node.run(&format!("acl allow bob {acl}")).await;
    }
    assert_eq!(call("PUT /v1/queues/q", definition).await["topics"], json!(["t"]));
    node.run("acl allow bob read --group other").await;
    assert_eq!(call("GET /v1/queues", Value::Null).await, json!({"queues": []}));

    node.run("acl allow bob read --group q").await;
    node.cluster.create_default_topic("secret").await;
    node.send_as_admin("PATCH /v1/queues/q", json!({"topics": ["t", "secret"]})).await;
    for (line, body) in [
        ("GET /v1/queues", Value::Null),
        ("GET /v1/queues/q", Value::Null),
        ("PATCH /v1/queues/q", json!({"topics": ["t"]})),
        ("POST /v1/queues/q/receive", json!({})),
        ("POST /v1/queues/q/ack", json!({"receipts": []})),
        ("POST /v1/queues/q/redrive", json!({})),
        ("POST /v1/queues/q/discard", json!({})),
        ("POST /v1/queues/q/reset", json!({"to": "latest"})),
        ("POST /v1/queues/q/scheduled/cancel", json!({"key": "k"})),
        ("POST /v1/queues/q/scheduled/run", json!({"key": "k"})),
    ] {
        let response = call(line, body).await;
        assert_eq!(response["error_code"] == 40301, !line.starts_with("GET"), "{line}: {response}");
        assert!(!response.to_string().contains("secret"), "{line}: {response}");
    }
    assert_eq!(call("GET /v1/queues/q/scheduled", Value::Null).await["error_code"], 40301);
    let trim = json!({"before": [{"partition": 0, "offset": 1}]});
    let count = call("POST /v1/topics/secret/scheduled/at-risk", trim).await;
    assert_eq!(count["error_code"], 40301);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_an_acl_ends_a_waiting_receive() {
    let node = Node::start(&[]).await;
    let bob = node.add_user("bob").await;
    node.send_as_admin("PUT /v1/queues/q", json!({"topics": ["t"]})).await;
    node.run("acl allow bob read --topic t").await;
    node.run("acl allow bob read --group q").await;
    for resource in ["--topic t", "--group q"] {
        let receive = || bob.post(node.url("/v1/queues/q/receive"));
        assert_eq!(receive().send().await.unwrap().status(), 200);
        let poll = tokio::spawn(receive().json(&json!({"wait_ms": 30_000})).send());
        node.wait_for_in_flight(1).await;
        node.run(&format!("acl remove allow bob read {resource}")).await;
        assert_eq!(poll.await.unwrap().unwrap().status(), 403);
        node.run(&format!("acl allow bob read {resource}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receives_count_toward_the_fetch_quota_and_only_administration_is_audited() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("audit.log");
    let node = Node::start(&["--audit-file", file.to_str().unwrap()]).await;
    let bob = node.add_user("bob").await;
    for command in [
        "acl allow bob read --topic t",
        "acl allow bob read --group q",
        "quota set --user bob --fetch 1024",
    ] {
        node.run(command).await;
    }
    node.send_as_admin("PUT /v1/queues/q", json!({"topics": ["t"]})).await;
    node.produce_as_admin(&"x".repeat(900_000)).await;
    for (action, body, status) in [
        ("receive", json!({}), 200),
        ("receive", json!({}), 429),
        ("ack", json!({"receipts": []}), 200),
        ("redrive", json!({}), 200),
        ("reset?accept_loss=true", json!({"to": "latest"}), 200),
    ] {
        let response = node.send(&bob, &format!("POST /v1/queues/q/{action}"), body).await;
        assert_eq!(response.status(), status, "{action}");
        response.bytes().await.unwrap();
    }
    node.send_as_admin("DELETE /v1/queues/q", Value::Null).await;
    let audit = eventually("the deletion is audited", async || {
        std::fs::read_to_string(&file).ok().filter(|text| text.contains("DELETE /v1/queues/q\""))
    })
    .await;
    let actions: Vec<&str> = audit.split('"').filter(|text| text.contains("/v1/queues")).collect();
    assert_eq!(
        actions,
        [
            "PUT /v1/queues/q",
            "POST /v1/queues/q/redrive",
            "POST /v1/queues/q/reset",
            "DELETE /v1/queues/q"
        ]
    );
}
