//! A request does what it says, or is refused and changes nothing.

use crate::harness::embedded::{Client, Cluster, eventually, header, start_one_node};
use crate::harness::http::send;
use futures::future::join_all;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

const RAW: &str = "application/octet-stream";
const KEY: &str = "/v1/topics/t/keys/k";

fn with(client: &Client, line: &str, headers: &[(&str, &str)]) -> RequestBuilder {
    let request = client.line(line, &Value::Null);
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value))
}

async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

fn put(client: &Client, value: &'static str, headers: &[(&str, &str)]) -> RequestBuilder {
    with(client, &format!("PUT {KEY}"), headers).header("content-type", RAW).body(value)
}

async fn etag(request: RequestBuilder) -> String {
    header(&request.send().await.unwrap(), "etag")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_change_refuses_a_parameter_that_it_would_ignore() {
    let (cluster, client) = start_one_node("t", 1).await;
    let id = cluster.broker(0).cluster().view().cluster_id.to_string();
    let placeholder = regex_lite::Regex::new(r"\{[^}]*\}").unwrap();
    let mut refused = 0;
    for (route, methods) in server_http::description()["paths"].as_object().unwrap() {
        let path = route.replace("{cluster}", &id).replace("{topic}", "t");
        let path = placeholder.replace_all(&path, "0");
        for (method, operation) in methods.as_object().unwrap() {
            let declared = operation["parameters"].as_array().cloned().unwrap_or_default();
            for name in ["dry_run", "validate_only", "accept_loss", "no_such"] {
                if route == "/"
                    || ["get", "head"].contains(&method.as_str())
                    || declared.iter().any(|it| it["name"] == name)
                {
                    continue;
                }
                let line = format!("{} {path}?{name}=true", method.to_uppercase());
                let (status, error) = send(client.line(&line, &Value::Null)).await;
                assert!(status == 400 && error.to_string().contains(name), "{line}: {error}");
                refused += 1;
            }
        }
    }
    assert!(refused > 300, "{refused}");
    client.json("/v1/topics/t").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_incomplete_or_contradicts_itself_changes_nothing() {
    let (cluster, client) = start_one_node("t", 1).await;
    let id = cluster.broker(0).cluster().view().cluster_id;
    let retention = format!("/v3/clusters/{id}/topics/t/configs/retention.ms");
    let (set_retention, commit) = (format!("PUT {retention}"), "PUT /v1/groups/g/offsets");
    let at = |offset: u64| json!({"topic": "t", "partition": 0, "offset": offset});
    client.call(&set_retention, &json!({"value": "-1"})).await;
    assert_eq!(status(put(&client, "v", &[])).await, 200);
    client.call(commit, &json!({"offsets": [at(1)]})).await;

    let twice = r#"{"config": {"retention.ms": "-1", "retention.ms": "1000"}}"#;
    for (line, body) in [
        (&*set_retention, String::new()),
        (&set_retention, "{}".to_owned()),
        ("PUT /v1/topics/other", twice.to_owned()),
        (commit, json!({"offsets": [at(1), at(0)]}).to_string()),
        ("POST /topics/t", json!({"value_schema_id": 1, "records": [{"value": 1}]}).to_string()),
        ("GET /v1/topics/t/records?last_event_id=0:1", String::new()),
        ("GET /v1/topics/t/partitions/0/records?last_event_id=0:1", String::new()),
    ] {
        let request = with(&client, line, &[("content-type", "application/json")]).body(body);
        assert!(matches!(status(request).await, 400 | 422), "{line}");
    }
    let delete = with(&client, &format!("DELETE {KEY}"), &[("record-tombstone", "false")]);
    assert_eq!(status(delete).await, 400);
    let nothing = json!({"to": "earliest", "partitions": []});
    assert_eq!(client.call("POST /v1/groups/g/reset", &nothing).await["offsets"], json!([]));

    assert_eq!(client.json(&retention).await["value"], "-1");
    assert_eq!(client.json("/v1/groups/g/offsets").await["offsets"][0]["offset"], 1);
    assert_eq!(client.json("/v1/topics/t").await["partitions"][0]["high_watermark"], 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_honours_or_refuses_each_header() {
    let (cluster, client) = start_one_node("t", 1).await;
    let first = etag(put(&client, "whole", &[])).await;
    let date = ("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT");
    for (headers, expected) in [
        (vec![("content-range", "bytes 3-4/5")], 400),
        (vec![("record-deliver-at", "1")], 400),
        (vec![("transfer-encoding", "gzip, chunked")], 501),
        (vec![("if-match", "\"foreign\"")], 412),
        (vec![date], 400),
    ] {
        assert_eq!(status(put(&client, "le", &headers)).await, expected, "{headers:?}");
    }
    // The key `..` leaves this much of a request by key.
    for line in [
        "DELETE /v1/topics/t/",
        "DELETE /v1/topics/t?key_encoding=text",
        "GET /v1/topics/t/records?key_encoding=text",
    ] {
        assert!((400..500).contains(&status(with(&client, line, &[])).await), "{line}");
    }
    assert_eq!(client.json(KEY).await["value"], "whole");

    let list = format!("\"foreign\", {first}");
    let second = etag(put(&client, "second", &[("if-match", &list), date])).await;
    assert_eq!(status(put(&client, "third", &[("if-match", &list)])).await, 412);
    for (suffix, condition, expected) in [
        ("", ("if-match", &first), 412),
        ("", ("if-match", &second), 200),
        ("/records", ("if-none-match", &first), 200),
        ("/records", ("if-none-match", &second), 304),
    ] {
        let read = with(&client, &format!("GET {KEY}{suffix}"), &[(condition.0, condition.1)]);
        assert_eq!(status(read).await, expected, "{suffix} {condition:?}");
    }
    assert_eq!(etag(client.get(KEY).header("accept", RAW)).await, format!("W/{second}"));

    let spaced = json!({ "key": "k", "value": "v", "headers": { "a": " x", "b": "y" } });
    client.produce_records("t", &[spaced]).await;
    let raw = client.get(KEY).header("accept", RAW).send().await.unwrap();
    assert_eq!(header(&raw, "record-headers-left-out"), "1");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_refuses_a_condition_that_would_mislead() {
    let (cluster, client) = start_one_node("t", 1).await;
    let version = etag(put(&client, "kept", &[])).await;
    let new = json!({ "topic": "t", "key": "new", "value": "1", "if_none_match": "*" });
    let plain = json!({ "topic": "t", "key": "new", "value": "2" });
    let check = json!({ "topic": "t", "key": "k", "if_match": version });
    for (records, expected) in [
        (json!([new, new]), 400),
        (json!([plain, new]), 400),
        (json!([check]), 400),
        (json!([new, plain]), 200),
    ] {
        let body = json!({ "records": records });
        assert_eq!(status(client.line("POST /v1/transactions", &body)).await, expected, "{body}");
    }
    assert_eq!(client.json(KEY).await["value"], "kept");
    assert_eq!(client.json("/v1/topics/t/keys/new").await["value"], "2");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tag_of_a_partition_does_not_match_in_a_recreated_topic() {
    const RECORDS: &str = "/v1/topics/t/partitions/0/records";
    let (cluster, client) = start_one_node("t", 1).await;
    let append = |tag: &str| client.post(RECORDS, RAW, "v").header("if-match", tag);
    client.produce("t", &["old"]).await;
    let old = etag(with(&client, &format!("HEAD {RECORDS}"), &[])).await;
    client.call("DELETE /v1/topics/t", &Value::Null).await;
    client.create_topic("t", json!({ "partitions": 1 })).await;
    client.produce("t", &["new"]).await;
    assert_eq!(status(append(&old)).await, 404);
    let current = etag(with(&client, &format!("HEAD {RECORDS}"), &[])).await;
    assert_eq!(status(append(&current)).await, 200);
    assert_eq!(status(append("\"1\"")).await, 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_of_a_delivery_succeeds_only_if_it_is_stored() {
    const MEMBER: &str = "/v1/groups/g/members/m";
    let (mut cluster, client) = start_one_node("t", 1).await;
    let member = json!({ "topics": ["t"], "member_id": "m", "auto_commit": false });
    client.call("POST /v1/groups/g/members", &member).await;
    let mut delivery = 0;
    let mut deliver = async |client: &Client| {
        client.produce("t", &["v"]).await;
        eventually("a record is delivered", async || {
            let page =
                client.json(&format!("{MEMBER}/records?wait_ms=1000&delivery={delivery}")).await;
            delivery = page["delivery"].as_u64().unwrap();
            page["records"].get(0).map(|_| delivery)
        })
        .await
    };
    let commit = async |client: &Client, number: u64| {
        let line = format!("POST {MEMBER}/offsets?delivery={number}");
        let status = async || Some(status(with(client, &line, &[])).await).filter(|it| *it < 500);
        eventually("the coordinator responds", status).await
    };
    let first = deliver(&client).await;
    for (number, expected) in [(first + 7, 404), (first, 204), (first, 204)] {
        assert_eq!(commit(&client, number).await, expected, "{number} after {first}");
    }
    let second = deliver(&client).await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.wait_until_ready().await;
    let client = cluster.client(0);
    assert_eq!(commit(&client, second).await, 404);
    assert_eq!(client.json("/v1/groups/g/offsets").await["offsets"][0]["offset"], 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_growth_leaves_no_offsets() {
    let cluster = Cluster::start_with(1, |config| config.replicas_max = 20).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 2 })).await;
    let offsets =
        [0, 1].map(|partition| json!({ "topic": "t", "partition": partition, "offset": 0 }));
    client.call("PUT /v1/groups/g/offsets", &json!({ "offsets": offsets })).await;
    for (partitions, expected) in [(400, 2), (3, 3)] {
        send(client.line("PATCH /v1/topics/t", &json!({ "partitions": partitions }))).await;
        let committed = client.json("/v1/groups/g/offsets").await;
        assert_eq!(committed["offsets"].as_array().unwrap().len(), expected, "{committed}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_one_quota_all_take_effect() {
    let cluster = Cluster::start(3).await;
    let limits = [
        ("produce_bytes_per_second", json!(4000)),
        ("fetch_bytes_per_second", json!(2000)),
        ("request_percentage", json!(0.7)),
    ];
    let change = async |(node, (name, limit)): (usize, &(&str, Value))| {
        cluster.client(node).call("PATCH /v1/quotas", &json!({ "user": "u", *name: limit })).await
    };
    join_all(limits.iter().enumerate().map(change)).await;
    let quotas = cluster
        .client(0)
        .call("PATCH /v1/quotas", &json!({ "user": "u", "controller_mutation_rate": null }))
        .await;
    assert!(limits.iter().all(|(name, limit)| quotas["quotas"][0][name] == *limit), "{quotas}");
    cluster.stop().await;
}
