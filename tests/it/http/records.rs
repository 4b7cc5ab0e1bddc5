//! Records as JSON in every HTTP API: equivalent JSON is stored identically, fetched records can be
//! produced again unchanged, and a topic's size limit is exact.

use crate::harness::embedded::{Client, Cluster};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";
const OCTETS: &str = "application/octet-stream";
const V2_JSON: &str = "application/vnd.kafka.json.v2+json";
const V2_BINARY: &str = "application/vnd.kafka.binary.v2+json";
const V2_TEXT: &str = "application/vnd.kafka.text.v2+json";

/// Posts a body that must be accepted, and returns the response.
async fn post_as(client: &Client, path: &str, media: &str, body: String) -> Value {
    let response = client.post(path, media, body.clone()).send().await.unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(status, StatusCode::OK, "{path} {media} {body}: {text}");
    serde_json::from_str(&text).unwrap()
}

/// Fetches `path` in the media type `media`.
async fn get_as(client: &Client, path: &str, media: &str) -> String {
    let response = client.get(path).header("accept", media).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK, "{path} {media}");
    response.text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn equivalent_json_keys_map_to_one_partition_in_every_dialect() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "partitions": 12 })).await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let v3 = format!("/v3/clusters/{id}/topics/t/records");
    for (spellings, stored) in [
        (["\"\\u00e9\"", "\"é\""], "\"é\""),
        (["{\"a\":1}", "{ \"\\u0061\" :\t1 }"], "{\"a\":1}"),
        (["[1,2]", "[1, 2]"], "[1,2]"),
    ] {
        let mut partitions = Vec::new();
        for key in spellings {
            let body = format!("{{\"records\":[{{\"key\":{key},\"value\":{key}}}]}}");
            let response = post_as(&client, "/topics/t", V2_JSON, body).await;
            partitions.push(response["offsets"][0]["partition"].clone());
            let data = format!("{{\"type\":\"JSON\",\"data\":{key}}}");
            let response =
                post_as(&client, &v3, JSON, format!("{{\"key\":{data},\"value\":{data}}}")).await;
            partitions.push(response["partition_id"].clone());
            if !key.starts_with('"') {
                let body = format!("{{\"records\":[{{\"key\":{key},\"value\":{key}}}]}}");
                let response = post_as(&client, "/v1/topics/t/records", JSON, body).await;
                partitions.push(response["offsets"][0]["partition"].clone());
            }
        }
        partitions.dedup();
        assert_eq!(partitions.len(), 1, "{spellings:?}: {partitions:?}");
        let page = client.json(&format!("/v1/topics/t/partitions/{}/records", partitions[0])).await;
        let is_stored = |record: &&Value| record["key"] == stored && record["value"] == stored;
        let count = page["records"].as_array().unwrap().iter().filter(is_stored).count();
        assert_eq!(count, if stored.starts_with('"') { 4 } else { 6 }, "{stored}: {page}");
    }
    cluster.stop().await;
}

