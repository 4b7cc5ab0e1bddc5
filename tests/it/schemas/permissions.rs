//! A subject has the ACLs of its topic, also where a request names it indirectly.

use super::ORDER;
use crate::security::access_control::node::Node;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_user_reaches_only_the_schemas_of_its_topics() {
    let node = Node::start(&[]).await;
    node.send_as_admin("POST /subjects/secret-value/versions", json!({"schema": ORDER})).await;
    let bob = node.add_user("bob").await;
    node.run("acl allow bob write --topic t").await;
    let call = async |line: &str, body: Value| -> Value {
        node.send(&bob, line, body).await.json().await.unwrap()
    };
    let string = json!({"schema": r#""string""#});
    assert_eq!(call("POST /subjects/t-value/versions", string.clone()).await["id"], 2);
    node.send_as_admin("POST /subjects/secret-key/versions", string.clone()).await;
    assert_eq!(call("GET /schemas/ids/2", Value::Null).await, string);
    for line in [
        "GET /subjects",
        "GET /schemas",
        "GET /schemas/ids/2/subjects",
        "GET /schemas/ids/2/versions",
    ] {
        let listed = call(line, Value::Null).await.to_string();
        assert!(listed.contains("\"t-value") && !listed.contains("secret"), "{line}: {listed}");
    }
    let reference = json!({"name": "Order", "subject": "secret-value", "version": 1});
    let referring = json!({"schema": r#"["Order"]"#, "references": [reference]});
    let encode = |form: Value| json!({"records": [{"value_schema": form}]});
    for (line, body) in [
        ("GET /schemas/ids/1?subject=secret-value", Value::Null),
        ("GET /schemas/ids/1/schema", Value::Null),
        ("POST /subjects/t-key/versions", referring.clone()),
        ("POST /compatibility/subjects/t-value/versions", referring),
        ("POST /subjects/t-key/versions", json!({"schema": ORDER, "id": i32::MAX})),
        ("PUT /config/t-value", json!({"compatibility": "NONE"})),
        ("POST /v1/topics/t/records", encode(json!({"id": 1, "decoded": {}}))),
        ("POST /v1/topics/t/records", encode(json!({"subject": "secret-value", "decoded": {}}))),
    ] {
        assert_eq!(call(line, body).await["error_code"], 40301, "{line}");
    }
}
