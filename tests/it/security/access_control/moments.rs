//! Moments and the rounds of mirrors name only what the caller may describe.

use super::node::Node;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn the_rounds_of_mirrors_need_alter_on_each_topic_and_hide_groups() {
    const ROUNDS: &str = "POST /v1/mirrors/rounds";
    const ID: &str = "11111111-1111-4111-8111-111111111111";
    let node = Node::start(&[]).await;
    let claim = json!({
        "session": ID,
        "session_timeout_ms": 60_000,
        "kind": "mirror",
        "source_cluster_id": ID,
        "source_topic_id": ID,
        "target": { "create": { "partitions": 1, "replication_factor": 1, "config": {} } },
    });
    node.send_as_admin("PUT /v1/topics/copy/origin", claim).await;
    let round = json!({ "state": "whole", "moment_ms": 1, "diverged_groups": ["open", "secret"] });
    node.send_as_admin(&format!("PUT /v1/copy-sessions/{ID}/round"), round).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob alter --topic copy").await;
    node.run("acl allow bob read --topic t").await;
    node.run("acl allow bob describe --group open").await;

    for topics in [json!(["t"]), json!(["copy", "t"])] {
        let refusal = node.send(&bob, ROUNDS, json!({ "topics": topics })).await;
        assert_eq!(refusal.status(), 403, "{topics}");
    }
    let body = json!({ "topics": ["copy"] });
    let whole = node.send_as_admin(ROUNDS, body.clone()).await;
    assert_eq!(whole["rounds"][0]["diverged_groups"], json!(["open", "secret"]));
    let seen: Value = node.send(&bob, ROUNDS, body).await.json().await.unwrap();
    assert_eq!(seen["rounds"][0]["diverged_groups"], json!(["open", "(hidden)"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moment_omits_hidden_topics_and_groups() {
    const MOMENT: &str = "GET /v1/moment";
    let node = Node::start(&[]).await;
    node.cluster.create_default_topic("secret-topic").await;
    for (group, topic) in [("open", "t"), ("open", "secret-topic"), ("secret-group", "t")] {
        let commit = json!({ "offsets": [{ "topic": topic, "partition": 0, "offset": 0 }] });
        node.send_as_admin(&format!("PUT /v1/groups/{group}/offsets"), commit).await;
    }
    let bob = node.add_user("bob").await;
    node.run("acl allow bob read --topic t").await;
    node.run("acl allow bob describe --group open").await;
    let column = |rows: &Value, field: &str| -> Value {
        rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
    };

    let whole = node.send_as_admin(MOMENT, Value::Null).await;
    assert!(whole["topics"].to_string().contains("secret-topic"), "{whole}");
    assert_eq!(whole["offsets"].as_array().unwrap().len(), 3, "{whole}");
    let seen: Value = node.send(&bob, MOMENT, Value::Null).await.json().await.unwrap();
    assert_eq!(column(&seen["topics"], "name"), json!(["t"]));
    assert_eq!(column(&seen["offsets"], "group"), json!(["open"]));
    assert_eq!(seen["offsets"][0]["topic_id"], seen["topics"][0]["id"]);
    assert_eq!(seen["hidden_groups"], Value::Null);
}