/// Produces records of every kind: text, JSON, text that looks like JSON, binary data, tombstones
/// and headers.
async fn produce_all_kinds(client: &Client, path: &str) {
    let records = json!({ "records": [
        { "key": "k", "value": "text", "timestamp": 1_790_000_000_000_i64 },
        { "key": "\"k\"", "value": "\"text\"", "headers": [{ "name": "h", "value": "x" }, { "name": "h" }] },
        { "key": "{}", "value": "[1,{\"a\":null}]" },
        { "key": "/w==", "key_encoding": "base64", "value": "/wA=", "value_encoding": "base64",
          "headers": [{ "name": "b", "value": "/w==", "encoding": "base64" }] },
        { "key": "gone", "value": null },
        { "value": "" },
    ] });
    post_as(client, path, JSON, records.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fetched_records_can_be_produced_again_unchanged() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("from", json!({})).await;
    let source = "/v1/topics/from/partitions/0/records";
    produce_all_kinds(&client, source).await;
    let original = client.json(source).await["records"].clone();
    for (index, media) in [JSON, NDJSON, V2_JSON, V2_BINARY, V2_TEXT].into_iter().enumerate() {
        let topic = format!("to-{index}");
        client.create_topic(&topic, json!({})).await;
        let page = get_as(&client, source, media).await;
        // A v2 fetch returns an array, but a v2 produce request requires an object.
        let page = if media.contains("v2") { format!("{{\"records\":{page}}}") } else { page };
        let target = format!("/v1/topics/{topic}/partitions/0/records");
        post_as(&client, &target, media, page.clone()).await;
        assert_eq!(client.json(&target).await["records"], original, "{media}: {page}");
    }
    // A group's poll response, which includes topic names, can also be produced again.
    client.create_topic("again", json!({})).await;
    let join = json!({ "topics": ["from"], "member_id": "m", "auto_offset_reset": "earliest" });
    let joined =
        client.request(Method::POST, "/v1/groups/g/members").json(&join).send().await.unwrap();
    assert_eq!(joined.status(), StatusCode::CREATED);
    let polled = client.json("/v1/groups/g/members/m/records?wait_ms=30000").await;
    post_as(&client, "/v1/topics/again/records", JSON, polled.to_string()).await;
    assert_eq!(client.json("/v1/topics/again/partitions/0/records").await["records"], original);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_headers_use_the_same_format_as_other_rest_proxies() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let headers = json!([{ "key": "key1", "value": "dmFsdWUx" }, { "key": "none", "value": null }]);
    let body = json!({ "records": [{ "value": "v", "headers": headers }] }).to_string();
    post_as(&client, "/topics/t", V2_JSON, body).await;
    let native = client.json("/v1/topics/t/partitions/0/records").await;
    let named = json!([{ "name": "key1", "value": "value1" }, { "name": "none", "value": null }]);
    assert_eq!(native["records"][0]["headers"], named);
    for media in [V2_JSON, V2_BINARY, V2_TEXT] {
        let page = get_as(&client, "/topics/t/partitions/0/records?timeout=0", media).await;
        let page: Value = serde_json::from_str(&page).unwrap();
        assert_eq!(page[0]["headers"], headers, "{media}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn non_json_bytes_are_distinguishable_from_the_equivalent_json_string() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let path = "/v1/topics/t/partitions/0/records";
    for value in ["foo", "\"foo\""] {
        post_as(&client, path, OCTETS, value.to_owned()).await;
    }
    let page = get_as(&client, "/topics/t/partitions/0/records?timeout=0", V2_JSON).await;
    let page: Value = serde_json::from_str(&page).unwrap();
    assert_eq!((&page[0]["value"], &page[1]["value"]), (&json!("foo"), &json!("foo")));
    assert_eq!(
        (&page[0]["value_encoding"], &page[1]["value_encoding"]),
        (&json!("utf8"), &Value::Null)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_accepts_a_record_up_to_exactly_its_limit() {
    const LIMIT: usize = 4096;
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "config": { "max.message.bytes": LIMIT.to_string() } })).await;
    let records_path = "/v1/topics/t/partitions/0/records";
    // The overhead is 61 bytes for the batch header and 9 for the record: two 2-byte lengths and
    // five 1-byte fields.
    let value_bytes_max = LIMIT - 61 - 9;
    let value = |bytes: usize| "x".repeat(bytes);
    assert_eq!(
        post_as(&client, records_path, OCTETS, value(value_bytes_max)).await["offsets"][0]["offset"],
        0
    );
    let response =
        client.post(records_path, OCTETS, value(value_bytes_max + 1)).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::PAYLOAD_TOO_LARGE);
    let error: Value = response.json().await.unwrap();
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("4097 bytes") && message.contains("is 4096"), "{message}");
    // The limit applies to the batch after compression.
    let zstd_path = format!("{records_path}?compression=zstd");
    assert_eq!(
        post_as(&client, &zstd_path, OCTETS, value(50 * LIMIT)).await["offsets"][0]["offset"],
        1
    );
    let noise: Vec<u8> =
        (0..2 * LIMIT).map(|index| u8::try_from(index * index % 251).unwrap()).collect();
    let noise: Vec<u8> = noise
        .iter()
        .scan(7_u8, |state, byte| {
            *state = state.wrapping_mul(31).wrapping_add(*byte);
            Some(*state)
        })
        .collect();
    let response = client.post(&zstd_path, OCTETS, noise).send().await.unwrap();
    assert!([StatusCode::PAYLOAD_TOO_LARGE, StatusCode::OK].contains(&response.status()));
    // Records that exceed one batch are split into several, with every codec.
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let records: Vec<Value> =
            (0..40).map(|index| json!({ "value": value(900 + index) })).collect();
        let path = format!("{records_path}?compression={codec}");
        let result = post_as(&client, &path, JSON, json!({ "records": records }).to_string()).await;
        assert_eq!(result["offsets"].as_array().unwrap().len(), 40, "{codec}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_request_that_expands_greatly_in_memory_is_rejected() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let id = client.json("/v1/cluster").await["cluster_id"].as_str().unwrap().to_owned();
    let batch = format!("/v3/clusters/{id}/topics/t/records:batch");
    let repeated = |element: &str, count: usize| vec![element; count].join(",");
    let headers = repeated(r#"{"name":""}"#, 10_001);
    for (path, media, body, status, expected) in [
        ("/v1/topics/t/records", NDJSON, "{}\n".repeat(1_000_001), 413, "1000000 records"),
        (
            "/v1/topics/t/records",
            JSON,
            format!("{{\"records\":[{{\"headers\":[{headers}]}}]}}"),
            400,
            "10000 headers",
        ),
        (&batch, JSON, format!("{{\"entries\":[{}]}}", repeated("{}", 1001)), 400, "at most 1000"),
        ("/consumers/g", JSON, format!("{{\"name\":\"{}\"}}", "x".repeat(8 << 20)), 413, "8388608"),
    ] {
        let compressed = zstd::encode_all(body.as_bytes(), 1).unwrap();
        let request = client.post(path, media, compressed).header("content-encoding", "zstd");
        let response = request.send().await.unwrap();
        let actual_status = response.status().as_u16();
        let text = response.text().await.unwrap();
        assert_eq!(actual_status, status, "{path}: {text}");
        assert!(text.contains(expected), "{path}: {text}");
    }
    assert_eq!(client.json("/v1/topics/t/partitions/0/records").await["high_watermark"], 0);
    cluster.stop().await;
}
