//! The permissions of requests by key.

use super::node::Node;
use super::transactions::allow;
use crate::harness::http::send;
use serde_json::{Value, json};

const KEY: &str = "/v1/topics/t/keys/a";

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_learns_no_value_and_a_reader_changes_none() {
    let node = Node::start(&[]).await;
    node.send_as_admin(&format!("PUT {KEY}"), json!("secret")).await;
    let alice = node.add_user("alice").await;
    let writes = [format!("PUT {KEY}"), format!("DELETE {KEY}"), format!("POST {KEY}/records")];
    let reads = [KEY.to_owned(), format!("{KEY}/records"), "/v1/topics/t/records?key=a".to_owned()];
    for line in &writes {
        assert_eq!(node.send(&alice, line, Value::Null).await.status(), 403, "{line}");
    }

    allow(&node, "WRITE", "TOPIC", "t").await;
    for path in &reads {
        assert_eq!(node.status(&alice, path).await, 403, "{path}");
    }
    let record = json!({ "topic": "t", "key": "a", "value": "x", "if_none_match": "*" });
    for request in [
        alice.put(node.url(KEY)).header("if-none-match", "*").body("x"),
        alice.post(node.url("/v1/transactions")).json(&json!({ "records": [record] })),
    ] {
        let (status, error) = send(request).await;
        assert_eq!(status, 403, "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    allow(&node, "READ", "TOPIC", "t").await;
    let (_, history) = send(alice.get(node.url(&format!("{KEY}/records")))).await;
    assert_eq!(history["records"].as_array().unwrap().len(), 1, "{history}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_for_one_key_opens_no_other() {
    let node = Node::start(&[]).await;
    let url = "/v1/topics/t/records?key=a";
    let issued = node.send_as_admin("POST /v1/tickets", json!({ "url": url })).await;
    let page = node.builder().build().unwrap();
    let ticket = issued["ticket"].as_str().unwrap();
    for (query, expected) in
        [("key=a&", 200), ("key=b&", 401), ("key_prefix=a&", 401), ("key=a&key=b&", 401), ("", 401)]
    {
        let request = page.get(node.url(&format!("/v1/topics/t/records?{query}ticket={ticket}")));
        let response = request.header("accept", "text/event-stream").send().await.unwrap();
        assert_eq!(response.status(), expected, "{query}");
    }
}
