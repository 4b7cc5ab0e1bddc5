//! Common mistakes of first-time users of the native API are reported instead of being
//! misinterpreted.

use crate::harness::embedded::Cluster;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_text_header_in_the_rest_proxy_form_is_not_stored_as_binary() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 1 })).await;
    let produce = async |header: Value| {
        let body = json!({ "records": [{ "value": "v", "headers": [header] }] });
        client.request(Method::POST, "/v1/topics/t/records").json(&body).send().await.unwrap()
    };
    for text in ["abcd", "web", "4bf92f3577b34da6a3ce929d0e0e4736", "req-1"] {
        let response = produce(json!({ "key": "trace", "value": text })).await;
        assert!(response.status().is_client_error(), "{text}: {}", response.status());
        let message = response.text().await.unwrap();
        assert!(message.contains("use `name`"), "{text}: {message}");
    }
    let unambiguous = [
        json!({ "key": "h", "value": "dmFsdWUx" }),
        json!({ "key": "h", "value": "/w==" }),
        json!({ "key": "h", "value": "abcd", "encoding": "base64" }),
        json!({ "key": "h", "value": "abcd", "encoding": "utf8" }),
    ];
    for header in unambiguous {
        assert_eq!(produce(header).await.status(), StatusCode::OK);
    }
    let page = client.json("/v1/topics/t/partitions/0/records").await;
    let stored: Vec<&Value> =
        page["records"].as_array().unwrap().iter().map(|record| &record["headers"][0]).collect();
    let expected = json!([
        { "name": "h", "value": "value1" },
        { "name": "h", "value": "/w==", "encoding": "base64" },
        { "name": "h", "value": "abcd", "encoding": "base64" },
        { "name": "h", "value": "abcd" },
    ]);
    assert_eq!(json!(stored), expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_names_the_subscribed_topics_that_do_not_exist() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("orders", json!({})).await;
    for (topics, unknown) in
        [(json!(["orders", "ordres"]), json!(["ordres"])), (json!(["orders"]), Value::Null)]
    {
        let join = client.request(Method::POST, "/v1/groups/g/members");
        let response = join.json(&json!({ "topics": topics })).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::CREATED);
        assert_eq!(response.json::<Value>().await.unwrap()["unknown_topics"], unknown);
    }
    cluster.stop().await;
}
