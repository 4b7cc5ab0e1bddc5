//! Nobody learns a key, a topic or a count that they may not read.

use super::node::Node;
use crate::harness::eventually;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_needs_the_right_to_read() {
    let node = Node::start(&[]).await;
    node.send_as_admin("PUT /v1/topics/t/keys/ada", json!("London")).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob write --topic t").await;
    let client = node.cluster.http_as(0, &bob);
    let record = json!({ "topic": "t", "key": "ada", "value": 1, "if_none_match": "*" });
    for expected in [403, 412] {
        for request in [
            client.line("PUT /v1/topics/t/keys/ada", &json!(1)).header("if-none-match", "*"),
            client.line("POST /v1/transactions", &json!({ "records": [record] })),
        ] {
            assert_eq!(request.send().await.unwrap().status(), expected);
        }
        node.run("acl allow bob read --topic t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_and_queues_do_not_reveal_a_hidden_topic() {
    let node = Node::start(&[]).await;
    for topic in ["secret", "secret-dead"] {
        node.cluster.create_default_topic(topic).await;
    }
    let records = json!({ "records": vec![json!({ "value": 1 }); 777] });
    node.send_as_admin("POST /v1/topics/secret/records", records).await;
    let commit = json!({ "offsets": [{ "topic": "secret", "partition": 0, "offset": 0 }] });
    node.send_as_admin("PUT /v1/groups/g/offsets", commit).await;
    let queue = json!({ "topics": ["secret"], "dead_letter_topic": "secret-dead" });
    node.send_as_admin("PUT /v1/queues/q", queue).await;
    let bob = node.add_user("bob").await;
    for name in ["g", "q"] {
        node.run(&format!("acl allow bob all --group {name}")).await;
    }
    let count = regex_lite::Regex::new(r"\b777\b").unwrap();
    for (line, expected) in [
        ("DELETE /v1/groups/g?dry_run=true", 200),
        ("DELETE /v1/queues/q?dry_run=true", 200),
        ("DELETE /v1/queues/q", 409),
        ("GET /v1/queues/q", 200),
        ("GET /v1/queues", 200),
        ("GET /v1/groups/g", 200),
        ("GET /v1/groups", 200),
    ] {
        let response = node.send(&bob, line, Value::Null).await;
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert_eq!(status, expected, "{line}: {text}");
        assert!(!text.contains("secret") && !count.is_match(&text), "{line}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_log_or_event_has_a_key() {
    const PATH: &str = "/v1/topics/t/keys/ada@secret.example";
    let node = Node::start(&["--slow-request-ms", "1"]).await;
    let bob = node.add_user("bob").await;
    assert_eq!(node.status(&bob, PATH).await, 403);
    eventually("a write is reported as slow", async || {
        node.send_as_admin(&format!("PUT {PATH}"), json!(1)).await;
        node.cluster.log_text(0).contains("PUT /v1/topics/t/keys/{key}").then_some(())
    })
    .await;
    let events = node.try_run("events").await;
    for text in [String::from_utf8(events.stdout).unwrap(), node.cluster.log_text(0)] {
        assert!(!text.is_empty() && !text.contains("secret.example"), "{text}");
    }
}
